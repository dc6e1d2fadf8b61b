//! The disk gate: what would fill the volume is refused while it is nearly full, and what empties it goes on.
//!
//! ```text
//!   open --used >= high--> closed --used < low--> open
//! ```
//!
//! The volume's [`Account`] decides, for all Raft groups. Each group measures the volume, tells the
//! account what its next checkpoint needs, and shows the result in its own metrics and log.
//!
//! The ballast is room that the node keeps for itself: when a volume was filled to the last byte, by whomever, giving it up
//! lets the node start, checkpoint and reclaim. It is taken back once the gate is open.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Duration;

use metrics::Gauge;
use parking_lot::{Mutex, RwLock};
use queen_api::usage::Volume;
use queen_io::{Disk, OpenMode, Space};
use queen_members::{Allowance, DiskSpace};
use queen_space::{Account, CheckpointReserve, Marks, Purpose, Usage};
use queen_state::State;
use tokio::time::Instant;

use crate::jobs::{IDLE_LOOK, Idleness, Job};
use crate::options::NodeOptions;
use crate::shared::Progress;

/// The ballast's file below the data directory.
const BALLAST: &str = "ballast";
/// Room that the ballast keeps, and the share of a small volume that it takes at most.
const BALLAST_BYTES: u64 = 64 << 20;
const BALLAST_SHARE: u64 = 100;

/// With more than that left, what is owed to the store is no question.
const PLENTY_BYTES: u64 = 1 << 30;
/// What a checkpoint may write besides its rows: copied pages, roots, sums, lists of free pages.
const POINT_BYTES_MAX: u64 = 2 << 20;
/// What a transaction may add to a store of any size: roots, sums and lists of free pages.
const TRANSACTION_BYTES: u64 = 192 << 10;
/// What a merge may write at once.
const MERGE_BYTES_MAX: u64 = 8 << 20;

/// A log file takes at most this share of the volume, so that there is room to copy it.
const SEGMENT_DIVISOR: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The same for the zeros ahead of one log's end.
const PREALLOC_DIVISOR: u64 = 512;

/// When the gate closes and opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceLimits {
    /// Percent of the volume in use at which it closes.
    pub high_percent: u32,
    /// Percent below which it opens again; at most `high_percent`.
    pub low_percent: u32,
    /// How often the volume is looked at. An idle node waits up to ten times as long.
    pub every: Duration,
}

impl Default for SpaceLimits {
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, every: Duration::from_millis(100) }
    }
}

impl SpaceLimits {
    pub(crate) fn marks(&self) -> Marks {
        Marks::new(self.high_percent, self.low_percent)
    }
}

/// The options with log files and preallocation that suit the volume. From 2 GiB on, the defaults do.
pub(crate) fn fit_to_volume(options: &NodeOptions, account: &Account) -> NodeOptions {
    let mut options = options.clone();
    let Some(space) = account.settled() else { return options };
    let size = space.used.saturating_add(space.available);
    let segment_bytes = (size / SEGMENT_DIVISOR).max(SEGMENT_BYTES_MIN);
    if segment_bytes < options.qlog.segment_bytes {
        tracing::info!(segment_bytes, "log files are limited to 1/32 of the volume");
        options.qlog.segment_bytes = segment_bytes;
    }
    options.reclaim.segment_bytes = options.reclaim.segment_bytes.min(segment_bytes);
    let prealloc_kb = u32::try_from((size / PREALLOC_DIVISOR) >> 10).unwrap_or(u32::MAX);
    options.qlog.prealloc_kb = options.qlog.prealloc_kb.min(prealloc_kb);
    options
}

/// One group's view of the volume: whether writes that grow storage are taken.
pub(crate) struct DiskGate {
    pub(crate) account: Account,
    limits: SpaceLimits,
    shown: Gauge,
    used: Gauge,
    measured: Mutex<Measured>,
    report: Mutex<Option<DiskSpace>>,
}

/// The last measurement, and the bytes in use once a minute for a day.
type Measured = (Option<Space>, VecDeque<(Instant, u64)>);

impl DiskGate {
    /// Shows whether the gate is closed, and how much of the volume is used.
    pub(crate) fn new(
        account: Account,
        limits: SpaceLimits,
        (shown, used): (Gauge, Gauge),
    ) -> Self {
        shown.set(0.0);
        Self { account, limits, shown, used, measured: Mutex::default(), report: Mutex::default() }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.account.is_full()
    }

    pub(crate) fn volume(&self) -> Option<Volume> {
        let (space, history) = &*self.measured.lock();
        let (space, (since, used_then)) = ((*space)?, history.front()?);
        let mut volume = Volume::default();
        (volume.used_bytes, volume.size_bytes) =
            (space.used, space.used.saturating_add(space.available));
        volume.limit_bytes = volume.size_bytes / 100 * u64::from(self.limits.high_percent.min(100));
        (volume.grown_bytes, volume.observed) =
            (space.used.wrapping_sub(*used_then).cast_signed(), since.elapsed());
        volume.is_full = self.is_closed();
        Some(volume)
    }

    /// The last measurement, for the other members.
    pub(crate) fn report(&self) -> Option<DiskSpace> {
        *self.report.lock()
    }

    fn set_report(&self, usage: Usage, applied: u64) {
        *self.report.lock() = Some(DiskSpace {
            index: applied,
            used_percent: usage.percent,
            free_bytes: usage.space.available,
            push_bytes: usage.push_bytes,
            is_full: self.is_closed(),
            is_nearly_full: usage.percent >= self.limits.low_percent,
            allowance: Allowance {
                below_limit_bytes: usage.below_limit_bytes,
                letter_bytes: usage.letter_bytes,
                commit_bytes: usage.commit_bytes,
            },
        });
    }

    fn record(&self, space: Space) {
        const MINUTES: usize = 24 * 60;
        let (last, history) = &mut *self.measured.lock();
        *last = Some(space);
        if history.back().is_none_or(|(at, _)| at.elapsed() >= Duration::from_mins(1)) {
            history.push_back((Instant::now(), space.used));
            history.drain(..history.len().saturating_sub(MINUTES));
        }
    }

    /// Shows a measurement, and returns whether the gate is closed.
    fn show(&self, usage: Usage, was_closed: bool) -> bool {
        let Usage { space, percent, .. } = usage;
        let is_closed = self.is_closed();
        self.used.set(f64::from(space.used_percent()) / 100.0);
        self.shown.set(f64::from(u8::from(is_closed)));
        let low_percent = self.limits.low_percent;
        if is_closed && !was_closed {
            tracing::warn!(
                files_percent = space.files_percent,
                full = true,
                "raft storage pressure changed: the disk is {percent}% full, including pending checkpoint data: \
                 pushes are refused (507) until usage is below {low_percent}%; acks, pops and deletes still work"
            );
        } else if was_closed && !is_closed {
            tracing::warn!(
                full = false,
                "raft storage pressure changed: the disk is {percent}% full: pushes are accepted again"
            );
        }
        is_closed
    }
}

/// The file that keeps room.
pub(crate) struct Ballast {
    path: PathBuf,
}

impl Ballast {
    pub(crate) fn of(dir: &Path) -> Self {
        Self { path: dir.join(BALLAST) }
    }

    /// Gives the room up when the volume has less than that left. What fails is said: the node starts if it can without.
    pub(crate) fn give_up_if_full(&self, disk: &dyn Disk) {
        let Some(dir) = self.path.parent() else { return };
        match disk.space(dir) {
            Ok(Some(space)) if space.available < wanted(space) => {}
            // What is wrong with the directory is told by those who need it.
            Ok(_) | Err(_) => return,
        }
        match disk.remove_file(&self.path).and_then(|()| disk.sync_dir(dir)) {
            Ok(()) => tracing::warn!("the disk is full: releasing the ballast file to start"),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => tracing::warn!("cannot release the ballast file: {error}"),
        }
    }

    /// Takes the room unless it has it.
    fn take(&self, disk: &dyn Disk, space: Space) -> std::io::Result<()> {
        let bytes = wanted(space);
        if disk.exists(&self.path)? {
            if disk.open(&self.path, OpenMode::Read)?.len()? >= bytes {
                return Ok(());
            }
            // A process that ended while it made it, or a copy that left it out, keeps no room.
            disk.remove_file(&self.path)?;
        }
        let file = disk.open(&self.path, OpenMode::CreateNew)?;
        let taken = file.reserve(bytes).and_then(|()| file.sync_data());
        drop(file);
        if taken.is_err() {
            // Less than all of it is not worth its name.
            disk.remove_file(&self.path)?;
        }
        taken
    }
}

/// Room that the ballast keeps on a volume like this.
fn wanted(space: Space) -> u64 {
    BALLAST_BYTES.min(space.used.saturating_add(space.available) / BALLAST_SHARE)
}

/// What the changed rows take in the store: the next checkpoint writes them, and a merge once more.
/// Where there is plenty of room nobody has to know.
pub(crate) fn pending_row_bytes(state: &RwLock<State>, account: &Account) -> u64 {
    let is_scarce = account.settled().is_some_and(|space| space.available <= PLENTY_BYTES);
    if is_scarce { state.read().dirty_bytes().saturating_mul(2) } else { 0 }
}

/// What a checkpoint may write besides its rows. `store_bytes` is 0 if the store does not tell.
pub(crate) fn point_overhead_bytes(store_bytes: u64) -> u64 {
    if store_bytes == 0 {
        return POINT_BYTES_MAX;
    }
    // The store copies many pages only where they fit. A sixteenth is ample for its durable point.
    POINT_BYTES_MAX.min(TRANSACTION_BYTES + store_bytes / 16)
}

/// What one transaction of a merge may write. The store takes at most a quarter of the free space.
pub(crate) fn merge_bytes(account: &Account) -> u64 {
    let available = account.settled().map_or(u64::MAX, |space| space.available);
    MERGE_BYTES_MAX.min(available / 4 + TRANSACTION_BYTES)
}

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) gate: Arc<DiskGate>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) disk: Arc<dyn Disk>,
}

/// Measures the volume, and reserves the space of the next checkpoint.
pub(crate) struct SpaceWatch {
    handles: Handles,
    reserve: CheckpointReserve,
    /// `None` once it was taken, or if another group keeps it.
    ballast: Option<Ballast>,
    has_complained: bool,
    has_measured: bool,
    idleness: Idleness,
    is_closed: bool,
}

impl SpaceWatch {
    pub(crate) fn new(handles: Handles, ballast: Option<Ballast>) -> Self {
        let reserve = handles.gate.account.reserve_for_checkpoints();
        // Without a report, the first requests would have no limit. The first step logs an error.
        if let Ok(Some(usage)) = handles.gate.account.measure() {
            handles.gate.set_report(usage, handles.state.read().applied().0);
        }
        Self {
            handles,
            reserve,
            ballast,
            has_complained: false,
            has_measured: false,
            idleness: Idleness::default(),
            is_closed: false,
        }
    }

    fn measured(&mut self, usage: Usage, applied: u64) {
        let Handles { gate, disk, .. } = &self.handles;
        gate.set_report(usage, applied);
        self.is_closed = gate.show(usage, self.is_closed);
        if self.ballast.is_some()
            && !self.is_closed
            && let Ok(_claim) = gate.account.claim(Purpose::Lasting, wanted(usage.space))
            // It is tried once: the gate also works on a volume that cannot reserve space.
            && let Some(Err(error)) = self.ballast.take().map(|it| it.take(&**disk, usage.space))
        {
            tracing::warn!("cannot reserve space for the ballast file: {error}");
        }
        // The first measurement is left out, so that the ballast does not count as growth.
        if std::mem::replace(&mut self.has_measured, true) {
            gate.record(usage.space);
        }
        self.has_complained = false;
    }
}

impl Job for SpaceWatch {
    fn step(&mut self, _: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        let Handles { state, gate, progress, .. } = &self.handles;
        let overhead = point_overhead_bytes(progress.store_bytes.load(Ordering::Relaxed));
        // First, so that the pending rows include those of this entry.
        let applied = progress.applied.load(Ordering::Acquire);
        self.reserve.set(pending_row_bytes(state, &gate.account), overhead);
        match gate.account.measure() {
            // A volume without a known size needs no watch.
            Ok(usage) => self.measured(usage?, applied),
            Err(error) => {
                if !std::mem::replace(&mut self.has_complained, true) {
                    tracing::warn!("cannot determine disk usage: {error}");
                }
            }
        }
        let every = self.handles.gate.limits.every;
        let is_idle = !self.is_closed && self.idleness.is_idle(&self.handles.progress.activity, cx);
        Some(if is_idle { (10 * every).min(IDLE_LOOK).max(every) } else { every })
    }
}

#[cfg(test)]
mod tests {
    use queen_io::SimDisk;

    use super::*;

    #[test]
    fn the_ballast_is_kept_and_given_up() {
        let (disk, dir) = (SimDisk::new(), Path::new("/"));
        let ballast = Ballast::of(dir);
        // A volume of one gigabyte.
        let space = |available| Space { used: (1 << 30) - available, available, files_percent: 0 };
        disk.set_space(space(1 << 29));
        ballast.take(&disk, space(1 << 29)).unwrap();
        let file = disk.open(&dir.join(BALLAST), OpenMode::Read).unwrap();
        assert_eq!(file.len().unwrap(), (1 << 30) / BALLAST_SHARE);
        ballast.give_up_if_full(&disk);
        assert!(disk.exists(&dir.join(BALLAST)).unwrap());
        disk.set_space(space(4096));
        ballast.give_up_if_full(&disk);
        assert!(!disk.exists(&dir.join(BALLAST)).unwrap());
        // There is nothing left to give.
        ballast.give_up_if_full(&disk);
    }
}
