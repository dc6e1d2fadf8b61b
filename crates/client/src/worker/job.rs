//! What a handler receives and returns.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::control::Control;
use super::lease::Lease;
use crate::clock::Moment;

/// A delivered message. Its `Display` identifies it without showing the payload.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Message {
    /// The ID that the producer chose.
    pub transaction_id: String,
    /// The name of the partition.
    pub partition: String,
    /// The position in the partition.
    pub offset: u64,
    /// The number of this delivery, from 1.
    pub delivery_attempt: u64,
    /// The time of the push, in RFC 3339.
    pub created_at: String,
    /// The payload, as the producer wrote it.
    pub data: Box<RawValue>,
    /// The headers by name.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub(super) partition_id: String,
    pub(super) lease_id: String,
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transaction_id, partition, offset, .. } = self;
        write!(f, "message {transaction_id} (partition {partition}, offset {offset})")
    }
}

/// A message under a lease that the worker renews.
#[derive(Debug)]
pub struct Job<'a> {
    pub(super) message: &'a Message,
    pub(super) lease: &'a Lease,
    pub(super) control: &'a Control,
}

impl Job<'_> {
    /// The message.
    pub fn message(&self) -> &Message {
        self.message
    }

    /// The time by which all work on the message must have stopped, because another consumer may then receive it.
    ///
    /// Each renewal moves it later. It moves into the past if the broker has ended the lease.
    pub fn deadline(&self) -> Moment {
        self.lease.deadline()
    }

    /// The time at which to begin stopping, shortly before [`Job::deadline`].
    pub fn cancel_at(&self) -> Moment {
        self.lease.cancel_at()
    }

    /// Whether the handler should stop and return [`Outcome::Cancelled`].
    pub fn is_cancelled(&self) -> bool {
        self.control.is_aborted() || self.cancel_at().has_passed()
    }
}

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The message is done.
    Completed,
    /// The message failed with this error, and the queue's retry policy applies.
    Failed(String),
    /// Redeliver the message, without counting this delivery.
    Released,
    /// The handler stopped because the job was cancelled. The message is released.
    Cancelled,
    /// The handler cannot work, through no fault of the message. The message is released, and the worker stops with
    /// this error.
    Fault(String),
}

/// Processes messages, one at a time.
pub trait Handler {
    /// Checks that the handler can work. It is called before each poll and each job.
    ///
    /// # Errors
    /// The worker stops with this text, as after [`Outcome::Fault`].
    fn check(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// Processes a message. The worker cannot interrupt this call: long work must watch [`Job::is_cancelled`].
    fn handle(&mut self, job: &Job<'_>) -> Outcome;
}
