//! Gives a lease back if the response that carries it does not reach the client's socket.
//!
//! ```text
//!   handler -> response extension -> last chunk of the body -> the connection's unflushed list -> confirmed by a flush
//! ```
//!
//! A [`Receipt`] that is dropped anywhere on that path gives its lease back. A write to a socket succeeds even if the client has
//! closed it, so while a connection has a receipt, it asks the kernel about the client before each write (`conn.rs`).
//!
//! A response that was written to an open socket counts as delivered. A later reset proves nothing: proxies also reset
//! connections after they have read a response.

pub(crate) mod forwarded;

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use axum::response::Response;
use bytes::{Buf, Bytes};
use hyper::body::{Body, Frame, SizeHint};
use queen_http_core::receipt::Receipt;

use crate::conn::Activity;

/// The receipts of one connection.
#[derive(Default)]
pub(crate) struct Unsent {
    /// Those in a response body, and those in `unflushed`.
    count: AtomicUsize,
    /// Their responses are complete in the buffers of hyper, TLS or the socket.
    unflushed: Mutex<Vec<Receipt>>,
}

impl std::fmt::Debug for Unsent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unsent").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Unsent {
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// The socket has taken every buffered byte.
    pub(crate) fn flushed(&self) {
        if !self.is_empty() {
            let mut unflushed = self.unflushed.lock().unwrap_or_else(PoisonError::into_inner);
            self.count.fetch_sub(unflushed.len(), Ordering::Relaxed);
            unflushed.drain(..).for_each(Receipt::confirm);
        }
    }
}

/// A receipt that is counted in its connection.
struct Sending {
    receipt: Option<Receipt>,
    activity: Arc<Activity>,
}

impl Sending {
    fn buffered(mut self) {
        let unflushed = &self.activity.unsent.unflushed;
        unflushed.lock().unwrap_or_else(PoisonError::into_inner).extend(self.receipt.take());
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if self.receipt.is_some() {
            self.activity.unsent.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A response body as hyper sends it.
pub(crate) struct Outgoing {
    body: axum::body::Body,
    sending: Option<Sending>,
}

/// Moves the receipt of a response, if it has one, into its body.
pub(crate) fn track(mut response: Response, activity: Arc<Activity>) -> Response<Outgoing> {
    let sending = response.extensions_mut().remove::<Receipt>().map(|receipt| {
        activity.unsent.count.fetch_add(1, Ordering::Relaxed);
        Sending { receipt: Some(receipt), activity }
    });
    response.map(|body| Outgoing { body, sending })
}

impl Body for Outgoing {
    type Data = Chunk;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let chunk = |bytes| {
            let is_last = self.sending.is_some() && self.body.is_end_stream();
            Chunk { bytes, sending: if is_last { self.sending.take() } else { None } }
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A part of a body. hyper drops it after a write and after a reset alike, but consumes it only to write it.
pub(crate) struct Chunk {
    bytes: Bytes,
    sending: Option<Sending>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if self.bytes.is_empty()
            && let Some(sending) = self.sending.take()
        {
            sending.buffered();
        }
    }
}
