//! The caller's code for a message, and its results.

use std::time::Duration;

use super::job::Job;
use crate::error::describe;
use crate::transport::BoxFuture;

/// Why a handler has not completed its message. `?` turns any error into [`JobError::Failed`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobError {
    /// The message failed with this error, and the queue's retry policy applies.
    Failed(String),
    /// Redeliver the message later. With a delay, it counts towards no limit during the job's first
    /// day of such waits. Otherwise it counts towards `maxDeliveries`.
    Retry {
        /// The time until then.
        delay: Duration,
        /// Whether all partitions of the message's key wait too.
        whole_key: bool,
    },
    /// The message becomes a dead letter now, with this reason.
    DeadLetter(String),
    /// Redeliver the message, without counting this delivery.
    Released,
    /// The handler stopped because the job was cancelled. The message is released, which makes it a
    /// dead letter if `maxDeliveries` is 1 and the job has no checkpoint.
    Cancelled,
    /// The handler cannot work, through no fault of the message. The message is released, and the worker stops with
    /// this error.
    Fault(String),
    /// A [`JobError::Retry`] with an error, from [`JobError::caused_by`].
    #[non_exhaustive]
    RetryWithCause {
        /// The time until the redelivery.
        delay: Duration,
        /// Whether all partitions of the message's key wait too.
        whole_key: bool,
        /// Stored as the job's last error.
        cause: String,
    },
    /// A service has asked for a wait. Redeliver the message after that or after the queue's
    /// backoff, whichever is longer. It counts towards `maxDeliveries`, but not towards `retryLimit`.
    Throttled {
        /// The least time until the redelivery.
        delay: Duration,
        /// Stored as the job's last error.
        cause: String,
    },
}

impl JobError {
    /// A [`JobError::Retry`] that delays only the message's partition.
    ///
    /// In an outage, add [`JobError::caused_by`]: only a retry with an error holds back the backlog
    /// of an unordered partition.
    pub fn retry(delay: Duration) -> Self {
        Self::Retry { delay, whole_key: false }
    }

    /// Adds the error that led to this outcome. That of a retry is stored as the job's last error.
    /// [`JobError::Released`] and [`JobError::Cancelled`] keep none.
    #[must_use]
    pub fn caused_by(mut self, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = describe(&*error.into());
        match self {
            Self::Retry { delay, whole_key } => {
                return Self::RetryWithCause { delay, whole_key, cause };
            }
            Self::Failed(ref mut text)
            | Self::DeadLetter(ref mut text)
            | Self::Fault(ref mut text)
            | Self::RetryWithCause { cause: ref mut text, .. }
            | Self::Throttled { cause: ref mut text, .. } => text.extend([": ", &cause]),
            Self::Released | Self::Cancelled => {}
        }
        self
    }
}

impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for JobError {
    fn from(error: E) -> Self {
        Self::Failed(describe(&*error.into()))
    }
}

/// Processes messages. Every async function from a [`Job`] to `Result<(), JobError>` is a handler.
///
/// Such a function's future is dropped at [`Job::deadline`], and its result after a cancellation
/// is not acknowledged. A type that implements this trait must see to both itself, but its `Ok`
/// never completes a job once [`Job::is_cancelled`] or [`Job::cancelled`] has reported that.
pub trait Handler: Send + Sync + 'static {
    /// Checks that the handler can work, before each poll and each job, and every second of a poll.
    /// An error acts like [`JobError::Fault`].
    fn check(&self) -> Result<(), String> {
        Ok(())
    }

    /// Processes a message. A panic fails it.
    fn handle(&self, job: Job) -> BoxFuture<'_, Result<(), JobError>>;
}

impl<F, R> Handler for F
where
    F: Fn(Job) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), JobError>> + Send + 'static,
{
    fn handle(&self, job: Job) -> BoxFuture<'_, Result<(), JobError>> {
        Box::pin(async move {
            // A handler that waits for the cancellation sees it before it is dropped. Another thread can end the lease
            // just after the handler was polled, so the handler is polled once more.
            let expired = async {
                job.expired().await;
                tokio::task::yield_now().await;
            };
            tokio::select! {
                biased;
                result = self(job.clone()) => match result {
                    Err(JobError::Fault(reason)) => Err(JobError::Fault(reason)),
                    _ if job.is_cancelled() => Err(JobError::Cancelled),
                    result => result,
                },
                () = expired => Err(JobError::Cancelled),
            }
        })
    }
}
