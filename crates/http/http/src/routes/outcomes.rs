//! `POST /api/v1/outcomes`: which messages a group will not complete.

use queen_api::offload::offload;
use queen_api::{OutcomeQuery, Uncompleted, escaped_len};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Lenient, List};
use queen_http_core::{routes, wire};
use queen_record::ids::{Offset, Uuid};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const ENTRIES_MAX: usize = 256;
/// An entry of the response, without its error.
const ROW_BYTES: u64 = 64;

routes! {
    outcomes(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Find messages that have failed or were cancelled.
///
/// Tells a producer that waits for a job that it will have no result. Each of up to 256 entries names a message and a consumer group.
/// Give `messageId` too, because another message can have the offset after an erasure or a restore.
///
/// - `failed`: the message has become a dead letter, or was dropped after its last retry. `error` is that of its dead letter.
/// - `cancelled`: the message was cancelled, and no consumer of the group still holds it. One may have completed it in the meantime.
/// - `null`: anything else, including a message that is completed, pending or unknown.
#[utoipa::path(
    post, path = "/api/v1/outcomes", tag = "messages", operation_id = "Outcomes",
    request_body = OutcomesRequest,
    responses((status = 200, body = OutcomesResponse, description = "One outcome for each entry, in order")),
)]
async fn outcomes(call: &Call<'_>, body: &[u8]) -> Handled {
    let OutcomesRequest { entries } = read::body::<Lenient<_>>(body)?.0;
    if entries.is_too_long {
        return Err(ApiError::bad_request(format!(
            "entries: the limit is {ENTRIES_MAX} per request"
        )));
    }
    let query = |Lenient(OutcomeEntry { queue, partition, consumer_group, offset, message_id })| {
        let invalid = || ApiError::bad_request("messageId must be a UUID".to_owned());
        let mut query = OutcomeQuery::new(queue, partition, consumer_group, Offset(offset));
        query.message_id = message_id.map(|id| Uuid::parse(&id).ok_or_else(invalid)).transpose()?;
        Ok(query)
    };
    let queries = entries.items.into_iter().map(query).collect::<Result<_, ApiError>>()?;
    let found = call.api()?.outcomes(call.tenant, queries).await?;
    let row = |found| match found {
        Some(Uncompleted::Failed(error)) => OutcomeRow { outcome: Some("failed"), error },
        Some(Uncompleted::Cancelled) => OutcomeRow { outcome: Some("cancelled"), error: None },
        _ => OutcomeRow { outcome: None, error: None },
    };
    let entries: Vec<OutcomeRow> = found.into_iter().map(row).collect();
    let size = |row: &OutcomeRow| ROW_BYTES + row.error.as_deref().map_or(0, escaped_len);
    let bytes = ROW_BYTES + entries.iter().map(size).sum::<u64>();
    let room = call.room(bytes).await?;
    offload(bytes, || wire::ok_in(room, &OutcomesResponse { entries }))
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"entries\"")]
pub(crate) struct OutcomesRequest {
    #[schema(value_type = Vec<OutcomeEntry>)]
    entries: List<Lenient<OutcomeEntry>, ENTRIES_MAX>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OutcomeEntry {
    queue: String,
    partition: String,
    consumer_group: String,
    offset: u64,
    message_id: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct OutcomesResponse {
    entries: Vec<OutcomeRow>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct OutcomeRow {
    #[schema(required)]
    outcome: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}
