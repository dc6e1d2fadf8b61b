//! Detects members that are behind the leader and have stopped advancing.

use std::collections::BTreeMap;

use crate::observed::Node;

/// Seconds without progress after which a member that is behind counts as stalled.
const STALL_SECONDS: u64 = 10;

/// The log position of each member that is behind, and the time when it was first seen there.
#[derive(Clone, Debug, Default)]
pub struct Progress(BTreeMap<(usize, Node), (u64, u64)>);

impl Progress {
    /// Records a member's position in a group at the time `now`, in seconds. Returns whether the member is stalled.
    pub fn observe(&mut self, group: usize, node: Node, matched: u64, lag: u64, now: u64) -> bool {
        if lag == 0 {
            self.0.remove(&(group, node));
            return false;
        }
        let (position, since) = self.0.entry((group, node)).or_insert((matched, now));
        if *position != matched {
            (*position, *since) = (matched, now);
        }
        now.saturating_sub(*since) >= STALL_SECONDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stalls_after_ten_seconds_behind_at_one_position() {
        let mut progress = Progress::default();
        assert!(!progress.observe(0, 2, 40, 0, 0));
        assert!(!progress.observe(0, 2, 40, 3, 100), "idle time does not count");
        assert!(!progress.observe(0, 2, 40, 5, 109));
        assert!(progress.observe(0, 2, 40, 5, 110));
        assert!(!progress.observe(1, 2, 40, 5, 110), "groups are independent");
        assert!(!progress.observe(0, 2, 41, 5, 111));
    }
}
