//! Transactions that stay open over several calls, and what they hide from readers.

use std::time::Duration;

use queen_model::OpenTransactionId;
use queen_record::ids::Micros;

use crate::Bounds;

/// What a [`Transaction`](crate::Transaction) does to an open transaction. A step that does not apply rolls the request back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStep {
    /// Opens it under a name for operators. The leader aborts it after the timeout.
    Begin(String, Duration),
    /// The request's pushes stay uncommitted, and its positions wait for the commit. A repeated push is a duplicate, not a rollback.
    Add,
    /// Commits everything that was added.
    Commit,
    /// Discards it, if it is still open.
    Abort,
}

/// Selects open transactions, and the places that are listed for each.
#[derive(Clone, Copy, Debug)]
pub enum OpenTransactionQuery<'a> {
    /// One transaction, with the first offset of each partition that it has written.
    Id(OpenTransactionId),
    /// Those that have written this queue and partition, with their first offset there.
    Partition(&'a str, &'a str),
    /// Those that have staged positions for this group, with those positions.
    Group(&'a str),
}

/// An open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransactionView {
    /// The name that its client gave.
    pub owner: String,
    /// When it was opened.
    pub started: Micros,
    /// Queue, partition and offset, as the query says.
    pub places: Vec<(String, String, Option<u64>)>,
}

impl OpenTransactionView {
    /// The arguments are the fields of the same names.
    pub fn new(owner: String, started: Micros, places: Vec<(String, String, Option<u64>)>) -> Self {
        Self { owner, started, places }
    }
}

/// What a reader without a group finds from some offset on in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readable {
    /// The retained offsets, gaps and uncommitted messages included.
    pub bounds: Bounds,
    /// The first uncommitted offset, or the high watermark.
    pub stable_end: u64,
    /// The first offset from the reader's on that is neither in a gap nor a replay for one group.
    pub next: u64,
    /// Where the reader must stop and ask again: at the next such replay, or at `stable_end`.
    pub run_end: u64,
    /// Whether a purge has covered every offset below the log start. Those then count as a gap.
    pub is_start_purged: bool,
    /// Whether the partition is paused for every group.
    pub is_paused: bool,
}

impl Readable {
    /// A reader that can read from `next` to `stable_end`.
    pub fn new(bounds: Bounds, stable_end: u64, next: u64) -> Self {
        Self {
            bounds,
            stable_end,
            next,
            run_end: stable_end,
            is_start_purged: false,
            is_paused: false,
        }
    }
}

/// The events that invalidate what clients and the Kafka listener remember.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// When confirmed writes may have been lost, the oldest first. Every later append has a later time.
    pub truncations: Vec<Micros>,
    /// Whether this node is about to record another one.
    pub is_truncating: bool,
    /// When the cluster last became a standby, was demoted or was promoted.
    pub role_since: Option<Micros>,
    /// Whether that role accepts no writes. Unlike [`crate::subjects::Standby::is_standby_cluster`], followers know it too.
    pub is_standby: bool,
}
