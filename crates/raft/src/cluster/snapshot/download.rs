//! Receiving an archive, in full or as a delta, into a staging directory.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use queen_archive::{ArchiveError, Manifest, Place, Progress, read_archive};
use queen_io::Disk;
use queen_qlog::OpenError;
use queen_qlog::copied::build_side_files;
use queen_record::ids::EntryIndex;
use queen_space::{Account, Claim, Purpose};
use tokio::sync::mpsc;

use super::TransferError;
use super::delta::decode::{Decoded, Decoder};
use super::delta::log_file;
use super::pieces::{Piece, consume};
use super::session::Session;
use super::swap::{SNAPSHOTS, remove_tree};
use crate::cluster::files::FilesError;
use crate::cluster::network::kind;
use crate::cluster::runtime::{blocking, runs_inline, spawn};

/// Pieces that wait to be written.
const PIECES_WAITING: usize = 4;

#[derive(Clone)]
pub(super) struct Download {
    pub(super) disk: Arc<dyn Disk>,
    /// The data directory.
    pub(super) data: PathBuf,
    /// The last entry in the snapshot.
    pub(super) index: EntryIndex,
    /// The volume's account and the snapshot's bytes; `None` while no node runs on the volume.
    pub(super) space: Option<(Account, u64)>,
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
    /// The staging directory's name below `snapshots/`.
    pub(super) fn name(&self) -> String {
        format!("recv-{}", self.index)
    }

    fn dir(&self) -> PathBuf {
        self.data.join(SNAPSHOTS).join(self.name())
    }

    /// On success the staging directory is verified and durable. On failure it is removed.
    pub(super) async fn run(&self, session: &mut Session<'_>) -> Result<(), TransferError> {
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

    pub(super) fn unpack(&self, archive: &mut dyn Read) -> Result<Manifest, TransferError> {
        let (disk, snapshots, dir) = (&*self.disk, self.data.join(SNAPSHOTS), self.dir());
        disk.create_dir(&snapshots).map_err(FilesError::io(&snapshots, "create"))?;
        disk.sync_dir(&self.data).map_err(FilesError::io(&self.data, "sync"))?;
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
        disk.sync_dir(&snapshots).map_err(FilesError::io(&snapshots, "sync"))?;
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
