//! The log positions that a member keeps for standbys, in `raft/link_holds.json`.
//!
//! Positions only rise, so an outdated file keeps too much and never too little. A new hold is durable before it is confirmed.
//!
//! A standby that is silent for too long, or cannot continue from this log, is *lost*. Nothing is kept for it, but it stays listed until
//! it recovers, a new seed replaces it, or an operator removes it. Silence counts only while this
//! node runs, because no standby can report to a node that is down.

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
/// How often the silence of a standby is saved. A restart forgets at most this much of it.
const SAVE_SILENCE_EVERY: Duration = Duration::from_mins(1);
/// Standbys per source, and the bytes of a name.
const HOLDS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
/// A standby that runs reports more often than this.
const REPORTING_MAX: Duration = Duration::from_secs(3);

/// One standby's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hold {
    /// The standby's name.
    pub name: String,
    /// The last entry that it has committed. That entry is kept too, to verify the position.
    pub after: u64,
    seen_ms: i64,
    /// This node's downtime since `seen_ms`, including changes of its clock between two runs.
    #[serde(default)]
    down_ms: i64,
    /// When the file was written. Only the file has it, and that of an earlier release does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    saved_ms: Option<i64>,
    /// When it first reported.
    #[serde(default)]
    since_ms: i64,
    /// Whether it reported a position from which this log cannot continue.
    #[serde(default)]
    is_broken: bool,
    /// Whether the log may be purged beyond `after`. Otherwise a position before the purge point is only an outdated one.
    #[serde(default)]
    is_released: bool,
}

impl Hold {
    /// Whether the log is kept for this standby.
    pub fn is_held(&self) -> bool {
        !self.is_broken && !self.is_released
    }

    /// `Some` if the standby cannot continue from a log that is purged up to `purged`: how many entries that it needs are gone.
    pub fn missing(&self, purged: u64) -> Option<u64> {
        let missing = purged.saturating_sub(self.after);
        (self.is_broken || self.is_released && missing > 0).then_some(missing)
    }

    /// Counts the time since the file was written as downtime.
    fn resume(&mut self, now_ms: i64) {
        let stopped_ms = self.saved_ms.take().or(self.is_held().then_some(self.seen_ms));
        let down_ms = now_ms.saturating_sub(stopped_ms.unwrap_or(now_ms));
        self.down_ms = self.down_ms.saturating_add(down_ms);
    }

    /// Whether this is the new seed of the standby `other`. One without `QUEEN_LINK_NAME` is named after its ID.
    fn replaces(&self, id: u32, (other_id, other): (u32, &Self)) -> bool {
        let is_unnamed = |id: u32, hold: &Self| hold.name.ends_with(&format!("-{id:08x}"));
        self.since_ms >= other.seen_ms
            && (self.name == other.name || is_unnamed(id, self) && is_unnamed(other_id, other))
    }
}

#[derive(Default)]
struct Table {
    holds: BTreeMap<u32, Hold>,
    is_dirty: bool,
    /// Whether the file must be written before the next purge.
    is_urgent: bool,
    /// The longest silence, and the disk usage at which nothing is held. `None`, before the node has set them, holds everything.
    limits: Option<(Duration, u32)>,
}

/// The holds of one member, by link ID.
pub struct Holds {
    pub(super) files: Files,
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
        let mut holds: BTreeMap<u32, Hold> = holds.unwrap_or_default();
        for hold in holds.values_mut() {
            hold.resume(now_ms);
        }
        Self {
            files,
            table: Mutex::new(Table { holds, ..Table::default() }),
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

    /// The part of a standby's silence during which this node was running.
    fn missed(&self, hold: &Hold) -> Duration {
        let ms = self.now_ms().saturating_sub(hold.seen_ms).saturating_sub(hold.down_ms);
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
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
        self.record(id, name, after, false).await
    }

    /// Records a position from which this log cannot continue.
    ///
    /// # Errors
    /// As [`Holds::report`].
    pub async fn report_broken(&self, id: u32, name: &str, after: u64) -> Result<(), String> {
        self.record(id, name, after, true).await
    }

    async fn record(&self, id: u32, name: &str, after: u64, is_broken: bool) -> Result<(), String> {
        let is_news = {
            let mut table = self.table.lock();
            let before = table.holds.get(&id).cloned();
            // Every node of a standby reports, also one that lags behind the others. It must not end their hold while they are cut off.
            let is_lagging = |hold: &Hold| {
                after < hold.after && (hold.is_held() || self.idle(hold) < REPORTING_MAX)
            };
            if is_broken && before.as_ref().is_some_and(is_lagging) {
                return Ok(());
            }
            if before.is_none() && table.holds.len() >= HOLDS_MAX {
                let lost = table.holds.iter().filter(|(_, hold)| self.is_lost(&table, hold));
                let Some((&oldest, _)) = lost.min_by_key(|(_, hold)| hold.seen_ms) else {
                    return Err(format!(
                        "the source already holds its log for {HOLDS_MAX} standbys"
                    ));
                };
                table.holds.remove(&oldest);
            }
            let name = name.get(..name.floor_char_boundary(NAME_BYTES_MAX)).unwrap_or_default();
            let sound = before.as_ref().filter(|hold| !hold.is_broken && !is_broken);
            let hold = Hold {
                name: name.to_owned(),
                after: after.max(sound.map_or(0, |hold| hold.after)),
                seen_ms: self.now_ms(),
                down_ms: 0,
                saved_ms: None,
                since_ms: before.as_ref().map_or_else(|| self.now_ms(), |hold| hold.since_ms),
                is_broken,
                is_released: !self.are_honoured(),
            };
            let is_replaced = |(other_id, other): &(&u32, &Hold)| {
                **other_id != id
                    && self.is_lost(&table, other)
                    && self.idle(other) > REPORTING_MAX
                    && hold.replaces(id, (**other_id, other))
            };
            if let Some((&replaced, _)) = table.holds.iter().find(is_replaced) {
                table.holds.remove(&replaced);
            }
            table.holds.insert(id, hold);
            table.is_dirty = true;
            before.is_none_or(|hold| hold.is_broken != is_broken)
        };
        if is_news { self.save(Duration::ZERO).await } else { Ok(()) }
    }

    fn is_lost(&self, table: &Table, hold: &Hold) -> bool {
        hold.is_broken
            || table.limits.is_some_and(|(silence_max, _)| self.missed(hold) > silence_max)
    }

    /// The ID of every standby, also of a lost one.
    pub fn ids(&self) -> Vec<u32> {
        self.table.lock().holds.keys().copied().collect()
    }

    /// The record of one standby.
    pub fn get(&self, id: u32) -> Option<Hold> {
        self.table.lock().holds.get(&id).cloned()
    }

    /// The time since a standby's last report.
    pub fn silence(&self, id: u32) -> Option<Duration> {
        self.table.lock().holds.get(&id).map(|hold| self.idle(hold))
    }

    /// Removes the standbys with this name. Returns whether there was one.
    pub fn forget(&self, name: &str) -> bool {
        let mut table = self.table.lock();
        let count = table.holds.len();
        table.holds.retain(|_, hold| hold.name != name);
        let is_removed = table.holds.len() < count;
        (table.is_dirty, table.is_urgent) =
            (table.is_dirty || is_removed, table.is_urgent || is_removed);
        is_removed
    }

    /// Makes every change so far durable.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn flush(&self) -> Result<(), String> {
        self.save(Duration::ZERO).await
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

    /// Whether holds are in effect at this disk usage.
    pub(super) fn apply_at(&self, used_percent: u32) -> bool {
        self.table.lock().limits.is_none_or(|(_, percent)| percent >= 100 || used_percent < percent)
    }

    /// Releases holds, and returns the last entry that may be purged.
    pub(crate) async fn floor(&self, used_percent: u32) -> u64 {
        let (floor, interval) = {
            let table = &mut *self.table.lock();
            let (silence_max, percent) = table.limits.unwrap_or((Duration::MAX, 100));
            let is_wanted = |hold: &Hold| !hold.is_broken && self.missed(hold) <= silence_max;
            let is_full = percent < 100 && used_percent >= percent;
            let is_short = is_full && table.holds.values().any(is_wanted);
            if !self.is_disk_short.swap(is_short, Ordering::Relaxed) && is_short {
                tracing::warn!(
                    used_percent,
                    "the log is no longer held for a standby, because the disk has reached QUEEN_LINK_HOLD_DISK_PCT"
                );
            }
            for hold in table.holds.values_mut().filter(|hold| hold.is_held()) {
                let is_silent = !is_wanted(hold);
                if is_silent {
                    tracing::warn!(
                        standby = hold.name,
                        "the log is no longer held for a standby, which was silent for QUEEN_LINK_HOLD_S"
                    );
                }
                hold.is_released = is_silent || is_short;
                table.is_urgent |= hold.is_released;
            }
            table.is_dirty |= table.is_urgent;
            let wanted = table.holds.values().filter(|hold| is_wanted(hold) && !is_short);
            let floor = wanted.map(|hold| hold.after.saturating_sub(1)).min().unwrap_or(u64::MAX);
            (floor, if std::mem::take(&mut table.is_urgent) { Duration::ZERO } else { SAVE_EVERY })
        };
        if let Err(error) = self.save(interval).await {
            tracing::warn!("{error}");
        }
        floor
    }

    async fn save(&self, interval: Duration) -> Result<(), String> {
        let mut saved = self.saved.lock().await;
        let mut holds = {
            let mut table = self.table.lock();
            table.is_dirty |= saved.elapsed() >= SAVE_SILENCE_EVERY
                && table.holds.values().any(|hold| !self.is_lost(&table, hold));
            if saved.elapsed() < interval || !std::mem::take(&mut table.is_dirty) {
                return Ok(());
            }
            table.holds.clone()
        };
        for hold in holds.values_mut() {
            hold.saved_ms = Some(self.now_ms());
        }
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
        tokio::time::advance(Duration::from_secs(110)).await;
        assert_eq!(first.floor(0).await, 9);
        tokio::time::advance(Duration::from_mins(1)).await;
        assert_eq!(first.floor(0).await, 9);
        // Two hours of downtime do not count, but the 170 s before them do.
        let holds = load(7_370_000);
        assert_eq!(holds.floor(99).await, 9);
        holds.set_limits(Duration::from_mins(3), 80);
        assert_eq!((holds.floor(80).await, holds.are_honoured()), (u64::MAX, false));
        assert_eq!((holds.floor(79).await, holds.are_honoured()), (9, true));
        tokio::time::advance(Duration::from_secs(11)).await;
        assert_eq!(holds.floor(0).await, u64::MAX);
        let hold = load(0).get(1).unwrap();
        assert_eq!((hold.is_held(), hold.missing(10), hold.missing(14)), (false, None, Some(4)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_standby_is_listed_until_it_is_replaced_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let holds = Holds::load(Files::open(Arc::new(queen_io::RealDisk), dir.path()).unwrap(), 0);
        holds.report(1, "dr", 10).await.unwrap();
        holds.report_broken(1, "dr", 2).await.unwrap();
        assert_eq!(holds.get(1).unwrap().missing(5), None, "that was a node that lags");
        tokio::time::advance(2 * REPORTING_MAX).await;
        holds.report_broken(1, "dr", 2).await.unwrap();
        assert_eq!(holds.floor(0).await, 9, "the other nodes may only be cut off");
        holds.report_broken(1, "dr", 10).await.unwrap();
        holds.report_broken(2, "standby-00000002", 3).await.unwrap();
        assert_eq!((holds.floor(0).await, holds.get(1).unwrap().missing(15)), (u64::MAX, Some(5)));
        tokio::time::advance(2 * REPORTING_MAX).await;
        holds.report(3, "other", 20).await.unwrap();
        assert_eq!(holds.ids(), [1, 2, 3]);
        holds.report(4, "dr", 20).await.unwrap();
        holds.report(5, "standby-00000005", 20).await.unwrap();
        assert!(holds.forget("other") && !holds.forget("other"));
        assert_eq!(holds.ids(), [4, 5]);
    }
}
