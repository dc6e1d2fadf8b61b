//! A request body that can wait for `100 Continue`.
//!
//! A node refuses an oversized or unauthorized request without reading its body, and closes the connection. A client that is
//! still writing then gets a broken pipe instead of the response.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Bytes, Frame, SizeHint};
use hyper::header::{EXPECT, HeaderValue};
use hyper::{Request, StatusCode};
use queen_client::BoxFuture;
use tokio::sync::Notify;

/// A smaller body is sent at once, which saves a round trip.
const HELD_ABOVE_BYTES: usize = 1024 * 1024;
/// A proxy may never send `100 Continue`.
const HOLD_TIME: Duration = Duration::from_secs(1);

pub(crate) struct Body {
    bytes: Bytes,
    hold: Option<BoxFuture<'static, ()>>,
}

/// Gives `request` its body.
pub(crate) fn attach(mut request: Request<()>, bytes: Bytes) -> Request<Body> {
    if bytes.len() <= HELD_ABOVE_BYTES {
        return request.map(|()| Body { bytes, hold: None });
    }
    let accepted = Arc::new(Notify::new());
    let notifier = Arc::clone(&accepted);
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
    hyper::ext::on_informational(&mut request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            notifier.notify_one();
        }
    });
    let hold = Box::pin(async move {
        tokio::select! {
            () = accepted.notified() => {}
            () = tokio::time::sleep(HOLD_TIME) => {}
        }
    });
    request.map(|()| Body { bytes, hold: Some(hold) })
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(hold) = &mut self.hold {
            ready!(hold.as_mut().poll(context));
            self.hold = None;
        }
        let bytes = std::mem::take(&mut self.bytes);
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes.len() as u64)
    }
}
