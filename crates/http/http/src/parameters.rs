//! Checks a request against the description of its route, so that no parameter or body is ignored silently.

use queen_http_core::error::ApiError;
use queen_http_core::near_miss;
use queen_http_core::query::Query;
use queen_http_core::route::Route;
use queen_http_core::warning::{ignored, with_suggestion};

/// Parameters that are checked. No route takes as many.
const PARAMETERS_MAX: usize = 64;
/// What browser libraries add to bypass caches.
const CACHE_BUSTER: &str = "_";

/// Warns about what the route would ignore.
///
/// # Errors
/// 400 instead of the warning, on a destructive route or for a [`near_miss`].
pub(crate) fn check(route: &Route, query: &Query<'_>, body: &[u8]) -> Result<(), ApiError> {
    if route.rules.any_query {
        return Ok(());
    }
    let known = || route.query_names.iter().map(String::as_str);
    for (at, (name, value)) in query.pairs().enumerate() {
        if at == PARAMETERS_MAX {
            return ignored("excess query parameters").map_err(ApiError::bad_request);
        }
        if name != CACHE_BUSTER && known().all(|known| known != name) {
            near_miss::check(name, known()).map_err(ApiError::bad_request)?;
            let name = with_suggestion(name, known());
            ignored(format_args!("unknown query parameter {name}"))
                .map_err(ApiError::bad_request)?;
        } else if query.pairs().take(at).any(|earlier| earlier.0 == name && earlier.1 != value) {
            ignored(format_args!("conflicting earlier value of query parameter {name}"))
                .map_err(ApiError::bad_request)?;
        }
    }
    if !route.has_body && !matches!(body.trim_ascii(), b"" | b"{}" | b"null") {
        ignored("request body on a route that takes only query parameters")
            .map_err(ApiError::bad_request)?;
    }
    Ok(())
}
