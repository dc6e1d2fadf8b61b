//! `/api/v1/traces`: what applications say about messages.

use std::collections::BTreeSet;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::{PartitionRef, Trace, TracePage, TraceQuery, TracesOf};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::item::filled;
use queen_http_core::json::Json;
use queen_http_core::read::{self, List, Name, Object, Raw, Text};
use queen_http_core::shared::{Pagination, pagination, partition_ref, wide};
use queen_http_core::wire::{self, ErrorResponse, Id, Null, Payload, TimeMicros};
use queen_http_core::{fields, parameters, routes};
use queen_record::ids::{Micros, PartitionId, Uuid};
use serde::Serialize;
use utoipa::ToSchema;

const PAGE_TRACES: i64 = 200;
const PAGE_NAMES: i64 = 100;
const PAGE_MAX: i64 = 1000;
/// Bytes of a trace as it is sent: an answer shows it twice.
const TRACE_BYTES_MAX: usize = 4 << 20;
/// Names that one trace may have.
const NAMES_MAX: usize = 64;
/// Bytes of a trace's element at most, its fields aside.
const ELEMENT_JSON_MAX: u64 = 640;

parameters!(PageParameters {
    "limit": i64 = "Page size, 1 to 1000. Default: 200",
    "offset": i64 = "Number of traces to skip",
});

routes! {
    post(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Stores,
    }
    of_message(partition, transactionId).await, of_name(name).await, names().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Record a trace.
///
/// A trace is an application event attached to a message. You can look it up by the message or by any of its names. It is kept for
/// `QUEEN_RAFT_TRACE_RETENTION_S`. The partition must exist, but the message need not.
#[utoipa::path(
    post, path = "/api/v1/traces", tag = "traces", operation_id = "Trace",
    request_body = TraceRequest<'static>,
    responses(
        (status = 201, body = TraceCreated, description = "The trace was stored"),
        (status = 400, body = ErrorResponse, description = "`transactionId` is missing, or a field is invalid"),
        (status = 404, body = ErrorResponse, description = "The partition does not exist"),
    ),
)]
async fn post(call: &Call<'_>, body: &[u8]) -> Handled {
    if body.len() > TRACE_BYTES_MAX {
        let text =
            format!("the trace is {} bytes long: the limit is {TRACE_BYTES_MAX}", body.len());
        return Err(ApiError::too_large(text));
    }
    let given = read::body::<Object<TraceRequest<'_>>>(body)?.0;
    let transaction_id = filled(given.transaction_id.as_ref());
    let transaction_id =
        transaction_id.ok_or_else(|| ApiError::bad_request("transactionId is required"))?;
    let names = given.names()?;
    let missing = || ApiError::unsuccessful_missing("Partition not found");
    let partition = given.partition().ok_or_else(missing)?;
    let api = call.api()?;
    let (partition, queue, name) = api.traced(call.tenant, partition).await?.ok_or_else(missing)?;
    let sent = filled(given.trace_id.as_ref()).and_then(Uuid::parse);
    let id = sent.unwrap_or_else(|| Uuid(uuid::Uuid::now_v7().into_bytes()));
    let trace = Trace {
        tenant: call.tenant,
        partition,
        transaction_id: transaction_id.to_owned(),
        body: given.stored(&id, (partition, &queue, &name), transaction_id, &names),
        names,
    };
    api.trace(trace, call.request, call.deadline()).await?;
    wire::with_status(StatusCode::CREATED, &TraceCreated { success: true, trace_id: Id(id) })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceCreated {
    success: bool,
    trace_id: Id,
}

/// List the traces of a message.
///
/// `partition` in the path is the partition ID.
#[utoipa::path(
    get, path = "/api/v1/traces/{partition}/{*transactionId}", tag = "traces", operation_id = "Traces",
    params(PageParameters),
    responses((status = 200, body = TracesResponse<'static>, description = "The traces, newest first")),
)]
async fn of_message(call: &Call<'_>, partition: &str, transaction_id: String) -> Handled {
    let of = match partition_ref(partition) {
        Some(PartitionRef::Number(partition)) => Some(partition),
        Some(uuid) => call.api()?.traced(call.tenant, uuid).await?.map(|(partition, ..)| partition),
        None => None,
    };
    page(call, of.map(|partition| TracesOf::Message(partition, transaction_id))).await
}

/// List traces by name.
#[utoipa::path(
    get, path = "/api/v1/traces/by-name/{*name}", tag = "traces", operation_id = "NamedTraces",
    params(PageParameters),
    responses((status = 200, body = TracesResponse<'static>, description = "The traces, newest first")),
)]
async fn of_name(call: &Call<'_>, name: String) -> Handled {
    page(call, Some(TracesOf::Name(name))).await
}

/// How many rows are wanted, and how many are passed over.
fn window(call: &Call<'_>, default: i64) -> Result<(usize, usize), ApiError> {
    let limit = call.query.integer("limit")?.unwrap_or(default);
    let limit = queen_http_core::warning::clamp("limit", limit, 1, PAGE_MAX);
    let offset = call.query.integer("offset")?.unwrap_or(0).max(0);
    Ok((usize::try_from(limit).unwrap_or(1), usize::try_from(offset).unwrap_or(usize::MAX)))
}

async fn page(call: &Call<'_>, of: Option<TracesOf>) -> Handled {
    let (limit, offset) = window(call, PAGE_TRACES)?;
    let page = match of {
        Some(of) => {
            let query = TraceQuery { tenant: call.tenant, of, offset, limit };
            call.api()?.traces(query).await?
        }
        None => TracePage::default(),
    };
    // Most fields stand twice in a trace, and each trace twice in the answer.
    let bytes = page.rows.iter().map(|(body, _)| 4 * (ELEMENT_JSON_MAX + wide(body.len())));
    let room = call.mirror_room(bytes.sum()).await?;
    let mut stored = Vec::new();
    for (body, created) in &page.rows {
        let trace = queen_http_core::warning::muted(|| {
            serde_json::from_slice::<Object<TraceRequest<'_>>>(body)
        });
        stored.push((trace.map_err(|_| ApiError::panicked())?.0, *created));
    }
    let traces: Vec<_> = stored.iter().map(|(trace, created)| trace.show(*created)).collect();
    let response = TracesResponse {
        traces: &traces,
        events: &traces,
        total: page.total,
        pagination: pagination(limit, offset),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TracesResponse<'a> {
    traces: &'a [TraceRow<'a>],
    events: &'a [TraceRow<'a>],
    total: usize,
    pagination: Pagination,
}

/// List trace names.
///
/// `message_count` is null if a name has too many traces to count in one request.
#[utoipa::path(
    get, path = "/api/v1/traces/names", tag = "traces", operation_id = "TraceNames",
    params(
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 100"),
        ("offset" = Option<i64>, Query, description = "Number of names to skip"),
    ),
    responses((status = 200, body = TraceNamesResponse<'static>, description = "The names, in byte order")),
)]
async fn names(call: &Call<'_>) -> Handled {
    let (limit, offset) = window(call, PAGE_NAMES)?;
    let names = call.api()?.trace_names(call.tenant, offset, limit).await?;
    let response = TraceNamesResponse {
        trace_names: names
            .rows
            .iter()
            .map(|row| TraceNameRow {
                trace_name: &row.name,
                trace_count: row.traces,
                message_count: row.messages,
                last_seen: TimeMicros(row.last),
            })
            .collect(),
        total: names.total,
        pagination: pagination(limit, offset),
    };
    call.respond_done(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TraceNamesResponse<'a> {
    trace_names: Vec<TraceNameRow<'a>>,
    total: usize,
    pagination: Pagination,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TraceNameRow<'a> {
    trace_name: &'a str,
    trace_count: usize,
    #[schema(required)]
    message_count: Option<usize>,
    last_seen: TimeMicros,
}

// A trace as a request gives it, and as it is stored.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct TraceRequest<'a> {
    #[serde(rename = "transactionId")]
    #[schema(value_type = String)]
    transaction_id: Option<Text<'a>>,
    #[serde(rename = "partitionId")]
    #[schema(value_type = Name<'static>)]
    partition_id: Option<Raw<'a>>,
    data: Option<Raw<'a>>,
    #[serde(rename = "consumerGroup")]
    group: Option<Text<'a>>,
    #[serde(rename = "traceNames")]
    #[schema(value_type = Option<Vec<String>>)]
    names: Option<List<Text<'a>, { NAMES_MAX + 1 }>>,
    #[serde(rename = "eventType")]
    event: Option<Text<'a>>,
    #[serde(rename = "traceId")]
    trace_id: Option<Text<'a>>,
    #[serde(rename = "messageId")]
    message_id: Option<Text<'a>>,
    worker: Option<Text<'a>>,
    /// Present only in stored traces.
    #[serde(skip)]
    queue: Option<Text<'a>>,
    #[serde(skip)]
    partition: Option<Text<'a>>,
}

fields!(TraceRequest<'de>, "a trace object with \"transactionId\" and \"partitionId\"", {
    "transactionId" | "transaction_id" => transaction_id,
    "partitionId" | "partition_id" => partition_id,
    "data" => data as Some,
    "consumerGroup" | "consumer_group" => group,
    "traceNames" | "trace_names" => names,
    "eventType" | "event_type" => event,
    "traceId" | "trace_id" => trace_id,
    "messageId" | "message_id" => message_id,
    "worker" | "worker_id" => worker,
    "queue_name" => queue,
    "partition_name" => partition,
});

impl TraceRequest<'_> {
    fn partition(&self) -> Option<PartitionRef> {
        let raw = self.partition_id?.0;
        let text = serde_json::from_str::<Text<'_>>(raw).map_or(raw.into(), |text| text.0);
        partition_ref(&text)
    }

    /// Its names, none twice.
    fn names(&self) -> Result<Vec<String>, ApiError> {
        let names = self.names.as_ref().map(|names| &*names.items).unwrap_or_default();
        if names.len() > NAMES_MAX {
            let text = format!("too many trace names: the limit is {NAMES_MAX}");
            return Err(ApiError::bad_request(text));
        }
        let names = names.iter().map(|name| &*name.0).filter(|name| !name.is_empty());
        let names: BTreeSet<&str> = names.collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    /// What is stored of it.
    fn stored(
        &self,
        id: &Uuid,
        (partition, queue, name): (PartitionId, &str, &str),
        transaction_id: &str,
        names: &[String],
    ) -> Bytes {
        let mut json = Json::new();
        json.raw("{").field("traceId").uuid(id);
        json.field("partitionId").string(&partition.to_string());
        json.field("transactionId").string(transaction_id);
        json.field("messageId").option(filled(self.message_id.as_ref()), Json::string);
        json.field("consumerGroup").option(filled(self.group.as_ref()), Json::string);
        json.field("eventType").string(filled(self.event.as_ref()).unwrap_or("event"));
        json.field("worker").option(filled(self.worker.as_ref()), Json::string);
        json.field("traceNames").raw("[");
        for name in names {
            json.next().string(name);
        }
        json.raw("]").field("queue_name").string(queue).field("partition_name").string(name);
        json.field("data").raw(self.data.map_or("null", |data| data.0)).raw("}");
        json.bytes()
    }

    /// Shows a stored one: every field in both spellings.
    fn show(&self, created: Micros) -> TraceRow<'_> {
        let partition = self.partition_id.map_or("null", |partition| partition.0).as_bytes();
        let names = self.names.iter().flat_map(|names| &names.items).map(|name| &*name.0);
        TraceRow {
            trace_id_camel: filled(self.trace_id.as_ref()),
            trace_id: filled(self.trace_id.as_ref()),
            message_id_camel: filled(self.message_id.as_ref()),
            message_id: filled(self.message_id.as_ref()),
            transaction_id_camel: filled(self.transaction_id.as_ref()),
            transaction_id: filled(self.transaction_id.as_ref()),
            consumer_group_camel: filled(self.group.as_ref()),
            consumer_group: filled(self.group.as_ref()),
            event_type_camel: filled(self.event.as_ref()),
            event_type: filled(self.event.as_ref()),
            worker: filled(self.worker.as_ref()),
            worker_id: filled(self.worker.as_ref()),
            partition_id_camel: Payload(partition),
            partition_id: Payload(partition),
            created_at_camel: TimeMicros(created),
            created_at: TimeMicros(created),
            names: names.clone().collect(),
            trace_names: names.collect(),
            queue_name: filled(self.queue.as_ref()),
            partition_name: self.partition.as_ref().map(|name| &*name.0),
            data: Payload(self.data.map_or("null", |data| data.0).as_bytes()),
            message_payload: Null,
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TraceRow<'a> {
    #[serde(rename = "traceId")]
    #[schema(required)]
    trace_id_camel: Option<&'a str>,
    #[schema(required)]
    trace_id: Option<&'a str>,
    #[serde(rename = "messageId")]
    #[schema(required)]
    message_id_camel: Option<&'a str>,
    #[schema(required)]
    message_id: Option<&'a str>,
    #[serde(rename = "transactionId")]
    #[schema(required)]
    transaction_id_camel: Option<&'a str>,
    #[schema(required)]
    transaction_id: Option<&'a str>,
    #[serde(rename = "consumerGroup")]
    #[schema(required)]
    consumer_group_camel: Option<&'a str>,
    #[schema(required)]
    consumer_group: Option<&'a str>,
    #[serde(rename = "eventType")]
    #[schema(required)]
    event_type_camel: Option<&'a str>,
    #[schema(required)]
    event_type: Option<&'a str>,
    #[schema(required)]
    worker: Option<&'a str>,
    #[schema(required)]
    worker_id: Option<&'a str>,
    #[serde(rename = "partitionId")]
    partition_id_camel: Payload<'a>,
    partition_id: Payload<'a>,
    #[serde(rename = "createdAt")]
    created_at_camel: TimeMicros,
    created_at: TimeMicros,
    names: Vec<&'a str>,
    trace_names: Vec<&'a str>,
    #[schema(required)]
    queue_name: Option<&'a str>,
    #[schema(required)]
    partition_name: Option<&'a str>,
    data: Payload<'a>,
    message_payload: Null,
}
