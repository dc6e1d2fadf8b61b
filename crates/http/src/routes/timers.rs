//! Timers: messages that are pushed later, known by a key in their queue.

pub(crate) mod read;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use queen_api::{Api, CallError, TimerAction, TimerOp, TimerQuery, TimerResult, TimerRow};

use self::read::TimerOps;
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::Op;
use crate::routes::shared::wide;

const PAGE_ROWS: i64 = 100;
const PAGE_ROWS_MAX: i64 = 1000;
/// Bytes of a prefix that is counted by at most.
const PREFIX_BYTES_MAX: usize = 128;

/// Whether a route is about timers, so that its failures have their words.
pub(crate) fn is_about(op: Op) -> bool {
    matches!(op, Op::Timers | Op::TimerDelete | Op::Timer | Op::TimerPage)
}

/// Carries out the operations of a body.
pub(crate) async fn call<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let ops = read::call(body, call.options.timers);
    // What is wrong with one that is set refuses the cancels beside it as well.
    let has_cancels = || String::from_utf8_lossy(body).contains("\"cancel\"");
    let ops =
        ops.map_err(|error| if has_cancels() { error.hinting_at_cancels() } else { error })?;
    let (ops, names) = named(ops, call.sub);
    if ops.iter().any(|op| op.action != TimerAction::Cancel) {
        let counted = call.count_keys(true);
        counted.map_err(|error| if has_cancels() { error.hinting_at_cancels() } else { error })?;
    }
    call.some_room().await?;
    let mut json = Json::new();
    json.raw("{").field("results").raw("[");
    if !ops.is_empty() {
        let cancels = ops.iter().any(|op| op.action == TimerAction::Cancel);
        let results = call.api()?.timers(call.tenant, ops, call.request, call.deadline()).await;
        let results = results.map_err(|error| refused(error, cancels))?;
        for (name, result) in names.iter().zip(&results) {
            json.next().raw("{");
            result_fields(&mut json, name, result);
            json.raw("}");
        }
    }
    json.raw("]}");
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(error::ok_in(room, json))
}

/// Cancels share the fate of what is set beside them: whoever is refused for that is told where they do not.
fn refused(error: CallError, cancels: bool) -> ApiError {
    let is_for_sets =
        matches!(error, CallError::Disabled(_) | CallError::StorageFull | CallError::Refused(_));
    let error = ApiError::from(error);
    if cancels && is_for_sets { error.hinting_at_cancels() } else { error }
}

/// Takes a timer back. The client calls this route because nothing ever refuses it.
pub(crate) async fn cancel<A: Api>(
    call: &Call<'_, A>,
    queue: String,
    key: String,
) -> Result<Answer, ApiError> {
    let sent = call.query.text("txn")?.map(Cow::into_owned);
    let name = Name { queue: queue.clone(), key: key.clone(), txn: sent };
    let ops = vec![TimerOp { queue, key, action: TimerAction::Cancel }];
    let results = call.api()?.timers(call.tenant, ops, call.request, call.deadline()).await?;
    let result = results.first().ok_or_else(ApiError::panicked)?;
    let mut json = Json::new();
    json.raw("{");
    result_fields(&mut json, &name, result);
    json.raw("}");
    Ok(error::ok(json))
}

/// Shows a timer.
pub(crate) async fn peek<A: Api>(
    call: &Call<'_, A>,
    queue: String,
    key: String,
) -> Result<Answer, ApiError> {
    let found = call.api()?.timer(call.tenant, queue.clone(), key.clone()).await?;
    let mut json = Json::new();
    json.raw("{").field("found").bool(found.is_some());
    match &found {
        None => {
            json.field("queue").string(&queue).field("timerKey").string(&key);
        }
        Some(row) => {
            fields(&mut json, &queue, row);
            let payload = row.payload.as_deref().unwrap_or_default();
            match raw_of(row, payload) {
                Some(encoded) => json.field("payload").string(encoded),
                None => json.field("payload").string(&STANDARD.encode(payload)),
            };
        }
    }
    json.raw("}");
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(error::ok_in(room, json))
}

/// What was given in base64 and is no JSON, as it was given.
fn raw_of<'a>(row: &TimerRow, payload: &'a [u8]) -> Option<&'a str> {
    let text = std::str::from_utf8(payload).ok().filter(|_| row.is_raw)?;
    text.strip_prefix("{\"_raw_b64\":\"")?.strip_suffix("\"}")
}

/// Shows a page of a queue's timers, or how many there are.
pub(crate) async fn page<A: Api>(call: &Call<'_, A>, queue: String) -> Result<Answer, ApiError> {
    match call.query.text("mode")?.as_deref() {
        None => {}
        Some("count") => return count(call, queue).await,
        Some(mode) => {
            let text = format!("{mode:?} is no mode; there is count");
            return Err(ApiError::bad_timers("timers_read_mode_unknown", text));
        }
    }
    let limit = crate::warning::clamp(
        "limit",
        call.query.integer("limit")?.unwrap_or(PAGE_ROWS),
        1,
        PAGE_ROWS_MAX,
    );
    let after = call.query.filled("after")?.map(Cow::into_owned);
    let limit = usize::try_from(limit).unwrap_or(1);
    let query = TimerQuery { tenant: call.tenant, queue: queue.clone(), after, limit };
    let page = call.api()?.timer_page(query).await?;
    let mut json = Json::new();
    json.raw("{").field("rows").raw("[");
    for row in &page.rows {
        json.next().raw("{");
        fields(&mut json, &queue, row);
        json.raw("}");
    }
    json.raw("]").field("truncated").bool(page.is_cut);
    let last = page.rows.last().filter(|_| page.is_cut);
    json.field("nextAfter").option(last, |json, row| json.string(&row.key)).raw("}");
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(error::ok_in(room, json))
}

async fn count<A: Api>(call: &Call<'_, A>, queue: String) -> Result<Answer, ApiError> {
    let refuse = |reason, text: &str| Err(ApiError::bad_timers(reason, text));
    if call.query.text("after")?.is_some() || call.query.text("limit")?.is_some() {
        let text = "a count has no pages: leave after and limit out";
        return refuse("timers_count_page_parameters", text);
    }
    let prefix = match call.query.text("prefix")?.as_deref() {
        None | Some("") => {
            let text = "say what the keys begin with: prefix";
            return refuse("timers_count_prefix_required", text);
        }
        Some(prefix) if prefix.contains('\0') => {
            return refuse("timers_count_prefix_invalid", "prefix has a NUL");
        }
        Some(prefix) if prefix.len() > PREFIX_BYTES_MAX => {
            let text = format!("prefix must have at most {PREFIX_BYTES_MAX} bytes");
            return refuse("timers_count_prefix_too_long", &text);
        }
        Some(prefix) => prefix.to_owned(),
    };
    let count = call.api()?.timer_count(call.tenant, queue.clone(), prefix.clone()).await?;
    let mut json = Json::new();
    json.raw("{").field("count").u64(count);
    json.field("queue").string(&queue).field("prefix").string(&prefix).raw("}");
    Ok(error::ok(json))
}

/// What the results about timers are called.
pub(crate) struct Name {
    queue: String,
    key: String,
    /// The transactionId that the operation was sent with.
    txn: Option<String>,
}

/// The operations, stamped with whoever sends them, and how their results are called.
pub(crate) fn named(mut ops: TimerOps, sub: Option<&str>) -> (Vec<TimerOp>, Vec<Name>) {
    let names = ops.ops.iter_mut().zip(ops.sent).map(|(op, sent)| {
        let txn = match &mut op.action {
            TimerAction::Set { transaction_id, producer_sub, .. } => {
                *producer_sub = sub.map(str::to_owned);
                Some(transaction_id.clone())
            }
            TimerAction::Cancel => sent,
        };
        Name { queue: op.queue.clone(), key: op.key.clone(), txn }
    });
    let names = names.collect();
    (ops.ops, names)
}

/// The fields of one result.
pub(crate) fn result_fields(json: &mut Json, name: &Name, result: &TimerResult) {
    let status = match result {
        TimerResult::Set { is_new: true, .. } => "scheduled",
        TimerResult::Set { is_new: false, .. } => "rescheduled",
        TimerResult::Cancelled { .. } => "cancelled",
        TimerResult::Absent => "absent",
    };
    json.field("ok").bool(*result != TimerResult::Absent).field("status").string(status);
    json.field("queue").string(&name.queue).field("timerKey").string(&name.key);
    let txn = match result {
        TimerResult::Cancelled { transaction_id } => Some(transaction_id.as_str()),
        _ => name.txn.as_deref(),
    };
    json.field("txn").option(txn, Json::string);
    if let TimerResult::Set { id, due, .. } = result {
        json.field("messageId").uuid(id).field("deliverAt").iso6(*due);
    }
}

fn fields(json: &mut Json, queue: &str, row: &TimerRow) {
    json.field("queue").string(queue).field("timerKey").string(&row.key);
    json.field("partition").string(&row.partition).field("deliverAt").iso6(row.due);
    json.field("txn").string(&row.transaction_id).field("messageId").uuid(&row.id);
    json.field("payloadZstd").bool(false).field("encrypted").bool(row.encrypted);
    json.field("producerSub").option(row.producer_sub.as_deref(), Json::string);
    // A message is pushed by the entry that removes its timer: nothing is ever tried, or held.
    json.field("attempts").u64(0).field("lastError").null().field("claimed").bool(false);
    json.field("createdAt").iso6(row.created).field("updatedAt").iso6(row.updated);
}
