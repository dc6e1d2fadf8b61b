//! Lists and replays dead letters. A replay deletes its dead letter, so a repetition pushes nothing twice.

mod listing;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::client::Client;
use crate::connection::version::ENQUEUE_VERSION;
use crate::error::{Error, ErrorKind};
use crate::payload::{check_numbers, invalid_payload};
use crate::push::not_json;
use crate::transport::{Request, VersionCheck};
pub use listing::DeadLetterListing;

/// Dead letters, newest first.
#[derive(Deserialize)]
struct Page {
    messages: Vec<DeadLetter>,
    /// How many match the request, on all pages.
    total: usize,
}

/// A message that a group has given up on.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DeadLetter {
    /// The ID for [`DeadLetters::replay`].
    pub id: String,
    /// The message's transaction ID.
    pub transaction_id: String,
    /// The name of the queue.
    #[serde(default)]
    pub queue: String,
    /// The message's partition.
    pub partition: String,
    /// The message's position in its partition.
    #[serde(default)]
    pub offset: i64,
    /// The group in which it failed.
    pub consumer_group: String,
    /// The last error.
    pub error_message: String,
    /// The time of the last failure, in RFC 3339.
    pub failed_at: String,
    /// The payload.
    pub data: Box<RawValue>,
    /// The headers by name.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
}

/// The dead letters of one queue and group.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetters<'a> {
    client: &'a Client,
    queue: &'a str,
    group: Option<&'a str>,
    batch: Option<&'a str>,
    key: Option<&'a str>,
    error: Option<&'a str>,
    filter: Option<&'a str>,
    is_fresh: bool,
}

impl Client {
    /// The dead letters of a group.
    pub fn dead_letters<'a>(&'a self, queue: &'a str, group: &'a str) -> DeadLetters<'a> {
        DeadLetters { group: Some(group), ..DeadLetters::of_all_groups(self, queue) }
    }
}

impl<'a> DeadLetters<'a> {
    pub(crate) fn of_all_groups(client: &'a Client, queue: &'a str) -> Self {
        Self {
            client,
            queue,
            group: None,
            batch: None,
            key: None,
            error: None,
            filter: None,
            is_fresh: false,
        }
    }

    /// Selects only the parts of the batch with this [`BatchStatus::id`](crate::BatchStatus::id).
    #[must_use]
    pub fn batch(self, id: &'a str) -> Self {
        Self { batch: Some(id), ..self }
    }

    /// Restricts listings and [`DeadLetters::replay_all`] to the partitions of one customer's key.
    /// The queue needs a separator.
    #[must_use]
    pub fn key(self, key: &'a str) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Selects only those whose error contains this text, in the same case.
    #[must_use]
    pub fn error(self, text: &'a str) -> Self {
        Self { error: Some(text), ..self }
    }

    /// Selects only those whose message meets this filter, given as for a worker.
    #[must_use]
    pub fn filter(self, filter: &'a str) -> Self {
        Self { filter: Some(filter), ..self }
    }

    /// Makes a replay or a repair start each job without its checkpoint.
    #[must_use]
    pub fn fresh(self) -> Self {
        Self { is_fresh: true, ..self }
    }

    /// A page of up to 100 dead letters, newest first, after skipping `offset` of them.
    pub async fn list(self, offset: usize) -> Result<Vec<DeadLetter>, Error> {
        Ok(self.page(Request::get(&["dlq"]), offset).await?.messages)
    }

    /// Every dead letter that exists at the first read, oldest failure first. Replaying each of
    /// them in turn thus keeps the order of a partition.
    pub fn iterate(self) -> DeadLetterListing<'a> {
        DeadLetterListing::new(self)
    }

    async fn page(self, request: Request, offset: usize) -> Result<Page, Error> {
        let request = self.select(request).await?.with("offset", offset);
        self.client.connection.call(&request).await
    }

    /// Appends a dead letter to its partition again, for the group that failed it.
    pub async fn replay(self, id: &str) -> Result<(), Error> {
        self.replay_with(id, "").await
    }

    /// As [`DeadLetters::replay`], with a new payload. The copy keeps its ID and its headers.
    pub async fn repair(self, id: &str, data: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let json = serde_json::to_string(data).map_err(|error| not_json(&error))?;
        check_numbers(data, &json, "payload")
            .map_err(|reason| invalid_payload(format!("invalid payload: {reason}")))?;
        self.replay_with(id, &format!(r#","payload":{json}"#)).await
    }

    /// `fields` are further ones of the body, each after a comma.
    async fn replay_with(self, id: &str, fields: &str) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Response {
            success: bool,
        }
        let fresh = self.checked_fresh().await?.map_or("", |_| r#","fresh":true"#);
        let body = format!(r#"{{"failedGroupOnly":true{fresh}{fields}}}"#);
        let request = Request::post(&["dlq", id, "replay"]).text(body);
        // An old node would ignore a new payload, and replay the original.
        let check = if fields.is_empty() { VersionCheck::Lenient } else { VersionCheck::Strict };
        let request = request.checking(check);
        let connection = &self.client.connection;
        match connection
            .call_until(connection.deadline(), &request, |it: &Response| it.success)
            .await
        {
            // An attempt whose response was lost has replayed it.
            Err(error) if error.kind == ErrorKind::NotFound && error.may_have_taken_effect => {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Replays all that exist now. Returns their number, which omits those of an attempt whose response was lost.
    pub async fn replay_all(self) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Response {
            replayed: u64,
            remaining: u64,
            to: String,
        }
        let connection = &self.client.connection;
        let request = self.select(Request::post(&["dlq", "replay"])).await?;
        let request =
            request.with("failedGroupOnly", true).with_some("fresh", self.checked_fresh().await?);
        // The end time is fixed first, so that a repetition does not replay a message that has failed again.
        let Response { to, .. } = connection.call(&request.clone().with("dryRun", true)).await?;
        let (request, mut total) = (request.with("to", to), 0);
        loop {
            let Response { replayed, remaining, .. } = connection.call(&request).await?;
            total += replayed;
            if remaining == 0 {
                return Ok(total);
            }
        }
    }

    /// Deletes all that are selected, and returns their number. It is not repeated after an unknown
    /// outcome, because that could delete newer ones.
    pub async fn delete_all(self) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Response {
            deleted: u64,
        }
        let request = self.select(Request::new("DELETE", &["dlq"])).await?;
        Ok(self.client.connection.call::<Response>(&request).await?.deleted)
    }

    /// The value of the field `fresh`, which an older node would ignore.
    async fn checked_fresh(self) -> Result<Option<bool>, Error> {
        if self.is_fresh {
            self.client.connection.require(ENQUEUE_VERSION).await?;
        }
        Ok(self.is_fresh.then_some(true))
    }

    async fn select(self, request: Request) -> Result<Request, Error> {
        if self.batch.is_some() {
            self.client.connection.require(ENQUEUE_VERSION).await?;
        }
        // An old node would ignore these filters, and select every dead letter.
        let is_filtered = self.error.or(self.filter).is_some();
        let request = if is_filtered { request.checking(VersionCheck::Strict) } else { request };
        let request = request.with("queue", self.queue).with_some("consumerGroup", self.group);
        let request = request.with_some("key", self.key).with_some("error", self.error);
        Ok(request.with_some("where", self.filter).with_some("batch", self.batch))
    }
}
