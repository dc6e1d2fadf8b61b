//! `POST /api/v1/ack/parts`: the acks and pops of several queues in one request.

use std::sync::LazyLock;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::query::Query;
use queen_http_core::read::{self, List, Object, Text};
use queen_http_core::receipt::{self, Receipt};
use queen_http_core::route::Route;
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{fields, holder, routes};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::next::{self, AckedAndPopped};
use super::schemas::AckRequest;
use super::{ack, parts, pop, pop_keys};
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
/// - The header `x-queen-unordered` applies to all parts.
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
    let mut runs = Vec::with_capacity(items.len());
    for (index, Object(part)) in items.iter().enumerate() {
        runs.push(Box::pin(part.run(call, index, pops)));
    }
    let outcomes = parts::in_order(runs).await;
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
    /// `pops` is the number of parts of the request that pop.
    async fn run(&self, call: &Call<'_>, index: usize, pops: usize) -> Handled {
        let body = self.body.map_or("", RawValue::get).as_bytes();
        let call = Call { waits_for_room: false, ..call.part(index) };
        let Some(Text(query)) = &self.query else {
            let result = next::body_of(ack::run(&call, body, None).await?).await?;
            return Ok(next::render(&result, b"", None));
        };
        let headers = self.headers(call.headers)?;
        let call = Call { query: Query::new(Some(query)), headers: &headers, ..call };
        parameters::check(ACK_AND_POP.ok_or_else(ApiError::panicked)?, &call.query, body)?;
        let queue = self.queue.as_ref().map(|name| name.0.to_string()).filter(|it| !it.is_empty());
        let queue = queue.ok_or_else(|| ApiError::bad_request("queue is empty"))?;
        let mut request = next::request(&call, queue)?;
        request.response_shares = wide(pops);
        next::ack_then_pop(&call, body, request).await
    }

    /// The headers that its pop would have had in a request of its own.
    fn headers(&self, shared: &HeaderMap) -> Result<HeaderMap, ApiError> {
        let mut headers = HeaderMap::with_capacity(6);
        for name in [&pop::UNORDERED, &holder::CLIENT, &holder::CONSUMER] {
            headers.extend(shared.get(name).map(|value| (name.clone(), value.clone())));
        }
        for (name, flag) in
            [(&pop::SPARE_LEASES, self.spare_leases), (&pop::ACK_MAY_WAIT, self.may_wait)]
        {
            if flag == Some(true) {
                headers.insert(name, HeaderValue::from_static("true"));
            }
        }
        let texts: [(&str, &HeaderName, _); 2] = [
            ("popKey", &pop_keys::POP_KEY, &self.pop_key),
            ("consumer", &holder::CONSUMER, &self.consumer),
        ];
        for (field, name, text) in texts {
            let Some(Text(text)) = text else { continue };
            let invalid = |_| ApiError::bad_request(format!("{field} has a control character"));
            headers.insert(name, HeaderValue::from_bytes(text.as_bytes()).map_err(invalid)?);
        }
        Ok(headers)
    }
}
