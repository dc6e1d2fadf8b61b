//! `POST /api/v1/lease/:leaseId/extend`, `/release` and `/release-partitions`.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_api::{LeaseExtension, LeaseRelease, Renewed};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Lenient, List};
use queen_http_core::routes;
use queen_http_core::wire::{self, Digits, ErrorResponse, TimeMillis};
use queen_record::ids::{Offset, PartitionId, Uuid};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const SECONDS_DEFAULT: i64 = 60;
/// No lease has more partitions than a pop has messages.
const PARTITIONS_MAX: usize = queen_api::BATCH_MAX as usize;

routes! {
    extend(lease, body).await, release(lease, body).await, release_partitions(lease, body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
    }
}

/// Extend a lease.
///
/// Extends the lease on every partition of a pop to `seconds` from now. An empty body means 60 seconds.
///
/// A seek or an erasure can take single partitions away. Stop working on those that are missing from `held`.
/// That list has each [separate job](worker-reference.md#several-jobs-of-a-line) of a line, with its `offset`.
#[utoipa::path(
    post, path = "/api/v1/lease/{lease}/extend", tag = "messages", operation_id = "Extend",
    request_body = Option<ExtendRequest>,
    responses((status = 200, body = ExtendResponse, description = "The new expiry time. `success` is false if the lease is expired, fully acknowledged or unknown")),
)]
async fn extend(call: &Call<'_>, lease: String, body: &[u8]) -> Handled {
    let seconds = if read::is_empty(body) {
        SECONDS_DEFAULT
    } else {
        read::body::<Lenient<ExtendRequest>>(body)?.0.seconds.unwrap_or(SECONDS_DEFAULT)
    };
    // A lease's length is an i32 everywhere else.
    let seconds = queen_http_core::warning::clamp("seconds", seconds, 1, i64::from(i32::MAX));
    let request = LeaseExtension::new(call.tenant, lease.clone(), seconds);
    let Renewed { extended, cancelled, held, .. } =
        call.api()?.renew_lease(request, call.deadline()).await?;
    let shown = |(id, partition, offset): (PartitionId, Arc<str>, Offset)| CancelledMessage {
        partition_id: Digits(id.0),
        partition: partition.to_string(),
        offset: offset.0,
    };
    let named = |(id, partition, job): (PartitionId, Arc<str>, Option<Offset>)| HeldPartition {
        partition_id: Digits(id.0),
        partition: partition.to_string(),
        offset: job.map(|offset| offset.0),
    };
    let expires = extended.expires.filter(|_| extended.renewed > 0);
    wire::ok(&ExtendResponse {
        lease_id: lease,
        success: extended.renewed > 0,
        renewed: extended.renewed.into(),
        new_expires_at: expires.map(TimeMillis),
        expires_at: expires.map(TimeMillis),
        lease_expires_at: expires.map(TimeMillis),
        cancelled: cancelled.into_iter().map(shown).collect(),
        held: held.into_iter().map(named).collect(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExtendResponse {
    lease_id: String,
    success: bool,
    renewed: u64,
    #[schema(required)]
    new_expires_at: Option<TimeMillis>,
    #[schema(required)]
    expires_at: Option<TimeMillis>,
    #[serde(rename = "lease_expires_at")]
    #[schema(required)]
    lease_expires_at: Option<TimeMillis>,
    /// The messages of the lease that were [cancelled](removing.md#cancel-a-message), if any. Stop working on them, and acknowledge
    /// them as `completed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cancelled: Vec<CancelledMessage>,
    /// The partitions that were extended, if any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held: Vec<HeldPartition>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HeldPartition {
    partition_id: Digits,
    partition: String,
    /// For a job of a line that is leased on its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    offset: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CancelledMessage {
    partition_id: Digits,
    partition: String,
    offset: u64,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"seconds\"")]
pub(crate) struct ExtendRequest {
    seconds: Option<i64>,
}

/// Release a lease.
///
/// Ends the lease on every partition of a pop. Messages that were not acknowledged are delivered again at once, and this delivery
/// counts neither as a failure nor as an attempt. Use it when the consumer stops for a reason that has nothing to do with them.
///
/// List the messages whose processing you have interrupted in `started`. If the queue's `maxDeliveries` is 1, their delivery
/// [counts](retry-reference.md#interrupted-jobs). The body is optional.
#[utoipa::path(
    post, path = "/api/v1/lease/{lease}/release", tag = "messages", operation_id = "Release",
    request_body = Option<ReleaseRequest>,
    responses(
        (status = 200, body = ReleaseResponse, description = "`released` is 0 if the lease is expired, fully acknowledged or unknown"),
        (status = 400, body = ErrorResponse, description = "Invalid request"),
    ),
)]
async fn release(call: &Call<'_>, lease: String, body: &[u8]) -> Handled {
    let started =
        if read::is_empty(body) { None } else { read::body::<ReleaseRequest>(body)?.started };
    release_selected(call, &lease, None, BTreeSet::new(), started).await
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"started\"")]
pub(crate) struct ReleaseRequest {
    /// For each partition in which processing was interrupted, the last message that had started.
    /// Of the separate jobs of a line, each one that was interrupted.
    #[schema(value_type = Option<Vec<LeasedMessage>>, max_items = 10000)]
    started: Option<List<LeasedMessage, PARTITIONS_MAX>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", expecting = "an object with \"partitionId\" and \"offset\"")]
pub(crate) struct LeasedMessage {
    #[schema(value_type = Digits)]
    partition_id: String,
    offset: u64,
}

/// Release some partitions of a lease.
///
/// Releases only the listed partitions, and counts neither a failure nor an attempt for them. The lease keeps its other partitions.
/// Use it to return a job that has not started, or when the consumer stops while it cannot end a job in one of those.
/// The released partitions are delivered before the others that wait. `started` is as in the release of a whole lease.
///
/// `jobs` releases single [jobs of a line](worker-reference.md#several-jobs-of-a-line), and the lease keeps the line's other jobs.
/// The body needs `partitionIds`, `jobs` or both.
///
/// Partitions that the token may not consume are not released.
#[utoipa::path(
    post, path = "/api/v1/lease/{lease}/release-partitions", tag = "messages", operation_id = "ReleasePartitions",
    request_body = ReleasePartitionsRequest,
    responses(
        (status = 200, body = ReleaseResponse, description = "`released` counts the listed partitions and jobs that the lease still had"),
        (status = 400, body = ErrorResponse, description = "Invalid request"),
    ),
)]
async fn release_partitions(call: &Call<'_>, lease: String, body: &[u8]) -> Handled {
    let ReleasePartitionsRequest { partition_ids, jobs, started } = read::body(body)?;
    if partition_ids.is_none() && jobs.is_none() {
        return Err(ApiError::bad_request("partitionIds or jobs is required"));
    }
    if partition_ids.as_ref().is_some_and(|list| list.is_too_long) {
        return Err(ApiError::too_many("partitionIds", PARTITIONS_MAX));
    }
    let ids = partition_ids.iter().flat_map(|list| &list.items);
    let partitions = ids.map(|id| partition_id(id)).collect::<Result<_, _>>()?;
    release_selected(call, &lease, Some(partitions), places("jobs", jobs.as_ref())?, started).await
}

/// The partition and the offset of each message in a field of the request.
fn places(
    field: &str,
    list: Option<&List<LeasedMessage, PARTITIONS_MAX>>,
) -> Result<BTreeSet<(PartitionId, Offset)>, ApiError> {
    if list.is_some_and(|list| list.is_too_long) {
        return Err(ApiError::too_many(field, PARTITIONS_MAX));
    }
    let messages = list.into_iter().flat_map(|list| &list.items);
    messages.map(|it| Ok((partition_id(&it.partition_id)?, Offset(it.offset)))).collect()
}

fn partition_id(text: &str) -> Result<PartitionId, ApiError> {
    text.parse().map(PartitionId).map_err(|_| {
        ApiError::bad_request("partitionIds must be strings of digits, as in the pop's response")
    })
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", expecting = "an object with \"partitionIds\" or \"jobs\"")]
pub(crate) struct ReleasePartitionsRequest {
    /// The `partitionId` of each, as the pop returned it.
    #[schema(value_type = Option<Vec<Digits>>, max_items = 10000)]
    partition_ids: Option<List<String, PARTITIONS_MAX>>,
    /// Jobs of lines, which the pop has taken separately.
    #[schema(value_type = Option<Vec<LeasedMessage>>, max_items = 10000)]
    jobs: Option<List<LeasedMessage, PARTITIONS_MAX>>,
    /// For each partition in which processing was interrupted, the last message that had started.
    /// Of the separate jobs of a line, each one that was interrupted.
    #[schema(value_type = Option<Vec<LeasedMessage>>, max_items = 10000)]
    started: Option<List<LeasedMessage, PARTITIONS_MAX>>,
}

async fn release_selected(
    call: &Call<'_>,
    lease: &str,
    partitions: Option<BTreeSet<PartitionId>>,
    jobs: BTreeSet<(PartitionId, Offset)>,
    started: Option<List<LeasedMessage, PARTITIONS_MAX>>,
) -> Handled {
    let started = places("started", started.as_ref())?;
    let released = match Uuid::parse(lease) {
        Some(id) => {
            let mut request = LeaseRelease::new(call.tenant, id);
            request.partitions = partitions;
            request.jobs = jobs;
            request.started = started;
            call.api()?.release_lease(request, call.deadline()).await?
        }
        None => 0,
    };
    wire::ok(&ReleaseResponse { success: true, released })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReleaseResponse {
    pub(super) success: bool,
    /// The number of partitions. Each separate job of a line counts as one.
    pub(super) released: u32,
}
