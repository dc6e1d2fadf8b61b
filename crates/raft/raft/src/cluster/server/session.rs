//! The server side of one connection: requests start in order and run concurrently, and responses leave in order.
//!
//! A follower therefore hands the next append to its log writer while the previous one is being synced, and the writer syncs
//! all that arrived meanwhile as one group.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use queen_raft_net::frame::BODY_BYTES_MAX;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep};
use tokio_util::codec::FramedRead;

use super::Server;
use crate::cluster::link::Link;
use crate::cluster::network::{Channel, FrameDecoder, frame, kind, read_frame, write_frame};

/// Count and bytes of requests being processed, beyond which no more are read. Twice a leader's window.
const PENDING_COUNT_MAX: usize = 256;
const PENDING_BYTES_MAX: usize = 64 << 20;
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// A request that is processed for longer no longer counts as progress, so the client of a hung disk times out.
const PROCESSING_MAX: Duration = Duration::from_secs(30);

impl Server {
    /// Serves a member that has greeted, until the connection ends.
    pub(super) async fn session(&self, from: u64, link: Box<dyn Link>) -> io::Result<()> {
        let (mut link, meter) = self.store.network.meter(from, link);
        // Unbuffered, because a snapshot takes over the link.
        let first = read_frame(&mut link, BODY_BYTES_MAX).await?;
        // Only now, because a member that dials back sends no request.
        self.caller.check_member(from).await.map_err(io::Error::other)?;
        if first.0 == kind::SNAPSHOT {
            meter.set_channel(Channel::Snapshot);
            return self.snapshot(&mut link, first.1).await;
        }
        let mut link = FramedRead::new(link, FrameDecoder);
        let (mut pending, mut pending_bytes) = (FuturesOrdered::new(), 0);
        let (mut processing_since, mut partial_bytes) = (Instant::now(), 0);
        let mut report = std::pin::pin!(sleep(PROGRESS_EVERY));
        let mut request = Some(first);
        loop {
            match request.take() {
                Some((kind::CHANNEL, body)) => {
                    meter.set_channel(Channel::from_code(body.first().copied().unwrap_or(0)));
                }
                Some((kind, body)) => {
                    if pending.is_empty() {
                        processing_since = Instant::now();
                    }
                    let bytes = body.len();
                    pending_bytes += bytes;
                    pending.push_back(
                        self.start(from, kind, body).map(move |response| (response, bytes)),
                    );
                }
                None => {}
            }
            let has_room = pending.len() < PENDING_COUNT_MAX && pending_bytes < PENDING_BYTES_MAX;
            tokio::select! {
                biased;
                Some((mut responses, bytes)) = pending.next() => {
                    pending_bytes -= bytes;
                    while let Some(Some((response, bytes))) = pending.next().now_or_never() {
                        pending_bytes -= bytes;
                        responses.extend(response);
                    }
                    write_frame(link.get_mut(), &responses).await?;
                    processing_since = Instant::now();
                }
                () = &mut report => {
                    let before = std::mem::replace(&mut partial_bytes, link.read_buffer().len());
                    let is_receiving = partial_bytes > 0 && partial_bytes != before;
                    if is_receiving || !pending.is_empty() && processing_since.elapsed() < PROCESSING_MAX {
                        let progress = frame(kind::PROGRESS, |out| out.push(is_receiving.into()));
                        write_frame(link.get_mut(), &progress).await?;
                    }
                    report.as_mut().reset(Instant::now() + PROGRESS_EVERY);
                }
                read = link.next(), if has_room => match read {
                    Some(read) => request = Some(read?),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Starts a request. Its first poll puts it into openraft's queue, so appends reach the log in the order of arrival.
    fn start(&self, from: u64, kind: u8, body: Bytes) -> BoxFuture<'_, Vec<u8>> {
        let mut response = self.respond(from, kind, body).boxed();
        // Without `unconstrained`, tokio may postpone that step and let a later request overtake this one.
        match unconstrained(&mut response).now_or_never() {
            Some(done) => ready(done).boxed(),
            None => response,
        }
    }
}
