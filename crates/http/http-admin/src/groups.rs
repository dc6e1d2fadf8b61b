//! Changes of consumer groups: delete, subscription, seek.

use std::time::UNIX_EPOCH;

use queen_api::{FilterChange, Seek, SeekTo, Selection};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::options::SubscribeDefault;
use queen_http_core::query::Query;
use queen_http_core::read::{self, Fields, Name, Object, Raw, Text};
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{group_filter, routes, time, warning};
use queen_record::ids::Micros;
use serde::Serialize;
use serde::de::MapAccess;
use utoipa::ToSchema;

routes! {
    delete(group, queue).await {
        access: Admin, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
        aliases: &[Alias {
            id: "DeleteGroupOnQueue", summary: "Delete a group from one queue.",
            path: "/api/v1/consumer-groups/{group}/queues/{queue}",
        }],
    }
    consumed(group, queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    resubscribe(group, body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
    seek(group, queue, partition, body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
        aliases: &[Alias {
            id: "SeekPartition", summary: "Seek a group in one partition.",
            path: "/api/v1/consumer-groups/{group}/queues/{queue}/partitions/{partition}/seek",
        }],
    }
}

/// Delete a group.
///
/// Deletes the group's cursors and its subscription. A `Queen-Warning` header names each queue whose
/// retention can now remove the group's backlog.
#[utoipa::path(
    delete, path = "/api/v1/consumer-groups/{group}", tag = "consumer groups", operation_id = "DeleteGroup",
    params(("deleteMetadata" = Option<bool>, Query, description = "Set to `false` to keep the subscription")),
    responses((status = 200, body = DeleteGroupResponse, description = "The group was deleted, or did not exist")),
)]
async fn delete(call: &Call<'_>, group: String, queue: Option<String>) -> Handled {
    let metadata = call.query.boolean("deleteMetadata")?.unwrap_or(true);
    let (name, on) = (group.clone(), queue.clone());
    let api = call.api()?;
    let done = api.delete_group(call.tenant, name, on, metadata, call.deadline()).await?;
    for queue in &done.queues {
        if let Some(seconds) = api.retention_without(call.tenant, queue, &group) {
            warning::warn(format!(
                "any backlog of the group in queue {} is released: retention removes the messages \
                 that are older than {seconds} s and that the other groups have passed",
                warning::quoted(queue)
            ));
        }
    }
    wire::ok(&DeleteGroupResponse {
        success: true,
        consumer_group: group,
        queue_name: queue,
        deleted_partitions: done.partitions,
        metadata_deleted: done.metadata,
        queues: done.queues,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeleteGroupResponse {
    success: bool,
    consumer_group: String,
    #[schema(required)]
    queue_name: Option<String>,
    deleted_partitions: u64,
    metadata_deleted: bool,
    queues: Vec<String>,
}

/// Count the messages that a group could receive again.
///
/// These are the retained messages that the group has passed or leased. They run again after a seek to `from`, or if the group is
/// deleted and a consumer creates it again from the start. The count is an upper bound, because it includes skipped messages.
#[utoipa::path(
    get, path = "/api/v1/consumer-groups/{group}/queues/{queue}/consumed", tag = "consumer groups", operation_id = "Consumed",
    params(
        ("from" = Option<String>, Query, description = "Only messages from this time on. Default: all"),
        ScopeParameters,
    ),
    responses(
        (status = 200, body = ConsumedResponse, description = "The count"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn consumed(call: &Call<'_>, group: String, queue: String) -> Handled {
    let names = (Some(&*queue), Some(&*group));
    let scope = ScopeFields::of_query(call)?.resolve(call, names, Purpose::Watch)?;
    let selection = Selection::new(call.tenant, queue, scope);
    let count = call.api()?.consumed_in(selection, group, call.query.time("from")?).await?;
    let messages = count.ok_or_else(|| ApiError::not_found("Queue not found"))?;
    wire::ok(&ConsumedResponse { messages })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ConsumedResponse {
    messages: u64,
}

/// Change the start position or the filter of a group.
///
/// With `subscriptionTimestamp`, sets the subscription time of an existing group on every queue.
///
/// With `queue` and `where`, changes the group's [filter](filters.md) for the messages that are pushed afterwards. A group that does
/// not exist is created, and starts now.
#[utoipa::path(
    post, path = "/api/v1/consumer-groups/{group}/subscription", tag = "consumer groups", operation_id = "Resubscribe",
    request_body = PositionRequest<'static>,
    responses(
        (status = 200, body = SubscriptionResponse, description = "The subscription was changed"),
        (status = 400, body = ErrorResponse, description = "Invalid field. With `where`: `bad_where`, `where_mismatch`, `queue_not_found` or `too_many_readers`"),
    ),
)]
async fn resubscribe(call: &Call<'_>, group: String, body: &[u8]) -> Handled {
    let wanted = read::body::<Object<PositionRequest<'_>>>(body)?.0;
    for (name, field) in [("toEnd", wanted.to_end), ("timestamp", wanted.timestamp)] {
        refuse_field(name, field)?;
    }
    refuse_unknown(wanted.unknown)?;
    if let Some(filter) = wanted.filter {
        if wanted.subscription.is_some() {
            return Err(ApiError::bad_request(
                "where cannot be combined with subscriptionTimestamp",
            ));
        }
        return set_filter(call, group, wanted.queue, filter).await;
    }
    if wanted.queue.is_some() && wanted.subscription.is_none() {
        return Err(group_filter::invalid(
            "where is missing: a filter cannot be removed, so use another group for all messages",
        ));
    }
    refuse_field("queue", wanted.queue)?;
    let text = wanted.subscription.map(text_of).unwrap_or_default();
    let at = match position(&text) {
        Some(SeekTo::Time(at)) => at,
        Some(SeekTo::End) => {
            let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
            Micros(i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX))
        }
        None => return Err(ApiError::bad_request(time::invalid("subscriptionTimestamp", &text))),
    };
    let name = group.clone();
    let updated = call.api()?.resubscribe(call.tenant, name, at, call.deadline()).await?;
    wire::ok(&SubscriptionResponse {
        success: true,
        consumer_group: group,
        new_timestamp: Some(text),
        rows_updated: Some(updated),
        queue_name: None,
        filter: None,
    })
}

async fn set_filter(
    call: &Call<'_>,
    group: String,
    queue: Option<Raw<'_>>,
    filter: Raw<'_>,
) -> Handled {
    let queue = queue.and_then(|raw| serde_json::from_str::<String>(raw.0).ok());
    let queue = queue.ok_or_else(|| ApiError::bad_request("where requires queue, as a string"))?;
    if !filter.0.starts_with(['"', '[']) {
        return Err(group_filter::invalid("where must be a string or a list of conditions"));
    }
    let wanted = call.filters.parse(&text_of(filter), &group)?;
    let change = FilterChange::new(call.tenant, queue.clone(), group.clone(), wanted);
    let changed = call.api()?.set_filter(change, call.deadline()).await;
    if changed.map_err(|error| group_filter::refused(error, ApiError::from))? {
        let name = warning::quoted(&group);
        warning::warn(format!("group {name} was created, and receives matches from now on"));
    }
    wire::ok(&SubscriptionResponse {
        success: true,
        consumer_group: group,
        new_timestamp: None,
        rows_updated: None,
        queue_name: Some(queue),
        filter: Some("set"),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SubscriptionResponse {
    success: bool,
    consumer_group: String,
    /// Present with `subscriptionTimestamp`, like `rowsUpdated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    new_timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_updated: Option<u64>,
    /// Present with `where`.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue_name: Option<String>,
    /// `set`, if the request has `where`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    filter: Option<&'static str>,
}

/// Seek a group to a time or to the end.
///
/// Give the target in the body or in the query string. A request without a target is refused.
///
/// A seek to a time moves each cursor to just before the first message at or after that time, but not before the oldest retained
/// message. Active leases are released, and waiting pops check for messages again.
#[utoipa::path(
    post, path = "/api/v1/consumer-groups/{group}/queues/{queue}/seek", tag = "consumer groups", operation_id = "Seek",
    params(
        ("timestamp" = Option<String>, Query, description = "A time, `earliest` or `latest`"),
        ("toEnd" = Option<bool>, Query, description = "Skip all messages"),
    ),
    request_body = Option<PositionRequest<'static>>,
    responses(
        (status = 200, body = SeekResponse, description = "The cursors were moved"),
        (status = 400, body = ErrorResponse, description = "The target is not `toEnd` or a valid time"),
        (status = 404, body = ErrorResponse, description = "The queue or partition does not exist"),
    ),
)]
async fn seek(
    call: &Call<'_>,
    group: String,
    queue: String,
    partition: Option<String>,
    body: &[u8],
) -> Handled {
    let (to, text) = seek_to(&call.query, body)?;
    let seek = Seek {
        tenant: call.tenant,
        group: group.clone(),
        queue: queue.clone(),
        partition: partition.clone(),
        to,
    };
    let moved = call.api()?.seek(seek, call.deadline()).await?;
    let missing = || ApiError::unsuccessful_missing("Queue or partition not found");
    let moved = moved.ok_or_else(missing)?;
    wire::ok(&SeekResponse {
        success: true,
        consumer_group: group,
        queue_name: queue,
        partition_name: partition,
        seek_to_end: to == SeekTo::End,
        target_timestamp: text,
        partitions_updated: moved,
        updated: true,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SeekResponse {
    success: bool,
    consumer_group: String,
    queue_name: String,
    #[schema(required)]
    partition_name: Option<String>,
    seek_to_end: bool,
    #[schema(required)]
    target_timestamp: Option<String>,
    partitions_updated: u64,
    updated: bool,
}

/// Where a seek goes, and the time as it was sent.
fn seek_to(query: &Query<'_>, body: &[u8]) -> Result<(SeekTo, Option<String>), ApiError> {
    let (mut time, mut to_end) =
        (query.text("timestamp")?.map(String::from), query.boolean("toEnd")?);
    if !read::is_empty(body) {
        let wanted = read::body::<Object<PositionRequest<'_>>>(body)?.0;
        refuse_field("subscriptionTimestamp", wanted.subscription)?;
        let body_time = wanted.timestamp.map(text_of).filter(|text| !text.is_empty());
        time = agreed("timestamp", time, body_time)?;
        to_end = agreed("toEnd", to_end, wanted.to_end.map(|raw| raw.0 == "true"))?;
        if time.is_some() || to_end == Some(true) {
            refuse_unknown(wanted.unknown)?;
            refuse_field("queue", wanted.queue)?;
            refuse_field("where", wanted.filter)?;
        }
    }
    match (time, to_end) {
        (None, Some(true)) => Ok((SeekTo::End, None)),
        (None, None | Some(false)) => {
            Err(ApiError::unsuccessful("Must specify toEnd=true or a timestamp"))
        }
        (Some(_), Some(true)) => {
            Err(ApiError::unsuccessful("Must specify toEnd=true or a timestamp, not both"))
        }
        (Some(text), _) => match position(&text) {
            Some(to) => Ok((to, Some(text))),
            None => Err(ApiError::unsuccessful(time::invalid("timestamp", &text))),
        },
    }
}

/// A value that may be in the query string or in the body.
fn agreed<T: PartialEq>(
    name: &str,
    query: Option<T>,
    body: Option<T>,
) -> Result<Option<T>, ApiError> {
    if query.is_some() && body.is_some() && query != body {
        return Err(ApiError::unsuccessful(format!(
            "{name} differs between the query string and the body"
        )));
    }
    Ok(query.or(body))
}

/// A time, `earliest` or `latest`.
fn position(text: &str) -> Option<SeekTo> {
    match SubscribeDefault::known(text) {
        Some(SubscribeDefault::All) => Some(SeekTo::Time(Micros(0))),
        Some(SubscribeDefault::New) => Some(SeekTo::End),
        None => time::parse(text).map(SeekTo::Time),
    }
}

/// The content of a string, or the JSON of another value.
fn text_of(raw: Raw<'_>) -> String {
    serde_json::from_str::<Text<'_>>(raw.0)
        .map_or_else(|_| raw.0.to_owned(), |text| text.0.into_owned())
}

/// Refuses a field that belongs to the other route of this module.
fn refuse_field(name: &str, field: Option<Raw<'_>>) -> Result<(), ApiError> {
    refuse_unknown(field.map(|_| warning::quoted(name)))
}

fn refuse_unknown(quoted_name: Option<String>) -> Result<(), ApiError> {
    let refuse = |name| warning::ignored(format_args!("unknown field {name}"));
    quoted_name.map_or(Ok(()), refuse).map_err(ApiError::bad_request)
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct PositionRequest<'a> {
    /// Required for a subscription change without `where`. Not used by a seek.
    #[serde(rename = "subscriptionTimestamp")]
    #[schema(value_type = Option<Name<'static>>)]
    subscription: Option<Raw<'a>>,
    /// Used only by a seek, which requires this field or `timestamp`.
    #[serde(rename = "toEnd")]
    #[schema(value_type = Option<bool>)]
    to_end: Option<Raw<'a>>,
    #[schema(value_type = Option<Name<'static>>)]
    timestamp: Option<Raw<'a>>,
    /// The queue on which `where` applies. Not used by a seek.
    #[schema(value_type = Option<String>)]
    queue: Option<Raw<'a>>,
    /// The new filter, as text or as a list of conditions. Not used by a seek.
    #[serde(rename = "where")]
    #[schema(value_type = Option<serde_json::Value>)]
    filter: Option<Raw<'a>>,
    #[serde(skip)]
    unknown: Option<String>,
}

impl<'de> Fields<'de> for PositionRequest<'de> {
    const NAME: &'static str = "an object with the target position";

    fn field<M: MapAccess<'de>>(&mut self, name: &str, map: &mut M) -> Result<(), M::Error> {
        match name {
            "subscriptionTimestamp" => self.subscription = map.next_value()?,
            "toEnd" => self.to_end = map.next_value()?,
            "timestamp" => self.timestamp = map.next_value()?,
            "queue" => self.queue = map.next_value()?,
            "where" => self.filter = map.next_value()?,
            // Refused later, so that a body without a target keeps its own error.
            _ => {
                if map.next_value::<Option<Raw<'_>>>()?.is_some() {
                    self.unknown = Some(warning::quoted(name));
                }
            }
        }
        Ok(())
    }
}
