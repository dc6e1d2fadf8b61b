//! Schemas of the request bodies that are parsed without a serde type.
#![expect(dead_code, reason = "only their schemas are used")]

use utoipa::ToSchema;

use crate::ephemeral::OverflowPolicy;
use crate::ephemeral::read::WindowRequest;
use crate::kv::read::KvOperation;
use crate::locks::read::LockOperation;
use crate::timers::read::TimerOperation;

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EphemeralOptionsRequest {
    max_bytes: Option<i64>,
    max_length: Option<i64>,
    policy: Option<OverflowPolicy>,
    ttl_seconds: Option<i64>,
    lease_seconds: Option<i64>,
    retry_limit: Option<i64>,
    window_buffer: Option<WindowRequest>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvPutRequest {
    value: serde_json::Value,
    ttl_seconds: Option<i64>,
    forever: Option<bool>,
    #[serde(flatten)]
    kv_condition: KvCondition,
}

#[derive(ToSchema)]
pub(crate) struct KvCondition {
    expect: Option<u64>,
    required: Option<bool>,
}

#[derive(ToSchema)]
pub(crate) struct KvOperations<'a> {
    operations: Vec<KvOperation<'a>>,
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum KvRequest<'a> {
    List(Vec<KvOperation<'a>>),
    Wrapped(KvOperations<'a>),
}

#[derive(ToSchema)]
pub(crate) struct TimerOperations<'a> {
    operations: Vec<TimerOperation<'a>>,
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum TimerRequest<'a> {
    List(Vec<TimerOperation<'a>>),
    Wrapped(TimerOperations<'a>),
}

#[derive(ToSchema)]
pub(crate) struct LockOperations<'a> {
    operations: Vec<LockOperation<'a>>,
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum LockRequest<'a> {
    List(Vec<LockOperation<'a>>),
    Wrapped(LockOperations<'a>),
}
