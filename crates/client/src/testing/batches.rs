//! The batches of a recording client, and what a broker would say of them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::EPOCH;
use super::recording::{Enqueued, duration, list};
use crate::error::{Error, ErrorKind};

/// A batch that was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedBatch {
    /// Its finishing job, whose ID is the batch's.
    pub job: Enqueued,
    /// Its parts in order, without those that it had already.
    pub parts: Vec<Enqueued>,
    /// Its deadline, unless that is the default.
    pub deadline: Option<Duration>,
    /// Whether it was sealed or cancelled.
    pub is_sealed: bool,
    /// Whether it was cancelled.
    pub is_cancelled: bool,
}

impl RecordedBatch {
    /// Reads a finishing job with the field `batch`, in the form of the HTTP API.
    pub(super) fn of(item: &Value) -> Option<Self> {
        let fields = item.get("batch")?;
        let mut batch = Self {
            job: Enqueued::of(item)?,
            parts: Vec::new(),
            deadline: duration(fields, "deadlineMs"),
            is_sealed: fields.get("seal") == Some(&Value::Bool(true)),
            is_cancelled: false,
        };
        batch.add_parts(list(fields, "parts").filter_map(Enqueued::of));
        Some(batch)
    }

    fn add_parts(&mut self, parts: impl IntoIterator<Item = Enqueued>) {
        let name = |it: &Enqueued| [&it.queue, &it.kind, &it.partition, &it.id].map(String::clone);
        let mut known: BTreeSet<_> = self.parts.iter().map(name).collect();
        self.parts.extend(parts.into_iter().filter(|part| known.insert(name(part))));
    }

    /// Whether a request names it.
    fn is_named_by(&self, request: &Value) -> bool {
        let Enqueued { queue, kind, id, key, .. } = &self.job;
        let name = ["queue", "kind", "transactionId", "key"].map(|it| request.get(it)?.as_str());
        name == [Some(&**queue), Some(&**kind), Some(&**id), key.as_deref()]
    }

    fn status(&self) -> Value {
        let total = self.parts.len();
        let (state, reason) = match self {
            Self { is_cancelled: true, .. } => ("finished", Some("cancelled")),
            Self { is_sealed: false, .. } => ("open", None),
            _ if total == 0 => ("finished", Some("done")),
            _ => ("sealed", None),
        };
        let cancelled = if self.is_cancelled { total } else { 0 };
        let queues: BTreeSet<_> = self.parts.iter().map(|part| &part.queue).collect();
        json!({"id": self.job.id, "state": state, "reason": reason, "total": total,
            "pending": total - cancelled, "completed": 0, "failed": 0, "cancelled": cancelled,
            "openedAt": EPOCH, "deadline": EPOCH, "queues": queues})
    }
}

/// Each method takes the body of a request, and returns that of its response.
#[derive(Debug, Default)]
pub(super) struct Batches(Vec<RecordedBatch>);

impl Batches {
    pub(super) fn add(&mut self, request: &Value) -> Result<Value, Error> {
        let sent = RecordedBatch::of(request).ok_or_else(|| Error::invalid("this is no batch"))?;
        let (id, partition) = (sent.job.id.clone(), sent.job.partition.clone());
        let mut status = "stored";
        match self.0.iter_mut().find(|it| it.is_named_by(request)) {
            Some(batch) if batch.is_sealed => status = "duplicate",
            Some(batch) => {
                batch.add_parts(sent.parts);
                batch.is_sealed = sent.is_sealed;
            }
            None => self.0.push(sent),
        }
        let batch = self.read(request)?;
        Ok(json!({"status": status, "partition": partition, "messageId": id, "batch": batch}))
    }

    pub(super) fn read(&mut self, request: &Value) -> Result<Value, Error> {
        Ok(self.find(request)?.status())
    }

    pub(super) fn cancel(&mut self, request: &Value) -> Result<Value, Error> {
        let batch = self.find(request)?;
        let is_done = batch.is_sealed && batch.parts.is_empty();
        batch.is_cancelled |= !is_done;
        batch.is_sealed = true;
        Ok(batch.status())
    }

    pub(super) fn all(&self) -> Vec<RecordedBatch> {
        self.0.clone()
    }

    fn find(&mut self, request: &Value) -> Result<&mut RecordedBatch, Error> {
        self.0.iter_mut().find(|it| it.is_named_by(request)).ok_or_else(|| {
            let (code, text) = ("batch_not_found", "the recording has no such batch");
            Error::refusal(ErrorKind::NotFound, Some(code.to_owned()), Some(text.to_owned()))
        })
    }
}
