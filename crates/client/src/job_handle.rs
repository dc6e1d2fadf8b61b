//! A job by its ID: its state, its result and its cancellation (rule D3).

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cancel::Cancelled;
use crate::client::Client;
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};
use crate::kinds::JobKind;
use crate::producer::receipt::Pushed;
use crate::reports::JobReport;
use crate::transaction::set;
use crate::transport::Request;

/// How often a wait for a result asks whether a delayed job has been pushed or cancelled.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
const NOT_FOUND: &str = "job_not_found";

/// The state of a job in one consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// Its message was cancelled.
    Cancelled,
    /// It is not stored. That includes a delayed job after its cancellation.
    Unknown,
}

/// A job whose result is `R`. Its calls fail with a `Conflict` if several partitions have the ID.
#[derive(Debug)]
pub struct JobHandle<R = ()> {
    client: Client,
    queue: String,
    id: String,
    key: Option<String>,
    pub(crate) partition: OnceLock<String>,
    pub(crate) pushed: Option<Pushed>,
    result: PhantomData<fn() -> R>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resolved {
    partition: String,
    message_id: Option<String>,
    /// `None` while the job is delayed.
    offset: Option<u64>,
}

impl Client {
    /// The job of this kind with this ID.
    pub fn job<P, R>(&self, kind: &JobKind<P, R>, id: &str) -> JobHandle<R> {
        JobHandle::new(self, &kind.queue, id)
    }
}

impl<R> JobHandle<R> {
    /// As [`Client::job`], for a caller that has only the queue's name.
    pub fn new(client: &Client, queue: &str, id: &str) -> Self {
        let (key, partition, pushed, result) = Default::default();
        let (client, queue, id) = (client.clone(), queue.to_owned(), id.to_owned());
        Self { client, queue, id, key, partition, pushed, result }
    }

    /// Searches only the partitions of this customer's key.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// The job's ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Known after an enqueue, and after [`JobHandle::state`] or a wait has found the job.
    pub fn partition(&self) -> Option<&str> {
        self.partition.get().map(String::as_str)
    }

    /// Whether the enqueue stored nothing, because the partition had the ID. False if it is delayed.
    pub fn is_duplicate(&self) -> bool {
        self.pushed.as_ref().is_some_and(|pushed| pushed.is_duplicate)
    }

    /// The job's state in a group. After a replay, it is that of the copy.
    pub async fn state(&self, group: &str) -> Result<JobState, Error> {
        if self.partition().is_none() && self.resolve(group).await?.is_none() {
            return Ok(JobState::Unknown);
        }
        let mut jobs =
            self.client.find_job_for(Some(group), &self.queue, self.partition(), &self.id).await?;
        if jobs.iter().any(|job| job.source == "message" && job.groups.is_empty()) {
            // The group does not read the partition. If others do, its name is probably misspelt.
            let all = self.client.find_job(&self.queue, self.partition(), &self.id).await?;
            if all.iter().flat_map(|job| &job.groups).any(|row| row.name != group) {
                jobs.retain(|job| job.source == "timer" || !job.groups.is_empty());
            }
        }
        jobs.sort_by_key(|job| (job.source == "timer", job.offset));
        Ok(jobs.iter().rev().find_map(|job| state_of(job, group)).unwrap_or(JobState::Unknown))
    }

    /// As [`Client::result_of`]. The kind needs a [`JobKind::result_ttl`].
    pub async fn result(&self, group: &str, limit: Duration) -> Result<R, Error>
    where
        R: DeserializeOwned,
    {
        let (client, end) = (&self.client, Moment::now().plus(limit));
        if let Some(pushed) = self.pushed.as_ref().filter(|it| !it.message_id.is_empty()) {
            return client.result_of(pushed, group, limit).await;
        }
        while let Some(Resolved { partition, message_id, offset }) = self.resolve(group).await? {
            let message_id = message_id.unwrap_or_default();
            if let Some(offset) = offset {
                let place = Arc::new((self.queue.clone(), partition));
                let (transaction_id, is_duplicate) = (self.id.clone(), false);
                let pushed = Pushed { transaction_id, offset, is_duplicate, message_id, place };
                return client.result_of(&pushed, group, end.remaining()).await;
            }
            match client.result(&message_id, group, end.remaining().min(RESOLVE_INTERVAL)).await {
                Err(error) if error.kind != ErrorKind::NoResult => return Err(error),
                Err(_) if !end.has_passed() => {}
                Err(_) => return Err(Error::new(ErrorKind::NoResult, "the job is still delayed")),
                Ok(result) => return Ok(result),
            }
        }
        let (kind, code, text) = match self.partition() {
            Some(_) => (ErrorKind::JobFailed, "cancelled", "was cancelled or replaced"),
            None => (ErrorKind::NotFound, NOT_FOUND, "was never pushed, or is no longer stored"),
        };
        let text = format!("the job {:?} of the queue {:?} {text}", self.id, self.queue);
        Err(Error::refusal(kind, Some(code.to_owned()), Some(text)))
    }

    /// Cancels the job for all groups, also while it is delayed. `None` if there is no such job.
    pub async fn cancel(&self) -> Result<Option<Cancelled>, Error> {
        let mut body = json!({});
        self.fields().for_each(|(name, value)| set(&mut body, name, value));
        match self.call(&Request::post(&["jobs", "cancel"]).json(&body)).await {
            // An attempt whose response was lost may have removed the timer.
            Err(error) if error.kind == ErrorKind::NotFound => Ok(error
                .may_have_taken_effect
                .then(|| Cancelled { completed_by: Vec::new(), held_by: Vec::new() })),
            result => result.map(Some),
        }
    }

    async fn resolve(&self, group: &str) -> Result<Option<Resolved>, Error> {
        let request = Request::get(&["jobs", "resolve"]).with("consumerGroup", group);
        let request = self.fields().fold(request, |it, (name, value)| it.with(name, value));
        let job: Resolved = match self.call(&request).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        self.partition.get_or_init(|| job.partition.clone());
        Ok(Some(job))
    }

    fn fields(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let key = self.key.as_deref().map(|key| ("key", key));
        let scope = self.partition().map(|name| ("partition", name)).or(key);
        [("queue", &*self.queue), ("transactionId", &*self.id)].into_iter().chain(scope)
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.client.connection.call(request).await
    }
}

/// `None` if the match says nothing about this group.
fn state_of(job: &JobReport, group: &str) -> Option<JobState> {
    let row = job.groups.iter().find(|row| row.name == group);
    let state = match (&*job.source, row) {
        ("timer", _) => "scheduled",
        ("message", None) if job.status == "cancelled" => "cancelled",
        ("message", None) => "waiting",
        (_, Some(row)) if row.state == "ended" => &row.status,
        (_, row) => &row?.state,
    };
    Some(match state {
        "scheduled" => JobState::Scheduled,
        "waiting" => JobState::Waiting,
        "running" => JobState::Running,
        "retrying" => JobState::Retrying,
        "held" => JobState::Held,
        "completed" => JobState::Completed,
        "dead_letter" | "dropped" | "purged" => JobState::Failed,
        "cancelled" => JobState::Cancelled,
        _ => JobState::Unknown,
    })
}
