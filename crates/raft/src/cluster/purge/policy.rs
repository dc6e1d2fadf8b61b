//! Decides for which members the log is held and how far to purge. No I/O.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

/// The largest number of entries that accumulate before a purge. Each purge syncs `state.json`.
const STEP_MAX: u64 = 1024;
/// Time that a member gets to restart and load a snapshot although the disk is over the hold limit. Without it the member
/// would need another snapshot after each one.
const SNAPSHOT_GRACE: Duration = Duration::from_mins(10);
/// On a full disk, a lagging member loses its hold after this long without progress, even if it responds.
const STALL_MAX: Duration = Duration::from_mins(1);

/// Limits on the disk space that the raft log keeps from being reclaimed. Percentages are of the data volume in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

/// The inputs of one decision that are the same for all members.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    pub(super) now: Instant,
    /// The last entry that this node itself no longer needs.
    pub(super) own: u64,
    pub(super) purged: u64,
    pub(super) hold: Duration,
    /// A member that responded within this time is not absent.
    pub(super) live_within: Duration,
    pub(super) is_over_hold_limit: bool,
    pub(super) is_full: bool,
}

impl Conditions {
    /// The floor of a follower whose leader allows purging up to `allowed`.
    pub(super) fn follower_floor(&self, allowed: u64) -> u64 {
        if self.is_over_hold_limit { self.own } else { self.own.min(allowed) }
    }
}

/// Why the log is not held for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Expired,
    DiskLimit,
    Stalled,
    Purged,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "it has been absent for longer than QUEEN_RAFT_MEMBER_HOLD_S",
            Self::DiskLimit => {
                "it is absent and the disk has reached QUEEN_RAFT_MEMBER_HOLD_DISK_PCT"
            }
            Self::Stalled => {
                "it makes no progress and the disk has reached QUEEN_RAFT_DISK_HIGH_PCT"
            }
            Self::Purged => "it is absent and its next entry is already purged",
        })
    }
}

/// A leader's record of another member during one term.
pub(super) struct Follower {
    /// `None` while the log is held for it.
    pub(super) release: Option<Release>,
    tracked_since: Instant,
    matched: Option<u64>,
    /// When it last advanced or was up to date.
    progressed_at: Instant,
    /// When it last responded while it needed a snapshot.
    snapshot_at: Option<Instant>,
}

impl Follower {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            release: None,
            tracked_since: now,
            matched: None,
            progressed_at: now,
            snapshot_at: None,
        }
    }

    /// Decides again, given the member's last known entry and the time since its last response.
    pub(super) fn update(&mut self, matched: Option<u64>, silence: Duration, at: &Conditions) {
        // A new leader lets every member respond once, whatever it has recorded before.
        let is_new = at.now - self.tracked_since <= at.live_within;
        let is_live = silence <= at.live_within;
        // Uses the previous position, because a small snapshot fits between two updates.
        if is_live && !is_new && self.matched.unwrap_or(0) < at.purged {
            self.snapshot_at = Some(at.now);
        }
        if matched != self.matched || matched >= Some(at.own) {
            self.progressed_at = at.now;
        }
        self.matched = matched;
        let is_loading = self.snapshot_at.is_some_and(|sent| at.now - sent <= SNAPSHOT_GRACE);
        let is_stalled = at.now - self.progressed_at > STALL_MAX;
        self.release = if at.is_full && at.is_over_hold_limit && is_stalled {
            Some(Release::Stalled)
        } else if is_new || is_live {
            None
        } else if silence > at.hold {
            Some(Release::Expired)
        } else if is_loading {
            None
        } else if at.is_over_hold_limit {
            Some(Release::DiskLimit)
        } else if matched.map_or(self.release.is_some(), |matched| matched < at.purged) {
            // An unknown position counts as purged once the hold has been released.
            Some(Release::Purged)
        } else {
            None
        };
    }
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

    struct Rig {
        at: Conditions,
        follower: Follower,
    }

    impl Rig {
        fn new() -> Self {
            let at = Conditions {
                now: Instant::now(),
                own: 100,
                purged: 20,
                hold: Duration::from_hours(1),
                live_within: Duration::from_secs(2),
                is_over_hold_limit: false,
                is_full: false,
            };
            Self { at, follower: Follower::new(at.now) }
        }

        fn after(&mut self, seconds: u64, matched: Option<u64>, silent_s: u64) -> Option<Release> {
            self.at.now += Duration::from_secs(seconds);
            self.follower.update(matched, Duration::from_secs(silent_s), &self.at);
            self.follower.release
        }
    }

    #[test]
    fn the_hold_ends_after_its_time_and_resumes_when_the_member_returns() {
        let mut rig = Rig::new();
        assert_eq!(rig.after(3600, Some(50), 3600), None);
        assert_eq!(rig.after(1, Some(50), 3601), Some(Release::Expired));
        assert_eq!(rig.after(1, Some(50), 0), None);
    }

    #[test]
    fn a_new_leader_waits_briefly_and_then_continues_the_recorded_hold() {
        let mut rig = Rig::new();
        assert_eq!(rig.after(2, None, 5000), None);
        assert_eq!(rig.after(1, None, 5001), Some(Release::Expired));
    }

    #[test]
    fn the_disk_limit_ends_the_hold_of_absent_members_only() {
        let mut rig = Rig::new();
        rig.at.is_over_hold_limit = true;
        assert_eq!(rig.after(0, Some(50), 0), None);
        assert_eq!(rig.after(100, Some(50), 1), None);
        assert_eq!(rig.after(2, Some(50), 3), Some(Release::DiskLimit));
        (rig.at.is_over_hold_limit, rig.at.purged) = (false, 100);
        assert_eq!(rig.after(1, Some(50), 4), Some(Release::Purged));
    }

    #[test]
    fn a_released_hold_does_not_resume_for_a_member_that_never_responded() {
        let mut rig = Rig::new();
        assert_eq!(rig.after(10, None, 10), None);
        rig.at.is_over_hold_limit = true;
        assert_eq!(rig.after(1, None, 11), Some(Release::DiskLimit));
        rig.at.is_over_hold_limit = false;
        assert_eq!(rig.after(1, None, 12), Some(Release::Purged));
    }

    #[test]
    fn a_member_may_restart_to_load_its_snapshot_over_the_disk_limit() {
        let mut rig = Rig::new();
        rig.at.is_over_hold_limit = true;
        assert_eq!(rig.after(10, Some(5), 10), Some(Release::DiskLimit));
        assert_eq!(rig.after(1, Some(90), 0), None);
        assert_eq!(rig.after(600, Some(90), 600), None);
        assert_eq!(rig.after(1, Some(90), 601), Some(Release::DiskLimit));
    }

    #[test]
    fn a_stuck_member_does_not_keep_the_disk_full() {
        let mut rig = Rig::new();
        (rig.at.is_over_hold_limit, rig.at.is_full) = (true, true);
        assert_eq!(rig.after(0, Some(50), 0), None);
        assert_eq!(rig.after(61, Some(51), 0), None);
        assert_eq!(rig.after(61, Some(51), 0), Some(Release::Stalled));
        assert_eq!(rig.after(1, Some(100), 0), None);
        assert_eq!(rig.after(61, Some(100), 0), None, "an idle member is not stuck");
    }

    #[test]
    fn a_follower_passes_its_leaders_floor_only_over_its_disk_limit() {
        let mut at = Rig::new().at;
        assert_eq!([0, 40, 200].map(|allowed| at.follower_floor(allowed)), [0, 40, 100]);
        at.is_over_hold_limit = true;
        assert_eq!([0, 40, 200].map(|allowed| at.follower_floor(allowed)), [100; 3]);
    }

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
