//! Keys for a person who looks through them: namespaces, and pages that show what has expired too.

use queen_api::KvQuery;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Integer, Lenient, Text};
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::{self, ErrorResponse, Payload, TimeMicros};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::read::check_namespace;

const ROWS: i64 = 100;
const ROWS_MAX: i64 = 1000;

routes! {
    namespaces().await, list(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
        errors: ErrorFormat::Kv, switch: Some(Flag::Kv),
    }
}

/// List namespaces.
///
/// The counts include expired KV keys that have not been removed yet.
#[utoipa::path(
    get, path = "/api/v1/resources/kv/namespaces", tag = "kv", operation_id = "KvNamespaces",
    responses(
        (status = 200, body = KvNamespacesResponse<'static>, description = "The namespaces, ordered by name"),
        (status = 400, body = ErrorResponse, description = "The request has a query string"),
    ),
)]
async fn namespaces(call: &Call<'_>) -> Handled {
    check_query(call)?;
    call.count_keys(false)?;
    let found = call.api()?.kv_namespaces(call.tenant).await?;
    let bytes = 64 + found.iter().map(|space| 64 + wide(space.name.len())).sum::<u64>();
    let room = call.room(bytes).await?;
    let response = KvNamespacesResponse {
        namespaces: found
            .iter()
            .map(|space| KvNamespaceRow { namespace: &space.name, keys: space.keys })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KvNamespacesResponse<'a> {
    namespaces: Vec<KvNamespaceRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KvNamespaceRow<'a> {
    namespace: &'a str,
    keys: u64,
}

/// List the KV keys in a namespace.
#[utoipa::path(
    post, path = "/api/v1/resources/kv/list", tag = "kv", operation_id = "KvList",
    request_body = KvListRequest<'static>,
    responses(
        (status = 200, body = KvListResponse<'static>, description = "One page of KV keys, in byte order"),
        (status = 400, body = ErrorResponse, description = "The namespace is invalid, or the request has a query string"),
    ),
)]
async fn list(call: &Call<'_>, body: &[u8]) -> Handled {
    check_query(call)?;
    let asked = read::body::<Lenient<KvListRequest<'_>>>(body)?.0;
    let namespace = asked.namespace.map(|text| text.0.into_owned()).unwrap_or_default();
    check_namespace(&namespace).map_err(|bad| bad.at(0))?;
    let limit = asked.limit.map_or(ROWS, |limit| limit.0).clamp(1, ROWS_MAX);
    let include_expired = asked.include_expired.unwrap_or(false);
    call.count_keys(false)?;
    call.some_room().await?;
    let query = KvQuery {
        tenant: call.tenant,
        namespace,
        prefix: asked.prefix.map(|text| text.0.into_owned()).unwrap_or_default(),
        after: asked.after.map(|text| text.0.into_owned()).filter(|after| !after.is_empty()),
        limit: usize::try_from(limit).unwrap_or(1),
        keys_only: asked.keys_only.unwrap_or(false),
        include_expired,
    };
    let page = call.api()?.kv_page(query).await?;
    let bytes = 128 + page.rows.len() as u64 * 256 + page.bytes * 6;
    let room = call.room(bytes).await?;
    let response = KvListResponse {
        rows: page
            .rows
            .iter()
            .map(|row| KvListRow {
                key: &row.key,
                value: row.value.as_deref().map(Payload),
                version: row.version,
                expires_at: row.expires.map(TimeMicros),
                updated_at: TimeMicros(row.updated),
                expired: include_expired.then_some(row.is_expired),
            })
            .collect(),
        truncated: page.is_cut,
        next_after: page.rows.last().filter(|_| page.is_cut).map(|row| &*row.key),
        bytes: page.bytes,
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvListResponse<'a> {
    rows: Vec<KvListRow<'a>>,
    truncated: bool,
    #[schema(required)]
    next_after: Option<&'a str>,
    bytes: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvListRow<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Payload<'a>>,
    version: u64,
    #[schema(required)]
    expires_at: Option<TimeMicros>,
    updated_at: TimeMicros,
    #[serde(skip_serializing_if = "Option::is_none")]
    expired: Option<bool>,
}

fn check_query(call: &Call<'_>) -> Result<(), ApiError> {
    if call.query.is_empty() {
        return Ok(());
    }
    Err(ApiError::bad_kv("kv_no_query_string", "this route does not accept a query string"))
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"namespace\"")]
pub(crate) struct KvListRequest<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    namespace: Option<Text<'a>>,
    #[serde(borrow)]
    prefix: Option<Text<'a>>,
    #[serde(borrow)]
    after: Option<Text<'a>>,
    limit: Option<Integer>,
    #[serde(rename = "keysOnly")]
    keys_only: Option<bool>,
    #[serde(rename = "includeExpired")]
    include_expired: Option<bool>,
}
