//! Timers as they are shown.

use bytes::Bytes;
use queen_model::TimerOptions;
use queen_record::ids::{Micros, Tenant, Uuid};

/// A message that will be pushed. For a recurring timer, it is the next occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerRow {
    /// What it is known by in its queue.
    pub key: String,
    /// The partition that it is pushed to.
    pub partition: String,
    /// Not before.
    pub due: Micros,
    /// The message's transactionId.
    pub transaction_id: String,
    /// The message's id.
    pub id: Uuid,
    /// Whether the payload is stored encrypted.
    pub encrypted: bool,
    /// Whether what was given was no JSON.
    pub is_raw: bool,
    /// Whoever set it, by its token.
    pub producer_sub: Option<String>,
    /// When the timer came to be.
    pub created: Micros,
    /// When it was set last.
    pub updated: Micros,
    /// The payload as JSON, where it was asked for.
    pub payload: Option<Bytes>,
    /// The optional parts, such as a schedule.
    pub options: TimerOptions,
}

/// Which timers of a queue are wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerQuery {
    /// Whose.
    pub tenant: Tenant,
    /// The queue; it need not exist.
    pub queue: String,
    /// Only keys above this one.
    pub after: Option<String>,
    /// Timers at most.
    pub limit: usize,
}

/// Timers in the order of their keys' bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerPage {
    /// The timers.
    pub rows: Vec<TimerRow>,
    /// Whether there are more behind them.
    pub is_cut: bool,
}
