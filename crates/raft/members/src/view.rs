//! The members of a Raft group and their latest reports, as one of them sees them.

use std::time::Duration;

use crate::{DiskSpace, Report, SnapshotProgress};

/// The view at one instant.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The node whose view this is.
    pub own: u64,
    /// The voters: two sets during a membership change, and none before the node has joined.
    pub voters: Vec<Vec<u64>>,
    /// Voters and learners, including this node.
    pub members: Vec<Member>,
}

/// One member in the view.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its ID.
    pub node: u64,
    /// False once a request for its report has failed or is overdue.
    pub is_live: bool,
    /// Its recent report. If a live member has none, the report is still due.
    pub report: Option<Report>,
    /// The monotonic time since the report arrived.
    pub age: Duration,
    /// The time from the request for that report to its arrival.
    pub round_trip: Duration,
    /// The last entry that it is known to have. Only a leader knows it.
    pub matched: u64,
    /// The bytes of this node's log that the reported space does not include yet. `None` if the
    /// member is too far behind to tell.
    pub unmeasured_bytes: Option<u64>,
    /// The snapshot that it needs or has just loaded. Only a leader knows it.
    pub snapshot: Option<SnapshotProgress>,
}

impl Members {
    /// The member with this ID.
    pub fn get(&self, node: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Whether the live voters that meet `condition` are a majority of every voter set.
    pub fn is_majority(&self, condition: impl Fn(&Member) -> bool) -> bool {
        let is_met = |set: &Vec<u64>| {
            self.live_in(set).filter(|member| condition(member)).count() > set.len() / 2
        };
        !self.voters.is_empty() && self.voters.iter().all(is_met)
    }

    pub(crate) fn live_in(&self, set: &[u64]) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_live && set.contains(&member.node))
    }
}

impl Member {
    /// What its system clock shows now, if that has not stepped since the report.
    pub fn wall_us(&self) -> Option<i64> {
        let age_us = i64::try_from(self.age.as_micros()).ok()?;
        Some(self.report.as_ref()?.wall_us.saturating_add(age_us))
    }

    /// Its volume, if it has reported one.
    pub fn space(&self) -> Option<DiskSpace> {
        self.report.as_ref()?.space
    }

    /// Whether it has reported that it refuses pushes for lack of space.
    pub fn is_full(&self) -> bool {
        self.space().is_some_and(|space| space.is_full || space.push_bytes == 0)
    }
}

#[cfg(test)]
impl Members {
    /// Node 1's view of live, current voters with this much room for pushes. 0 is a full one.
    pub(crate) fn with_room(rooms: &[u64]) -> Self {
        let member = |(node, &push_bytes): (u64, &u64)| {
            let allowance = crate::Allowance::uniform(push_bytes);
            let is_full = push_bytes == 0;
            let space = DiskSpace { push_bytes, is_full, allowance, ..DiskSpace::default() };
            let report = Some(Report { space: Some(space), ..Report::default() });
            Member { node, is_live: true, report, unmeasured_bytes: Some(0), ..Member::default() }
        };
        let members: Vec<Member> = (1..).zip(rooms).map(member).collect();
        let voters = vec![members.iter().map(|member| member.node).collect()];
        Self { own: 1, voters, members }
    }
}
