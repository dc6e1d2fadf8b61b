//! A message to be pushed: directly, by a transaction or by a timer.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::error::Error;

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
    headers: BTreeMap<String, String>,
    payload: Result<Box<RawValue>, Error>,
}

impl Push {
    /// A message for the partition `Default`. If `data` cannot be written as JSON, the call that gets it fails.
    pub fn new(queue: impl Into<String>, data: &(impl Serialize + ?Sized)) -> Self {
        #[cfg(feature = "opentelemetry")]
        let headers = crate::trace::current_headers();
        #[cfg(not(feature = "opentelemetry"))]
        let headers = BTreeMap::new();
        Self {
            queue: queue.into(),
            partition: DEFAULT_PARTITION.to_owned(),
            transaction_id: None,
            headers,
            payload: to_raw_value(data).map_err(|error| not_json(&error)),
        }
    }

    /// The partition. Its messages are delivered in order, to one handler at a time.
    pub fn partition(self, partition: impl Into<String>) -> Self {
        Self { partition: partition.into(), ..self }
    }

    /// The ID by which the broker detects a duplicate. By default the client generates one.
    pub fn transaction_id(self, id: impl Into<String>) -> Self {
        Self { transaction_id: Some(id.into()), ..self }
    }

    /// Sets a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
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
        let Self { queue, partition, transaction_id, headers, payload } = self;
        // The broker would replace an empty ID, and a repetition would be stored again.
        if queue.is_empty() || partition.is_empty() || transaction_id.as_deref() == Some("") {
            return Err(Error::invalid(
                "the queue, partition and transaction ID must not be empty",
            ));
        }
        let payload = payload.as_deref().map_err(Clone::clone)?;
        let headers = Some(headers).filter(|headers| !headers.is_empty());
        let size = queue.len() + partition.len() + payload.get().len() + OTHER_BYTES;
        let mut json = Vec::with_capacity(size);
        serde_json::to_writer(&mut json, &Fields { queue, partition, payload, headers, other })
            .map_err(|error| not_json(&error))?;
        String::from_utf8(json).map_err(|error| Error::invalid(error.to_string()))
    }
}

pub(crate) fn not_json(error: &serde_json::Error) -> Error {
    Error::invalid(format!("the value cannot be written as JSON: {error}"))
}
