//! For which members a leader holds its log. Positions are counts of entries: 0 is none.

use std::fmt;
use std::time::Duration;

use crate::snapshot::STALL_MAX;
use crate::{SnapshotPhase, SnapshotProgress};

/// What a leader knows of a member from replication, at every cluster version.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    pub(crate) matched: Option<u64>,
    pub(crate) silence: Duration,
    pub(crate) snapshot: Option<&'a SnapshotProgress>,
}

impl<'a> Replica<'a> {
    /// Takes the member's last known entry, the time since its last response, and its snapshot.
    pub fn new(
        matched: Option<u64>,
        silence: Duration,
        snapshot: Option<&'a SnapshotProgress>,
    ) -> Self {
        Self { matched, silence, snapshot }
    }
}

/// The inputs of one decision that are the same for all members.
#[derive(Clone, Copy, Debug, Default)]
pub struct HoldConditions {
    /// The monotonic time.
    pub now: Duration,
    /// The last entry that this node itself no longer needs.
    pub own: u64,
    /// The last purged entry.
    pub purged: u64,
    /// How long the log is held for an absent member.
    pub hold: Duration,
    /// A member that responded within this time is not absent.
    pub live_within: Duration,
    /// Whether the disk is too full to hold the log for absent members.
    pub is_over_hold_limit: bool,
    /// Whether the disk has reached the limit for pushes.
    pub is_full: bool,
    /// Whether little more is free than the reserve for acks.
    pub is_reserve_threatened: bool,
}

impl HoldConditions {
    /// The floor of a follower whose leader allows purging up to `allowed`.
    pub fn follower_floor(&self, allowed: u64) -> u64 {
        if self.is_over_hold_limit { self.own } else { self.own.min(allowed) }
    }
}

/// Why the log is not held for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// It has been absent for too long.
    Expired,
    /// It is absent, and the disk is over the hold limit.
    DiskLimit,
    /// It makes no progress, and the disk is full.
    Stalled,
    /// It is absent, and its next entry is gone.
    Purged,
    /// It waits for a snapshot, which will contain every entry so far.
    NoTransfer,
    /// Its snapshot takes so long that acks are running out of space.
    Reserve,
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
            Self::NoTransfer => "it waits for a snapshot",
            Self::Reserve => "the leader's disk has only the reserve for acks left",
        })
    }
}

/// A leader's record of another member during one term.
#[derive(Debug)]
pub struct Hold {
    release: Option<Release>,
    tracked_since: Duration,
    matched: Option<u64>,
    /// When it or its snapshot last advanced, or it was up to date.
    progressed_at: Duration,
}

impl Hold {
    /// The record of a member that the leader first sees at `now`.
    pub fn new(now: Duration) -> Self {
        Self { release: None, tracked_since: now, matched: None, progressed_at: now }
    }

    /// Whether the last decision was to hold the log.
    pub fn is_held(&self) -> bool {
        self.release.is_none()
    }

    /// Decides again. `None` holds the log.
    pub fn update(&mut self, member: Replica<'_>, at: &HoldConditions) -> Option<Release> {
        let is_moving = member.snapshot.is_some_and(SnapshotProgress::is_moving);
        if is_moving || member.matched != self.matched || member.matched >= Some(at.own) {
            self.progressed_at = at.now;
        }
        self.matched = member.matched;
        self.release = self.decide(member, at);
        self.release
    }

    fn decide(&self, member: Replica<'_>, at: &HoldConditions) -> Option<Release> {
        // A new leader lets every member respond once, whatever it has recorded before.
        let is_new = at.now.saturating_sub(self.tracked_since) <= at.live_within;
        let is_present = is_new || member.silence <= at.live_within;
        let is_expired = !is_present && member.silence > at.hold;
        let mut is_stalled = at.now.saturating_sub(self.progressed_at) > STALL_MAX;
        if let Some(snapshot) = member.snapshot {
            let is_moving = snapshot.is_moving();
            match snapshot.phase {
                SnapshotPhase::Waiting if !(snapshot.is_preparing && is_present) => {
                    return Some(Release::NoTransfer);
                }
                _ if at.is_reserve_threatened => return Some(Release::Reserve),
                SnapshotPhase::Loading if is_expired => return Some(Release::Expired),
                // Heartbeats do not matter here: a transfer can crowd them out of a slow link.
                _ if is_moving => return None,
                _ => is_stalled |= snapshot.is_needed(),
            }
        }
        if at.is_full && at.is_over_hold_limit && is_stalled {
            Some(Release::Stalled)
        } else if is_present {
            None
        } else if is_expired {
            Some(Release::Expired)
        } else if at.is_over_hold_limit {
            Some(Release::DiskLimit)
        } else if member.matched.map_or(!self.is_held(), |matched| matched < at.purged) {
            // An unknown position counts as purged once the hold has been released.
            Some(Release::Purged)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotPhase::{CatchingUp, Loading, Transferring, Waiting};
    use super::*;

    struct Rig {
        at: HoldConditions,
        follower: Hold,
        snapshot: Option<SnapshotProgress>,
    }

    impl Rig {
        fn new() -> Self {
            let at = HoldConditions {
                now: Duration::ZERO,
                own: 100,
                purged: 20,
                hold: Duration::from_hours(1),
                live_within: Duration::from_secs(2),
                is_over_hold_limit: false,
                is_full: false,
                is_reserve_threatened: false,
            };
            Self { at, follower: Hold::new(at.now), snapshot: None }
        }

        fn after(&mut self, seconds: u64, matched: Option<u64>, silent_s: u64) -> Option<Release> {
            self.at.now += Duration::from_secs(seconds);
            let silence = Duration::from_secs(silent_s);
            self.follower.update(Replica::new(matched, silence, self.snapshot.as_ref()), &self.at)
        }

        fn during(&mut self, phase: SnapshotPhase, idle_s: u64) -> &mut Self {
            self.snapshot = Some(SnapshotProgress::in_phase(phase, idle_s));
            self
        }

        fn full() -> Self {
            let mut rig = Self::new();
            rig.at.is_over_hold_limit = true;
            rig.at.is_full = true;
            rig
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
        assert_eq!(rig.during(Loading, 600).after(600, Some(90), 600), None);
        assert_eq!(rig.during(Loading, 601).after(1, Some(90), 601), Some(Release::DiskLimit));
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
    fn a_slow_snapshot_keeps_its_hold_on_a_full_disk_until_the_member_has_caught_up() {
        let mut rig = Rig::full();
        assert_eq!(rig.during(Transferring, 1).after(80, None, 0), None);
        assert_eq!(rig.after(8000, None, 5), None);
        assert_eq!(rig.during(Loading, 0).after(1, Some(20), 0), None);
        assert_eq!(rig.during(Loading, 300).after(300, Some(20), 300), None);
        assert_eq!(rig.during(CatchingUp, 301).after(1, Some(20), 0), None);
        assert_eq!(rig.after(60, Some(20), 0), Some(Release::Stalled));
    }

    #[test]
    fn a_snapshot_loses_its_hold_when_it_stalls_or_acks_need_the_space() {
        let mut rig = Rig::full();
        assert_eq!(rig.during(Transferring, 60).after(60, None, 0), None);
        assert_eq!(rig.during(Transferring, 61).after(1, None, 0), Some(Release::Stalled));
        rig.at.is_reserve_threatened = true;
        for phase in [Transferring, Loading, CatchingUp] {
            assert_eq!(rig.during(phase, 0).after(1, Some(20), 0), Some(Release::Reserve));
        }
    }

    #[test]
    fn nothing_is_held_between_attempts_or_while_a_dead_member_is_called() {
        let mut rig = Rig::new();
        assert_eq!(rig.during(Waiting, 0).after(9, Some(5), 0), Some(Release::NoTransfer));
        rig.snapshot.as_mut().unwrap().is_preparing = true;
        assert_eq!(rig.after(1, Some(5), 0), None);
        assert_eq!(rig.after(9, Some(5), 9), Some(Release::NoTransfer));
    }
}
