//! The events of jobs, between the plan that causes them and the plan that stores them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;
use queen_cycle_core::{Ready, Reply, Round};
use queen_cycle_transactions::{PartAnswer, PushReply, Writer};
use queen_planner::consume::DeliveryEvent;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{PartitionId, Tenant};

use crate::Cycle;

/// With errors of 1 KiB, these take about 20 MiB.
const BUFFERED_MAX: usize = 16_384;

/// The events of applied entries, until a background job stores them.
#[derive(Debug, Default)]
pub struct EventBuffer(Mutex<Buffered>);

#[derive(Debug, Default)]
struct Buffered {
    events: VecDeque<DeliveryEvent>,
    dropped: u64,
    writer: Option<Waker>,
}

impl EventBuffer {
    fn add(&self, events: Vec<DeliveryEvent>, dropped: u64) {
        let mut buffered = self.0.lock();
        let room = BUFFERED_MAX - buffered.events.len();
        buffered.dropped += dropped + events.len().saturating_sub(room) as u64;
        buffered.events.extend(events.into_iter().take(room));
        if let Some(writer) = buffered.writer.take() {
            writer.wake();
        }
    }

    /// The number of buffered events. If there are none, the next one wakes `writer`.
    pub fn watch(&self, writer: &Waker) -> usize {
        let mut buffered = self.0.lock();
        buffered.writer = buffered.events.is_empty().then(|| writer.clone());
        buffered.events.len()
    }

    /// The oldest events, and the number of those that found no room since the last call.
    pub fn take(&self, limit: usize) -> (Vec<DeliveryEvent>, u64) {
        let mut buffered = self.0.lock();
        let count = limit.min(buffered.events.len());
        let events = buffered.events.drain(..count).collect();
        if buffered.events.is_empty() {
            buffered.events.shrink_to_fit();
        }
        (events, std::mem::take(&mut buffered.dropped))
    }
}

/// A push of events to the trace queue.
#[derive(Debug)]
pub struct EventPush {
    tenant: Tenant,
    subjects: BTreeSet<PartitionId>,
    parts: Vec<PushPart>,
}

impl EventPush {
    /// `subjects` are the tenant's partitions that the events in `parts` are about.
    pub fn new(tenant: Tenant, subjects: BTreeSet<PartitionId>, mut parts: Vec<PushPart>) -> Self {
        // The events of a job share their transactionId, and are not duplicates.
        for item in parts.iter_mut().flat_map(|part| &mut part.items) {
            item.leader = None;
        }
        Self { tenant, subjects, parts }
    }

    /// An erasure deletes its partitions before it searches the trace queue, so it finds every
    /// event that passes this check.
    pub(super) fn plan(
        self,
        round: &mut Round<'_>,
        writer: &mut Writer,
        reply: Reply<Vec<PartAnswer>>,
    ) {
        let exists = |id: &PartitionId| round.queue_of_partition(self.tenant, *id).is_some();
        let parts = if self.subjects.iter().all(exists) { self.parts } else { Vec::new() };
        writer.push(round, parts, PushReply::Parts(reply));
    }
}

impl Cycle {
    /// Passes the events of jobs to this buffer.
    #[must_use]
    pub fn with_events(mut self, buffer: Arc<EventBuffer>) -> Self {
        self.planners.events = buffer;
        self
    }
}

/// Buffers the events of this plan once it is applied, so none tells of an ack that was lost.
pub(super) fn buffer_when_applied(round: &mut Round<'_>, buffer: &Arc<EventBuffer>) {
    let (events, dropped) = round.engine.take_events(round.state);
    if !events.is_empty() {
        let buffer = buffer.clone();
        round.plans.after_planned(
            &round.draft,
            Ready::Done(Box::new(move || buffer.add(events, dropped))),
        );
    }
}
