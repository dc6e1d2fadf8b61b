//! A message to be pushed: directly, by a transaction or by a timer.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::enqueue::Terms;
use crate::error::Error;
use crate::names::{KIND_HEADER, spread_partition};

const DEFAULT_PARTITION: &str = "Default";
/// Room for the field names and a generated ID.
const OTHER_BYTES: usize = 112;

/// A message and its destination.
#[derive(Clone, Debug)]
#[must_use]
pub struct Push {
    pub(crate) queue: String,
    pub(crate) partition: String,
    pub(crate) transaction_id: Option<String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) payload: Result<Box<RawValue>, Error>,
    /// The partition has yet to be derived from an ID.
    pub(crate) is_spread: bool,
    pub(crate) key: Option<String>,
    partitions: Option<u32>,
    /// The caller has set `traceparent`.
    pub(crate) has_own_context: bool,
    /// The names of the headers that carry the trace context in which it was created.
    context_headers: Vec<String>,
    /// Present if it is a job of a kind. That is unordered if it is spread.
    pub(crate) job: Option<Box<Terms>>,
}

impl Push {
    /// A message for the partition `Default`, whose jobs run one at a time: see [`Push::partition`] and [`Push::spread`].
    ///
    /// If `data` cannot be written as JSON, the call that gets it fails.
    pub fn new(queue: impl Into<String>, data: &(impl Serialize + ?Sized)) -> Self {
        #[cfg(feature = "opentelemetry")]
        let headers = crate::trace::current_headers();
        #[cfg(not(feature = "opentelemetry"))]
        let headers = BTreeMap::<String, String>::new();
        Self {
            queue: queue.into(),
            partition: DEFAULT_PARTITION.to_owned(),
            transaction_id: None,
            context_headers: headers.keys().cloned().collect(),
            headers,
            payload: to_raw_value(data).map_err(|error| not_json(&error)),
            is_spread: false,
            key: None,
            partitions: None,
            has_own_context: false,
            job: None,
        }
    }

    /// The partition. Its messages are delivered in order, to one handler at a time.
    pub fn partition(self, partition: impl Into<String>) -> Self {
        Self { partition: partition.into(), ..self }
    }

    /// Chooses one of 1,024 partitions by the transaction ID, for a job that needs no order. It excludes
    /// [`Push::partition`].
    pub fn spread(self) -> Self {
        Self { is_spread: true, ..self }
    }

    /// The customer of a [spread](Push::spread) message, whose partition is then `KEY/spread-N`.
    /// It must not contain a slash, which must be the queue's separator.
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// The number of partitions for [`Push::spread`]. The default is 1,024, or 64 with a key.
    pub fn partitions(self, count: u32) -> Self {
        Self { partitions: Some(count), ..self }
    }

    /// The ID by which the broker detects a duplicate. By default the client generates one.
    pub fn transaction_id(self, id: impl Into<String>) -> Self {
        Self { transaction_id: Some(id.into()), ..self }
    }

    /// Sets a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name = name.into();
        self.has_own_context |= name == "traceparent";
        self.context_headers.retain(|it| *it != name);
        self.headers.insert(name, value.into());
        self
    }

    /// Replaces the payload.
    pub fn payload(self, data: &(impl Serialize + ?Sized)) -> Self {
        Self { payload: to_raw_value(data).map_err(|error| not_json(&error)), ..self }
    }

    /// The name of the queue.
    pub fn queue_name(&self) -> &str {
        &self.queue
    }

    /// The name of the partition. With [`Push::spread`], it is `Default` until the message is encoded.
    /// For a job it is what the kind gives, without the customer key, or else `Default`.
    pub fn partition_name(&self) -> &str {
        &self.partition
    }

    /// The headers by name.
    pub fn headers(&self) -> &BTreeMap<String, String> {
        &self.headers
    }

    /// Parses the payload.
    pub fn data<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        parse_payload(self.payload.as_deref().map_err(Clone::clone)?)
    }

    /// Removes the context in which it was created. The runs of a schedule are not in that trace.
    pub(crate) fn leave_trace(&mut self) {
        for name in self.context_headers.drain(..) {
            self.headers.remove(&name);
        }
    }

    /// The kind of a job.
    pub(crate) fn kind(&self) -> &str {
        self.headers.get(KIND_HEADER).map_or("", String::as_str)
    }

    /// The ordered partition of a job, which its kind or a middleware has given it.
    pub(crate) fn job_partition(&self) -> Option<&str> {
        (!self.is_spread || self.partition != DEFAULT_PARTITION).then_some(&*self.partition)
    }

    /// Chooses the partition of a spread message by this ID.
    pub(crate) fn placed(self, id: &str) -> Result<Self, Error> {
        if !self.is_spread {
            if self.key.is_some() || self.partitions.is_some() {
                return Err(Error::invalid("a key and a number of partitions need spread"));
            }
            return Ok(self);
        }
        if self.partition != DEFAULT_PARTITION {
            return Err(Error::invalid("give either a partition or spread"));
        }
        if self.partitions == Some(0) {
            return Err(Error::invalid("the number of partitions must be at least 1"));
        }
        if let Some(key) = self.key.as_ref().filter(|key| key.is_empty() || key.contains('/')) {
            let text = format!("the key {key:?} must not be empty or contain a slash");
            return Err(Error::invalid(text));
        }
        let partitions = self.partitions.and_then(NonZeroU32::new);
        let partition = spread_partition(id, self.key.as_deref(), partitions);
        Ok(Self { partition, is_spread: false, key: None, partitions: None, ..self })
    }

    /// The item of a push or a transaction.
    pub(crate) fn to_item(&self, id: &str) -> Result<String, Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Id<'a> {
            transaction_id: &'a str,
        }
        self.encode(&Id { transaction_id: id })
    }

    /// A JSON object with the message and these other fields. The payload keeps its exact text.
    pub(crate) fn encode(&self, other: &impl Serialize) -> Result<String, Error> {
        #[derive(Serialize)]
        struct Fields<'a, T> {
            queue: &'a str,
            partition: &'a str,
            payload: &'a RawValue,
            #[serde(skip_serializing_if = "Option::is_none")]
            headers: Option<&'a BTreeMap<String, String>>,
            #[serde(flatten)]
            other: &'a T,
        }
        let Self { queue, partition, transaction_id, headers, payload, .. } = self;
        // The broker would replace an empty ID, and a repetition would be stored again.
        if queue.is_empty() || partition.is_empty() || transaction_id.as_deref() == Some("") {
            return Err(Error::invalid(
                "the queue, partition and transaction ID must not be empty",
            ));
        }
        let payload = payload.as_deref().map_err(Clone::clone)?;
        let headers = Some(headers).filter(|headers| !headers.is_empty());
        let size = queue.len() + partition.len() + payload.get().len() + OTHER_BYTES;
        to_json(&Fields { queue, partition, payload, headers, other }, size)
    }
}

pub(crate) fn parse_payload<'a, T: Deserialize<'a>>(payload: &'a RawValue) -> Result<T, Error> {
    crate::payload::decode(payload.get(), "payload")
        .map_err(|error| Error::invalid(format!("invalid payload: {error}")))
}

/// Writes JSON of about `size` bytes with one allocation.
pub(crate) fn to_json(value: &impl Serialize, size: usize) -> Result<String, Error> {
    let mut json = Vec::with_capacity(size);
    serde_json::to_writer(&mut json, value).map_err(|error| not_json(&error))?;
    String::from_utf8(json).map_err(|error| Error::invalid(error.to_string()))
}

pub(crate) fn not_json(error: &serde_json::Error) -> Error {
    Error::invalid(format!("the value cannot be written as JSON: {error}"))
}
