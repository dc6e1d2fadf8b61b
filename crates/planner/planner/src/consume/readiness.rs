//! Owns each group's ready list, the partitions that wait for a time, and the groups to wake.
//!
//! It reads the groups and the cursors, and tells a cursor which of its spans wait. A list is filled from the state on its
//! first use, and is kept by events from then on (`offers.rs`).

mod arrivals;
#[cfg(feature = "invariants")]
mod check;
mod fill;
mod offers;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_planner_ingest::names::Name;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_scheduler::ReadyList;

use super::{
    CursorKey, EngineGroup, GroupName, GroupSet, Groups, PartKey, PerGroup, Table, cursor_key,
};
use arrivals::Arrivals;
pub(super) use fill::Walk;
use waits::Waits;

/// No partition has this number. It wakes a pop that takes any.
const ANY: PartitionId = PartitionId(0);

/// What only the log knows about the times of a partition's messages.
#[derive(Clone, Copy, Default)]
pub(crate) struct Finding {
    /// This message was appended at or before this time.
    pub(crate) appended_by: Option<(Offset, Micros)>,
    /// Until this time, a conflating group's newest message that has waited for `delayedProcessing` is below this offset.
    pub(crate) newest_below: Option<(Offset, Micros)>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct GroupList {
    ready: ReadyList,
    /// The number of the first arrival that is not in the list; `None` before the list is filled.
    seen: Option<u64>,
    /// The next partition of the walk that fills the list from the state, until that has ended.
    filling: Option<PartitionId>,
    /// Partitions of the list that must reach their keys before a limited group is served again.
    unsorted: Option<usize>,
    has_waiting_pops: bool,
    /// Whether its last claim stopped before it had visited every ready partition.
    is_cut_short: bool,
    /// Whether its queue had `unorderedSpread` when the list was filled.
    is_unordered: bool,
    /// Whether any of its pops has offered to share a partition with other leases.
    has_sharing_pops: bool,
    /// Leased partitions that only such a pop can take. Other pops do not visit them.
    shared: BTreeSet<PartitionId>,
    /// Messages settled per second of lease, smoothed; 0 before the first measurement.
    drain_rate: u64,
    /// The results of reads, until their partition is delivered or waits.
    findings: Table<PartitionId, Finding>,
}

#[derive(Default)]
struct QueueEntry {
    /// The groups that have waiting pops.
    waiting: Vec<EngineGroup>,
    arrivals: Arrivals,
}

#[derive(Default)]
pub(crate) struct Readiness {
    lists: PerGroup<GroupList>,
    queues: Table<(Tenant, Arc<str>), QueueEntry>,
    waits: Waits,
    woken: Vec<(EngineGroup, PartitionId)>,
}

/// Waiting pops.
impl Readiness {
    pub(super) fn set_waiting(&mut self, group: EngineGroup, name: &GroupName, waits: bool) {
        if std::mem::replace(&mut self.lists.get_mut(group).has_waiting_pops, waits) != waits {
            let queue = self.queues.entry((name.tenant, name.queue.clone())).or_default();
            if waits {
                queue.waiting.push(group);
            } else {
                queue.waiting.retain(|waiting| *waiting != group);
            }
        }
    }

    pub(super) fn waiting_on(&self, tenant: Tenant, queue: &str) -> &[EngineGroup] {
        self.queues.get(&Name(tenant, queue)).map_or(&[], |queue| &queue.waiting)
    }

    pub(super) fn wake(&mut self, (partition, group): CursorKey) {
        self.woken.push((group, partition));
    }

    /// Wakes a pop that takes any partition.
    pub(super) fn wake_any(&mut self, group: EngineGroup) {
        self.wake((ANY, group));
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(super) fn take_woken(&mut self) -> Vec<(EngineGroup, PartitionId)> {
        std::mem::take(&mut self.woken)
    }
}

/// Claims.
impl Readiness {
    /// A pop is about to take from the list. If it shares partitions, those come first.
    pub(super) fn begin_claim(&mut self, group: EngineGroup, shares_partitions: bool) {
        let list = self.lists.get_mut(group);
        list.is_cut_short = false;
        list.has_sharing_pops |= shares_partitions;
        while shares_partitions && let Some(partition) = list.shared.pop_last() {
            list.ready.push_front(partition);
        }
    }

    pub(super) fn note_sharing_pop(&mut self, group: EngineGroup) {
        self.lists.get_mut(group).has_sharing_pops = true;
    }

    /// Takes the partition that has waited longest.
    pub(super) fn take(&mut self, group: EngineGroup) -> Option<PartitionId> {
        self.lists.get_mut(group).ready.pop_front()
    }

    /// Puts a partition before the others, unless it is in the list.
    pub(super) fn put_back(&mut self, (partition, group): CursorKey) {
        self.lists.get_mut(group).ready.push_front(partition);
    }

    /// A claim stops early to bound its time. Its pop continues in the next plan.
    pub(super) fn cut_short(&mut self, group: EngineGroup) {
        self.lists.get_mut(group).is_cut_short = true;
        self.wake_any(group);
    }

    pub(super) fn was_cut_short(&self, group: EngineGroup) -> bool {
        self.lists.get(group).is_some_and(|list| list.is_cut_short)
    }

    pub(super) fn finding(&self, (partition, group, _): PartKey) -> Finding {
        let found = self.lists.get(group).and_then(|list| list.findings.get(&partition));
        found.copied().unwrap_or_default()
    }

    /// Stores the result of a read, and makes its partition the next that is claimed.
    pub(super) fn claim_again(&mut self, key: PartKey, finding: Finding) {
        self.lists.get_mut(key.1).findings.insert(key.0, finding);
        self.put_back(cursor_key(key));
        self.wake(cursor_key(key));
    }

    pub(super) fn forget_finding(&mut self, (partition, group, _): PartKey) {
        let findings = &mut self.lists.get_mut(group).findings;
        if !findings.is_empty() {
            findings.remove(&partition);
        }
    }

    /// Notes a batch that was settled as a whole.
    pub(super) fn drained(&mut self, group: EngineGroup, messages: u64, took_us: i64) {
        let rate = messages.saturating_mul(1_000_000) / u64::try_from(took_us).unwrap_or(0).max(1);
        let smoothed = &mut self.lists.get_mut(group).drain_rate;
        // The newest counts a quarter, so that one slow batch changes little.
        *smoothed = if *smoothed == 0 { rate } else { (*smoothed / 4) * 3 + rate / 4 };
    }
}

/// Measurements, and the end of groups.
impl Readiness {
    pub(super) fn len(&self, group: EngineGroup) -> usize {
        self.lists.get(group).map_or(0, |list| list.ready.iter().len())
    }

    pub(super) fn bytes(&self, group: EngineGroup) -> usize {
        self.lists.get(group).map_or(0, |list| list.ready.bytes())
    }

    pub(super) fn drain_rate(&self, group: EngineGroup) -> u64 {
        self.lists.get(group).map_or(0, |list| list.drain_rate)
    }

    pub(super) fn arrivals(&self) -> usize {
        self.queues.values().map(|queue| queue.arrivals.len()).sum()
    }

    /// Forgets a group's list. Its next use fills it again.
    pub(super) fn unload(&mut self, group: EngineGroup) {
        let list = self.lists.get_mut(group);
        (list.seen, list.filling, list.unsorted, list.is_cut_short) = (None, None, None, false);
        (list.ready, list.shared, list.findings) = Default::default();
    }

    /// Forgets all about groups that have been collected.
    pub(super) fn forget(&mut self, gone: &GroupSet, groups: &Groups) {
        for group in gone {
            *self.lists.get_mut(*group) = GroupList::default();
        }
        self.queues.retain(|(tenant, name), queue| {
            queue.waiting.retain(|group| !gone.contains(group));
            !groups.of_queue(*tenant, name).is_empty()
        });
        self.woken.retain(|(group, _)| !gone.contains(group));
        self.waits.remove_groups(gone);
    }
}
