//! Owns what deliveries leave behind: dead letters and their disk space, events, and counts.
//!
//! Each of its types is told about a part before that changes, and reads it. None calls another
//! component. No decision depends on the events or the counts.

mod disk;
mod events;
mod letters;

use std::collections::BTreeMap;

use queen_ops::consume::Flow;
use queen_record::ids::{PartitionId, Uuid};
use queen_state::QueueNumber;

use super::settling::Settlement;
use super::{EngineGroup, PartitionAcks, View};
use crate::ack::{ItemVerdict, Verdict};
pub(super) use disk::LetterRoom;
pub use disk::{DiskLedger, DiskRoom};
pub use events::DeliveryEvent;
pub(super) use events::{Events, LateCompletions, Rejections};
pub use letters::{DeadMessage, Exhausted, Expired, FailedJob};
pub(super) use letters::{Filing, Letters, check_letters};

/// The results of a plan for which memory is kept.
const RESULTS_KEPT: usize = 1024;

/// How some jobs of one lease have ended in one partition.
#[derive(Clone, Copy, Debug)]
pub struct JobResult {
    /// The partition's queue.
    pub queue: QueueNumber,
    /// The group that holds the lease.
    pub group: EngineGroup,
    /// The partition of the jobs.
    pub partition: PartitionId,
    lease: Option<Uuid>,
    /// The number of completed jobs.
    pub completed: u64,
    /// Acks with `failed` or `dlq`, and with `retry` and an error. A key delay and a wait for room
    /// are no failures.
    pub failed: u64,
    /// If the lease has ended: the number of its jobs that have run.
    pub timed: u64,
    /// If the lease has ended: its duration.
    pub lease_us: i64,
}

/// The deliveries of each queue and their results, for the metrics.
#[derive(Default)]
pub(super) struct Flows {
    queues: BTreeMap<QueueNumber, Flow>,
    pub(super) results: Vec<JobResult>,
}

impl Flows {
    pub(super) fn take(&mut self) -> BTreeMap<QueueNumber, Flow> {
        self.results.clear();
        self.results.shrink_to(RESULTS_KEPT);
        std::mem::take(&mut self.queues)
    }

    /// For jobs that are delivered, or completed without a lease.
    pub(super) fn count(&mut self, view: &View<'_>, delivered: u64, completed: u64) {
        self.queues.entry(view.row.queue).or_default().delivered += delivered;
        if completed > 0 {
            self.count_result(view, None, completed);
        }
    }

    /// Returns the result of the lease, so that the caller can add to it.
    #[inline]
    pub(super) fn count_result(
        &mut self,
        view: &View<'_>,
        lease: Option<Uuid>,
        completed: u64,
    ) -> &mut JobResult {
        let (queue, (partition, group, _)) = (view.row.queue, view.key);
        self.queues.entry(queue).or_default().completed += completed;
        let is_same =
            |it: &JobResult| (it.partition, it.group, it.lease) == (partition, group, lease);
        if !self.results.last().is_some_and(is_same) {
            let (completed, failed, timed, lease_us) = (0, 0, 0, 0);
            let new =
                JobResult { queue, group, partition, lease, completed, failed, timed, lease_us };
            self.results.push(new);
        }
        let Some(result) = self.results.last_mut() else { unreachable!("one was just added") };
        result.completed += completed;
        result
    }

    /// Returns the number for [`JobResult::failed`].
    pub(super) fn count_failures(
        &mut self,
        view: &View<'_>,
        call: &PartitionAcks,
        settlement: &Settlement,
    ) -> u64 {
        let decision = &settlement.decided.decision;
        let (mut failed, mut retried) = (0, 0);
        for (item, result) in call.items.iter().zip(&decision.items) {
            if matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered) {
                let has_error = item.error.as_ref().is_some_and(|error| !error.is_empty());
                failed += u64::from(matches!(item.verdict, Verdict::Failed | Verdict::Dead));
                let is_deferred = item.waits_for_room || item.delays_key || item.lacks_handler;
                retried += u64::from(item.verdict == Verdict::Retry && has_error && !is_deferred);
            }
        }
        if failed > 0 || !decision.dead.is_empty() {
            let flow = self.queues.entry(view.row.queue).or_default();
            flow.failed += failed;
            flow.dead_lettered += decision.dead.len() as u64;
        }
        failed + retried
    }
}
