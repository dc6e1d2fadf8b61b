//! `POST /api/v1/lease/:leaseId/extend` and `/release`.

use queen_api::{Api, LeaseExtension, LeaseRelease};
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::read::{self, Lenient};
use queen_http_core::routes;
use queen_http_core::wire::{self, TimeMillis};
use queen_record::ids::Uuid;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const SECONDS_DEFAULT: i64 = 60;

routes! {
    extend(lease, body).await, release(lease).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
    }
}

/// Extend a lease.
///
/// Extends the lease on every partition of a pop to `seconds` from now. An empty body means 60 seconds.
#[utoipa::path(
    post, path = "/api/v1/lease/{lease}/extend", tag = "messages", operation_id = "Extend",
    request_body = Option<ExtendRequest>,
    responses((status = 200, body = ExtendResponse, description = "The new expiry time. `success` is false if the lease is expired, fully acknowledged or unknown")),
)]
async fn extend<A: Api>(call: &Call<'_, A>, lease: String, body: &[u8]) -> Handled {
    let seconds = if read::is_empty(body) {
        SECONDS_DEFAULT
    } else {
        read::body::<Lenient<ExtendRequest>>(body)?.0.seconds.unwrap_or(SECONDS_DEFAULT)
    };
    // A lease's length is an i32 everywhere else.
    let seconds = queen_http_core::warning::clamp("seconds", seconds, 1, i64::from(i32::MAX));
    let request = LeaseExtension::new(call.tenant, lease.clone(), seconds);
    let extended = call.api()?.extend_lease(request, call.deadline()).await?;
    let expires = extended.expires.filter(|_| extended.renewed > 0);
    wire::ok(&ExtendResponse {
        lease_id: lease,
        success: extended.renewed > 0,
        renewed: extended.renewed.into(),
        new_expires_at: expires.map(TimeMillis),
        expires_at: expires.map(TimeMillis),
        lease_expires_at: expires.map(TimeMillis),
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
#[utoipa::path(
    post, path = "/api/v1/lease/{lease}/release", tag = "messages", operation_id = "Release",
    responses((status = 200, body = ReleaseResponse, description = "`released` is 0 if the lease is expired, fully acknowledged or unknown")),
)]
async fn release<A: Api>(call: &Call<'_, A>, lease: String) -> Handled {
    let released = match Uuid::parse(&lease) {
        Some(id) => {
            call.api()?.release_lease(LeaseRelease::new(call.tenant, id), call.deadline()).await?
        }
        None => 0,
    };
    wire::ok(&ReleaseResponse { success: true, released })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReleaseResponse {
    success: bool,
    /// The number of partitions.
    released: u32,
}
