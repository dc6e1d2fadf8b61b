//! `POST /api/v1/push`.
//!
//! Items are borrowed from the body and payloads are slices of it (H3). The first item that is incomplete ends
//! the reading, so a body of many empty items costs nothing.

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{NewMessage, PushAnswer, PushStatus, Pushes, escaped_len};
use queen_history::queues::QueueCount;
use queen_http_core::budget::Room;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::item::PushRequestItem;
use queen_http_core::json::Json;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::read::{self, List, Object};
use queen_http_core::shared::{ITEMS_MAX, wide};
use queen_http_core::{fields, routes};
use queen_model::Refusal;
use queen_model::RefusalKind;
use queen_record::frame::FrameReader;
use utoipa::ToSchema;

use crate::binary::{Binary, BinaryPush};
use crate::routes::schemas::{PushCapped, PushResponse};

/// Bytes of an answer's element with names of a usual length.
const ELEMENT_BYTES: usize = 220;
/// Bytes of an answer's element at most, the names of its message aside.
const ELEMENT_JSON_MAX: u64 = 400;

/// The header of a client that checks the status of each item.
const ITEM_ERRORS: &str = "queen-item-errors";

routes! {
    push(body).await {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Safe, locality: Prepared, load: StoresBatch,
    }
}

/// Push messages.
///
/// Stores messages and returns a result for each item. Queues and partitions are created on first use. The default partition is
/// `Default`.
///
/// - A payload is any JSON value, nested up to 124 levels.
/// - If the partition has seen an item's `transactionId` within the queue's `dedupWindowSeconds`, the item is not stored again. Its
///   status is `duplicate`, with the ID and offset of the original message.
/// - Items for one partition are stored atomically. Different partitions succeed or fail independently.
/// - `headers` are names with string values; see [Message headers](headers.md). Invalid headers reject the whole request.
/// - An item's `traceId` is not stored. Only pushes in a transaction keep it.
/// - A request is limited to 131,072 items and a 64 MiB response. A larger one is rejected with 413, and nothing is stored.
/// - If a [cap](removing.md#cap-a-backlog) refuses an item, the status is 429, and `results` has the result of each item: others may be
///   stored. With the header `queen-item-errors: true` the status is 201, and the client must check each item.
/// - The binary format starts with `QPB1`, has the content type `application/x-queen-push`, and can be compressed.
#[utoipa::path(
    post, path = "/api/v1/push", tag = "messages", operation_id = "Push",
    request_body(content((PushRequest<'static> = "application/json"), ("application/x-queen-push"))),
    responses(
        (status = 201, body = PushResponse, description = "The result of each item in request order, or counts"),
        (status = 429, body = PushCapped, description = "`backlog_full` or `quota_exceeded`"),
    ),
)]
async fn push(call: &Call<'_>, body: &Bytes) -> Handled {
    call.count(|stats| &stats.push_requests, 1);
    if BinaryPush::is(body) {
        return binary(call, body).await;
    }
    let read = offload(body.len(), || PushRequest::read(body))?;
    store(call, read.items(), false).await
}

/// Stores messages that came in a binary form.
async fn binary(call: &Call<'_>, body: &Bytes) -> Handled {
    let mut limits = crate::binary::GroupReader::new(call.options.body_bytes_max, call.bodies)
        .with_header_limits(call.header_limits);
    let push = BinaryPush::open(body, &mut limits)?;
    match offload(push.content_len(), || push.read(&mut limits))? {
        Binary::Items(items) => store(call, items, push.wants_counts()).await,
        Binary::Framed(groups) => {
            let named = || {
                groups.iter().flat_map(|group| {
                    let frames = FrameReader::new(&group.frames).filter_map(Result::ok);
                    frames.map(|frame| (&*group.queue, Some(frame.transaction_id)))
                })
            };
            let bytes = if push.wants_counts() { 0 } else { json_len(named()) };
            let room = call.mirror_room(bytes).await?;
            let batch = Pushes::Framed(&groups, call.sub);
            let (request, deadline) = (call.request, call.push_deadline());
            let answers = call.api()?.push(call.tenant, batch, request, deadline).await?;
            HiddenPartition::of(call, batch, &[]).warn();
            wait_to_render(call, answers.len(), push.wants_counts()).await;
            Ok(answer(
                call,
                named(),
                &answers,
                room.filter(|_| !push.wants_counts()),
                push.wants_counts(),
            ))
        }
    }
}

async fn store(call: &Call<'_>, mut items: Vec<NewMessage<'_>>, counts: bool) -> Handled {
    queen_http_core::headers::check_items(call.header_limits, &items)?;
    for item in &mut items {
        item.producer_sub = call.sub;
    }
    let named = items.iter().map(|item| (item.queue, item.transaction_id));
    if items.is_empty() {
        return Ok(answer(call, named, &[], None, counts));
    }
    let bytes = if counts { 0 } else { json_len(named.clone()) };
    let room = call.mirror_room(bytes).await?;
    let batch = Pushes::Items(&items);
    let (request, deadline) = (call.request, call.push_deadline());
    let answers = call.api()?.push(call.tenant, batch, request, deadline).await?;
    HiddenPartition::of(call, batch, &[]).warn();
    wait_to_render(call, answers.len(), counts).await;
    Ok(answer(call, named, &answers, room, counts))
}

/// Yields before a large response is rendered. A round completes many pushes at once, which would delay small responses.
fn wait_to_render(call: &Call<'_>, messages: usize, counts: bool) -> impl Future<Output = ()> {
    call.guard.turns.wait(if counts { 0 } else { messages * ELEMENT_BYTES })
}

/// The answer to messages named by queue and transactionId.
fn answer<'a>(
    call: &Call<'_>,
    named: impl Iterator<Item = (&'a str, Option<&'a str>)> + Clone,
    answers: &[PushAnswer],
    room: Option<Room>,
    counts: bool,
) -> Answer {
    call.count(|stats| &stats.push_messages, answers.len());
    let queues = named.clone().map(|(queue, _)| queue);
    call.options.stats.queues.pushed(call.tenant, queues, QueueCount::PushRequests);
    // Queen MQ's clients take every item of a 201 for stored.
    let capped = cap_for_status(call, answers);
    let mut json = Json::with_capacity(if counts { 0 } else { answers.len() * ELEMENT_BYTES + 2 });
    if let Some(refusal) = capped {
        json.raw("{")
            .field("error")
            .string(&refusal.to_string())
            .field("code")
            .string(refusal.code())
            .field("results");
    }
    if counts {
        render_counts(&mut json, answers);
    } else {
        offload(answers.len() * ELEMENT_BYTES, || render(&mut json, named, answers));
    }
    if capped.is_none() {
        return error::json_in(StatusCode::CREATED, room, json);
    }
    json.raw("}");
    error::json_in(StatusCode::TOO_MANY_REQUESTS, room, json)
}

/// The first refusal by a cap, unless the client checks the status of each item.
pub(super) fn cap_for_status<'a>(
    call: &Call<'_>,
    answers: &'a [PushAnswer],
) -> Option<&'a Refusal> {
    let capped = answers.iter().find_map(|answer| match &answer.status {
        PushStatus::Refused(refusal) if refusal.kind().is_cap() => Some(refusal),
        _ => None,
    });
    capped.filter(|_| call.headers.get(ITEM_ERRORS).is_none_or(|value| value != "true"))
}

/// Writes the `status` of a refused item, and the fields that say why.
pub(super) fn write_refusal<'j>(json: &'j mut Json, refusal: &Refusal) -> &'j mut Json {
    json.string("error").field("error").string(&refusal.to_string());
    if let RefusalKind::BacklogFull { room: Some(room), .. } = refusal.kind() {
        json.field("room").u64(room);
    }
    json.field("code").string(refusal.code())
}

/// Bytes of the answer to these messages at most.
fn json_len<'a>(named: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> u64 {
    let element = |(queue, id): (&str, Option<&str>)| {
        ELEMENT_JSON_MAX + escaped_len(queue) + id.map_or(0, escaped_len)
    };
    named.map(element).sum()
}

fn render_counts(json: &mut Json, answers: &[PushAnswer]) {
    let count = |of: fn(&PushStatus) -> bool| {
        wide(answers.iter().filter(|answer| of(&answer.status)).count())
    };
    json.raw("{").field("count").u64(wide(answers.len()));
    json.field("queued").u64(count(|status| matches!(status, PushStatus::Queued(_))));
    json.field("duplicate").u64(count(|status| matches!(status, PushStatus::Duplicate(_))));
    json.field("error").u64(count(|status| matches!(status, PushStatus::Refused(_)))).raw("}");
}

fn render<'a>(
    json: &mut Json,
    named: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    answers: &[PushAnswer],
) {
    json.raw("[");
    for (index, ((queue, id), answer)) in named.zip(answers).enumerate() {
        json.next().raw(r#"{"index":"#).u64(wide(index));
        json.raw(r#","message_id":"#).uuid(&answer.message_id).raw(r#","transaction_id":"#);
        match id {
            Some(id) => json.string(id),
            None => json.uuid(&answer.message_id),
        };
        json.raw(r#","queueName":"#).string(queue).raw(r#","status":"#);
        match &answer.status {
            PushStatus::Queued(offset) => json.raw(r#""queued","offset":"#).u64(offset.0),
            PushStatus::Duplicate(offset) => json.raw(r#""duplicate","offset":"#).u64(offset.0),
            PushStatus::Timer(_) | PushStatus::Elsewhere(..) | PushStatus::LeftOut => {
                unreachable!("only a job becomes a timer")
            }
            PushStatus::Refused(refusal) => write_refusal(json, refusal),
        };
        json.raw("}");
    }
    json.raw("]");
}

// A push as its request gives it.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct PushRequest<'a> {
    #[schema(value_type = Vec<PushRequestItem<'static>>)]
    items: Option<List<Object<PushRequestItem<'a>>, ITEMS_MAX>>,
}

impl<'a> PushRequest<'a> {
    /// Reads a body.
    ///
    /// # Errors
    /// 400; 413 for too many items.
    pub(crate) fn read(body: &'a [u8]) -> Result<Self, ApiError> {
        let read = read::body::<Object<Self>>(body)?.0;
        if read.items.as_ref().is_some_and(|items| items.is_too_long) {
            return Err(ApiError::too_many("items", ITEMS_MAX));
        }
        Ok(read)
    }

    /// Its messages.
    pub(crate) fn items(&self) -> Vec<NewMessage<'_>> {
        let items = self.items.as_ref().map(|items| &*items.items).unwrap_or_default();
        items.iter().map(|item| item.0.of_push()).collect()
    }
}

fields!(PushRequest<'de>, "an object with \"items\"", {
    "items" => items [required],
});

#[cfg(test)]
mod tests {
    use super::*;

    fn item(body: &str) -> Option<(String, String, Option<String>, String)> {
        let body = PushRequest::read(body.as_bytes()).ok()?;
        let item = *body.items().first()?;
        let payload = String::from_utf8(item.payload.to_vec()).unwrap();
        let id = item.transaction_id.map(str::to_owned);
        Some((item.queue.to_owned(), item.partition.to_owned(), id, payload))
    }

    fn check(body: &str, expected: (&str, &str, Option<&str>, &str)) {
        let (queue, partition, id, payload) = expected;
        let expected = (queue.into(), partition.into(), id.map(Into::into), payload.into());
        assert_eq!(item(body), Some(expected), "{body}");
    }

    #[test]
    fn defaults_nulls_and_escapes() {
        check(r#"{"items":[{"queue":"q","payload":null}]}"#, ("q", "Default", None, "null"));
        check(
            r#"{"items":[{"payload":{ "a" :1.0e2 },"queue":"q","partition":"","transactionId":""}]}"#,
            ("q", "Default", None, r#"{ "a" :1.0e2 }"#),
        );
        check(
            "{\"x\":{},\"items\":[{\"queue\":\"a\\nb\",\"partition\":null,\"traceId\":5,\
             \"transactionId\":\"\\u00e9\",\"payload\":\"\\ud800\"}]}",
            ("a\nb", "Default", Some("é"), "\"\\ud800\""),
        );
    }

    #[test]
    fn the_last_of_equal_names_counts() {
        let body = r#"{"items":[],"items":[{"queue":"a","queue":"b","payload":1,"payload":2}]}"#;
        check(body, ("b", "Default", None, "2"));
    }

    #[test]
    fn incomplete_or_wrong_items_are_refused() {
        for body in [
            "",
            "[]",
            "{}",
            r#"{"items":null}"#,
            r#"{"items":{}}"#,
            r#"{"items":[{}]}"#,
            r#"{"items":[{"queue":"q"}]}"#,
            r#"{"items":[{"queue":"","payload":1}]}"#,
            r#"{"items":[{"queue":null,"payload":1}]}"#,
            r#"{"items":[{"queue":5,"payload":1}]}"#,
            r#"{"items":[{"queue":"\ud800","payload":1}]}"#,
            r#"{"items":[{"queue":"q","payload":NaN}]}"#,
            r#"{"items":[{"queue":"q","payload":1}]} x"#,
            "\u{feff}{\"items\":[]}",
        ] {
            assert!(PushRequest::read(body.as_bytes()).is_err(), "{body}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in proptest::collection::vec(0_u8.., 0..200)) {
            proptest::prop_assert!(PushRequest::read(&bytes).is_err());
        }
    }
}
