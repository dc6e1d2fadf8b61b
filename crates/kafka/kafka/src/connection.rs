//! One connection: reads requests ahead, and handles them in order (K2).

use std::convert::Infallible;
use std::net::SocketAddr;

use queen_kafka_wire::request::Request;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio::time::{sleep_until, timeout};

use crate::call::Call;
use crate::error::Closed;
use crate::frames::{self, Frame, Limits};
use crate::holds::Holds;
use crate::listener::Listener;
use crate::login::{self, Caller};
use crate::produce::{self, Pending};
use crate::{dispatch, standby};

/// The memory of the requests that are read while an earlier one is handled. A larger one counts as this much.
const READ_AHEAD_BYTES: u32 = 1 << 20;
/// What a request counts beside its bytes and its decoded form.
const REQUEST_BYTES: usize = 1024;
/// Waiting produce requests share one write, up to this size.
const MERGED_BYTES_MAX: usize = 1 << 20;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

pub(crate) type Stream = Box<dyn Socket>;

type Received = Result<Frame, Closed>;

/// A request, with its part of [`READ_AHEAD_BYTES`].
type Ahead<'a> = (Received, Option<SemaphorePermit<'a>>);

pub(crate) async fn run(server: &Listener, stream: Stream, peer: SocketAddr) -> Result<(), Closed> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let caller = tokio::select! {
        caller = login::run(server, &mut reader, &mut writer) => caller?,
        () = server.stopped() => return Ok(()),
    };
    let room = Semaphore::new(READ_AHEAD_BYTES as usize);
    let (sender, received) = mpsc::unbounded_channel();
    let (ended, has_ended) = watch::channel(false);
    let mut connection =
        Connection { server, caller, peer, received, next: None, has_ended, fetches: 0 };
    let result = tokio::select! {
        biased;
        never = read_all(server, &mut reader, (&sender, &room), &ended) => match never {},
        result = connection.handle_all(&mut writer) => result,
    };
    drop(connection);
    if result.is_ok()
        && matches!(timeout(server.options.frame_timeout, writer.shutdown()).await, Ok(Ok(())))
    {
        frames::linger(&mut reader).await;
    }
    result
}

/// The reason why reading ended follows the last request, so that earlier ones are still handled.
async fn read_all<'a>(
    server: &Listener,
    reader: &mut (impl AsyncBufRead + Unpin),
    (sender, room): (&mpsc::UnboundedSender<Ahead<'a>>, &'a Semaphore),
    ended: &watch::Sender<bool>,
) -> Infallible {
    let limits = Limits {
        bytes: server.options.request_bytes_max,
        name: "QUEEN_KAFKA_MAX_REQUEST_BYTES",
        frames: &server.budgets.frames,
        large_frames: &server.budgets.large_frames,
        items: &server.budgets.items,
        time: server.options.frame_timeout,
    };
    let is_alone = || room.available_permits() == READ_AHEAD_BYTES as usize;
    loop {
        let received = frames::read(reader, &limits, is_alone).await;
        let bytes = received.as_ref().map_or(0, |it| REQUEST_BYTES + it.size + it.header.memory);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(READ_AHEAD_BYTES);
        // The semaphore is never closed.
        let (is_last, permit) = (received.is_err(), room.acquire_many(bytes).await.ok());
        if sender.send((received, permit)).is_err() || is_last {
            break;
        }
    }
    ended.send_replace(true);
    std::future::pending().await
}

struct Connection<'a> {
    server: &'a Listener,
    caller: Caller,
    peer: SocketAddr,
    received: mpsc::UnboundedReceiver<Ahead<'a>>,
    /// A request that could not be merged with those before it.
    next: Option<Received>,
    has_ended: watch::Receiver<bool>,
    /// Rotates the partition that a fetch reads first.
    fetches: usize,
}

impl Connection<'_> {
    /// `Ok` if the broker ends the connection in order.
    async fn handle_all(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> Result<(), Closed> {
        let server = self.server;
        let mut holds = Holds::default();
        loop {
            let received = match holds.deadline() {
                None => self.receive().await,
                Some(deadline) => tokio::select! {
                    biased;
                    () = sleep_until(deadline) => return Ok(()),
                    received = self.receive() => received,
                },
            };
            let Frame { header, request, epochs, size, share } = received?;
            server.metrics.count(header.api);
            self.caller.check_token(server).await?;
            let redirect =
                standby::redirect(&Call::new(server, &self.caller, self.peer)?, &header, &request)
                    .await?;
            let (response, must_close) = if let Some(response) = redirect {
                (response, false)
            } else if let Request::Produce(request) = request {
                let pending = self.merge(Pending { header, request, size, _share: share });
                let call = Call::new(server, &self.caller, self.peer)?;
                produce::handle(&call, &mut holds, &pending).await?
            } else {
                let call = Call::new(server, &self.caller, self.peer)?;
                let waits = matches!(
                    request,
                    Request::Fetch(_) | Request::JoinGroup(_) | Request::SyncGroup(..)
                );
                self.fetches += usize::from(matches!(request, Request::Fetch(_)));
                let mut has_ended = self.has_ended.clone();
                let has_ended = async { drop(has_ended.wait_for(|has_ended| *has_ended).await) };
                // Only requests that wait are cancelled. The others may be in the middle of a write.
                let response = tokio::select! {
                    biased;
                    response = Box::pin(dispatch::handle(&call, &header, (request, &epochs), self.fetches, share)) => response?,
                    () = has_ended, if waits => return Err(reason_for_end(&mut self.received)),
                    () = server.stopped(), if waits => return Err(Closed::Normally),
                };
                (response, false)
            };
            frames::write(writer, response, &server.options).await?;
            if must_close {
                return Ok(());
            }
        }
    }

    async fn receive(&mut self) -> Received {
        if let Some(received) = self.next.take() {
            return received;
        }
        tokio::select! {
            biased;
            () = self.server.stopped() => Err(Closed::Normally),
            received = timeout(self.server.options.idle_timeout, self.received.recv()) => {
                received.ok().flatten().ok_or(Closed::Normally)?.0
            }
        }
    }

    /// Adds the produce requests that have arrived behind `first`.
    fn merge(&mut self, first: Pending) -> Vec<Pending> {
        let (mut total, mut pending) = (first.size, vec![first]);
        while let Ok((received, _)) = self.received.try_recv() {
            match received {
                Ok(Frame { header, request: Request::Produce(request), size, share, .. })
                    if total + size <= MERGED_BYTES_MAX =>
                {
                    self.server.metrics.count(header.api);
                    total += size;
                    pending.push(Pending { header, request, size, _share: share });
                }
                other => {
                    self.next = Some(other);
                    break;
                }
            }
        }
        pending
    }
}

/// Why reading has ended. The requests before that are dropped: their responses would be out of order.
fn reason_for_end(received: &mut mpsc::UnboundedReceiver<Ahead<'_>>) -> Closed {
    std::iter::from_fn(|| received.try_recv().ok())
        .find_map(|(received, _)| received.err())
        .unwrap_or(Closed::Normally)
}
