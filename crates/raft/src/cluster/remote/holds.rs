//! The log positions that a member keeps for standbys, in `raft/link_holds.json`.
//!
//! Positions only rise, so an outdated file keeps too much and never too little. A new hold is durable before it is confirmed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster::files::Files;
use crate::cluster::runtime::blocking;

const FILE: &str = "link_holds.json";
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// Standbys per source, and the bytes of a name.
const HOLDS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

/// One standby's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Hold {
    /// The standby's name.
    pub name: String,
    /// The last entry that it has committed. That entry is kept too, to verify the position.
    pub after: u64,
    seen_ms: i64,
}

#[derive(Default)]
struct Table {
    holds: BTreeMap<u32, Hold>,
    is_dirty: bool,
    /// The longest silence, and the disk usage at which nothing is held. `None`, before the node has set them, holds everything.
    limits: Option<(Duration, u32)>,
}

/// The holds of one member, by link ID.
pub struct Holds {
    files: Files,
    table: Mutex<Table>,
    /// When the file was last written. It is held while writing.
    saved: tokio::sync::Mutex<Instant>,
    started: (Instant, i64),
    is_disk_short: AtomicBool,
}

impl Holds {
    pub(crate) fn load(files: Files, now_ms: i64) -> Self {
        let holds = files.read(FILE).unwrap_or_else(|error| {
            tracing::warn!("the log is not held for a standby until it reports again: {error}");
            None
        });
        Self {
            files,
            table: Mutex::new(Table { holds: holds.unwrap_or_default(), ..Table::default() }),
            saved: Instant::now().into(),
            started: (Instant::now(), now_ms),
            is_disk_short: AtomicBool::new(false),
        }
    }

    fn now_ms(&self) -> i64 {
        let (instant, wall_ms) = self.started;
        wall_ms.saturating_add(i64::try_from(instant.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    fn idle(&self, hold: &Hold) -> Duration {
        Duration::from_millis(
            u64::try_from(self.now_ms().saturating_sub(hold.seen_ms)).unwrap_or(0),
        )
    }

    /// A hold ends after `silence_max` without a report. None applies from `disk_percent` on, unless that is 100.
    pub fn set_limits(&self, silence_max: Duration, disk_percent: u32) {
        self.table.lock().limits = Some((silence_max, disk_percent));
    }

    /// Records a standby's position.
    ///
    /// # Errors
    /// There are too many standbys, or the first report cannot be saved.
    pub async fn report(&self, id: u32, name: &str, after: u64) -> Result<(), String> {
        let is_new = {
            let mut table = self.table.lock();
            let before = table.holds.get(&id).map(|hold| hold.after);
            if before.is_none() && table.holds.len() >= HOLDS_MAX {
                return Err(format!("the source already holds its log for {HOLDS_MAX} standbys"));
            }
            let name = name.get(..name.floor_char_boundary(NAME_BYTES_MAX)).unwrap_or_default();
            let after = after.max(before.unwrap_or(0));
            table.holds.insert(id, Hold { name: name.to_owned(), after, seen_ms: self.now_ms() });
            table.is_dirty = true;
            before.is_none()
        };
        if is_new { self.save(Duration::ZERO).await } else { Ok(()) }
    }

    /// Whether there is a hold with this ID.
    pub fn has(&self, id: u32) -> bool {
        self.table.lock().holds.contains_key(&id)
    }

    /// Ends a hold.
    pub fn release(&self, id: u32) {
        let mut table = self.table.lock();
        table.is_dirty |= table.holds.remove(&id).is_some();
    }

    /// Every hold, with the time since its last report.
    pub fn list(&self) -> Vec<(Hold, Duration)> {
        self.table.lock().holds.values().map(|hold| (hold.clone(), self.idle(hold))).collect()
    }

    /// Whether the holds are in effect. They are not while the disk is too full.
    pub fn are_honoured(&self) -> bool {
        !self.is_disk_short.load(Ordering::Relaxed)
    }

    /// Expires holds, and returns the last entry that may be purged.
    pub(crate) async fn floor(&self, used_percent: u32) -> u64 {
        let floor = {
            let mut table = self.table.lock();
            let (silence_max, percent) = table.limits.unwrap_or((Duration::MAX, 100));
            let count = table.holds.len();
            table.holds.retain(|_, hold| {
                let is_kept = self.idle(hold) <= silence_max;
                if !is_kept {
                    tracing::warn!(standby = hold.name, "the log is no longer held for a standby, which was silent for QUEEN_LINK_HOLD_S");
                }
                is_kept
            });
            table.is_dirty |= table.holds.len() < count;
            let is_short = percent < 100 && used_percent >= percent && !table.holds.is_empty();
            if !self.is_disk_short.swap(is_short, Ordering::Relaxed) && is_short {
                tracing::warn!(
                    used_percent,
                    "the log is no longer held for a standby, because the disk has reached QUEEN_LINK_HOLD_DISK_PCT"
                );
            }
            let lowest = table.holds.values().map(|hold| hold.after.saturating_sub(1)).min();
            lowest.filter(|_| !is_short).unwrap_or(u64::MAX)
        };
        if let Err(error) = self.save(SAVE_EVERY).await {
            tracing::warn!("{error}");
        }
        floor
    }

    async fn save(&self, interval: Duration) -> Result<(), String> {
        let mut saved = self.saved.lock().await;
        let holds = {
            let mut table = self.table.lock();
            if saved.elapsed() < interval || !std::mem::take(&mut table.is_dirty) {
                return Ok(());
            }
            table.holds.clone()
        };
        *saved = Instant::now();
        let files = self.files.clone();
        let write = move || files.replace(FILE, &holds).map_err(std::io::Error::other);
        blocking(write).await.flatten().map_err(|error| {
            self.table.lock().is_dirty = true;
            format!("cannot save the standbys' positions: {error}")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_survives_a_restart_and_ends_by_silence_or_disk_usage() {
        let dir = tempfile::tempdir().unwrap();
        let load = |now_ms| {
            Holds::load(Files::open(Arc::new(queen_io::RealDisk), dir.path()).unwrap(), now_ms)
        };
        let first = load(0);
        first.report(1, "dr", 10).await.unwrap();
        first.report(1, "dr", 5).await.unwrap();
        assert_eq!(first.floor(0).await, 9);
        let holds = load(50_000);
        assert_eq!(holds.floor(99).await, 9);
        holds.set_limits(Duration::from_mins(1), 80);
        assert_eq!((holds.floor(80).await, holds.are_honoured()), (u64::MAX, false));
        assert_eq!((holds.floor(79).await, holds.are_honoured()), (9, true));
        tokio::time::advance(Duration::from_secs(11)).await;
        assert_eq!(holds.floor(0).await, u64::MAX);
        assert!(load(0).list().is_empty());
    }
}
