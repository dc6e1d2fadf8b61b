//! The limits on the log, and how far to purge below the floor. No I/O.

/// The largest number of entries that accumulate before a purge. Each purge syncs `state.json`.
const STEP_MAX: u64 = 1024;

/// Limits on the disk space that the raft log keeps from being reclaimed. Percentages are of the data volume in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRetention {
    /// Bytes of sealed files that may be kept for entries that all members have.
    pub keep_bytes: u64,
    /// From this usage on, entries that all members have are not kept at all.
    pub keep_percent: u32,
    /// From this usage on, the log is not held for absent members.
    pub hold_percent: u32,
    /// From this usage on, the log is not held for members that make no progress either.
    pub full_percent: u32,
}

impl LogRetention {
    /// Only `log_keep` and `purge_hold` apply.
    pub const UNLIMITED: Self = Self {
        keep_bytes: u64::MAX,
        keep_percent: u32::MAX,
        hold_percent: u32::MAX,
        full_percent: u32::MAX,
    };
}

/// The entries that a node keeps below the floor.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    pub(super) entries: u64,
    /// The lowest purge point that satisfies the byte limit.
    pub(super) byte_floor: u64,
}

impl Tail {
    /// The next purge point; `None` while a purge is not worth its sync.
    pub(super) fn target(self, floor: u64, purged: u64) -> Option<u64> {
        let by_count = floor.saturating_sub(self.entries);
        let by_bytes = floor.min(self.byte_floor);
        let step = (self.entries / 4).clamp(1, STEP_MAX);
        (by_bytes > purged || by_count >= purged + step).then_some(by_count.max(by_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_bounded_by_count_and_bytes_and_never_passes_the_floor() {
        let target = |entries, byte_floor, purged| Tail { entries, byte_floor }.target(100, purged);
        assert_eq!(target(4096, 0, 0), None);
        assert_eq!((target(40, 0, 50), target(40, 0, 51)), (Some(60), None));
        assert_eq!((target(4096, 70, 69), target(4096, 70, 70)), (Some(70), None));
        assert_eq!(target(4096, 500, 0), Some(100));
        assert_eq!((target(0, 0, 99), target(0, 0, 100)), (Some(100), None));
    }
}
