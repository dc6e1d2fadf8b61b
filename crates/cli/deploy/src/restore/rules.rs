//! Whether a restore may begin or continue.
//!
//! A restored cluster accepts writes, which a repeated command must not discard. So the directory
//! and each host record the restore's ID, and a further restore must name it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// A node reserves up to this much for a full disk.
const BALLAST_BYTES: u64 = 64 << 20;

/// The state of a host.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) is_running: bool,
    /// The ID of the last restore that has changed its data.
    pub(super) restore: Option<String>,
    pub(super) revocations: BTreeSet<String>,
}

impl Survey {
    pub(super) fn parse(output: &str) -> Self {
        let values = |key| output.lines().filter_map(move |line| line.strip_prefix(key));
        Self {
            is_running: output.lines().any(|line| line == "running"),
            restore: values("restored ").find_map(|it| it.split(' ').next()).map(str::to_owned),
            revocations: revocations(values("revoked ")),
        }
    }
}

/// The entries of a revocation list, without its comments.
pub(super) fn revocations<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let entries = lines.filter_map(|line| line.split('#').next());
    let entries = entries.map(|entry| entry.split_whitespace().collect::<Vec<_>>().join(" "));
    entries.filter(|entry| !entry.is_empty()).map(|entry| entry.to_ascii_lowercase()).collect()
}

pub(super) fn is_retired(secret: &str, revocations: &BTreeSet<String>) -> bool {
    revocations.contains(&format!("secret {}", checksum(secret.trim_end_matches(['\r', '\n']))))
}

pub(super) fn checksum(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// What a backup requires of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) bytes: u64,
    pub(super) store_bytes: u64,
    pub(super) groups: u64,
    /// The text of its file `ENCRYPTION`, or empty.
    pub(super) fingerprint: String,
}

/// The progress of a restore. It is first stored before a node stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) id: String,
    /// The IDs of the restores that this one replaces.
    pub(super) replaces: BTreeSet<String>,
    pub(super) backup: String,
    pub(super) contents: Contents,
    /// The host that starts on the backup. The others join it.
    pub(super) first: String,
    /// Whether the folders have the new Raft token.
    pub(super) has_token: bool,
    /// The checksums of the Raft tokens that the folders had before. A host that has one is ours.
    #[serde(default)]
    pub(super) former_tokens: BTreeSet<String>,
    /// The hosts that are not yet members of the restored cluster.
    pub(super) waiting: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Course<'a> {
    Begin,
    Continue(&'a Journal),
    Finished(&'a str),
    /// A host has this restore, which was run from another copy of the directory.
    Foreign(&'a str),
}

pub(super) fn course<'a>(
    journal: Option<&'a Journal>,
    on_hosts: &'a BTreeSet<String>,
    again: Option<&str>,
) -> Course<'a> {
    let is_known = |id: &String| journal.is_some_and(|it| it.id == *id || it.replaces.contains(id));
    match (on_hosts.iter().rfind(|id| !is_known(id)), journal) {
        (Some(id), _) if again != Some(id) => Course::Foreign(id),
        (None, Some(journal)) if again != Some(&journal.id) => {
            if journal.waiting.is_empty() {
                Course::Finished(&journal.id)
            } else {
                Course::Continue(journal)
            }
        }
        _ => Course::Begin,
    }
}

/// The file system of a data directory, in bytes.
pub(super) struct Volume {
    pub(super) used: u64,
    pub(super) free: u64,
    /// The usage at which a node refuses pushes.
    pub(super) limit_percent: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    /// The backup fits, but the node would refuse pushes.
    AboveLimit,
    LacksBytes(u64),
}

/// The old data stays, and a snapshot needs a second copy of the store.
pub(super) fn room(volume: &Volume, contents: &Contents) -> Room {
    let Volume { used, free, limit_percent } = *volume;
    let kept = contents.bytes.saturating_add(BALLAST_BYTES.min((used + free) / 100));
    match kept.saturating_add(contents.store_bytes).saturating_sub(free) {
        0 if used + kept < (used + free) / 100 * limit_percent => Room::Enough,
        0 => Room::AboveLimit,
        bytes => Room::LacksBytes(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(words: &str) -> BTreeSet<String> {
        words.split_whitespace().map(str::to_owned).collect()
    }

    fn second_restore(waiting: &str) -> Journal {
        Journal { id: "2".into(), replaces: set("1"), waiting: set(waiting), ..Journal::default() }
    }

    #[test]
    fn only_its_own_id_replaces_a_finished_restore() {
        assert_eq!(course(None, &set(""), None), Course::Begin);
        let journal = second_restore("");
        for hosts in [set(""), set("2")] {
            assert_eq!(course(Some(&journal), &hosts, None), Course::Finished("2"));
            assert_eq!(course(Some(&journal), &hosts, Some("1")), Course::Finished("2"));
            assert_eq!(course(Some(&journal), &hosts, Some("2")), Course::Begin);
        }
    }

    #[test]
    fn the_same_command_continues_an_interrupted_restore() {
        let journal = second_restore("c");
        for again in [None, Some("1")] {
            assert_eq!(course(Some(&journal), &set("1 2"), again), Course::Continue(&journal));
        }
        assert_eq!(course(Some(&journal), &set("1 2"), Some("2")), Course::Begin);
    }

    #[test]
    fn an_older_copy_of_the_directory_does_not_restore_again() {
        for journal in [None, Some(&second_restore("c")), Some(&second_restore(""))] {
            assert_eq!(course(journal, &set("2 3"), None), Course::Foreign("3"));
            assert_eq!(course(journal, &set("2 3"), Some("2")), Course::Foreign("3"));
            assert_eq!(course(journal, &set("2 3"), Some("3")), Course::Begin);
        }
    }

    #[test]
    fn the_backup_must_fit_beside_the_old_data() {
        let contents = Contents { bytes: 300, store_bytes: 50, ..Contents::default() };
        let with = |used| room(&Volume { used, free: 1000 - used, limit_percent: 85 }, &contents);
        assert_eq!(with(539), Room::Enough);
        assert_eq!(with(640), Room::AboveLimit);
        assert_eq!(with(641), Room::LacksBytes(1));
    }

    #[test]
    fn a_host_reports_a_retired_secret() {
        let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let survey = Survey::parse(&format!(
            "restored 2 ready\nrevoked # running\nrevoked secret  {hash} # leaked\n"
        ));
        assert!(!survey.is_running);
        assert_eq!(survey.restore.as_deref(), Some("2"));
        assert!(is_retired("abc\r\n", &survey.revocations));
        assert!(!is_retired("abd\n", &survey.revocations));
    }
}
