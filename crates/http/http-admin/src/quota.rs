//! The routes that set and show the quota of a tenant.

use queen_api::QuotaUse;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Object};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{fields, routes};
use queen_model::Quota;
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    put(body).await, delete().await {
        access: Admin, scope: Node, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
    get() {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Set a tenant's quota.
///
/// Replaces the quota of the tenant in `tenant` or `x-queen-tenant`, or of the default tenant. A token with a tenant or grants is
/// refused, and so is a tenant that only a proxy has named.
/// See [Quotas](removing.md#set-a-quota).
#[utoipa::path(
    put, path = "/api/v1/quota", tag = "removal", operation_id = "SetQuota",
    params(("tenant" = Option<String>, Query, description = "The tenant's UUID, in a request without `x-queen-tenant`")),
    request_body = QuotaRequest,
    responses(
        (status = 200, body = QuotaResponse, description = "The quota applies to every later push"),
        (status = 400, body = ErrorResponse, description = "A field is unknown or invalid"),
    ),
)]
async fn put(call: &Call<'_>, body: &[u8]) -> Handled {
    let QuotaRequest { max_bytes, max_partitions } = read::body::<Object<QuotaRequest>>(body)?.0;
    if max_bytes.or(max_partitions).is_none() {
        return Err(ApiError::bad_request(
            "give maxBytes, maxPartitions or both; DELETE removes the quota",
        ));
    }
    set(call, Quota::new(max_bytes, max_partitions)).await
}

/// Remove a tenant's quota.
#[utoipa::path(
    delete, path = "/api/v1/quota", tag = "removal", operation_id = "DeleteQuota",
    params(("tenant" = Option<String>, Query, description = "The tenant's UUID, in a request without `x-queen-tenant`")),
    responses((status = 200, body = QuotaResponse, description = "The tenant has no quota")),
)]
async fn delete(call: &Call<'_>) -> Handled {
    set(call, Quota::default()).await
}

async fn set(call: &Call<'_>, quota: Quota) -> Handled {
    call.node()?.tenants.set_quota(call.tenant, quota, call.deadline()).await?;
    get(call)
}

/// Get a tenant's quota.
#[utoipa::path(
    get, path = "/api/v1/quota", tag = "removal", operation_id = "GetQuota",
    responses((status = 200, body = QuotaResponse, description = "The quota, and what counts against it")),
)]
fn get(call: &Call<'_>) -> Handled {
    let QuotaUse { quota, bytes, partitions, .. } = call.node()?.tenants.quota(call.tenant);
    wire::ok(&QuotaResponse {
        max_bytes: quota.max_bytes,
        max_partitions: quota.max_partitions,
        bytes,
        partitions,
    })
}

#[derive(Debug, Default, ToSchema)]
#[schema(rename_all = "camelCase")]
pub(crate) struct QuotaRequest {
    /// The retained bytes of all queues, and the payloads of their dead letters.
    max_bytes: Option<u64>,
    /// The partitions of all queues.
    max_partitions: Option<u64>,
}

fields!(QuotaRequest, "an object with \"maxBytes\" or \"maxPartitions\"", {
    "maxBytes" => max_bytes,
    "maxPartitions" => max_partitions,
});

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QuotaResponse {
    #[schema(required)]
    max_bytes: Option<u64>,
    #[schema(required)]
    max_partitions: Option<u64>,
    bytes: u64,
    partitions: u64,
}
