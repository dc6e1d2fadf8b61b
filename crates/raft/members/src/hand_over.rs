//! When a leader that is over its disk limit transfers the leadership, and to whom.

use std::cmp::Reverse;
use std::time::Duration;

use crate::{Member, Members};

/// Members free their space at slightly different times, which is no reason for a transfer.
const DELAY: Duration = Duration::from_secs(1);
/// The delay if the others are nearly full too, as with equal volumes that fill together.
const DELAY_NEAR_LIMIT: Duration = Duration::from_secs(10);
/// The delay doubles with each transfer, up to this, in case something returns the leadership.
const DELAY_MAX: Duration = Duration::from_mins(1);
/// How long transfers are remembered for that.
const MEMORY: Duration = Duration::from_mins(10);

/// The history that keeps the leadership from flapping. Times are monotonic.
#[derive(Debug, Default)]
pub struct HandOver {
    /// Since when a transfer would help.
    useful_since: Option<Duration>,
    transfers: u32,
    last_transfer: Duration,
}

impl HandOver {
    /// The voter that should take over from this leader now. It has the entry `committed`.
    pub fn decide(&mut self, view: &Members, committed: u64, now: Duration) -> Option<u64> {
        if now.saturating_sub(self.last_transfer) > MEMORY {
            self.transfers = 0;
        }
        // Without a majority that has room, the next leader would refuse pushes too.
        let is_useful = view.get(view.own).is_some_and(Member::is_full)
            && view.is_majority(has_room)
            && !view.keeps_leader();
        self.useful_since = is_useful.then(|| self.useful_since.unwrap_or(now));
        let delay = if view.is_majority(has_ample_room) { DELAY } else { DELAY_NEAR_LIMIT };
        let delay = delay.saturating_mul(2_u32.saturating_pow(self.transfers)).min(DELAY_MAX);
        if now.saturating_sub(self.useful_since?) < delay {
            return None;
        }
        let [voters] = &*view.voters else { return None };
        let able = view.live_in(voters).filter(|it| has_room(it) && it.matched >= committed);
        let successor =
            able.max_by_key(|it| (has_ample_room(it), Reverse(slowness(it)), it.room()));
        let node = successor?.node;
        *self = Self { useful_since: None, transfers: self.transfers + 1, last_transfer: now };
        Some(node)
    }

    /// Notes that this node is not the leader.
    pub fn follow(&mut self) {
        self.useful_since = None;
    }
}

fn has_room(member: &Member) -> bool {
    let is_current = member.unmeasured_bytes.is_some() && !member.needs_snapshot();
    member.report.is_some() && is_current && member.room() > 0
}

fn has_ample_room(member: &Member) -> bool {
    has_room(member) && member.space().is_none_or(|space| !space.is_nearly_full)
}

/// The sync time in steps of 50 ms, so that room decides between healthy disks.
fn slowness(member: &Member) -> Option<u64> {
    member.report.as_ref().map(|report| report.sync_us / 50_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second and the successor of each transfer, if the leadership always returns at once.
    fn transfers(view: &Members, committed: u64) -> Vec<(u64, u64)> {
        let mut hand_over = HandOver::default();
        let at = |now| Some((now, hand_over.decide(view, committed, Duration::from_secs(now))?));
        (0..30).filter_map(at).collect()
    }

    #[test]
    fn a_full_leader_transfers_ever_more_rarely() {
        let view = Members::with_room(&[0, 10, 20]);
        assert_eq!(transfers(&view, 0), [(1, 3), (4, 3), (9, 3), (18, 3)]);
    }

    #[test]
    fn no_transfer_is_made_that_would_not_help() {
        assert_eq!(transfers(&Members::with_room(&[1, 90, 90]), 0), []);
        assert_eq!(transfers(&Members::with_room(&[0, 0, 90]), 0), []);
        let mut view = Members::with_room(&[0, 90, 90]);
        view.members[1].report = None;
        assert_eq!(transfers(&view, 0), []);
    }

    #[test]
    fn the_successor_has_the_log_and_a_fast_disk() {
        let mut view = Members::with_room(&[0, 10, 20]);
        view.members[1].matched = 7;
        assert_eq!(transfers(&view, 7)[0], (1, 2));
        view.members[2].report.as_mut().unwrap().sync_us = 300_000;
        assert_eq!(transfers(&view, 0)[0], (1, 2));
    }

    #[test]
    fn volumes_that_fill_together_get_more_time() {
        let mut view = Members::with_room(&[0, 10, 20]);
        view.members[2].report.as_mut().unwrap().space.as_mut().unwrap().is_nearly_full = true;
        assert_eq!(transfers(&view, 0), [(10, 2)]);
    }
}
