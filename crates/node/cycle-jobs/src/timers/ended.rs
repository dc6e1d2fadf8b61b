//! Records the jobs that are cancelled or replaced while they are timers.
//!
//! Such a job leaves no message. The row tells its handle how it has ended, and tells deduplication
//! that its ID may be used again.

use queen_cycle_core::Round;
use queen_model::INTERNAL_TENANT;
use queen_ops::timer::{TimerAction, TimerChange};
use queen_planner_ingest::timer::TimerOverlay;
use queen_record::ids::Tenant;
use queen_state::internal::{EndedTimer, EndedTimerKey, EndedTimerTable, InternalTable};

const KEPT_S: i64 = 3600;
/// While the broker has this many rows of its own, a new one is kept only for a moment. That bounds
/// the memory of a flood of debounced jobs.
const ROWS_MAX: u64 = 200_000;
const KEPT_BRIEFLY_S: i64 = 60;

/// Call it before the change is carried out.
pub(super) fn record(
    round: &mut Round<'_>,
    overlay: &TimerOverlay,
    tenant: Tenant,
    change: &TimerChange,
) {
    let (queue, key) = (&change.op.queue, &change.op.key);
    let is_replaced = match change.op.action {
        TimerAction::Set { .. } => true,
        TimerAction::Cancel => change.options.job.is_some(),
        TimerAction::Run { .. } => return,
    };
    let Some(timer) = overlay.pending(round.state, tenant, queue, key) else { return };
    let id = &timer.transaction_id;
    let ends =
        timer.schedule.is_none() && change.only_transaction_id.as_ref().is_none_or(|it| it == id);
    let Some(job) = timer.job.filter(|_| ends) else { return };
    let (partition, kind) = (&*job.partition, &*job.kind);
    let producer = job.producer.as_deref().unwrap_or_default();
    let ended =
        EndedTimer { is_replaced, message_id: timer.id, tenant, queue, partition, kind, producer };
    let has_room = round.state.kv_totals(INTERNAL_TENANT).rows < ROWS_MAX;
    let put = EndedTimerTable::put(EndedTimerKey::new(tenant, queue, id, partition, kind), &ended);
    round.change_rows([put.kept_for(if has_room { KEPT_S } else { KEPT_BRIEFLY_S })]);
}
