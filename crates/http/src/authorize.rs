//! Decides whether a request may reach its route, and on whose behalf.

use std::sync::Arc;
use std::time::SystemTime;

use axum::http::request::Parts;
use queen_access::{ALL_TENANTS, Forbidden, GrantSpec, Grants, RoleGrants};
use queen_api::Api;
use queen_auth::{Denied, Level, Principal, Roles};
use queen_record::ids::Tenant;

use crate::app::App;
use crate::audit::Audit;
use crate::error::ApiError;
use crate::routes::{RouteSpec, Scope};
use crate::{body, origin, tenancy};

/// The first cluster version in which every node enforces grants and tenant claims.
const GRANTS_VERSION: u32 = 7;

/// How tokens map to grants and tenants, for [`App::with_access`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AccessOptions {
    /// Grants for roles other than the built-in ones.
    pub role_grants: RoleGrants,
    /// The claim that names the tenant. If it is set, every token needs it.
    pub tenant_claim: Option<String>,
}

impl<A> App<A> {
    /// Sets how tokens map to grants and tenants.
    #[must_use]
    pub fn with_access(mut self, access: AccessOptions) -> Self {
        self.access = access;
        self
    }
}

/// Who sent a request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) tenant: Tenant,
    /// The subject of its token.
    pub(crate) sub: Option<String>,
    /// `None` if only its roles limit it.
    pub(crate) grants: Option<Arc<Grants>>,
    /// Set if the request is audited.
    pub(crate) audit: Option<Arc<Audit>>,
}

/// Checks the host, the token and the tenant. It does not read the body (H5).
pub(crate) async fn authorize<A: Api>(
    app: &App<A>,
    parts: &Parts,
    spec: Option<&RouteSpec>,
) -> Result<Caller, ApiError> {
    let options = &app.options;
    if !origin::is_allowed(&options.hosts, &parts.headers, &parts.uri) {
        return Err(ApiError::foreign_host());
    }
    body::check_coding(&parts.headers)?;
    // An unknown path needs a token too, so that a stranger does not learn which paths exist.
    let level = spec.map_or(Level::ReadWrite, |spec| spec.level);
    let principal = match &options.auth {
        Some(auth) if level != Level::Public && !auth.skips(parts.uri.path()) => {
            Some(auth.authenticate(&parts.headers, SystemTime::now()).await?)
        }
        _ => None,
    };
    let sub = principal.as_ref().and_then(|principal| principal.sub.clone());
    let audit = spec.and_then(|spec| Audit::begin(spec, parts, sub.as_deref()));
    let header = tenancy::of_request(&parts.headers, options.tenancy_header);
    let decided = match &principal {
        Some(principal) => decide(app, principal, (parts, spec, level), header),
        None => header.map(|tenant| (tenant, None)),
    };
    if let Some(audit) = &audit {
        match &decided {
            Ok((tenant, _)) => audit.set_tenant(*tenant),
            Err(error) => audit.set_status(error.status()),
        }
    }
    decided.map(|(tenant, grants)| Caller { tenant, sub, grants, audit })
}

fn decide<A: Api>(
    app: &App<A>,
    principal: &Principal,
    (parts, spec, level): (&Parts, Option<&RouteSpec>, Level),
    header: Result<Tenant, ApiError>,
) -> Result<(Tenant, Option<Arc<Grants>>), ApiError> {
    let grants = grants_of(principal, level, &app.access.role_grants)?;
    let (header, claimed) = (header?, claimed_tenant(principal, &app.access)?);
    if claimed.is_some_and(|claimed| claimed != header)
        && app.options.tenancy_header
        && parts.headers.contains_key(tenancy::HEADER)
    {
        return Err(ApiError::forbidden("x-queen-tenant differs from the tenant of the token"));
    }
    match spec.map(|spec| Scope::of(spec.op)) {
        Some(Scope::Tenant | Scope::Node) if grants.is_some() => {
            return Err(Forbidden::limited().into());
        }
        Some(Scope::Node) if claimed.is_some() => {
            let text = "this route covers all tenants, and the token belongs to one of them";
            return Err(ApiError::forbidden(text));
        }
        _ => {}
    }
    if grants.is_some() || claimed.is_some() {
        check_cluster_version(app)?;
    }
    Ok((claimed.unwrap_or(header), grants.map(Arc::new)))
}

/// A grants claim narrows the token's built-in roles, and stands alone if it has none. The grants of other roles apply
/// only to routes that the built-in roles do not reach.
fn grants_of(
    principal: &Principal,
    level: Level,
    role_grants: &RoleGrants,
) -> Result<Option<Grants>, ApiError> {
    let (subject, is_reached) = (principal.sub.as_deref(), principal.roles.may(level));
    let grants = match &principal.grants {
        Some(claim) if is_reached || principal.roles == Roles::default() => {
            GrantSpec::list(claim).and_then(|specs| Grants::new(&specs, subject)).map(Some)
        }
        Some(_) => Ok(None),
        None if is_reached => return Ok(None),
        None => role_grants.of(&principal.role_names, subject),
    };
    let grants = grants.map_err(|error| ApiError::forbidden(format!("Invalid grant: {error}")))?;
    grants.map(Some).ok_or_else(|| Denied::Level.into())
}

fn claimed_tenant(
    principal: &Principal,
    access: &AccessOptions,
) -> Result<Option<Tenant>, ApiError> {
    let Some(name) = &access.tenant_claim else { return Ok(None) };
    let is_operator = principal.tenant.as_ref().is_some_and(|claim| claim == ALL_TENANTS);
    let problem = match principal.tenant.as_ref().map(queen_access::tenant_of) {
        _ if is_operator && principal.roles.may(Level::Admin) => return Ok(None),
        _ if is_operator => "is *, which needs the admin role",
        Some(Some(tenant)) => return Ok(Some(tenant)),
        Some(None) => "must be a non-empty string or an integer",
        None => "is missing",
    };
    Err(ApiError::forbidden(format!("the token's tenant claim {name:?} {problem}")))
}

/// A request may be forwarded to any member, and an older one would ignore the limits of its token.
fn check_cluster_version<A: Api>(app: &App<A>) -> Result<(), ApiError> {
    let health = app.gate.health();
    if health.is_clustered && health.catalogue < GRANTS_VERSION {
        let text =
            "grants and tenant claims need every node of the cluster to be upgraded and running";
        return Err(ApiError::unavailable("retry", text.to_owned()));
    }
    Ok(())
}
