//! What the routes share whose parts each have an outcome of their own.

use hyper::body::Body;

use queen_http_core::error::{Answer, ApiError, Handled};
use queen_http_core::json::Json;

use super::next;

/// The error that stands for the whole request, so that it is held or repeated like a single part.
pub(super) fn shared_error(outcomes: &[Handled]) -> Option<&ApiError> {
    let mut errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let first = outcomes.first()?.as_ref().err().filter(|error| !error.is_callers());
    let kind = |error: &ApiError| (error.status(), error.is_standby());
    let is_shared = |first: &&ApiError| {
        outcomes.iter().all(|it| it.as_ref().err().map(kind) == Some(kind(first)))
    };
    errors.find(|error| error.is_unknown()).or(first.filter(is_shared))
}

/// An array with the `status` and the `body` of each response.
pub(super) async fn render(responses: Vec<Answer>) -> Result<Json, ApiError> {
    /// The bytes of an element beside its body.
    const ELEMENT_BYTES: u64 = 24;
    let bytes: u64 = responses.iter().map(|it| it.body().size_hint().lower() + ELEMENT_BYTES).sum();
    let mut json = Json::with_capacity(usize::try_from(bytes).unwrap_or(0) + 2);
    json.raw("[");
    for response in responses {
        json.next().raw("{").field("status").u64(response.status().as_u16().into());
        json.field("body").verbatim(&next::body_of(response).await?).raw("}");
    }
    json.raw("]");
    Ok(json)
}
