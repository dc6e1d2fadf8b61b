//! For an application's tests: a job without a broker, and a real broker that the test starts.

mod batches;
mod broker;
mod recording;

use std::sync::Arc;

use serde_json::Value;

use crate::batch::status::{BatchCounts, BatchReason, FinishedBatch};
use crate::enqueue::NewJob;
use crate::error::Error;
use crate::middleware::Chain;
use crate::names::KIND_HEADER;
use crate::push::Push;
use crate::worker::control::Control;
use crate::worker::job::{Failure, Job, Message};
use crate::worker::lease::Lease;
use crate::worker::notes::Notes;
use crate::{lock, new_id};
pub use batches::RecordedBatch;
pub use broker::Broker;
pub use recording::{Enqueued, Recording};

/// The time of everything that has no broker.
const EPOCH: &str = "1970-01-01T00:00:00Z";

/// A job to pass to a handler, as if `message` were delivered for this attempt, from 1.
///
/// Its lease does not end. `job.control().abort()` cancels it.
pub fn job(message: Push, attempt: u64) -> Result<Job, Error> {
    delivered(message, attempt).map(running)
}

/// As [`job`], for a job of a kind.
pub fn job_of<R>(new: NewJob<R>, attempt: u64) -> Result<Job, Error> {
    delivered_job(new, attempt).map(running)
}

/// As [`job_of`], for a part of a batch, whose handler can call [`Job::add_part`].
pub fn part_of<R>(new: NewJob<R>, attempt: u64) -> Result<Job, Error> {
    let message = delivered_job(new.into_part()?, attempt)?;
    Ok(running(Message { part_of: Some(new_id().into()), ..message }))
}

/// The first attempt of a batch's finishing job.
pub fn finishing_job<R>(
    new: NewJob<R>,
    reason: BatchReason,
    counts: BatchCounts,
) -> Result<Job, Error> {
    let batch = Some(Box::new(FinishedBatch { reason, counts }));
    Ok(running(Message { batch, ..delivered_job(new, 1)? }))
}

/// The failure job that the broker would enqueue if `failed` became a dead letter with this error.
pub fn failure_job<R>(failed: NewJob<R>, error: &str) -> Result<Job, Error> {
    after_failure(failed, Some(error))
}

/// The failure job that the broker would enqueue if `expired` reached its expiry.
pub fn failure_job_after_expiry<R>(expired: NewJob<R>) -> Result<Job, Error> {
    after_failure(expired, None)
}

/// An expired job has no `error` of its own.
fn after_failure<R>(failed: NewJob<R>, error: Option<&str>) -> Result<Job, Error> {
    let (kind, failure_kind) = (failed.message.kind().to_owned(), failed.terms.on_failure.clone());
    let mut message = delivered_job(failed, 1)?;
    let missing = || Error::invalid(format!("the kind {kind:?} has no `on_failure`"));
    message.headers.insert(KIND_HEADER.to_owned(), failure_kind.ok_or_else(missing)?);
    let (is_expired, error) = (error.is_none(), error.unwrap_or("expired").to_owned());
    message.failure = Some(Box::new(Failure { kind, error, is_expired, dead_letter_id: new_id() }));
    Ok(running(message))
}

fn delivered_job<R>(new: NewJob<R>, attempt: u64) -> Result<Message, Error> {
    let mut message = new.message;
    if !message.is_spread
        && let Some(key) = message.key.take()
    {
        message.partition = format!("{key}/{}", message.partition);
    }
    delivered(message, attempt)
}

fn delivered(message: Push, attempt: u64) -> Result<Message, Error> {
    let transaction_id = message.transaction_id.clone().unwrap_or_else(new_id);
    let Push { partition, headers, payload, .. } = message.placed(&transaction_id)?;
    Ok(Message {
        id: new_id(),
        transaction_id,
        partition,
        offset: 0,
        delivery_attempt: attempt,
        created_at: EPOCH.to_owned(),
        data: payload?,
        headers,
        failure: None,
        batch: None,
        part_of: None,
        enqueued_at: None,
        partition_id: String::new(),
        lease_id: String::new(),
        is_unordered: false,
        is_separate: false,
        lane: 0,
        is_first_run: false,
        waited_us: 0,
    })
}

fn running(message: Message) -> Job {
    Job::new(
        (message, Vec::new()),
        Arc::new(Lease::endless()),
        Control::default(),
        Chain::default(),
        Notes::default(),
    )
}

/// What a handler has added to its job.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Writes {
    /// The messages of [`Job::push`].
    pub pushes: Vec<Push>,
    /// The operations on keys, with the fields of the HTTP API.
    pub keys: Vec<Value>,
    /// The operations on timers, with the fields of the HTTP API.
    pub timers: Vec<Value>,
    /// The value of [`Job::set_result`], or null.
    pub result: Value,
    /// The jobs of [`Job::enqueue`], in order.
    pub jobs: Vec<Enqueued>,
    /// The jobs of [`Job::add_part`], in order.
    pub parts: Vec<Enqueued>,
    /// The batches of [`Job::open_batch`], in order.
    pub batches: Vec<RecordedBatch>,
    /// The last value of [`Job::progress`].
    pub progress: Option<Value>,
    /// The last value of [`Job::checkpoint`]. The writes before it are in the other fields.
    pub checkpoint: Option<Value>,
}

/// Takes what would be committed with the job's ack. An invalid write, which would fail the job, is an error.
pub fn take_writes(job: &Job) -> Result<Writes, Error> {
    let writes = job.take_writes();
    let (pushes, [items, keys, timers]) = (writes.messages(), writes.encode()?);
    let parse = |list: Vec<String>| {
        let values = list.iter().map(|operation| serde_json::from_str(operation));
        values.collect::<Result<Vec<Value>, _>>().map_err(|error| Error::invalid(error.to_string()))
    };
    let (items, keys, timers) = (parse(items)?, parse(keys)?, parse(timers)?);
    let (mut jobs, mut parts, mut batches) = (Vec::new(), Vec::new(), Vec::new());
    for job in items.iter().filter_map(|it| it.pointer("/jobs/0")) {
        if job.get("batch").is_some() {
            batches.extend(RecordedBatch::of(job));
        } else if job.get("partOf").is_some() {
            parts.extend(Enqueued::of(job));
        } else {
            jobs.extend(Enqueued::of(job));
        }
    }
    let progress = lock(&job.notes().progress).value.take();
    let checkpoint = lock(&job.notes().checkpoint).clone();
    Ok(Writes {
        pushes,
        keys,
        timers,
        result: job.take_result()?,
        jobs,
        parts,
        batches,
        progress,
        checkpoint,
    })
}
