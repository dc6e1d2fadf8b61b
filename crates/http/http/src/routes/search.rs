//! `GET /api/v1/messages/search`.

use std::borrow::Cow;

use queen_api::{SearchCursor, SearchQuery, SearchRequest};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::count;
use queen_http_core::wire::{ErrorResponse, Id, Payload, TimeMillis};
use queen_http_core::{routes, warning};
use queen_record::ids::PartitionId;
use serde::Serialize;
use utoipa::ToSchema;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1000;

routes! {
    search().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Search messages by transaction ID or payload text.
///
/// A search scans the retained messages: queues by name, partitions by age, and each partition from its oldest message. One
/// request scans at most 32 MiB, 65,536 messages or 4,096 partitions, so it can return no matches although more follow. Repeat the
/// request with `cursor` until `nextCursor` is null. The sum of `scanned` divided by `total`, which only the first response has,
/// is the progress. `unreadablePartitions` counts partitions that were cut short by a damaged log.
#[utoipa::path(
    get, path = "/api/v1/messages/search", tag = "messages", operation_id = "Search",
    params(
        ("transactionId" = Option<String>, Query, description = "Exact transaction ID. This or `text` is required"),
        ("text" = Option<String>, Query, description = "Text that the payload contains, in any case"),
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ScopeParameters,
        ("from" = Option<String>, Query, description = "Start of the time range, inclusive"),
        ("to" = Option<String>, Query, description = "End of the time range, exclusive"),
        ("limit" = Option<i64>, Query, description = "Maximum number of matches in this response, 1 to 1000. Default: 50"),
        ("cursor" = Option<String>, Query, description = "`nextCursor` of the previous response"),
    ),
    responses(
        (status = 200, body = SearchResponse<'static>, description = "The matches of one step"),
        (status = 400, body = ErrorResponse, description = "Nothing to search for, or an invalid time or cursor"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn search(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let limit = call.query.integer("limit")?.map_or(LIMIT_DEFAULT, count);
    let query = SearchQuery {
        tenant: call.tenant,
        queue: owned("queue")?,
        partition: None,
        transaction_id: owned("transactionId")?,
        text: owned("text")?,
        from: call.query.time("from")?,
        to: call.query.time("to")?,
        limit: warning::clamp("limit", limit, 1, LIMIT_MAX),
        cursor: owned("cursor")?.as_deref().map(parse_cursor).transpose()?,
    };
    if query.transaction_id.is_none() && query.text.is_none() {
        return Err(ApiError::bad_request("nothing to search for: give transactionId or text"));
    }
    let scope = ScopeFields::of_query(call)?.resolve(
        call,
        (query.queue.as_deref(), None),
        Purpose::Read,
    )?;
    let page = call.api()?.search_messages(SearchRequest::new(query, scope)).await?;
    let page = page.ok_or_else(|| ApiError::not_found("Queue not found"))?;
    let messages = page.matches.iter().map(|found| FoundMessage {
        queue: &found.queue,
        partition: &found.partition,
        partition_id: Id(found.partition_uuid),
        offset: found.message.offset.0,
        transaction_id: String::from_utf8_lossy(&found.message.transaction_id),
        created_at: TimeMillis(found.message.created),
        data: Payload(&found.message.data),
        headers: ShownHeaders::of(&found.message.headers),
    });
    let cursor =
        |next: &SearchCursor| format!("{}.{}.{}", next.partition.0, next.offset, next.queue);
    call.respond(&SearchResponse {
        messages: messages.collect(),
        scanned: page.scanned,
        total: page.total,
        unreadable_partitions: page.unreadable_partitions,
        next_cursor: page.next.as_ref().map(cursor),
    })
    .await
}

fn parse_cursor(text: &str) -> Result<SearchCursor, ApiError> {
    let parse = || {
        let (partition, rest) = text.split_once('.')?;
        let (offset, queue) = rest.split_once('.')?;
        let (partition, offset) = (PartitionId(partition.parse().ok()?), offset.parse().ok()?);
        Some(SearchCursor { queue: queue.to_owned(), partition, offset })
    };
    parse().ok_or_else(|| {
        let text = warning::quoted(text);
        ApiError::bad_request(format!("invalid cursor {text}: use the previous nextCursor"))
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SearchResponse<'a> {
    messages: Vec<FoundMessage<'a>>,
    scanned: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<u64>,
    unreadable_partitions: u64,
    #[schema(required)]
    next_cursor: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FoundMessage<'a> {
    queue: &'a str,
    partition: &'a str,
    partition_id: Id,
    offset: u64,
    transaction_id: Cow<'a, str>,
    created_at: TimeMillis,
    data: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
}
