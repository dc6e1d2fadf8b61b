//! Schemas of the bodies that are parsed or written without a serde type: push, pop, ack and transaction.
#![expect(dead_code, reason = "only their schemas are used")]

use queen_http_core::item::PushRequestItem;
use queen_http_core::wire::{Digits, Id, TimeMicros};
use queen_http_state::kv::show::{KvOperationResult, KvPrecondition};
use queen_http_state::timers::TimerOperationResult;
use utoipa::ToSchema;

use crate::routes::ack::Acknowledgment;
use crate::routes::push::PushRequest;

#[derive(ToSchema)]
pub(crate) struct Pushed {
    index: u64,
    message_id: Id,
    transaction_id: String,
    #[serde(rename = "queueName")]
    queue_name: String,
    status: PushedStatus,
    offset: Option<u64>,
    error: Option<String>,
    code: Option<String>,
    /// With `backlog_full`: how many of the partition's refused items would have fitted.
    room: Option<u64>,
}

#[derive(ToSchema)]
pub(crate) struct PushCapped {
    error: String,
    code: String,
    results: PushResponse,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum PushedStatus {
    Queued,
    Duplicate,
    Error,
}

#[derive(ToSchema)]
pub(crate) struct PushCounts {
    count: u64,
    queued: u64,
    duplicate: u64,
    error: u64,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Popped {
    success: bool,
    queue: String,
    partition: Option<String>,
    partition_id: Option<Digits>,
    lease_id: String,
    consumer_group: String,
    messages: Vec<PoppedMessage>,
    partitions_claimed: u64,
    conflation: Option<bool>,
    conflation_conflict: Option<bool>,
    /// True if the group has a [filter](filters.md).
    filtered: Option<bool>,
    /// True if a filtered group got no message, but its filter may not have seen every message yet.
    scanning: Option<bool>,
    /// True if the message may have crashed earlier consumers, and should be [processed alone](retries.md).
    suspect: Option<bool>,
    /// True if the request has asked, and the worker may take [spare leases](worker-reference.md#spare-leases).
    spare_leases: Option<bool>,
    /// Present if a job has an [expiry](job-reference.md#expiry). Start no job later than this after the response, and release the rest.
    start_within_ms: Option<u64>,
    autopilot: Option<Autopilot>,
}

#[derive(ToSchema)]
pub(crate) struct Autopilot {
    partitions: u64,
    batch: u64,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoppedMessage {
    id: Id,
    transaction_id: String,
    #[schema(required)]
    trace_id: Option<Id>,
    data: serde_json::Value,
    headers: Option<queen_http_core::headers::ShownHeaders<'static>>,
    /// For a failure job.
    failure: Option<queen_http_core::job_fields::PoppedFailure>,
    /// For the finishing job of a batch.
    batch: Option<queen_http_core::job_fields::PoppedBatch>,
    /// For a part of a batch, the ID of that.
    part_of: Option<String>,
    /// For a delayed job, when it was enqueued. Otherwise `createdAt` is that time.
    enqueued_at: Option<TimeMicros>,
    #[schema(required)]
    producer_sub: Option<String>,
    created_at: TimeMicros,
    partition_id: Digits,
    partition: String,
    lease_id: String,
    consumer_group: String,
    delivery_attempt: u64,
    /// True if the job is [independent](unordered.md) of the others in its partition.
    unordered: Option<bool>,
    offset: u64,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AckBatch<'a> {
    acknowledgments: Vec<Acknowledgment<'a>>,
    consumer_group: Option<String>,
    answer: Option<String>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Acknowledged {
    index: u64,
    transaction_id: String,
    success: bool,
    #[schema(required)]
    error: Option<String>,
    lease_released: bool,
    dlq: bool,
    noop: bool,
}

#[derive(ToSchema)]
pub(crate) struct AckCounts {
    count: u64,
    success: u64,
    failed: u64,
    #[schema(required)]
    error: Option<String>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Committed {
    transaction_id: Id,
    success: bool,
    results: Vec<OperationResult>,
    pushed: Option<u64>,
    duplicate: Option<u64>,
    acked: Option<u64>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OperationResult {
    index: u64,
    #[serde(rename = "type")]
    kind: String,
    success: Option<bool>,
    transaction_id: Option<String>,
    message_id: Option<Id>,
    queue_name: Option<String>,
    duplicate: Option<bool>,
    error: Option<String>,
    dlq: Option<bool>,
    op_index: Option<u64>,
    partition: Option<String>,
    status: Option<String>,
    offset: Option<u64>,
    #[serde(flatten)]
    kv: Option<KvOperationResult<'static>>,
    #[serde(flatten)]
    timer: Option<TimerOperationResult<'static>>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RolledBack<'a> {
    transaction_id: Id,
    success: bool,
    reason: String,
    error: String,
    results: Vec<OperationResult>,
    #[serde(flatten)]
    kv_precondition: Option<KvPrecondition<'a>>,
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum PushResponse {
    Items(Vec<Pushed>),
    Counts(PushCounts),
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum AckRequest<'a> {
    One(Acknowledgment<'a>),
    Batch(AckBatch<'a>),
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum AckResponse {
    Items(Vec<Acknowledged>),
    Counts(AckCounts),
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum TransactionResponse<'a> {
    Committed(Committed),
    RolledBack(RolledBack<'a>),
}

#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum PushOperation<'a> {
    Batch(PushRequest<'a>),
    One(PushRequestItem<'a>),
}

#[derive(ToSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum TransactionOperation<'a> {
    Ack(Acknowledgment<'a>),
    Push(PushOperation<'a>),
    Link(LinkOperation<'a>),
    Enqueue(super::enqueue::EnqueueRequest<'a>),
}

/// Copies a stored message to a queue.
#[derive(ToSchema)]
pub(crate) struct LinkOperation<'a> {
    queue: &'a str,
    partition: Option<&'a str>,
    from: queen_http_core::link::LinkSource<'a>,
    /// They override those of the source.
    headers: Option<queen_http_core::headers::RequestHeaders>,
}
