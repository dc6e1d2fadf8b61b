//! Decides whether a request may reach its route, and on whose behalf.

use std::time::SystemTime;

use axum::http::request::Parts;
use queen_auth::{Denied, Level};

use crate::app::Caller;
use crate::error::ApiError;
use crate::options::AppOptions;
use crate::routes::RouteSpec;
use crate::{body, origin, tenancy};

/// Checks the host, the token and the tenant. It does not read the body (H5).
pub(crate) async fn authorize(
    options: &AppOptions,
    parts: &Parts,
    spec: Option<&RouteSpec>,
) -> Result<Caller, ApiError> {
    if !origin::is_allowed(&options.hosts, &parts.headers, &parts.uri) {
        return Err(ApiError::foreign_host());
    }
    body::check_coding(&parts.headers)?;
    // An unknown path needs a token too, so that a stranger does not learn which paths exist.
    let sub = admit(options, parts, spec.map_or(Level::ReadWrite, |spec| spec.level)).await?;
    Ok(Caller { tenant: tenancy::of_request(&parts.headers, options.tenancy_header)?, sub })
}

/// Lets a caller through to a route of this level; answers the subject of its token.
async fn admit(
    options: &AppOptions,
    parts: &Parts,
    level: Level,
) -> Result<Option<String>, Denied> {
    let Some(auth) = &options.auth else { return Ok(None) };
    if level == Level::Public || auth.skips(parts.uri.path()) {
        return Ok(None);
    }
    let caller = auth.identify(&parts.headers, SystemTime::now()).await?;
    if caller.roles.may(level) { Ok(caller.sub) } else { Err(Denied::Level) }
}
