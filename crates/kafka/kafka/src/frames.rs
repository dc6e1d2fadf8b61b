//! Reads and writes length-prefixed frames, within limits on size and time.

use std::time::Duration;

use bytes::Bytes;
use queen_kafka_wire::request::{self, Header, Request};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::Options;
use crate::budget::{Budget, Share};
use crate::error::Closed;
use crate::response::Response;

/// A connection may have one request of this size without a share of the budget, so heartbeats never wait for memory.
const FREE_BYTES: usize = 16 << 10;
/// The same for its decoded form.
const FREE_ITEM_BYTES: usize = 32 << 10;
/// Requests above this size have a budget of their own, so that a few slow ones cannot hold up all others.
const LARGE_BYTES: usize = 4 << 20;
/// How long, and how much, a closing connection is still read. Closing with unread bytes sends a reset, which can overtake the
/// last response.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 64 << 20;

/// A decoded request, and its share of the memory.
pub(crate) struct Frame {
    pub(crate) header: Header,
    pub(crate) request: Request,
    /// The leader epochs of the offsets that it commits.
    pub(crate) epochs: Vec<i32>,
    pub(crate) size: usize,
    pub(crate) share: [Share; 2],
}

/// What a frame must fit.
pub(crate) struct Limits<'a> {
    pub(crate) bytes: usize,
    /// Names the limit on its size.
    pub(crate) name: &'static str,
    pub(crate) frames: &'a Budget,
    pub(crate) large_frames: &'a Budget,
    /// For the decoded request.
    pub(crate) items: &'a Budget,
    pub(crate) time: Duration,
}

/// Waits for the next request. `is_alone` tells whether the connection has no other one waiting.
pub(crate) async fn read(
    from: &mut (impl AsyncBufRead + Unpin),
    limits: &Limits<'_>,
    is_alone: impl Fn() -> bool,
) -> Result<Frame, Closed> {
    let (bytes, share) = read_bytes(from, limits, &is_alone).await?;
    let decode = || request::read(bytes.clone()).map_err(Closed::because);
    let (mut header, mut request, mut epochs) = decode()?;
    let memory = if header.memory <= FREE_ITEM_BYTES && is_alone() { 0 } else { header.memory };
    let items = if let Some(items) = limits.items.try_take(memory) {
        items
    } else {
        drop((request, epochs));
        let items = limits.items.take(memory).await;
        (header, request, epochs) = decode()?;
        items
    };
    Ok(Frame { header, request, epochs, size: bytes.len(), share: [share, items] })
}

/// Waits for the next frame, and does not decode it.
pub(crate) async fn read_bytes(
    from: &mut (impl AsyncBufRead + Unpin),
    limits: &Limits<'_>,
    is_alone: impl Fn() -> bool,
) -> Result<(Bytes, Share), Closed> {
    if from.fill_buf().await.map_or(true, <[u8]>::is_empty) {
        return Err(Closed::Normally);
    }
    let late =
        |_| Closed::because("a request was not complete within QUEEN_KAFKA_FRAME_READ_TIMEOUT_MS");
    let cut = || Closed::because("the client left in the middle of a request");
    let length = timeout(limits.time, from.read_u32()).await.map_err(late)?.map_err(|_| cut())?;
    let size = length as usize;
    if size > limits.bytes {
        return Err(match length {
            0x1603_0000..=0x1603_ffff => {
                Closed::because("the client uses TLS, but QUEEN_TLS_CERT_FILE is not set")
            }
            // "GET ", "POST" and "HEAD".
            0x4745_5420 | 0x504f_5354 | 0x4845_4144 => {
                Closed::because("this is the Kafka port, not the HTTP port")
            }
            _ => Closed::because(format_args!("a request of {size} bytes exceeds {}", limits.name)),
        });
    }
    // A client that only announces a request holds no share.
    let mut bytes = Vec::with_capacity(size.min(FREE_BYTES));
    let started = Instant::now();
    timeout(limits.time, fill(from, &mut bytes, size.min(FREE_BYTES)))
        .await
        .map_err(late)?
        .ok_or_else(cut)?;
    let time_left = limits.time.saturating_sub(started.elapsed());
    let share = match size {
        ..=FREE_BYTES if is_alone() => Share::default(),
        ..=LARGE_BYTES => limits.frames.take(size).await,
        _ => limits.large_frames.take(size).await,
    };
    bytes.reserve_exact(size - bytes.len());
    timeout(time_left, fill(from, &mut bytes, size)).await.map_err(late)?.ok_or_else(cut)?;
    Ok((bytes.into(), share))
}

/// Reads until there are `size` bytes; `None` if the connection ends first.
async fn fill(
    from: &mut (impl AsyncBufRead + Unpin),
    bytes: &mut Vec<u8>,
    size: usize,
) -> Option<()> {
    while bytes.len() < size {
        let mut part = (&mut *from).take((size - bytes.len()) as u64);
        part.read_buf(bytes).await.ok().filter(|count| *count > 0)?;
    }
    Some(())
}

/// A slow client may take up to the idle timeout, as long as it keeps reading.
pub(crate) async fn write(
    to: &mut (impl AsyncWrite + Unpin),
    response: Response,
    options: &Options,
) -> Result<(), Closed> {
    let late = |_| Closed::because("the client does not read its response");
    let all = async {
        let mut rest = &*response.bytes;
        while !rest.is_empty() {
            let written =
                timeout(options.frame_timeout, to.write_buf(&mut rest)).await.map_err(late)?;
            written.ok().filter(|bytes| *bytes > 0).ok_or(Closed::Normally)?;
        }
        timeout(options.frame_timeout, to.flush())
            .await
            .map_err(late)?
            .map_err(|_| Closed::Normally)
    };
    timeout(options.idle_timeout.max(options.frame_timeout), all).await.map_err(late)?
}

/// Gives the client time to read the last response.
pub(crate) async fn linger(from: &mut (impl AsyncBufRead + Unpin)) {
    let (mut rest, mut sink) = (from.take(LINGER_BYTES), tokio::io::sink());
    // The connection is closed next, however this ends.
    drop(timeout(LINGER, tokio::io::copy_buf(&mut rest, &mut sink)).await);
}
