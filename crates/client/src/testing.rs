//! For an application's tests: a job without a broker, and a real broker that the test starts.

mod broker;
mod recording;

use std::sync::Arc;

use serde_json::Value;

use crate::enqueue::NewJob;
use crate::error::Error;
use crate::middleware::Chain;
use crate::push::Push;
use crate::worker::control::Control;
use crate::worker::job::{Job, Message};
use crate::worker::lease::Lease;
use crate::worker::notes::Notes;
use crate::{lock, new_id};
pub use broker::Broker;
pub use recording::{Enqueued, Recording};

/// A job to pass to a handler, as if `message` were delivered for this attempt, from 1.
///
/// Its lease does not end. `job.control().abort()` cancels it.
pub fn job(message: Push, attempt: u64) -> Result<Job, Error> {
    let transaction_id = message.transaction_id.clone().unwrap_or_else(new_id);
    let Push { partition, headers, payload, .. } = message.placed(&transaction_id)?;
    let message = Message {
        id: new_id(),
        transaction_id,
        partition,
        offset: 0,
        delivery_attempt: attempt,
        created_at: "1970-01-01T00:00:00Z".to_owned(),
        data: payload?,
        headers,
        partition_id: String::new(),
        lease_id: String::new(),
        is_unordered: false,
        is_first_run: false,
        waited_us: 0,
    };
    Ok(Job::new(
        (message, Vec::new()),
        Arc::new(Lease::endless()),
        Control::default(),
        Chain::default(),
        Notes::default(),
    ))
}

/// As [`job`], for a job of a kind.
pub fn job_of<R>(new: NewJob<R>, attempt: u64) -> Result<Job, Error> {
    let mut message = new.message;
    if !message.is_spread
        && let Some(key) = message.key.take()
    {
        message.partition = format!("{key}/{}", message.partition);
    }
    job(message, attempt)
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
    let jobs = items.iter().filter_map(|it| Enqueued::of(it.pointer("/jobs/0")?)).collect();
    let progress = lock(&job.notes().progress).value.take();
    let checkpoint = lock(&job.notes().checkpoint).clone();
    Ok(Writes { pushes, keys, timers, result: job.take_result()?, jobs, progress, checkpoint })
}
