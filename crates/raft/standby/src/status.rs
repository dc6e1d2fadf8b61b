//! One node's view of the link.

use queen_cluster_types::{
    DemotionToken, FenceStatus, FollowerState, FollowerStatus, LinkDetail, LinkStatus, ReaderStatus,
};
use queen_model::{Link, LinkRole};
use queen_state::Fence;

use crate::Standby;
use crate::order::accepts_writes;
use crate::protocol::Problem;
use crate::queue::Wanted;

pub(crate) fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn fence_status(link: &Link, fence: Fence) -> FenceStatus {
    let uncopied = match fence {
        Fence::Superseded { copied: copied @ 1.. } => {
            link.demotion.index.saturating_sub(1).checked_sub(copied)
        }
        _ => None,
    };
    FenceStatus { is_manual: fence == Fence::Manual, uncopied }
}

impl Standby {
    /// The link as this node sees it, from memory only.
    pub fn status(&self) -> LinkStatus {
        let (role, link, fence, applied) = {
            let state = self.state.read();
            (
                self.options.role(&state),
                self.options.link(&state).cloned(),
                state.fence(),
                state.applied().0,
            )
        };
        let mut status = LinkStatus::default();
        (status.role, status.is_leader) = (role, self.queue.is_leading());
        status.configured_source.clone_from(&self.options.sources);
        if status.is_leader && accepts_writes(role) && !self.options.sources.is_empty() {
            status.failback_error = self.failback.lock().error();
        }
        status.is_asking = self.queue.is_asking();
        status.other = self.peer.lock().other().filter(|_| accepts_writes(role));
        status.fence = link.as_ref().zip(fence).map(|(link, fence)| fence_status(link, fence));
        if let Some(remote) = self.remote.get() {
            let holds = remote.holds().list();
            let purged = if holds.is_empty() { 0 } else { remote.log().purged() };
            status.is_holding = holds.iter().any(|(hold, _)| hold.is_held());
            for (hold, idle) in holds {
                status.readers.push(ReaderStatus {
                    missing: hold.missing(purged),
                    name: hold.name,
                    after: hold.after,
                    behind: applied.saturating_sub(hold.after),
                    idle_ms: millis(idle),
                });
            }
        }
        status.follower = (!accepts_writes(role)).then(|| self.follower_status(link.as_ref()));
        status.link = link.map(|link| self.detail(link));
        status
    }

    fn detail(&self, link: Link) -> LinkDetail {
        let token = DemotionToken { id: link.id, position: link.demotion };
        LinkDetail {
            id: format!("{:08x}", link.id),
            name: self.options.name_of(link.id),
            index: link.position.index,
            term: link.position.term,
            now_us: link.position.now.0,
            token: (link.role == LinkRole::Demoted).then(|| token.to_string()),
            source: link.source,
            since_us: link.since.0,
        }
    }

    fn follower_status(&self, link: Option<&Link>) -> FollowerStatus {
        let mut status = FollowerStatus::default();
        let (gap, newest, newest_time, probed) = {
            let probes = self.probes.lock();
            let gap =
                probes.gap.filter(|gap| link.is_some_and(|it| it.position.index == gap.after));
            (gap, probes.newest(), probes.newest_time(), probes.answered)
        };
        status.missing = gap.map(|gap| gap.missing);
        if !self.queue.is_leading() {
            return status;
        }
        let (wanted, rejected) = (self.queue.wanted().1, self.queue.rejected());
        let progress = self.progress.lock();
        let waiting = |text: &str| Some(Problem::Waiting(text.to_owned()));
        let problem = match rejected.or_else(|| progress.problem.clone()) {
            _ if self.options.sources.is_empty() => waiting("QUEEN_LINK_SOURCE is not set"),
            _ if link.is_none() => waiting("this standby is still starting"),
            None if progress.source.is_none() => waiting("connecting to the source"),
            problem => problem,
        };
        // The source need not respond again for this to be known.
        let problem = match (problem, gap) {
            (Some(_), Some(gap)) => Some(Problem::Halted(format!(
                "the source has purged {} entries that the standby needs, from entry {} on",
                gap.missing,
                gap.after + 1
            ))),
            (problem, _) => problem,
        };
        let is_halted = matches!(problem, Some(Problem::Halted(_)));
        status.missing = status.missing.filter(|_| is_halted);
        status.state = match problem {
            None => FollowerState::Following,
            Some(Problem::Halted(_)) => FollowerState::Halted,
            Some(_) => FollowerState::Waiting,
        };
        status.error = problem.map(|problem| problem.to_string());
        (status.source, status.entries) = (progress.source.clone(), progress.entries);
        // A halted standby gets no batches, so its lag comes from the responses to its reports.
        let answered = progress.answered.max(probed.filter(|_| is_halted));
        status.last_answer_ms = answered.map(|at| millis(at.elapsed()));
        status.digest = progress.digest;
        if let (Some(link), Wanted::After(fetched)) = (link, wanted) {
            let (mut marks, position) = (progress.marks, link.position);
            if is_halted {
                marks.applied =
                    newest.or(gap.map(|gap| gap.source_applied)).unwrap_or(marks.applied);
                marks.now.0 =
                    newest_time.or(gap.map(|gap| gap.source_now_us)).unwrap_or(marks.now.0);
            }
            let is_drained = position == fetched && self.queue.rejected().is_none();
            let done = if is_drained { marks.scanned.max(position.index) } else { position.index };
            (status.scanned, status.source_applied) = (marks.scanned, marks.applied);
            status.lag_entries = marks.applied.saturating_sub(done);
            // Before the first entry there is no time to compare with.
            let since = if position.index == 0 { link.since } else { position.now };
            let behind_us = if status.lag_entries == 0 { 0 } else { marks.now.0 - since.0 };
            status.lag_ms = u64::try_from(behind_us / 1000).unwrap_or(0);
        }
        status
    }
}
