//! Checks a request against the description of its route, so that no parameter or body is ignored silently.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use utoipa::OpenApi;
use utoipa::openapi::RefOr;

use crate::error::ApiError;
use crate::openapi::described;
use crate::query::Query;
use crate::routes::{Handlers, Op, RouteSpec, TABLE};
use crate::warning::{ignored, with_suggestion};

/// Parameters that are checked. No route takes as many.
const PARAMETERS_MAX: usize = 64;
/// What browser libraries add to bypass caches.
const CACHE_BUSTER: &str = "_";

/// What a route takes.
struct Accepted {
    query: Vec<String>,
    has_body: bool,
}

static ACCEPTED: LazyLock<BTreeMap<Op, Accepted>> = LazyLock::new(|| {
    let derived = Handlers::openapi().paths;
    let of = |spec: &RouteSpec| {
        let operation = described(&derived, spec)?;
        let query = operation.parameters.iter().flatten().filter_map(|parameter| match parameter {
            RefOr::T(parameter) => Some(parameter.name.clone()),
            RefOr::Ref(_) => None,
        });
        Some((
            spec.op,
            Accepted { query: query.collect(), has_body: operation.request_body.is_some() },
        ))
    };
    TABLE.iter().filter_map(of).collect()
});

/// Whether a route deletes or moves data, or skips messages.
pub(crate) fn is_destructive(spec: &RouteSpec) -> bool {
    spec.method == "DELETE"
        || matches!(
            spec.op,
            Op::Seek
                | Op::SeekPartition
                | Op::Resubscribe
                | Op::ReplayLetters
                | Op::ReplayLetter
                | Op::RetryMessage
                | Op::EphemeralReset
                | Op::SetVoters
                | Op::PromoteCluster
                | Op::DemoteCluster
                | Op::FenceCluster
                | Op::UnfenceCluster
                | Op::ForgetStandby
        )
}

/// Warns about what the route would ignore.
///
/// # Errors
/// 400 instead of the warning, on a destructive route.
pub(crate) fn check(op: Op, query: &Query<'_>, body: &[u8]) -> Result<(), ApiError> {
    // The first three refuse any query string with their own code. Links to the dashboard may carry anything.
    if matches!(op, Op::KvGet | Op::KvPut | Op::KvDelete | Op::Page | Op::PageFile) {
        return Ok(());
    }
    let Some(accepted) = ACCEPTED.get(&op) else { return Ok(()) };
    let known = || accepted.query.iter().map(String::as_str);
    for (at, (name, value)) in query.pairs().enumerate() {
        if at == PARAMETERS_MAX {
            return ignored("excess query parameters").map_err(ApiError::bad_request);
        }
        if name != CACHE_BUSTER && known().all(|known| known != name) {
            let name = with_suggestion(name, known());
            ignored(format_args!("unknown query parameter {name}"))
                .map_err(ApiError::bad_request)?;
        } else if query.pairs().take(at).any(|earlier| earlier.0 == name && earlier.1 != value) {
            ignored(format_args!("conflicting earlier value of query parameter {name}"))
                .map_err(ApiError::bad_request)?;
        }
    }
    if !accepted.has_body && !matches!(body.trim_ascii(), b"" | b"{}" | b"null") {
        ignored("request body on a route that takes only query parameters")
            .map_err(ApiError::bad_request)?;
    }
    Ok(())
}
