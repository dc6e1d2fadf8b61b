//! How far a node or a standby has come with the erasures, and the message that tells its leader.
//!
//! ```text
//! PREFIX | node u64 | version u64 | reason, as UTF-8 text
//! ```
//!
//! Released nodes compare the texts of [`Waiting::PLAIN`], so those must not change.

use std::fmt;

use queen_record::ids::LogId;
use queen_space::NoRoom;

/// No forwarded push has that many parts.
pub(crate) const PREFIX: &[u8] = b"\xfd\xff\xff\xfderased";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// No file has a byte of an erasure whose row has at most this version.
    pub(crate) version: u64,
    /// What it does about the later ones.
    pub(crate) waiting: Waiting,
}

/// Why a node or a standby has not finished an erasure. It is shown behind the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Waiting {
    #[default]
    NotBegun,
    HeldLogs,
    RewritingLogs,
    /// The file of this log and number, or its index, is damaged.
    DamagedLog(LogId, u64),
    RewritingStore,
    Sending,
    Receiving,
    NoReport,
    BusyStandby,
    SilentStandby,
    /// It lacks the space for this work.
    NoRoom(&'static str, NoRoom),
    /// This work has failed.
    Failed(&'static str),
    /// It waits for the standby of this name.
    For(String, Box<Self>),
    /// The text of another node that is none of [`Waiting::PLAIN`].
    Other(String),
}

impl Waiting {
    /// The reasons whose text is always the same.
    const PLAIN: [Self; 9] = [
        Self::NotBegun,
        Self::HeldLogs,
        Self::RewritingLogs,
        Self::RewritingStore,
        Self::Sending,
        Self::Receiving,
        Self::NoReport,
        Self::BusyStandby,
        Self::SilentStandby,
    ];

    fn decode(text: &str) -> Self {
        let known = Self::PLAIN.into_iter().find(|it| it.to_string() == text);
        known.unwrap_or_else(|| Self::Other(text.to_owned()))
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotBegun => "has not begun",
            Self::HeldLogs => {
                "keeps log files until a checkpoint, a member or a standby has passed them"
            }
            Self::RewritingLogs => "is rewriting log files",
            Self::DamagedLog(log, number) => {
                return write!(
                    f,
                    "has a damaged log file, q{log}/r{number:08}.qlog, and cannot rewrite it: if only \
                     its index is damaged, restart the node; if other members have intact copies, \
                     replace the node; otherwise wait until the file's messages expire, or save them \
                     and erase their partitions too (docs/removing.md#a-damaged-file)"
                );
            }
            Self::RewritingStore => "is rewriting its store",
            Self::Sending => "is sending a backup or a snapshot",
            Self::Receiving => "is receiving a snapshot",
            Self::NoReport => {
                "has not reported yet: if it is down, start it or remove it from the cluster"
            }
            Self::BusyStandby => "has not finished: the same request to it shows why",
            Self::SilentStandby => {
                "is not following: if it is a standby or was demoted, start it or repair its link; \
                 if it is gone for good or was the source before a failover, save what you need, \
                 wipe the data directories of all its nodes, and then run `queen standby forget` \
                 with its name"
            }
            Self::NoRoom(work, no_room) => {
                let missing = no_room.missing();
                return write!(f, "has no room to {work}: free disk space, at least {missing}");
            }
            Self::Failed(work) => {
                return write!(f, "could not {work}, and tries again: see its log");
            }
            Self::For(name, waiting) => return write!(f, "waits for {name}, which {waiting}"),
            Self::Other(text) => text,
        })
    }
}

impl Report {
    pub(super) fn new(version: u64, waiting: Waiting) -> Self {
        Self { version, waiting }
    }

    /// The log is kept from a standby's last entry on, so an idle cluster needs another one. A
    /// standby that has its own standby needs one too, and cannot write it.
    pub(super) fn may_need_entry(&self, slowest: u64) -> bool {
        match self.waiting {
            Waiting::HeldLogs => true,
            Waiting::BusyStandby => self.version == slowest,
            _ => false,
        }
    }

    pub(super) fn encode(&self, node: u64) -> Vec<u8> {
        let numbers = [node, self.version].map(u64::to_le_bytes);
        [PREFIX, numbers.as_flattened(), self.waiting.to_string().as_bytes()].concat()
    }

    /// Reads what follows the prefix. Returns the node too.
    pub(super) fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let (node, rest) = bytes.split_first_chunk()?;
        let (version, reason) = rest.split_first_chunk()?;
        let waiting = Waiting::decode(&String::from_utf8_lossy(reason));
        Some((u64::from_le_bytes(*node), Self::new(u64::from_le_bytes(*version), waiting)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_bytes_of_a_held_log_ask_for_an_entry() {
        let released = b"\xfd\xff\xff\xfderased\x02\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\
            keeps log files until a checkpoint, a member or a standby has passed them";
        let (node, report) = Report::decode(&released[PREFIX.len()..]).unwrap();
        assert_eq!((node, &report), (2, &Report::new(7, Waiting::HeldLogs)));
        assert!(report.may_need_entry(0));
        assert_eq!(report.encode(2), released);
    }

    #[test]
    fn every_reason_keeps_its_text_and_a_plain_one_its_variant() {
        let others = [Waiting::Failed("x"), Waiting::For("s".to_owned(), Waiting::HeldLogs.into())];
        for waiting in Waiting::PLAIN.into_iter().chain(others) {
            let bytes = Report::new(1, waiting.clone()).encode(3);
            let (_, read) = Report::decode(&bytes[PREFIX.len()..]).unwrap();
            assert_eq!(read.encode(3), bytes);
            assert_eq!(read.waiting == waiting, Waiting::PLAIN.contains(&waiting));
        }
        assert_eq!(Report::decode(&[0; 15]), None);
    }
}
