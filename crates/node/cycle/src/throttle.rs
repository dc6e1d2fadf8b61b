//! Delivery limits in the cycle: stores them and the delays of keys.

mod rows;

use queen_api::{CallError, CursorName, LimitScope, LimitsChanged, LimitsPatched};
use queen_cycle_core::{PlannedRow, Reply, Round};
use queen_model::{DeliveryLimits, LimitsPatch, Refusal};
use queen_ops::consume::Throttle;
use queen_planner::consume::KeyDelay;
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Tenant, Uuid};
use queen_state::internal::{
    InternalTable, KeyDelayKey, KeyDelayTable, LimitChunkTable, LimitKey, LimitTable,
};

use crate::job_queues;
use rows::{INLINE_KEYS_MAX, Rows};

/// Groups of one queue that have limits of their own.
const SCOPES_MAX: usize = 256;

/// The result of a patch. Its receiver decodes it, because that takes milliseconds with many keys.
#[derive(Debug)]
pub struct EncodedPatched {
    found: LimitsChanged,
    rows: Rows,
}

impl EncodedPatched {
    /// Decodes the limits. With `only`, named keys other than those may be missing.
    pub fn decode(self, only: Option<&[String]>) -> LimitsPatched {
        let limits = only.map_or_else(|| self.rows.decode(), |keys| self.rows.decode_keys(keys));
        LimitsPatched { found: self.found, limits: limits.unwrap_or_default() }
    }
}

/// A change of the rows of a scope.
#[derive(Clone, Copy)]
struct Change<'a> {
    before: &'a Rows,
    after: &'a Rows,
    /// The new limits with at least the keys that change; `None` if they are removed.
    limits: Option<&'a DeliveryLimits>,
}

pub(super) fn set_limits(
    round: &mut Round<'_>,
    scope: &LimitScope,
    limits: Option<&DeliveryLimits>,
    reply: Reply<LimitsChanged>,
) {
    let group = scope.group.as_deref().unwrap_or_default();

    let before = &planned_rows(round, scope, group);
    let kept = with_kept_separator(round, scope, before, limits);
    let limits = kept.as_ref().or(limits);
    let after = &limits.map(|limits| encode(before, limits, group)).unwrap_or_default();
    let result =
        plan_limits(round, scope, Change { before, after, limits }).map_err(CallError::from);
    round.respond(reply, result);
}

/// What replaces the limits `before` in place of `limits`, if the queue keeps a separator that these
/// lack. A deletion also keeps what the keys share.
fn with_kept_separator(
    round: &Round<'_>,
    scope: &LimitScope,
    before: &Rows,
    limits: Option<&DeliveryLimits>,
) -> Option<DeliveryLimits> {
    if scope.group.is_some() || limits.is_some_and(|it| it.separator.is_some()) {
        return None;
    }
    let DeliveryLimits { separator, share, .. } = before.decode_keys(&[])?;
    let queue = round.state.queue(scope.tenant, &scope.queue)?;
    let separator = Some(separator.filter(|it| job_queues::keeps_separator(queue, it))?);
    let rest = limits.cloned().unwrap_or_else(|| DeliveryLimits { share, ..Default::default() });
    Some(DeliveryLimits { separator, ..rest })
}

/// The limits of a queue for all its groups. Named keys may be missing.
pub(super) fn queue_limits(
    round: &Round<'_>,
    tenant: Tenant,
    queue: &str,
) -> Option<DeliveryLimits> {
    planned_rows(round, &LimitScope::new(tenant, queue.to_owned(), None), "").decode_keys(&[])
}

/// Gives a queue what [`job_queues::with_keys`] adds to its limits, if anything.
pub(super) fn add_keys(round: &mut Round<'_>, tenant: Tenant, queue: &str) -> Result<(), Refusal> {
    let (state, scope) = (round.state, &LimitScope::new(tenant, queue.to_owned(), None));
    let before = &planned_rows(round, scope, "");
    let stored = before.decode().unwrap_or_default();
    if let Some(limits) = &job_queues::with_keys(state, state.queue(tenant, queue), stored) {
        let after = &encode(before, limits, "");
        plan_limits(round, scope, Change { before, after, limits: Some(limits) })?;
    }
    Ok(())
}

pub(super) fn patch_limits(
    round: &mut Round<'_>,
    scope: &LimitScope,
    patch: &LimitsPatch,
    reply: Reply<EncodedPatched>,
) {
    let result = plan_patch(round, scope, patch).map_err(CallError::from);
    round.respond(reply, result);
}

fn plan_patch(
    round: &mut Round<'_>,
    scope: &LimitScope,
    patch: &LimitsPatch,
) -> Result<EncodedPatched, Refusal> {
    let group = scope.group.as_deref().unwrap_or_default();
    let before = &planned_rows(round, scope, group);
    if let Some(chunks) = before.chunks_changed_by(patch)
        && let Some(part) = before.decode_part(chunks.iter())
    {
        let part = patch.apply(part);
        let rows = before.with(&part, group, chunks.iter());
        let change = Change { before, after: &rows, limits: Some(&part) };
        return Ok(EncodedPatched { found: plan_limits(round, scope, change)?, rows });
    }
    let inherited = (before.head.is_none() && patch.inherits)
        .then(|| planned_rows(round, scope, "").decode()?.without_caps());
    let inherited = inherited.flatten().unwrap_or_default();
    let limits = patch.apply(before.decode().unwrap_or_else(|| inherited.clone()));
    // A removal leaves no row that changes nothing. A group's empty row does: it hides the queue's.
    let is_redundant = match scope.group {
        None => limits == DeliveryLimits::default(),
        Some(_) => before.head.is_none() && limits == inherited,
    };
    let rows = encode(before, &limits, group);
    let none = Rows::default();
    let change = if is_redundant && patch.only_removes() {
        Change { before, after: &none, limits: None }
    } else {
        Change { before, after: &rows, limits: Some(&limits) }
    };
    Ok(EncodedPatched { found: plan_limits(round, scope, change)?, rows })
}

fn encode(before: &Rows, limits: &DeliveryLimits, group: &str) -> Rows {
    if limits.keys.len() > INLINE_KEYS_MAX {
        before.with(limits, group, before.chunks.keys())
    } else {
        Rows::inline(limits, group)
    }
}

/// The limits of a group on the scope's queue, including changes in flight.
fn planned_rows(round: &Round<'_>, scope: &LimitScope, group: &str) -> Rows {
    let Some(queue) = round.overlay.queue(round.state, scope.tenant, &scope.queue) else {
        return Rows::default();
    };
    let key = LimitKey::new(queue.id, group);
    let chunks = round.rows(&LimitChunkTable::of_limits(key)).into_iter();
    Rows {
        head: round.row::<LimitTable>(key).and_then(PlannedRow::into_bytes),
        chunks: chunks.filter_map(|row| Some((row.key()?.chunk, row.into_bytes()?))).collect(),
    }
}

/// Whether the queue has no limits, and so can be given some with [`add_limits`].
///
/// # Errors
/// It has none, but its groups have used up its sets of limits.
pub(super) fn lacks_limits(
    round: &Round<'_>,
    tenant: Tenant,
    queue: &str,
) -> Result<bool, Refusal> {
    let Some(view) = round.overlay.queue(round.state, tenant, queue) else { return Ok(true) };
    if round.row::<LimitTable>(LimitKey::new(view.id, "")).is_some() {
        return Ok(false);
    }
    check_room_for_scope(round, view.id).map(|()| true)
}

/// Stores valid limits without named keys, for a queue that [`lacks_limits`].
pub(super) fn add_limits(
    round: &mut Round<'_>,
    tenant: Tenant,
    queue: &str,
    queue_id: Uuid,
    limits: &DeliveryLimits,
) {
    debug_assert!(limits.keys.is_empty() && limits.check().is_ok());
    let head = Rows::inline(limits, "").head_change(&Rows::default(), LimitKey::new(queue_id, ""));
    round.change_rows(head);
    round.engine.limits_change(round.plan, tenant, queue);
}

fn check_room_for_scope(round: &Round<'_>, queue: Uuid) -> Result<(), Refusal> {
    if round.keys(&LimitTable::of_queue(queue)).len() >= SCOPES_MAX {
        let problem = format!("the queue already has {SCOPES_MAX} sets of limits");
        return Err(Refusal::BadRequest(problem));
    }
    Ok(())
}

fn plan_limits(
    round: &mut Round<'_>,
    scope: &LimitScope,
    Change { before, after, limits }: Change<'_>,
) -> Result<LimitsChanged, Refusal> {
    let state = round.state;
    let (tenant, queue) = (scope.tenant, scope.queue.as_str());
    let group = scope.group.as_deref().unwrap_or_default();
    let refuse = |text: String| Err(Refusal::BadRequest(text));
    check_names(queue, group)?;
    if queue.is_empty() || scope.group.as_ref().is_some_and(String::is_empty) {
        return refuse("the name of the queue or the group is empty".to_owned());
    }
    let view = round.overlay.queue(state, tenant, queue);
    let found = LimitsChanged {
        had_limits: before.head.is_some(),
        is_queue_unknown: view.is_none(),
        is_group_unknown: !group.is_empty()
            && state.queue(tenant, queue).is_none_or(|row| row.group(group).is_none()),
    };
    let plan = round.plan;
    let id = match (limits, view) {
        (None, None) => return Ok(found),
        (None, Some(view)) => view.id,
        (Some(limits), _) => {
            limits.check().map_err(Refusal::BadRequest)?;
            if limits.has_caps() && !group.is_empty() {
                return refuse(
                    "maxBacklog applies to all groups: set it without consumerGroup".to_owned(),
                );
            }
            after.check().map_err(Refusal::BadRequest)?;
            if let Some(view) = view.filter(|_| !found.had_limits) {
                check_room_for_scope(round, view.id)?;
            }
            let mut catalog = Catalog { state, overlay: round.overlay, plan };
            catalog.queue_or_new(&mut round.draft, (tenant, queue)).id
        }
    };
    let key = LimitKey::new(id, group);
    round.change_rows(after.head_change(before, key));
    round.change_rows(after.chunk_changes(before, key));
    match after.key_changes(before) {
        Some(keys) if keys.is_empty() => {}
        Some(keys) => round.engine.key_limits_change(plan, tenant, queue, group, keys),
        None => round.engine.limits_change(plan, tenant, queue),
    }
    Ok(found)
}

/// Removes the limits of a queue that this plan deletes. The delays of its keys expire.
pub(super) fn delete_limits(round: &mut Round<'_>, tenant: Tenant, queue: &str) {
    let Some(id) = round.overlay.queue(round.state, tenant, queue).map(|view| view.id) else {
        return;
    };
    let heads = round.keys(&LimitTable::of_queue(id));
    round.change_rows(heads.iter().filter_map(PlannedRow::key).map(LimitTable::delete));
    let chunks = round.keys(&LimitChunkTable::of_queue(id));
    round.change_rows(chunks.iter().filter_map(PlannedRow::key).map(LimitChunkTable::delete));
}

/// Adds the delays that the acks of this plan have set.
pub(super) fn store_key_delays(round: &mut Round<'_>) {
    let state = round.state;
    for KeyDelay { group, key, until, .. } in round.engine.take_key_delays() {
        let (tenant, queue, name) = round.engine.names(group);
        let view = round.overlay.queue(state, tenant, &queue);
        // This plan may have deleted the queue since, and created it again.
        let Some(view) = view.filter(|view| !view.in_flight) else { continue };
        if let Some(row) = state.queue(tenant, &queue) {
            let was_delayed = || state.key_delay(row, &name, key) > Some(round.now);
            if let Some(end) = until.or_else(|| was_delayed().then_some(round.now)) {
                round.tallies.key_delayed(row.number, name.clone(), key, end);
            }
        }
        let key = KeyDelayKey { group: LimitKey::new(view.id, &name), key };
        let change = until.map_or_else(
            || KeyDelayTable::delete(key),
            |until| {
                KeyDelayTable::put(key, &until).kept_for((until.0 - round.now.0) / 1_000_000 + 1)
            },
        );
        round.change_rows([change]);
    }
}

/// The limit that keeps each of these partitions waiting.
pub(super) fn explain_limits(
    round: &mut Round<'_>,
    names: &[CursorName],
    reply: Reply<Vec<Option<Throttle>>>,
) {
    let state = round.state;
    let mut explain = |name: &CursorName| {
        let partition =
            state.partition_named(state.queue(name.tenant, &name.queue)?, &name.partition)?;
        let group = round.engine.group(name.tenant, &name.queue, &name.group);
        round.engine.throttle_of(state, (partition, group))
    };
    drop(reply.send(Ok(names.iter().map(&mut explain).collect())));
}
