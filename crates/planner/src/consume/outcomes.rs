//! Owns what deliveries leave behind: dead letters and their disk space, events, and counts.
//!
//! Each of its types is told about a part before that changes, and reads it. None calls another
//! component. No decision depends on the events or the counts.

mod disk;
mod events;
mod letters;

use std::collections::BTreeMap;

use queen_ops::consume::Flow;
use queen_state::QueueNumber;

use super::settling::Settlement;
use super::{MessageAck, PartitionAcks, View};
use crate::ack::{ItemVerdict, Verdict};
pub(super) use disk::LetterRoom;
pub use disk::{DiskLedger, DiskRoom};
pub use events::DeliveryEvent;
pub(super) use events::{Events, LateCompletions, Rejections};
pub use letters::{DeadMessage, Exhausted};
pub(super) use letters::{Filing, Letters, check_letters};

/// The deliveries of each queue and their results, for the metrics.
#[derive(Default)]
pub(super) struct Flows(BTreeMap<QueueNumber, Flow>);

impl Flows {
    pub(super) fn take(&mut self) -> BTreeMap<QueueNumber, Flow> {
        std::mem::take(&mut self.0)
    }

    pub(super) fn count(&mut self, view: &View<'_>, delivered: u64, completed: u64) {
        let flow = self.0.entry(view.row.queue).or_default();
        flow.delivered += delivered;
        flow.completed += completed;
    }

    pub(super) fn count_failures(
        &mut self,
        view: &View<'_>,
        call: &PartitionAcks,
        settlement: &Settlement,
    ) {
        let decision = &settlement.decided.decision;
        let is_failure = |(item, result): &(&MessageAck, &ItemVerdict)| {
            matches!(item.verdict, Verdict::Failed | Verdict::Dead)
                && matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered)
        };
        let failed = call.items.iter().zip(&decision.items).filter(is_failure).count();
        if failed + decision.dead.len() > 0 {
            let flow = self.0.entry(view.row.queue).or_default();
            flow.failed += failed as u64;
            flow.dead_lettered += decision.dead.len() as u64;
        }
    }
}
