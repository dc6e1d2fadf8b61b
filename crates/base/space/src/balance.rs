//! The rules of the account: what a volume in a given state has room for. No I/O.

use std::fmt;

use queen_io::Space;

/// The most that pushes leave free. A burst between two measurements must not use up the space
/// that a delete needs to be checkpointed.
const PUSH_RESERVE_BYTES_MAX: u64 = 16 << 20;
/// The space that is kept for acks, and its largest share of a small volume.
const ACK_BYTES_MAX: u64 = 16 << 20;
const ACK_DIVISOR: u64 = 64;
/// Acks go on while a copy is written, so it leaves them this share of its own size as well.
const COPY_MARGIN_DIVISOR: u64 = 8;
/// Copies that together take at most this share of the volume need not take turns. Each turn waits
/// for a checkpoint, which would take hours with thousands of small logs.
const SMALL_COPIES_DIVISOR: u64 = 64;
/// Consumers may use this share of the space above the disk limit: the *allowance*.
const ALLOWANCE_DIVISOR: u64 = 4;
/// Dead letters leave this share of the allowance, so that jobs can commit after an outage.
const COMMITS_DIVISOR: u64 = 4;
/// Reclaim needs room to copy a log file. By default that has this share of the volume, up to a size.
const LOG_FILE_DIVISOR: u64 = 32;
const LOG_FILE_BYTES_MAX: u64 = 64 << 20;

/// The disk limit, in percent of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marks {
    high_percent: u32,
    low_percent: u32,
}

impl Marks {
    /// Writes that add data are refused from `high_percent` on, until usage is below `low_percent`.
    pub fn new(high_percent: u32, low_percent: u32) -> Self {
        Self { high_percent, low_percent }
    }
}

impl Default for Marks {
    fn default() -> Self {
        Self::new(85, 80)
    }
}

/// What a job needs space for. It decides how much the job must leave to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A checkpoint. It may use the reserves, because nothing is reclaimed without it.
    Checkpoint,
    /// A merge of the store's delta. It may exceed the disk limit.
    StoreMerge,
    /// Files that stay, such as side files. They must not be what closes the gate.
    Lasting,
    /// A copy that the node cannot do without, such as a received snapshot. It may exceed the limit.
    Required,
    /// A backup's copy of the store. It must fit below the disk limit.
    Backup,
    /// A copy that frees or erases data. It may exceed the disk limit if it is the only copy.
    Rewrite,
    /// A copy that only reduces the number of files. It must fit below the disk limit.
    Merge,
    /// The copy of the store in a snapshot that this node sends. It may exceed the disk limit,
    /// because a snapshot is how a full cluster gets to larger volumes.
    Snapshot,
}

impl Purpose {
    /// Whether the space comes back when the job has finished.
    pub(crate) fn is_copy(self) -> bool {
        matches!(self, Self::Required | Self::Backup | Self::Rewrite | Self::Merge | Self::Snapshot)
    }
}

/// A refusal of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} are needed on the data directory's volume, {} are left", Size::at_least(*.wanted), Size::at_most(*.left))]
pub struct NoRoom {
    /// The free bytes at which the job could run.
    pub wanted: u64,
    /// The free bytes.
    pub left: u64,
    /// Whether the job only has to wait for other jobs.
    is_busy: bool,
}

impl NoRoom {
    /// Whether the space returns by itself, once other jobs have finished.
    pub fn is_busy(self) -> bool {
        self.is_busy
    }

    /// The space that must be freed, for a message.
    pub fn missing(self) -> impl fmt::Display {
        Size::at_least(self.wanted.saturating_sub(self.left))
    }
}

/// Tenths of a MiB.
struct Size(u128);

impl Size {
    fn at_least(bytes: u64) -> Self {
        Self((u128::from(bytes) * 10).div_ceil(1 << 20))
    }

    fn at_most(bytes: u64) -> Self {
        Self((u128::from(bytes) * 10) >> 20)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} MiB", self.0 / 10, self.0 % 10)
    }
}

/// The sums of the open claims and of the checkpoint reserves, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// Claimed and not written yet, by all jobs.
    pub(crate) unwritten: u64,
    /// The part of that which stays on the volume.
    pub(crate) unwritten_lasting: u64,
    /// The part of that which is for checkpoints and for merges of the store.
    pub(crate) unwritten_store: u64,
    /// Claimed by copies, and written by them so far.
    pub(crate) copies: u64,
    pub(crate) written_copies: u64,
    /// What the changed rows take in the store.
    pub(crate) pending_rows: u64,
    /// What the next checkpoints write besides their rows.
    pub(crate) checkpoint_overhead: u64,
    /// Whether a snapshot is being sent. Until it has arrived, no log file gives its space back.
    pub(crate) is_sending: bool,
}

/// A measurement, with what has been promised.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Balance {
    pub(crate) space: Space,
    pub(crate) marks: Marks,
    pub(crate) totals: Totals,
    /// Whether the gate is closed.
    pub(crate) is_full: bool,
}

impl Balance {
    /// The volume as it will be once the copies have replaced their originals or are gone.
    pub(crate) fn settled(&self) -> Space {
        let copies = self.totals.written_copies.min(self.space.used);
        let available = self.space.available.saturating_add(copies);
        Space { used: self.space.used - copies, available, ..self.space }
    }

    /// The usage that the marks apply to. Pending rows count in whole percents, so that a few of
    /// them close nothing.
    pub(crate) fn percent(&self) -> u32 {
        let settled = self.settled();
        let promised = settled.used.saturating_add(self.totals.pending_rows.min(settled.available));
        let promised = u128::from(promised) * 100 / u128::from(self.size().max(1));
        settled.used_percent().max(u32::try_from(promised).unwrap_or(100))
    }

    /// Whether the gate is closed after this measurement.
    pub(crate) fn closes_gate(&self) -> bool {
        let Marks { high_percent, low_percent } = self.marks;
        self.percent() >= if self.is_full { low_percent } else { high_percent }
    }

    pub(crate) fn is_above_low_mark(&self) -> bool {
        self.percent() >= self.marks.low_percent
    }

    /// The bytes that pushes may add. The one that crosses the limit leaves half of the allowance.
    pub(crate) fn request_room(&self) -> u64 {
        self.push_room().min(self.room_below_limit() + self.above_limit() / ALLOWANCE_DIVISOR / 2)
    }

    /// The bytes that the reserves and the claims leave to pushes.
    pub(crate) fn push_room(&self) -> u64 {
        let Totals { unwritten, unwritten_store, .. } = self.totals;
        // The push reserve exists for the store's writes, so their claims come out of it.
        let kept = (self.kept() + unwritten_store).max(self.push_floor());
        self.space.available.saturating_sub(kept).saturating_sub(unwritten - unwritten_store)
    }

    /// The bytes that are left below the disk limit.
    pub(crate) fn room_below_limit(&self) -> u64 {
        (self.size() - self.above_limit()).saturating_sub(self.promised())
    }

    /// The bytes that the commits of jobs and the renewals of locks may add.
    pub(crate) fn commit_room(&self) -> u64 {
        self.room_within(self.above_limit() / ALLOWANCE_DIVISOR)
    }

    /// The bytes that dead letters may add.
    pub(crate) fn letter_room(&self) -> u64 {
        let allowance = self.above_limit() / ALLOWANCE_DIVISOR;
        // The rows of a running checkpoint are neither pending nor on the volume.
        self.room_within(allowance - allowance / COMMITS_DIVISOR)
            .saturating_sub(self.totals.unwritten_store)
    }

    /// The bytes that may be added if usage may exceed the disk limit by `allowance`.
    fn room_within(&self, allowance: u64) -> u64 {
        let ceiling = self.size() - self.above_limit() + allowance;
        // The inodes have the same ceiling, as a share.
        if self.size() / 100 * u64::from(self.space.files_percent) >= ceiling {
            return 0;
        }
        let log_file = LOG_FILE_BYTES_MAX.min(self.size() / LOG_FILE_DIVISOR);
        let for_reclaim = self.kept() + log_file + log_file / COPY_MARGIN_DIVISOR;
        let beside_reclaim = self.settled().available.saturating_sub(for_reclaim);
        ceiling.saturating_sub(self.promised()).min(beside_reclaim).min(self.push_room())
    }

    /// The largest claim for [`Purpose::Snapshot`] that fits once the other copies are done.
    pub(crate) fn snapshot_room(&self) -> u64 {
        self.settled().available.saturating_sub(self.needed(Purpose::Snapshot, 0))
    }

    /// Whether acks are about to use their reserve. A snapshot starts with more room than this.
    pub(crate) fn is_reserve_threatened(&self) -> bool {
        self.space.available < self.kept() + self.ack_bytes() / 2
    }

    /// The bytes that one more copy could take.
    pub(crate) fn spare(&self) -> u64 {
        self.space.available.saturating_sub(self.totals.unwritten).saturating_sub(self.kept())
    }

    /// Whether `bytes` more may be copied beside the open claims: they leave as much again below the
    /// low mark, or all of them together are small and do not cross the limit.
    pub(crate) fn is_ample(&self, bytes: u64) -> bool {
        let claimed = bytes.saturating_add(self.totals.copies);
        let fits_below =
            |percent, bytes| self.promised().saturating_add(bytes) <= self.below(percent);
        fits_below(self.marks.low_percent, claimed.saturating_mul(2))
            || claimed <= self.size() / SMALL_COPIES_DIVISOR
                && (self.is_full || fits_below(self.marks.high_percent, claimed))
    }

    /// Decides a new claim.
    pub(crate) fn admits(&self, purpose: Purpose, bytes: u64) -> Result<(), NoRoom> {
        let is_limited = match purpose {
            Purpose::Backup | Purpose::Merge => true,
            // Once the gate is closed, only side files let reclaim free their log file.
            Purpose::Lasting => !self.is_full,
            _ => false,
        };
        let limit = self.below(self.marks.high_percent);
        let excess = self.promised().saturating_add(bytes).saturating_sub(limit);
        let excess = if is_limited { excess } else { 0 };
        let needed = self.needed(purpose, bytes);
        let missing = needed.saturating_sub(self.settled().available).max(excess);
        if missing > 0 {
            return Err(self.refusal(missing, false));
        }
        self.has_free(needed)?;
        let takes_turns = matches!(purpose, Purpose::Rewrite | Purpose::Merge);
        // A snapshot has a link to every log file, so a rewrite would only add to them.
        let must_wait = self.totals.is_sending && self.is_above_low_mark()
            || self.totals.copies > 0 && !self.is_ample(bytes);
        if takes_turns && must_wait {
            return Err(self.refusal(bytes, true));
        }
        Ok(())
    }

    /// Decides whether a job that is under way may write more than it has claimed.
    pub(crate) fn admits_more(&self, purpose: Purpose, bytes: u64) -> Result<(), NoRoom> {
        self.has_free(self.needed(purpose, bytes)).map_err(|it| NoRoom { is_busy: false, ..it })
    }

    fn has_free(&self, needed: u64) -> Result<(), NoRoom> {
        let free = self.space.available.saturating_sub(self.totals.unwritten);
        if needed <= free { Ok(()) } else { Err(self.refusal(needed - free, true)) }
    }

    fn refusal(&self, missing: u64, is_busy: bool) -> NoRoom {
        let left = self.space.available;
        NoRoom { wanted: left.saturating_add(missing), left, is_busy }
    }

    /// The free bytes that a claim needs: its own, and those that it must leave.
    fn needed(&self, purpose: Purpose, bytes: u64) -> u64 {
        let left = match purpose {
            Purpose::Checkpoint => 0,
            Purpose::StoreMerge | Purpose::Required => self.kept(),
            Purpose::Snapshot => self.kept() + self.ack_bytes(),
            Purpose::Lasting | Purpose::Backup | Purpose::Rewrite | Purpose::Merge => {
                let kept = self.kept() + bytes / COPY_MARGIN_DIVISOR;
                // While the gate is open, pushes keep some room too.
                if self.is_full { kept } else { kept.max(self.push_floor() + self.ack_bytes()) }
            }
        };
        bytes.saturating_add(left)
    }

    /// The space for the next checkpoint of every group, and for acks.
    fn kept(&self) -> u64 {
        self.totals.pending_rows + self.totals.checkpoint_overhead + self.ack_bytes()
    }

    /// The free space at which pushes are refused, whatever the gate says.
    fn push_floor(&self) -> u64 {
        let above_limit = self.above_limit();
        let reserve = PUSH_RESERVE_BYTES_MAX.min(above_limit / 2);
        // A large copy of the store takes the space above the limit. Pushes must not take the rest,
        // or the acks during the transfer would end it.
        let for_transfer = if self.totals.is_sending { above_limit / 4 } else { 0 };
        (self.totals.pending_rows + reserve).max(self.kept() + for_transfer)
    }

    fn above_limit(&self) -> u64 {
        self.size() / 100 * u64::from(100 - self.marks.high_percent.min(100))
    }

    fn ack_bytes(&self) -> u64 {
        ACK_BYTES_MAX.min(self.size() / ACK_DIVISOR)
    }

    /// The bytes in use once everything that stays has been written.
    fn promised(&self) -> u64 {
        self.settled().used + self.totals.unwritten_lasting + self.totals.pending_rows
    }

    /// The most bytes in use that are below a mark. Usage is rounded up to whole percents.
    fn below(&self, percent: u32) -> u64 {
        self.size() / 100 * u64::from(percent.clamp(1, 100) - 1)
    }

    fn size(&self) -> u64 {
        self.space.used.saturating_add(self.space.available)
    }
}
