//! A timeout for a forwarded request that restarts whenever part of a body is transferred.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Instant, timeout_at};

/// hyper takes the next chunk when its buffer has room, so chunks show how the upload advances.
const CHUNK_BYTES: usize = 64 << 10;

/// When a request last made progress.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub fn upload(&self, body: Bytes) -> Upload {
        Upload { rest: body, progress: self.clone() }
    }

    pub fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Runs `work`; `None` after `idle_max` without progress.
    pub async fn timeout<T>(&self, idle_max: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let deadline = *self.0.lock().unwrap_or_else(PoisonError::into_inner) + idle_max;
            if deadline <= Instant::now() {
                return None;
            }
            if let Ok(done) = timeout_at(deadline, &mut work).await {
                return Some(done);
            }
        }
    }
}

/// A request body that records its progress.
#[derive(Debug)]
pub struct Upload {
    rest: Bytes,
    progress: Progress,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.progress.record();
        let len = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready((len > 0).then(|| Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_completes_and_a_stalled_one_times_out() {
        for (pause_s, expected) in [(9, Some(20 * CHUNK_BYTES)), (11, None)] {
            let progress = Progress::new();
            let mut body = progress.upload(vec![0; 20 * CHUNK_BYTES].into());
            let send = async {
                let mut sent = 0;
                while let Some(Ok(frame)) = body.frame().await {
                    sent += frame.into_data().unwrap().len();
                    tokio::time::sleep(Duration::from_secs(pause_s)).await;
                }
                sent
            };
            assert_eq!(progress.timeout(Duration::from_secs(10), send).await, expected);
        }
    }
}
