//! What a handler receives.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Poll;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::control::Control;
use super::lease::Lease;
use super::locks::JobLocks;
use super::notes::Notes;
use super::stop;
use crate::batch::status::FinishedBatch;
use crate::clock::Moment;
use crate::error::Error;
use crate::kv::Expiry;
use crate::lock;
use crate::middleware::Chain;
use crate::names::{self, KIND_HEADER};
use crate::push::{Push, not_json, parse_payload};
use crate::transaction::Transaction;

/// How long a handler has to return after its time limit, at most.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// A delivered message. Its `Display` identifies it without showing the payload.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Message {
    /// The ID that the broker gave it. The copy of a replayed dead letter has another.
    pub id: String,
    /// The ID that the producer chose.
    pub transaction_id: String,
    /// The name of the partition.
    pub partition: String,
    /// The position in the partition.
    pub offset: u64,
    /// The number of this delivery, from 1. The broker counts for the first message that a pop
    /// takes from a partition: see [`Job::attempt`].
    pub delivery_attempt: u64,
    /// The time of the push, in RFC 3339.
    pub created_at: String,
    /// The payload, as the producer wrote it.
    pub data: Box<RawValue>,
    /// The headers by name.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub(crate) failure: Option<Box<Failure>>,
    pub(crate) batch: Option<Box<FinishedBatch>>,
    /// The broker's ID of the batch whose part it is.
    pub(crate) part_of: Option<Box<str>>,
    /// Only a job that was delayed has it.
    pub(crate) enqueued_at: Option<Box<str>>,
    pub(crate) partition_id: String,
    pub(crate) lease_id: String,
    /// Other leases may hold other messages of its partition (rule W23).
    #[serde(default, rename = "unordered")]
    pub(crate) is_unordered: bool,
    /// Its lease has other jobs of its line, each in a lane of its own (rule W34).
    #[serde(skip)]
    pub(crate) is_separate: bool,
    /// The index of its lane in its lease.
    #[serde(skip)]
    pub(crate) lane: usize,
    /// The worker knows that no handler has started it before (rule W22).
    #[serde(skip)]
    pub(crate) is_first_run: bool,
    /// How long its lane waited for a slot.
    #[serde(skip)]
    pub(crate) waited_us: u32,
}

impl Message {
    pub(crate) fn attempt(&self) -> u64 {
        if self.is_first_run { 1 } else { self.delivery_attempt }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transaction_id, partition, offset, .. } = self;
        write!(f, "message {transaction_id} (")?;
        if let Some(kind) = self.headers.get(KIND_HEADER) {
            write!(f, "kind {kind}")?;
            match names::customer_of(partition) {
                Some("") => return f.write_str(")"),
                Some(key) => return write!(f, ", customer {key})"),
                None => f.write_str(", ")?,
            }
        }
        write!(f, "partition {partition}, offset {offset})")
    }
}

/// What [`Job::failure`] tells a failure job about the job that has failed.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Failure {
    /// The name of that job's kind.
    pub kind: String,
    /// Its last error, or `expired`.
    pub error: String,
    /// Whether it has reached its [expiry](crate::JobKind::expiry).
    #[serde(rename = "expired")]
    pub is_expired: bool,
    /// The ID for [`DeadLetters::replay`](crate::DeadLetters::replay).
    pub dead_letter_id: String,
}

/// Why a handler should stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CancelCause {
    /// The job was cancelled in the broker, and does not run again.
    Cancelled,
    /// The worker was aborted, or has reached its stop timeout.
    Stopped,
    /// The handler has reached the time limit of its kind or its worker.
    TimeLimit,
    /// The lease could not be renewed, so another worker may get the job.
    LeaseLost,
}

/// A message under a lease that the worker renews.
#[derive(Clone, Debug)]
pub struct Job(Arc<Inner>, usize);

// Only the middleware keeps these from being derived, and the worker itself calls that again after a panic.
impl UnwindSafe for Job {}
impl RefUnwindSafe for Job {}

/// What the jobs of a batch share. Each has its position in the batch.
#[derive(Debug)]
struct Inner {
    first: Message,
    followers: Vec<Message>,
    lease: Arc<Lease>,
    control: Control,
    /// A late renewal must not undo a cancellation that the handler has seen.
    is_cancelled: AtomicBool,
    /// Set when the handler starts, if it has a time limit.
    time_limit: OnceLock<TimeLimit>,
    middleware: Chain,
    /// Set when the handler has returned.
    is_closed: AtomicBool,
    writes: Mutex<Transaction>,
    result: Mutex<Option<Result<Value, Error>>>,
    locks: Mutex<JobLocks>,
    cancel_cause: OnceLock<CancelCause>,
    notes: Notes,
}

#[derive(Debug)]
struct TimeLimit {
    cancel_at: Moment,
    deadline: Moment,
}

impl Job {
    pub(crate) fn new(
        (first, followers): (Message, Vec<Message>),
        lease: Arc<Lease>,
        control: Control,
        middleware: Chain,
        notes: Notes,
    ) -> Self {
        let (is_cancelled, time_limit, is_closed, writes, result) = Default::default();
        let inner = Inner {
            first,
            followers,
            lease,
            control,
            is_cancelled,
            time_limit,
            middleware,
            is_closed,
            writes,
            result,
            locks: Mutex::default(),
            cancel_cause: OnceLock::new(),
            notes,
        };
        Self(Arc::new(inner), 0)
    }

    /// The whole message.
    pub fn message(&self) -> &Message {
        self.1.checked_sub(1).and_then(|at| self.0.followers.get(at)).unwrap_or(&self.0.first)
    }

    /// Parses the payload.
    pub fn data<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        parse_payload(&self.message().data)
    }

    /// The name of the partition.
    pub fn partition(&self) -> &str {
        &self.message().partition
    }

    pub(super) fn lane(&self) -> usize {
        self.0.first.lane
    }

    pub(crate) fn group(&self) -> &str {
        &self.0.lease.group
    }

    /// The number of this delivery, from 1. It is 1 for a prefetched job that cannot have run yet.
    pub fn attempt(&self) -> u64 {
        self.message().attempt()
    }

    /// The message's headers.
    pub fn headers(&self) -> &BTreeMap<String, String> {
        &self.message().headers
    }

    /// The header `kind`.
    pub fn kind(&self) -> Option<&str> {
        self.headers().get(KIND_HEADER).map(String::as_str)
    }

    /// What has failed, if it is a [failure job](crate::JobKind::on_failure).
    pub fn failure(&self) -> Option<&Failure> {
        self.message().failure.as_deref()
    }

    /// The time of the enqueue, in RFC 3339. For a delayed job, that is before its delay.
    pub fn enqueued_at(&self) -> &str {
        let message = self.message();
        message.enqueued_at.as_deref().unwrap_or(&message.created_at)
    }

    pub(crate) fn middleware(&self) -> &Chain {
        &self.0.middleware
    }

    /// The handle of the worker that runs this job.
    pub fn control(&self) -> &Control {
        &self.0.control
    }

    /// The time by which all work on the message must have stopped, because another consumer may then receive it.
    ///
    /// Each renewal moves it later, but not beyond the worker's time limit or stop timeout, and
    /// its grace period.
    /// It moves into the past if the broker has ended the lease.
    pub fn deadline(&self) -> Moment {
        let deadline = self.0.lease.deadline(self.lane());
        let deadline =
            self.withdrawn_at().map_or(deadline, |at| at.plus(self.0.lease.grace()).min(deadline));
        let deadline =
            self.control().timeout_at().map_or(deadline, |at| at.plus(stop::GRACE).min(deadline));
        self.0.time_limit.get().map_or(deadline, |limit| limit.deadline.min(deadline))
    }

    /// The time at which to begin stopping, shortly before [`Job::deadline`], or when the worker learned that the message is cancelled.
    pub fn cancel_at(&self) -> Moment {
        let cancel_at = self.0.lease.cancel_at(self.lane());
        let cancel_at = self.withdrawn_at().map_or(cancel_at, |at| at.min(cancel_at));
        let cancel_at = self.control().timeout_at().map_or(cancel_at, |at| at.min(cancel_at));
        self.0.time_limit.get().map_or(cancel_at, |limit| limit.cancel_at.min(cancel_at))
    }

    /// Whether the handler should stop: [`Job::cancel_at`] has passed, or the worker was aborted.
    pub fn is_cancelled(&self) -> bool {
        let is_now = self.control().is_aborted() || self.cancel_at().has_passed();
        self.0.is_cancelled.fetch_or(is_now, SeqCst) || is_now
    }

    /// Why the handler should stop, or `None` if it need not. Later calls return the same cause.
    pub fn cancel_cause(&self) -> Option<CancelCause> {
        let cause = || match self.withdrawn_at() {
            Some(_) => CancelCause::Cancelled,
            None if self.is_over_time() => CancelCause::TimeLimit,
            None if self.control().has_cancelled_jobs() => CancelCause::Stopped,
            None => CancelCause::LeaseLost,
        };
        self.is_cancelled().then(|| *self.0.cancel_cause.get_or_init(cause))
    }

    /// Resolves when the handler should stop.
    pub async fn cancelled(&self) {
        // The last poll before the handler is dropped can precede the notification of a change.
        let check = || if self.is_cancelled() { Poll::Ready(()) } else { Poll::Pending };
        while !self.is_cancelled() {
            tokio::select! {
                () = poll_fn(|_| check()) => {}
                () = self.0.lease.wait_until(|| self.cancel_at()) => {}
                () = self.control().aborted() => {}
            }
        }
    }

    /// Pushes a message together with the ack, if the handler succeeds.
    pub fn push(&self, message: Push) {
        self.with_ack(|writes| writes.push(message));
    }

    /// Sets a key together with the ack.
    pub fn put(&self, namespace: &str, key: &str, value: &impl Serialize, expiry: Expiry) {
        self.with_ack(|writes| writes.put(namespace, key, value, expiry));
    }

    /// Adds to a counter together with the ack.
    pub fn incr(&self, namespace: &str, key: &str, delta: i64, expiry: Expiry) {
        self.with_ack(|writes| writes.incr(namespace, key, delta, expiry));
    }

    /// Deletes a key together with the ack.
    pub fn delete(&self, namespace: &str, key: &str) {
        self.with_ack(|writes| writes.delete(namespace, key));
    }

    /// Adds other operations, such as timers and conditions, to the ack's transaction.
    ///
    /// A write that is added after the handler has returned is dropped, and logged as an error.
    pub fn with_ack(&self, add: impl FnOnce(Transaction) -> Transaction) {
        let added = add(Transaction::new()).prepared(&self.0.middleware);
        let mut writes = lock(&self.0.writes);
        if self.0.is_closed.load(SeqCst) {
            drop(writes);
            let message = self.message();
            return tracing::error!(
                "a write of {message} is dropped, because its handler has returned"
            );
        }
        self.defer_releases(added.locks());
        writes.append(added);
    }

    /// Sets the value that [`Client::result`](crate::Client::result) returns if the handler succeeds. It is stored only
    /// by a worker with [`result_ttl`](crate::Worker::result_ttl). The default is null. A result that
    /// is too large, or cannot be written as JSON, then makes the job a dead letter.
    pub fn set_result(&self, value: &impl Serialize) {
        self.keep_result(serde_json::to_value(value).map_err(|error| not_json(&error)));
    }

    /// An error makes the job a dead letter, if its result is to be stored.
    pub(crate) fn keep_result(&self, result: Result<Value, Error>) {
        *lock(&self.0.result) = Some(result);
    }

    /// When the worker learned that a message of its batch was cancelled in the broker.
    pub(super) fn withdrawn_at(&self) -> Option<Moment> {
        let Inner { first, followers, lease, .. } = &*self.0;
        lease.withdrawn_at(
            &first.partition,
            first.offset..=followers.last().unwrap_or(first).offset.max(first.offset),
        )
    }

    pub(super) fn with_followers(&self) -> Vec<Self> {
        (0..=self.followers()).map(|at| Self(Arc::clone(&self.0), at)).collect()
    }

    /// The number of jobs in its batch after the first.
    pub(super) fn followers(&self) -> usize {
        self.0.followers.len()
    }

    /// The job whose ack completes the whole batch.
    pub(super) fn last(&self) -> Self {
        Self(Arc::clone(&self.0), self.followers())
    }

    pub(super) fn close(&self) {
        self.0.is_closed.store(true, SeqCst);
        self.detach_locks();
    }

    pub(super) fn is_running(&self) -> bool {
        self.locks().is_job_started() && !self.0.is_closed.load(SeqCst)
    }

    pub(super) fn locks(&self) -> MutexGuard<'_, JobLocks> {
        lock(&self.0.locks)
    }

    pub(super) fn has_writes(&self) -> bool {
        !lock(&self.0.writes).is_empty()
    }

    pub(crate) fn take_result(&self) -> Result<Value, Error> {
        lock(&self.0.result).take().unwrap_or(Ok(Value::Null))
    }

    /// Returns the end of the grace period.
    pub(super) fn start_time_limit(&self, limit: Duration) -> Moment {
        let cancel_at = Moment::now().plus(limit);
        let deadline = cancel_at.plus(limit.min(GRACE_MAX));
        self.0.time_limit.get_or_init(|| TimeLimit { cancel_at, deadline }).deadline
    }

    pub(super) fn is_over_time(&self) -> bool {
        self.0.time_limit.get().is_some_and(|limit| limit.cancel_at.has_passed())
    }

    /// Whether [`Job::is_cancelled`] has returned true.
    pub(super) fn was_seen_cancelled(&self) -> bool {
        self.0.is_cancelled.load(SeqCst)
    }

    /// Whether the job is cancelled for another reason than its time limit.
    pub(super) fn is_lease_ending(&self) -> bool {
        self.control().has_cancelled_jobs() || self.0.lease.cancel_at(self.lane()).has_passed()
    }

    pub(crate) fn take_writes(&self) -> Transaction {
        std::mem::take(&mut lock(&self.0.writes))
    }

    pub(super) fn restore_writes(&self, writes: Transaction) {
        lock(&self.0.writes).append(writes);
    }

    pub(crate) fn notes(&self) -> &Notes {
        &self.0.notes
    }

    pub(super) fn lease(&self) -> &Arc<Lease> {
        &self.0.lease
    }

    /// Resolves at the deadline, or when the worker is aborted.
    pub(super) async fn expired(&self) {
        tokio::select! {
            () = self.0.lease.wait_until(|| self.deadline()) => {}
            () = self.control().aborted() => {}
        }
    }
}
