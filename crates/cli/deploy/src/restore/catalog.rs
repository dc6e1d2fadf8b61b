//! The backups of all hosts, and which of them to restore.
//!
//! A node that has lost its data goes on taking backups, so the newest backup is the right one
//! only if all have the same history.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

const CLOCK_TOLERANCE: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum History {
    /// The microsecond at which the history ID was assigned. `queen store dump` prints no values.
    Since(u64),
    WithoutId,
    Unreadable,
}

impl History {
    pub(super) fn parse(line: &str) -> Self {
        if line == "none" {
            return Self::WithoutId;
        }
        let row = serde_json::from_str::<serde_json::Value>(line).ok();
        row.and_then(|row| row.get("createdUs")?.as_u64()).map_or(Self::Unreadable, Self::Since)
    }

    fn heading(self) -> String {
        match self {
            Self::Since(us) => {
                let time = SystemTime::UNIX_EPOCH + Duration::from_micros(us);
                format!("history first backed up at {}:", humantime::format_rfc3339_seconds(time))
            }
            Self::WithoutId => "without a history ID:".to_owned(),
            Self::Unreadable => "unreadable:".to_owned(),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Backup {
    /// `HOST/queen-TIME`, where the host may have left the plan.
    pub(super) name: String,
    pub(super) taken: SystemTime,
    pub(super) history: History,
    /// A host that can read it.
    pub(super) reader: String,
}

/// The time in a name such as `a/queen-20261231T030000.000Z`.
pub(super) fn time_of(name: &str) -> Option<SystemTime> {
    let (_, time) = name.split_once("/queen-").filter(|(_, it)| it.len() == 20 && it.is_ascii())?;
    let mut time = time.to_owned();
    for (position, separator) in [(13, ':'), (11, ':'), (6, '-'), (4, '-')] {
        time.insert(position, separator);
    }
    humantime::parse_rfc3339(&time).ok()
}

/// Backups, newest first.
pub(super) struct Catalog(Vec<Backup>);

impl Catalog {
    pub(super) fn new(mut backups: Vec<Backup>) -> Self {
        backups.sort_by_key(|backup| Reverse(backup.taken));
        Self(backups)
    }

    pub(super) fn lines(&self, now: SystemTime) -> Vec<String> {
        let mut listed = Vec::new();
        let mut lines = Vec::new();
        for Backup { history, .. } in &self.0 {
            if listed.contains(history) {
                continue;
            }
            listed.push(*history);
            lines.push(history.heading());
            for backup in self.0.iter().filter(|backup| backup.history == *history) {
                lines.push(format!("  {}  {}", backup.name, age(backup.taken, now)));
            }
        }
        lines
    }

    /// The newest backup, or the reason why the user must choose.
    pub(super) fn obvious(&self, now: SystemTime, hosts: &[&str]) -> Result<&Backup, &'static str> {
        let (newest, older) = self.0.split_first().ok_or("there is no backup")?;
        let is_ours = |backup: &Backup| {
            backup.history == newest.history
                && backup.name.split_once('/').is_some_and(|(host, _)| hosts.contains(&host))
        };
        match newest.history {
            _ if newest.taken > now + CLOCK_TOLERANCE => Err("a backup is dated in the future"),
            History::Unreadable => Err("the newest backup cannot be read"),
            History::WithoutId if !older.is_empty() => Err("the backups' histories are unknown"),
            own if older.iter().any(|backup| backup.history != own) => {
                Err("the backups may belong to several histories")
            }
            _ if self.0.iter().any(is_ours) => Ok(newest),
            _ => Err("no host of the plan has a backup, so these may be another installation's"),
        }
    }

    pub(super) fn named(&self, name: &str) -> Result<&Backup> {
        let found = self.0.iter().find(|backup| backup.name == name);
        found.with_context(|| format!("there is no backup {name:?}: give a name from the list"))
    }
}

fn age(taken: SystemTime, now: SystemTime) -> String {
    match now.duration_since(taken) {
        Err(_) => "ahead of this machine's clock".to_owned(),
        Ok(age) => format!("{} old", queen_time::span(age.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "a/queen-20261224T030000.000Z";
    const NEW: &str = "b/queen-20261231T030000.000Z";
    const FIRST: &str = r#"{"createdUs":1000000}"#;
    const SECOND: &str = r#"{"createdUs":2000000}"#;

    fn catalog(old: &str, new: &str) -> Catalog {
        let backups = [(OLD, old), (NEW, new)].map(|(name, row)| Backup {
            name: name.to_owned(),
            taken: time_of(name).unwrap(),
            history: History::parse(row),
            reader: "c".to_owned(),
        });
        Catalog::new(backups.into())
    }

    #[test]
    fn the_newest_backup_of_any_host_is_taken() {
        assert_eq!(catalog(FIRST, FIRST).obvious(time_of(NEW).unwrap(), &["a"]).unwrap().name, NEW);
    }

    #[test]
    fn the_user_chooses_unless_all_are_known_to_share_a_history() {
        let unknown = [("none", "none"), ("none", FIRST), (FIRST, "unreadable"), ("", FIRST)];
        for (old, new) in unknown.into_iter().chain([(FIRST, SECOND)]) {
            let catalog = catalog(old, new);
            assert!(catalog.obvious(time_of(NEW).unwrap(), &["a"]).is_err(), "{old} {new}");
            assert_eq!(catalog.named(OLD).unwrap().name, OLD);
            assert!(catalog.named("a").is_err());
        }
    }

    #[test]
    fn the_user_chooses_if_only_other_hosts_have_the_history() {
        assert!(catalog(FIRST, FIRST).obvious(time_of(NEW).unwrap(), &["c"]).is_err());
    }

    #[test]
    fn a_wrong_clock_does_not_make_a_backup_the_newest() {
        assert!(catalog(FIRST, FIRST).obvious(time_of(OLD).unwrap(), &["a"]).is_err());
    }

    #[test]
    fn the_list_is_by_history_and_age() {
        let now = time_of(NEW).unwrap() + Duration::from_hours(3);
        let expected = [
            "history first backed up at 1970-01-01T00:00:02Z:",
            &format!("  {NEW}  3h old"),
            "history first backed up at 1970-01-01T00:00:01Z:",
            &format!("  {OLD}  7days 3h old"),
        ];
        assert_eq!(catalog(FIRST, SECOND).lines(now), expected);
    }

    #[test]
    fn other_names_are_not_backups() {
        for name in ["a/queen-damaged", "a/queen-Z", "a/queen-20261331T030000.000Z"] {
            assert_eq!(time_of(name), None);
        }
    }
}
