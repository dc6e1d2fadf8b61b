//! How far a standby has carried out its source's erasures. Both clusters identify one by the version of its row.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Standby;
use crate::protocol::NodeStatus;

/// A standby that runs reports more often.
const SILENCE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Erased {
    pub(crate) own: u64,
    /// What the leader of each standby has reported, by link ID.
    reported: BTreeMap<u32, u64>,
}

impl Standby {
    /// Says that no member of this cluster has a byte of the erasures up to this version.
    pub fn set_erased(&self, version: u64) {
        self.erased.lock().own = version;
    }

    pub(crate) fn hear_erased(&self, id: u32, node: &NodeStatus) {
        if node.is_leader {
            self.erased.lock().reported.insert(id, node.erased);
        }
    }

    /// The standbys that this node knows of, each with its name, its version, and whether it is reporting.
    pub fn erased_by_standbys(&self) -> Vec<(String, u64, bool)> {
        let Some(holds) = self.remote.get().map(queen_raft::remote::Remote::holds) else {
            return Vec::new();
        };
        let (ids, all, reported) = (holds.ids(), holds.list(), &mut self.erased.lock().reported);
        reported.retain(|id, _| ids.contains(id));
        let row = |id: &u32| {
            let hold = holds.get(*id)?;
            let is_heard = all.iter().any(|(it, idle)| it.name == hold.name && *idle < SILENCE_MAX);
            let is_following = is_heard && hold.is_held();
            Some((hold.name, reported.get(id).copied().unwrap_or(0), is_following))
        };
        ids.iter().filter_map(row).collect()
    }
}
