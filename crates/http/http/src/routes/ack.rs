//! `POST /api/v1/ack` and `POST /api/v1/ack/batch`: both read both shapes, and respond with an array or with counts.

use queen_api::offload::offload;
use queen_api::{Ack, AckAnswer, AckDone, AckStatus, Acks, escaped_len};
use queen_http_core::ack_status::{self, Report};
use queen_http_core::budget::Room;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::read::{self, Fields, List, Object, Raw, Text};
use queen_http_core::routes;
use queen_http_core::shared::{self, ITEMS_MAX, partition_id, wide};
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::PartitionNumber;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

use crate::routes::next;
use crate::routes::schemas::{AckRequest, AckResponse};
use crate::routes::step::Prepared;

/// Bytes of an answer's element, the transactionId aside.
const ELEMENT_BYTES: usize = 130;
/// Bytes of an answer's element at most, what it repeats of the acknowledgment aside.
const ELEMENT_JSON_MAX: u64 = 400;

routes! {
    ack(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Bulk,
        aliases: &[Alias { id: "AckBatch", path: "/api/v1/ack/batch", summary: "Acknowledge a batch." }],
    }
}

/// Acknowledge messages.
///
/// Reports the result of processing. `consumerGroup` must be the group that popped the message. An ack commits a position: after
/// `completed`, or `dlq` with a `leaseId`, all earlier messages count as completed. Any other status settles no earlier message.
///
/// | `status` (case-insensitive) | effect |
/// | --- | --- |
/// | `completed` (default) | The message is done. |
/// | `failed`, `nack`, `error` | The message and all later ones are redelivered. After `retryLimit` retries it becomes a dead letter. |
/// | `retry` | The message is redelivered, and the attempt does not count as a failure. |
/// | `dlq` | The message becomes a dead letter immediately. |
///
/// - **Check `success` in every result.** A rejected ack also returns 200, with the reason in `error`.
/// - **Without `leaseId` the lease is not checked**, and the ack applies to whichever lease is current.
/// - An ack that reports no success, for example with an unknown status or with `"success": false`, is
///   [treated as failed](input.md#ack-status). A queue with the recommended preset refuses an unknown status with 400.
/// - `delayMs` sets the [retry delay](retries.md) of a `failed` or `retry` ack. With `delayKey`, it [delays the whole customer key](limits.md#delay-a-key-after-a-429).
/// - With `withBackoff`, the message waits for `delayMs` or the queue's backoff, whichever is longer.
/// - `waitingForRoom` marks a `retry` with `delayMs` whose job [waits for room](removing.md#jobs-that-wait-for-room).
/// - `unknownKind` marks a `retry` with `delayMs` whose worker has [no handler for that kind](job-kinds.md#unknown-kinds).
/// - `waitedMicros` is how long a [spare job](worker-reference.md#spare-leases) waited in its worker. Job time and shared time omit it.
/// - A dead letter keeps the first 8 KiB of the ack's `error`.
/// - In a batch, `"answer":"counts"` returns three counts and the first error instead of the list.
/// - A request with more than 131,072 acks is rejected with 413, and none is applied.
#[utoipa::path(
    post, path = "/api/v1/ack", tag = "messages", operation_id = "Ack",
    request_body = AckRequest<'static>,
    responses((status = 200, body = AckResponse, description = "The result of each ack in request order, or counts")),
)]
async fn ack(call: &Call<'_>, body: &[u8]) -> Handled {
    match prepare(call, body, None).await? {
        Prepared::Answered(response) => Ok(response),
        Prepared::Ready(acks, asked) => {
            Ok(asked.respond(call, &call.api()?.ack(acks, call.deadline()).await?))
        }
    }
}

/// Parses and checks a body. `pop_group` is the group of the pop that follows in the same request.
pub(super) async fn prepare(
    call: &Call<'_>,
    body: &[u8],
    pop_group: Option<&str>,
) -> Result<Prepared<Acks, Asked>, ApiError> {
    call.count(|stats| &stats.ack_requests, 1);
    let Request { group, items, wants_counts } = offload(body.len(), || request(body))?;
    if items.is_empty() {
        let json = if wants_counts { render_counts(&[]) } else { render(&[], &[]) };
        return Ok(Prepared::Answered(error::ok(json)));
    }
    next::check_group(pop_group, std::iter::once(&*group))?;
    check_query(call)?;
    ack_status::check(call.api()?, call.tenant, items.iter()).map_err(ApiError::bad_request)?;
    let listed = if wants_counts { &[] } else { &*items };
    let room = call.mirror_room(listed.iter().map(json_len).sum()).await?;
    let ids: Vec<String> = listed.iter().map(|item| item.transaction_id.clone()).collect();
    let mut acks = Acks::new(call.tenant, group, items);
    acks.request = Some(call.request);
    Ok(Prepared::Ready(acks, Asked { ids, wants_counts, room }))
}

/// What the response to acks needs of their request.
pub(super) struct Asked {
    /// The `transactionId` of each ack. Empty if the response has only counts.
    ids: Vec<String>,
    wants_counts: bool,
    room: Option<Room>,
}

impl Asked {
    pub(super) fn respond(self, call: &Call<'_>, answers: &[AckAnswer]) -> Answer {
        count(call, answers);
        let mut response = if self.wants_counts {
            error::ok(render_counts(answers))
        } else {
            error::ok_in(
                self.room,
                offload(answers.len() * ELEMENT_BYTES, || render(&self.ids, answers)),
            )
        };
        if answers.iter().any(|answer| answer.result.is_err()) {
            response.extensions_mut().insert(next::Rejected);
        }
        response
    }
}

/// Refuses a failure that is reported in the query string, where it would be ignored.
fn check_query(call: &Call<'_>) -> Result<(), ApiError> {
    let is_result = |name: &str| matches!(name, "status" | "success");
    if call.query.pairs().any(|(name, word)| is_result(name) && !ack_status::is_success(word)) {
        let text = "status belongs in the request body, not in the query: nothing was changed";
        return Err(ApiError::bad_request(text));
    }
    Ok(())
}

/// Counts acknowledgments by what they came to.
pub(super) fn count(call: &Call<'_>, answers: &[AckAnswer]) {
    let failed = answers.iter().filter(|answer| answer.result.is_err()).count();
    let is_letter =
        |answer: &&AckAnswer| answer.result.as_ref().is_ok_and(|done| done.dead_lettered);
    let letters = answers.iter().filter(is_letter).count();
    call.count(|stats| &stats.ack_messages, answers.len());
    if failed + letters > 0 {
        call.count(|stats| &stats.ack_failed, failed);
        call.count(|stats| &stats.dead_lettered, letters);
    }
}

/// Bytes of an acknowledgment's element of the answer at most: what is wrong may name the id and the lease.
fn json_len(item: &Ack) -> u64 {
    let lease = item.lease.as_ref().map_or(0, escaped_len);
    ELEMENT_JSON_MAX + 2 * escaped_len(&item.transaction_id) + lease
}

/// A parsed body.
pub(crate) struct Request {
    pub(crate) group: String,
    pub(crate) items: Vec<Ack>,
    wants_counts: bool,
}

/// Parses a body.
pub(crate) fn request(body: &[u8]) -> Result<Request, ApiError> {
    let mut body = read::body::<Object<Body<'_>>>(body)?.0;
    let wants_counts = body.answer.is_some_and(|answer| answer.0 == r#""counts""#);
    if body.answer.is_some() && !wants_counts {
        warn(r#"ignored answer: the only value is "counts""#);
    }
    let group = body.single.group.take();
    let items = body.items()?;
    // A client may copy the group from each popped message instead of naming it once.
    let named = group.iter().chain(items.iter().filter_map(|item| item.group.as_ref()));
    items.iter().try_for_each(Acknowledgment::check_delay).map_err(ApiError::bad_request)?;
    let mut named = named.map(|group| &*group.0).filter(|group| !group.is_empty());
    let group = shared::group(named.next());
    if named.any(|other| other != group) {
        warn(format!(
            "all acks in a batch must have the same consumerGroup: using {}",
            quoted(&group)
        ));
    }
    Ok(Request {
        group,
        items: items.into_iter().map(Acknowledgment::into_item).collect(),
        wants_counts,
    })
}

/// A `delayMs`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay(u32);

impl<'de> serde::Deserialize<'de> for Delay {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Computed delays often have a fraction.
        let millis = Raw::deserialize(deserializer)?.0.parse::<f64>().ok();
        let delay = millis.and_then(|millis| shared::rounded(millis).map(Self));
        delay.ok_or_else(|| {
            Error::custom(format_args!("delayMs must be a number from 0 to {}", u32::MAX))
        })
    }
}

fn render_counts(answers: &[AckAnswer]) -> Json {
    let mut errors = answers.iter().filter_map(|answer| answer.result.as_ref().err());
    let failed = errors.clone().count();
    let mut json = Json::new();
    json.raw("{").field("count").u64(wide(answers.len()));
    json.field("success").u64(wide(answers.len() - failed)).field("failed").u64(wide(failed));
    json.field("error").option(errors.next().map(String::as_str), Json::string).raw("}");
    json
}

fn render(ids: &[String], answers: &[AckAnswer]) -> Json {
    let names: usize = ids.iter().map(String::len).sum();
    let mut json = Json::with_capacity(ids.len() * ELEMENT_BYTES + names + 2);
    json.raw("[");
    for (index, (id, answer)) in ids.iter().zip(answers).enumerate() {
        let (done, failure) = match &answer.result {
            Ok(done) => (*done, None),
            Err(text) => (AckDone::default(), Some(&**text)),
        };
        json.next().raw(r#"{"index":"#).u64(wide(index));
        json.raw(r#","transactionId":"#).string(id).raw(r#","success":"#).bool(failure.is_none());
        json.raw(r#","error":"#).option(failure, Json::string);
        json.raw(r#","leaseReleased":"#).bool(done.lease_released);
        json.raw(r#","dlq":"#).bool(done.dead_lettered);
        json.raw(r#","noop":"#).bool(done.noop).raw("}");
    }
    json.raw("]");
    json
}

#[derive(Debug, Default)]
struct Body<'a> {
    /// A list, also an empty one, makes a body without a single acknowledgment complete.
    list: Option<List<Object<Acknowledgment<'a>>, ITEMS_MAX>>,
    single: Acknowledgment<'a>,
    answer: Option<Raw<'a>>,
}

impl<'de> Fields<'de> for Body<'de> {
    const NAME: &'static str = "an acknowledgment or an object with \"acknowledgments\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "acknowledgments" => self.list = map.next_value()?,
            "answer" => self.answer = map.next_value()?,
            _ => self.single.field(name, map)?,
        }
        Ok(())
    }
}

impl<'a> Body<'a> {
    fn items(self) -> Result<Vec<Acknowledgment<'a>>, ApiError> {
        match self.list {
            Some(list) if list.is_too_long => Err(ApiError::too_many("acknowledgments", ITEMS_MAX)),
            Some(list) if !list.items.is_empty() || self.single.transaction_id.is_none() => {
                let Acknowledgment {
                    transaction_id,
                    partition_id,
                    lease,
                    report,
                    error,
                    delay,
                    delays_key,
                    waits_for_room,
                    backs_off,
                    waited_us,
                    ..
                } = &self.single;
                if transaction_id.is_some()
                    || partition_id.is_some()
                    || lease.is_some()
                    || error.is_some()
                {
                    warn(
                        "ignored top-level transactionId, partitionId, leaseId or error: set them on each item of acknowledgments",
                    );
                }
                let with_defaults = |Object(item): Object<Acknowledgment<'a>>| Acknowledgment {
                    report: item.report.or_batch(report),
                    delay: item.delay.or(*delay),
                    delays_key: item.delays_key.or(*delays_key),
                    waits_for_room: item.waits_for_room.or(*waits_for_room),
                    backs_off: item.backs_off.or(*backs_off),
                    waited_us: item.waited_us.or(*waited_us),
                    ..item
                };
                Ok(list.items.into_iter().map(with_defaults).collect())
            }
            _ if self.single.transaction_id.is_some() => Ok(vec![self.single]),
            _ => Err(ApiError::bad_body("transactionId or acknowledgments is required")),
        }
    }
}

// An acknowledgment as a request gives it.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct Acknowledgment<'a> {
    #[serde(rename = "transactionId")]
    #[schema(value_type = String)]
    pub(super) transaction_id: Option<Text<'a>>,
    #[serde(rename = "partitionId")]
    #[schema(value_type = PartitionNumber)]
    pub(super) partition_id: Option<Raw<'a>>,
    #[serde(rename = "leaseId")]
    pub(super) lease: Option<Text<'a>>,
    #[serde(rename = "status")]
    #[schema(value_type = Option<String>)]
    pub(super) report: Report,
    pub(super) error: Option<Raw<'a>>,
    #[serde(rename = "consumerGroup")]
    pub(super) group: Option<Text<'a>>,
    #[serde(rename = "delayMs")]
    #[schema(value_type = Option<f64>)]
    pub(super) delay: Option<Delay>,
    #[serde(rename = "delayKey")]
    pub(super) delays_key: Option<bool>,
    #[serde(rename = "waitingForRoom")]
    pub(super) waits_for_room: Option<bool>,
    #[serde(rename = "unknownKind")]
    pub(super) unknown_kind: Option<Text<'a>>,
    #[serde(rename = "withBackoff")]
    pub(super) backs_off: Option<bool>,
    #[serde(rename = "waitedMicros")]
    pub(super) waited_us: Option<u32>,
}

impl<'de> Fields<'de> for Acknowledgment<'de> {
    const NAME: &'static str = "an acknowledgment";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "transactionId" => self.transaction_id = map.next_value()?,
            "partitionId" => self.partition_id = map.next_value()?,
            "leaseId" => self.lease = map.next_value()?,
            "consumerGroup" => self.group = map.next_value()?,
            "delayMs" => self.delay = map.next_value()?,
            "delayKey" => self.delays_key = map.next_value()?,
            "waitingForRoom" => self.waits_for_room = map.next_value()?,
            "unknownKind" => self.unknown_kind = map.next_value()?,
            "withBackoff" => self.backs_off = map.next_value()?,
            "waitedMicros" => self.waited_us = map.next_value()?,
            "error" => {
                self.error = map.next_value()?;
                self.report.note_error(self.error);
            }
            _ if Report::reads(name) => self.report.field(name, map)?,
            _ => read::unknown(name, &["leaseId", "consumerGroup", "delayMs", "delayKey"], map)?,
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        if self.transaction_id.is_some() { Ok(()) } else { Err(E::missing_field("transactionId")) }
    }
}

impl Acknowledgment<'_> {
    pub(super) fn check_delay(&self) -> Result<(), &'static str> {
        if self.delays_key == Some(true) && self.delay.is_none() {
            return Err("delayKey needs delayMs");
        }
        if self.backs_off == Some(true) && self.delay.is_none() {
            return Err("withBackoff needs delayMs");
        }
        let is_delayed_retry = || self.delay.is_some() && self.report.status() == AckStatus::Retry;
        if self.waits_for_room == Some(true) && !is_delayed_retry() {
            return Err("waitingForRoom needs the status retry and delayMs");
        }
        let is_plain_wait = || {
            is_delayed_retry()
                && self.delay.is_some_and(|delay| delay.0 > 0)
                && ![self.delays_key, self.waits_for_room].contains(&Some(true))
        };
        if self.unknown_kind.is_some() && !is_plain_wait() {
            return Err(
                "unknownKind needs the status retry and delayMs above 0, without delayKey or waitingForRoom",
            );
        }
        Ok(())
    }

    pub(super) fn into_item(self) -> Ack {
        let owned = |text: Text<'_>| text.0.into_owned();
        let (error, status) = (self.error.and_then(|raw| reason(raw.0)), self.report.status());
        if self.delay.is_some() && !matches!(status, AckStatus::Failed | AckStatus::Retry) {
            warn("delayMs has no effect unless status is failed or retry");
        }
        let transaction_id = self.transaction_id.map(owned).unwrap_or_default();
        let partition_id = self.partition_id.and_then(|raw| partition_id(raw.0));
        let lease = self.lease.map(owned).filter(|lease| !lease.is_empty());
        let mut ack = Ack::new(transaction_id, None, lease, status)
            .with_partition(partition_id)
            .with_error(error)
            .with_delay_ms(self.delay.map(|delay| delay.0));
        ack.delays_key = self.delays_key == Some(true);
        ack.waits_for_room = self.waits_for_room == Some(true);
        if let Some(Text(kind)) = self.unknown_kind {
            ack.lacks_handler = true;
            ack.error = Some(match &*kind {
                "" => "no handler for jobs without a kind".to_owned(),
                kind => {
                    format!("no handler for the kind {}", quoted(kind))
                }
            });
        }
        ack.backs_off = self.backs_off == Some(true);
        ack.waited_us = self.waited_us.unwrap_or(0);
        ack.unknown_status = self.report.unknown_word().map(str::to_owned);
        ack
    }
}

/// A reason is a text; any other value is kept as its JSON, since it is shown to a person only. An empty one says nothing.
fn reason(raw: &str) -> Option<String> {
    match serde_json::from_str::<Option<Text<'_>>>(raw) {
        Ok(text) => text.map(|text| text.0.into_owned()).filter(|text| !text.is_empty()),
        Err(_) => Some(raw.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::PartitionId;

    use super::*;

    #[test]
    fn a_partition_id_is_digits() {
        for (raw, expected) in [
            (r#""4""#, Some(4)),
            ("4", Some(4)),
            (r#""04""#, Some(4)),
            (r#""""#, None),
            (r#""-4""#, None),
            (r#""+4""#, None),
            ("4.0", None),
            (r#""18446744073709551616""#, None),
            (r#"{"a":1}"#, None),
        ] {
            assert_eq!(
                partition_id(raw),
                expected.map(PartitionId).map(queen_api::PartitionRef::Number),
                "{raw}"
            );
        }
    }

    #[test]
    fn an_item_inherits_what_its_batch_reports() {
        use AckStatus::{Completed, DeadLetter, Failed, Retry};
        let items = r#"[{"transactionId":"a"},{"transactionId":"b","error":"x"},{"transactionId":"c","status":"ok"}]"#;
        for (batch, expected) in [
            (r#""status":null"#, [Completed, Failed, Completed]),
            (r#""status":"completed""#, [Completed, Failed, Completed]),
            (r#""status":"Retry""#, [Retry, Retry, Completed]),
            (r#""status":"dlq","success":false"#, [DeadLetter, DeadLetter, Completed]),
            (r#""success":false"#, [Failed, Failed, Completed]),
            (r#""error":"x""#, [Failed, Failed, Completed]),
        ] {
            let body = format!(r#"{{{batch},"acknowledgments":{items}}}"#);
            let read = request(body.as_bytes()).unwrap().items;
            assert_eq!(read.iter().map(|ack| ack.status).collect::<Vec<_>>(), expected, "{batch}");
        }
    }

    #[test]
    fn a_reason_that_is_no_text_is_kept_as_json() {
        assert_eq!(reason(r#""a\"b""#).as_deref(), Some("a\"b"));
        assert_eq!(reason(r#"{"a":1}"#).as_deref(), Some(r#"{"a":1}"#));
        assert_eq!(reason("null"), None);
        assert_eq!(reason(r#""""#), None);
    }
}
