//! The client side of one connection: pipelined requests, responses in order, and a timeout on progress.
//!
//! A successful write shows only that a socket buffer had room, so progress means bytes from the peer. A peer
//! sends `PROGRESS` frames while it receives or processes a request.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::{FutureExt, StreamExt};
use tokio::io::AsyncWrite;
use tokio::time::{Instant, timeout_at};
use tokio_util::codec::FramedRead;

use crate::DiskId;
use crate::frame::{FrameDecoder, frame, kind};
use crate::link::Link;
use crate::stats::{Channel, Meter};
use crate::tokens::Token;

/// What the greeting established about the other end.
#[derive(Clone, Copy, Debug)]
pub struct Remote {
    /// Its data directory.
    pub disk: DiskId,
    /// The directory that the membership named for it at the time.
    pub expected: Option<DiskId>,
}

/// A connection to a member.
pub struct Connection {
    /// The other end.
    pub remote: Remote,
    link: FramedRead<Box<dyn Link>, FrameDecoder>,
    meter: Arc<Meter>,
    token: Arc<Token>,
    channel: Option<Channel>,
    unwritten: VecDeque<Bytes>,
    /// Whether written bytes may still be in the buffer of a TLS stream.
    needs_flush: bool,
    /// The size of each request that has no response yet, oldest first.
    in_flight: VecDeque<usize>,
    in_flight_bytes: usize,
    progress_at: Instant,
    /// Bytes of an incomplete response at `progress_at`.
    partial_bytes: usize,
    is_closed: bool,
}

impl Connection {
    /// Wraps a link whose handshake proved `token`.
    pub fn new(
        (link, meter): (Box<dyn Link>, Arc<Meter>),
        remote: Remote,
        token: Arc<Token>,
    ) -> Self {
        Self {
            remote,
            link: FramedRead::new(link, FrameDecoder),
            meter,
            token,
            channel: None,
            unwritten: VecDeque::new(),
            needs_flush: false,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            progress_at: Instant::now(),
            partial_bytes: 0,
            is_closed: false,
        }
    }

    /// Queues a request. [`Connection::receive`] writes it.
    pub fn send(&mut self, channel: Channel, request: Bytes) {
        if self.channel.replace(channel) != Some(channel) {
            self.meter.set_channel(channel);
            self.unwritten.push_back(frame(kind::CHANNEL, |out| out.push(channel as u8)).into());
        }
        if self.in_flight.is_empty() {
            self.progress_at = Instant::now();
        }
        self.in_flight.push_back(request.len());
        self.in_flight_bytes += request.len();
        self.unwritten.push_back(request);
    }

    /// Writes queued requests and returns the next response. Cancel safe. After an error the connection is unusable.
    ///
    /// # Errors
    /// The connection failed, or the peer showed no progress for `idle_max`.
    pub async fn receive(&mut self, idle_max: Duration) -> io::Result<(u8, Bytes)> {
        loop {
            let deadline = self.progress_at + idle_max;
            let read = timeout_at(deadline, poll_fn(|cx| self.poll_frame(cx))).await;
            let partial_bytes = self.link.read_buffer().len();
            if read.is_err() && partial_bytes == self.partial_bytes {
                let reason = format!("no progress for {idle_max:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            (self.progress_at, self.partial_bytes) = (Instant::now(), partial_bytes);
            let Ok(read) = read else { continue };
            let (kind, body) = read?;
            if kind == kind::ANSWER || kind == kind::PROGRESS && *body == [1] {
                self.meter.record_progress();
            }
            if kind != kind::PROGRESS {
                self.in_flight_bytes -= self.in_flight.pop_front().unwrap_or(0);
                return Ok((kind, body));
            }
        }
    }

    /// Whether the connection is open and has no request in flight, once late responses are discarded.
    pub fn is_reusable(&mut self) -> bool {
        self.has_current_token() && self.discard_late_responses() && self.in_flight.is_empty()
    }

    /// False after a rotation. The connection then finishes its requests and takes no new ones.
    pub fn has_current_token(&self) -> bool {
        self.token.is_current()
    }

    /// Drops the responses to cancelled requests that have arrived. Returns whether the connection is still open.
    pub fn discard_late_responses(&mut self) -> bool {
        while let Some(read) = self.link.next().now_or_never() {
            match read {
                Some(Ok((kind::PROGRESS, _))) => {}
                Some(Ok(_)) if !self.in_flight.is_empty() => {
                    self.in_flight_bytes -= self.in_flight.pop_front().unwrap_or(0);
                }
                _ => {
                    self.is_closed = true;
                    break;
                }
            }
        }
        !self.is_closed
    }

    /// Whether the connection is idle, or only waits for the response to a cancelled control request.
    pub fn is_worth_keeping(&self) -> bool {
        let is_sent = self.unwritten.is_empty() && !self.needs_flush;
        let is_idle_soon = self.channel == Some(Channel::Control) && is_sent;
        !self.is_closed && self.has_current_token() && (self.in_flight.is_empty() || is_idle_soon)
    }

    /// Count and bytes of the requests that have no response yet.
    pub fn in_flight(&self) -> (usize, usize) {
        (self.in_flight.len(), self.in_flight_bytes)
    }

    /// Time since the last request or response.
    pub fn idle_for(&self) -> Duration {
        self.progress_at.elapsed()
    }

    /// Returns the link of a new connection, for an exchange with a protocol of its own.
    pub fn into_link(self, channel: Channel) -> Box<dyn Link> {
        self.meter.set_channel(channel);
        self.link.into_inner()
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(u8, Bytes)>> {
        while let Some(next) = self.unwritten.front_mut()
            && let Poll::Ready(written) = Pin::new(self.link.get_mut()).poll_write(cx, next)
        {
            match written? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => next.advance(written),
            }
            self.needs_flush = true;
            if next.is_empty() {
                self.unwritten.pop_front();
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(self.link.get_mut()).poll_flush(cx)?.is_pending();
        }
        let closed = || Err(io::ErrorKind::UnexpectedEof.into());
        self.link.poll_next_unpin(cx).map(|read| read.unwrap_or_else(closed))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, DuplexStream, duplex};
    use tokio::time::sleep;

    use super::*;
    use crate::stats::NetworkStats;

    const IDLE_MAX: Duration = Duration::from_secs(2);

    fn with_request() -> (Connection, DuplexStream) {
        let (near, far) = duplex(4 << 20);
        let remote = Remote { disk: DiskId(1), expected: None };
        // It buffers like a TLS stream.
        let link = Box::new(BufWriter::with_capacity(2 << 20, near));
        let token = crate::tokens::Tokens::new("", "").current();
        let mut connection = Connection::new(NetworkStats::default().meter(1, link), remote, token);
        connection.send(Channel::Replication, vec![0; 1_000_000].into());
        (connection, far)
    }

    #[tokio::test(start_paused = true)]
    async fn progress_frames_and_a_slow_response_extend_the_timeout() {
        let (mut connection, mut far) = with_request();
        tokio::spawn(async move {
            far.read_exact(&mut vec![0; 1_000_000]).await.unwrap();
            let progress = std::iter::repeat_n(frame(kind::PROGRESS, |out| out.push(1)), 30);
            let response = frame(kind::ANSWER, |out| out.push(9));
            for piece in progress.chain(response.into_iter().map(|byte| vec![byte])) {
                sleep(IDLE_MAX / 2).await;
                far.write_all(&piece).await.unwrap();
            }
        });
        assert_eq!(connection.receive(IDLE_MAX).await.unwrap(), (kind::ANSWER, vec![9].into()));
        assert_eq!(connection.in_flight(), (0, 0));
        assert!(!connection.is_reusable(), "the peer has closed it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_times_out() {
        let ((mut connection, _far), began) = (with_request(), Instant::now());
        let error = connection.receive(IDLE_MAX).await.unwrap_err();
        assert_eq!((error.kind(), began.elapsed()), (io::ErrorKind::TimedOut, IDLE_MAX));
    }
}
