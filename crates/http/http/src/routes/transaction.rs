//! `POST /api/v1/transaction`: acknowledgments, pushes and positions that happen together or not at all.

pub(crate) mod batch;
mod body;
mod cursors;
pub(crate) mod framed;
mod job;
pub(super) mod key;
mod prepare;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::{
    AckDone, KvOp, KvRefused, KvResult, NewMessage, PushAnswer, PushStatus, Rollback, TimerResult,
};
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_state::kv::{self, KvOps};
use queen_http_state::timers;
use queen_record::ids::Uuid;

use crate::routes::next;
use crate::routes::schemas::TransactionResponse;
use crate::routes::step::Prepared;
pub(crate) use body::{Bundle, Shape, TransactionRequest};
pub(super) use key::error;
pub(super) use prepare::{Asked, Buffers, prepare};

/// Bytes of an answer's element, names aside.
const ELEMENT_BYTES: usize = 150;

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
/// - An `enqueue` has the `jobs` of [that route](api/jobs.md#enqueue-jobs), and a result for each. A duplicate job is skipped, and the rest commits.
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
    let commit = async {
        let mut buffers = Buffers::default();
        match prepare(call, body, &mut buffers, None).await? {
            Prepared::Answered(response) => Ok(response),
            Prepared::Ready(request, asked) => {
                let answer = call.api()?.transaction(request, call.deadline()).await;
                Ok(asked.respond(call, answer.map_err(error)?).await)
            }
        }
    };
    commit.await.map_err(ApiError::with_reason_as_code)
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

    fn push(
        &mut self,
        call: &Call<'_>,
        item: Option<&NewMessage<'_>>,
        answer: Option<&PushAnswer>,
    ) {
        let (Some(item), Some(answer)) = (item, answer) else { return };
        if item.job.is_some() {
            let batch = super::job_batches::reached_batch(call, item, answer);
            let partition = batch.as_ref().map(|it| it.partition.as_str());
            super::enqueue::write_result(self.element("enqueue"), item, answer, partition);
            self.json.raw("}");
            return;
        }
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
        let is_duplicate = |answer: &&PushAnswer| {
            matches!(answer.status, PushStatus::Duplicate(_) | PushStatus::LeftOut)
        };
        let duplicates = pushes.iter().filter(is_duplicate).count();
        self.json.raw("]").field("pushed").u64(wide(pushes.len() - duplicates));
        self.json.field("duplicate").u64(wide(duplicates)).field("acked").u64(wide(acked));
        self.json.raw("}");
        self.json
    }
}
