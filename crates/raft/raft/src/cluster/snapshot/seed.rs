//! Stages another cluster's snapshot in an empty directory, as the start of a standby with one voter.
//!
//! `raft/link.seed` is written before `snapshot.pending`, so a node that has the source's data always knows that it is a standby.
//! The next start loads the snapshot like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use queen_io::Disk;
use queen_raft_snapshot::{Download, TransferError};
use queen_record::ids::EntryIndex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::Head;
use super::swap::{Pending, STAGED};
use crate::cluster::files::{DIR, Files, FilesError, STATE, read_json};
use crate::cluster::types::{Member, Membership, StoredMembership, Vote, log_id, raft_index};

const FILE: &str = "link.seed";

/// `raft/link.seed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The standby's link ID.
    pub id: u32,
    /// The node that sent the snapshot.
    pub source: String,
    /// The snapshot's last entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

impl Seed {
    /// The seed of a data directory.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, FilesError> {
        read_json(disk, &dir.join(DIR).join(FILE))
    }

    /// Whether no node has started in this directory, and no snapshot waits in it.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_possible(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        let names = STAGED.into_iter().chain(["store", "qlog"]).map(|name| dir.join(name));
        for path in names.chain([dir.join(DIR).join(STATE)]) {
            if disk.exists(&path)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Unpacks and verifies the archive in `pieces`, and stages it for `node`.
    ///
    /// # Errors
    /// Nothing is staged, and the next attempt or start removes what was written.
    pub async fn stage(
        &self,
        (disk, dir): (Arc<dyn Disk>, &Path),
        (node, member): (u64, Member),
        pieces: mpsc::Receiver<Result<Bytes, String>>,
    ) -> io::Result<()> {
        let index = EntryIndex(self.index);
        let covers = raft_index(index).map(|at| log_id(self.term, at));
        let covers = covers.ok_or_else(|| io::Error::other("the source has no data yet"))?;
        let membership =
            Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member)]));
        let membership = StoredMembership::new(Some(covers), membership.map_err(io::Error::other)?);
        let head = Head { vote: Vote::new(self.term, node), covers, membership, bytes: 0 };
        let download = Download::new(disk.clone(), dir, index);
        let pending = Pending::of(&head, download.name());
        let dir = dir.to_owned();
        let seed = self.clone();
        let staged = download.seed(pieces, move || {
            let files = Files::open(disk, &dir)?;
            files.replace(FILE, &seed)?;
            Ok(files.write_pending(&pending)?)
        });
        staged.await.map_err(|error| match error {
            TransferError::Unreadable(reason) | TransferError::Invalid(reason) => {
                io::Error::other(reason)
            }
            other => io::Error::other(other),
        })
    }
}
