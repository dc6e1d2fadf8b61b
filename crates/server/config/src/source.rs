//! Merges the sources of settings: defaults, a TOML file, the environment and flags. A later source wins.
//!
//! Every value stays text until its setting parses it. figment's own environment provider would turn `0123` into a number.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use figment::value::{Dict, Map};
use figment::{Figment, Metadata, Profile, Provider};

use crate::names::{is_misspelt, is_setting, meant};
use crate::secret_file::SecretFile;
use crate::values::Parse;
use crate::{Setting, TABLE, file, normalize, units};

pub(crate) const DEFAULT: &str = "default";
const DEVELOPMENT_SOURCE: &str = "queen dev";

/// The defaults that `queen dev` changes.
const DEVELOPMENT: &[(&str, &str)] = &[
    ("QUEEN_BIND_ADDR", "127.0.0.1"),
    ("QUEEN_ALLOWED_HOSTS", "localhost"),
    ("QUEEN_DEFAULT_TIMELINE", "true"),
    ("QUEEN_TIMERS_MAX_HORIZON_S", "3653d"),
    ("QUEEN_RAFT_DIR", "./queen-data"),
    ("LOG_LEVEL", "warn"),
];

/// The settings that the command line can give.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// `--config`.
    pub config: Option<PathBuf>,
    /// `--port`.
    pub port: Option<u16>,
    /// `--data-dir`.
    pub data_dir: Option<String>,
}

/// The unparsed value of every setting, with its source.
#[derive(Default)]
pub struct Environment {
    figment: Figment,
    /// The merged values. figment would merge all sources again for each lookup.
    values: BTreeMap<String, String>,
    /// Environment variables that look like settings but are none.
    unknown: Vec<String>,
    /// Those of them that have a value, each with the setting that may be meant.
    misspelt: Vec<(String, String)>,
    warnings: Vec<String>,
    /// The file that a setting's value came from.
    files: BTreeMap<&'static str, SecretFile>,
    is_development: bool,
}

impl Environment {
    /// Reads all sources of this process.
    ///
    /// # Errors
    /// A file cannot be read or has an unknown key, or a setting is not UTF-8.
    pub fn of_process(flags: &Flags) -> anyhow::Result<Self> {
        Self::load(Self::process_variables()?, flags)
    }

    /// Reads all sources of this process over the defaults of `queen dev`.
    ///
    /// # Errors
    /// As [`Environment::of_process`].
    pub fn for_development(flags: &Flags) -> anyhow::Result<Self> {
        let values = DEVELOPMENT.iter().map(|&(name, value)| (name.into(), value.into()));
        let mut defaults = Self { is_development: true, ..Self::defaults() };
        defaults.merge(&values.collect(), Some(DEVELOPMENT_SOURCE))?;
        defaults.overlay(Self::process_variables()?, flags)
    }

    /// Whether these are the settings of `queen dev`.
    pub fn is_development(&self) -> bool {
        self.is_development
    }

    fn process_variables() -> anyhow::Result<BTreeMap<String, String>> {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if value.to_str().is_none() && is_setting(&name) {
                bail!("{name} is not UTF-8");
            }
            variables.insert(name, value.to_string_lossy().into_owned());
        }
        Ok(variables)
    }

    /// Reads the given environment variables, without flags.
    ///
    /// # Errors
    /// The file of a secret cannot be read.
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> anyhow::Result<Self> {
        Self::load(variables.into_iter().collect(), &Flags::default())
    }

    pub(crate) fn load(variables: BTreeMap<String, String>, flags: &Flags) -> anyhow::Result<Self> {
        Self::defaults().overlay(variables, flags)
    }

    fn defaults() -> Self {
        let values = TABLE.iter().map(|row| (row.name().to_owned(), row.default.into())).collect();
        let figment = Figment::from(Source { name: DEFAULT.to_owned(), values });
        Self { figment, ..Self::default() }
    }

    fn overlay(
        self,
        mut variables: BTreeMap<String, String>,
        flags: &Flags,
    ) -> anyhow::Result<Self> {
        let unknown: Vec<_> = variables.keys().filter(|name| is_misspelt(name)).cloned().collect();
        let has_value =
            |name: &&String| variables.get(*name).is_some_and(|it| !it.trim().is_empty());
        let given = unknown.iter().filter(has_value);
        let misspelt = given.filter_map(|name| Some((name.clone(), meant(name)?))).collect();
        let mut merged = Self { unknown, misspelt, ..self };
        // Containers always set it, so it must not override a name in the file.
        merged.merge(&variables.remove_entry("HOSTNAME").into_iter().collect(), None)?;
        if let Some(path) = &flags.config {
            let values =
                file::settings(path).with_context(|| format!("--config {}", path.display()))?;
            merged.merge(&values, Some(&path.display().to_string()))?;
        }
        merged.merge(&variables, None)?;
        for (flag, name, value) in [
            ("--port", "PORT", flags.port.map(|port| port.to_string())),
            ("--data-dir", "QUEEN_RAFT_DIR", flags.data_dir.clone()),
        ] {
            merged.merge(
                &value.map(|value| (name.to_owned(), value)).into_iter().collect(),
                Some(flag),
            )?;
        }
        Ok(merged)
    }

    /// Adds one source. Without an `origin`, each value is attributed to its variable.
    fn merge(
        &mut self,
        values: &BTreeMap<String, String>,
        origin: Option<&str>,
    ) -> anyhow::Result<()> {
        for row in TABLE {
            if let Some(Found { name, text, file }) = self.find(row, values)? {
                // A template passes an unset variable as an empty one, which must not switch off a key or a check.
                if normalize::bare(&text).is_empty()
                    && self.is_filled(row.name())
                    && self.source(row.name()) != "HOSTNAME"
                {
                    let source = self.source(row.name());
                    self.warnings.push(format!("{name} is empty: using the value from {source}"));
                    continue;
                }
                self.files.remove(row.name());
                self.files.extend(file.map(|file| (row.name(), file)));
                let name = origin.map_or(name, str::to_owned);
                let values = Dict::from([(row.name().to_owned(), text.into())]);
                self.figment = std::mem::take(&mut self.figment).merge(Source { name, values });
            }
        }
        self.values = self.figment.extract()?;
        Ok(())
    }

    /// A setting as one source gives it.
    fn find(
        &mut self,
        row: &Setting,
        values: &BTreeMap<String, String>,
    ) -> anyhow::Result<Option<Found>> {
        let direct = row.names.iter().find_map(|name| {
            let text = normalize::value(name, values.get(*name)?, &mut self.warnings);
            (row.takes_empty || !text.is_empty()).then(|| Found {
                name: (*name).to_owned(),
                text: text.to_owned(),
                file: None,
            })
        });
        if let Some(Found { name, text, .. }) = direct.as_ref().filter(|_| row.is_list)
            && text.split(',').any(|item| item.trim().contains([';', ' ', '\t', '\n']))
        {
            self.warnings.push(format!(
                "{name} has an item with a space or a semicolon: only commas separate items"
            ));
        }
        let file_name = format!("{}_FILE", row.name());
        let path = values.get(&file_name).map(|path| normalize::bare(path));
        let Some(path) = path.filter(|path| row.is_secret && !path.is_empty()) else {
            return Ok(direct);
        };
        // Container entry points often export a secret from its file and leave both set.
        if direct.as_ref().is_some_and(|direct| !direct.text.is_empty()) {
            self.warnings.push(format!("{file_name} is ignored, because {} is set", row.name()));
            return Ok(direct);
        }
        let file = SecretFile { setting: row.name(), path: path.into() };
        let text = file.read(&mut self.warnings)?;
        Ok(Some(Found { name: file_name, text, file: Some(file) }))
    }

    pub(crate) fn file_of(&self, name: &str) -> Option<SecretFile> {
        self.files.get(name).cloned()
    }

    /// Everything that is ignored, clamped or suspicious, one message each.
    pub fn warnings(&self) -> Vec<String> {
        let clamped = TABLE.iter().filter_map(|row| {
            let (problem, used) = self.out_of_range(row)?;
            Some(format!("{problem}: using {used} {}", row.unit).trim_end().to_owned())
        });
        self.unknown().into_iter().chain(self.warnings.iter().cloned()).chain(clamped).collect()
    }

    /// Says that a number is outside its range, and gives the nearest one within it.
    pub(crate) fn out_of_range(&self, row: &Setting) -> Option<(String, u128)> {
        let asked: u128 = units::convert(&self.text(row.name()), row.unit).ok()?.parse().ok()?;
        let (min, max) = row.range;
        let used = asked.clamp(min.into(), max.into());
        (row.is_number() && used != asked)
            .then(|| (format!("{} is outside the range {min} to {max}", self.describe(row)), used))
    }

    /// Says which settings are set that this build does not know, and what may be meant by each.
    fn unknown(&self) -> Option<String> {
        let named = |name: &String| match meant(name) {
            Some(meant) => format!("{} (did you mean {meant}?)", name.escape_debug()),
            None => name.escape_debug().to_string(),
        };
        let names: Vec<_> = self.unknown.iter().map(named).collect();
        let text = "unknown settings are ignored";
        (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
    }

    /// `default`, a file, a variable or a flag.
    pub(crate) fn source(&self, name: &str) -> &str {
        self.figment.find_metadata(name).map_or(DEFAULT, |metadata| &metadata.name)
    }

    /// Whether a variable that is no setting is set, even to an empty value.
    pub(crate) fn has_unknown(&self, name: &str) -> bool {
        self.unknown.iter().any(|unknown| unknown == name)
    }

    /// Whether a setting was given a value.
    pub fn is_filled(&self, name: &str) -> bool {
        self.source(name) != DEFAULT && !self.text(name).is_empty()
    }

    /// Whether the user gave it a value, and not `queen dev`.
    pub(crate) fn is_chosen(&self, name: &str) -> bool {
        self.is_filled(name) && self.source(name) != DEVELOPMENT_SOURCE
    }

    /// The variables with a value that are no setting, each with the setting that may be meant.
    pub(crate) fn misspelt(&self) -> impl Iterator<Item = (&str, &str)> {
        self.misspelt.iter().map(|(name, meant)| (&**name, &**meant))
    }

    pub(crate) fn text(&self, name: &str) -> String {
        // Every setting has a default.
        self.values.get(name).cloned().unwrap_or_default()
    }

    /// A setting and its value as they were given. Not for secrets.
    fn describe(&self, row: &Setting) -> String {
        let (source, text) = (self.source(row.name()), self.text(row.name()));
        if row.names.contains(&source) {
            format!("{source}={text:?}")
        } else {
            format!("{}={text:?} (from {source})", row.name())
        }
    }

    /// Parses a setting. The error names it and quotes its value.
    pub(crate) fn value<T: Parse>(&self, row: Option<&Setting>) -> anyhow::Result<T> {
        let row = row.ok_or_else(|| anyhow!("the table of settings ended early"))?;
        let parsed = units::convert(&self.text(row.name()), row.unit)
            .and_then(|text| T::parse(&text, row.range));
        parsed.map_err(|reason| anyhow!("{}: {reason}", self.describe(row)))
    }
}

struct Found {
    /// The variable or key.
    name: String,
    text: String,
    file: Option<SecretFile>,
}

struct Source {
    name: String,
    values: Dict,
}

impl Provider for Source {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.name.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_settings_are_listed_by_name() {
        let pairs = [
            "QUEEN_RAFT_GRUOPS",
            "METRICS_FLUSH_MS",
            "RETENTION_INTERVAL",
            "PORT",
            "PATH",
            "QUEEN_TYPO",
            "QUEEN_URL",
            "QUEEN_TOKEN",
            "QUEEN_BIN",
        ];
        let pairs = pairs.map(|name| (name.to_owned(), "1".to_owned()));
        let environment = Environment::new(pairs).unwrap();
        assert_eq!(environment.unknown, ["QUEEN_RAFT_GRUOPS", "QUEEN_TYPO"]);
        assert!(environment.is_filled("PORT"));
    }

    #[test]
    fn what_may_be_meant_is_named() {
        let unknown =
            |name: &str| Environment::new([(name.to_owned(), "1".to_owned())]).unwrap().unknown();
        let text = unknown("QUEEN_QLOG_SCRUB_KB_PERS").unwrap();
        assert!(
            text.ends_with(": QUEEN_QLOG_SCRUB_KB_PERS (did you mean QUEEN_QLOG_SCRUB_KB_PER_S?)")
        );
        assert!(unknown("QUEEN_TYPO").unwrap().ends_with(": QUEEN_TYPO"));
        assert!(
            unknown("RETENTION_INTERVL").unwrap().ends_with("(did you mean RETENTION_INTERVAL?)")
        );
        for others in ["PORT", "PIP_DEFAULT_TIMEOUT"] {
            assert_eq!(unknown(others), None);
        }
    }
}
