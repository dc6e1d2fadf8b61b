//! The `limit` of lists, and how a response says that it is incomplete.

use std::collections::BTreeSet;
use std::ops::Not;

use hyper::header::HeaderValue;
use serde::Serialize;
use utoipa::ToSchema;

use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::shared::count;
use crate::warning;

const LIMIT_MAX: usize = 10_000;

/// The `limit` parameter, or `default` without one.
pub fn limit(call: &Call<'_>, default: usize) -> Result<usize, ApiError> {
    if call.query.filled("limit")?.is_none() {
        return Ok(default);
    }
    let asked = call.query.integer("limit")?.map(count);
    Ok(asked.map_or(default, |asked| warning::clamp("limit", asked, 1, LIMIT_MAX)))
}

/// For a response that is a bare array and so has no place for a field.
pub fn with_header(mut response: Answer, truncated: bool) -> Answer {
    if truncated {
        response.headers_mut().insert("queen-truncated", HeaderValue::from_static("true"));
    }
    response
}

/// Describes data that is missing from a history collected from all members.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Gaps {
    /// Members that did not respond.
    #[serde(rename = "nodesMissing")]
    pub nodes: BTreeSet<u64>,
    /// Whether intervals or queues were omitted.
    #[serde(skip_serializing_if = "Not::not")]
    pub truncated: bool,
    /// The start of each run of intervals that a node has not recorded in full, because it was down or has crashed.
    #[serde(rename = "partialFrom", skip_serializing_if = "Vec::is_empty")]
    pub partial_from: Vec<crate::wire::TimeSeconds>,
}
