//! `/api/v1/traces`: what applications say about messages.

use std::collections::BTreeSet;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::{Api, PartitionRef, Trace, TracePage, TraceQuery, TracesOf};
use queen_record::ids::{Micros, PartitionId, Uuid};
use serde::de::MapAccess;

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::read::{self, Fields, List, Object, Raw, Text, unknown};
use crate::routes::messages::partition_ref;
use crate::routes::push::filled;
use crate::routes::shared::wide;

const PAGE_TRACES: i64 = 200;
const PAGE_NAMES: i64 = 100;
const PAGE_MAX: i64 = 1000;
/// Bytes of a trace as it is sent: an answer shows it twice.
const TRACE_BYTES_MAX: usize = 4 << 20;
/// Names that one trace may have.
const NAMES_MAX: usize = 64;
/// Bytes of a trace's element at most, its fields aside.
const ELEMENT_JSON_MAX: u64 = 640;

/// Stores a trace.
pub(crate) async fn post<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    if body.len() > TRACE_BYTES_MAX {
        let text = format!("a trace of {} bytes; {TRACE_BYTES_MAX} are the most", body.len());
        return Err(ApiError::too_large(text));
    }
    let given = read::body::<Object<Given<'_>>>(body)?.0;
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
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("traceId").uuid(&id).raw("}");
    Ok(error::json(StatusCode::CREATED, json))
}

/// Shows the traces of a message.
pub(crate) async fn of_message<A: Api>(
    call: &Call<'_, A>,
    partition: &str,
    transaction_id: String,
) -> Result<Answer, ApiError> {
    let of = match partition_ref(partition) {
        Some(PartitionRef::Number(partition)) => Some(partition),
        Some(uuid) => call.api()?.traced(call.tenant, uuid).await?.map(|(partition, ..)| partition),
        None => None,
    };
    page(call, of.map(|partition| TracesOf::Message(partition, transaction_id))).await
}

/// Shows the traces that have a name.
pub(crate) async fn of_name<A: Api>(call: &Call<'_, A>, name: String) -> Result<Answer, ApiError> {
    page(call, Some(TracesOf::Name(name))).await
}

/// How many rows are wanted, and how many are passed over.
fn window<A>(call: &Call<'_, A>, default: i64) -> Result<(usize, usize), ApiError> {
    let limit = call.query.integer("limit")?.unwrap_or(default);
    let limit = crate::warning::clamp("limit", limit, 1, PAGE_MAX);
    let offset = call.query.integer("offset")?.unwrap_or(0).max(0);
    Ok((usize::try_from(limit).unwrap_or(1), usize::try_from(offset).unwrap_or(usize::MAX)))
}

async fn page<A: Api>(call: &Call<'_, A>, of: Option<TracesOf>) -> Result<Answer, ApiError> {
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
    let mut list = Json::new();
    list.raw("[");
    for (body, created) in &page.rows {
        let stored = crate::warning::muted(|| serde_json::from_slice::<Object<Given<'_>>>(body));
        let stored = stored.map_err(|_| ApiError::panicked())?.0;
        stored.show(list.next(), *created);
    }
    list.raw("]");
    let mut json = Json::with_capacity(2 * list.as_slice().len() + 128);
    json.raw("{").field("traces").verbatim(list.as_slice());
    json.field("events").verbatim(list.as_slice());
    pagination(&mut json, page.total, (limit, offset));
    Ok(error::ok_in(room, json))
}

/// Shows the names that traces have.
pub(crate) async fn names<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let (limit, offset) = window(call, PAGE_NAMES)?;
    let names = call.api()?.trace_names(call.tenant, offset, limit).await?;
    let mut json = Json::new();
    json.raw("{").field("trace_names").raw("[");
    for row in &names.rows {
        json.next().raw("{").field("trace_name").string(&row.name);
        json.field("trace_count").u64(wide(row.traces)).field("message_count");
        json.option(row.messages.as_ref(), |json, count| json.u64(wide(*count)));
        json.field("last_seen").iso6(row.last).raw("}");
    }
    json.raw("]");
    pagination(&mut json, names.total, (limit, offset));
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(error::ok_in(room, json))
}

fn pagination(json: &mut Json, total: usize, (limit, offset): (usize, usize)) {
    json.field("total").u64(wide(total)).field("pagination").raw("{");
    json.field("limit").u64(wide(limit)).field("offset").u64(wide(offset)).raw("}}");
}

/// A trace as a request gives it, and as it is stored.
#[derive(Debug, Default)]
struct Given<'a> {
    transaction_id: Option<Text<'a>>,
    partition_id: Option<Raw<'a>>,
    data: Option<Raw<'a>>,
    group: Option<Text<'a>>,
    names: Option<List<Text<'a>, { NAMES_MAX + 1 }>>,
    event: Option<Text<'a>>,
    trace_id: Option<Text<'a>>,
    message_id: Option<Text<'a>>,
    worker: Option<Text<'a>>,
    /// Only in stored ones.
    queue: Option<Text<'a>>,
    partition: Option<Text<'a>>,
}

impl<'de> Fields<'de> for Given<'de> {
    const NAME: &'static str = "a trace: an object with \"transactionId\" and \"partitionId\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "transactionId" | "transaction_id" => self.transaction_id = map.next_value()?,
            "partitionId" | "partition_id" => self.partition_id = map.next_value()?,
            "data" => self.data = Some(map.next_value()?),
            "consumerGroup" | "consumer_group" => self.group = map.next_value()?,
            "traceNames" | "trace_names" => self.names = map.next_value()?,
            "eventType" | "event_type" => self.event = map.next_value()?,
            "traceId" | "trace_id" => self.trace_id = map.next_value()?,
            "messageId" | "message_id" => self.message_id = map.next_value()?,
            "worker" | "worker_id" => self.worker = map.next_value()?,
            "queue_name" => self.queue = map.next_value()?,
            "partition_name" => self.partition = map.next_value()?,
            _ => unknown(name, map)?,
        }
        Ok(())
    }
}

impl Given<'_> {
    fn partition(&self) -> Option<PartitionRef> {
        let raw = self.partition_id?.0;
        let text = serde_json::from_str::<Text<'_>>(raw).map_or(raw.into(), |text| text.0);
        partition_ref(&text)
    }

    /// Its names, none twice.
    fn names(&self) -> Result<Vec<String>, ApiError> {
        let names = self.names.as_ref().map(|names| &*names.items).unwrap_or_default();
        if names.len() > NAMES_MAX {
            let text = format!("a trace has at most {NAMES_MAX} names");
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
    fn show(&self, json: &mut Json, created: Micros) {
        json.raw("{");
        let mut twice = |names: [&str; 2], text: Option<&Text<'_>>| {
            for name in names {
                json.field(name).option(text, |json, text| json.string(&text.0));
            }
        };
        twice(["traceId", "trace_id"], self.trace_id.as_ref());
        twice(["messageId", "message_id"], self.message_id.as_ref());
        twice(["transactionId", "transaction_id"], self.transaction_id.as_ref());
        twice(["consumerGroup", "consumer_group"], self.group.as_ref());
        twice(["eventType", "event_type"], self.event.as_ref());
        twice(["worker", "worker_id"], self.worker.as_ref());
        let partition = self.partition_id.map_or("null", |partition| partition.0);
        json.field("partitionId").raw(partition).field("partition_id").raw(partition);
        json.field("createdAt").iso6(created).field("created_at").iso6(created);
        for field in ["names", "trace_names"] {
            json.field(field).raw("[");
            for name in self.names.iter().flat_map(|names| &names.items) {
                json.next().string(&name.0);
            }
            json.raw("]");
        }
        for (name, text) in [("queue_name", &self.queue), ("partition_name", &self.partition)] {
            json.field(name).option(text.as_ref(), |json, text| json.string(&text.0));
        }
        json.field("data").raw(self.data.map_or("null", |data| data.0));
        json.field("message_payload").null().raw("}");
    }
}
