//! Walks over a queue's partitions that let the writer in between.

use std::ops::ControlFlow;
use std::sync::Arc;

use queen_model::{DeliveryLimits, PartitionKey};
use queen_record::hash::queue_id;
use queen_record::ids::{PartitionId, QueueId, Tenant};
use queen_state::{Partition, Queue, QueueNumber, State};

use crate::Views;
use crate::focus::Focus;

/// Rows looked at under one hold of the state's lock, cursors included: a fraction of a millisecond.
const ROWS_PER_HOLD: usize = 2048;
/// Partitions looked at under one hold however many groups there are.
const PARTITIONS_PER_HOLD_MIN: usize = 8;

/// A queue to walk. One of the same name that was made meanwhile is another one.
#[derive(Clone, Debug)]
pub struct Target {
    /// The queue's tenant.
    pub tenant: Tenant,
    /// The queue's name.
    pub name: Arc<str>,
    number: QueueNumber,
    pub(super) focus: Focus,
}

impl Target {
    /// The target for a walk over this queue and all its groups.
    pub fn of(queue: &Queue) -> Self {
        Self {
            tenant: queue.tenant,
            name: queue.name.clone(),
            number: queue.number,
            focus: Focus::All,
        }
    }

    /// The same queue, for a walk that needs only some of its groups.
    pub(crate) fn focused(&self, focus: Focus) -> Self {
        Self { focus, ..self.clone() }
    }

    /// The queue of this name, as it is now.
    pub fn find(views: &Views, tenant: Tenant, name: &str) -> Option<Self> {
        views.state.read().queue(tenant, name).map(Self::of)
    }

    /// The queue, unless it was deleted.
    pub fn queue<'s>(&self, state: &'s State) -> Option<&'s Queue> {
        state.queue(self.tenant, &self.name).filter(|queue| queue.number == self.number)
    }

    /// Its number in the state.
    pub(crate) fn number(&self) -> QueueNumber {
        self.number
    }

    /// Routes to its logs.
    pub fn route(&self) -> QueueId {
        queue_id(self.tenant, &self.name)
    }
}

/// One partition under the lock.
#[derive(Clone, Copy)]
pub struct At<'s> {
    /// The locked state.
    pub state: &'s State,
    /// The partition's queue.
    pub queue: &'s Queue,
    /// The partition's ID.
    pub id: PartitionId,
    /// The partition's row.
    pub row: &'s Partition,
}

impl<'s> At<'s> {
    /// The partition's name.
    pub fn name(&self) -> &'s str {
        self.state.partition_name(self.row)
    }

    /// The partition's key under these limits.
    pub(crate) fn key(&self, limits: &DeliveryLimits) -> PartitionKey<'s> {
        limits.partition_key(self.name(), self.row.traits())
    }
}

/// Where a walk stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Walked {
    /// At the end, or the queue is gone.
    Ended,
    /// The hold is over; the walk goes on at this partition.
    Paused(PartitionId),
    /// The visitor wants no more; this partition comes next.
    Stopped(PartitionId),
}

pub(super) fn partitions_per_hold(groups: usize) -> usize {
    (ROWS_PER_HOLD / (1 + groups)).max(PARTITIONS_PER_HOLD_MIN)
}

/// Visits partitions from `from` on under one hold of the lock, at most `max`.
pub fn hold(
    views: &Views,
    target: &Target,
    from: PartitionId,
    max: usize,
    visit: &mut impl FnMut(At<'_>) -> ControlFlow<()>,
) -> Walked {
    let state = views.state.read();
    let Some(queue) = target.queue(&state) else { return Walked::Ended };
    let most = partitions_per_hold(queue.groups().count()).min(max);
    let mut ids = queue.partitions_from(from);
    let mut stopped = false;
    for id in ids.by_ref().take(most) {
        let Some(row) = state.partition(id) else { continue };
        stopped = visit(At { state: &state, queue, id, row }).is_break();
        if stopped {
            break;
        }
    }
    ids.next().map_or(Walked::Ended, if stopped { Walked::Stopped } else { Walked::Paused })
}

/// Visits all partitions in the order they were made, hold by hold.
pub(crate) fn all(views: &Views, target: &Target, mut visit: impl FnMut(At<'_>)) {
    let mut visit = |at: At<'_>| {
        visit(at);
        ControlFlow::Continue(())
    };
    let mut from = PartitionId(0);
    while let Walked::Paused(next) = hold(views, target, from, usize::MAX, &mut visit) {
        from = next;
    }
}

/// A tenant's queues as they are now.
pub(crate) fn queues(views: &Views, tenant: Tenant) -> Vec<Target> {
    views.state.read().catalog().queues(tenant).map(Target::of).collect()
}

/// The named queue, or all of a tenant's; `None` if the named one does not exist.
pub(crate) fn selected(views: &Views, tenant: Tenant, name: Option<&str>) -> Option<Vec<Target>> {
    match name {
        Some(name) => Target::find(views, tenant, name).map(|target| vec![target]),
        None => Some(queues(views, tenant)),
    }
}
