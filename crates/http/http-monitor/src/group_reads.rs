//! `GET /api/v1/consumer-groups`, `/:group` and `/lagging`.

use std::collections::BTreeMap;
use std::ops::Not;

use queen_access::KafkaGroup;
use queen_api::{GroupSummary, LAGGING_DEFAULT, Limited};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::group_filter::ShownFilter;
use queen_http_core::wire::{self, Decimal, ErrorResponse, Id, Null, TimeMicros};
use queen_http_core::{routes, shared, truncation};
use queen_model::SubscriptionMode;
use serde::Serialize;
use utoipa::ToSchema;

/// A group that lags longer is shown as lagging.
const LAGGING_SECONDS: u64 = 300;
/// The bound of the lagging list when the request names none.
const LAG_SECONDS_DEFAULT: i64 = 3600;

fn kind(kafka: Option<&KafkaGroup>) -> &'static str {
    if kafka.is_some() { "kafka" } else { "queen" }
}

routes! {
    list().await, detail(group).await, lagging().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// List consumer groups.
///
/// Returns one row for each group and queue where the group has a subscription or a cursor. `partitions` counts the partitions that the
/// group consumes, and `totalLag` and `partitionsWithLag` cover those. `partitionCursors` counts the partitions where it has a cursor.
///
/// The state is `Lagging` if the group is more than 300 seconds behind, `Stable` if it has consumed messages, and `Dead` if it has
/// not consumed any yet. A Kafka group is never `Dead`.
#[utoipa::path(
    get, path = "/api/v1/consumer-groups", tag = "consumer groups", operation_id = "Groups",
    responses((status = 200, body = Vec<GroupRow<'static>>, description = "One row per group and queue")),
)]
async fn list(call: &Call<'_>) -> Handled {
    let groups = call.api()?.groups(call.tenant).await?;
    let api = call.api()?;
    let filter_of =
        |group: &GroupSummary| api.group_filter(call.tenant, &group.queue, &group.group);
    let filters: Vec<_> = groups.iter().map(filter_of).collect();
    let filter_bytes: usize = filters.iter().flatten().map(|it| 2 * it.to_json().len()).sum();
    let room = call.room(shared::wide(2 + groups.len() * 608 + filter_bytes)).await?;
    let rows = groups.iter().zip(&filters).map(|(group, filter)| {
        let kafka = api.kafka_group(call.tenant, &group.group);
        row(group, kafka.as_ref(), ShownFilter::of(filter.as_deref()))
    });
    wire::ok_in(room, &rows.collect::<Vec<_>>())
}

fn row<'a>(
    group: &'a GroupSummary,
    kafka: Option<&KafkaGroup>,
    filter: ShownFilter,
) -> GroupRow<'a> {
    let stored = group.subscription.as_ref();
    let starts_all = |mode| mode == SubscriptionMode::All;
    GroupRow {
        name: &group.group,
        topics: vec![&group.queue],
        queue_name: &group.queue,
        members: group.cursors,
        partition_cursors: group.cursors,
        partitions: group.partitions,
        partitions_with_lag: group.with_lag,
        total_lag: group.lag,
        max_time_lag: group.lag_seconds,
        state: if group.lag_seconds > LAGGING_SECONDS {
            GroupState::Lagging
        } else if group.consumed > 0 || kafka.is_some() {
            GroupState::Stable
        } else {
            GroupState::Dead
        },
        storage: "segments",
        kind: kind(kafka),
        live_members: kafka.map(|kafka| kafka.live_members),
        last_seen_at: kafka.map(|kafka| TimeMicros(kafka.last_seen)),
        inactive_seconds: kafka
            .map(|kafka| if kafka.live_members > 0 { 0 } else { kafka.inactive.as_secs() }),
        subscription_mode: stored.map(|stored| if starts_all(stored.mode) { "all" } else { "new" }),
        subscription_timestamp: stored
            .filter(|stored| !starts_all(stored.mode))
            .map(|stored| stored.at)
            .map(TimeMicros),
        subscription_created_at: stored.map(|stored| stored.registered).map(TimeMicros),
        conflation: stored.is_some_and(|stored| stored.conflation),
        filter,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupRow<'a> {
    name: &'a str,
    topics: Vec<&'a str>,
    queue_name: &'a str,
    members: u64,
    partition_cursors: u64,
    partitions: u64,
    partitions_with_lag: u64,
    total_lag: u64,
    max_time_lag: u64,
    state: GroupState,
    storage: &'static str,
    /// `kafka` if Kafka clients have used the group in the last 30 days, and otherwise `queen`.
    kind: &'static str,
    /// The members of a Kafka group.
    #[serde(skip_serializing_if = "Option::is_none")]
    live_members: Option<usize>,
    /// When a Kafka group last had members or committed, to within 15 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_seen_at: Option<TimeMicros>,
    /// The time since then; 0 while it has members.
    #[serde(skip_serializing_if = "Option::is_none")]
    inactive_seconds: Option<u64>,
    #[schema(required)]
    subscription_mode: Option<&'static str>,
    #[schema(required)]
    subscription_timestamp: Option<TimeMicros>,
    #[schema(required)]
    subscription_created_at: Option<TimeMicros>,
    conflation: bool,
    #[serde(flatten)]
    filter: ShownFilter,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
pub(crate) enum GroupState {
    Lagging,
    Stable,
    Dead,
}

/// Get the cursors of a group.
#[utoipa::path(
    get, path = "/api/v1/consumer-groups/{group}", tag = "consumer groups", operation_id = "Group",
    responses(
        (status = 200, body = BTreeMap<String, GroupCursors<'static>>, description = "The cursors, by queue"),
        (status = 404, body = ErrorResponse, description = "The group does not exist"),
    ),
)]
async fn detail(call: &Call<'_>, group: String) -> Handled {
    let kind = kind(call.api()?.kafka_group(call.tenant, &group).as_ref());
    let api = call.api()?;
    let queues = api.group(call.tenant, group.clone(), call.options.partitions_max).await?;
    if queues.is_empty() {
        return Err(ApiError::not_found("Consumer group not found"));
    }
    let partitions: usize = queues.iter().map(|queue| queue.value.partitions.len()).sum();
    let bytes = queues.len() * 128 + partitions * 192;
    let room = call.room(shared::wide(bytes)).await?;
    let by_queue = queues.iter().map(|Limited { value: queue, truncated }| {
        let cursors = GroupCursors {
            conflation: queue.conflation,
            filter: ShownFilter::of(api.group_filter(call.tenant, &queue.queue, &group).as_deref()),
            kind,
            partitions: queue
                .partitions
                .iter()
                .map(|row| GroupCursor {
                    partition: &row.partition,
                    worker_id: row.lease.map(Id),
                    last_consumed_at: Null,
                    total_consumed: row.consumed,
                    offset_lag: row.lag,
                    time_lag_seconds: row.lag_seconds,
                    lease_active: row.lease.is_some(),
                })
                .collect(),
            partitions_truncated: *truncated,
        };
        (&*queue.queue, cursors)
    });
    wire::ok_in(room, &by_queue.collect::<BTreeMap<_, _>>())
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupCursors<'a> {
    conflation: bool,
    #[serde(flatten)]
    filter: ShownFilter,
    kind: &'static str,
    partitions: Vec<GroupCursor<'a>>,
    #[serde(skip_serializing_if = "Not::not")]
    partitions_truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupCursor<'a> {
    partition: &'a str,
    #[schema(required)]
    worker_id: Option<Id>,
    last_consumed_at: Null,
    total_consumed: u64,
    offset_lag: u64,
    time_lag_seconds: u64,
    lease_active: bool,
}

/// List lagging cursors.
#[utoipa::path(
    get, path = "/api/v1/consumer-groups/lagging", tag = "consumer groups", operation_id = "Lagging",
    params(
        ("minLagSeconds" = Option<i64>, Query, description = "Minimum lag in seconds. Default: 3600"),
        ("limit" = Option<i64>, Query, description = "Maximum number of rows, 1 to 10,000. Default: 1,000"),
    ),
    responses((status = 200, body = Vec<LaggingRow<'static>>, description = "The cursors, oldest backlog first. A truncated list starts with one row for each lagging group and queue, and has the header `Queen-Truncated: true`")),
)]
async fn lagging(call: &Call<'_>) -> Handled {
    let seconds = call.query.integer("minLagSeconds")?.unwrap_or(LAG_SECONDS_DEFAULT).max(0);
    let limit = truncation::limit(call, LAGGING_DEFAULT)?;
    let Limited { value: rows, truncated } =
        call.api()?.lagging(call.tenant, seconds, limit).await?;
    let bytes = 2 + rows.len() * 384;
    let room = call.room(shared::wide(bytes)).await?;
    let api = call.api()?;
    let rows = rows.iter().map(|row| LaggingRow {
        consumer_group: &row.group,
        queue_name: &row.queue,
        partition_name: &row.partition,
        partition_id: Id(row.partition_uuid),
        worker_id: row.lease.map(Id),
        kind: kind(api.kafka_group(call.tenant, &row.group).as_ref()),
        offset_lag: row.lag,
        time_lag_seconds: row.lag_seconds,
        lag_hours: hours(row.lag_seconds),
        oldest_unconsumed_at: TimeMicros(row.oldest),
        last_consumed_at: Null,
        partitions_truncated: truncated,
    });
    Ok(truncation::with_header(wire::ok_in(room, &rows.collect::<Vec<_>>())?, truncated))
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LaggingRow<'a> {
    consumer_group: &'a str,
    queue_name: &'a str,
    partition_name: &'a str,
    partition_id: Id,
    #[schema(required)]
    worker_id: Option<Id>,
    kind: &'static str,
    offset_lag: u64,
    time_lag_seconds: u64,
    lag_hours: Decimal,
    oldest_unconsumed_at: TimeMicros,
    last_consumed_at: Null,
    #[serde(skip_serializing_if = "Not::not", rename = "partitionsTruncated")]
    partitions_truncated: bool,
}

/// Hours with two digits behind the point.
fn hours(seconds: u64) -> Decimal {
    Decimal::hundredths((seconds / 36).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_have_two_digits() {
        for (seconds, expected) in
            [(0, "0.00"), (35, "0.00"), (36, "0.01"), (5400, "1.50"), (359_964, "99.99")]
        {
            let json = queen_http_core::json::Json::of(&hours(seconds)).unwrap();
            assert_eq!(json.as_slice(), expected.as_bytes());
        }
    }
}
