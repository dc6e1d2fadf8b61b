//! Sending an archive, in full or as a delta.

use std::time::Duration;

use bytes::BufMut;
use queen_raft_net::frame::{frame, kind};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::pieces::Piece;
use super::{Session, TransferError, delta};

/// Interval between log lines about a running transfer.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// The leader's side of a transfer.
pub struct Upload {
    target: u64,
    bytes: u64,
    pieces: mpsc::Receiver<Piece>,
}

impl Upload {
    /// Prepares to send an archive of `bytes` bytes to the node `target`.
    pub fn new(target: u64, bytes: u64, pieces: mpsc::Receiver<Piece>) -> Self {
        Self { target, bytes, pieces }
    }

    /// Sends the archive and the frame that ends it.
    ///
    /// # Errors
    /// The session failed, or the archive is unreadable or invalid.
    pub async fn run(self, session: &mut Session<'_>, is_delta: bool) -> Result<(), TransferError> {
        let Self { target, bytes, mut pieces } = self;
        let mut report = Report { target, bytes, sent: 0, logged: Instant::now() };
        if is_delta {
            delta::encode::send(session, pieces, &mut report).await?;
        } else {
            while let Some(piece) = session.during(pieces.recv()).await? {
                let piece = piece.map_err(TransferError::Unreadable)?;
                session.send(frame(kind::SNAPSHOT_PIECE, |out| out.put_slice(&piece))).await?;
                report.advance(piece.len(), session);
            }
            let Report { sent, bytes, .. } = report;
            if sent != bytes {
                return Err(TransferError::Local(format!("{sent} of {bytes} bytes could be read")));
            }
        }
        // A delta leaves out the side files.
        session.attempt.update(|progress| progress.received_bytes = progress.total_bytes);
        session.stop_keepalives();
        session.send(frame(kind::SNAPSHOT_END, |_| ())).await
    }
}

/// Logs the progress of a transfer, in bytes of the archive.
pub(crate) struct Report {
    target: u64,
    bytes: u64,
    sent: u64,
    logged: Instant,
}

impl Report {
    pub(crate) fn advance(&mut self, len: usize, session: &Session<'_>) {
        self.sent += len as u64;
        session.attempt.update(|progress| progress.received_bytes = self.sent);
        if self.logged.elapsed() >= REPORT_EVERY {
            self.logged = Instant::now();
            let (sent, bytes, transferred) = (self.sent, self.bytes, session.transferred);
            tracing::info!(node = self.target, sent, bytes, transferred, "snapshot: sending");
        }
    }
}
