//! The routes that set and show delivery limits, and the one that counts the workers that a group can use.

mod document;

use std::borrow::Cow;

use queen_api::{LimitScope, LimitsChanged, LimitsPatched, ReturnedKeys};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::options::SubscribeDefault;
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{routes, shared};
use queen_model::DeliveryLimits;
use serde::Serialize;
use utoipa::ToSchema;

use document::LimitsDocument;

routes! {
    put(queue, body).await, patch(queue, body).await, delete(queue).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
    get(queue), list().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
    demand(queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
}

queen_http_core::parameters!(ScopeParameters {
    "consumerGroup": String = "Only this group. Consumers without a group are `__QUEUE_MODE__`. Default: each group that has no limits of its own",
});

/// An empty name is refused: a template that failed to fill it in must not widen the scope.
fn scope(call: &Call<'_>, queue: String) -> Result<LimitScope, ApiError> {
    let group = call.query.text("consumerGroup")?.map(Cow::into_owned);
    if group.as_ref().is_some_and(String::is_empty) {
        return Err(ApiError::bad_request("consumerGroup is empty: give a name, or omit it"));
    }
    Ok(LimitScope::new(call.tenant, queue, group))
}

fn no_queue() -> ApiError {
    ApiError::not_found("Queue not found")
}

/// Set delivery limits.
///
/// Replaces the limits of the queue, which apply to each group separately. With `consumerGroup`, sets those of one group, which
/// replace the queue's for that group. A queue that does not exist is created. See [Limits and fairness](limits.md).
#[utoipa::path(
    put, path = "/api/v1/limits/{queue}", tag = "consumer groups", operation_id = "SetLimits",
    params(ScopeParameters),
    request_body = LimitsDocument,
    responses(
        (status = 200, body = LimitsDocument, description = "The limits apply to every later pop"),
        (status = 400, body = ErrorResponse, description = "A field is unknown or invalid. Nothing was changed"),
    ),
)]
async fn put(call: &Call<'_>, queue: String, body: &[u8]) -> Handled {
    let (scope, mut limits) = (scope(call, queue)?, document::read(body)?);
    warn_of_own_limits(call, &scope, |_| Some(limits.clone()))?;
    let found =
        call.api()?.set_limits(scope.clone(), Some(limits.clone()), call.deadline()).await?;
    if scope.group.is_none() && limits.separator.is_none() {
        // The queue may have kept its own. A token that may change limits may lack the grant to read them.
        limits.separator = call.api()?.limits(&scope).ok().flatten().and_then(|it| it.separator);
    }
    warn_of_missing_effect(call, &scope, found, &limits, limits.keys.keys().next())?;
    wire::ok(&LimitsDocument::of(&limits))
}

/// Change delivery limits.
///
/// Sets the fields that the body names, removes those that are `null`, and keeps all others, in one
/// atomic step. `"keys": {"acme": null}` removes a key, and so does the removal of its last field.
/// A queue that does not exist is created, unless the body only removes.
///
/// With the header `Prefer: return=minimal`, the response is `{"success": true}`. The time for a
/// change of one key then does not grow with the number of named keys.
#[utoipa::path(
    patch, path = "/api/v1/limits/{queue}", tag = "consumer groups", operation_id = "PatchLimits",
    params(
        ScopeParameters,
        ("inherit" = Option<bool>, Query, description = "Whether a group without limits of its own starts with a copy of the queue's. Default: true"),
    ),
    request_body = LimitsDocument,
    responses(
        (status = 200, body = LimitsDocument, description = "The limits after the change"),
        (status = 400, body = ErrorResponse, description = "A field is unknown, or the result is invalid. Nothing was changed"),
        (status = 404, body = ErrorResponse, description = "The body only removes, and the queue does not exist"),
    ),
)]
async fn patch(call: &Call<'_>, queue: String, body: &[u8]) -> Handled {
    let (scope, mut patch) = (scope(call, queue)?, document::read_patch(body)?);
    patch.inherits = match call.query.text("inherit")?.as_deref() {
        None | Some("true") => true,
        Some("false") => false,
        Some(_) => return Err(ApiError::bad_request("inherit must be true or false")),
    };
    warn_of_own_limits(call, &scope, |own| Some(patch.apply(own.cloned().unwrap_or_default())))?;
    let is_minimal = call.headers.get("prefer").is_some_and(|it| it == "return=minimal");
    // The warning after a change of the separator concerns any key.
    let needs_all = !is_minimal || patch.separator.is_some();
    let returned = if needs_all { ReturnedKeys::All } else { ReturnedKeys::Changed };
    let LimitsPatched { found, limits, .. } =
        call.api()?.patch_limits(scope.clone(), patch.clone(), returned, call.deadline()).await?;
    if found.is_queue_unknown && patch.only_removes() {
        return Err(no_queue());
    }
    let is_changed = |key: &&String| patch.separator.is_some() || patch.keys.contains_key(*key);
    warn_of_missing_effect(call, &scope, found, &limits, limits.keys.keys().find(is_changed))?;
    if is_minimal {
        return wire::ok(&serde_json::json!({"success": true}));
    }
    wire::ok(&LimitsDocument::of(&limits))
}

/// Warns where stored limits do less than they suggest. `key` is one that the request has changed.
fn warn_of_missing_effect(
    call: &Call<'_>,
    scope: &LimitScope,
    found: LimitsChanged,
    limits: &DeliveryLimits,
    key: Option<&String>,
) -> Result<(), ApiError> {
    let (api, LimitsChanged { is_queue_unknown, is_group_unknown, .. }) = (call.api()?, found);
    if is_queue_unknown {
        warn(format!("the queue {} did not exist, and was created", quoted(&scope.queue)));
    } else if let Some(group) = scope.group.as_deref().filter(|_| is_group_unknown) {
        warn(format!(
            "the queue has no consumer group {}: the limits apply once it has",
            quoted(group)
        ));
    }
    if let Some(key) = key.filter(|_| limits.separator.is_none()) {
        warn(format!(
            "there is no separator, so the key {} covers only the partition of exactly that name: \
             for names such as KEY/main, set perKey.separator (--separator /)",
            quoted(key)
        ));
    }
    if limits.separator.is_none() && limits.per_key.max_in_flight.is_some() {
        warn(
            "perKey.maxInFlight has no effect without perKey.separator, because each key is one partition",
        );
    }
    if scope.group.as_deref().is_some_and(|group| api.kafka_group(call.tenant, group).is_some()) {
        warn("the group's Kafka consumers are not limited, because they take no leases");
    }
    Ok(())
}

/// Names the groups that a change of the queue's limits does not reach. Caps apply to all groups.
fn warn_of_own_limits(
    call: &Call<'_>,
    scope: &LimitScope,
    change: impl FnOnce(Option<&DeliveryLimits>) -> Option<DeliveryLimits>,
) -> Result<(), ApiError> {
    if scope.group.is_some() {
        return Ok(());
    }
    let groups = call.api()?.limited_groups(call.tenant, &scope.queue);
    let Some(first) = groups.iter().min() else { return Ok(()) };
    // A token that may change the queue's limits may lack the grant to read them.
    let own =
        call.api()?.limits(scope).ok().flatten().filter(|it| *it != DeliveryLimits::default());
    let paced = |limits: Option<&DeliveryLimits>| limits?.clone().without_caps();
    if paced(own.as_ref()) != paced(change(own.as_ref()).as_ref()) {
        let others = if groups.len() > 1 { " and other groups" } else { "" };
        warn(format!(
            "this does not change the limits of the group {}{others}, which are set separately: use consumerGroup (--group)",
            quoted(first)
        ));
    }
    Ok(())
}

/// Get delivery limits.
///
/// Returns the limits of the queue. With `consumerGroup`, returns those that apply to the group: its own, or else the queue's.
#[utoipa::path(
    get, path = "/api/v1/limits/{queue}", tag = "consumer groups", operation_id = "GetLimits",
    params(ScopeParameters),
    responses(
        (status = 200, body = LimitsDocument, description = "The limits; `{}` if there are none"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
fn get(call: &Call<'_>, queue: String) -> Handled {
    wire::ok(&LimitsDocument::of(&call.api()?.limits(&scope(call, queue)?)?.ok_or_else(no_queue)?))
}

/// Remove delivery limits.
///
/// Removes the limits with exactly this scope. A group then has the queue's limits again.
/// A queue with jobs keeps its [separator](limits.md#the-separator).
#[utoipa::path(
    delete, path = "/api/v1/limits/{queue}", tag = "consumer groups", operation_id = "DeleteLimits",
    params(ScopeParameters),
    responses(
        (status = 200, body = LimitsDeleted, description = "The scope has no limits of its own"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn delete(call: &Call<'_>, queue: String) -> Handled {
    let scope = scope(call, queue)?;
    warn_of_own_limits(call, &scope, |_| None)?;
    let found = call.api()?.set_limits(scope, None, call.deadline()).await?;
    if found.is_queue_unknown {
        return Err(no_queue());
    }
    wire::ok(&LimitsDeleted { success: true, deleted: found.had_limits })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LimitsDeleted {
    success: bool,
    /// False if the scope had no limits of its own.
    deleted: bool,
}

/// List delivery limits.
#[utoipa::path(
    get, path = "/api/v1/limits", tag = "consumer groups", operation_id = "ListLimits",
    params(("queue" = Option<String>, Query, description = "Filter by queue")),
    responses((status = 200, body = LimitsResponse, description = "The list ends after 20,000 scopes and named customer keys")),
)]
async fn list(call: &Call<'_>) -> Handled {
    let mut found = call.api()?.stored_limits(call.tenant, call.query.filled("queue")?.as_deref());
    found
        .value
        .sort_by(|a, b| (&a.scope.queue, &a.scope.group).cmp(&(&b.scope.queue, &b.scope.group)));
    let rows = found.value.into_iter().map(|row| LimitsRow {
        limits: LimitsDocument::of(&row.limits),
        queue: row.scope.queue,
        consumer_group: row.scope.group,
    });
    call.respond(&LimitsResponse { limits: rows.collect(), truncated: found.truncated }).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LimitsResponse {
    limits: Vec<LimitsRow>,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LimitsRow {
    queue: String,
    /// Null for each group that has no limits of its own.
    #[schema(required)]
    consumer_group: Option<String>,
    limits: LimitsDocument,
}

/// Count the workers that a group can use.
///
/// A partition is leased to one worker at a time, so more than `deliverablePartitions` workers would be idle. Partitions that
/// are paused, held, delayed or waiting for a retry do not count. A group that has not popped yet is counted from where it would
/// start: with `new` that gives 0, and a warning. See [Autoscaling](autoscaling.md).
///
/// Each [unordered job](unordered.md) that could be leased counts as a partition. So does each job that a worker
/// [reports](status.md#reported-jobs) as running and has already acknowledged.
#[utoipa::path(
    get, path = "/api/v1/resources/queues/{queue}/demand", tag = "consumer groups", operation_id = "Demand",
    params(
        ("consumerGroup" = Option<String>, Query, description = "Default: queue mode"),
        ("subscriptionMode" = Option<String>, Query, description = "`all` or `new`, as the group's first pop will send it. Default: as for a pop"),
    ),
    responses(
        (status = 200, body = DemandResponse<'static>, description = "The counts, from all partitions"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn demand(call: &Call<'_>, queue: String) -> Handled {
    let LimitScope { queue, group, .. } = scope(call, queue)?;
    let group = shared::group(group.as_deref());
    let mode = call.query.filled("subscriptionMode")?.map(|mode| {
        SubscribeDefault::known(&mode)
            .ok_or_else(|| ApiError::bad_request("subscriptionMode must be all or new"))
    });
    let mode = mode.transpose()?;
    let mut demand = call
        .api()?
        .demand(call.tenant, queue.clone(), group.clone())
        .await?
        .ok_or_else(no_queue)?;
    let start = mode.unwrap_or(if demand.is_recommended {
        SubscribeDefault::All
    } else {
        call.options.subscribe_default
    });
    if demand.is_new_group && group != queen_api::QUEUE_MODE && start == SubscribeDefault::New {
        warn(
            "the group has not popped yet, and would start at new messages, so it has no demand: pop once, or use subscriptionMode=all (--from start)",
        );
        demand = queen_api::Demand::default();
    }
    wire::ok(&DemandResponse {
        queue: &queue,
        consumer_group: &group,
        deliverable_partitions: demand.deliverable(),
        leased_partitions: demand.leased,
        limited_partitions: demand.limited,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DemandResponse<'a> {
    queue: &'a str,
    consumer_group: &'a str,
    /// The leased partitions, the acknowledged jobs that still run, and the partitions that the limits would allow now. A rate counts with its burst.
    deliverable_partitions: u64,
    leased_partitions: u64,
    /// Partitions with a deliverable message that limits keep back.
    limited_partitions: u64,
}
