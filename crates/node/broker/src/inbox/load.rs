//! Whose a request is, and an estimate of the time that it takes on the core thread.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use queen_api::{BATCH_DEFAULT, PopTarget};
use queen_cycle::Command;
use queen_lookup::{Answer, Found};
use queen_planner_ingest::push::PushPart;
use queen_record::ids::Tenant;

/// Costs in nanoseconds. Only their order of magnitude matters.
const REQUEST_NS: u64 = 3000;
/// A partition, key or timer, or an acknowledgment in a transaction.
const ROW_NS: u64 = 2000;
const MESSAGE_NS: u64 = 300;
const BYTE_NS: u64 = 1;
/// From this cost, about 96 KiB or 40 partitions, a request is worth a round of its own. That round needs its own sync, which
/// takes about as much CPU time.
const LARGE_NS: u64 = 100_000;

/// What the scheduler knows of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// `None` for administration.
    pub(super) tenant: Option<Tenant>,
    /// The hash of the first queue that it names.
    pub(super) queue: Option<u64>,
    pub(super) cost_ns: u64,
    /// What it appends to the logs.
    pub(super) bytes: usize,
}

impl Load {
    pub(super) fn of(command: &Command) -> Self {
        let rows = |tenant, rows| Self::new(Some(tenant), None, rows, 0);
        match command {
            Command::Push(parts, _) => {
                Self::of_parts(parts.first().map(|part| part.tenant), parts, 0)
            }
            Command::PushBatches(parts, action, _) => {
                let load = Self::of_parts(parts.first().map(|part| part.tenant), parts, 0);
                // Like the step of a commit, it must not be overtaken by its transaction's end.
                let is_step = matches!(action, queen_api::BatchAction::AddTo(_));
                Self { queue: load.queue.filter(|_| !is_step), ..load }
            }
            Command::Transaction(commit, _) => {
                let rows = commit.acks.len()
                    + commit.positions.len()
                    + commit.kv.len()
                    + commit.timers.len();
                let load = Self::of_parts(Some(commit.tenant), &commit.parts, rows);
                // The end of an open transaction must not overtake a step whose caller has timed out.
                Self { queue: load.queue.filter(|_| commit.purpose.step().is_none()), ..load }
            }
            Command::Import(step, _) => Self::of_parts(
                Some(step.tenant),
                &step.parts,
                step.consumed.len() + step.letters.len(),
            ),
            Command::Pop(_, request, _) => {
                let pop = request;
                let queue = match &pop.target {
                    PopTarget::Queue(queue) | PopTarget::Partition { queue, .. } => Some(&**queue),
                    PopTarget::Labels { .. } => None,
                };
                let messages = pop.batch.unwrap_or(BATCH_DEFAULT);
                let partitions = pop.partitions.unwrap_or(1).min(messages);
                Self::new(Some(pop.tenant), queue, partitions as usize, messages as usize)
            }
            Command::Ack(acks, _) => {
                let runs = acks.items.chunk_by(|one, next| {
                    (one.partition_id, one.partition_uuid)
                        == (next.partition_id, next.partition_uuid)
                });
                Self::new(Some(acks.tenant), None, runs.count(), acks.items.len())
            }
            Command::RenewLease(request, _) => rows(request.tenant, 1),
            Command::Kv(command) => rows(command.tenant, command.ops.len()),
            Command::Timers(request, _) => rows(request.tenant, request.changes.len()),
            _ => Self::new(None, None, 1, 0),
        }
    }

    /// The cost of the result of a lookup.
    pub(super) fn of_event(command: &Command) -> Self {
        match command {
            Command::Answer(Answer { found: Found::Claims { reads, .. }, .. }) => {
                Self::new(None, None, reads.len(), 0)
            }
            _ => Self::new(None, None, 0, 0),
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.cost_ns >= LARGE_NS
    }

    fn of_parts(tenant: Option<Tenant>, parts: &[PushPart], other_rows: usize) -> Self {
        let (messages, bytes) =
            parts.iter().fold((0, 0), |sum, part| (sum.0 + part.items.len(), sum.1 + part.bytes()));
        let queue = parts.first().map(|part| &*part.queue);
        let load = Self::new(tenant, queue, parts.len() + other_rows, messages);
        Self { cost_ns: load.cost_ns + bytes as u64 * BYTE_NS, bytes, ..load }
    }

    fn new(tenant: Option<Tenant>, queue: Option<&str>, rows: usize, messages: usize) -> Self {
        let queue = queue.map(|name| FixedState::default().hash_one(name));
        let cost_ns = REQUEST_NS + rows as u64 * ROW_NS + messages as u64 * MESSAGE_NS;
        Self { tenant, queue, cost_ns, bytes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use queen_api::{Ack, AckStatus, Acks};
    use queen_record::ids::PartitionId;
    use tokio::sync::oneshot;

    use super::*;

    fn acks(partitions: impl Iterator<Item = u64>) -> Load {
        let ack = |id| Ack::new(String::new(), Some(PartitionId(id)), None, AckStatus::Completed);
        let acks = Acks::new(Tenant::DEFAULT, "g".to_owned(), partitions.map(ack).collect());
        Load::of(&Command::Ack(acks, oneshot::channel().0))
    }

    #[test]
    fn acks_are_large_by_their_partitions() {
        assert!(acks(0..100).is_large());
        assert!(!acks(std::iter::repeat_n(7, 100)).is_large());
    }

    /// Such as a transaction that acks ten messages, pushes ten to each of two queues and writes a key.
    #[test]
    fn a_dozen_rows_are_not_worth_a_sync_of_their_own() {
        assert!(!Load::new(None, None, 13, 20).is_large());
    }
}
