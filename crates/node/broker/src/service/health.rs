//! What a node says about its own health.

use std::sync::atomic::Ordering;

use queen_api::Health;

use super::Broker;
use crate::cluster;

impl Broker {
    /// The cluster version that requests may use.
    fn cluster_version(&self) -> u32 {
        let lifecycle = &self.shared.node.lifecycle;
        let is_clustered = lifecycle.cluster.get().is_some();
        // A single node stores its rise with its next entry, and uses the new version for that.
        let rises = !(is_clustered || lifecycle.is_standby() || lifecycle.awaits_floor());
        let state = self.shared.data.state.read();
        if rises { state.reads() } else { state.catalogue() }
    }

    pub(super) fn own_health(&self) -> Health {
        let _fatal = queen_api::panic::fatal();
        let failed = self.shared.node.lifecycle.failed.lock().clone();
        let damage = self.shared.damage.met.shown(self.shared.data.reader.qlog());
        let unknown = damage.as_ref().filter(|damage| !damage.is_accepted);
        let unknown = unknown.map(|damage| damage.text.clone());
        let applied = self.shared.progress.applied.load(Ordering::Relaxed);
        let standing = cluster::standing(&self.shared, applied);
        let lifecycle = &self.shared.node.lifecycle;
        let is_clustered = lifecycle.cluster.get().is_some();
        let catalogue = self.cluster_version();
        Health {
            role: if failed.is_some() { "stopped" } else { standing.role },
            term: standing.term,
            serving: failed.is_none() && unknown.is_none() && standing.reason.is_none(),
            applied,
            committed: standing.committed,
            is_clustered,
            has_leader: standing.has_leader,
            lag: standing.lag,
            quorum_ack: standing.quorum_ack,
            catalogue,
            storage_ready: failed.is_none(),
            reason: failed.or(unknown).or(standing.reason),
            damage: damage.filter(|damage| damage.is_lost).map(|damage| damage.text),
            refused: self.shared.health.refused.get().cloned(),
            skipped: self.shared.health.skipped.clone(),
        }
    }
}
