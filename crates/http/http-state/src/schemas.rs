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

/// A body that is an array of operations, or an object that has one.
macro_rules! operations {
    ($request:ident, $wrapped:ident, $operation:ident) => {
        #[derive(ToSchema)]
        pub(crate) struct $wrapped<'a> {
            operations: Vec<$operation<'a>>,
        }

        #[derive(ToSchema)]
        #[serde(untagged)]
        pub(crate) enum $request<'a> {
            List(Vec<$operation<'a>>),
            Wrapped($wrapped<'a>),
        }
    };
}

operations!(KvRequest, KvOperations, KvOperation);
operations!(TimerRequest, TimerOperations, TimerOperation);
operations!(LockRequest, LockOperations, LockOperation);
