//! Operations on timers, and their results.

use bytes::Bytes;
use queen_model::TimerOptions;
use queen_record::ids::{Micros, Uuid};

/// What one operation does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerAction {
    /// Sets a timer, in the place of one that has its key.
    Set {
        /// Microseconds from the call's time until it is due; what is below 0 is due at once.
        delay_us: i64,
        /// The partition that it is pushed to.
        partition: String,
        /// The payload: JSON, or its sealed envelope.
        payload: Bytes,
        /// Whether the payload is an envelope.
        encrypted: bool,
        /// Whether what was given was no JSON.
        is_raw: bool,
        /// The message's transactionId.
        transaction_id: String,
        /// Whoever sets it, by its token.
        producer_sub: Option<String>,
    },
    /// Takes one back.
    Cancel,
    /// Makes a one-time timer due now. A recurring one gets an extra run.
    Run {
        /// The transactionId of that extra run. By default it is made from the timer's.
        transaction_id: Option<String>,
    },
}

impl TimerAction {
    /// The length of the key of the one-time timer that makes an extra run.
    pub const RUN_KEY_BYTES: usize = 40;
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerOp {
    /// The queue that the message is pushed to.
    pub queue: String,
    /// What the timer is known by in that queue.
    pub key: String,
    /// What it does.
    pub action: TimerAction,
}

/// An operation with its optional parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerChange {
    /// The operation.
    pub op: TimerOp,
    /// When the timer is due, in place of the delay. The cycle sets it for a timer with a schedule.
    pub at: Option<Micros>,
    /// What is stored with the timer. A cancel has `job` if a newer job replaces the timer.
    pub options: TimerOptions,
    /// A delayed timer is due at most this long after the creation of the one that it replaces.
    /// For a job, it counts as at least the job's own delay.
    pub max_wait_us: Option<i64>,
    /// A cancel leaves a timer that has another transactionId, and reports it as absent.
    pub only_transaction_id: Option<String>,
}

impl TimerChange {
    /// Cancels the timer of one job, unless another job has replaced it under the same key.
    pub fn cancel_job(queue: String, key: String, transaction_id: String) -> Self {
        let op = TimerOp { queue, key, action: TimerAction::Cancel };
        Self { only_transaction_id: Some(transaction_id), ..op.into() }
    }
}

impl From<TimerOp> for TimerChange {
    fn from(op: TimerOp) -> Self {
        Self {
            op,
            at: None,
            options: TimerOptions::default(),
            max_wait_us: None,
            only_transaction_id: None,
        }
    }
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerResult {
    /// It is set.
    Set {
        /// Whether none had its key.
        is_new: bool,
        /// The id that the message will have.
        id: Uuid,
        /// Not before.
        due: Micros,
    },
    /// It is taken back.
    Cancelled {
        /// The transactionId that its message would have had.
        transaction_id: String,
    },
    /// It fires now.
    Due {
        /// The transactionId of its message.
        transaction_id: String,
    },
    /// None is pending under this key.
    Absent,
}
