//! The `where` of a filtered group in requests and responses.

use hyper::StatusCode;
use queen_access::Error;
use queen_api::{CallError, Filter, FilterLimits, QUEUE_MODE, WantedFilter};
use queen_model::Refusal;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::error::ApiError;

/// The operator's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterOptions {
    /// Those of one filter.
    pub limits: FilterLimits,
    /// The filtered groups of one queue.
    pub groups_max: usize,
}

impl Default for FilterOptions {
    fn default() -> Self {
        Self { limits: FilterLimits::default(), groups_max: WantedFilter::GROUPS_MAX }
    }
}

impl FilterOptions {
    /// Reads the `where` that a request gives for a group.
    ///
    /// # Errors
    /// 400: it is invalid, or the request names no group.
    pub fn parse(self, source: &str, group: &str) -> Result<WantedFilter, ApiError> {
        self.wanted(Filter::parse(source, self.limits).map_err(invalid)?, group)
    }

    /// Reads the `where` of a group in an export.
    ///
    /// # Errors
    /// As [`FilterOptions::parse`].
    pub fn parse_exported(self, source: &str, group: &str) -> Result<WantedFilter, ApiError> {
        self.wanted(Filter::parse_stored(source, self.limits).map_err(invalid)?, group)
    }

    fn wanted(self, filter: Filter, group: &str) -> Result<WantedFilter, ApiError> {
        if group == QUEUE_MODE {
            return Err(ApiError::bad_request("where requires a consumerGroup"));
        }
        let mut wanted = WantedFilter::new(filter);
        wanted.groups_max = self.groups_max;
        Ok(wanted)
    }
}

/// 400 `bad_where`.
pub fn invalid(reason: impl std::fmt::Display) -> ApiError {
    ApiError::coded(StatusCode::BAD_REQUEST, "bad_where", reason.to_string())
}

/// The response to a refusal of a filter, with its code. Any other error is left to `otherwise`.
pub fn refused(error: Error, otherwise: impl FnOnce(Error) -> ApiError) -> ApiError {
    let Error::Broker(CallError::Refused(refusal)) = &error else { return otherwise(error) };
    match refusal {
        Refusal::Filter { reason, .. } => {
            ApiError::coded(StatusCode::BAD_REQUEST, refusal.kind().code(), &**reason)
        }
        Refusal::ClusterVersion { .. }
        | Refusal::GroupNotDeclared(_)
        | Refusal::GroupMisspelt { .. } => error.into(),
        _ => otherwise(error),
    }
}

/// The fields that describe a filtered group. Other groups have none of them.
#[derive(Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShownFilter {
    /// True if the group has a [filter](filters.md). Its lag then counts only matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    filtered: Option<bool>,
    /// The filter, as a list of `{field, op, value}`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    conditions: Option<Box<RawValue>>,
    /// The same as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    where_text: Option<String>,
}

impl ShownFilter {
    /// The fields for a group with this filter, or without one.
    pub fn of(filter: Option<&Filter>) -> Self {
        Self {
            filtered: filter.map(|_| true),
            conditions: filter.and_then(|filter| RawValue::from_string(filter.to_json()).ok()),
            where_text: filter.map(ToString::to_string),
        }
    }
}
