//! Looks up what has happened to a job, and adds traces to its timeline (rules J1 and J2).

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use crate::batch::status::BatchStatus;
use crate::client::Client;
use crate::error::Error;
use crate::push::not_json;
use crate::transport::{Request, consumer_name};
use crate::worker::job::Job;

/// One match of [`Client::find_job`]. Times are in RFC 3339.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct JobReport {
    /// The name of the queue.
    pub queue: String,
    /// The name of the partition.
    pub partition: String,
    /// The ID that the producer chose.
    pub transaction_id: String,
    /// The header `kind`.
    pub kind: Option<String>,
    /// The ID that the broker gave the message.
    pub message_id: Option<String>,
    /// `message` or `timer`, or else `dead_letter` or `history` if the message is gone.
    pub source: String,
    /// The status of a message, or `scheduled` or `not_stored`.
    pub status: String,
    /// A sentence about the match, or empty.
    pub explanation: String,
    /// Set if deduplication will drop a timer's message.
    pub warning: Option<String>,
    /// The position in the partition.
    pub offset: Option<i64>,
    /// The time of the push.
    pub created_at: Option<String>,
    /// When its timer is due.
    pub scheduled_for: Option<String>,
    /// The key of its timer.
    pub timer_key: Option<String>,
    /// The batch that it finishes, or whose part it is.
    pub batch: Option<BatchStatus>,
    /// Its state in each consumer group.
    pub groups: Vec<GroupReport>,
    /// The oldest entry first. After a replay, it continues in the copy.
    pub timeline: Vec<JobEvent>,
    /// Whether the queue records failures.
    pub timeline_enabled: bool,
}

/// A job's state in one consumer group. A field is `None` if it does not apply or is unknown.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GroupReport {
    /// The name of the group.
    pub name: String,
    /// `scheduled`, `waiting`, `running`, `retrying`, `held` or `ended`.
    pub state: String,
    /// How it ended, such as `completed` or `dead_letter`.
    pub status: String,
    /// The state in whole sentences.
    pub explanation: String,
    /// Why it was skipped.
    pub skip_reason: Option<String>,
    /// Why it waits, such as `backoff` or `paused`.
    pub reason: Option<String>,
    /// The number of messages before it.
    pub ahead: Option<u64>,
    /// The job that it waits for.
    pub blocked_by: Option<BlockingJob>,
    /// The due time, the time of the retry or the end of the lease.
    pub until: Option<String>,
    /// The worker that runs it.
    pub worker: Option<String>,
    /// The number of failed acks.
    pub failures: Option<u64>,
    /// The number of failures that are retried.
    pub retry_limit: Option<u64>,
    /// The `retryCount` of its dead letter.
    pub retry_count: Option<u64>,
    /// The number of deliveries.
    pub deliveries: Option<u64>,
    /// How often it has delayed its key.
    pub key_delays: Option<u64>,
    /// The most recent error.
    pub last_error: Option<LastError>,
    /// The ID for [`DeadLetters::replay`](crate::DeadLetters::replay).
    pub dead_letter_id: Option<String>,
    /// What its handler has reported last, until the job ends.
    pub progress: Option<Progress>,
}

/// A value of [`Job::progress`].
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The value as JSON.
    pub value: Box<RawValue>,
    /// When it was written.
    pub at: String,
}

/// A job for which another one waits.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BlockingJob {
    /// The ID that its producer chose.
    pub transaction_id: String,
    /// The name of the partition.
    pub partition: String,
    /// The position in the partition.
    pub offset: i64,
    /// Its most recent error in the group.
    pub last_error: Option<LastError>,
}

/// The most recent error of a job in one group.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LastError {
    /// The text of the error.
    pub error: String,
    /// The number of the delivery, from 1, not counting key delays.
    pub attempt: Option<u64>,
    /// The time of the failure.
    pub at: String,
}

/// An entry of a timeline.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct JobEvent {
    /// The type of the entry, such as `failed`, `completed`, `gap` or `trace`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Describes an entry of any type.
    pub text: String,
    /// When it happened.
    pub at: String,
    /// The group in which it happened.
    pub consumer_group: Option<String>,
    /// The worker that had the job.
    pub worker: Option<String>,
    /// The number of the delivery, from 1.
    pub attempt: Option<u64>,
    /// Tells apart the messages of a partition that have the same ID.
    pub offset: Option<i64>,
    /// The error of the attempt.
    pub error: Option<String>,
    /// When the next attempt was due.
    pub retry_at: Option<String>,
    /// For a `gap`, the number of attempts that have no entry.
    pub missing: Option<u64>,
    /// `cancellation` or `removal`, if the delivery ended after that.
    pub after: Option<String>,
    /// The type of a trace.
    pub event_type: Option<String>,
    /// The data of a trace.
    pub data: Option<Box<RawValue>>,
}

impl Client {
    /// Reports what has happened to each job with this ID. A `partition` shortens the search.
    ///
    /// An empty list means that the job was never pushed, or is no longer stored.
    pub async fn find_job(
        &self,
        queue: &str,
        partition: Option<&str>,
        transaction_id: &str,
    ) -> Result<Vec<JobReport>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Step {
            jobs: Vec<JobReport>,
            next_cursor: Option<String>,
        }
        if queue.is_empty() || transaction_id.is_empty() || partition == Some("") {
            return Err(Error::invalid("the queue, the partition and the ID must not be empty"));
        }
        let mut first =
            Request::get(&["jobs"]).with("queue", queue).with("transactionId", transaction_id);
        if let Some(partition) = partition {
            first = first.with("partition", partition);
        }
        let mut request = first.clone();
        let mut jobs = Vec::new();
        loop {
            let step: Step = self.connection.call(&request).await?;
            jobs.extend(step.jobs);
            let Some(cursor) = step.next_cursor else { return Ok(jobs) };
            request = first.clone().with("cursor", cursor);
        }
    }

    /// Adds an entry to the job's timeline now. `names` are further terms to find it by.
    ///
    /// Returns whether it was recorded. A failure is only logged, so that it cannot fail the job.
    pub async fn trace(
        &self,
        job: &Job,
        event_type: &str,
        data: &(impl Serialize + Sync + ?Sized),
        names: &[&str],
    ) -> bool {
        #[derive(Deserialize)]
        struct Response {
            #[serde(rename = "traceId")]
            _id: String,
        }
        let message = job.message();
        let sent = async {
            let data = serde_json::to_value(data).map_err(|error| not_json(&error))?;
            let body = json!({
                "transactionId": message.transaction_id, "partitionId": message.partition_id,
                "messageId": message.id, "consumerGroup": job.group(), "worker": consumer_name(),
                "eventType": event_type, "data": data, "traceNames": names,
            });
            let request = Request::new("POST", &["traces"]).json(&body).in_turn();
            self.connection.call::<Response>(&request).await
        };
        let log = |error: &Error| tracing::warn!("cannot record a trace of {message}: {error}");
        sent.await.inspect_err(log).is_ok()
    }
}
