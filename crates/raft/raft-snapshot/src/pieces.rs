//! Reading a channel of archive pieces from blocking code.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use queen_raft_net::tasks::{blocking, runs_inline};
use tokio::sync::mpsc;

use super::TransferError;

/// Bytes of an archive, or the reason why its source failed.
pub(crate) type Piece = Result<Bytes, String>;

/// Runs `work` on the concatenated pieces. A failure of their source takes precedence over its result.
pub(crate) async fn consume<T: Send + 'static>(
    mut pieces: mpsc::Receiver<Piece>,
    work: impl FnOnce(&mut dyn Read) -> Result<T, TransferError> + Send + 'static,
) -> Result<T, TransferError> {
    let pieces: Box<dyn Iterator<Item = Piece> + Send> = if runs_inline() {
        // The simulator has one thread, so `work` cannot wait for pieces there.
        let mut all = Vec::new();
        while let Some(piece) = pieces.recv().await {
            all.push(piece);
        }
        Box::new(all.into_iter())
    } else {
        Box::new(std::iter::from_fn(move || pieces.blocking_recv()))
    };
    let run = move || {
        let mut reader = Reader { pieces, rest: Bytes::new(), failure: None };
        let result = work(&mut reader);
        reader.failure.map_or(result, |reason| Err(TransferError::Unreadable(reason)))
    };
    blocking(run).await.map_err(TransferError::local)?
}

struct Reader {
    pieces: Box<dyn Iterator<Item = Piece> + Send>,
    rest: Bytes,
    failure: Option<String>,
}

impl Read for Reader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.pieces.next() {
                Some(Ok(piece)) => self.rest = piece,
                Some(Err(reason)) => {
                    return Err(io::Error::other(self.failure.insert(reason).as_str()));
                }
                None => return Ok(0),
            }
        }
        (&mut self.rest).reader().read(buf)
    }
}
