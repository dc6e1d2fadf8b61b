//! Frames on a connection between two clusters. The timeouts measure progress, so a large entry can cross a slow link.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::codec::Decoder;

use crate::frame::{FrameDecoder, frame};
use crate::link::Link;

const WRITE_SILENCE_MAX: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 64 << 10;

/// An authenticated connection. Frame kinds from 96 up are free for its user.
pub struct Channel {
    link: Box<dyn Link>,
    received: BytesMut,
}

impl Channel {
    /// Wraps a link whose handshake is complete.
    pub fn new(link: Box<dyn Link>) -> Self {
        Self { link, received: BytesMut::new() }
    }

    /// Sends one frame.
    ///
    /// # Errors
    /// The connection failed, or took no data for 30 s.
    pub async fn send(&mut self, kind: u8, body: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        for chunk in frame(kind, body).chunks(READ_BYTES) {
            timeout(WRITE_SILENCE_MAX, self.link.write_all(chunk)).await??;
        }
        timeout(WRITE_SILENCE_MAX, self.link.flush()).await?
    }

    /// Receives one frame. If it is cancelled, no data is lost.
    ///
    /// # Errors
    /// The connection failed or ended, or nothing arrived for `silence_max`.
    pub async fn receive(&mut self, silence_max: Duration) -> io::Result<(u8, Bytes)> {
        loop {
            if let Some(frame) = FrameDecoder.decode(&mut self.received)? {
                return Ok(frame);
            }
            self.received.reserve(READ_BYTES);
            let silent =
                |_| io::Error::new(io::ErrorKind::TimedOut, format!("no data for {silence_max:?}"));
            let read = timeout(silence_max, self.link.read_buf(&mut self.received)).await;
            if read.map_err(silent)?? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the connection was closed",
                ));
            }
        }
    }
}
