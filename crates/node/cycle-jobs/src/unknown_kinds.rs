//! Decides when a job that no worker has a handler for becomes a dead letter.
//!
//! A worker returns such a job with a `retry` ack that uses no attempt, so that a deploy loses
//! nothing. The cursor records the first of those acks and counts them.

use queen_cycle_core::Round;
use queen_model::{Failure, OnRetriesExhausted};
use queen_planner::ack::Verdict;
use queen_planner::consume::PartitionAcks;

const PATIENCE_S: i64 = 15 * 60;
/// Time alone is not enough, because the job is not tried during a pause or while no worker runs.
const TRIES_MIN: u32 = 100;

/// Changes the verdict to `dlq` for each item that has been returned for too long. A queue that
/// would drop or hold the job keeps trying it.
pub fn give_up_overdue(round: &mut Round<'_>, call: &mut PartitionAcks, group: &str) {
    if !call.items.iter().any(|item| item.lacks_handler) {
        return;
    }
    let queue = round
        .state
        .partition(call.partition)
        .and_then(|row| round.state.queue_by_number(row.queue));
    let Some(queue) = queue.filter(|queue| {
        queue.tenant == call.tenant
            && queue.options.files_dead_letters()
            && queue.options.on_retries_exhausted != OnRetriesExhausted::Hold
    }) else {
        return;
    };
    let Some(Some(lease)) = call.lease else { return };
    let group = round.engine.group(call.tenant, &queue.name, group);
    let is_overdue = |failure: &Failure| {
        failure.lacks_handler
            && failure.attempt >= TRIES_MIN
            && failure.at.plus_seconds(PATIENCE_S) <= round.now
    };
    let overdue = round.engine.failed_under((call.partition, group), lease, is_overdue);
    for item in call.items.iter_mut().filter(|it| it.lacks_handler && overdue.contains(&it.hash)) {
        (item.verdict, item.lacks_handler, item.delay_ms) = (Verdict::Dead, false, None);
    }
}
