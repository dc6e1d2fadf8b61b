//! A request body that counts the bytes that its connection has taken (rule R11).

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

const PIECE_BYTES: usize = 16 << 10;
/// A connection takes 16 pieces at once, so a smaller body would show no progress.
const COUNTED_BYTES_MIN: usize = 16 * PIECE_BYTES;

pub(super) fn counted(body: &[u8], transferred: &Arc<AtomicU64>) -> reqwest::Body {
    let rest = Bytes::copy_from_slice(body);
    if rest.len() <= COUNTED_BYTES_MIN {
        return rest.into();
    }
    reqwest::Body::wrap(Pieces { rest, transferred: transferred.clone() })
}

struct Pieces {
    rest: Bytes,
    transferred: Arc<AtomicU64>,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let length = self.rest.len().min(PIECE_BYTES);
        self.transferred.fetch_add(length as u64, Ordering::Relaxed);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
