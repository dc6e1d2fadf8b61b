//! Enqueues a job of a kind (rule D1). The broker names its partition and its timer.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::client::Client;
use crate::clock;
use crate::error::Error;
use crate::job_handle::{JobHandle, Target};
use crate::kinds::Priority;
use crate::names::{self, KIND_HEADER};
use crate::push::{Push, to_json};
use crate::timers::When;
use crate::transaction::Transaction;
use crate::worker::job::Job;

/// Room for the field names, a kind, a key and a generated ID.
const OTHER_BYTES: usize = 160;

/// A job from [`JobKind::job`](crate::JobKind::job) that has yet to be enqueued.
#[derive(Debug)]
#[must_use]
pub struct NewJob<R = ()> {
    pub(crate) message: Push,
    pub(crate) terms: Terms,
    result: PhantomData<fn() -> R>,
}

/// What a job has beside its message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    pub(crate) group: Option<String>,
    pub(crate) unique: Option<String>,
    pub(crate) debounce: Option<String>,
    pub(crate) max_wait: Option<Duration>,
    pub(crate) when: Option<When>,
    pub(crate) schedule: Option<String>,
    /// The name of its failure job's kind.
    pub(crate) on_failure: Option<String>,
    pub(crate) expiry: Option<Duration>,
    pub(crate) priority: Priority,
    pub(crate) is_part: bool,
    /// The batch of the running part that adds it.
    pub(crate) part_of: Option<String>,
}

/// A job in the HTTP API. A text or a time that is `None` is omitted.
struct Fields<'a> {
    message: &'a Push,
    payload: &'a RawValue,
    texts: &'a [(&'static str, Option<&'a str>)],
    times: &'a [(&'static str, Option<Duration>)],
}

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("queue", &self.message.queue)?;
        fields.serialize_entry("kind", self.message.kind())?;
        fields.serialize_entry("payload", self.payload)?;
        let headers = || self.message.headers.iter().filter(|(name, _)| *name != KIND_HEADER);
        if headers().next().is_some() {
            fields.serialize_entry("headers", &headers().collect::<BTreeMap<_, _>>())?;
        }
        for (name, text) in self.texts {
            if let Some(text) = text {
                fields.serialize_entry(name, text)?;
            }
        }
        for (name, time) in self.times {
            if let Some(time) = time {
                fields.serialize_entry(name, &clock::millis(*time))?;
            }
        }
        fields.end()
    }
}

impl<R> NewJob<R> {
    pub(crate) fn new(message: Push) -> Self {
        Self { message: message.spread(), terms: Terms::default(), result: PhantomData }
    }

    /// Runs it after a delay.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.terms.when = Some(When::After(delay));
        self
    }

    /// Runs it at an RFC 3339 time.
    pub fn at(mut self, time: impl Into<String>) -> Self {
        self.terms.when = Some(When::At(time.into()));
        self
    }

    /// Replaces the ID that its kind gives it.
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { message: self.message.transaction_id(id), ..self }
    }

    /// Makes it a part of a batch, if it can be one.
    pub(crate) fn into_part(mut self) -> Result<Self, Error> {
        self.message.payload.as_ref().map_err(Clone::clone)?;
        self.terms.is_part = true;
        self.terms.require_immediate("a part of a batch")?;
        self.terms.consumer_group(self.message.kind())?;
        Ok(self)
    }

    pub(crate) fn into_message(mut self) -> Push {
        self.message.job = Some(Box::new(self.terms));
        self.message
    }
}

impl Terms {
    /// The job as JSON. It has `idempotency_key` in an enqueue, and none in a transaction.
    pub(crate) fn encode(
        &self,
        message: &Push,
        id: Option<&str>,
        idempotency_key: Option<&str>,
    ) -> Result<String, Error> {
        let payload = message.payload.as_deref().map_err(Clone::clone)?;
        if [id, message.key.as_deref(), message.job_partition()].contains(&Some("")) {
            return Err(Error::invalid("a job's key, partition and ID must not be empty"));
        }
        if let Some(partition) = message.job_partition() {
            names::check_partition(partition, message.kind(), message.key.is_some())?;
        }
        if self.priority != Priority::Normal && message.job_partition().is_some() {
            return Err(Error::invalid(format!(
                "the kind {:?} has a partition, whose jobs run in order: remove its priority",
                message.kind()
            )));
        }
        let (delay, max_wait, time, cron) = match &self.when {
            None => (None, None, None, None),
            Some(When::After(delay)) => (Some(*delay), self.max_wait, None, None),
            Some(When::Debounced { delay, max_wait }) => {
                (Some(*delay), Some(*max_wait), None, None)
            }
            Some(When::At(time)) => (None, self.max_wait, Some(&**time), None),
            Some(When::Cron { cron, timezone }) => (None, None, None, Some((&**cron, &**timezone))),
        };
        let texts = [
            ("transactionId", id),
            ("idempotencyKey", idempotency_key),
            ("key", message.key.as_deref()),
            ("partition", message.job_partition()),
            ("unique", self.unique.as_deref()),
            ("debounce", self.debounce.as_deref()),
            ("deliverAt", time),
            ("schedule", self.schedule.as_deref()),
            ("cron", cron.map(|it| it.0)),
            ("timezone", cron.map(|it| it.1)),
            ("consumerGroup", self.consumer_group(message.kind())?),
            ("onFailure", self.on_failure.as_deref()),
            ("priority", self.priority.field()),
            ("partOf", self.part_of.as_deref()),
        ];
        let times = [
            ("delayMs", delay),
            ("maxWaitMs", max_wait.filter(|_| self.debounce.is_some())),
            ("expiryMs", self.expiry),
        ];
        let fields = Fields { message, payload, texts: &texts, times: &times };
        to_json(&fields, message.queue.len() + payload.get().len() + OTHER_BYTES)
    }

    /// Fails if the job is delayed or can be replaced, which a job in this `role` must not.
    pub(crate) fn require_immediate(&self, role: &str) -> Result<(), Error> {
        if self.when.is_some() || self.unique.is_some() {
            return Err(Error::invalid(format!("{role} cannot be delayed, unique or debounced")));
        }
        Ok(())
    }

    /// The group of its kind, if the broker needs it for one of these terms.
    fn consumer_group(&self, kind: &str) -> Result<Option<&str>, Error> {
        let needs = [
            (self.is_part, "a part of a batch"),
            (self.on_failure.is_some(), "a failure job"),
            (self.expiry.is_some(), "an expiry"),
        ];
        let Some((_, term)) = needs.into_iter().find(|(applies, _)| *applies) else {
            return Ok(None);
        };
        let missing = || {
            Error::invalid(format!("{term} needs a group: give the kind {kind:?} one with `group`"))
        };
        self.group.as_deref().map(Some).ok_or_else(missing)
    }

    /// A name that the jobs of a queue share if they must be sent in order.
    pub(crate) fn lane(&self, message: &Push, id: &str) -> String {
        let key = message.key.as_deref().unwrap_or_default();
        if let Some(partition) = message.job_partition() {
            return [key, "/", partition].concat();
        }
        let name = self.schedule.as_ref().or(self.debounce.as_ref()).or(self.unique.as_ref());
        [key, "//", message.kind(), "/", name.map_or(id, String::as_str)].concat()
    }
}

impl Client {
    /// Stores a job, and returns when it is durable. Concurrent calls share requests, as pushes do.
    ///
    /// A queue that does not exist is created with the preset `jobs`.
    pub async fn enqueue_job<R>(&self, job: NewJob<R>) -> Result<JobHandle<R>, Error> {
        let (is_delayed, message) = (job.terms.when.is_some(), job.into_message());
        let mut target = Target::of(&message);
        let stored =
            if is_delayed { self.store_timer(message).await } else { self.push(message).await }?;
        let (queue, partition) = Arc::unwrap_or_clone(stored.place);
        (target.queue, target.partition) = (queue, partition.into());
        target.offset = stored.has_offset.then_some(stored.offset);
        (target.id, target.message_id) = (stored.transaction_id, Some(stored.message_id));
        Ok(JobHandle::of(self, target, stored.is_duplicate))
    }

    /// Sets or replaces the schedule of this name, which needs [`When::Cron`], and returns the key
    /// of its timer. Each kind and each customer has its own. The kind's debounce and the job's own
    /// delay and ID do not apply.
    pub async fn schedule_job<R>(
        &self,
        name: &str,
        when: &When,
        mut job: NewJob<R>,
    ) -> Result<String, Error> {
        let (schedule, when) = (Some(name.to_owned()), Some(when.clone()));
        job.terms = Terms { schedule, when, debounce: None, ..job.terms };
        job.message.transaction_id = None;
        job.message.leave_trace();
        let key = self.store_timer(job.into_message()).await?.timer_key;
        key.ok_or_else(|| Error::no_response("the response to a schedule has no timer key"))
    }

    /// As [`Client::commit`], and returns a handle for each job of the transaction, in order.
    pub async fn commit_jobs(
        &self,
        transaction: Transaction,
    ) -> Result<Vec<JobHandle<Value>>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Stored {
            status: String,
            transaction_id: String,
            partition: String,
            message_id: Option<String>,
            offset: Option<u64>,
        }
        if transaction.is_empty() {
            return Ok(Vec::new());
        }
        let transaction = transaction.prepared(&self.connection.options.middleware);
        let targets: Vec<_> = transaction.jobs().map(|(message, ..)| Target::of(message)).collect();
        let results = self.commits.commit(transaction).await?;
        // Only the result of a job has these fields.
        let stored = results.iter().filter_map(|it| serde_json::from_str::<Stored>(it.get()).ok());
        let handles = targets.into_iter().zip(stored).map(|(target, stored)| {
            let Stored { status, transaction_id: id, partition, message_id, offset } = stored;
            let target = Target { id, partition: partition.into(), message_id, offset, ..target };
            JobHandle::of(self, target, status == "duplicate")
        });
        Ok(handles.collect())
    }
}

impl Transaction {
    /// Enqueues a job with the commit. If it is a duplicate, the rest still commits.
    pub fn enqueue<R>(self, job: NewJob<R>) -> Self {
        self.push(job.into_message())
    }
}

impl Job {
    /// Enqueues a job together with the ack, if the handler succeeds.
    pub fn enqueue<R>(&self, job: NewJob<R>) {
        self.with_ack(|writes| writes.enqueue(job));
    }
}
