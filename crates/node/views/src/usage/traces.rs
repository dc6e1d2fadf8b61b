//! The traces and job events in the usage report.

use std::collections::BTreeMap;

use queen_api::usage::HeldBy;
use queen_record::ids::Tenant;
use queen_state::{Queue, State};

use crate::lag_report::reported_queues;
use crate::trace_queue::{self, event_lanes};

/// What the report shows in place of a queue's name.
pub(super) const NAME: &str = "(traces)";

/// The trace queues by their keepers.
pub(super) struct TraceQueues(BTreeMap<Tenant, TraceUsage>);

pub(super) struct TraceUsage {
    /// The tenant whose traces they are.
    pub(super) owner: Tenant,
    /// The retained bytes.
    pub(super) holders: BTreeMap<HeldBy, u64>,
}

impl TraceQueues {
    pub(super) fn of(state: &State) -> Self {
        let usage = |(owner, queue): (Tenant, &Queue)| {
            let events: i64 = event_lanes(state, queue).map(|(_, row)| row.retained_bytes).sum();
            let parts =
                [(HeldBy::JobEvents, events), (HeldBy::Traces, queue.retained_bytes - events)];
            let holders = parts.map(|(holder, bytes)| (holder, u64::try_from(bytes).unwrap_or(0)));
            (queue.tenant, TraceUsage { owner, holders: holders.into() })
        };
        Self(trace_queue::all(state).map(usage).collect())
    }

    pub(super) fn get(&self, keeper: Tenant) -> Option<&TraceUsage> {
        self.0.get(&keeper)
    }

    /// The ordinary queues, and then these.
    pub(super) fn with_others<'s>(&self, state: &'s State) -> impl Iterator<Item = &'s Queue> {
        let others = reported_queues(state).into_iter();
        let own = trace_queue::all(state).map(|(_, queue)| queue);
        others.filter(|queue| !self.0.contains_key(&queue.tenant)).chain(own)
    }
}
