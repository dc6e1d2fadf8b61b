//! Warns a client whose queue stores plain text although encryption was asked for.

use queen_api::encryption::EncryptionGap;
use queen_api::{Api, Pushes, TimerAction, TimerChange};

use crate::call::Call;
use crate::warning::{quoted, warn};

/// The warning about a queue, if it has one.
pub fn warning<A: Api>(call: &Call<'_, A>, queue: &str) -> Option<String> {
    gap(call, queue).map(|gap| text(queue, gap))
}

/// Warns about the queues that these messages go to.
pub fn check_pushes<A: Api>(call: &Call<'_, A>, batch: Pushes<'_>) {
    match batch {
        Pushes::Items(items) => check(call, items.iter().map(|item| item.queue)),
        Pushes::Framed(groups, _) => check(call, groups.iter().map(|group| &*group.queue)),
    }
}

/// Warns about the queues for which these operations set timers.
pub fn check_timers<A: Api>(call: &Call<'_, A>, ops: &[TimerChange]) {
    let set = ops.iter().map(|change| &change.op).filter(|op| op.action != TimerAction::Cancel);
    check(call, set.map(|op| &*op.queue));
}

/// Warns about a queue that a pop may have created again. A missing key concerns only producers.
pub fn check_pop<A: Api>(call: &Call<'_, A>, queue: &str) {
    if let Some(gap @ EncryptionGap::Deleted) = gap(call, queue) {
        warn(text(queue, gap));
    }
}

/// Warns about queues that the request stores messages in.
pub fn check<'q, A: Api>(call: &Call<'_, A>, queues: impl Iterator<Item = &'q str>) {
    let mut last = None;
    let distinct = queues.filter(|queue| last.replace(*queue) != Some(*queue));
    distinct.filter_map(|queue| warning(call, queue)).for_each(warn);
}

fn gap<A: Api>(call: &Call<'_, A>, queue: &str) -> Option<EncryptionGap> {
    call.api().ok()?.encryption_gap(call.tenant, queue)
}

fn text(queue: &str, gap: EncryptionGap) -> String {
    format!("queue {} {gap}", quoted(queue))
}
