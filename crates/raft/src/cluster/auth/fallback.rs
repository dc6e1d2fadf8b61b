//! Decides whether the token may still travel in clear, as builds of cluster version 6 send and expect it.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use queen_model::{Effect, Entry};
use queen_model::{Feature, Features};

use crate::cluster::files::{Files, FilesError};
use crate::cluster::runtime::blocking;
use crate::cluster::wire::{Wire, WireError, u8_of};

/// The cluster version from which every member can prove the token.
const PROOF_VERSION: u32 = Feature::TokenProofs.version();
/// Holds [`PROOF_VERSION`]. The store has the cluster version too, but only from its next checkpoint on.
const FILE: &str = "version.json";

/// What a node knows about old builds in its cluster. It only moves forward, and members tell it to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The node started empty and has no evidence of an old build. It accepts a clear token but does not send one.
    Unknown = 0,
    /// There may be an old build. The node accepts a clear token, and sends one when asked.
    Open = 1,
    /// The cluster version is 7 or later. The node neither accepts nor sends a clear token.
    Closed = 2,
}

impl Wire for Stage {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(*self as u8);
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        Ok(match u8_of(from)? {
            0 => Self::Unknown,
            1 => Self::Open,
            _ => Self::Closed,
        })
    }
}

#[derive(Clone)]
pub(crate) struct Fallback {
    stage: Arc<Mutex<Stage>>,
    files: Files,
}

impl Fallback {
    /// `version` is the cluster version of the last checkpoint.
    pub(crate) fn open(files: Files, version: u32, is_empty: bool) -> Result<Self, FilesError> {
        let stage = if Features::of(version).has(Feature::TokenProofs)
            || files.read::<u32>(FILE)?.is_some()
        {
            Stage::Closed
        } else if is_empty {
            Stage::Unknown
        } else {
            Stage::Open
        };
        Ok(Self { stage: Arc::new(Mutex::new(stage)), files })
    }

    pub(crate) fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    /// Closes the fallback if this committed entry raises the cluster version far enough.
    pub(crate) async fn observe(&self, entry: &Entry) {
        let raises = |effect: &Effect| matches!(effect, Effect::CatalogueSet { version } if Features::of(*version).has(Feature::TokenProofs));
        if self.stage() != Stage::Closed && entry.effects.iter().any(raises) {
            self.advance(Stage::Closed).await;
        }
    }

    /// Moves to `stage` if that is a later one.
    pub(crate) async fn advance(&self, stage: Stage) {
        let before = {
            let mut current = self.stage.lock();
            let before = *current;
            *current = before.max(stage);
            before
        };
        if stage != Stage::Closed || before == Stage::Closed {
            return;
        }
        let files = self.files.clone();
        let written = blocking(move || files.replace(FILE, &PROOF_VERSION)).await;
        // The next checkpoint records the version as well, so the node can go on.
        if let Err(error) = written.and_then(|written| written.map_err(std::io::Error::other)) {
            tracing::warn!("cannot record the cluster version: {error}");
        }
        if before == Stage::Open {
            tracing::info!(
                "every member is upgraded: the Raft token is no longer sent or accepted in clear"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use queen_io::{Disk, SimDisk};

    use super::*;

    #[tokio::test]
    async fn a_closed_fallback_stays_closed_after_a_restart_without_a_checkpoint() {
        let (disk, dir) = (Arc::new(SimDisk::new()), Path::new("/data"));
        disk.create_dir(dir).unwrap();
        let files = Files::open(disk, dir).unwrap();
        let open = |version, is_empty| Fallback::open(files.clone(), version, is_empty).unwrap();
        let stages = [open(6, true), open(6, false), open(7, false)].map(|found| found.stage());
        assert_eq!(stages, [Stage::Unknown, Stage::Open, Stage::Closed]);

        let fallback = open(6, false);
        fallback.advance(Stage::Closed).await;
        fallback.advance(Stage::Open).await;
        assert_eq!([fallback.stage(), open(6, false).stage()], [Stage::Closed; 2]);
    }
}
