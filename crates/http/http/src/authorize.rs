//! Decides whether a request may reach its route, and on whose behalf.

use std::sync::Arc;
use std::time::SystemTime;

use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode};
use queen_access::{Forbidden, Grants};
use queen_auth::{Level, Principal};
use queen_http_core::error::ApiError;
use queen_http_core::query::Query;
use queen_http_core::route::Route;
use queen_http_core::route::rules::Scope;
use queen_http_core::{body, tenancy};
use queen_record::ids::{Tenant, Uuid};

use crate::app::App;
use crate::audit::Audit;
use crate::origin;
pub use queen_access::AccessOptions;

static TENANT_HEADER: HeaderName = HeaderName::from_static(tenancy::HEADER);

impl App {
    /// Sets how tokens map to grants and tenants.
    #[must_use]
    pub fn with_access(mut self, access: AccessOptions) -> Self {
        self.access = access;
        self
    }
}

/// Who sent a request.
pub(crate) struct Caller {
    pub(crate) tenant: Tenant,
    /// The subject of its token.
    pub(crate) sub: Option<String>,
    /// `None` if only its roles limit it.
    pub(crate) grants: Option<Arc<Grants>>,
    /// See [`queen_http_core::call::Call::is_producer_only`].
    pub(crate) is_producer_only: bool,
    /// Set if the request is audited.
    pub(crate) audit: Option<Arc<Audit>>,
}

/// Checks the host, the token and the tenant. It does not read the body (H5).
pub(crate) async fn authorize(
    app: &App,
    parts: &Parts,
    route: Option<&Route>,
) -> Result<Caller, ApiError> {
    let options = &app.options;
    let (headers, uri, browser_hosts) = (&parts.headers, &parts.uri, &app.audience.browser_hosts);
    if !origin::is_allowed(&options.hosts, headers, uri)
        || browser_hosts
            .as_ref()
            .is_some_and(|it| !origin::is_allowed_to_browsers(it, headers, uri))
    {
        return Err(ApiError::foreign_host());
    }
    body::check_coding(&parts.headers)?;
    // An unknown path needs a token too, so that a stranger does not learn which paths exist.
    let level = route.map_or(Level::ReadWrite, |route| route.rules.access);
    let principal = match &options.auth {
        Some(auth) if level != Level::Public && !auth.skips(parts.uri.path()) => {
            Some(auth.authenticate(&parts.headers, SystemTime::now()).await?)
        }
        _ => None,
    };
    let sub = principal.as_ref().and_then(|principal| principal.sub.clone());
    let audit = route.and_then(|route| Audit::begin(route, parts, sub.as_deref()));
    let header = named_tenant(app, parts, route);
    let decided = match &principal {
        Some(principal) => decide(app, principal, (route, level), header),
        // Without a token, only a proxy can vouch for the header.
        None => header.and_then(|named| {
            let tenant = named.unwrap_or(Tenant::DEFAULT);
            let is_trusted = tenant == Tenant::DEFAULT || options.tenancy_header;
            is_trusted
                .then_some((tenant, None))
                .ok_or_else(|| ApiError::forbidden("x-queen-tenant needs an operator's token"))
        }),
    };
    if let Some(audit) = &audit {
        match &decided {
            Ok((tenant, _)) => audit.set_tenant(*tenant),
            Err(error) => audit.set_status(error.status()),
        }
    }
    let is_producer_only = level == Level::WriteOnly
        && route.is_some_and(|route| route.rules.is_destructive())
        && principal.is_some_and(|it| app.access.grants(&it, Level::ReadWrite).is_err());
    decided.map(|(tenant, grants)| Caller { tenant, sub, grants, is_producer_only, audit })
}

/// The tenant that a request names, if any. It then acts on that tenant, or is refused.
fn named_tenant(
    app: &App,
    parts: &Parts,
    route: Option<&Route>,
) -> Result<Option<Tenant>, ApiError> {
    let has_proxy = app.options.tenancy_header;
    let of_operator = quota_tenant(parts, route)?;
    let has_no_data = route.is_some_and(|route| route.rules.scope == Scope::Nothing);
    if of_operator.is_none() && !parts.headers.contains_key(&TENANT_HEADER)
        || has_no_data && !has_proxy
    {
        return Ok(None);
    }
    let in_header = tenancy::of_request(&parts.headers, true)?;
    let tenant = of_operator.unwrap_or(in_header);
    if in_header != Tenant::DEFAULT && in_header != tenant {
        return Err(ApiError::forbidden("x-queen-tenant differs from the parameter tenant"));
    }
    let has_tenants = has_proxy || app.options.auth.is_some() && app.access.has_tenant_claim();
    if tenant != Tenant::DEFAULT && !has_tenants {
        return Err(ApiError::bad_request(
            "the request names a tenant, but neither JWT_TENANT_CLAIM nor QUEEN_TENANCY_HEADER is set",
        ));
    }
    // Only a tenant claim tells an operator who acts for a tenant from that tenant's admin.
    let is_unproven = has_proxy && !(app.options.auth.is_some() && app.access.has_tenant_claim());
    if is_unproven
        && in_header != Tenant::DEFAULT
        && route.is_some_and(|route| route.rules.scope == Scope::Node)
    {
        return Err(ApiError::forbidden(
            "this route is for operators: send the request without x-queen-tenant. A quota's tenant \
             is then named by the parameter tenant",
        ));
    }
    Ok(Some(tenant))
}

/// The parameter with which an operator names the tenant whose quota it changes.
fn quota_tenant(parts: &Parts, route: Option<&Route>) -> Result<Option<Tenant>, ApiError> {
    if !route.is_some_and(|it| it.rules.scope == Scope::Node && it.path == "/api/v1/quota") {
        return Ok(None);
    }
    let Some(text) = Query::new(parts.uri.query()).text("tenant")? else { return Ok(None) };
    let id = Uuid::parse(&text).ok_or_else(|| ApiError::bad_request("tenant must be a UUID"))?;
    Ok(Some(Tenant(id)))
}

fn decide(
    app: &App,
    principal: &Principal,
    (route, level): (Option<&Route>, Level),
    header: Result<Option<Tenant>, ApiError>,
) -> Result<(Tenant, Option<Arc<Grants>>), ApiError> {
    let grants = app.access.grants(principal, level)?;
    if grants.as_ref().is_some_and(|grants| app.access.grants_metrics(principal, grants))
        && route.is_some_and(|route| matches!(route.path, "/metrics" | "/metrics/prometheus"))
    {
        return Ok((header?.unwrap_or(Tenant::DEFAULT), None));
    }
    let (header, claimed) = (header?, app.access.tenant(principal)?);
    if claimed.zip(header).is_some_and(|(claimed, named)| claimed != named) {
        return Err(ApiError::forbidden("x-queen-tenant differs from the tenant of the token"));
    }
    match route.map(|route| route.rules.scope) {
        Some(Scope::Tenant | Scope::Node | Scope::Operator) if grants.is_some() => {
            return Err(Forbidden::limited().into());
        }
        Some(Scope::Node | Scope::Operator) if claimed.is_some() => {
            let text = "this route covers all tenants, and the token belongs to one of them";
            return Err(ApiError::forbidden(text));
        }
        _ => {}
    }
    let tenant = claimed.or(header).unwrap_or(Tenant::DEFAULT);
    Ok((tenant, grants.map(Arc::new)))
}

/// Refuses a tenant the routes that are for operators.
pub(crate) fn check_tenant(route: &Route, tenant: Tenant) -> Result<(), ApiError> {
    if route.rules.scope == Scope::Operator && tenant != Tenant::DEFAULT {
        let text = "this route is for operators: send the request without x-queen-tenant";
        return Err(ApiError::not_ok(StatusCode::FORBIDDEN, "forbidden", text));
    }
    Ok(())
}
