//! `POST /api/v1/fetch` and `POST /api/v1/fetch/offsets`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use hyper::header::USER_AGENT;
use queen_api::offload::offload;
use queen_api::{
    FETCH_ENTRY_BYTES_MAX, FETCH_WAIT_MAX, FetchEntry, FetchError, FetchRequest, FetchedMessages,
    OffsetFound, OffsetQuery, escaped_len,
};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::read::{self, Integer, Lenient, Name, Raw, Text};
use queen_http_core::shared::{Entries, Place, UNKNOWN_QUEUE, entries, message_json_len, wide};
use queen_http_core::wire::{self, Payload, TimeMicros};
use queen_http_core::{routes, time};
use queen_record::ids::{Micros, Tenant};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Payload bytes of an entry that names no bound.
const ENTRY_BYTES_DEFAULT: i64 = 1024 * 1024;

routes! {
    fetch(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyPoll,
    }
    offsets(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Fetch messages by offset.
///
/// Reads messages without taking a lease or moving a cursor. With `maxWaitMs` (up to 30000), the request waits until `minBytes` are
/// available. At offset 0, a partition that has never been written to returns no records. A partition that has been fetched is
/// never [removed as idle](retention-reference.md#partition-cleanup), so its offsets do not start again.
///
/// | error in a result | cause |
/// | --- | --- |
/// | `UNKNOWN_TOPIC_OR_PARTITION` | The queue does not exist. |
/// | `OFFSET_OUT_OF_RANGE` | The offset is outside the partition's range. |
/// | `CORRUPT_MESSAGE` | The record at this offset is damaged. A fetch from an earlier offset returns the records before it. |
#[utoipa::path(
    post, path = "/api/v1/fetch", tag = "fetch", operation_id = "Fetch",
    request_body = FetchBody<'static>,
    responses((status = 200, body = FetchResponse<'static>, description = "One result for each entry in the request")),
)]
async fn fetch(call: &Call<'_>, body: &[u8]) -> Handled {
    let mut request = request(call.tenant, body)?;
    if !call.may_wait {
        request.wait = Duration::ZERO;
    }
    let _slot = if request.wait.is_zero() { call.guard.heavy_read().await? } else { None };
    let names = request.entries.iter();
    let names: Vec<(String, String)> =
        names.map(|entry| (entry.queue.clone(), entry.partition.clone())).collect();
    // The dashboard asks for one message, and `queen tail` only watches.
    let is_reader = request.entries.iter().any(|entry| entry.bytes_max > 1)
        && call.headers.get(USER_AGENT).is_none_or(|it| !it.as_bytes().starts_with(b"queen/"));
    request.keeps_offsets = is_reader;
    let fetched = call.api()?.fetch(request).await?;
    let read = names.iter().zip(&fetched).filter(|(_, it)| is_reader && it.error.is_none());
    let queues: BTreeSet<_> = read.map(|((queue, _), _)| queue).collect();
    for queue in queues {
        call.options.stats.fetches.note(call.tenant, queue);
    }
    let bytes = json_len(&names, &fetched);
    let room = call.room(bytes).await?;
    offload(bytes, || wire::ok_in(room, &render(&names, &fetched)))
}

/// Bytes of the answer at most.
fn json_len(names: &[(String, String)], fetched: &[FetchedMessages]) -> u64 {
    let name =
        |(queue, partition): &(String, String)| 256 + escaped_len(queue) + escaped_len(partition);
    let entry = |entry: &FetchedMessages| {
        let texts: u64 = entry.messages.iter().map(message_json_len).sum();
        wide(entry.messages.len()) * 128 + texts
    };
    64 + names.iter().map(name).sum::<u64>() + fetched.iter().map(entry).sum::<u64>()
}

/// What a body asks for.
pub(crate) fn request(tenant: Tenant, body: &[u8]) -> Result<FetchRequest, ApiError> {
    let body = read::body::<Lenient<FetchBody<'_>>>(body)?.0;
    let wait = body.wait_ms.map_or(0, |wait| u64::try_from(wait.0).unwrap_or(0));
    let bytes_max = body.bytes_max.map_or(u64::MAX, |bytes| positive(bytes.0));
    let bytes_min = body.bytes_min.map_or(1, |bytes| u64::try_from(bytes.0).unwrap_or(0));
    let entries = entries(body.entries)?;
    let entries =
        entries.into_iter().map(FetchPartition::into_entry).collect::<Result<Vec<_>, _>>()?;
    Ok(FetchRequest {
        tenant,
        entries,
        bytes_max,
        wait: Duration::from_millis(wait).min(FETCH_WAIT_MAX),
        bytes_min,
        keeps_offsets: false,
    })
}

fn render<'a>(names: &'a [(String, String)], fetched: &'a [FetchedMessages]) -> FetchResponse<'a> {
    FetchResponse {
        entries: names
            .iter()
            .zip(fetched)
            .map(|((queue, partition), entry)| FetchResult {
                queue,
                partition,
                records: entry
                    .messages
                    .iter()
                    .map(|message| FetchRecord {
                        offset: message.offset.0,
                        transaction_id: String::from_utf8_lossy(&message.transaction_id),
                        payload: Payload(&message.data),
                        headers: ShownHeaders::of(&message.headers),
                        ts: TimeMicros(message.created),
                    })
                    .collect(),
                high_watermark: entry.bounds.high_watermark,
                log_start_offset: entry.bounds.log_start,
                error: entry.error.map(|error| match error {
                    FetchError::UnknownQueue => UNKNOWN_QUEUE,
                    FetchError::OffsetOutOfRange => "OFFSET_OUT_OF_RANGE",
                    FetchError::Damaged => "CORRUPT_MESSAGE",
                }),
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct FetchResponse<'a> {
    entries: Vec<FetchResult<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FetchResult<'a> {
    queue: &'a str,
    partition: &'a str,
    records: Vec<FetchRecord<'a>>,
    high_watermark: u64,
    log_start_offset: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FetchRecord<'a> {
    offset: u64,
    transaction_id: Cow<'a, str>,
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
    ts: TimeMicros,
}

fn positive(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0).max(1)
}

/// The times that stand for the keywords. No number or date yields them.
const EARLIEST: Micros = Micros(i64::MIN + 1);
const LATEST: Micros = Micros(i64::MAX - 1);

/// Find the first offset at or after a time.
#[utoipa::path(
    post, path = "/api/v1/fetch/offsets", tag = "fetch", operation_id = "Offsets",
    request_body = OffsetsRequest<'static>,
    responses((status = 200, body = OffsetsResponse<'static>, description = "One result for each entry in the request")),
)]
async fn offsets(call: &Call<'_>, body: &[u8]) -> Handled {
    let body = read::body::<Lenient<OffsetsRequest<'_>>>(body)?.0;
    let entries = entries(body.entries)?;
    let queries =
        entries.into_iter().map(OffsetLookup::into_query).collect::<Result<Vec<_>, _>>()?;
    let found = call.api()?.offsets(call.tenant, queries.clone()).await?;
    wire::ok(&OffsetsResponse {
        entries: queries.iter().zip(&found).map(|(query, found)| offset(query, found)).collect(),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct OffsetsResponse<'a> {
    entries: Vec<OffsetResult<'a>>,
}

fn offset<'a>(query: &'a OffsetQuery, answer: &OffsetFound) -> OffsetResult<'a> {
    let is_end = [EARLIEST, LATEST].contains(&query.at) && !answer.unknown;
    let end = is_end.then_some(answer.bounds.high_watermark);
    OffsetResult {
        queue: &query.queue,
        partition: &query.partition,
        offset: answer.found.map(|(offset, _)| offset).or(end),
        ts: answer.found.map(|(_, created)| created).map(TimeMicros),
        high_watermark: answer.bounds.high_watermark,
        log_start_offset: answer.bounds.log_start,
        error: answer.unknown.then_some(UNKNOWN_QUEUE),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OffsetResult<'a> {
    queue: &'a str,
    partition: &'a str,
    #[schema(required)]
    offset: Option<u64>,
    #[schema(required)]
    ts: Option<TimeMicros>,
    high_watermark: u64,
    log_start_offset: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"entries\"")]
pub(crate) struct FetchBody<'a> {
    #[serde(borrow)]
    #[schema(value_type = Vec<FetchPartition<'static>>)]
    entries: Option<Entries<FetchPartition<'a>>>,
    #[serde(rename = "maxBytes")]
    bytes_max: Option<Integer>,
    #[serde(rename = "maxWaitMs")]
    wait_ms: Option<Integer>,
    #[serde(rename = "minBytes")]
    bytes_min: Option<Integer>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an entry with \"queue\"")]
pub(crate) struct FetchPartition<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    #[serde(borrow)]
    partition: Option<Name<'a>>,
    offset: Option<Integer>,
    #[serde(rename = "maxBytes")]
    bytes_max: Option<Integer>,
}

impl FetchPartition<'_> {
    fn into_entry(self) -> Result<FetchEntry, ApiError> {
        let (queue, partition) = Place { queue: self.queue, partition: self.partition }.names()?;
        let offset = u64::try_from(self.offset.map_or(0, |offset| offset.0));
        let offset =
            offset.map_err(|_| ApiError::bare_bad_request("offset must be non-negative"))?;
        let bytes = positive(self.bytes_max.map_or(ENTRY_BYTES_DEFAULT, |bytes| bytes.0));
        let bytes_max = bytes.min(FETCH_ENTRY_BYTES_MAX);
        Ok(FetchEntry { queue, partition, offset, bytes_max })
    }
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an entry with \"queue\" and \"timestamp\"")]
pub(crate) struct OffsetLookup<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    #[serde(borrow)]
    partition: Option<Name<'a>>,
    #[serde(rename = "timestamp", borrow)]
    #[schema(value_type = Name<'static>)]
    at: Option<Raw<'a>>,
}

impl OffsetLookup<'_> {
    fn into_query(self) -> Result<OffsetQuery, ApiError> {
        let (queue, partition) = Place { queue: self.queue, partition: self.partition }.names()?;
        let at = self.at.ok_or_else(|| ApiError::bad_request("timestamp is required"))?;
        let at = timestamp(at.0).ok_or_else(|| {
            ApiError::bad_request(format!(
                "invalid timestamp {}: use milliseconds since 1970 or an RFC 3339 time",
                queen_http_core::warning::quoted(at.0.trim_matches('"'))
            ))
        })?;
        Ok(OffsetQuery { queue, partition, at })
    }
}

/// Milliseconds since the epoch, or a time in any accepted form.
fn timestamp(raw: &str) -> Option<Micros> {
    if let Some(millis) = read::integer(raw) {
        if millis < 0 || (1_000_000_000..10_000_000_000).contains(&millis) {
            queen_http_core::warning::warn(
                "an integer timestamp is read as milliseconds since 1970; earliest and latest are strings",
            );
        }
        Some(Micros(0).plus_millis(millis))
    } else {
        let text = serde_json::from_str::<Text<'_>>(raw).ok()?.0;
        match queen_http_core::options::SubscribeDefault::known(&text) {
            Some(queen_http_core::options::SubscribeDefault::All) => Some(EARLIEST),
            Some(queen_http_core::options::SubscribeDefault::New) => Some(LATEST),
            None => time::parse(&text),
        }
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"entries\"")]
pub(crate) struct OffsetsRequest<'a> {
    #[serde(borrow)]
    #[schema(value_type = Vec<OffsetLookup<'static>>)]
    entries: Option<Entries<OffsetLookup<'a>>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_milliseconds_or_times() {
        assert_eq!(timestamp("1500"), Some(Micros(1_500_000)));
        assert_eq!(timestamp("-1"), Some(Micros(-1000)));
        assert_eq!(timestamp("99999999999999999999"), Some(Micros(i64::MAX)));
        assert_eq!(timestamp(r#""1970-01-01T00:00:01.5Z""#), Some(Micros(1_500_000)));
        for other in ["1.5", "true", "{}", r#""soon""#, r#""1500""#] {
            assert_eq!(timestamp(other), None, "{other}");
        }
    }
}
