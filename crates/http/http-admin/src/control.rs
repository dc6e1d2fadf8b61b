//! The routes that pause and resume deliveries, unblock a partition, and list what is stopped.

use std::borrow::Cow;

use hyper::StatusCode;
use queen_api::{
    CursorName, NotUnblocked, Pause, PauseChange, QUEUE_MODE, Selection, StopQuery, Unblock,
    UnblockAction,
};
use queen_http_core::blocker::LastError;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Name, Object, Text};
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::{self, ErrorResponse, TimeMicros};
use queen_http_core::{fields, routes, shared, time, truncation};
use queen_model::{Partitions, PauseScope};
use queen_record::ids::{Micros, Offset};
use serde::Serialize;
use utoipa::ToSchema;

const LIMIT_DEFAULT: usize = 100;

routes! {
    pause(body).await, resume(body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
    unblock(body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
    pauses().await, held().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Pause deliveries.
///
/// Pops get nothing from the paused scope until it is resumed, and neither do Kafka fetches unless it names a group. Pushes, retention
/// and other reads continue, and open leases can be extended and acknowledged.
/// A pause also covers groups and partitions that are created later, including those of a customer key or a prefix. A queue can have 10,000 pauses.
/// A pause of the whole queue, or of an existing group, is exempt from that limit.
#[utoipa::path(
    post, path = "/api/v1/pause", tag = "consumer groups", operation_id = "Pause",
    request_body = PauseRequest<'static>,
    responses(
        (status = 200, body = PauseResponse<'static>, description = "The scope is paused"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn pause(call: &Call<'_>, body: &[u8]) -> Handled {
    change(call, body, true).await
}

/// Resume deliveries.
///
/// Ends the pause with exactly this scope. Wider and narrower pauses stay, and the response lists them.
#[utoipa::path(
    post, path = "/api/v1/resume", tag = "consumer groups", operation_id = "Resume",
    request_body = PauseRequest<'static>,
    responses(
        (status = 200, body = PauseResponse<'static>, description = "No pause with this scope is left"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn resume(call: &Call<'_>, body: &[u8]) -> Handled {
    change(call, body, false).await
}

async fn change(call: &Call<'_>, body: &[u8], is_paused: bool) -> Handled {
    let request = read::body::<Object<PauseRequest<'_>>>(body)?.0;
    let queue = required("queue", request.queue)?;
    let group = optional("consumerGroup", request.group)?;
    let fields = scope_fields(request.key, request.partition, request.prefix)?;
    let api = call.api()?;
    let stored = fields
        .key
        .as_deref()
        .filter(|_| !is_paused && fields.partition.is_none() && fields.prefix.is_none());
    let mut scopes = stored
        .map(|key| pauses_of_key(call, (&queue, group.as_deref()), key))
        .transpose()?
        .unwrap_or_default();
    let scope = if let Some(scope) = scopes.pop() {
        scope
    } else {
        let partitions = fields.resolve(call, (Some(&queue), group.as_deref()), Purpose::Pause)?;
        PauseScope::of(group, &partitions)
    };
    let send = async |scope: PauseScope| {
        let change = PauseChange::new(call.tenant, queue.clone(), scope, is_paused);
        let found = api.pause(change, call.deadline()).await?;
        found.ok_or_else(|| ApiError::not_found("Queue not found"))
    };
    let found = send(scope.clone()).await?;
    for other in scopes {
        send(other).await?;
    }
    let pauses = api.pauses(&affecting(call, Some(queue.clone()), scope.clone(), LIMIT_DEFAULT));
    let paused = pauses.iter().any(|it| {
        (it.scope.group.is_none() || it.scope.group == scope.group)
            && it.scope.partitions().contains(&scope.partitions())
    });
    if is_paused {
        for (is_unknown, kind, name) in [
            (found.is_group_unknown, "consumer group", &scope.group),
            (found.is_partition_unknown, "partition", &scope.partition),
        ] {
            if let Some(name) = name.as_deref().filter(|_| is_unknown) {
                warn(format!(
                    "the queue has no {kind} {}: the pause applies once it has",
                    quoted(name)
                ));
            }
        }
        if scope.group.as_deref().is_some_and(|group| api.kafka_group(call.tenant, group).is_some())
        {
            warn(
                "the group's Kafka consumers are not paused, because a fetch names no group: pause the queue or a partition",
            );
        }
    } else if !pauses.is_empty() {
        warn(
            "other pauses still apply to this scope or to a part of it: resume each with the scope that it was paused with",
        );
    }
    wire::ok(&PauseResponse {
        success: true,
        queue: &queue,
        consumer_group: scope.group.as_deref(),
        partitions: PausedPartitions::of(&scope),
        changed: found.was_paused != is_paused,
        paused,
        pauses: pauses.iter().map(PauseRow::of).collect(),
    })
}

/// The pauses of a key as they were stored, because the queue's separator may have changed since.
fn pauses_of_key(
    call: &Call<'_>,
    (queue, group): (&str, Option<&str>),
    key: &str,
) -> Result<Vec<PauseScope>, ApiError> {
    let named = PauseScope::new(group.map(str::to_owned), Some(key.to_owned()));
    let pauses =
        call.api()?.pauses(&affecting(call, Some(queue.to_owned()), named.clone(), usize::MAX));
    let is_of_key = |it: &PauseScope| {
        it.prefix.is_some() && it.partition == named.partition && it.group == named.group
    };
    Ok(pauses.into_iter().map(|pause| pause.scope).filter(is_of_key).collect())
}

fn affecting(call: &Call<'_>, queue: Option<String>, scope: PauseScope, limit: usize) -> StopQuery {
    let PauseScope { group, partition, prefix, .. } = scope;
    StopQuery { tenant: Some(call.tenant), queue, group, partition, prefix, limit }
}

fn scope_fields(
    key: Option<Name<'_>>,
    partition: Option<Name<'_>>,
    prefix: Option<Name<'_>>,
) -> Result<ScopeFields, ApiError> {
    Ok(ScopeFields {
        key: optional("key", key)?,
        partition: optional("partition", partition)?,
        prefix: optional("partitionPrefix", prefix)?,
    })
}

/// Unblock a partition.
///
/// Acts on the message that blocks a partition for a group: one that is held, waits for a retry, has failed, or whose leases expire.
///
/// - `retry` delivers it now. Its count of failures stays, so a held message that fails again is held again.
/// - `dlq` makes it a dead letter with its last error, and the partition continues. If a consumer has the message, it loses its lease,
///   and the next message waits until that lease would have expired.
///
/// With `key` or `partitionPrefix`, `retry` ends every hold and every wait for a retry in those partitions, and the delays of their
/// keys. `dlq` always takes one partition.
///
/// To make a request safe to repeat, give `failedBy`, such as the `at` of the `lastError` that you have seen. A message that has
/// failed after that time is left as it is, so a repetition uses no further attempt.
#[utoipa::path(
    post, path = "/api/v1/unblock", tag = "consumer groups", operation_id = "Unblock",
    request_body = UnblockRequest<'static>,
    responses(
        (status = 200, body = UnblockResponse<'static>, description = "The action was applied to the message at `offset`, or to so many `partitions` and `keys`"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
        (status = 404, body = ErrorResponse, description = "The queue, partition or group does not exist"),
        (status = 409, body = ErrorResponse, description = "Nothing was done. `not_blocked`: no message blocks the partition. `leased`: a consumer has the message, so it cannot be retried. `offset_changed`: another message than `offset` blocks it. `failed_again`: the message has failed after `failedBy`"),
    ),
)]
async fn unblock(call: &Call<'_>, body: &[u8]) -> Handled {
    let request = read::body::<Object<UnblockRequest<'_>>>(body)?.0;
    let queue = required("queue", request.queue)?;
    let group = shared::group(optional("consumerGroup", request.group)?.as_deref());
    let (action, name) = match request.action.as_ref().map(|action| &*action.0) {
        Some(name @ "retry") => (UnblockAction::Retry, name),
        Some(name @ "dlq") => (UnblockAction::DeadLetter, name),
        _ => return Err(ApiError::bad_request("action must be \"retry\" or \"dlq\"")),
    };
    let time = |Text(text)| {
        time::parse(&text).ok_or_else(|| ApiError::bad_request(time::invalid("failedBy", &text)))
    };
    let failed_by = request.failed_by.map(time).transpose()?;
    if request.key.is_some() || request.prefix.is_some() {
        if action != UnblockAction::Retry || request.offset.is_some() {
            return Err(ApiError::bad_request(
                "dlq and offset take one partition, not a key or a prefix",
            ));
        }
        let fields = scope_fields(request.key, request.partition, request.prefix)?;
        let scope = fields.resolve(call, (Some(&queue), Some(&group)), Purpose::Change)?;
        return retry_all(call, (&queue, &group), scope, failed_by).await;
    }
    let partition = required("partition", request.partition)?;
    let cursor = CursorName::new(call.tenant, &queue, &partition, &group);
    let unblock = Unblock { cursor, action, offset: request.offset.map(Offset), failed_by };
    let offset = match call.api()?.unblock(unblock, call.deadline()).await? {
        Ok(offset) => offset,
        Err(NotUnblocked::Missing) => {
            let group = missing_group(&group);
            let (queue, partition) = (quoted(&queue), quoted(&partition));
            return Err(ApiError::not_found(format!(
                "queue {queue} has no partition {partition}, or no {group}"
            )));
        }
        Err(reason) => return Err(refusal(reason)),
    };
    wire::ok(&UnblockResponse {
        success: true,
        queue: &queue,
        consumer_group: &group,
        action: name,
        result: UnblockResult {
            partition: Some(&partition),
            offset: Some(offset.0),
            ..UnblockResult::default()
        },
    })
}

async fn retry_all(
    call: &Call<'_>,
    (queue, group): (&str, &str),
    scope: Partitions,
    failed_by: Option<Micros>,
) -> Handled {
    let selection = Selection::new(call.tenant, queue.to_owned(), scope);
    let retried =
        call.api()?.retry_in(selection, group.to_owned(), failed_by, call.deadline()).await?;
    let retried = retried.ok_or_else(|| {
        ApiError::not_found(format!("queue {} has no {}", quoted(queue), missing_group(group)))
    })?;
    wire::ok(&UnblockResponse {
        success: true,
        queue,
        consumer_group: group,
        action: "retry",
        result: UnblockResult {
            partitions: Some(retried.partitions),
            keys: Some(retried.keys),
            ..UnblockResult::default()
        },
    })
}

fn missing_group(group: &str) -> String {
    match group {
        QUEUE_MODE => "consumers without a group: name the consumer group".to_owned(),
        name => format!("consumer group {}", quoted(name)),
    }
}

fn refusal(reason: NotUnblocked) -> ApiError {
    let (code, text) = match reason {
        NotUnblocked::Leased(until) => {
            let mut time = Vec::new();
            time::iso0(&mut time, until);
            let until = String::from_utf8_lossy(&time);
            ("leased", format!("a consumer has the message until {until}: wait for its result, or dead-letter the message"))
        }
        NotUnblocked::OtherOffset(offset) => {
            ("offset_changed", format!("the partition is now blocked by the message at offset {offset}"))
        }
        NotUnblocked::FailedAgain => ("failed_again", "the message has run and failed again meanwhile, so it was not retried once more".to_owned()),
        _ => ("not_blocked", "the group's next message has not failed. To dead-letter a message that is leased, give its offset".to_owned()),
    };
    ApiError::coded(StatusCode::CONFLICT, code, text)
}

pub(crate) fn required(field: &str, name: Option<Name<'_>>) -> Result<String, ApiError> {
    let name = name.map(|name| name.0.into_owned()).filter(|name| !name.is_empty());
    name.ok_or_else(|| ApiError::bad_request(format!("{field} is required")))
}

/// An empty name is refused: a template that failed to fill it in must not widen the scope.
fn optional(field: &str, name: Option<Name<'_>>) -> Result<Option<String>, ApiError> {
    match name.map(|name| name.0.into_owned()) {
        Some(name) if name.is_empty() => {
            Err(ApiError::bad_request(format!("{field} is empty: give a name, or omit it")))
        }
        name => Ok(name),
    }
}

/// List pauses.
#[utoipa::path(
    get, path = "/api/v1/resources/pauses", tag = "consumer groups", operation_id = "Pauses",
    params(StopFilters, ScopeParameters),
    responses(
        (status = 200, body = PausesResponse<'static>, description = "The pauses that affect the selection"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn pauses(call: &Call<'_>) -> Handled {
    let StopQuery { queue, group, limit, .. } = query(call)?;
    let names = (queue.as_deref(), group.as_deref());
    let partitions = ScopeFields::of_query(call)?.resolve(call, names, Purpose::Watch)?;
    let pauses =
        call.api()?.pauses(&affecting(call, queue, PauseScope::of(group, &partitions), limit + 1));
    let rows = pauses.iter().take(limit).map(PauseRow::of).collect();
    call.respond(&PausesResponse { pauses: rows, truncated: pauses.len() > limit }).await
}

/// List held partitions.
///
/// A partition is held when a message has run out of retries in a queue with `onRetriesExhausted: "hold"`.
#[utoipa::path(
    get, path = "/api/v1/resources/held-partitions", tag = "consumer groups", operation_id = "HeldPartitions",
    params(StopFilters, ("partition" = Option<String>, Query, description = "Filter by partition")),
    responses((status = 200, body = HeldResponse<'static>, description = "The affected groups share the limit evenly")),
)]
async fn held(call: &Call<'_>) -> Handled {
    let groups = call.api()?.held_partitions(&query(call)?);
    let rows = groups.iter().flat_map(|held| {
        held.partitions.iter().map(|(partition, failure)| HeldRow {
            queue: &held.queue,
            consumer_group: &held.group,
            partition,
            offset: failure.offset.0,
            last_error: LastError::of(failure),
        })
    });
    let (partitions, total): (Vec<_>, _) =
        (rows.collect(), groups.iter().map(|held| held.count).sum());
    call.respond(&HeldResponse { truncated: total > partitions.len(), partitions, total }).await
}

queen_http_core::parameters!(StopFilters {
    "queue": String = "Filter by queue",
    "consumerGroup": String = "Filter by consumer group",
    "limit": i64 = "Maximum number of rows, 1 to 10,000. Default: 100",
});

fn query(call: &Call<'_>) -> Result<StopQuery, ApiError> {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let mut query = StopQuery::default();
    (query.tenant, query.limit) = (Some(call.tenant), truncation::limit(call, LIMIT_DEFAULT)?);
    (query.queue, query.group, query.partition) =
        (owned("queue")?, owned("consumerGroup")?, owned("partition")?);
    Ok(query)
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct PauseRequest<'a> {
    #[schema(required, value_type = Name<'static>)]
    queue: Option<Name<'a>>,
    /// Default: every group. Consumers without a group are `__QUEUE_MODE__`.
    #[serde(rename = "consumerGroup")]
    #[schema(value_type = Option<Name<'static>>)]
    group: Option<Name<'a>>,
    /// The partitions of a [key](keys.md#scopes).
    #[schema(value_type = Option<Name<'static>>)]
    key: Option<Name<'a>>,
    /// The partitions whose name starts with this.
    #[serde(rename = "partitionPrefix")]
    #[schema(value_type = Option<Name<'static>>)]
    prefix: Option<Name<'a>>,
    /// Without this, `key` and `partitionPrefix`: every partition.
    #[schema(value_type = Option<Name<'static>>)]
    partition: Option<Name<'a>>,
}

fields!(PauseRequest<'de>, "an object with \"queue\"", {
    "queue" => queue,
    "consumerGroup" => group,
    "key" => key,
    "partitionPrefix" => prefix,
    "partition" => partition,
});

#[derive(Debug, Default, ToSchema)]
pub(crate) struct UnblockRequest<'a> {
    #[schema(required, value_type = Name<'static>)]
    queue: Option<Name<'a>>,
    /// Default: queue mode.
    #[serde(rename = "consumerGroup")]
    #[schema(value_type = Option<Name<'static>>)]
    group: Option<Name<'a>>,
    /// The partitions of a [key](keys.md#scopes).
    #[schema(value_type = Option<Name<'static>>)]
    key: Option<Name<'a>>,
    /// The partitions whose name starts with this.
    #[serde(rename = "partitionPrefix")]
    #[schema(value_type = Option<Name<'static>>)]
    prefix: Option<Name<'a>>,
    /// Give this, `key` or `partitionPrefix`.
    #[schema(value_type = Option<Name<'static>>)]
    partition: Option<Name<'a>>,
    /// `retry` or `dlq`.
    #[schema(required, value_type = String)]
    action: Option<Text<'a>>,
    /// Act only if this message is the blocking one. It also lets `dlq` take a message that is leased and has not failed.
    offset: Option<u64>,
    /// Act only on messages whose last failure is from this time or earlier.
    #[serde(rename = "failedBy")]
    #[schema(value_type = Option<String>, format = DateTime)]
    failed_by: Option<Text<'a>>,
}

fields!(UnblockRequest<'de>, "an object with \"queue\", \"partition\" and \"action\"", {
    "queue" => queue,
    "consumerGroup" => group,
    "key" => key,
    "partitionPrefix" => prefix,
    "partition" => partition,
    "action" => action,
    "offset" => offset,
    "failedBy" => failed_by,
});

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UnblockResponse<'a> {
    success: bool,
    queue: &'a str,
    consumer_group: &'a str,
    action: &'a str,
    #[serde(flatten)]
    result: UnblockResult<'a>,
}

#[derive(Default, Serialize, ToSchema)]
pub(crate) struct UnblockResult<'a> {
    /// Present for one partition, like `offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<&'a str>,
    /// If the partition has no message left and its key was delayed, that of its next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    /// For a key or a prefix, the partitions that were held or waited for a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<u64>,
    /// For a key or a prefix, the keys that were delayed.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PausedPartitions<'a> {
    /// Null for every partition, unless there is a `partitionPrefix`.
    #[schema(required)]
    partition: Option<&'a str>,
    /// Present for a key, with its `partitionPrefix`.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition_prefix: Option<&'a str>,
}

impl<'a> PausedPartitions<'a> {
    fn of(scope: &'a PauseScope) -> Self {
        let (name, partition_prefix) = (scope.partition.as_deref(), scope.prefix.as_deref());
        let (partition, key) = if partition_prefix.is_some() { (None, name) } else { (name, None) };
        Self { partition, key, partition_prefix }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PauseResponse<'a> {
    success: bool,
    queue: &'a str,
    #[schema(required)]
    consumer_group: Option<&'a str>,
    #[serde(flatten)]
    partitions: PausedPartitions<'a>,
    /// False if the scope already was as requested.
    changed: bool,
    /// Whether all of the scope is paused now, by its own pause or by a wider one.
    paused: bool,
    /// The first 100 pauses that affect any of the scope.
    pauses: Vec<PauseRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PausesResponse<'a> {
    pauses: Vec<PauseRow<'a>>,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PauseRow<'a> {
    queue: &'a str,
    /// Null for every group.
    #[schema(required)]
    consumer_group: Option<&'a str>,
    #[serde(flatten)]
    partitions: PausedPartitions<'a>,
    since: TimeMicros,
}

impl<'a> PauseRow<'a> {
    fn of(pause: &'a Pause) -> Self {
        Self {
            queue: &pause.queue,
            consumer_group: pause.scope.group.as_deref(),
            partitions: PausedPartitions::of(&pause.scope),
            since: TimeMicros(pause.since),
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct HeldResponse<'a> {
    partitions: Vec<HeldRow<'a>>,
    total: usize,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HeldRow<'a> {
    queue: &'a str,
    consumer_group: &'a str,
    partition: &'a str,
    offset: u64,
    last_error: LastError,
}
