//! Opens a batch, sends its parts and seals it (rules B1 and B2).

use serde::Deserialize;

use super::handle::BatchHandle;
use super::status::{BatchReason, BatchStatus};
use super::{Head, NewBatch, Step, encode_part};
use crate::client::Client;
use crate::connection::version::ENQUEUE_VERSION;
use crate::enqueue::NewJob;
use crate::error::{Error, ErrorKind};
use crate::job_handle::{JobHandle, Target};
use crate::new_id;
use crate::transport::Request;

/// The most parts in one request.
pub(super) const PARTS_MAX: usize = 500;
/// The most bytes of parts in one request, unless it has only one.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// A batch to which a producer adds parts.
///
/// If it is dropped without [`OpenBatch::seal`], the batch stays open, and lacks the parts that were
/// still buffered. The producer can then run again, because a batch stores each ID once.
#[derive(Debug)]
#[must_use = "a batch finishes only after `seal`"]
pub struct OpenBatch<R = ()> {
    head: Head,
    /// That of the first response, so that an erased batch is not opened again.
    message_id: Option<String>,
    handle: BatchHandle<R>,
    unsent: Step,
    unsent_bytes: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    status: String,
    partition: String,
    message_id: Option<String>,
    batch: Option<BatchStatus>,
}

impl Response {
    fn is_duplicate(&self) -> bool {
        self.status == "duplicate"
    }

    /// What has ended a batch that refuses parts, or `None` if another producer has sealed it.
    fn ending(&self) -> Option<&'static str> {
        match self.batch.as_ref().map(|batch| batch.reason) {
            None => Some("it was removed"),
            Some(Some(BatchReason::Deadline)) => Some("its deadline has passed"),
            Some(Some(BatchReason::Cancelled)) => Some("it was cancelled"),
            Some(_) => None,
        }
    }
}

impl Client {
    /// Opens a batch, or continues an open one with the same ID. The broker enqueues its finishing
    /// job once, when the batch is sealed and every part has ended.
    pub async fn open_batch<R>(
        &self,
        batch: impl Into<NewBatch<R>>,
    ) -> Result<OpenBatch<R>, Error> {
        let head = Head::of(batch.into(), &self.connection.options.middleware)?;
        let response = send(self, head.encode(&Step::default(), None, None)?).await?;
        let (message_id, is_duplicate) = (response.message_id.clone(), response.is_duplicate());
        let partition = response.partition.into();
        let target = Target { partition, message_id: response.message_id, ..head.target() };
        let handle = BatchHandle { job: JobHandle::of(self, target, is_duplicate) };
        Ok(OpenBatch { head, message_id, handle, unsent: Step::default(), unsent_bytes: 0 })
    }
}

impl<R> OpenBatch<R> {
    /// Adds a part, which needs an ID and a kind that names its group. It waits only if the buffered
    /// parts fill a request.
    ///
    /// After an error, this part is not added, and the earlier ones stay in the buffer. The code is
    /// `batch_ended` if the batch was cancelled or removed, or has reached its deadline.
    pub async fn enqueue<T>(&mut self, part: NewJob<T>) -> Result<(), Error> {
        let part = encode_part(part, &self.client().connection.options.middleware)?;
        let count = self.unsent.parts.len();
        if count == PARTS_MAX || (count > 0 && self.unsent_bytes + part.len() > BYTES_MAX) {
            self.flush().await?;
        }
        if !self.is_duplicate() {
            self.unsent_bytes += part.len();
            self.unsent.parts.push(part);
        }
        Ok(())
    }

    /// Sends the buffered parts, and tells the broker that there are no more.
    pub async fn seal(mut self) -> Result<BatchHandle<R>, Error> {
        if !self.is_duplicate() {
            self.unsent.seals = true;
            self.flush().await?;
        }
        Ok(self.handle)
    }

    /// Whether the batch was sealed already. It then ignores further parts.
    pub fn is_duplicate(&self) -> bool {
        self.handle.is_duplicate()
    }

    /// Reads or cancels the batch while it is open.
    pub fn handle(&self) -> &BatchHandle<R> {
        &self.handle
    }

    async fn flush(&mut self) -> Result<(), Error> {
        // With a key, the repetition of a seal does not take its own seal for another producer's.
        let key = self.unsent.seals.then(new_id);
        let body = self.head.encode(&self.unsent, self.message_id.as_deref(), key.as_deref())?;
        let response = send(self.client(), body).await?;
        if response.is_duplicate() {
            if let Some(ending) = response.ending() {
                let text = format!("the batch {:?} has ended: {ending}", self.head.id);
                let code = Some("batch_ended".to_owned());
                return Err(Error::refusal(ErrorKind::Conflict, code, Some(text)));
            }
            self.handle.job.set_duplicate();
        }
        (self.unsent, self.unsent_bytes) = (Step::default(), 0);
        Ok(())
    }

    fn client(&self) -> &Client {
        self.handle.job.client()
    }
}

async fn send(client: &Client, body: String) -> Result<Response, Error> {
    client.connection.require(ENQUEUE_VERSION).await?;
    client.connection.call(&Request::post(&["jobs", "batch"]).text(body)).await
}
