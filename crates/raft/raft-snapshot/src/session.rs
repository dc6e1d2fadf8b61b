//! The connection of a snapshot transfer. It times out on silence, never on the size of a frame or a snapshot.
//!
//! Both sides send keepalives, also while they wait for their disks.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use queen_raft_net::frame::{FrameDecoder, frame, kind};
use queen_raft_net::link::Link;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::codec::Decoder;

use super::transfers::Attempt;
use super::{KEEPALIVE, TransferError};

const KEEPALIVE_EVERY: Duration = Duration::from_secs(5);
/// Silence after which the peer is considered dead.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// One step of local work, such as a sync. Keepalives must not hide a hung disk forever.
const STEP_MAX: Duration = Duration::from_hours(1);
/// The largest frame lists the records of one batch.
const FRAME_BYTES_MAX: usize = 16 << 20;
const READ_BYTES: usize = 64 << 10;

/// One side of the connection of a transfer. It sends keepalives and times out on silence.
pub struct Session<'a> {
    link: &'a mut Box<dyn Link>,
    input: BytesMut,
    /// The next frame. Reading pauses until it is taken.
    received: Option<(u8, Bytes)>,
    output: Bytes,
    /// Whether written bytes may still be in the buffer of a TLS stream.
    needs_flush: bool,
    /// A socket accepts keepalives long after its peer died, so writing one is not progress.
    output_is_keepalive: bool,
    keepalive: Option<Pin<Box<Sleep>>>,
    expects_keepalives: bool,
    deadline: Pin<Box<Sleep>>,
    /// Bytes sent and received.
    pub transferred: u64,
    /// Where the progress is recorded.
    pub attempt: Arc<Attempt>,
}

impl<'a> Session<'a> {
    /// Wraps `link`.
    pub fn new(link: &'a mut Box<dyn Link>) -> Self {
        Self {
            link,
            input: BytesMut::new(),
            received: None,
            output: Bytes::new(),
            needs_flush: false,
            output_is_keepalive: false,
            keepalive: Some(Box::pin(sleep(KEEPALIVE_EVERY))),
            expects_keepalives: true,
            deadline: Box::pin(sleep(SILENCE_MAX)),
            transferred: 0,
            attempt: Arc::default(),
        }
    }

    /// Sends one frame.
    ///
    /// # Errors
    /// The connection failed or timed out, or the peer sent an error.
    pub async fn send(&mut self, frame: Vec<u8>) -> Result<(), TransferError> {
        self.flush().await?;
        (self.output, self.output_is_keepalive) = (frame.into(), false);
        self.flush().await
    }

    /// Completes a partly written frame.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn flush(&mut self) -> Result<(), TransferError> {
        self.until(|session| (session.output.is_empty() && !session.needs_flush).then_some(()))
            .await
    }

    /// Returns the kind and body of the next frame.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn receive(&mut self) -> Result<(u8, Bytes), TransferError> {
        self.until(|session| session.received.take()).await
    }

    /// Returns the body of the next frame.
    ///
    /// # Errors
    /// As [`Self::send`], or the frame is of another kind.
    pub async fn receive_kind(&mut self, expected: u8) -> Result<Bytes, TransferError> {
        match self.receive().await? {
            (found, body) if found == expected => Ok(body),
            (found, _) => {
                Err(TransferError::Invalid(format!("expected frame {expected}, received {found}")))
            }
        }
    }

    /// Keeps the connection alive during local work. If the connection fails, `work` is dropped.
    ///
    /// # Errors
    /// As [`Self::send`], or `work` timed out.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, TransferError> {
        let mut work = pin!(timeout(STEP_MAX, work));
        poll_fn(|cx| {
            self.drive(cx)?;
            if self.expects_keepalives && self.received.is_none() {
                self.check_deadline(cx)?;
            } else {
                self.progress();
            }
            work.as_mut().poll(cx).map_err(|_| {
                TransferError::Local(format!("the disk made no progress for {STEP_MAX:?}"))
            })
        })
        .await
    }

    /// As [`Self::during`], for work that must run to its end even if the connection fails.
    pub async fn complete<T>(&mut self, work: impl Future<Output = T>) -> T {
        let keep_alive = async {
            if let Err(error) = self.during(pending::<()>()).await {
                tracing::debug!("snapshot: continuing without the connection: {error}");
            }
            pending().await
        };
        tokio::select! {
            biased;
            done = work => done,
            never = keep_alive => never,
        }
    }

    /// Called before the leader's last frame. Unread bytes would turn the member's close into a reset, which can
    /// discard its response.
    pub(crate) fn stop_keepalives(&mut self) {
        self.keepalive = None;
    }

    /// Called after the leader's last frame.
    pub(crate) fn expect_silence(&mut self) {
        self.expects_keepalives = false;
    }

    async fn until<T>(
        &mut self,
        mut ready: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T, TransferError> {
        poll_fn(|cx| {
            let driven = self.drive(cx);
            // A frame that arrived before the connection failed still counts.
            let has_frame = self.received.is_some();
            if (driven.is_ok() || has_frame)
                && let Some(value) = ready(self)
            {
                return Poll::Ready(Ok(value));
            }
            driven?;
            self.check_deadline(cx)?;
            Poll::Pending
        })
        .await
    }

    /// Reads and writes as much as is possible without waiting.
    fn drive(&mut self, cx: &mut Context<'_>) -> Result<(), TransferError> {
        // Reading comes first: the peer's reason for closing says more than a failed write.
        self.read(cx)?;
        while let Some(timer) = &mut self.keepalive
            && timer.as_mut().poll(cx).is_ready()
        {
            timer.as_mut().reset(Instant::now() + KEEPALIVE_EVERY);
            if self.output.is_empty() {
                (self.output, self.output_is_keepalive) = (frame(KEEPALIVE, |_| ()).into(), true);
            }
        }
        while !self.output.is_empty()
            && let Poll::Ready(count) = Pin::new(&mut *self.link).poll_write(cx, &self.output)?
        {
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            self.output.advance(count);
            self.needs_flush = true;
            self.transferred += count as u64;
            if !self.output_is_keepalive {
                self.attempt.update(|_| ());
                self.progress();
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(&mut *self.link).poll_flush(cx)?.is_pending();
        }
        Ok(())
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Result<(), TransferError> {
        while self.received.is_none() {
            match FrameDecoder.decode(&mut self.input)? {
                Some((KEEPALIVE, _)) => {}
                Some((kind::ERROR, text)) => {
                    return Err(TransferError::Refused(String::from_utf8_lossy(&text).into()));
                }
                Some(frame) => self.received = Some(frame),
                None if self.input.len() > FRAME_BYTES_MAX => {
                    let reason = format!("a frame exceeds {FRAME_BYTES_MAX} bytes");
                    return Err(TransferError::Invalid(reason));
                }
                None => {
                    self.input.reserve(READ_BYTES);
                    let read = pin!(self.link.read_buf(&mut self.input)).poll(cx)?;
                    let Poll::Ready(count) = read else { break };
                    if count == 0 {
                        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
                    }
                    self.transferred += count as u64;
                    self.progress();
                }
            }
        }
        Ok(())
    }

    fn progress(&mut self) {
        self.deadline.as_mut().reset(Instant::now() + SILENCE_MAX);
    }

    fn check_deadline(&mut self, cx: &mut Context<'_>) -> Result<(), TransferError> {
        match self.deadline.as_mut().poll(cx) {
            Poll::Ready(()) => Err(TransferError::Silent(SILENCE_MAX)),
            Poll::Pending => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    const BUSY: Duration = Duration::from_mins(20);

    fn links() -> (Box<dyn Link>, Box<dyn Link>) {
        let (near, far) = duplex(1000);
        (Box::new(near), Box::new(far))
    }

    fn piece() -> Vec<u8> {
        frame(kind::SNAPSHOT_PIECE, |out| out.resize(100_000, 7))
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_may_take_any_time_while_its_bytes_move() {
        let ((mut near, mut from), (mut to, mut far)) = (links(), links());
        tokio::spawn(async move {
            let mut bytes = [0; 500];
            while let Ok(count @ 1..) = from.read(&mut bytes).await {
                sleep(Duration::from_secs(10)).await;
                to.write_all(&bytes[..count]).await.unwrap();
            }
        });
        let mut leader = Session::new(&mut near);
        let (mut member, started) = (Session::new(&mut far), Instant::now());
        tokio::try_join!(leader.send(piece()), member.receive()).unwrap();
        assert!(started.elapsed() > BUSY);
    }

    #[tokio::test(start_paused = true)]
    async fn either_side_may_wait_for_its_disk() {
        let (mut near, mut far) = links();
        let (mut leader, mut member) = (Session::new(&mut near), Session::new(&mut far));
        let send = async {
            leader.during(sleep(BUSY)).await?;
            for _ in 0..3 {
                leader.send(piece()).await?;
            }
            leader.stop_keepalives();
            leader.send(frame(kind::SNAPSHOT_END, |_| ())).await?;
            leader.receive_kind(kind::ANSWER).await
        };
        let receive = async {
            while member.receive().await?.0 != kind::SNAPSHOT_END {
                member.during(sleep(BUSY)).await?;
            }
            member.expect_silence();
            member.complete(sleep(BUSY)).await;
            member.send(frame(kind::ANSWER, |_| ())).await
        };
        tokio::try_join!(send, receive).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_noticed_while_sending_receiving_or_working() {
        for activity in 0..3 {
            let (mut near, _silent) = links();
            let (mut session, started) = (Session::new(&mut near), Instant::now());
            let result = match activity {
                0 => session.send(piece()).await,
                1 => session.receive().await.map(drop),
                _ => session.during(pending()).await,
            };
            assert!(matches!(result, Err(TransferError::Silent(_))), "{result:?}");
            assert_eq!(started.elapsed(), SILENCE_MAX);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn keepalives_do_not_hide_a_hung_disk() {
        let (mut near, mut far) = links();
        tokio::spawn(async move { Session::new(&mut far).complete(pending::<()>()).await });
        let started = Instant::now();
        let result = Session::new(&mut near).receive().await;
        assert!(matches!(result, Err(TransferError::Silent(_))), "{result:?}");
        assert!(started.elapsed() > STEP_MAX);
    }
}
