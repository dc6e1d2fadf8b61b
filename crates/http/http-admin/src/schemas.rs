//! Schemas of the request bodies that are parsed without a serde type.
#![expect(dead_code, reason = "only their schemas are used")]

use queen_http_core::queue_options::QueueOptionsRequest;
use utoipa::ToSchema;

#[derive(ToSchema)]
pub(crate) struct ConfigureRequest {
    queue: String,
    namespace: Option<String>,
    task: Option<String>,
    mode: Option<ConfigureMode>,
    options: Option<QueueOptionsRequest>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ConfigureMode {
    Merge,
    Replace,
}
