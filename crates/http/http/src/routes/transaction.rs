//! `POST /api/v1/transaction`: acknowledgments, pushes and positions that happen together or not at all.

pub(crate) mod batch;
mod body;
mod cursors;
pub(crate) mod framed;
mod job;
mod key;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{
    AckDone, GroupAck, KvOp, KvRefused, KvResult, Link, NewMessage, PushAnswer, PushStatus, Pushes,
    RefusalKind, RequestMember, Rollback, TimerAction, TimerChange, TimerResult, Transaction,
    TransactionAnswer, escaped_len,
};
use queen_history::queues::QueueCount;
use queen_http_core::ack_status;
use queen_http_core::budget::Room;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::link::{self, LinkSource};
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_state::kv::{self, KvOps};
use queen_http_state::timers;
use queen_http_state::timers::read::TimerOps;
use queen_record::ids::Uuid;

use crate::binary::BinaryTransaction;
use crate::routes::next;
use crate::routes::schemas::TransactionResponse;
pub(crate) use body::{Bundle, Shape, TransactionRequest};

/// Bytes of an answer's element, names aside.
const ELEMENT_BYTES: usize = 150;
/// Bytes of an answer's element at most, names aside.
const ELEMENT_JSON_MAX: u64 = 320;

routes! {
    transaction(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Batch,
    }
}

/// Commit a transaction.
///
/// Applies acks, pushes, group positions, KV operations and timer operations atomically. Acks are checked first, then pushes, then positions.
/// The first failure rolls everything back, and no partial result is ever visible. `reason` is then `rejected_ack`, `duplicate`,
/// `queue_not_found`, `too_large`, `name_too_long`, `kv_precondition`, `source_gone`, `source_mismatch`, `backlog_full`,
/// `quota_exceeded` or `bad_request`. `error` starts with
/// `QTXN` for `rejected_ack`, `QDUP` for `duplicate` and `QKV` for `kv_precondition`.
///
/// - If all acks for a partition refer to messages that are already completed, the transaction fails with `rejected_ack`. Resending a
///   committed transaction therefore pushes nothing twice, even while its lease is still active.
/// - With an `idempotencyKey`, sending the same body again within one hour returns the [first outcome](transactions.md#resending-a-transaction)
///   instead of committing again.
/// - **`requiredLeases` is not a condition by itself.** If the body contains exactly one lease ID, acks without a `leaseId` use it. Every
///   ack that has a lease ID is checked against that lease.
/// - An entry in `positions` sets the next offset that a group reads, or clears its position with `null`, and releases the group's
///   lease on that partition. Its `metadata` is limited to 4,096 bytes.
/// - A `link` [copies a stored message](transactions.md#links) with its IDs and headers. A duplicate link is skipped, and the rest commits.
/// - `kv` and `timers` take the same operations as the [KV](api/kv.md) and [timer](api/timers.md) routes, and their results include the same fields.
///   A transaction can write each KV key and timer once, and has up to `QUEEN_KV_MAX_OPS_PER_CALL` (256) KV operations.
/// - `job` stores the [progress or the checkpoint](job-kinds.md#progress-and-checkpoints) of a running job, and needs no other
///   operation. The transaction then fails with `rejected_ack` unless `leaseId` still holds the job, and with `job_cancelled` after its cancellation.
/// - A transaction is limited to 131,072 acks and pushes, 16,384 positions and a 64 MiB response. A larger one is rejected with 413
///   or 400, and nothing is applied.
/// - The binary format starts with `QTB1` and contains the JSON body without its pushes, followed by framed message groups.
#[utoipa::path(
    post, path = "/api/v1/transaction", tag = "transactions", operation_id = "Transaction",
    request_body(content((TransactionRequest<'static> = "application/json"), ("application/x-queen-push"))),
    responses(
        (status = 200, body = TransactionResponse<'static>, description = "The result. Check `success`: a rolled-back transaction also returns 200"),
        (status = 400, body = ErrorResponse, description = "Invalid operation"),
        (status = 403, body = ErrorResponse, description = "`kv_disabled` or `timers_disabled`: the feature is disabled"),
        (status = 409, body = ErrorResponse, description = "`idempotency_key_reused`: the idempotency key was used with a different body"),
    ),
)]
async fn transaction(call: &Call<'_>, body: &Bytes) -> Handled {
    run(call, body, None).await.map_err(ApiError::with_reason_as_code)
}

/// `pop_group` is the group of the pop that follows in the same request.
pub(super) async fn run(call: &Call<'_>, body: &Bytes, pop_group: Option<&str>) -> Handled {
    run_as(call, body, pop_group, None).await
}

/// `member` is its place in a batch.
async fn run_as(
    call: &Call<'_>,
    body: &Bytes,
    pop_group: Option<&str>,
    member: Option<RequestMember>,
) -> Handled {
    call.count(|stats| &stats.transaction_requests, 1);
    if BinaryTransaction::is(body) {
        return framed::transaction(call, body, pop_group).await;
    }

    let limits = call.options.kv;
    let mut bundle = offload(body.len(), || Bundle::read(body, limits))?;
    let idempotency_key = bundle.key().map(|key| key::of_request(call, key, body));
    let id = key::transaction_id(idempotency_key);
    let (keys, timers) = bundle.take_riders();
    let has_riders = !keys.ops.is_empty() || !timers.ops.is_empty();
    let Shape { acks, ack_ids, items, links, positions, order } = match bundle.shape(has_riders) {
        Ok(shape) => shape,
        Err(error) => {
            let rollback = Rollback { reason: RefusalKind::BadRequest, error };
            return Ok(rolled_back(&id, &rollback));
        }
    };
    next::check_group(pop_group, acks.iter().map(|ack| &*ack.group))?;
    if let Err(error) = ack_status::check(call.api()?, call.tenant, acks.iter().map(|it| &it.item))
    {
        return Ok(rolled_back(&id, &Rollback { reason: RefusalKind::BadRequest, error }));
    }
    let links = resolve(call, &links)?;
    let items = checked(call, items, &links)?;
    let position_count = positions.len();
    let named = items.iter().map(|item| (item.queue, item.transaction_id));
    let kv_bytes = kv::ops_json_max(&keys.ops, limits.value_bytes_max.min(USUAL_VALUE));
    let bytes = json_len(&acks, named, position_count) + kv_bytes + timers_json_max(&timers);
    let room = call.mirror_room(bytes).await?;
    let (kv, key_names) = Riders::of(keys);
    let (timers, timer_names) = timers::named(timers, call.sub);
    queen_http_core::headers::check_timers(call.header_limits, &timers)?;
    let pushes = Pushes::Items(&items);
    let hidden = HiddenPartition::of(call, pushes, &timers);
    let mut request = Transaction::new(call.tenant, pushes, call.request);
    (request.acks, request.positions, request.kv, request.timers) = (acks, positions, kv, timers);
    (request.idempotency_key, request.member, request.job) =
        (idempotency_key, member, bundle.job());
    let answer = call.api()?.transaction(request, call.deadline()).await;
    let answer = answer.map_err(key::error)?;
    Ok(match answer {
        TransactionAnswer::RolledBack(rollback) => rolled_back(&id, &rollback),
        TransactionAnswer::KeyRefused(refused) => key_refused(&id, &refused, order.len()),
        TransactionAnswer::Committed { acks, pushes, kv, timers } => {
            hidden.warn();
            call.count(|stats| &stats.push_messages, pushes.len());
            call.count(|stats| &stats.ack_messages, acks.len());
            let queues = items.iter().map(|item| item.queue);
            call.options.stats.queues.pushed(call.tenant, queues, QueueCount::Transactions);
            let count = order.len() + kv.len() + timers.len() + position_count;
            let json = offload(count * ELEMENT_BYTES, || {
                let mut results = Results::new(&id, count);
                for slot in order {
                    match slot {
                        Slot::Ack(at) => results.ack(ack_ids.get(at).copied(), acks.get(at)),
                        Slot::Push(at) => results.push(items.get(at), pushes.get(at)),
                    }
                }
                results.keys(call, &key_names, &kv);
                results.timers(&timer_names, &timers);
                for at in 0..position_count {
                    results.position(at);
                }
                results.finish()
            });
            error::ok_in(outgrown(call, (room, bytes), &json).await, json)
        }
    })
}

fn resolve(
    call: &Call<'_>,
    links: &[(usize, &LinkSource<'_>)],
) -> Result<Vec<(usize, Link)>, ApiError> {
    links.iter().map(|(at, source)| Ok((*at, source.resolve(call, None)?))).collect()
}

/// The items with their links and their producer.
fn checked<'a>(
    call: &'a Call<'_>,
    mut items: Vec<NewMessage<'a>>,
    links: &'a [(usize, Link)],
) -> Result<Vec<NewMessage<'a>>, ApiError> {
    queen_http_core::headers::check_items(call.header_limits, &items)?;
    link::attach(&mut items, links);
    for item in &mut items {
        item.producer_sub = call.sub;
    }
    Ok(items)
}

/// Bytes of the answer at most, when it has an element for each part.
fn json_len<'a>(
    acks: &[GroupAck],
    pushes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    positions: usize,
) -> u64 {
    let acks = acks.iter().map(|ack| ELEMENT_JSON_MAX + escaped_len(&ack.item.transaction_id));
    let pushes =
        pushes.map(|(queue, id)| ELEMENT_JSON_MAX + escaped_len(queue) + id.map_or(0, escaped_len));
    acks.sum::<u64>() + pushes.sum::<u64>() + ELEMENT_JSON_MAX * wide(positions)
}

/// Bytes of a value that is not known yet, at most as many as most are.
const USUAL_VALUE: usize = 65_536;
/// Bytes of a transactionId that is not known yet, as most are.
const USUAL_ID: u64 = 64;

/// Bytes of the elements of these operations, but for the ids of what is cancelled.
fn timers_json_max(timers: &TimerOps) -> u64 {
    let of = |TimerChange { op, .. }: &TimerChange| {
        let id = match &op.action {
            TimerAction::Set { transaction_id, .. } => {
                escaped_len(transaction_id) + wide(queen_time::OCCURRENCE_SUFFIX_BYTES)
            }
            // Of the timer that it removes: mostly short, and never a reason to refuse a cancel.
            TimerAction::Cancel | TimerAction::Run { .. } => USUAL_ID,
        };
        ELEMENT_JSON_MAX + escaped_len(&op.queue) + escaped_len(&op.key) + id
    };
    timers.ops.iter().map(of).sum()
}

/// Room for an answer that has become longer than was expected when nothing was done yet.
async fn outgrown(
    call: &Call<'_>,
    (room, bytes): (Option<Room>, u64),
    json: &Json,
) -> Option<Room> {
    let len = wide(json.as_slice().len());
    if len <= bytes { room } else { call.room_for_done(len).await }
}

/// What an element of `results` belongs to, by its place among its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    Ack(usize),
    Push(usize),
}

fn rolled_back(id: &Uuid, rollback: &Rollback) -> Answer {
    let mut json = Json::new();
    json.raw("{").field("transactionId").uuid(id).field("success").bool(false);
    json.field("reason").string(rollback.code());
    json.field("error").string(&rollback.prefixed());
    without_results(json)
}

fn without_results(mut json: Json) -> Answer {
    json.field("results").raw("[]}");
    let mut response = error::json(StatusCode::OK, json);
    response.extensions_mut().insert(next::Rejected);
    response
}

/// Nothing happened, for a condition on the key that is the `refused.at`th behind `before` other parts.
fn key_refused(id: &Uuid, refused: &KvRefused, before: usize) -> Answer {
    let mut json = Json::new();
    json.raw("{").field("transactionId").uuid(id).field("success").bool(false);
    json.fields(&kv::precondition(refused, before + refused.at));
    let error = format!(
        "QKV transaction rolled back: the condition of kv operation {} failed: {}",
        refused.at,
        refused.lost.code()
    );
    json.field("error").string(&error);
    without_results(json)
}

/// What the results about keys are called: the name that each operation was sent under, and its namespace and key.
struct Riders(Vec<(&'static str, String, String)>);

impl Riders {
    /// The operations, and how their results are called.
    fn of(keys: KvOps) -> (Vec<KvOp>, Self) {
        let names = keys.names.iter().zip(&keys.ops);
        let names =
            names.map(|(name, op)| (*name, op.namespace.clone(), op.key().to_owned())).collect();
        (keys.ops, Self(names))
    }
}

/// The answer of a committed transaction.
struct Results {
    json: Json,
    index: usize,
}

impl Results {
    fn new(id: &Uuid, count: usize) -> Self {
        let mut json = Json::with_capacity(128 + count * ELEMENT_BYTES);
        json.raw("{").field("transactionId").uuid(id).field("success").bool(true);
        json.field("results").raw("[");
        Self { json, index: 0 }
    }

    fn element(&mut self, kind: &str) -> &mut Json {
        self.json.next().raw("{").field("index").u64(wide(self.index));
        self.index += 1;
        self.json.field("type").string(kind).field("success").bool(true)
    }

    fn ack(&mut self, transaction_id: Option<&str>, done: Option<&AckDone>) {
        let dead = done.is_some_and(|done| done.dead_lettered);
        let json = self.element("ack").field("transactionId");
        json.option(transaction_id, Json::string);
        json.field("error").null().field("dlq").bool(dead).raw("}");
    }

    fn push(&mut self, item: Option<&NewMessage<'_>>, answer: Option<&PushAnswer>) {
        let (Some(item), Some(answer)) = (item, answer) else { return };
        self.pushed(
            if item.link.is_some() { "link" } else { "push" },
            item.queue,
            item.transaction_id,
            answer,
        );
    }

    fn pushed(
        &mut self,
        kind: &str,
        queue: &str,
        transaction_id: Option<&str>,
        answer: &PushAnswer,
    ) {
        let json = self.element(kind).field("transactionId");
        match transaction_id {
            Some(id) => json.string(id),
            None => json.uuid(&answer.message_id),
        };
        json.field("messageId").uuid(&answer.message_id);
        json.field("queueName").string(queue);
        if matches!(answer.status, PushStatus::Duplicate(_)) {
            json.field("duplicate").bool(true);
        }
        json.raw("}");
    }

    fn keys(&mut self, call: &Call<'_>, riders: &Riders, results: &[KvResult]) {
        for (at, ((name, namespace, key), result)) in riders.0.iter().zip(results).enumerate() {
            self.json.next().raw("{").field("index").u64(wide(self.index));
            self.index += 1;
            self.json.field("type").string("kv").field("opIndex").u64(wide(at));
            self.json.fields(&kv::operation_result(call, name, (namespace, key), result));
            self.json.raw("}");
        }
    }

    fn timers(&mut self, names: &[timers::Name], results: &[TimerResult]) {
        for (at, (name, result)) in names.iter().zip(results).enumerate() {
            self.json.next().raw("{").field("index").u64(wide(self.index));
            self.index += 1;
            self.json.field("type").string("timer").field("opIndex").u64(wide(at));
            self.json.fields(&timers::result_fields(name, result));
            self.json.raw("}");
        }
    }

    fn position(&mut self, at: usize) {
        self.element("position").field("opIndex").u64(wide(at)).raw("}");
    }

    fn finish(mut self) -> Json {
        self.json.raw("]}");
        self.json
    }

    /// Ends with counts in place of the results that were left out.
    fn finish_counted(mut self, pushes: &[PushAnswer], acked: usize) -> Json {
        let is_duplicate = |answer: &&PushAnswer| matches!(answer.status, PushStatus::Duplicate(_));
        let duplicates = pushes.iter().filter(is_duplicate).count();
        self.json.raw("]").field("pushed").u64(wide(pushes.len() - duplicates));
        self.json.field("duplicate").u64(wide(duplicates)).field("acked").u64(wide(acked));
        self.json.raw("}");
        self.json
    }
}
