//! The disk gate: what would fill the volume is refused while it is nearly full, and what empties it goes on.
//!
//! ```text
//!   open --used >= high--> closed --used < low--> open
//! ```
//!
//! What has changed and is not in the store yet counts as used, twice: the next checkpoint writes it, and the store once more when it
//! merges.
//!
//! The ballast is room that the node keeps for itself: when a volume was filled to the last byte, by whomever, giving it up
//! lets the node start, checkpoint and reclaim. It is taken back once the gate is open.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use metrics::Gauge;
use parking_lot::{Mutex, RwLock};
use queen_api::usage::Volume;
use queen_io::{Disk, OpenMode, Space};
use queen_state::State;

/// The ballast's file below the data directory.
const BALLAST: &str = "ballast";
/// Room that the ballast keeps, and the share of a small volume that it takes at most.
const BALLAST_BYTES: u64 = 64 << 20;
const BALLAST_SHARE: u64 = 100;

/// With more than that left, what is owed to the store is no question.
const PLENTY_BYTES: u64 = 1 << 30;
/// What any checkpoint may write: roots, sums, lists of free pages.
const POINT_BYTES_MIN: u64 = 2 << 20;
/// What a merge may write at once beside that.
pub(crate) const MERGE_BYTES: u64 = 8 << 20;

/// Space that a burst of pushes between two checks must leave, so that a delete can still be checkpointed. It is at most half
/// of the space above the high mark.
const RESERVE_BYTES: u64 = 16 << 20;

/// When the gate closes and opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceLimits {
    /// Percent of the volume in use at which it closes.
    pub high_percent: u32,
    /// Percent below which it opens again; at most `high_percent`.
    pub low_percent: u32,
    /// How often the volume is looked at.
    pub every: Duration,
}

impl Default for SpaceLimits {
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, every: Duration::from_millis(100) }
    }
}

/// Whether writes that grow storage are taken.
pub(crate) struct DiskGate {
    is_closed: AtomicBool,
    /// Bytes that may be written until the next look.
    room: AtomicU64,
    limits: SpaceLimits,
    shown: Gauge,
    used: Gauge,
    measured: Mutex<Measured>,
}

/// The last measurement, and the bytes in use once a minute for a day.
type Measured = (Option<Space>, VecDeque<(Instant, u64)>);

impl DiskGate {
    /// A gate that is open; shows whether it is closed, and how much of the volume is used.
    pub(crate) fn new(limits: SpaceLimits, (shown, used): (Gauge, Gauge)) -> Self {
        shown.set(0.0);
        let room = AtomicU64::new(u64::MAX);
        Self {
            is_closed: AtomicBool::new(false),
            room,
            limits,
            shown,
            used,
            measured: Mutex::default(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Takes room for a write that makes storage grow by so many bytes; false when there is none.
    pub(crate) fn takes(&self, bytes: u64) -> bool {
        let take = |room: u64| room.checked_sub(bytes);
        !self.is_closed()
            && self.room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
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

    fn record(&self, space: Space) {
        const MINUTES: usize = 24 * 60;
        let (last, history) = &mut *self.measured.lock();
        *last = Some(space);
        if history.back().is_none_or(|(at, _)| at.elapsed() >= Duration::from_mins(1)) {
            history.push_back((Instant::now(), space.used));
            history.drain(..history.len().saturating_sub(MINUTES));
        }
    }

    /// Looks at the volume, of which `owed` bytes more are to be written to the store.
    fn look(&self, space: Space, owed: u64) {
        self.used.set(f64::from(space.used_percent()) / 100.0);
        let owed = owed.saturating_mul(2).min(space.available);
        let above_high = 100 - u64::from(self.limits.high_percent.min(100));
        let headroom = space.used.saturating_add(space.available) / 100 * above_high;
        let reserve = RESERVE_BYTES.min(headroom / 2);
        self.room.store((space.available - owed).saturating_sub(reserve), Ordering::Relaxed);
        // What is owed counts in whole percents: a few bytes of it close nothing.
        let all = u128::from(space.used) + u128::from(space.available);
        let promised = (u128::from(space.used) + u128::from(owed)) * 100 / all.max(1);
        let percent = space.used_percent().max(u32::try_from(promised).unwrap_or(100));
        let SpaceLimits { high_percent, low_percent, .. } = self.limits;
        if !self.is_closed() && percent >= high_percent {
            tracing::warn!(
                files_percent = space.files_percent,
                full = true,
                "raft storage pressure changed: the disk is {percent}% full, including pending checkpoint data: \
                 pushes are refused (507) until usage is below {low_percent}%; acks, pops and deletes still work"
            );
            self.set(true);
        } else if self.is_closed() && percent < low_percent {
            tracing::warn!(
                full = false,
                "raft storage pressure changed: the disk is {percent}% full: pushes are accepted again"
            );
            self.set(false);
        }
    }

    fn set(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::Relaxed);
        self.shown.set(f64::from(u8::from(is_closed)));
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

/// Bytes that the next checkpoint writes. Where there is plenty of room nobody has to know.
fn owed(state: &RwLock<State>, space: Space) -> u64 {
    if space.available > PLENTY_BYTES { 0 } else { state.read().dirty_bytes() }
}

/// Whether the volume has room for a checkpoint and so many bytes more.
pub(crate) fn room_for_point(
    state: &RwLock<State>,
    (disk, dir): (&dyn Disk, &Path),
    more: u64,
) -> Result<(), NoRoom> {
    let Ok(Some(space)) = disk.space(dir) else { return Ok(()) };
    let wanted = owed(state, space).saturating_mul(2).saturating_add(POINT_BYTES_MIN + more);
    if space.available >= wanted { Ok(()) } else { Err(NoRoom { wanted, left: space.available }) }
}

/// Whether the volume has room for a copy of so many bytes that does not close the gate.
pub(crate) fn room_for_copy(
    gate: &DiskGate,
    (disk, dir): (&dyn Disk, &Path),
    bytes: u64,
) -> Result<(), NoRoom> {
    let Ok(Some(space)) = disk.space(dir) else { return Ok(()) };
    let kept_percent = 100 - u64::from(gate.limits.high_percent.min(100));
    let kept = space.used.saturating_add(space.available) / 100 * kept_percent;
    let wanted = bytes.saturating_add(kept);
    if space.available >= wanted { Ok(()) } else { Err(NoRoom { wanted, left: space.available }) }
}

/// Something is larger than the room on the volume, bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} MiB are needed on the data directory's volume, {} MiB are left", .wanted >> 20, .left >> 20)]
pub struct NoRoom {
    /// What it takes.
    pub wanted: u64,
    /// What there is.
    pub left: u64,
}

/// Looks at the volume until the sender of `stopped` says so or is gone.
pub(crate) fn run(
    state: &RwLock<State>,
    gate: &DiskGate,
    disk: &dyn Disk,
    (dir, has_ballast): (&Path, bool),
    stopped: &Receiver<()>,
) {
    let ballast = Ballast::of(dir);
    let (mut complained, mut is_settled) = (false, false);
    let mut is_taken = !has_ballast;
    loop {
        match disk.space(dir) {
            Ok(None) => return,
            Ok(Some(space)) => {
                gate.look(space, owed(state, space));
                if !is_taken && !gate.is_closed() {
                    // Once: a volume that cannot keep room does without, and the gate works all the same.
                    is_taken = true;
                    if let Err(error) = ballast.take(disk, space) {
                        tracing::warn!("cannot reserve space for the ballast file: {error}");
                    }
                }
                // The ballast is no growth.
                if std::mem::replace(&mut is_settled, true) {
                    gate.record(space);
                }
                complained = false;
            }
            Err(error) => {
                if !std::mem::replace(&mut complained, true) {
                    tracing::warn!("cannot determine disk usage: {error}");
                }
            }
        }
        match stopped.recv_timeout(gate.limits.every) {
            Err(RecvTimeoutError::Timeout) => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_io::SimDisk;

    use super::*;

    #[test]
    fn the_gate_closes_high_and_opens_low() {
        let gate = DiskGate::new(SpaceLimits::default(), (Gauge::noop(), Gauge::noop()));
        for (used, is_closed) in
            [(84, false), (85, true), (84, true), (80, true), (79, false), (84, false), (100, true)]
        {
            gate.look(Space { used, available: 100 - used, files_percent: 0 }, 0);
            assert_eq!(gate.is_closed(), is_closed, "{used}");
        }
    }

    #[test]
    fn what_the_store_is_owed_and_missing_files_close_it_too() {
        let gate = DiskGate::new(SpaceLimits::default(), (Gauge::noop(), Gauge::noop()));
        let mut space = Space { used: 60, available: 40, files_percent: 0 };
        for (owed, is_closed) in [(12, false), (13, true), (10, true), (9, false), (1000, true)] {
            gate.look(space, owed);
            assert_eq!(gate.is_closed(), is_closed, "{owed}");
        }
        gate.look(space, 0);
        // 7 of the 40 are the reserve.
        assert!(gate.takes(30) && !gate.takes(4) && gate.takes(3) && !gate.takes(1));
        space.files_percent = 85;
        gate.look(space, 0);
        assert!(gate.is_closed() && !gate.takes(0));
    }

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
