//! What the cycle reads from the engine, or takes from it, beside the results of operations.

use std::collections::BTreeMap;
use std::ops::Range;

use queen_model::MessageMetadata;
use queen_ops::consume::Flow;
use queen_planner_ingest::caps::Caps;
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{LetterEntry, QueueNumber, State};

use super::Engine;
use crate::consume::{
    DeliveryEvent, DiskLedger, EngineGroup, Exhausted, JobResult, PartKey, Passes, head, holds,
};

/// Of one group.
const LEASES_LISTED_MAX: usize = 65_536;

/// What is going on in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLoad {
    /// Partitions in its ready list.
    pub ready: usize,
    /// Leases that hold a partition of it.
    pub holders: usize,
    /// Messages settled per second of lease; 0 while that was not measured.
    pub drain_rate: u64,
}

/// What the engine holds, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Groups it knows.
    pub groups: usize,
    /// Parts it holds.
    pub parts: usize,
    /// Live leases by id.
    pub leases: usize,
    /// Partitions that got messages which some group has yet to look for.
    pub arrivals: usize,
}

impl Engine {
    /// What an autopilot goes by: partitions that may be ready, consumers that hold some, messages settled per second
    /// of lease.
    pub fn load(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) -> GroupLoad {
        if self.limiter(state).try_load(group) {
            self.update_list(state, overlay, group);
        }
        GroupLoad {
            ready: self.throttles.ready_count(group, self.readiness.len(group)),
            holders: self.cursors.holders(group),
            drain_rate: self.readiness.drain_rate(group),
        }
    }

    /// Counts for metrics.
    pub fn stats(&self) -> EngineStats {
        EngineStats {
            groups: self.groups.len(),
            parts: self.cursors.len(),
            leases: self.cursors.lease_count(),
            arrivals: self.readiness.arrivals(),
        }
    }

    /// Whether a group has cursors or claims that may not be applied yet.
    pub fn has_parts(&self, group: EngineGroup) -> bool {
        self.cursors.has_any(group)
    }

    /// The results of jobs since the last call of [`Engine::take_flows`].
    pub fn job_results(&self) -> &[JobResult] {
        &self.flows.results
    }

    /// The leased partitions of each group of a tenant, or of all. One may be repeated.
    pub fn leased(&self, tenant: Option<Tenant>) -> BTreeMap<EngineGroup, Vec<PartitionId>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        let is_selected =
            |key: &PartKey| tenant.is_none_or(|it| it == self.groups.get(key.1).tenant);
        for (partition, group, _) in self.cursors.leased_parts().filter(is_selected) {
            let listed = groups.entry(group).or_default();
            listed.extend((listed.len() < LEASES_LISTED_MAX).then_some(partition));
        }
        groups
    }

    /// The counts since the last call.
    pub fn take_flows(&mut self) -> BTreeMap<QueueNumber, Flow> {
        self.flows.take()
    }

    /// Notes the replay of a dead letter, with the offset of its copy in the same partition.
    pub fn note_replay(&mut self, letter: &LetterEntry, copy: Option<Offset>, now: Micros) {
        self.events.replayed(letter, copy, now);
    }

    /// Whether [`Engine::take_events`] may return any.
    #[inline]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The events since the last call, and the number of those that did not fit.
    pub fn take_events(&mut self, state: &State) -> (Vec<DeliveryEvent>, u64) {
        self.events.take(state)
    }

    /// Adds metadata to each [`DeadMessage`](crate::consume::DeadMessage) that a request has read.
    pub fn note_metadata(
        &mut self,
        ticket: u64,
        id: PartitionId,
        found: Vec<(Offset, MessageMetadata)>,
    ) {
        self.letters.note_metadata(ticket, id, found);
    }

    /// Forgets the metadata of the requests that have been decided.
    pub fn retain_metadata(&mut self, is_pending: impl Fn(u64) -> bool) {
        self.letters.retain_metadata(is_pending);
    }

    /// The next message to read and pass to [`Engine::dead_letter_exhausted`].
    pub fn take_exhausted(&mut self) -> Option<Exhausted> {
        self.letters.take_exhausted()
    }

    /// The messages at which partitions were held since the last call.
    pub fn take_newly_held(&mut self) -> Vec<((PartitionId, EngineGroup), Offset)> {
        self.letters.take_held()
    }

    /// The disk space that consumers may use.
    pub fn disk(&self) -> &DiskLedger {
        &self.disk
    }

    /// The same, to change it.
    pub fn disk_mut(&mut self) -> &mut DiskLedger {
        &mut self.disk
    }

    /// The first of the stored messages that a group settles if it passes these offsets.
    pub fn unsettled_in(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        passed: &[Range<Offset>],
    ) -> Vec<Offset> {
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::Stored));
        let Some((view, parts)) = found else { return Vec::new() };
        let offsets = holds::unsettled_in(&view, parts, passed);
        self.unload_if_idle(view.key);
        offsets
    }

    /// Returns by how much the backlog of each partition would fall, which is that of its slowest
    /// group, and the number of passed messages.
    pub fn relief_by(
        &self,
        (state, caps): (&State, &Caps),
        passes: &Passes,
    ) -> (BTreeMap<PartitionId, u64>, u64) {
        self.holders(state).relief(caps, passes)
    }
}
