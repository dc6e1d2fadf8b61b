//! Kinds of job: the definitions that producers and handlers share.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::enqueue::NewJob;
use crate::error::Error;
use crate::names::KIND_HEADER;
use crate::payload::{self, Decoder, invalid_payload};
use crate::push::{Push, not_json};
use crate::timers::When;
use crate::worker::handler::{Handler, JobError};
use crate::worker::job::Job;
use crate::worker::routes::KindHandler;

/// Derives one part of a job from its payload.
type Step<P, R> = Box<dyn Fn(&P, &mut NewJob<R>) + Send + Sync>;
type Validator<P> = Arc<dyn Fn(&P) -> Result<(), String> + Send + Sync>;

/// How urgent a job is among those of its customer.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Priority {
    /// It mostly runs before the customer's other jobs.
    High,
    /// The default.
    #[default]
    Normal,
    /// It mostly runs after the customer's other jobs, but does not starve.
    Low,
}

impl Priority {
    /// The value of the field `priority`, which the default does not have.
    pub(crate) fn field(self) -> Option<&'static str> {
        match self {
            Self::High => Some("high"),
            Self::Normal => None,
            Self::Low => Some("low"),
        }
    }
}

/// The kind that [`JobKind::on_failure`] has named.
struct FailureKind {
    name: String,
    queue: String,
    group: Option<String>,
}

/// A kind of job, with the payload `P` and the result `R`.
#[must_use]
pub struct JobKind<P, R = ()> {
    pub(crate) name: String,
    pub(crate) queue: String,
    pub(crate) group: Option<String>,
    steps: Vec<Step<P, R>>,
    validator: Validator<P>,
    failure_kind: Option<FailureKind>,
    time_limit: Option<Duration>,
    result_ttl: Option<Duration>,
    /// Present if results are stored.
    result_decoder: Option<Decoder<R>>,
}

impl<P: 'static, R> JobKind<P, R> {
    /// Defines a kind. Its jobs have `name` as their header `kind`.
    pub fn new(name: impl Into<String>, queue: impl Into<String>) -> Self {
        let (name, queue) = (name.into(), queue.into());
        Self {
            name,
            queue,
            group: None,
            steps: Vec::new(),
            validator: Arc::new(|_| Ok(())),
            failure_kind: None,
            time_limit: None,
            result_ttl: None,
            result_decoder: None,
        }
    }

    fn with(mut self, step: impl Fn(&P, &mut NewJob<R>) + Send + Sync + 'static) -> Self {
        self.steps.push(Box::new(step));
        self
    }

    /// A job's customer, for limits and fairness. The queue needs a separator.
    pub fn key(self, key: impl Fn(&P) -> String + Send + Sync + 'static) -> Self {
        self.with(move |payload, job| job.message.key = Some(key(payload)))
    }

    /// Jobs with the same key and partition run in order. By default they are spread.
    pub fn partition(self, partition: impl Fn(&P) -> String + Send + Sync + 'static) -> Self {
        self.with(move |payload, job| {
            (job.message.partition, job.message.is_spread) = (partition(payload), false);
        })
    }

    /// The ID by which the broker detects a duplicate. By default the client generates one.
    pub fn id(self, id: impl Fn(&P) -> String + Send + Sync + 'static) -> Self {
        self.with(move |payload, job| job.message.transaction_id = Some(id(payload)))
    }

    /// Of each customer's jobs with one name, at most one runs, and only the newest one waits.
    /// It excludes [`JobKind::partition`].
    pub fn unique(self, name: impl Fn(&P) -> String + Send + Sync + 'static) -> Self {
        self.with(move |payload, job| job.terms.unique = Some(name(payload)))
    }

    /// The consumer group that handles it, for [`Client::worker_for_kinds`](crate::Client::worker_for_kinds),
    /// [`JobHandle::status`](crate::JobHandle::status) and [`JobHandle::wait`](crate::JobHandle::wait).
    pub fn group(self, group: impl Into<String>) -> Self {
        Self { group: Some(group.into()), ..self }
    }

    /// Delays each job. It replaces a pending one of this kind with the same name.
    pub fn debounce(
        self,
        delay: Duration,
        name: impl Fn(&P) -> String + Send + Sync + 'static,
    ) -> Self {
        self.with(move |payload, job| {
            job.terms.debounce = Some(name(payload));
            job.terms.when = Some(When::After(delay));
        })
    }

    /// The longest time that replacements can postpone a debounced job. The default is ten delays.
    pub fn max_wait(self, max_wait: Duration) -> Self {
        self.with(move |_, job| job.terms.max_wait = Some(max_wait))
    }

    /// The broker enqueues one job of `kind` for each dead letter of this kind, with the same payload
    /// and with [`Job::failure`]. Both kinds must have the same queue, and name the same group.
    pub fn on_failure<T>(self, kind: &JobKind<P, T>) -> Self {
        let (name, queue, group) = (kind.name.clone(), kind.queue.clone(), kind.group.clone());
        Self { failure_kind: Some(FailureKind { name, queue, group }), ..self }
    }

    /// A job becomes a dead letter instead of starting, or being retried, this long after it became
    /// ready. One that has a checkpoint does not. The kind must name its group.
    pub fn expiry(self, expiry: Duration) -> Self {
        self.with(move |_, job| job.terms.expiry = Some(expiry))
    }

    /// How urgent its jobs are among those of their customer. It excludes [`JobKind::partition`].
    pub fn priority(self, priority: Priority) -> Self {
        self.with(move |_, job| job.terms.priority = priority)
    }

    /// Replaces the [worker's time limit](crate::Worker::time_limit) for its handler.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// Checks each payload. An invalid one is refused at the enqueue, and fails in a worker.
    pub fn validate<E: fmt::Display>(
        self,
        check: impl Fn(&P) -> Result<(), E> + Send + Sync + 'static,
    ) -> Self {
        let name = self.name.clone();
        let validator = move |payload: &P| {
            check(payload).map_err(|error| format!("invalid payload for {name}: {error}"))
        };
        Self { validator: Arc::new(validator), ..self }
    }

    /// Stores what the handler returns for this time. By default it is not stored. A result that
    /// its JSON would change makes its job a dead letter.
    pub fn result_ttl(self, ttl: Duration) -> Self
    where
        R: DeserializeOwned,
    {
        Self { result_ttl: Some(ttl), result_decoder: Some(payload::decoder()), ..self }
    }

    /// A job of this kind. If the payload is invalid, or its JSON would change it, the call that
    /// gets the job fails.
    pub fn job(&self, payload: &P) -> NewJob<R>
    where
        P: Serialize + DeserializeOwned,
    {
        let message = Push::new(&self.queue, payload).header(KIND_HEADER, &self.name);
        let mut job = NewJob::new(message);
        let survives = || {
            let Ok(json) = &job.message.payload else { return Ok(()) };
            payload::check(payload, json.get(), "payload", payload::decoder())
                .map_err(|reason| format!("invalid payload for {}: {reason}", self.name))
        };
        // The steps may rely on a valid payload.
        if let Err(reason) = (self.validator)(payload).and_then(|()| survives()) {
            job.message.payload = Err(invalid_payload(reason));
            return job;
        }
        job.terms.group.clone_from(&self.group);
        match self.failure_name() {
            Ok(name) => job.terms.on_failure = name,
            Err(error) => job.message.payload = Err(error),
        }
        self.steps.iter().for_each(|step| step(payload, &mut job));
        job
    }

    /// Pairs the kind with its handler, for [`Client::worker_for`](crate::Client::worker_for).
    pub fn handle<F>(&self, handler: impl Fn(Job, P) -> F + Send + Sync + 'static) -> KindHandler
    where
        P: DeserializeOwned + Send,
        R: Serialize,
        F: Future<Output = Result<R, JobError>> + Send + 'static,
    {
        let (kind, queue, group) = (self.name.clone(), self.queue.clone(), self.group.clone());
        let validator = Arc::clone(&self.validator);
        let handler = typed_handler(validator, handler, self.result_decoder);
        let (result_ttl, time_limit) = (self.result_ttl, self.time_limit);
        KindHandler { kind, queue, group, result_ttl, time_limit, handler }
    }

    /// It is checked for each job, because the group can be named after the failure kind.
    fn failure_name(&self) -> Result<Option<String>, Error> {
        let Some(FailureKind { name, queue, group }) = &self.failure_kind else { return Ok(None) };
        if *queue != self.queue || *group != self.group {
            return Err(Error::invalid(format!(
                "the failure kind {name:?} must have the queue and the group of the kind {:?}",
                self.name
            )));
        }
        Ok(Some(name.clone()))
    }
}

/// What a handler returns. Through it, the result's type is `'static` because the future is, which
/// spares [`JobKind::handle`] that bound.
trait Returned {
    type Value: Serialize;

    fn into_result(self) -> Result<Self::Value, JobError>;
}

impl<R: Serialize> Returned for Result<R, JobError> {
    type Value = R;

    fn into_result(self) -> Self {
        self
    }
}

fn typed_handler<P, F>(
    validator: Validator<P>,
    handler: impl Fn(Job, P) -> F + Send + Sync + 'static,
    decoder: Option<Decoder<<F::Output as Returned>::Value>>,
) -> Arc<dyn Handler>
where
    P: DeserializeOwned + Send + 'static,
    F: Future<Output: Returned> + Send + 'static,
{
    let shared = Arc::new((validator, handler));
    Arc::new(move |job: Job| {
        let shared = Arc::clone(&shared);
        async move {
            let ((validator, handler), payload) = (&*shared, job.data()?);
            validator(&payload)?;
            let result = handler(job.clone(), payload).await.into_result()?;
            if let Some(decoder) = decoder {
                job.keep_result(checked_result(&result, decoder));
            } else {
                job.set_result(&result);
            }
            Ok::<(), JobError>(())
        }
    })
}

fn checked_result<R: Serialize>(result: &R, decoder: Decoder<R>) -> Result<Value, Error> {
    let value = serde_json::to_value(result).map_err(|error| not_json(&error))?;
    payload::check(result, &value.to_string(), "result", decoder).map_err(Error::invalid)?;
    Ok(value)
}
