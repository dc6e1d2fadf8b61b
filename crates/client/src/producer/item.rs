//! An encoded push, from the call to its result.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use super::batch::ItemResult;
use super::receipt::{Pushed, Receipt, Reply, Unread};
use super::unread::UnreadFailures;
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};
use crate::push::Push;

/// A queue and one of its partitions.
pub(super) type Key = Arc<(String, String)>;

/// Why an item waits to be repeated.
pub(super) struct Setback {
    pub(super) error: Arc<Error>,
    /// The pause after this error, before jitter.
    pub(super) pause: Duration,
    /// Whether the item has yet to pause.
    pub(super) is_new: bool,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Item {
    pub(super) key: Key,
    pub(super) id: String,
    pub(super) json: String,
    pub(super) has_headers: bool,
    pub(super) deadline: Moment,
    pub(super) may_be_stored: bool,
    pub(super) setback: Option<Setback>,
    /// Its position among all items that have entered the buffer.
    pub(super) number: u64,
    /// Its share of the buffer, which it holds until it has a result.
    pub(super) room: Option<OwnedSemaphorePermit>,
    is_id_generated: bool,
    is_withdrawable: bool,
    reply: Reply,
    /// Set if the caller may never read the result.
    unread: Option<Arc<Mutex<UnreadFailures>>>,
}

impl Item {
    pub(super) fn new(push: Push, id: String, json: String, deadline: Moment) -> (Self, Receipt) {
        let (reply, receipt) = Receipt::channel();
        let item = Self {
            is_id_generated: push.transaction_id.is_none(),
            has_headers: !push.headers.is_empty(),
            key: Arc::new((push.queue, push.partition)),
            id,
            json,
            deadline,
            may_be_stored: false,
            setback: None,
            number: 0,
            room: None,
            is_withdrawable: false,
            reply,
            unread: None,
        };
        (item, receipt)
    }

    /// Makes dropping the receipt withdraw the item.
    pub(super) fn withdrawable(self) -> Self {
        Self { is_withdrawable: true, ..self }
    }

    /// Makes a failure count in `unread` until the receipt is read.
    pub(super) fn reported_to(self, unread: Arc<Mutex<UnreadFailures>>) -> Self {
        Self { unread: Some(unread), ..self }
    }

    /// An item that may be stored is repeated until its outcome is known, or later ones could overtake it.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawable && !self.may_be_stored && self.reply.is_closed()
    }

    pub(super) fn succeed(self, mut result: ItemResult) {
        let pushed = Pushed {
            place: result.take_place(&self.key),
            transaction_id: self.id,
            offset: result.offset.unwrap_or(0),
            has_offset: result.offset.is_some(),
            is_duplicate: result.status == "duplicate" && !self.is_id_generated,
            message_id: result.message_id.unwrap_or_default(),
            timer_key: result.timer_key,
        };
        // The caller may have dropped its receipt.
        drop(self.reply.send(Ok(pushed)));
    }

    pub(super) fn fail(self, error: &Error) {
        let error = error.clone().with_effect(self.may_be_stored);
        // Without a receipt, dropping the failure logs it.
        let failure = Unread::new(self.key.0.clone(), error.of_push(&self.id), self.unread);
        drop(self.reply.send(Err(failure)));
    }
}

/// The error of the pushes behind one that has failed.
pub(super) fn behind(error: &Error) -> Error {
    let reason = format!("an earlier push to the partition has failed: {error}");
    if error.kind == ErrorKind::Full {
        return Error::refusal(error.kind, error.code.clone(), Some(reason));
    }
    Error::new(ErrorKind::Unavailable, reason)
}
