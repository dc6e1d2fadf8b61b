//! How much a leader may accept, so that a majority of the voters can store it.
//!
//! A follower cannot refuse an entry, and stops when its disk has no space left. Its report is
//! always a little old, and a burst can fill a small volume meanwhile. The leader therefore works
//! with bytes: a member's reported room, less what the log has grown by since that measurement.

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::{Member, Members};

/// A minute of constant writes at the default heartbeat interval.
const SAMPLES_MAX: usize = 600;

impl Members {
    /// The bytes that a majority of every voter set has room for, provided that this node has.
    /// Its own space account decides that.
    pub fn push_room(&self) -> u64 {
        self.voters.iter().map(|set| self.push_room_in(set)).min().unwrap_or(u64::MAX)
    }

    /// The same without the voters whose reports are due, for writes that can wait for them.
    pub fn reported_room(mut self) -> u64 {
        self.members.retain(|member| member.report.is_some());
        self.push_room()
    }

    fn push_room_in(&self, set: &[u64]) -> u64 {
        let room = |it: &Member| if it.node == self.own { u64::MAX } else { it.room() };
        // A member that is far behind may fill up as it catches up, so it counts only if the
        // majority needs it.
        let mut live: Vec<&Member> = self.live_in(set).filter(|it| !it.needs_snapshot()).collect();
        live.sort_unstable_by_key(|it| (it.unmeasured_bytes.is_none(), Reverse(room(it))));
        // Too few live voters are a lost quorum, which has its own error.
        live.into_iter().take(set.len() / 2 + 1).map(room).min().unwrap_or(u64::MAX)
    }
}

impl Member {
    /// The bytes that it can still store. There is no limit while its report is due.
    pub(crate) fn room(&self) -> u64 {
        match self.space() {
            None => u64::MAX,
            Some(space) if space.is_full => 0,
            Some(space) => space.push_bytes.saturating_sub(self.unmeasured_bytes.unwrap_or(0)),
        }
    }
}

/// How many bytes a node had written to its log at recent entries.
#[derive(Debug, Default)]
pub struct LogGrowth(VecDeque<Sample>);

#[derive(Debug)]
struct Sample {
    index: u64,
    bytes: u64,
}

impl LogGrowth {
    /// Records that the log ends at `index`, and that `bytes` were written to it in total.
    pub fn record(&mut self, index: u64, bytes: u64) {
        // The log is idle, or was truncated.
        while self.0.pop_back_if(|last| last.index >= index).is_some() {}
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Sample { index, bytes });
    }

    /// An upper bound for the bytes of the entries after `index`; `None` if that is too old.
    pub fn after(&self, index: u64) -> Option<u64> {
        let then = self.0.iter().rev().find(|sample| sample.index <= index)?;
        Some(self.0.back()?.bytes.saturating_sub(then.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_is_that_of_the_best_majority() {
        assert_eq!(Members::with_room(&[90, 0, 0]).push_room(), 0);
        assert_eq!(Members::with_room(&[90, 0, 30]).push_room(), 30);
        assert_eq!(Members::with_room(&[90, 10, 20, 30, 0]).push_room(), 20);
    }

    #[test]
    fn learners_do_not_count_and_both_voter_sets_do() {
        let mut view = Members::with_room(&[90, 0, 0, 80, 70]);
        view.voters = vec![vec![1, 2, 3]];
        assert_eq!(view.push_room(), 0);
        view.voters = vec![vec![1, 2, 4], vec![1, 2, 5]];
        assert_eq!(view.push_room(), 70);
    }

    #[test]
    fn a_due_report_counts_as_room_and_a_dead_voter_does_not() {
        let mut view = Members::with_room(&[90, 0, 50]);
        view.members[2].report = None;
        assert_eq!(view.push_room(), u64::MAX);
        assert_eq!(view.clone().reported_room(), 0);
        view.members[2].is_live = false;
        assert_eq!(view.push_room(), 0);
        view.members[1].is_live = false;
        assert_eq!(view.push_room(), u64::MAX, "a lost quorum is not a lack of space");
    }

    #[test]
    fn entries_that_a_member_has_yet_to_store_take_its_room() {
        let mut view = Members::with_room(&[90, 0, 50]);
        view.members[2].unmeasured_bytes = Some(45);
        assert_eq!(view.push_room(), 5);
        view.members[2].unmeasured_bytes = None;
        assert_eq!(view.push_room(), 0, "the full member would store the pushes");
        view.members[1].is_live = false;
        assert_eq!(view.push_room(), 50);
    }

    #[test]
    fn a_voter_that_needs_a_snapshot_stores_nothing() {
        let mut view = Members::with_room(&[90, 0, 50]);
        view.members[2].snapshot = Some(crate::SnapshotProgress::default());
        assert_eq!(view.push_room(), 0);
    }

    #[test]
    fn growth_is_rounded_up_and_old_entries_are_forgotten() {
        let mut growth = LogGrowth::default();
        for index in 1..=1000 {
            growth.record(10 * index, 100 * index);
        }
        (0..1000).for_each(|_| growth.record(10_000, 100_000));
        let found = [10_001, 10_000, 9985, 10].map(|index| growth.after(index));
        assert_eq!(found, [Some(0), Some(0), Some(200), None]);
    }
}
