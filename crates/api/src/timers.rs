//! Timers as they are shown.

use bytes::Bytes;
use queen_model::TimerOptions;
use queen_record::ids::{Micros, Tenant, Uuid};

/// A message that will be pushed.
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
    /// They.
    pub rows: Vec<TimerRow>,
    /// Whether there are more behind them.
    pub is_cut: bool,
}

/// A timer with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerDetail {
    /// The parts that every timer has. For a recurring timer, they describe the next occurrence.
    pub row: TimerRow,
    /// The optional parts.
    pub options: TimerOptions,
}

impl TimerDetail {
    /// The arguments are the fields of the same names.
    pub fn new(row: TimerRow, options: TimerOptions) -> Self {
        Self { row, options }
    }
}

impl From<TimerRow> for TimerDetail {
    fn from(row: TimerRow) -> Self {
        Self::new(row, TimerOptions::default())
    }
}

/// A page of timers with their options, in the order of their keys' bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerListing {
    /// The timers.
    pub timers: Vec<TimerDetail>,
    /// Whether more follow.
    pub is_cut: bool,
}

impl TimerListing {
    /// The arguments are the fields of the same names.
    pub fn new(timers: Vec<TimerDetail>, is_cut: bool) -> Self {
        Self { timers, is_cut }
    }
}

impl From<TimerPage> for TimerListing {
    fn from(page: TimerPage) -> Self {
        Self::new(page.rows.into_iter().map(Into::into).collect(), page.is_cut)
    }
}

impl From<TimerListing> for TimerPage {
    fn from(page: TimerListing) -> Self {
        Self { rows: page.timers.into_iter().map(|timer| timer.row).collect(), is_cut: page.is_cut }
    }
}
