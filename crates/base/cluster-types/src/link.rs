//! The link between a standby cluster and its source, as operators see it.

use std::fmt;
use std::str::FromStr;

use queen_model::LogPosition;
use queen_record::hash::checksum;
use queen_record::ids::Micros;
use serde::{Deserialize, Serialize};

/// The role of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRole {
    /// It accepts writes, and was never a standby.
    #[default]
    Primary,
    /// It copies its source, and refuses writes.
    Standby,
    /// It refuses writes, and follows its standby once that is promoted.
    Demoted,
    /// It accepts writes, and was a standby or demoted.
    Promoted,
}

impl ClusterRole {
    /// Every role.
    pub const ALL: [Self; 4] = [Self::Primary, Self::Standby, Self::Demoted, Self::Promoted];

    /// The name in responses and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::Demoted => "demoted",
            Self::Promoted => "promoted",
        }
    }
}

/// What a node of a standby or demoted cluster is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FollowerState {
    /// It receives the source's entries.
    Following,
    /// It retries after a problem that can pass.
    Waiting,
    /// It needs a new seed.
    Halted,
    /// It is not the leader.
    #[default]
    Idle,
}

impl FollowerState {
    /// Every state.
    pub const ALL: [Self; 4] = [Self::Following, Self::Waiting, Self::Halted, Self::Idle];

    /// The name in responses and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Waiting => "waiting",
            Self::Halted => "halted",
            Self::Idle => "idle",
        }
    }
}

/// One node's view of the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The cluster's role.
    pub role: ClusterRole,
    /// Whether this node leads its cluster.
    pub is_leader: bool,
    /// `QUEEN_LINK_SOURCE`.
    pub configured_source: Vec<String>,
    /// On the leader of a cluster that accepts writes: why it could not follow `configured_source` after a switchover.
    pub failback_error: Option<String>,
    /// The standbys that read from this cluster.
    pub readers: Vec<ReaderStatus>,
    /// Whether this node keeps its log for them.
    pub is_holding: bool,
    /// `None` on a primary, and before a new standby's first entry.
    pub link: Option<LinkDetail>,
    /// Set on a standby and on a demoted cluster.
    pub follower: Option<FollowerStatus>,
    /// Set on a demoted cluster that another one has replaced.
    pub fence: Option<FenceStatus>,
    /// On a cluster that accepts writes: what another cluster has just reported, if that needs an operator.
    pub other: Option<OtherCluster>,
    /// Whether this leader holds writes until it knows that the other cluster was not promoted.
    pub is_asking: bool,
}

impl LinkStatus {
    /// Whether the cluster is, was or serves a standby.
    pub fn is_linked(&self) -> bool {
        self.role != ClusterRole::Primary || !self.readers.is_empty() || self.other.is_some()
    }
}

/// Why a cluster is fenced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceStatus {
    /// Whether an operator fenced it. Otherwise it heard of the other cluster's promotion.
    pub is_manual: bool,
    /// This cluster's entries before the fence that the promoted cluster lacks, if that is known.
    pub uncopied: Option<u64>,
}

/// The other cluster, as one that accepts writes sees it after a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OtherCluster {
    /// It accepts writes too.
    Writable,
    /// It is fenced, and needs a new seed.
    Fenced,
}

impl OtherCluster {
    /// Every state.
    pub const ALL: [Self; 2] = [Self::Writable, Self::Fenced];

    /// The name in responses and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Writable => "writable",
            Self::Fenced => "fenced",
        }
    }
}

/// What to do with a write that a cluster refused because of its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteHold {
    /// Return the refusal.
    Refuse,
    /// A switchover is running: ask again shortly.
    Wait,
    /// Repeat the write shortly.
    Retry,
}

/// An operator's change of the link, other than a promotion or demotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// The cluster refuses writes, whether or not it has a standby.
    Fence,
    /// A fenced cluster accepts writes again.
    Unfence,
    /// The standby with this name is no longer listed, and no log is kept for it.
    Forget(String),
}

/// The replicated part of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkDetail {
    /// Eight hex digits.
    pub id: String,
    /// The name under which the source lists this cluster.
    pub name: String,
    /// The source's address when this cluster began to follow it.
    pub source: String,
    /// When the cluster took its role, in microseconds since the epoch.
    pub since_us: i64,
    /// The index of the last source entry that was applied.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Its time, in microseconds since the epoch.
    pub now_us: i64,
    /// The [`DemotionToken`] of a demoted cluster.
    pub token: Option<String>,
}

/// The progress of copying. The lag is as of the source's last response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerStatus {
    /// What this node is doing.
    pub state: FollowerState,
    /// The source node that it reads from.
    pub source: Option<String>,
    /// The last source entry that was received.
    pub scanned: u64,
    /// The last entry that the source has applied.
    pub source_applied: u64,
    /// Source entries that are not applied here.
    pub lag_entries: u64,
    /// The time between the source's last entry and the last one applied here.
    pub lag_ms: u64,
    /// Time since the source last responded; `None` if it never has.
    pub last_answer_ms: Option<u64>,
    /// Entries that this node has copied since it started.
    pub entries: u64,
    /// Why it is waiting or halted.
    pub error: Option<String>,
    /// The source entry at which both clusters' states were last compared, and whether they were equal.
    pub digest: Option<(u64, bool)>,
    /// Entries that this cluster needs and the source has purged.
    pub missing: Option<u64>,
}

/// A standby as its source sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderStatus {
    /// Its name. It is text from the other cluster.
    pub name: String,
    /// The last entry that it has committed.
    pub after: u64,
    /// Entries that this node has applied since.
    pub behind: u64,
    /// Time since it last reported.
    pub idle_ms: u64,
    /// Set if it cannot continue from this node's log: the entries that it needs and that are purged. 0 means another history.
    pub missing: Option<u64>,
}

/// Why a promotion or demotion was not done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkError {
    /// `not_standby`, `behind`, `bad_token`, `no_standby`, `already_standby`, `fenced`, `unknown_standby`, `upgrading`,
    /// `unsupported`, `no_leader`, or `timeout`, after which it may still be done.
    pub code: String,
    /// What happened, and what to do.
    pub text: String,
}

impl LinkError {
    /// An error with this code.
    pub fn new(code: &str, text: impl Into<String>) -> Self {
        Self { code: code.to_owned(), text: text.into() }
    }
}

/// The last entry of a demoted cluster. A standby that has it is promoted without loss. Its text has no comma or space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DemotionToken {
    /// The link ID of the demoted cluster.
    pub id: u32,
    /// The entry that demoted it.
    pub position: LogPosition,
}

impl fmt::Display for DemotionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogPosition { index, term, now } = self.position;
        let fields = format!("{:08x}.{index}.{term}.{}", self.id, now.0);
        write!(f, "{fields}.{:04x}", checksum(fields.as_bytes()) & 0xffff)
    }
}

impl FromStr for DemotionToken {
    type Err = LinkError;

    fn from_str(text: &str) -> Result<Self, LinkError> {
        let parse = || {
            let mut fields = text.trim().split('.');
            let id = u32::from_str_radix(fields.next()?, 16).ok()?;
            let (index, term) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
            let position = LogPosition { index, term, now: Micros(fields.next()?.parse().ok()?) };
            Some(Self { id, position }).filter(|token| token.to_string() == text.trim())
        };
        let text = "the token is incomplete or mistyped: copy it from the response of the demotion";
        parse().ok_or_else(|| LinkError::new("bad_token", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_token_is_rejected() {
        let position = LogPosition { index: 120, term: 3, now: Micros(1_700_000_000_000_000) };
        let token = DemotionToken { id: 10, position };
        let text = token.to_string();
        assert_eq!(format!(" {text}\n").parse(), Ok(token));
        for wrong in [&text[..text.len() - 1], &text.replace(".120.", ".12."), ""] {
            assert!(wrong.parse::<DemotionToken>().is_err(), "{wrong}");
        }
    }
}
