//! Turns a job of a kind into a push or a timer (rule D1).
//!
//! A job's partition is first built with a slash after its key. [`Connection::prepare`] replaces
//! that with the queue's separator, just before the job is sent.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::task::coop::unconstrained;

use crate::client::Client;
use crate::clock::Moment;
use crate::connection::Connection;
use crate::error::Error;
use crate::job_handle::JobHandle;
use crate::push::{Push, spread_partition};
use crate::timers::When;
use crate::transaction::Transaction;
use crate::transport::Request;
use crate::worker::job::Job;
use crate::{lock, new_id};

const DEBOUNCE_DELAYS_MAX: u32 = 10;
const SEPARATOR_TTL: Duration = Duration::from_mins(1);

/// A job from [`JobKind::job`](crate::JobKind::job) that has yet to be enqueued.
#[derive(Debug)]
#[must_use]
pub struct NewJob<R = ()> {
    pub(crate) message: Push,
    /// The partition within its key. `None` spreads the job.
    pub(crate) partition: Option<String>,
    pub(crate) debounce: Option<String>,
    pub(crate) max_wait: Option<Duration>,
    pub(crate) when: Option<When>,
    result: PhantomData<fn() -> R>,
}

impl<R> NewJob<R> {
    pub(crate) fn new(mut message: Push) -> Self {
        message.needs_separator = true;
        let (partition, debounce, max_wait, when, result) = Default::default();
        Self { message, partition, debounce, max_wait, when, result }
    }

    /// Runs it after a delay.
    pub fn delay(self, delay: Duration) -> Self {
        Self { when: Some(When::After(delay)), ..self }
    }

    /// Runs it at an RFC 3339 time.
    pub fn at(self, time: impl Into<String>) -> Self {
        Self { when: Some(When::At(time.into())), ..self }
    }

    /// Replaces the ID that its kind gives it.
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { message: self.message.transaction_id(id), ..self }
    }

    /// Gives the message its ID and its partition.
    pub(crate) fn placed(mut self) -> Result<Self, Error> {
        let Push { payload, transaction_id, job_key, partition, .. } = &mut self.message;
        payload.as_ref().map_err(Clone::clone)?;
        if [&*transaction_id, &*job_key, &self.partition].contains(&&Some(String::new())) {
            return Err(Error::invalid("a job's key, partition and ID must not be empty"));
        }
        let id = transaction_id.get_or_insert_with(new_id);
        *partition = match (job_key.as_deref(), self.partition.take()) {
            (Some(key), Some(name)) => format!("{key}/{name}"),
            (None, Some(name)) => name,
            (key, None) => spread_partition(self.debounce.as_ref().unwrap_or(id), key, None),
        };
        Ok(self)
    }

    fn add_to(self, writes: Transaction) -> Transaction {
        match (self.when, self.debounce) {
            (None, _) => writes.push(self.message),
            (Some(When::After(delay)), Some(name)) => {
                let default = delay.saturating_mul(DEBOUNCE_DELAYS_MAX);
                let max_wait = self.max_wait.unwrap_or(default).max(delay);
                writes.debounce(&name, &When::Debounced { delay, max_wait }, self.message)
            }
            (Some(when), Some(name)) => writes.debounce(&name, &when, self.message),
            (Some(when), None) => writes.push_later(&when, self.message),
        }
    }
}

impl Client {
    /// Stores a job, and returns when it is durable. Concurrent calls share requests, as pushes do.
    ///
    /// A queue that does not exist is created with the preset `jobs`.
    pub async fn enqueue_job<R>(&self, job: NewJob<R>) -> Result<JobHandle<R>, Error> {
        let is_id_given = job.message.transaction_id.is_some();
        let mut job = job.placed()?;
        self.connection.prepare(&mut job.message).await?;
        let Push { queue, partition, transaction_id, .. } = &job.message;
        let mut handle = JobHandle::new(self, queue, transaction_id.as_deref().unwrap_or_default());
        handle.partition = partition.clone().into();
        if job.when.is_some() {
            return self.commit(job.add_to(Transaction::new())).await.map(|()| handle);
        }
        let mut pushed = self.push(job.message).await?;
        pushed.is_duplicate &= is_id_given;
        handle.pushed = Some(pushed);
        Ok(handle)
    }

    /// Sets or replaces a timer, usually with [`When::Cron`], and returns its key. That is `name`,
    /// or `PARTITION/NAME` for a job with a customer key or a partition, so each customer has its
    /// own. Its kind's debounce and the job's own delay do not apply.
    pub async fn schedule_job<R>(
        &self,
        name: &str,
        when: &When,
        job: NewJob<R>,
    ) -> Result<String, Error> {
        // With a fixed ID, scheduling the job again changes nothing.
        let job = if matches!(when, When::Cron { .. }) { job.id(name) } else { job };
        let is_scoped = job.partition.is_some() || job.message.job_key.is_some();
        // The name chooses the partition of a spread job, as that of a debounce does.
        let mut message = NewJob { debounce: Some(name.to_owned()), ..job }.placed()?.message;
        self.connection.prepare(&mut message).await?;
        let key = if is_scoped { format!("{}/{name}", message.partition) } else { name.to_owned() };
        self.timers().schedule(&key, when, message).await.map(|()| key)
    }
}

impl Transaction {
    /// Enqueues a job with the commit.
    pub fn enqueue<R>(mut self, job: NewJob<R>) -> Self {
        match self.check(job.placed()) {
            Some(job) => job.add_to(self),
            None => self,
        }
    }
}

impl Job {
    /// Enqueues a job together with the ack, if the handler succeeds.
    pub fn enqueue<R>(&self, job: NewJob<R>) {
        self.with_ack(|writes| writes.enqueue(job));
    }
}

/// A queue's separator, and until when it is trusted.
type Known = tokio::sync::Mutex<Option<(Option<Arc<str>>, Moment)>>;

/// The separators of the queues that this client has prepared.
#[derive(Default)]
pub(crate) struct Separators(Mutex<HashMap<String, Arc<Known>>>);

impl Connection {
    /// For a job of a kind, creates its queue if necessary, and gives its key the queue's separator.
    pub(crate) async fn prepare(&self, message: &mut Push) -> Result<(), Error> {
        if !std::mem::take(&mut message.needs_separator) {
            return Ok(());
        }
        let separator = self.separator(message).await?;
        let Push { queue, partition, job_key: Some(key), .. } = message else { return Ok(()) };
        let Some(separator) = separator else {
            return Err(Error::invalid(format!(
                "the job has the key {key:?}, but the queue {queue:?} has no separator: \
                 set one with `queen limits set QUEUE --separator /`"
            )));
        };
        if key.contains(&*separator) {
            let text = format!("the key {key:?} must not contain the separator {separator:?}");
            return Err(Error::invalid(text));
        }
        if partition.strip_prefix(&*key).is_some_and(|rest| rest.starts_with('/')) {
            partition.replace_range(key.len()..=key.len(), &separator);
        }
        Ok(())
    }

    async fn separator(&self, message: &Push) -> Result<Option<Arc<str>>, Error> {
        #[derive(Deserialize)]
        struct Response {
            // Unlike a plain `Option`, this requires the field.
            #[serde(deserialize_with = "Option::deserialize")]
            separator: Option<String>,
        }
        let (Push { queue, partition, job_key, .. }, deadline) = (message, self.deadline());
        let known = Arc::clone(lock(&self.separators.0).entry(queue.clone()).or_default());
        // The lock is fair, so jobs keep their order. A yield for Tokio's budget would change it.
        let mut known = unconstrained(known.lock()).await;
        if let Some((separator, until)) = &*known
            && !until.has_passed()
            && (separator.is_some() || job_key.is_none())
        {
            return Ok(separator.clone());
        }
        let body = json!({"queue": queue, "partition": partition});
        let request = Request::post(&["jobs", "prepare"]).json(&body);
        let response: Response = Box::pin(self.call_until(deadline, &request, |_| true)).await?;
        let separator = response.separator.map(Arc::from);
        *known = Some((separator.clone(), Moment::now().plus(SEPARATOR_TTL)));
        Ok(separator)
    }
}
