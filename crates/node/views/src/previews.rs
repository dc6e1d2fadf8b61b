//! What a destructive request would affect, for its confirmation.

use std::collections::BTreeSet;

use queen_api::{CallError, Limited, Selection};
use queen_record::ids::{Micros, Offset};

use crate::focus::Focus;
use crate::walk::{self, At, Target};
use crate::{Views, backlog};

const KEYS_MAX: usize = 100;
/// Partitions in which the log is asked for a time. In further ones, every consumed message counts.
const LOOKUPS_MAX: usize = 16_384;

/// See [`queen_api::subjects::Lookup::keys_in`].
pub fn keys_in(views: &Views, selection: &Selection) -> Limited<Vec<String>> {
    let mut keys = BTreeSet::<String>::new();
    if let Some(target) = Target::find(views, selection.tenant, &selection.queue) {
        let limits = {
            let state = views.state.read();
            target.queue(&state).and_then(|queue| state.own_limits(queue, "")).unwrap_or_default()
        };
        walk::all(views, &target, |at| {
            let key = at.key(&limits).name;
            let fits = keys.len() <= KEYS_MAX || keys.last().is_some_and(|last| key < &**last);
            if fits && selection.partitions.covers(at.name()) && !keys.contains(key) {
                keys.insert(key.to_owned());
                if keys.len() > KEYS_MAX + 1 {
                    keys.pop_last();
                }
            }
        });
    }
    Limited { truncated: keys.len() > KEYS_MAX, value: keys.into_iter().take(KEYS_MAX).collect() }
}

/// See [`queen_api::subjects::Delivery::consumed_in`]. It counts offsets, so it includes what the group skipped,
/// and the unordered jobs that it has received and not settled.
pub fn consumed_in(
    views: &Views,
    selection: &Selection,
    group: &str,
    from: Option<Micros>,
) -> Result<Option<u64>, CallError> {
    let Some(target) = Target::find(views, selection.tenant, &selection.queue) else {
        return Ok(None);
    };
    let target = target.focused(Focus::One(group.into()));
    let now = views.clock.now();
    let from = from.map(|date| views.state.read().timestamp_of_date(date));
    let (mut sum, mut unsure) = (0, Vec::new());
    backlog::selected(views, &target, (None, &selection.partitions), |backlogs| {
        let At { state, queue, id, row } = backlogs.at;
        let Some(group) = queue.group(group) else { return };
        let Some(done) = backlogs.done(group) else { return };
        let lease = state.cursor(id, group.number).and_then(|cursor| cursor.live_lease(now));
        let done = crate::parts::last_claimed(backlogs.at, group, done);
        let passed = u64::try_from(done + 1).unwrap_or(0);
        let end = passed.max(lease.map_or(0, |it| it.batch_end.0 + 1)).min(row.next_offset().0);
        let offsets = row.log_start()..Offset(end);
        match from {
            _ if offsets.is_empty() => {}
            Some(time) if row.last_created < time => {}
            Some(time) if !row.is_all_since(time) && unsure.len() < LOOKUPS_MAX => {
                unsure.push((id, offsets, time));
            }
            _ => sum += end - offsets.start.0,
        }
    })?;
    let _fatal = queen_api::panic::fatal();
    let qlog = views.reader.qlog();
    for (id, offsets, time) in unsure {
        let found = qlog.first_at_or_after(qlog.log_of(target.route(), Some(id)), id, time);
        let first = found.map_err(|error| views.damaged_read(error))?.map(|(offset, _)| offset);
        sum += offsets.end.0.saturating_sub(first.unwrap_or(offsets.end).max(offsets.start).0);
    }
    Ok(Some(sum))
}
