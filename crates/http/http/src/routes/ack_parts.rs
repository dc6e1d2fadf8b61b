//! `POST /api/v1/ack/parts`: the acks and pops of several queues in one request.

use std::sync::LazyLock;

use futures_util::future::join_all;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::query::Query;
use queen_http_core::read::{self, List, Object, Text};
use queen_http_core::receipt::{self, Receipt};
use queen_http_core::route::Route;
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{fields, routes};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::next::{self, AckedAndPopped, NextPop};
use super::pop::Consumer;
use super::schemas::AckRequest;
use super::step::{Part, Step};
use super::{ack, parts, pop_keys};
use crate::{parameters, router};

const PARTS_MAX: usize = 64;

/// The route whose parameters a part's query has.
static ACK_AND_POP: LazyLock<Option<&Route>> = LazyLock::new(|| router::route_named("AckAndPop"));

#[derive(Default, ToSchema)]
pub(crate) struct AckParts<'a> {
    #[schema(value_type = Vec<AckPart<'static>>, required, max_items = 64)]
    parts: Option<List<Object<AckPart<'a>>, PARTS_MAX>>,
}

fields!(AckParts<'de>, "an object with \"parts\"", {
    "parts" => parts [required],
});

#[derive(Default, ToSchema)]
#[schema(rename_all = "camelCase")]
pub(crate) struct AckPart<'a> {
    /// The queue to pop from.
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    /// The query string of an ack that pops. Without it, the part pops nothing.
    query: Option<Text<'a>>,
    /// As the header `Queen-Pop-Key`.
    pop_key: Option<Text<'a>>,
    /// As the header `Queen-Spare-Leases`.
    spare_leases: Option<bool>,
    /// As the header `Queen-Ack-May-Wait`.
    may_wait: Option<bool>,
    /// Replaces the header `x-queen-consumer`.
    consumer: Option<Text<'a>>,
    #[schema(value_type = AckRequest<'static>)]
    body: Option<&'a RawValue>,
}

fields!(AckPart<'de>, "an object with \"queue\" and \"body\"", {
    "queue" => queue [required],
    "query" => query,
    "popKey" => pop_key,
    "spareLeases" => spare_leases,
    "mayWait" => may_wait,
    "consumer" => consumer,
    "body" => body [required],
});

/// What the part would have received in a request of its own.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct AckPartOutcome {
    status: u16,
    body: AckPartBody,
}

#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum AckPartBody {
    Done(Box<AckedAndPopped>),
    Refused(ErrorResponse),
}

routes! {
    ack_parts(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Bulk,
        leases: true,
    }
}

/// Acknowledge and pop in several queues.
///
/// Takes up to 64 parts, each of which is a request to `/api/v1/ack/pop/{queue}`. They normally share one entry and one round of disk
/// syncs. The response has an element for each part, with the `status` and the `body` that it would have received alone.
///
/// - Each part needs its own grant, and a refused part does not affect the others. **Check `status` in each element.**
/// - No part waits for messages, or for room in the node's budget for responses.
/// - The parts share the 8 MiB of one pop's response. Each can still receive one message of any size.
/// - The headers `x-queen-unordered` and `Queen-Separate-Jobs` apply to all parts.
/// - If the whole request gets 503 or no response, any part may have taken effect. Then
///   [release the pop key](worker-reference.md#lost-responses) of each, and repeat the acks without a `query`.
#[utoipa::path(
    post, path = "/api/v1/ack/parts", tag = "messages", operation_id = "AckParts",
    request_body = AckParts<'static>,
    responses(
        (status = 200, body = Vec<AckPartOutcome>, description = "The outcome of each part, in the order of the request"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
    ),
)]
async fn ack_parts(call: &Call<'_>, body: &[u8]) -> Handled {
    let request =
        queen_api::offload::offload(body.len(), || read::body::<Object<AckParts<'_>>>(body));
    let Some(List { items, is_too_long: false }) = request?.0.parts else {
        return Err(ApiError::too_many("parts", PARTS_MAX));
    };
    if call.headers.contains_key(&pop_keys::POP_KEY) {
        return Err(ApiError::bad_request("give each part a popKey of its own"));
    }
    let pops = items.iter().filter(|Object(part)| part.query.is_some()).count();
    let calls: Vec<_> = (items.iter().enumerate())
        .map(|(index, Object(part))| Call {
            waits_for_room: false,
            query: part
                .query
                .as_ref()
                .map_or_else(|| call.query.clone(), |it| Query::new(Some(&it.0))),
            ..call.part(index)
        })
        .collect();
    let mut step = Step::default();
    for (Object(part), call) in items.iter().zip(&calls) {
        if let Err(error) = part.add_to(&mut step, call, pops).await {
            step.add_refused(error);
        }
    }
    let started = step.submit(call).await?.into_iter().zip(&items).zip(&calls);
    let outcomes =
        join_all(started.map(|((Part { write, pop }, Object(part)), call)| async move {
            let has_key = part.query.is_some() && part.pop_key.is_some();
            next::respond(call, write.respond(call).await?, pop, has_key).await
        }))
        .await;
    if let Some(error) = parts::shared_error(&outcomes) {
        return Err(error.clone());
    }
    let mut responses: Vec<_> =
        outcomes.into_iter().map(|it| it.unwrap_or_else(ApiError::into_answer)).collect();
    let receipt =
        Receipt::of_all(responses.iter_mut().filter_map(|it| it.extensions_mut().remove()));
    let json = parts::render(responses).await?;
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(receipt::attach(error::ok_in(room, json), receipt))
}

impl AckPart<'_> {
    /// Adds the part's acks and its pop. `pops` is the number of parts of the request that pop.
    async fn add_to<'a>(
        &'a self,
        step: &mut Step<'a, 'a>,
        call: &Call<'a>,
        pops: usize,
    ) -> Result<(), ApiError> {
        let body = self.body.map_or("", RawValue::get).as_bytes();
        if self.query.is_none() {
            step.add_acks(ack::prepare(call, body, None).await?);
            return Ok(());
        }
        let consumer = self.consumer(call)?;
        parameters::check(ACK_AND_POP.ok_or_else(ApiError::panicked)?, &call.query, body)?;
        let queue = self.queue.as_ref().map(|name| name.0.to_string()).filter(|it| !it.is_empty());
        let queue = queue.ok_or_else(|| ApiError::bad_request("queue is empty"))?;
        let mut next = NextPop::read(call, queue, &consumer)?;
        next.share_response(wide(pops));
        step.add_acks(ack::prepare(call, body, Some(next.group())).await?);
        step.then_pop(call, next);
        Ok(())
    }

    fn consumer<'a>(&'a self, call: &Call<'a>) -> Result<Consumer<'a>, ApiError> {
        // The same texts are valid here as in the headers of a request of its own.
        let checked = |field: &str, text: &'a Option<Text<'_>>| match text {
            Some(Text(text)) if text.contains(|it: char| it.is_ascii_control() && it != '\t') => {
                Err(ApiError::bad_request(format!("{field} has a control character")))
            }
            text => Ok(text.as_ref().map(|text| &*text.0)),
        };
        let key = checked("popKey", &self.pop_key)?.map(str::as_bytes);
        let name = checked("consumer", &self.consumer)?;
        let shared = Consumer::of_all_parts(call)?;
        Ok(Consumer {
            name: name.or(shared.name),
            key,
            takes_spares: self.spare_leases == Some(true),
            may_wait: self.may_wait == Some(true),
            ..shared
        })
    }
}
