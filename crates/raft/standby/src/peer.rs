//! What the nodes of two clusters tell each other about themselves, on every connection and in both directions.

use std::time::Duration;

use queen_cluster_types::{ClusterRole, OtherCluster};
use queen_model::{KINDS_VERSION, LinkRole};
use queen_raft::remote::{Channel, Remote};
use tokio::time::Instant;

use crate::order::accepts_writes;
use crate::protocol::{
    self, NodeStatus, Problem, Promotion, Request, SILENCE_MAX, WATCH_MAX, Watch,
};
use crate::{Standby, fence, pause, rival};

/// How long a report about the other cluster's role is believed.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// What this node has heard. It is locked after the state, never before.
#[derive(Default)]
pub(crate) struct Peer {
    pub(crate) fence: fence::Watch,
    pub(crate) pause: pause::Pause,
    /// When the other cluster's leader last reported a role that needs an operator, and that cluster's ID.
    other: Option<(Instant, OtherCluster, Option<u32>)>,
}

impl Peer {
    pub(crate) fn other(&self) -> Option<OtherCluster> {
        self.other.filter(|(at, ..)| at.elapsed() < REPORT_AGE_MAX).map(|(_, other, _)| other)
    }
}

impl Standby {
    /// This node as it describes itself.
    pub(crate) fn node_status(&self) -> NodeStatus {
        let others_read = self.remote.get().map(Remote::others_read);
        let state = self.state.read();
        let version = state.reads().min(KINDS_VERSION);
        let link = self.options.link(&state);
        let promoted = link.filter(|link| link.role == LinkRole::Promoted);
        let peer = self.peer.lock();
        NodeStatus {
            applied: state.applied().0,
            is_leader: self.queue.is_leading(),
            promoted_id: promoted.map(|link| link.id),
            version,
            cluster_version: state.catalogue(),
            members_version: others_read.map(|others| others.min(version).max(state.catalogue())),
            now_us: state.last_now().0,
            oldest_queue_us: rival::oldest_queue_us(&state),
            id: link.map(|link| link.id),
            accepts_writes: accepts_writes(self.options.role(&state)),
            promotion: promoted
                .map(|link| Promotion { at_us: link.since.0, copied: link.position.index }),
            is_fenced: link.is_some() && state.fence().is_some(),
            is_switching: peer.pause.is_switching(),
            refused_ms: peer.pause.refused_ms(),
            missing: None,
            erased: self.erased.lock().own,
        }
    }

    /// Takes note of a node of another cluster. `address` is set if this node connected to it.
    pub(crate) fn hear(&self, theirs: &NodeStatus, address: Option<&str>) {
        if address.is_some() && theirs.is_leader {
            self.compare_age(theirs);
        }
        let state = self.state.read();
        let (link, is_writer) =
            (self.options.link(&state), accepts_writes(self.options.role(&state)));
        if link.is_some_and(|link| Some(link.id) == theirs.id) {
            return;
        }
        let mut peer = self.peer.lock();
        peer.pause.hear(theirs, link);
        // A node that has not reached this cluster's position may not have applied its own demotion.
        let is_current = theirs.is_leader
            && link.is_none_or(|link| theirs.applied >= link.position.index || theirs.is_fenced);
        if is_current && (theirs.accepts_writes || theirs.promoted_id.is_some()) {
            // Until a switchover, that is the normal role of a standby's source.
            if link.is_none_or(|link| link.role != LinkRole::Standby) {
                peer.other = Some((Instant::now(), OtherCluster::Writable, theirs.id));
            }
        } else if is_current && theirs.is_fenced {
            peer.other = Some((Instant::now(), OtherCluster::Fenced, theirs.id));
        } else if theirs.is_leader {
            // It has become a standby.
            peer.other.take_if(|(_, other, id)| *other == OtherCluster::Fenced && *id == theirs.id);
        }
        let is_superseded = is_writer && fence::supersedes(theirs, link);
        if is_superseded {
            peer.fence.superseded_by = Some(*theirs);
            self.superseded.notify_one();
        }
        let holds = self.remote.get().map(Remote::holds);
        let id = theirs.id.filter(|id| holds.is_some_and(|holds| holds.has(*id)));
        if peer.fence.answered(theirs, id, address) {
            self.queue.wake();
        }
    }

    /// L7. Only a leader stops: an empty follower may be about to join a standby.
    fn compare_age(&self, source: &NodeStatus) {
        let is_rival = {
            let state = self.state.read();
            self.options.role(&state) == ClusterRole::Primary
                && rival::is_older_primary(source, rival::oldest_queue_us(&state))
        };
        self.peer.lock().fence.has_older_primary = is_rival;
        if is_rival && self.queue.is_leading() {
            tracing::error!("{}", rival::REASON);
            (self.fail)(rival::REASON);
        }
    }

    /// This cluster's role has changed, so what it heard before no longer applies.
    pub(crate) fn forget_other(&self) {
        self.peer.lock().other = None;
    }

    /// Waits until the next report is due, or the other node's role changes. Returns its status.
    pub(crate) async fn watch(&self, channel: &mut Channel) -> Result<NodeStatus, Problem> {
        let erased_by_standbys = self.erased.lock().relayed();
        let request = Request::Watch(Watch { node: self.node_status(), erased_by_standbys });
        protocol::ask_status(channel, &request, WATCH_MAX + SILENCE_MAX).await
    }
}
