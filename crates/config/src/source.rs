//! Where values come from: the environment, through a figment provider that leaves them as they are.
//!
//! figment's own environment provider gives a value a type before anybody asked for one: `0123` and `true` are
//! then no texts, and `1` or `on` no booleans. This one passes every value as the text it is.

use std::collections::BTreeMap;

use anyhow::anyhow;
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};

use crate::values::Parse;
use crate::{Setting, TABLE};

/// The variables of one process, those of the table and those that look like settings.
#[derive(Debug)]
pub struct Environment {
    figment: Figment,
    /// Set, but not in the table.
    unknown: Vec<String>,
}

/// Variables of the same form that the command line reads and a node does not.
const OF_CLIENT: [&str; 2] = ["QUEEN_URL", "QUEEN_TOKEN"];

/// Letters of a name without our prefix that may be a misspelt setting: short ones are like many.
const MEANT_LEN_MIN: usize = 8;
/// Of 1: about one letter in five may differ.
const LIKENESS_MIN: f64 = 0.8;
/// The same of a name without our prefix, which may be somebody else's.
const LIKENESS_OF_OTHERS_MIN: f64 = 0.9;

impl Environment {
    /// The variables of this process; one that is not text cannot be a setting and is left out.
    pub fn of_process() -> Self {
        let pairs = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::new(pairs)
    }

    /// Reads the given variables.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        let pairs: BTreeMap<String, String> = pairs.into_iter().collect();
        let is_known = |name: &str| {
            OF_CLIENT.contains(&name) || TABLE.iter().any(|row| row.names.contains(&name))
        };
        // Others are everybody's; only what is nearly a setting is meant as one.
        let is_meant = |name: &str| {
            let is_like = || nearest(name, LIKENESS_OF_OTHERS_MIN).is_some();
            name.starts_with("QUEEN_") || (name.len() >= MEANT_LEN_MIN && is_like())
        };
        let unknown = pairs.keys().filter(|name| !is_known(name) && is_meant(name));
        let unknown = unknown.cloned().collect();
        Self { figment: Figment::from(Raw(pairs)), unknown }
    }

    /// Says which settings are set that this build does not know, and what may be meant by each.
    pub fn unknown(&self) -> Option<String> {
        let named = |name: &String| match nearest(name, LIKENESS_MIN) {
            Some(meant) => format!("{name} (is {meant} meant?)"),
            None => name.clone(),
        };
        let names: Vec<_> = self.unknown.iter().map(named).collect();
        let text = "settings that this build does not know are set and have no effect";
        (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
    }

    /// The variable that gives a row its value; `None` while the default counts.
    pub(super) fn source(&self, row: &Setting) -> Option<(&'static str, String)> {
        let mut set = row.names.iter().filter_map(|name| Some((*name, self.text(name)?)));
        set.find(|(_, text)| row.takes_empty || !text.trim().is_empty())
    }

    /// Whether a variable is set, be it to nothing.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.text(name).is_some()
    }

    /// Whether a variable is set to something.
    pub fn is_filled(&self, name: &str) -> bool {
        self.text(name).is_some_and(|text| !text.is_empty())
    }

    fn text(&self, name: &str) -> Option<String> {
        self.figment.find_value(name).ok()?.into_string()
    }

    /// The value of a row of the table.
    ///
    /// # Errors
    /// Names the variable and quotes its value.
    pub(super) fn value<T: Parse>(&self, row: Option<&Setting>) -> anyhow::Result<T> {
        let row = row.ok_or_else(|| anyhow!("the table of settings ended early"))?;
        let first = row.names.first().copied().unwrap_or_default();
        let (name, text) = self.source(row).unwrap_or_else(|| (first, row.default.to_owned()));
        T::parse(&text, row.range).map_err(|reason| anyhow!("{name}={text:?}: {reason}"))
    }
}

/// The setting whose name is so like this one that it may be meant.
fn nearest(name: &str, likeness_min: f64) -> Option<&'static str> {
    let known = TABLE.iter().flat_map(|row| row.names).copied();
    let ranked = known.map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
    let best = ranked.max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.filter(|(likeness, _)| *likeness >= likeness_min).map(|(_, known)| known)
}

/// Variables as figment sees them: one flat dictionary of texts.
struct Raw(BTreeMap<String, String>);

impl Provider for Raw {
    fn metadata(&self) -> Metadata {
        Metadata::named("environment variable")
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let values = self.0.iter().map(|(name, text)| (name.clone(), Value::from(text.as_str())));
        Ok(Profile::Default.collect(values.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_settings_are_listed_by_name() {
        let pairs = [
            "QUEEN_RAFT_GROUPS",
            "METRICS_FLUSH_MS",
            "RETENTION_INTERVAL",
            "PORT",
            "PATH",
            "QUEEN_TYPO",
            "QUEEN_URL",
            "QUEEN_TOKEN",
        ];
        let pairs = pairs.map(|name| (name.to_owned(), "1".to_owned()));
        let environment = Environment::new(pairs);
        assert_eq!(environment.unknown, ["QUEEN_RAFT_GROUPS", "QUEEN_TYPO"]);
        assert!(environment.is_filled("PORT"));
    }

    #[test]
    fn what_may_be_meant_is_named() {
        let unknown = |name: &str| Environment::new([(name.to_owned(), "1".to_owned())]).unknown();
        let text = unknown("QUEEN_QLOG_SCRUB_KB_PERS").unwrap();
        assert!(text.ends_with(": QUEEN_QLOG_SCRUB_KB_PERS (is QUEEN_QLOG_SCRUB_KB_PER_S meant?)"));
        assert!(unknown("QUEEN_TYPO").unwrap().ends_with(": QUEEN_TYPO"));
        assert!(unknown("RETENTION_INTERVL").unwrap().ends_with("(is RETENTION_INTERVAL meant?)"));
        for others in ["PORT", "PIP_DEFAULT_TIMEOUT"] {
            assert_eq!(unknown(others), None);
        }
    }
}
