//! `POST /api/v1/partitions/changed`.

use queen_api::{CHANGED_LIMIT_MAX, ChangedError, ChangedPage, ChangedQuery, escaped_len};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Integer, Lenient, Text};
use queen_http_core::shared::{Entries, UNKNOWN_QUEUE, count, entries};
use queen_http_core::wire::{self, Id, TimeMicros};
use queen_http_core::{routes, time};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    changed(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// List recently changed partitions.
///
/// Returns partitions in creation order. Use `next` to request the following page. A response is limited to 8 MiB of rows, so a page
/// can have fewer than `limit` rows and still have a `next`.
///
/// `safeTime` is taken before the partitions are read. Every message up to and including that time is visible on this node, so
/// you can pass it as `since` in the next scan.
#[utoipa::path(
    post, path = "/api/v1/partitions/changed", tag = "fetch", operation_id = "Changed",
    request_body = ChangedRequest<'static>,
    responses((status = 200, body = ChangedResponse<'static>, description = "One page for each entry in the request")),
)]
async fn changed(call: &Call<'_>, body: &[u8]) -> Handled {
    let body = read::body::<Lenient<ChangedRequest<'_>>>(body)?.0;
    let entries = entries(body.entries)?;
    let queries =
        entries.into_iter().map(ChangedEntry::into_query).collect::<Result<Vec<_>, _>>()?;
    let changed = call.api()?.changed(call.tenant, queries.clone()).await?;
    let rows = changed.pages.iter().flatten().flat_map(|page| &page.partitions);
    let rows: u64 = rows.map(|row| 200 + escaped_len(&row.name)).sum();
    let names: u64 = queries.iter().map(|query| 192 + escaped_len(&query.queue)).sum();
    let bytes = 128 + names + rows;
    let room = call.room(bytes).await?;
    // `safeTime` has the same spelling as `lastWriteAt`: clients compare the two as texts.
    let response = ChangedResponse {
        safe_time: TimeMicros(changed.safe_time),
        safe_time_degraded: false,
        entries: queries
            .iter()
            .zip(&changed.pages)
            .map(|(query, result)| ChangedResult {
                queue: &query.queue,
                page: result.as_ref().ok().map(page),
                error: result.as_ref().err().map(|error| match error {
                    ChangedError::UnknownQueue => UNKNOWN_QUEUE,
                    ChangedError::BadCursor => "BAD_CURSOR",
                }),
            })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedResponse<'a> {
    safe_time: TimeMicros,
    safe_time_degraded: bool,
    entries: Vec<ChangedResult<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ChangedResult<'a> {
    queue: &'a str,
    #[serde(flatten)]
    page: Option<ChangedPartitions<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
}

fn page(page: &ChangedPage) -> ChangedPartitions<'_> {
    ChangedPartitions {
        partitions: page
            .partitions
            .iter()
            .map(|row| ChangedRow {
                name: &row.name,
                id: Id(row.uuid),
                last_offset: row.last_offset,
                log_start: row.log_start,
                last_write_at: TimeMicros(row.last_write),
            })
            .collect(),
        next: page.next.as_deref(),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ChangedPartitions<'a> {
    partitions: Vec<ChangedRow<'a>>,
    #[schema(required)]
    next: Option<&'a str>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedRow<'a> {
    name: &'a str,
    id: Id,
    last_offset: i64,
    log_start: u64,
    last_write_at: TimeMicros,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"entries\"")]
pub(crate) struct ChangedRequest<'a> {
    #[serde(borrow)]
    #[schema(value_type = Vec<ChangedEntry<'static>>)]
    entries: Option<Entries<ChangedEntry<'a>>>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an entry with \"queue\"")]
pub(crate) struct ChangedEntry<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    #[serde(borrow)]
    since: Option<Text<'a>>,
    #[serde(borrow)]
    after: Option<Text<'a>>,
    limit: Option<Integer>,
}

impl ChangedEntry<'_> {
    fn into_query(self) -> Result<ChangedQuery, ApiError> {
        let queue = self.queue.map(|queue| queue.0).filter(|queue| !queue.is_empty());
        let queue =
            queue.ok_or_else(|| ApiError::bad_request("queue is required in every entry"))?;
        let since = self.since.map(|since| {
            time::parse(&since.0)
                .ok_or_else(|| ApiError::bad_request(time::invalid("since", &since.0)))
        });
        let limit = self.limit.map_or(CHANGED_LIMIT_MAX, |limit| count(limit.0));
        Ok(ChangedQuery {
            queue: queue.into_owned(),
            since: since.transpose()?,
            after: self.after.map(|after| after.0.into_owned()),
            limit: limit.clamp(1, CHANGED_LIMIT_MAX),
        })
    }
}
