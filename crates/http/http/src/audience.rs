//! Keeps other machines and foreign pages away from a node that has no authentication.

use axum::extract::Request;
use queen_http_core::error::ApiError;

use crate::app::App;

/// Whom the HTTP port serves. The default is everybody.
#[derive(Clone, Debug, Default)]
pub struct Audience {
    /// Whether other machines, and requests with a proxy's header, get only `/health`.
    pub is_this_machine_only: bool,
    /// If set, a browser must ask for one of these names, for `localhost` or for an address.
    pub browser_hosts: Option<Vec<String>>,
}

impl App {
    /// Limits whom the port serves.
    #[must_use]
    pub fn with_audience(mut self, audience: Audience) -> Self {
        self.audience = audience;
        self
    }
}

impl Audience {
    /// `is_local` says whether the connection was opened on this machine.
    pub(crate) fn admit(&self, request: &Request, is_local: bool) -> Result<(), ApiError> {
        if !self.is_this_machine_only
            || is_local && !request.headers().keys().any(|name| is_of_proxy(name.as_str()))
            || request.uri().path() == "/health"
        {
            return Ok(());
        }
        Err(ApiError::forbidden(queen_access::ONLY_THIS_MACHINE))
    }
}

fn is_of_proxy(header: &str) -> bool {
    header.starts_with("x-forwarded-") || matches!(header, "forwarded" | "via" | "x-real-ip")
}
