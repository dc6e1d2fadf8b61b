//! Transfers the leadership away from a full disk, and logs when a majority has no room.

use std::sync::Arc;

use queen_members::{HandOver, Member, Members};
use tokio::sync::RwLock;
use tokio::time::Instant;

use super::changes::at_rest;
use super::member::View;
use super::runtime::spawn;
use super::throttle::Throttle;
use super::types::Raft;

pub(crate) struct RoomWatch {
    raft: Raft,
    turn: Arc<RwLock<()>>,
    started: Instant,
    hand_over: HandOver,
    has_warned: bool,
    warnings: Throttle,
}

impl RoomWatch {
    pub(crate) fn new(raft: Raft, turn: Arc<RwLock<()>>) -> Self {
        Self {
            raft,
            turn,
            started: Instant::now(),
            hand_over: HandOver::default(),
            has_warned: false,
            warnings: Throttle::default(),
        }
    }

    pub(crate) fn check(&mut self, view: &View, members: &Members) {
        if !view.is_leader {
            self.hand_over.follow();
            self.has_warned = false;
            return;
        }
        self.log_room(members);
        if view.is_committed
            && let Some(to) =
                self.hand_over.decide(members, view.committed.0, self.started.elapsed())
        {
            tracing::warn!(
                to,
                "the leader's disk is full: transferring leadership to a node with room"
            );
            let raft = self.raft.clone();
            // This fails only once openraft has stopped, which the role watcher reports.
            let transfer = async move { raft.trigger().transfer_leader(to).await };
            spawn(at_rest(self.turn.clone(), transfer));
        }
    }

    fn log_room(&mut self, members: &Members) {
        let nodes = |condition: fn(&Member) -> bool| -> Vec<u64> {
            members.members.iter().filter(|it| condition(it)).map(|it| it.node).collect()
        };
        if members.push_room() > 0 {
            if std::mem::take(&mut self.has_warned) {
                tracing::info!("the disks of the other voters no longer limit pushes");
            }
        } else if !self.has_warned && self.warnings.allows("full") {
            self.has_warned = true;
            tracing::warn!(
                full = ?nodes(Member::is_full),
                unreachable = ?nodes(|member| !member.is_live),
                "no majority of the voters has disk space: pushes are refused (507); acks, pops \
                 and deletes still work. See `queen cluster status`"
            );
        }
    }
}
