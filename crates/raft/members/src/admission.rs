//! How much a leader may accept, so that a majority of the voters can store it.
//!
//! A follower cannot refuse an entry, and stops when its disk has no space left. Its report is
//! always a little old, and a burst can fill a small volume meanwhile. The leader therefore works
//! with bytes: a member's reported room, less what the log has grown by since that measurement.

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::{Allowance, DiskSpace, Member, Members};

/// A minute of constant writes at the default heartbeat interval.
const SAMPLES_MAX: usize = 600;

impl Members {
    /// The bytes that a majority of every voter set has room for, provided that this node has.
    /// Its own space account decides that.
    pub fn push_room(&self) -> u64 {
        self.best_majority(Member::room).map(Member::room).min().unwrap_or(u64::MAX)
    }

    /// The same without the voters whose reports are due, for writes that can wait for them.
    pub fn reported_room(mut self) -> u64 {
        self.members.retain(|member| member.report.is_some());
        self.push_room()
    }

    /// The least allowance in the best majority, without this node's own. Voters whose reports are
    /// due do not count.
    pub fn allowance(mut self) -> MeasuredAllowance {
        self.members.retain(|member| member.report.is_some());
        let majority = self.best_majority(|member| member.allowance().room.commit_bytes);
        majority.map(Member::allowance).fold(MeasuredAllowance::UNLIMITED, MeasuredAllowance::least)
    }

    /// The bytes after which pushes have reached the disk limit of the best majority.
    pub fn room_below_limit(&self) -> u64 {
        let room = |member: &Member| member.allowance().room.below_limit_bytes;
        self.best_majority(room).map(room).min().unwrap_or(u64::MAX)
    }

    /// The other voters with the most room that make a majority of every voter set.
    fn best_majority(&self, room: fn(&Member) -> u64) -> impl Iterator<Item = &Member> {
        let room = move |it: &Member| if it.node == self.own { u64::MAX } else { room(it) };
        self.voters.iter().flat_map(move |set| {
            // A member that is far behind may fill up as it catches up, so it counts only if the
            // majority needs it.
            let mut live: Vec<&Member> =
                self.live_in(set).filter(|it| !it.needs_snapshot()).collect();
            live.sort_unstable_by_key(|it| (it.unmeasured_bytes.is_none(), Reverse(room(it))));
            // Too few live voters are a lost quorum, which has its own error.
            live.into_iter().take(set.len() / 2 + 1).filter(|it| it.node != self.own)
        })
    }
}

/// The allowance that all of some volumes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeasuredAllowance {
    /// The least of each kind.
    pub room: Allowance,
    /// Every measurement includes the entries up to this one.
    pub index: u64,
}

impl MeasuredAllowance {
    const UNLIMITED: Self = Self { room: Allowance::uniform(u64::MAX), index: u64::MAX };

    /// That of one volume. Without a measurement there is no limit.
    pub fn of(space: Option<DiskSpace>) -> Self {
        let Some(space) = space else { return Self::UNLIMITED };
        Self { room: space.allowance, index: space.index }
    }

    /// What both have.
    #[must_use]
    pub fn least(self, other: Self) -> Self {
        Self { room: self.room.combine(other.room, u64::min), index: self.index.min(other.index) }
    }
}

impl Allowance {
    pub(crate) const fn uniform(bytes: u64) -> Self {
        Self { below_limit_bytes: bytes, letter_bytes: bytes, commit_bytes: bytes }
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            below_limit_bytes: with(self.below_limit_bytes, other.below_limit_bytes),
            letter_bytes: with(self.letter_bytes, other.letter_bytes),
            commit_bytes: with(self.commit_bytes, other.commit_bytes),
        }
    }
}

impl Member {
    fn allowance(&self) -> MeasuredAllowance {
        let MeasuredAllowance { room, index } = MeasuredAllowance::of(self.space());
        let unmeasured = Allowance::uniform(self.unmeasured_bytes.unwrap_or(0));
        MeasuredAllowance { room: room.combine(unmeasured, u64::saturating_sub), index }
    }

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
    fn full_members_have_the_allowance_that_they_report() {
        let mut view = Members::with_room(&[90, 0, 0]);
        assert_eq!(view.clone().allowance().room.commit_bytes, 0);
        let space = view.members[2].report.as_mut().unwrap().space.as_mut().unwrap();
        space.allowance = Allowance { below_limit_bytes: 0, letter_bytes: 20, commit_bytes: 30 };
        space.index = 7;
        view.members[2].unmeasured_bytes = Some(5);
        let MeasuredAllowance { room, index } = view.clone().allowance();
        assert_eq!([room.letter_bytes, room.commit_bytes, index], [15, 25, 7]);
        view.members[2].is_live = false;
        assert_eq!(view.allowance().room.commit_bytes, 0);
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
