//! How a transaction ends.

use queen_api::{AckDone, CycleDone, Rollback};
use queen_model::Refusal;
use queen_ops::kv::{KvRefused, KvResult};
use queen_ops::timer::TimerResult;
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::PushVerdict;

/// The end of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// All of it is in one entry.
    Committed {
        /// One per acknowledgment.
        acks: Vec<AckDone>,
        /// One per part.
        parts: Vec<Vec<PushVerdict>>,
        /// One per operation on a key.
        kv: Vec<KvResult>,
        /// One per operation on a timer.
        timers: Vec<TimerResult>,
        /// What it did for a query.
        cycle: Option<Box<CycleDone>>,
    },
    /// Nothing changed: a required condition on a key is lost.
    KeyRefused(KvRefused),
    /// Nothing changed.
    RolledBack(Rollback),
    /// A pushed transactionId is stored already: the same as a rollback, with the original.
    Duplicate(Rollback, Original),
    /// The dead letter is not there.
    LetterGone,
    /// What it is to do for a query cannot be done.
    NotThere(Missing),
}

/// What a transaction's cycle names that is not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// Its query.
    Query,
    /// Its partition.
    Partition,
}

pub(super) fn of_refusal(refusal: &Refusal) -> Rollback {
    // The code of a cap is the start of the text.
    let error = if refusal.kind().is_cap() {
        refusal.to_string()
    } else {
        format!("transaction rolled back: {refusal}")
    };
    Rollback::of_refusal(refusal, error)
}
