//! `POST /api/v1/consumer-groups/positions`: where a group reads next.

use queen_api::offload::offload;
use queen_api::{Position, escaped_len};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Lenient, List, Raw, Text};
use queen_http_core::shared::{Place, wide};
use queen_http_core::{routes, wire};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Entries of one call at most.
const ENTRIES_MAX: usize = 65_536;

routes! {
    positions(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Get the next offsets of a group.
///
/// A response is limited to 65,536 positions and 16 MiB. If it would be larger, the request is rejected: ask for fewer `entries`.
#[utoipa::path(
    post, path = "/api/v1/consumer-groups/positions", tag = "consumer groups", operation_id = "Positions",
    request_body = PositionsRequest<'static>,
    responses((status = 200, body = PositionsResponse<'static>, description = "One position for each entry in the request, or all positions if `entries` is omitted")),
)]
async fn positions(call: &Call<'_>, body: &[u8]) -> Handled {
    let body = if read::is_empty(body) {
        PositionsRequest::default()
    } else {
        read::body::<Lenient<_>>(body)?.0
    };
    let group = body.group.map(|group| group.0).filter(|group| !group.is_empty());
    let group =
        group.ok_or_else(|| ApiError::bad_request("consumerGroup is required"))?.into_owned();
    let entries = body.entries.map(|raw| entries(raw.0)).transpose()?;
    let found = call.api()?.positions(call.tenant, group.clone(), entries).await?;
    let bytes = found.iter().map(json_len).sum::<u64>() + escaped_len(&group) + 64;
    let room = call.room(bytes).await?;
    offload(bytes, || wire::ok_in(room, &render(&group, &found)))
}

/// Bytes of a position in the answer at most.
fn json_len(position: &Position) -> u64 {
    let note = position.next.as_ref().map_or(0, |(_, note)| escaped_len(note));
    wide(80) + escaped_len(&position.queue) + escaped_len(&position.partition) + note
}

fn render<'a>(group: &'a str, positions: &'a [Position]) -> PositionsResponse<'a> {
    PositionsResponse {
        consumer_group: group,
        entries: positions
            .iter()
            .map(|position| PositionRow {
                queue: &position.queue,
                partition: &position.partition,
                offset: position.next.as_ref().map(|(offset, _)| *offset),
                metadata: position.next.as_ref().map(|(_, metadata)| &**metadata),
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PositionsResponse<'a> {
    consumer_group: &'a str,
    entries: Vec<PositionRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PositionRow<'a> {
    queue: &'a str,
    partition: &'a str,
    #[schema(required)]
    offset: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a str>,
}

/// Queue and partition of each entry.
fn entries(raw: &str) -> Result<Vec<(String, String)>, ApiError> {
    let bad = |what: String| ApiError::bad_request(format!("entries: {what}"));
    let list: List<Lenient<Place<'_>>, ENTRIES_MAX> =
        serde_json::from_str(raw).map_err(|error| bad(error.to_string()))?;
    if list.is_too_long {
        return Err(bad(format!("the limit is {ENTRIES_MAX} per request")));
    }
    list.items.into_iter().map(|place| place.0.names()).collect()
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"consumerGroup\"")]
pub(crate) struct PositionsRequest<'a> {
    #[serde(rename = "consumerGroup", borrow)]
    #[schema(value_type = String)]
    group: Option<Text<'a>>,
    #[serde(borrow)]
    #[schema(value_type = Option<Vec<Place<'static>>>)]
    entries: Option<Raw<'a>>,
}
