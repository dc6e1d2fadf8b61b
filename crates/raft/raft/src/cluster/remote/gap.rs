//! What a standby's member knows about entries that its source has purged, in `raft/link_gap.json`.
//!
//! A halted standby cannot add this to its log, which must stay a prefix of the source's.

use std::io;

use serde::{Deserialize, Serialize};

use super::Remote;
use crate::cluster::runtime::blocking;

const FILE: &str = "link_gap.json";

/// Entries that a standby needs and its source no longer has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// The last source entry that the standby has.
    pub after: u64,
    /// How many of the following entries are purged.
    pub missing: u64,
    /// The last entry that the source had applied.
    pub source_applied: u64,
    /// The time of that entry, in microseconds since the epoch.
    pub source_now_us: i64,
}

impl Remote {
    /// The gap that was saved last.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn saved_gap(&self) -> io::Result<Option<Gap>> {
        Ok(self.holds.files.read::<Option<Gap>>(FILE).map_err(io::Error::other)?.flatten())
    }

    /// Saves the gap, or that there is none.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn save_gap(&self, gap: Option<Gap>) -> io::Result<()> {
        let files = self.holds.files.clone();
        blocking(move || files.replace(FILE, &gap).map_err(io::Error::other)).await.flatten()
    }
}
