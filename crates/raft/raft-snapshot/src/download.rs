//! Receiving an archive, in full or as a delta, into a staging directory.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use queen_archive::{ArchiveError, Manifest, Place, Progress, read_archive};
use queen_io::Disk;
use queen_qlog::OpenError;
use queen_qlog::copied::build_side_files;
use queen_raft_net::frame::kind;
use queen_raft_net::tasks::{blocking, runs_inline, spawn};
use queen_record::ids::EntryIndex;
use queen_space::{Account, Claim, Purpose};
use tokio::sync::mpsc;

use super::delta::decode::{Decoded, Decoder};
use super::delta::log_file;
use super::pieces::{Piece, consume};
use super::session::Session;
use super::staging::{SNAPSHOTS, remove_tree, remove_unstaged};
use super::{DiskError, TransferError};

/// Pieces that wait to be written.
const PIECES_WAITING: usize = 4;

/// The member's side of a transfer.
#[derive(Clone)]
pub struct Download {
    disk: Arc<dyn Disk>,
    /// The data directory.
    data: PathBuf,
    /// The last entry in the snapshot.
    index: EntryIndex,
    /// The volume's account and the snapshot's bytes; `None` while no node runs on the volume.
    space: Option<(Account, u64)>,
}

/// Reports to a claim what is read from an archive, which is what gets written.
struct Counted<'a> {
    archive: &'a mut dyn Read,
    claim: Option<&'a Claim>,
}

impl Read for Counted<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.archive.read(buf)?;
        if let Some(claim) = self.claim {
            claim.wrote(count as u64);
        }
        Ok(count)
    }
}

impl Download {
    /// Prepares to receive the snapshot of entry `index` below the data directory `data`.
    pub fn new(disk: Arc<dyn Disk>, data: &Path, index: EntryIndex) -> Self {
        Self { disk, data: data.to_owned(), index, space: None }
    }

    /// Makes [`Self::run`] claim `bytes` from the volume's account while it writes.
    #[must_use]
    pub fn with_space(self, account: Account, bytes: u64) -> Self {
        Self { space: Some((account, bytes)), ..self }
    }

    /// The staging directory's name below `snapshots/`.
    pub fn name(&self) -> String {
        format!("recv-{}", self.index)
    }

    fn dir(&self) -> PathBuf {
        self.data.join(SNAPSHOTS).join(self.name())
    }

    /// On success the staging directory is verified and durable. On failure it is removed.
    ///
    /// # Errors
    /// The session or the disk failed, or the archive is invalid or does not fit.
    pub async fn run(&self, session: &mut Session<'_>) -> Result<(), TransferError> {
        let result = self.fill(session).await;
        if result.is_err() {
            let (disk, dir) = (self.disk.clone(), self.dir());
            let remove = move || remove_tree(&*disk, &dir).map_err(io::Error::other);
            if let Err(error) = session.complete(blocking(remove)).await.flatten() {
                tracing::warn!("cannot remove an incomplete snapshot, will retry: {error}");
            }
        }
        result
    }

    /// Unpacks another cluster's archive while no node runs in the directory. Once the copy is
    /// verified and durable, `stage` runs on the same blocking thread.
    ///
    /// # Errors
    /// The archive is unreadable or invalid, or the disk or `stage` failed.
    pub async fn seed(
        self,
        pieces: mpsc::Receiver<Piece>,
        stage: impl FnOnce() -> Result<(), TransferError> + Send + 'static,
    ) -> Result<(), TransferError> {
        consume(pieces, move |archive| {
            // Each attempt has its own directory, so failed ones would add up.
            let clear = || remove_unstaged(&*self.disk, &self.data);
            clear()?;
            if let Err(error) = self.unpack(archive) {
                if let Err(error) = clear() {
                    tracing::warn!("cannot remove an incomplete seed, will retry: {error}");
                }
                return Err(error);
            }
            stage()
        })
        .await
    }

    async fn fill(&self, session: &mut Session<'_>) -> Result<(), TransferError> {
        let (sender, pieces) = mpsc::channel(PIECES_WAITING);
        let this = self.clone();
        let unpack = move |archive: &mut dyn Read| {
            let claim = this.space.as_ref().map(|(it, bytes)| it.claim(Purpose::Required, *bytes));
            let claim = claim.transpose().map_err(TransferError::local)?;
            let manifest = this.unpack(&mut Counted { archive, claim: claim.as_ref() })?;
            Ok::<_, TransferError>((manifest, claim))
        };
        let unpacker = spawn(consume(pieces, unpack));
        let received = self.receive(session, sender).await;
        // Also after a failure: the next transfer must not share the directory with this writer.
        let unpacked = session.complete(unpacker).await.map_err(TransferError::local);
        // The claim also covers the side files that a delta leaves out.
        let (is_delta, (manifest, _claim)) = (received?, unpacked??);
        if is_delta {
            self.index_sealed_files(session, &manifest).await?;
        }
        Ok(())
    }

    /// Passes the archive to the unpacker, and returns whether it came as a delta.
    async fn receive(
        &self,
        session: &mut Session<'_>,
        unpacker: mpsc::Sender<Piece>,
    ) -> Result<bool, TransferError> {
        let (mut decoder, mut is_delta) = (Decoder::new(self.disk.clone(), &self.data), false);
        loop {
            let decoded = match session.receive().await? {
                (kind::SNAPSHOT_END, _) => {
                    session.expect_silence();
                    return Ok(is_delta);
                }
                (kind::SNAPSHOT_PIECE, piece) => Decoded::Piece(piece),
                (kind, body) => {
                    is_delta = true;
                    let step = blocking(move || (decoder.handle(kind, body), decoder));
                    let result;
                    (result, decoder) = session.during(step).await??;
                    result?
                }
            };
            match decoded {
                Decoded::Response(frame) => session.send(frame).await?,
                Decoded::Piece(piece) => {
                    session.attempt.update(|it| it.received_bytes += piece.len() as u64);
                    if session.during(unpacker.send(Ok(piece))).await?.is_err() {
                        // The unpacker failed, and its result has the reason.
                        return Ok(is_delta);
                    }
                }
            }
        }
    }

    fn unpack(&self, archive: &mut dyn Read) -> Result<Manifest, TransferError> {
        let (disk, snapshots, dir) = (&*self.disk, self.data.join(SNAPSHOTS), self.dir());
        disk.create_dir(&snapshots).map_err(DiskError::at(&snapshots, "create"))?;
        disk.sync_dir(&self.data).map_err(DiskError::at(&self.data, "sync"))?;
        remove_tree(disk, &dir)?;
        let mut place = Place::new(disk, &dir);
        if !runs_inline() {
            place = place.with_sync_threads().map_err(TransferError::local)?;
        }
        let read = read_archive(archive, &mut place, &Progress::new());
        let manifest = read.map_err(|error| match error {
            ArchiveError::Io { .. } | ArchiveError::NoRoom { .. } => TransferError::local(error),
            _ => TransferError::invalid(error),
        })?;
        if manifest.index != self.index.0 {
            let reason =
                format!("the snapshot of entry {} holds entry {}", self.index, manifest.index);
            return Err(TransferError::Invalid(reason));
        }
        disk.sync_dir(&snapshots).map_err(DiskError::at(&snapshots, "sync"))?;
        Ok(manifest)
    }

    /// Builds the side files that a delta leaves out, so that the next start does not have to. They are not synced:
    /// a start verifies side files and rebuilds those that a crash damaged.
    async fn index_sealed_files(
        &self,
        session: &mut Session<'_>,
        manifest: &Manifest,
    ) -> Result<(), TransferError> {
        let files: BTreeSet<_> =
            manifest.members.iter().filter_map(|member| log_file(&member.name)).collect();
        for (&(log, number), &(next_log, _)) in files.iter().zip(files.iter().skip(1)) {
            if log != next_log {
                // The newest file of a log is not sealed.
                continue;
            }
            let (disk, dir) = (self.disk.clone(), self.dir().join("qlog"));
            let build = blocking(move || build_side_files(&*disk, &dir, log, number));
            session.complete(build).await?.map_err(|error| match error {
                OpenError::SealedDamage { .. } => TransferError::invalid(error),
                _ => TransferError::local(error),
            })?;
        }
        Ok(())
    }
}
