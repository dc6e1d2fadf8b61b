//! The kinds of entries in the timeline of a job.

/// What happened to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobEventKind {
    /// A `failed` ack.
    Failed,
    /// A `retry` ack.
    Retried,
    /// Its lease expired.
    LeaseExpired,
    /// It became a dead letter.
    DeadLettered,
    /// It was given up without a dead letter.
    Dropped,
    /// Its dead letter was replayed.
    Replayed,
    /// It was completed after one of the other events.
    Completed,
    /// Attempts without an event. It is not stored.
    Gap,
    /// A trace of the application.
    Trace,
}

impl JobEventKind {
    /// The name under which it is stored.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Retried => "retried",
            Self::LeaseExpired => "leaseExpired",
            Self::DeadLettered => "deadLettered",
            Self::Dropped => "dropped",
            Self::Replayed => "replayed",
            Self::Completed => "completed",
            Self::Gap => "gap",
            Self::Trace => "trace",
        }
    }

    /// The kind of a stored event.
    pub fn named(name: &str) -> Option<Self> {
        use JobEventKind::{
            Completed, DeadLettered, Dropped, Failed, LeaseExpired, Replayed, Retried,
        };
        let stored = [Failed, Retried, LeaseExpired, DeadLettered, Dropped, Replayed, Completed];
        stored.into_iter().find(|kind| kind.name() == name)
    }
}
