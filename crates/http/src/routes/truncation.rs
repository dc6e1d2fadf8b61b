//! The `limit` of lists, and how a response says that it is incomplete.

use std::collections::BTreeSet;

use hyper::header::HeaderValue;

use crate::app::Call;
use crate::error::{Answer, ApiError};
use crate::json::Json;
use crate::routes::shared::count;
use crate::warning;

const LIMIT_MAX: usize = 10_000;

/// The `limit` parameter, or `default` without one.
pub(super) fn limit<A>(call: &Call<'_, A>, default: usize) -> Result<usize, ApiError> {
    if call.query.filled("limit")?.is_none() {
        return Ok(default);
    }
    let asked = call.query.integer("limit")?.map(count);
    Ok(asked.map_or(default, |asked| warning::clamp("limit", asked, 1, LIMIT_MAX)))
}

/// Adds the field only if it is true.
pub(super) fn flag<'j>(json: &'j mut Json, name: &str, truncated: bool) -> &'j mut Json {
    if truncated { json.field(name).bool(true) } else { json }
}

/// For a response that is a bare array and so has no place for a field.
pub(super) fn with_header(mut response: Answer, truncated: bool) -> Answer {
    if truncated {
        response.headers_mut().insert("queen-truncated", HeaderValue::from_static("true"));
    }
    response
}

/// What is absent from a history that was gathered from all members.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Members that did not respond.
    pub(super) nodes: BTreeSet<u64>,
    /// Whether steps or queues were left out.
    pub(super) truncated: bool,
}

impl Gaps {
    pub(super) fn show(&self, json: &mut Json) {
        json.field("nodesMissing").raw("[");
        for node in &self.nodes {
            json.next().u64(*node);
        }
        flag(json.raw("]"), "truncated", self.truncated);
    }
}
