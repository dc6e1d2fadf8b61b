//! The backups of several Raft groups as one archive, laid out like the data directory.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use queen_api::{Api, Backup};
use queen_archive::{Merge, Stopped};
use queen_groups::layout;
use queen_http_core::error::ApiError;
use tokio::sync::{mpsc, oneshot};

/// Pieces that wait to be sent.
const PIECES_WAITING: usize = 4;

/// A group's archive, for a thread that may block.
struct Pieces {
    current: Bytes,
    rest: mpsc::Receiver<Result<Bytes, String>>,
}

impl Read for Pieces {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(piece) = self.rest.blocking_recv() else { return Ok(0) };
            self.current = piece.map_err(io::Error::other)?;
        }
        (&mut self.current).reader().read(buf)
    }
}

/// Takes a backup of each group. Each has its own point, and all of them are after the request.
pub(super) async fn take(groups: &[Arc<Api>]) -> Result<Backup, ApiError> {
    let (mut inputs, mut first_index) = (Vec::new(), None);
    for (group, api) in groups.iter().enumerate() {
        let Backup { index, pieces, .. } = api.backups.backup().await?;
        first_index.get_or_insert(index);
        inputs.push((layout::prefix(group), Pieces { current: Bytes::new(), rest: pieces }));
    }
    let (sender, pieces) = mpsc::channel(PIECES_WAITING);
    let (started, length) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let files = layout::files(inputs.len());
        let merge = Merge::new(&mut inputs, &files);
        // A failed send means that the client is gone.
        drop(started.send(merge.as_ref().map(Merge::bytes).map_err(ToString::to_string)));
        let mut send = |piece: Vec<u8>| sender.blocking_send(Ok(piece.into())).map_err(|_| Stopped);
        if let Err(error) = merge.and_then(|merge| merge.write(&mut send)) {
            drop(sender.blocking_send(Err(error.to_string())));
        }
    });
    let bytes = length.await.map_err(|_| ApiError::panicked())?;
    let bytes = bytes
        .map_err(|error| ApiError::unavailable("retry", format!("the backup failed: {error}")))?;
    Ok(Backup { index: first_index.unwrap_or(0), bytes, pieces })
}
