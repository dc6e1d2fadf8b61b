//! Finds the batches of jobs that will not finish before their deadlines unless somebody acts.

use std::ops::Range;

use queen_api::BatchStall;
use queen_model::{Batch, BatchNumber};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Cursor, Group, State};
use queen_views::Views;

/// A batch that is unsealed for so long has probably lost its producer.
const UNSEALED_S: i64 = 3600;
const FOUND_MAX: usize = 1000;
const BATCHES_PER_HOLD: usize = 256;

/// The unfinished batches of a tenant that need attention, up to a limit.
pub fn stalled_batches(views: &Views, tenant: Tenant) -> Vec<(Batch, BatchStall)> {
    let _fatal = queen_api::panic::fatal();
    let (mut found, mut from, now) = (Vec::new(), Some(BatchNumber(0)), views.now());
    while let Some(first) = from.filter(|_| found.len() < FOUND_MAX) {
        let state = views.read_state();
        let mut all = state.batches().from(first);
        let own = all.by_ref().take(BATCHES_PER_HOLD).map(|(_, batch)| batch);
        let open = own.filter(|it| it.tenant == tenant && it.finished.is_none() && !it.is_stub());
        found.extend(
            open.filter_map(|batch| stall_of(&state, batch, now).map(|it| (batch.clone(), it))),
        );
        from = all.next().map(|(number, _)| number);
    }
    found
}

fn stall_of(state: &State, batch: &Batch, now: Micros) -> Option<BatchStall> {
    if batch.sealed_by.is_none() {
        return (batch.opened.plus_seconds(UNSEALED_S) <= now).then_some(BatchStall::Unsealed);
    }
    let mut stall = None;
    for (id, name, offsets) in state.batches().pending(batch.number()) {
        let queue = state.queue_by_number(state.partition(id)?.queue)?;
        match queue.group(name).filter(|group| group.is_consumer()) {
            Some(group) if !is_held(state, id, group, offsets) => return None,
            Some(_) => stall = stall.or_else(|| Some(BatchStall::Held(queue.name.to_string()))),
            None if matches!(stall, Some(BatchStall::NoGroup(..))) => {}
            None => stall = Some(BatchStall::NoGroup(queue.name.to_string(), name.to_owned())),
        }
    }
    stall.filter(|_| !batch.is_cancelled)
}

/// Whether each of some messages is held, or is behind one that is.
fn is_held(state: &State, id: PartitionId, group: &Group, offsets: Range<Offset>) -> bool {
    let holds = |cursor: &Cursor| {
        cursor.failures().and_then(|it| it.last.as_ref()).is_some_and(|it| it.is_held)
    };
    if state.progress().spans(id, group.number).is_none() {
        return state.cursor(id, group.number).is_some_and(holds);
    }
    (offsets.start.0..offsets.end.0)
        .all(|at| state.cursor_at(id, group.number, Offset(at)).is_some_and(holds))
}
