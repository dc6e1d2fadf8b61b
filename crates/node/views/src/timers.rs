//! Timers as they are shown.

use std::ops::Bound;

use bytes::Bytes;
use queen_api::{CallError, TimerPage, TimerQuery, TimerRow};
use queen_record::ids::Tenant;
use queen_state::TimerView;

use super::opened::opened;
use crate::Views;

/// Lower keys are those of failure jobs and finishing jobs, which clients do not see as timers.
const FIRST_KEY: &str = "\u{1}";
/// Rows counted under one hold of the state.
const HELD_ROWS: usize = 2000;

/// A timer with its payload.
pub fn timer(
    views: &Views,
    tenant: Tenant,
    queue: &str,
    key: &str,
) -> Result<Option<TimerRow>, CallError> {
    let found = {
        let state = views.state.read();
        let timer = state.stored_timer(tenant, queue, key);
        timer.map(|it| (row(&it.view, it.options), Bytes::copy_from_slice(it.view.payload)))
    };
    let Some((row, payload)) = found else { return Ok(None) };
    let place = || format!("timer {key} of queue {queue}");
    let payload = Some(opened(views, (&payload, row.encrypted), place)?);
    Ok(Some(TimerRow { payload, ..row }))
}

/// A page of a queue's timers, without their payloads.
pub fn list_timers(views: &Views, query: &TimerQuery) -> TimerPage {
    let state = views.state.read();
    let after = query.after.as_deref().filter(|key| *key >= FIRST_KEY);
    let from = after.map_or(Bound::Included(FIRST_KEY), Bound::Excluded);
    let mut timers = state.stored_timers_from(query.tenant, &query.queue, from);
    let rows =
        timers.by_ref().take(query.limit).map(|timer| row(&timer.view, timer.options)).collect();
    TimerPage { rows, is_cut: timers.next().is_some() }
}

/// How many timers of a queue have keys that begin with this.
pub fn timer_count(views: &Views, tenant: Tenant, queue: &str, prefix: &str) -> u64 {
    let (mut count, mut last) = (0, None::<String>);
    loop {
        let state = views.state.read();
        let from = last.as_deref().map_or(Bound::Included(prefix.max(FIRST_KEY)), Bound::Excluded);
        let keys = state.timers_from(tenant, queue, from).map(|timer| timer.key);
        let keys: Vec<&str> =
            keys.take(HELD_ROWS).take_while(|key| key.starts_with(prefix)).collect();
        count += keys.len() as u64;
        if keys.len() < HELD_ROWS {
            return count;
        }
        last = keys.last().map(|key| (*key).to_owned());
    }
}

fn row(timer: &TimerView<'_>, options: queen_model::TimerOptions) -> TimerRow {
    TimerRow {
        options,
        key: timer.key.to_owned(),
        partition: timer.partition.to_owned(),
        due: timer.due,
        transaction_id: timer.transaction_id.to_owned(),
        id: timer.id,
        encrypted: timer.encrypted,
        is_raw: timer.is_raw,
        producer_sub: timer.producer_sub.map(str::to_owned),
        created: timer.created,
        updated: timer.updated,
        payload: None,
    }
}
