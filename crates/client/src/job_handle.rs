//! A job by its ID: its state, its result and its cancellation (rule D3).

mod waits;

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
pub(crate) use waits::Waits;

use crate::cancel::Cancelled;
use crate::client::Client;
use crate::connection::version::ENQUEUE_VERSION;
use crate::error::{Error, ErrorKind};
use crate::kinds::JobKind;
use crate::payload;
use crate::push::Push;
use crate::transaction::set;
use crate::transport::Request;

/// The state of a job in one consumer group.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum JobState {
    /// It is delayed.
    Scheduled,
    /// It waits for a worker.
    Waiting,
    /// A worker holds it.
    Running,
    /// It waits for another attempt.
    Retrying,
    /// It has failed, and holds its partition.
    Held,
    /// Its handler has succeeded.
    Completed,
    /// It is a dead letter, or was dropped.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// A newer job with its unique or debounce name has taken its place.
    Replaced = 9,
    /// It is not stored, or the group does not read its partition.
    // Serde needs this variant last, and programs may have stored its number.
    #[default]
    #[serde(other)]
    Unknown = 8,
}

/// What [`JobHandle::status`] returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStatus {
    /// After a replay, it is that of the copy.
    pub state: JobState,
    /// The last value of [`Job::progress`](crate::Job::progress), until the job ends.
    pub progress: Option<Value>,
}

/// A job whose result is `R`. Its calls fail with a `Conflict` if several partitions have the ID.
#[derive(Debug)]
pub struct JobHandle<R = ()> {
    client: Client,
    target: Arc<Target>,
    is_duplicate: bool,
    result: PhantomData<fn() -> R>,
}

/// What is known about a job. The broker needs only the queue and the ID.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    pub(crate) queue: String,
    pub(crate) id: String,
    pub(crate) kind: Option<String>,
    pub(crate) group: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) partition: OnceLock<String>,
    pub(crate) message_id: Option<String>,
    pub(crate) offset: Option<u64>,
}

/// One job in the response to a read.
#[derive(Deserialize)]
struct Entry {
    status: u16,
    state: Option<JobState>,
    ended: bool,
    partition: Option<String>,
    progress: Option<Value>,
    result: Option<Box<RawValue>>,
    code: Option<String>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Response {
    jobs: Vec<Entry>,
}

impl Entry {
    /// Fails if the broker has refused to read this job.
    fn checked(self, url: &str) -> Result<Self, Error> {
        if self.status == 200 {
            return Ok(self);
        }
        let body = json!({"code": self.code, "error": self.error}).to_string();
        Err(Error::from_response(url, self.status, body.as_bytes()))
    }
}

impl Target {
    /// For a job that is about to be enqueued.
    pub(crate) fn of(message: &Push) -> Self {
        let group = message.job.as_ref().and_then(|terms| terms.group.clone());
        let kind = Some(message.kind().to_owned());
        Self { queue: message.queue.clone(), kind, group, ..Self::default() }
    }

    fn name(&self) -> Value {
        let mut name = json!({"queue": self.queue, "transactionId": self.id});
        let key = self.key.as_deref().map(|key| ("key", key));
        let scope = self.partition.get().map(|it| ("partition", &**it)).or(key);
        for (field, value) in scope.into_iter().chain(self.kind.as_deref().map(|it| ("kind", it))) {
            set(&mut name, field, value);
        }
        set(&mut name, "messageId", self.message_id.as_deref().filter(|it| !it.is_empty()));
        name
    }

    /// Its entry in a read.
    fn wanted(&self, group: &str, wants_result: bool) -> Value {
        let mut job = self.name();
        set(&mut job, "consumerGroup", group);
        set(&mut job, "result", wants_result);

        set(&mut job, "offset", self.offset);
        job
    }

    /// Keeps the partition, which spares later calls a search.
    fn learn(&self, entry: &Entry) {
        if let Some(partition) = &entry.partition {
            self.partition.get_or_init(|| partition.clone());
        }
    }
}

impl Client {
    /// The job of this kind with this ID.
    pub fn job<P, R>(&self, kind: &JobKind<P, R>, id: &str) -> JobHandle<R> {
        let (queue, id, group) = (kind.queue.clone(), id.to_owned(), kind.group.clone());
        let target =
            Target { queue, id, group, kind: Some(kind.name.clone()), ..Target::default() };
        JobHandle::of(self, target, false)
    }
}

impl<R> JobHandle<R> {
    /// As [`Client::job`], for a caller that has only the queue's name. It matches every kind.
    pub fn new(client: &Client, queue: &str, id: &str) -> Self {
        let target = Target { queue: queue.to_owned(), id: id.to_owned(), ..Target::default() };
        Self::of(client, target, false)
    }

    pub(crate) fn of(client: &Client, target: Target, is_duplicate: bool) -> Self {
        Self { client: client.clone(), target: Arc::new(target), is_duplicate, result: PhantomData }
    }

    /// Searches only the partitions of this customer's key.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        Arc::make_mut(&mut self.target).key = Some(key.into());
        self
    }

    /// The group for [`JobHandle::status`] and [`JobHandle::wait`], in place of its kind's.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Self {
        Arc::make_mut(&mut self.target).group = Some(group.into());
        self
    }

    /// The job's ID.
    pub fn id(&self) -> &str {
        &self.target.id
    }

    /// Known after an enqueue, and after a read has found the job.
    pub fn partition(&self) -> Option<&str> {
        self.target.partition.get().map(String::as_str)
    }

    /// Whether the enqueue stored nothing, because that job existed.
    pub fn is_duplicate(&self) -> bool {
        self.is_duplicate
    }

    pub(crate) fn set_duplicate(&mut self) {
        self.is_duplicate = true;
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The fields that name the batch which it finishes.
    pub(crate) fn batch_name(&self) -> Value {
        let Target { queue, id, kind, key, .. } = &*self.target;
        let mut name = json!({"queue": queue, "kind": kind, "transactionId": id});
        if let Some(key) = key {
            set(&mut name, "key", &**key);
        }
        name
    }

    /// The job's state and progress in the [group of its kind](JobKind::group).
    pub async fn status(&self) -> Result<JobStatus, Error> {
        self.status_in(self.own_group()?).await
    }

    /// The job's state in a group. After a replay, it is that of the copy.
    pub async fn state(&self, group: &str) -> Result<JobState, Error> {
        Ok(self.status_in(group).await?.state)
    }

    /// As [`JobHandle::result`], in the [group of its kind](JobKind::group).
    pub async fn wait(&self, limit: Duration) -> Result<R, Error>
    where
        R: DeserializeOwned,
    {
        self.result(self.own_group()?, limit).await
    }

    /// Waits for the job's result in a group. The kind needs a [`JobKind::result_ttl`].
    ///
    /// The error is [`ErrorKind::NoResult`] after `limit`. If the job has ended without a result, it is
    /// [`ErrorKind::JobFailed`] with the code `failed`, `cancelled`, `replaced`, `expired` or `removed`.
    pub async fn result(&self, group: &str, limit: Duration) -> Result<R, Error>
    where
        R: DeserializeOwned,
    {
        self.client.connection.require(ENQUEUE_VERSION).await?;
        let Entry { result, code, error, .. } =
            self.client.waits.wait(&self.target, group, limit).await?;
        if code.is_some() {
            return Err(Error::refusal(ErrorKind::JobFailed, code, error));
        }
        payload::decode(result.as_deref().map_or("null", RawValue::get), "result")
            .map_err(|error| Error::invalid(format!("the result has another type: {error}")))
    }

    /// Cancels the job for all groups, also while it is delayed. `None` if there is no such job.
    pub async fn cancel(&self) -> Result<Option<Cancelled>, Error> {
        match self.call(&Request::post(&["jobs", "cancel"]).json(&self.target.name())).await {
            // An attempt whose response was lost may have removed the timer.
            Err(error) if error.kind == ErrorKind::NotFound => Ok(error
                .may_have_taken_effect
                .then(|| Cancelled { completed_by: Vec::new(), held_by: Vec::new() })),
            result => result.map(Some),
        }
    }

    fn own_group(&self) -> Result<&str, Error> {
        let missing = || Error::invalid("the job's kind names no group: give it one with `group`");
        self.target.group.as_deref().ok_or_else(missing)
    }

    async fn status_in(&self, group: &str) -> Result<JobStatus, Error> {
        let body = json!({"jobs": [self.target.wanted(group, false)]});
        let mut response: Response =
            self.call(&Request::post(&["jobs", "read"]).json(&body)).await?;
        let entry =
            response.jobs.pop().ok_or_else(|| Error::no_response("the response has no job"))?;
        match entry.checked(self.client.connection.current_url()) {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(JobStatus::default()),
            Err(error) => Err(error),
            Ok(entry) => {
                self.target.learn(&entry);
                Ok(JobStatus { state: entry.state.unwrap_or_default(), progress: entry.progress })
            }
        }
    }

    pub(crate) async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.client.connection.require(ENQUEUE_VERSION).await?;
        self.client.connection.call(request).await
    }
}
