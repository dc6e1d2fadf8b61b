//! One finding, and its rank among the others.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The kind of a finding. Among findings of one severity, a cause comes before those that it can
/// explain. `docs/status.md` describes each.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual describes them")]
pub enum Code {
    NoLeader,
    ApplyFailure,
    NodeUnavailable,
    LinkSplitBrain,
    DiskFull,
    LinkFenced,
    Damage,
    LinkDiffers,
    LinkBroken,
    LinkHalted,
    NodesUnreachable,
    MemoryPressure,
    NoWorker,
    JobsFailing,
    HeldPartition,
    FailingKey,
    StuckPartition,
    UnknownKind,
    StalledBatch,
    Cap,
    LongJob,
    TooFewWorkers,
    Lagging,
    LinkWaiting,
    LinkOtherFenced,
    LinkNotHeld,
    DeadLetters,
    Paused,
    KeyDelayed,
    PostponedJob,
    NoGroup,
    SharedLogs,
    /// From a member of a later release.
    #[serde(untagged)]
    Other(String),
}

impl fmt::Display for Code {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(out)
    }
}

/// A wait is a warning after this long, and fires after the next, as `QueenConsumerStopped` does.
pub(crate) const WARNING_S: u64 = 300;
pub(crate) const FIRING_S: u64 = 900;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual describes them")]
pub enum Severity {
    Critical,
    Warning,
    Info,
}

#[expect(missing_docs, reason = "comments would appear in the API reference")]
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The kind. Later versions can add more.
    #[schema(value_type = String)]
    pub code: Code,
    #[schema(inline)]
    pub severity: Severity,
    /// Whether a script should act. A note never fires, and a finding about a wait only after 15 minutes.
    pub firing: bool,
    pub(crate) cause: String,
    pub(crate) effect: String,
    pub(crate) next_step: String,
    /// For the next step. It has no connection options.
    #[schema(required)]
    pub(crate) command: Option<String>,
    #[schema(required)]
    pub(crate) queue: Option<String>,
    #[schema(required)]
    pub(crate) consumer_group: Option<String>,
    /// Null if the queue has no separator.
    #[schema(required)]
    pub(crate) key: Option<String>,
    #[schema(required)]
    pub(crate) partition: Option<String>,
    #[schema(required)]
    pub(crate) node_id: Option<u64>,
    /// Among equal findings, the larger comes first.
    #[serde(skip)]
    pub(crate) size: u64,
}

impl Finding {
    /// The texts are the cause, the effect and the next step.
    pub(crate) fn new(code: Code, severity: Severity, texts: [&str; 3]) -> Self {
        let [cause, effect, next_step] = texts.map(str::to_owned);
        Self {
            code,
            severity,
            firing: severity != Severity::Info,
            cause,
            effect,
            next_step,
            command: None,
            queue: None,
            consumer_group: None,
            key: None,
            partition: None,
            node_id: None,
            size: 0,
        }
    }

    /// One that is a note at first, and grows with its wait.
    pub(crate) fn of_wait(code: Code, seconds: u64, texts: [&str; 3]) -> Self {
        let severity = if seconds < WARNING_S { Severity::Info } else { Severity::Warning };
        Self { firing: seconds >= FIRING_S, size: seconds, ..Self::new(code, severity, texts) }
    }

    pub(crate) fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }

    /// The least comes first.
    pub fn rank(&self) -> (Severity, Code, Reverse<u64>) {
        (self.severity, self.code.clone(), Reverse(self.size))
    }

    /// Whether a leader change causes it for a moment.
    pub fn may_be_election(&self) -> bool {
        let is_member = self.code == Code::NodeUnavailable && self.node_id.is_some();
        is_member || matches!(self.code, Code::NoLeader | Code::NodesUnreachable)
    }
}
