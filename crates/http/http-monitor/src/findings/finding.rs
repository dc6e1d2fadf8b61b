//! One finding, and its rank among the others.

use std::borrow::Cow;
use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Among findings of one severity, a cause comes before those that it can explain.
const ORDER: &[&str] = &[
    "no_leader",
    "apply_failure",
    "node_unavailable",
    "link_split_brain",
    "disk_full",
    "link_fenced",
    "damage",
    "link_differs",
    "link_broken",
    "link_halted",
    "nodes_unreachable",
    "memory_pressure",
    "no_worker",
    "jobs_failing",
    "held_partition",
    "failing_key",
    "stuck_partition",
    "cap",
    "long_job",
    "too_few_workers",
    "lagging",
    "link_waiting",
    "link_other_fenced",
    "link_not_held",
    "dead_letters",
    "paused",
    "key_delayed",
    "postponed_job",
    "no_group",
    "shared_logs",
];

/// A wait is a warning after this long, and fires after the next, as `QueenConsumerStopped` does.
pub(super) const WARNING_S: u64 = 300;
pub(super) const FIRING_S: u64 = 900;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Severity {
    Critical,
    Warning,
    Info,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finding {
    /// The kind. Later versions can add more.
    #[schema(value_type = String)]
    pub(super) code: Cow<'static, str>,
    #[schema(inline)]
    pub(super) severity: Severity,
    /// Whether a script should act. A note never fires, and a finding about a wait only after 15 minutes.
    pub(super) firing: bool,
    pub(super) cause: String,
    pub(super) effect: String,
    pub(super) next_step: String,
    /// For the next step. It has no connection options.
    #[schema(required)]
    pub(super) command: Option<String>,
    #[schema(required)]
    pub(super) queue: Option<String>,
    #[schema(required)]
    pub(super) consumer_group: Option<String>,
    /// Null if the queue has no separator.
    #[schema(required)]
    pub(super) key: Option<String>,
    #[schema(required)]
    pub(super) partition: Option<String>,
    #[schema(required)]
    pub(super) node_id: Option<u64>,
    /// Among equal findings, the larger comes first.
    #[serde(skip)]
    pub(super) size: u64,
}

impl Finding {
    /// The texts are the cause, the effect and the next step.
    pub(super) fn new(code: &'static str, severity: Severity, texts: [&str; 3]) -> Self {
        debug_assert!(ORDER.contains(&code), "{code} has a rank");
        let [cause, effect, next_step] = texts.map(str::to_owned);
        Self {
            code: code.into(),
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
    pub(super) fn of_wait(code: &'static str, seconds: u64, texts: [&str; 3]) -> Self {
        let severity = if seconds < WARNING_S { Severity::Info } else { Severity::Warning };
        Self { firing: seconds >= FIRING_S, size: seconds, ..Self::new(code, severity, texts) }
    }

    pub(super) fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }

    /// The least comes first.
    pub(super) fn rank(&self) -> (Severity, usize, Reverse<u64>) {
        let place = ORDER.iter().position(|code| *code == self.code);
        (self.severity, place.unwrap_or(ORDER.len()), Reverse(self.size))
    }
}
