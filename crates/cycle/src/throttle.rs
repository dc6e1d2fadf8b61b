//! Delivery limits in the cycle: stores them and the delays of keys.

use queen_api::{CallError, CursorName, LimitScope, LimitsChanged, LimitsPatched};
use queen_model::{DeliveryLimits, Feature, INTERNAL_TENANT, LimitsPatch, Refusal, Share};
use queen_planner::catalog::Catalog;
use queen_planner::consume::{KeyDelay, Throttle};
use queen_planner::draft::Draft;
use queen_planner::kv::{self, Expiry, KvAction, KvOp, KvResult};
use queen_planner::limits::check_names;
use queen_record::ids::{Tenant, Uuid};
use queen_state::{KEY_DELAYS_NAMESPACE, LIMITS_NAMESPACE, State, key_delay_row, limits_row};

use super::kv::change_internal_rows;
use super::{Context, Ready, Reply};

/// Groups of one queue that have limits of their own, and the bytes of one set of limits.
const SCOPES_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

pub(super) fn set_limits(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (scope, limits): (LimitScope, Option<Box<DeliveryLimits>>),
    reply: Reply<LimitsChanged>,
) {
    let result = plan_limits(cx, state, draft, &scope, limits.as_deref()).map_err(CallError::from);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
}

pub(super) fn patch_limits(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    scope: &LimitScope,
    patch: &LimitsPatch,
    reply: Reply<LimitsPatched>,
) {
    let queue = cx.overlay.queue(state, scope.tenant, &scope.queue).map(|view| view.id);
    let planned = |group| planned_limits(cx, state, draft, limits_row(queue?, group));
    let own = planned(scope.group.as_deref().unwrap_or_default());
    let had_own = own.is_some();
    let inherited = || planned("").filter(|_| patch.inherits)?.without_caps();
    let before = own.or_else(inherited).unwrap_or_default();
    let mut patched = LimitsPatched::default();
    patched.limits = patch.apply(before.clone());
    // A removal leaves no row that changes nothing. A group's empty row does: it hides the queue's.
    let is_redundant = match scope.group {
        None => patched.limits == DeliveryLimits::default(),
        Some(_) => !had_own && patched.limits == before,
    };
    let stored = Some(&patched.limits).filter(|_| !(is_redundant && patch.only_removes()));
    let result = plan_limits(cx, state, draft, scope, stored).map_err(CallError::from);
    let result = result.map(|found| {
        patched.found = found;
        patched
    });
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
}

/// The limits in a row, including changes in flight.
fn planned_limits(
    cx: &Context,
    state: &State,
    draft: &Draft<'_>,
    key: String,
) -> Option<DeliveryLimits> {
    let Some(KvResult::Got(row)) = read_rows(cx, state, draft, KvAction::Get { key }) else {
        unreachable!("a read of a key returns its row")
    };
    // The row's checksum was verified, and ignoring the row would lift the limits.
    match DeliveryLimits::from_bytes(&row?.value.unwrap_or_default()) {
        Ok((_, limits)) => Some(limits),
        Err(error) => panic!("stored limits are invalid: {error}"),
    }
}

fn read_rows(cx: &Context, state: &State, draft: &Draft<'_>, action: KvAction) -> Option<KvResult> {
    let ops = [KvOp { namespace: LIMITS_NAMESPACE.to_owned(), action, is_required: false }];
    kv::judge(state, &cx.kv, draft, INTERNAL_TENANT, &ops).ok()?.into_results().pop()
}

fn plan_limits(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    scope: &LimitScope,
    limits: Option<&DeliveryLimits>,
) -> Result<LimitsChanged, Refusal> {
    let (tenant, queue) = (scope.tenant, scope.queue.as_str());
    let group = scope.group.as_deref().unwrap_or_default();
    let refuse = |text: String| Err(Refusal::BadRequest(text));
    check_names(queue, group)?;
    if queue.is_empty() || scope.group.as_ref().is_some_and(String::is_empty) {
        return refuse("the name of the queue or the group is empty".to_owned());
    }
    if !cx.features.has(Feature::Limits) {
        let version = Feature::Limits.version();
        return refuse(format!("limits need cluster version {version}: upgrade every node first"));
    }
    let view = cx.overlay.queue(state, tenant, queue);
    let rows = view.map(|view| limit_rows(cx, state, draft, view.id)).unwrap_or_default();
    let mut found = LimitsChanged::default();
    found.had_limits = view.is_some_and(|view| rows.contains(&limits_row(view.id, group)));
    found.is_queue_unknown = view.is_none();
    found.is_group_unknown = !group.is_empty()
        && state.queue(tenant, queue).is_none_or(|row| row.group(group).is_none());
    let plan = cx.plans.current();
    let action = match (limits, view) {
        (None, None) => return Ok(found),
        (None, Some(view)) => KvAction::Delete { key: limits_row(view.id, group), expect: None },
        (Some(limits), _) => {
            limits.check().map_err(Refusal::BadRequest)?;
            if limits.share == Share::Time {
                cx.features.require(Feature::TimeShare, "perKey.share")?;
            }
            if limits.has_caps() {
                cx.features.require(Feature::Caps, "maxBacklog")?;
                if !group.is_empty() {
                    return refuse(
                        "maxBacklog applies to all groups: set it without consumerGroup".to_owned(),
                    );
                }
            }
            let value = limits.to_bytes(group);
            if value.len() > BYTES_MAX {
                return refuse(format!("keys take more than {BYTES_MAX} bytes"));
            }
            if !found.had_limits && rows.len() >= SCOPES_MAX {
                return refuse(format!("the queue already has {SCOPES_MAX} sets of limits"));
            }
            let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
            let key = limits_row(catalog.queue_or_new(draft, (tenant, queue)).id, group);
            KvAction::Put { key, value: value.into(), expires: Expiry::Never, expect: None }
        }
    };
    change_internal_rows(cx, state, draft, LIMITS_NAMESPACE, vec![action]);
    cx.engine.limits_change(plan, tenant, queue);
    Ok(found)
}

/// The keys of a queue's limits, including those in flight.
fn limit_rows(cx: &Context, state: &State, draft: &Draft<'_>, queue: Uuid) -> Vec<String> {
    let (prefix, limit) = (queue.to_string(), SCOPES_MAX);
    let action = KvAction::GetPrefix { prefix, after: None, limit, keys_only: true };
    match read_rows(cx, state, draft, action) {
        Some(KvResult::Page { rows, .. }) => rows.into_iter().map(|row| row.key).collect(),
        _ => unreachable!("a read of a prefix returns a page"),
    }
}

/// Removes the limits of a queue that this plan deletes. The delays of its keys expire.
pub(super) fn delete_limits(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, queue): (Tenant, &str),
) {
    let Some(view) = cx.overlay.queue(state, tenant, queue) else { return };
    let rows = limit_rows(cx, state, draft, view.id).into_iter();
    let actions = rows.map(|key| KvAction::Delete { key, expect: None }).collect();
    change_internal_rows(cx, state, draft, LIMITS_NAMESPACE, actions);
}

/// Adds the delays that the acks of this plan have set.
pub(super) fn store_key_delays(cx: &mut Context, state: &State, draft: &mut Draft<'_>) {
    for KeyDelay { group, key, until, .. } in cx.engine.take_key_delays() {
        let (tenant, queue, name) = cx.engine.names(group);
        let view = cx.overlay.queue(state, tenant, &queue);
        // This plan may have deleted the queue since, and created it again.
        let Some(view) = view.filter(|view| !view.in_flight) else { continue };
        let key = key_delay_row(view.id, &name, key);
        let action = match until {
            Some(until) => KvAction::Put {
                key,
                value: until.0.to_le_bytes().to_vec().into(),
                expires: Expiry::After((until.0 - draft.now().0) / 1_000_000 + 1),
                expect: None,
            },
            None => KvAction::Delete { key, expect: None },
        };
        change_internal_rows(cx, state, draft, KEY_DELAYS_NAMESPACE, vec![action]);
    }
}

/// The limit that keeps each of these partitions waiting.
pub(super) fn explain_limits(
    cx: &mut Context,
    state: &State,
    names: &[CursorName],
    reply: Reply<Vec<Option<Throttle>>>,
) {
    let mut explain = |name: &CursorName| {
        let partition =
            state.partition_named(state.queue(name.tenant, &name.queue)?, &name.partition)?;
        let group = cx.engine.group(name.tenant, &name.queue, &name.group);
        cx.engine.throttle_of(state, (partition, group))
    };
    drop(reply.send(Ok(names.iter().map(&mut explain).collect())));
}
