//! The result of a push, on its way to the caller.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use super::unread::UnreadFailures;
use crate::error::Error;
use crate::lock;

/// A durable message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pushed {
    /// The caller's ID, or the generated one.
    pub transaction_id: String,
    /// The position in the partition.
    pub offset: u64,
    /// Whether the partition already had the caller's ID, possibly from an earlier attempt of this call.
    pub is_duplicate: bool,
    /// The ID that the broker gave the message, for [`Client::result`](crate::Client::result).
    pub message_id: String,
    /// The queue and the partition.
    pub(crate) place: Arc<(String, String)>,
    /// False for a job that is still delayed.
    pub(crate) has_offset: bool,
    /// Present for a recurring job.
    pub(crate) timer_key: Option<String>,
}

/// The result of a buffered push. If it is dropped unread, the message is still sent. A failure is
/// then logged, and [`Client::close`](crate::Client::close) returns it.
#[derive(Debug)]
#[must_use = "only the receipt tells whether the message was stored"]
pub struct Receipt(oneshot::Receiver<Result<Pushed, Unread>>);

pub(super) type Reply = oneshot::Sender<Result<Pushed, Unread>>;

impl Receipt {
    pub(super) fn channel() -> (Reply, Self) {
        let (reply, receiver) = oneshot::channel();
        (reply, Self(receiver))
    }

    pub(super) fn close(&mut self) {
        self.0.close();
    }
}

impl Future for Receipt {
    type Output = Result<Pushed, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|result| match result {
            Ok(result) => result.map_err(Unread::read),
            Err(_) => Err(Error::no_response("the task that sends pushes has ended")),
        })
    }
}

/// A failure that is logged if it is dropped before a caller has read it.
#[derive(Debug)]
pub(super) struct Unread {
    queue: String,
    error: Error,
    is_read: bool,
    /// Where it counts as unread, and its number there.
    counted: Option<(Arc<Mutex<UnreadFailures>>, u64)>,
}

impl Unread {
    pub(super) fn new(
        queue: String,
        error: Error,
        unread: Option<Arc<Mutex<UnreadFailures>>>,
    ) -> Self {
        let counted = unread.map(|unread| {
            let number = lock(&unread).add(&error);
            (unread, number)
        });
        Self { queue, error, is_read: false, counted }
    }

    fn read(mut self) -> Error {
        self.is_read = true;
        if let Some((unread, number)) = &self.counted {
            lock(unread).remove(*number);
        }
        self.error.clone()
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let Self { queue, error, is_read, .. } = self;
        if !*is_read {
            tracing::warn!(
                queue,
                transaction_id = error.transaction_id.as_deref(),
                may_have_taken_effect = error.may_have_taken_effect,
                "a push failed, and no caller read its result: {error}"
            );
        }
    }
}
