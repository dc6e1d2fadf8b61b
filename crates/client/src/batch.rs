//! Batches of jobs: parts, and a finishing job that runs when all have ended (rules B1 to B4).
//!
//! ```text
//!   NewBatch     the finishing job and the deadline
//!   OpenBatch    a producer adds parts, in requests of their own
//!   JobBatch     a handler adds parts, with its checkpoints and its commit
//!   BatchHandle  reads and cancels a batch, and replays its dead letters
//! ```

pub(crate) mod handle;
pub(crate) mod handler;
pub(crate) mod producer;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::Serialize;

use crate::clock;
use crate::enqueue::{NewJob, Terms};
use crate::error::Error;
use crate::job_handle::Target;
use crate::middleware::Chain;
use crate::push::{Push, not_json};

/// A batch that has yet to be opened. A [`NewJob`] converts into one with the default deadline.
#[derive(Debug)]
#[must_use]
pub struct NewBatch<R = ()> {
    finishing_job: NewJob<R>,
    deadline: Option<Duration>,
}

impl<R> NewBatch<R> {
    /// The batch that this job finishes. The job needs an ID, which is also the batch's.
    pub fn new(finishing_job: NewJob<R>) -> Self {
        Self { finishing_job, deadline: None }
    }

    /// The finishing job runs after this time, even if parts are pending. The default is seven days.
    pub fn deadline(self, deadline: Duration) -> Self {
        Self { deadline: Some(deadline), ..self }
    }
}

impl<R> From<NewJob<R>> for NewBatch<R> {
    fn from(finishing_job: NewJob<R>) -> Self {
        Self::new(finishing_job)
    }
}

/// What every request for a batch repeats.
#[derive(Debug)]
struct Head {
    finishing_job: Push,
    terms: Terms,
    id: String,
    deadline: Option<Duration>,
}

/// What one request does with its batch.
#[derive(Clone, Debug, Default)]
struct Step {
    /// The new parts, as JSON.
    parts: Vec<String>,
    seals: bool,
}

impl Head {
    fn of<R>(batch: NewBatch<R>, middleware: &Chain) -> Result<Self, Error> {
        let (finishing_job, terms) = prepared(batch.finishing_job.into_message(), middleware)?;
        terms.require_immediate("the finishing job of a batch")?;
        let missing = || Error::invalid("a batch needs an ID: give its finishing job one");
        let id = finishing_job.transaction_id.clone().ok_or_else(missing)?;
        // A handler learns of an invalid job at its call, and not at the commit.
        terms.encode(&finishing_job, Some(&id), None)?;
        Ok(Self { finishing_job, terms, id, deadline: batch.deadline })
    }

    /// The queue, kind, customer key and ID, which tell one batch from another.
    fn name(&self) -> (&str, &str, Option<&str>, &str) {
        let job = &self.finishing_job;
        (&job.queue, job.kind(), job.key.as_deref(), &self.id)
    }

    fn target(&self) -> Target {
        let (id, group) = (self.id.clone(), self.terms.group.clone());
        let key = self.finishing_job.key.clone();
        Target { id, group, key, ..Target::of(&self.finishing_job) }
    }

    /// The finishing job with the field `batch`. Only a producer has a `message_id` and a key.
    fn encode(
        &self,
        step: &Step,
        message_id: Option<&str>,
        idempotency_key: Option<&str>,
    ) -> Result<String, Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Fields<'a> {
            seal: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            deadline_ms: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            message_id: Option<&'a str>,
        }
        let deadline_ms = self.deadline.map(clock::millis);
        let fields = Fields { seal: step.seals, deadline_ms, message_id };
        let fields = serde_json::to_string(&fields).map_err(|error| not_json(&error))?;
        let batch = with_field(&fields, "parts", &format!("[{}]", step.parts.join(",")));
        let job = self.terms.encode(&self.finishing_job, Some(&self.id), idempotency_key)?;
        Ok(with_field(&job, "batch", &batch))
    }
}

/// Adds a field to a JSON object that has others. The payloads in both keep their exact text.
fn with_field(object: &str, name: &str, json: &str) -> String {
    let open = object.strip_suffix('}').unwrap_or(object);
    format!(r#"{open},"{name}":{json}}}"#)
}

/// A job after the middleware, without its terms, and those.
fn prepared(job: Push, middleware: &Chain) -> Result<(Push, Terms), Error> {
    let mut job = middleware.prepare(job)?;
    job.payload.as_ref().map_err(Clone::clone)?;
    let replaced = || Error::invalid("a middleware has replaced a job with a plain message");
    let terms = job.job.take().ok_or_else(replaced)?;
    Ok((job, *terms))
}

/// A part for the field `parts`, as JSON.
fn encode_part<R>(part: NewJob<R>, middleware: &Chain) -> Result<String, Error> {
    let (part, terms) = prepared(part.into_part()?.into_message(), middleware)?;
    let missing = || Error::invalid("a part needs an ID, so that its producer can run again");
    terms.encode(&part, Some(part.transaction_id.as_deref().ok_or_else(missing)?), None)
}
