//! Checks a request against the description of its route, so that no parameter or body is ignored silently.

use crate::error::ApiError;
use crate::openapi::describe;
use crate::query::Query;
use crate::routes::{Op, RouteSpec};
use crate::warning::{ignored, with_suggestion};

/// Parameters that are checked. No route takes as many.
const PARAMETERS_MAX: usize = 64;
/// What browser libraries add to bypass caches.
const CACHE_BUSTER: &str = "_";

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
    let described = describe(op);
    let known = || described.query.iter().map(|(name, ..)| *name);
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
    if described.body.is_none() && !matches!(body.trim_ascii(), b"" | b"{}" | b"null") {
        ignored("request body on a route that takes only query parameters")
            .map_err(ApiError::bad_request)?;
    }
    Ok(())
}
