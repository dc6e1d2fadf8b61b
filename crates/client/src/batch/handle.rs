//! A batch by its ID: its counts, its cancellation and its dead letters (rule B4).

use super::status::{BatchCounts, BatchStatus};
use crate::client::Client;
use crate::dead_letters::{DeadLetter, DeadLetters};
use crate::error::Error;
use crate::job_handle::JobHandle;
use crate::kinds::JobKind;
use crate::transport::Request;

/// A batch whose finishing job has the result `R`. If there is no such batch, its calls fail with
/// the code `batch_not_found`.
#[derive(Debug)]
pub struct BatchHandle<R = ()> {
    pub(super) job: JobHandle<R>,
}

impl Client {
    /// The batch whose finishing job has this kind and ID. If the kind has a customer key, give it
    /// with [`BatchHandle::key`].
    pub fn batch_of<P, R>(&self, kind: &JobKind<P, R>, id: &str) -> BatchHandle<R> {
        BatchHandle { job: self.job(kind, id) }
    }
}

impl<R> BatchHandle<R> {
    /// The customer key of the finishing job.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { job: self.job.key(key) }
    }

    /// The finishing job. It is scheduled until the batch finishes.
    pub fn job(&self) -> &JobHandle<R> {
        &self.job
    }

    /// Whether [`Client::open_batch`] has found the batch sealed, or another producer has sealed it.
    pub fn is_duplicate(&self) -> bool {
        self.job.is_duplicate()
    }

    /// Its state and counts.
    pub async fn status(&self) -> Result<BatchStatus, Error> {
        self.call("read").await
    }

    /// The counts of its parts.
    pub async fn counts(&self) -> Result<BatchCounts, Error> {
        Ok(self.status().await?.counts)
    }

    /// Seals the batch. The broker then cancels its pending parts, and runs the finishing job.
    pub async fn cancel(&self) -> Result<BatchStatus, Error> {
        self.call("cancel").await
    }

    /// The dead letters of its parts, queue by queue, oldest failure first. To read them in pages,
    /// use [`DeadLetters::batch`].
    pub async fn dead_letters(&self) -> Result<Vec<DeadLetter>, Error> {
        let (status, mut all) = (self.status().await?, Vec::new());
        for queue in &status.queues {
            let mut listing = self.letters_in(queue, &status).iterate();
            while let Some(letter) = listing.next().await? {
                all.push(letter);
            }
        }
        Ok(all)
    }

    /// Replays the dead letters of its parts as [`DeadLetters::replay_all`] does, and returns their number.
    pub async fn replay(&self) -> Result<u64, Error> {
        let (status, mut total) = (self.status().await?, 0);
        for queue in &status.queues {
            total += self.letters_in(queue, &status).replay_all().await?;
        }
        Ok(total)
    }

    fn letters_in<'a>(&'a self, queue: &'a str, status: &'a BatchStatus) -> DeadLetters<'a> {
        DeadLetters::of_all_groups(self.job.client(), queue).batch(&status.id)
    }

    async fn call(&self, action: &str) -> Result<BatchStatus, Error> {
        let request = Request::post(&["jobs", "batch", action]).json(&self.job.batch_name());
        self.job.call(&request).await
    }
}
