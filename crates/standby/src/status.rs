//! One node's view of the link.

use queen_cluster_types::{
    DemotionToken, FollowerState, FollowerStatus, LinkDetail, LinkStatus, ReaderStatus,
};
use queen_model::{Link, LinkRole};

use crate::Standby;
use crate::order::accepts_writes;
use crate::protocol::Problem;
use crate::queue::Wanted;

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Standby {
    /// The link as this node sees it, from memory only.
    pub fn status(&self) -> LinkStatus {
        let (role, link, applied) = {
            let state = self.state.read();
            (self.options.role(&state), self.options.link(&state).cloned(), state.applied().0)
        };
        let mut status = LinkStatus::default();
        (status.role, status.is_leader) = (role, self.queue.is_leading());
        status.configured_source.clone_from(&self.options.sources);
        if status.is_leader && accepts_writes(role) && !self.options.sources.is_empty() {
            status.failback_error = self.failback.lock().error();
        }
        if let Some(holds) = self.remote.get().map(queen_raft::remote::Remote::holds) {
            for (hold, idle) in holds.list() {
                let mut reader = ReaderStatus::default();
                (reader.name, reader.after) = (hold.name, hold.after);
                (reader.behind, reader.idle_ms) =
                    (applied.saturating_sub(hold.after), millis(idle));
                status.readers.push(reader);
            }
            status.is_holding = !status.readers.is_empty() && holds.are_honoured();
        }
        status.follower = (!accepts_writes(role)).then(|| self.follower_status(link.as_ref()));
        status.link = link.map(|link| self.detail(link));
        status
    }

    fn detail(&self, link: Link) -> LinkDetail {
        let mut detail = LinkDetail::default();
        (detail.id, detail.name) = (format!("{:08x}", link.id), self.options.name_of(link.id));
        let position = link.position;
        (detail.index, detail.term, detail.now_us) =
            (position.index, position.term, position.now.0);
        let token = DemotionToken { id: link.id, position: link.demotion };
        detail.token = (link.role == LinkRole::Demoted).then(|| token.to_string());
        (detail.source, detail.since_us) = (link.source, link.since.0);
        detail
    }

    fn follower_status(&self, link: Option<&Link>) -> FollowerStatus {
        let mut status = FollowerStatus::default();
        if !self.queue.is_leading() {
            return status;
        }
        let (wanted, rejected) = (self.queue.wanted().1, self.queue.rejected());
        let progress = self.progress.lock();
        let waiting = |text: &str| Some(Problem::Waiting(text.to_owned()));
        let problem = match rejected.or_else(|| progress.problem.clone()) {
            _ if self.options.sources.is_empty() => waiting("QUEEN_LINK_SOURCE is not set"),
            _ if link.is_none() => {
                waiting("not every member of this cluster is upgraded and running")
            }
            None if progress.source.is_none() => waiting("connecting to the source"),
            problem => problem,
        };
        status.state = match problem {
            None => FollowerState::Following,
            Some(Problem::Halted(_)) => FollowerState::Halted,
            Some(_) => FollowerState::Waiting,
        };
        status.error = problem.map(|problem| problem.to_string());
        (status.source, status.entries) = (progress.source.clone(), progress.entries);
        status.last_answer_ms = progress.answered.map(|at| millis(at.elapsed()));
        status.digest = progress.digest;
        if let (Some(link), Wanted::After(fetched)) = (link, wanted) {
            let (marks, position) = (progress.marks, link.position);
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
