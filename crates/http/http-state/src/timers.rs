//! Timers: messages that are pushed later, known by a key in their queue.

mod due;
pub mod read;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use queen_access::Error;
use queen_api::{CallError, TimerAction, TimerChange, TimerOp, TimerQuery, TimerResult, TimerRow};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::routes;
use queen_http_core::wire::{self, ErrorResponse, Id, Null, TimeMicros};
use serde::Serialize;
use utoipa::ToSchema;

use self::read::TimerOps;
use crate::schemas::TimerRequest;

const PAGE_ROWS: i64 = 100;
const PAGE_ROWS_MAX: i64 = 1000;
/// Bytes of a prefix that is counted by at most.
const PREFIX_BYTES_MAX: usize = 128;

routes! {
    call(body).await {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Bulk,
        errors: ErrorFormat::Timers, switch: Some(Flag::TimersSchedule), refusals: Some(Refusals::Timers),
    }
    cancel(queue, key).await {
        access: ReadWrite, scope: Granted, effect: DeletesOne, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Timers,
    }
    peek(queue, key).await, page(queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
        errors: ErrorFormat::Timers,
    }
}

/// Schedule or cancel timers.
///
/// A timer pushes a message after a delay, at a given time, or on a [schedule](recurring-timers.md). The push and the change to the timer
/// are atomic, so each message is pushed exactly once.
///
/// - Give one of `delayMs`, `deliverAt` and `cron`. They refer to the broker's clock. The message cannot be popped earlier, and a time in the past fires at once.
/// - `payload` is the message's JSON. A string is read as base64, unless `payloadEncoding` is `json`. Decoded data that is not JSON is delivered as `{"_raw_b64": …}`.
/// - `txn` becomes the message's `transactionId`. With `cron` it defaults to `timerKey`, and `@` and the time of the occurrence are appended.
/// - `timerKey` identifies a timer within its queue. Scheduling the same timer key again replaces the timer, but an unchanged schedule keeps its next occurrence.
/// - `maxWaitMs` ends a debounce: the timer fires no later than that long after the creation of the pending one that it replaces.
/// - `run` fires a timer now, with the status `due`. A one-time timer ends with that. A recurring one keeps its schedule, and the extra run has the ID in `txn`, or else its own with `@run-` and the time.
/// - The status `absent` means that no such timer is pending. It may have fired already.
/// - A timer that fires creates its queue if necessary. Deleting a queue cancels its timers.
/// - A one-time timer pushes nothing if another has pushed its `txn` to that partition within the deduplication window. That does not apply if the last part of its timer key, after any slash, starts with `debounce:`.
/// - Timers fire in order of due time. When hundreds are due at once, they fire in the order in which they were scheduled.
/// - Timers do not fire while the disk is full.
/// - The timers in one request are limited to `QUEEN_RAFT_ENTRY_MAX_BYTES` in total.
#[utoipa::path(
    post, path = "/api/v1/timers", tag = "timers", operation_id = "Timers",
    request_body = TimerRequest<'static>,
    responses(
        (status = 200, body = TimersResponse<'static>, description = "The result of each operation, in request order"),
        (status = 400, body = ErrorResponse, description = "Invalid operation. `reason` identifies the problem"),
        (status = 403, body = ErrorResponse, description = "`delayMs` or `deliverAt` exceeds `QUEEN_TIMERS_MAX_HORIZON_S`"),
        (status = 413, body = ErrorResponse, description = "A payload or name is too long"),
    ),
)]
async fn call(call: &Call<'_>, body: &[u8]) -> Handled {
    let ops = read::call(body, call.options.timers);
    // What is wrong with one that is set refuses the cancels beside it as well.
    let has_cancels = || String::from_utf8_lossy(body).contains("\"cancel\"");
    let ops =
        ops.map_err(|error| if has_cancels() { error.hinting_at_cancels() } else { error })?;
    let (ops, names) = named(ops, call.sub);
    queen_http_core::headers::check_timers(call.header_limits, &ops)?;
    if ops.iter().any(|change| change.op.action != TimerAction::Cancel) {
        let counted = call.count_keys(true);
        counted.map_err(|error| if has_cancels() { error.hinting_at_cancels() } else { error })?;
    }
    call.some_room().await?;
    let mut results = Vec::new();
    if !ops.is_empty() {
        let cancels = ops.iter().any(|change| change.op.action == TimerAction::Cancel);
        let hidden = HiddenPartition::of(call, queen_api::Pushes::Items(&[]), &ops);
        let done = call.api()?.change_timers(call.tenant, ops, call.request, call.deadline()).await;
        results = done.map_err(|error| refused(error, cancels))?;
        hidden.warn();
    }
    let response = TimersResponse {
        results: names
            .iter()
            .zip(&results)
            .map(|(name, result)| result_fields(name, result))
            .collect(),
    };
    call.respond_done(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TimersResponse<'a> {
    results: Vec<TimerOperationResult<'a>>,
}

/// Cancels share the fate of what is set beside them: whoever is refused for that is told where they do not.
fn refused(error: Error, cancels: bool) -> ApiError {
    let is_for_sets = matches!(
        error,
        Error::Broker(CallError::Disabled(_) | CallError::StorageFull | CallError::Refused(_))
    );
    let error = ApiError::from(error);
    if cancels && is_for_sets { error.hinting_at_cancels() } else { error }
}

/// Cancel a timer.
#[utoipa::path(
    delete, path = "/api/v1/timers/{queue}/{*key}", tag = "timers", operation_id = "TimerDelete",
    params(
        ("txn" = Option<String>, Query, description = "A value that is echoed in the response if the timer does not exist"),
        ("ifTxn" = Option<String>, Query, description = "Cancel the timer only if this is its `txn`. A timer with another one stays, and is reported as absent"),
    ),
    responses((status = 200, body = TimerOperationResult<'static>, description = "Whether the timer was pending")),
)]
async fn cancel(call: &Call<'_>, queue: String, key: String) -> Handled {
    let sent = call.query.text("txn")?.map(Cow::into_owned);
    let name = Name { queue: queue.clone(), key: key.clone(), txn: sent, is_recurring: false };
    let ops = vec![match call.query.text("ifTxn")? {
        Some(txn) => TimerChange::cancel_job(queue, key, txn.into_owned()),
        None => TimerOp { queue, key, action: TimerAction::Cancel }.into(),
    }];
    let results =
        call.api()?.change_timers(call.tenant, ops, call.request, call.deadline()).await?;
    let result = results.first().ok_or_else(ApiError::panicked)?;
    wire::ok(&result_fields(&name, result))
}

/// Get a timer.
#[utoipa::path(
    get, path = "/api/v1/timers/{queue}/{*key}", tag = "timers", operation_id = "Timer",
    responses((status = 200, body = TimerResponse<'static>, description = "The timer with its `payload` in base64, if it exists")),
)]
async fn peek(call: &Call<'_>, queue: String, key: String) -> Handled {
    let found = call.api()?.timer(call.tenant, queue.clone(), key.clone()).await?;
    let response = match &found {
        None => TimerResponse::Absent(TimerAbsent { found: false, queue: &queue, timer_key: &key }),
        Some(row) => {
            let payload = row.payload.as_deref().unwrap_or_default();
            TimerResponse::Found(TimerFound {
                found: true,
                timer: fields(&queue, row),
                payload: raw_of(row, payload)
                    .map_or_else(|| STANDARD.encode(payload), str::to_owned),
            })
        }
    };
    call.respond_done(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimerAbsent<'a> {
    found: bool,
    queue: &'a str,
    timer_key: &'a str,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TimerFound<'a> {
    found: bool,
    #[serde(flatten)]
    timer: Timer<'a>,
    payload: String,
}

/// What was given in base64 and is no JSON, as it was given.
fn raw_of<'a>(row: &TimerRow, payload: &'a [u8]) -> Option<&'a str> {
    let text = std::str::from_utf8(payload).ok().filter(|_| row.is_raw)?;
    text.strip_prefix("{\"_raw_b64\":\"")?.strip_suffix("\"}")
}

/// List or count the timers of a queue.
#[utoipa::path(
    get, path = "/api/v1/timers/{queue}", tag = "timers", operation_id = "TimerPage",
    params(
        ("after" = Option<String>, Query, description = "Return only timer keys after this one"),
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 100"),
        ("mode" = Option<String>, Query, description = "Set to `count` to count timers instead of listing them"),
        ("prefix" = Option<String>, Query, description = "Prefix of the timer keys to count, up to 128 bytes"),
    ),
    responses(
        (status = 200, body = TimerListResponse<'static>, description = "One page of timers in the order of their timer keys, or the count"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter"),
    ),
)]
async fn page(call: &Call<'_>, queue: String) -> Handled {
    match call.query.text("mode")?.as_deref() {
        None => {}
        Some("count") => return count(call, queue).await,
        Some(mode) => {
            let text = format!("unknown mode {mode:?}: use count, or omit mode to list timers");
            return Err(ApiError::bad_timers("timers_read_mode_unknown", text));
        }
    }
    let limit = queen_http_core::warning::clamp(
        "limit",
        call.query.integer("limit")?.unwrap_or(PAGE_ROWS),
        1,
        PAGE_ROWS_MAX,
    );
    let after = call.query.filled("after")?.map(Cow::into_owned);
    let limit = usize::try_from(limit).unwrap_or(1);
    let query = TimerQuery { tenant: call.tenant, queue: queue.clone(), after, limit };
    let page = call.api()?.list_timers(query).await?;
    let response = TimerListResponse::Page(TimerList {
        rows: page.rows.iter().map(|timer| fields(&queue, timer)).collect(),
        truncated: page.is_cut,
        next_after: page.rows.last().filter(|_| page.is_cut).map(|timer| &*timer.key),
    });
    call.respond_done(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimerList<'a> {
    rows: Vec<Timer<'a>>,
    truncated: bool,
    #[schema(required)]
    next_after: Option<&'a str>,
}

async fn count(call: &Call<'_>, queue: String) -> Handled {
    let refuse = |reason, text: &str| Err(ApiError::bad_timers(reason, text));
    if call.query.text("after")?.is_some() || call.query.text("limit")?.is_some() {
        let text = "mode=count does not support paging: remove after and limit";
        return refuse("timers_count_page_parameters", text);
    }
    let prefix = match call.query.text("prefix")?.as_deref() {
        None | Some("") => {
            let text = "prefix is required with mode=count";
            return refuse("timers_count_prefix_required", text);
        }
        Some(prefix) if prefix.contains('\0') => {
            return refuse(
                "timers_count_prefix_invalid",
                "prefix must not contain a NUL character",
            );
        }
        Some(prefix) if prefix.len() > PREFIX_BYTES_MAX => {
            let text =
                format!("prefix is {} bytes long: the limit is {PREFIX_BYTES_MAX}", prefix.len());
            return refuse("timers_count_prefix_too_long", &text);
        }
        Some(prefix) => prefix.to_owned(),
    };
    let count = call.api()?.timer_count(call.tenant, queue.clone(), prefix.clone()).await?;
    wire::ok(&TimerListResponse::Count(TimerCount { count, queue, prefix }))
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TimerCount {
    count: u64,
    queue: String,
    prefix: String,
}

/// What the results about timers are called.
pub struct Name {
    queue: String,
    key: String,
    /// The transactionId that the operation was sent with.
    txn: Option<String>,
    is_recurring: bool,
}

/// The operations, stamped with whoever sends them, and how their results are called.
pub fn named(mut ops: TimerOps, sub: Option<&str>) -> (Vec<TimerChange>, Vec<Name>) {
    let names = ops.ops.iter_mut().zip(ops.sent).map(|(TimerChange { op, options, .. }, sent)| {
        let txn = match &mut op.action {
            TimerAction::Set { transaction_id, producer_sub, .. } => {
                *producer_sub = sub.map(str::to_owned);
                Some(transaction_id.clone())
            }
            TimerAction::Cancel | TimerAction::Run { .. } => sent,
        };
        Name {
            queue: op.queue.clone(),
            key: op.key.clone(),
            txn,
            is_recurring: options.schedule.is_some(),
        }
    });
    let names = names.collect();
    (ops.ops, names)
}

/// The fields of one result.
pub fn result_fields<'a>(name: &'a Name, result: &'a TimerResult) -> TimerOperationResult<'a> {
    let (id, due) = match result {
        TimerResult::Set { id, due, .. } => (Some(*id), Some(*due)),
        _ => (None, None),
    };
    TimerOperationResult {
        ok: *result != TimerResult::Absent,
        status: match result {
            TimerResult::Set { is_new: true, .. } => TimerStatus::Scheduled,
            TimerResult::Set { is_new: false, .. } => TimerStatus::Rescheduled,
            TimerResult::Cancelled { .. } => TimerStatus::Cancelled,
            TimerResult::Due { .. } => TimerStatus::Due,
            TimerResult::Absent => TimerStatus::Absent,
        },
        queue: &name.queue,
        timer_key: &name.key,
        txn: match result {
            TimerResult::Cancelled { transaction_id } | TimerResult::Due { transaction_id } => {
                Some(transaction_id.into())
            }
            TimerResult::Set { due, .. } if name.is_recurring => {
                name.txn.as_ref().map(|txn| queen_time::occurrence_id(txn, *due).into())
            }
            _ => name.txn.as_deref().map(Cow::Borrowed),
        },
        message_id: id.map(Id),
        deliver_at: due.map(TimeMicros),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimerOperationResult<'a> {
    ok: bool,
    status: TimerStatus,
    queue: &'a str,
    timer_key: &'a str,
    #[schema(required, value_type = Option<String>)]
    txn: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_id: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliver_at: Option<TimeMicros>,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TimerStatus {
    Scheduled,
    Rescheduled,
    Cancelled,
    Due,
    Absent,
}

fn fields<'a>(queue: &'a str, row: &'a TimerRow) -> Timer<'a> {
    let schedule = row.options.schedule.as_ref();
    // The row is due later than that while stored times are ahead of the clock.
    let occurrence = schedule.and_then(|_| queen_time::occurrence_time(&row.transaction_id));
    // A message is pushed by the entry that removes its timer: nothing is ever tried, or held.
    Timer {
        queue,
        timer_key: &row.key,
        partition: &row.partition,
        deliver_at: TimeMicros(occurrence.unwrap_or(row.due)),
        cron: schedule.map(|it| &*it.cron),
        timezone: schedule.map(|it| &*it.timezone),
        txn: &row.transaction_id,
        message_id: Id(row.id),
        headers: ShownHeaders::of(&row.options.headers),
        payload_zstd: false,
        encrypted: row.encrypted,
        producer_sub: row.producer_sub.as_deref(),
        attempts: 0,
        last_error: Null,
        claimed: false,
        created_at: TimeMicros(row.created),
        updated_at: TimeMicros(row.updated),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Timer<'a> {
    queue: &'a str,
    timer_key: &'a str,
    partition: &'a str,
    deliver_at: TimeMicros,
    /// The schedule of a recurring timer. `deliverAt`, `txn` and `messageId` then describe its next occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timezone: Option<&'a str>,
    txn: &'a str,
    message_id: Id,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
    payload_zstd: bool,
    encrypted: bool,
    #[schema(required)]
    producer_sub: Option<&'a str>,
    attempts: u64,
    last_error: Null,
    claimed: bool,
    created_at: TimeMicros,
    updated_at: TimeMicros,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum TimerResponse<'a> {
    Found(TimerFound<'a>),
    Absent(TimerAbsent<'a>),
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum TimerListResponse<'a> {
    Page(TimerList<'a>),
    Count(TimerCount),
}
