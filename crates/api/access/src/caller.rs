//! The grants and the tenant of a token's holder. Every front end decides them here.

use queen_auth::{Denied, Level, Principal, Roles};
use queen_record::ids::Tenant;

use crate::{ALL_TENANTS, GrantSpec, Grants, RoleGrants, tenant_of};

/// How tokens map to grants and tenants.
#[derive(Clone, Debug, Default)]
pub struct AccessOptions {
    /// Grants for roles other than the built-in ones.
    pub role_grants: RoleGrants,
    /// The claim that names the tenant. If it is set, every token needs it.
    pub tenant_claim: Option<String>,
}

/// Why a valid token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAllowed {
    /// Its roles do not reach the request.
    #[error("{}", Denied::Level.text())]
    Level,
    /// One of its claims cannot be used.
    #[error("{0}")]
    Claim(String),
}

impl AccessOptions {
    /// The grants that limit a request of `level`; `None` if only the roles do.
    ///
    /// A grants claim narrows the token's built-in roles, and stands alone if it has none. The grants of other roles apply
    /// only to requests that the built-in roles do not reach.
    ///
    /// # Errors
    /// [`NotAllowed`].
    pub fn grants(
        &self,
        principal: &Principal,
        level: Level,
    ) -> Result<Option<Grants>, NotAllowed> {
        let (subject, is_reached) = (principal.sub.as_deref(), principal.roles.may(level));
        let grants = match &principal.grants {
            Some(claim) if is_reached || principal.roles == Roles::default() => {
                GrantSpec::list(claim).and_then(|specs| Grants::new(&specs, subject)).map(Some)
            }
            Some(_) => Ok(None),
            None if is_reached => return Ok(None),
            None => self.role_grants.of(&principal.role_names, subject),
        };
        let grants =
            grants.map_err(|error| NotAllowed::Claim(format!("Invalid grant: {error}")))?;
        grants.map(Some).ok_or(NotAllowed::Level)
    }

    /// The tenant that the token is bound to; `None` if it is not bound to one.
    ///
    /// # Errors
    /// The tenant claim is missing or invalid.
    pub fn tenant(&self, principal: &Principal) -> Result<Option<Tenant>, NotAllowed> {
        let Some(name) = &self.tenant_claim else { return Ok(None) };
        let is_operator = principal.tenant.as_ref().is_some_and(|claim| claim == ALL_TENANTS);
        let problem = match principal.tenant.as_ref().map(tenant_of) {
            _ if is_operator && principal.roles.may(Level::Admin) => return Ok(None),
            _ if is_operator => "is *, which needs the admin role",
            Some(Some(tenant)) => return Ok(Some(tenant)),
            Some(None) => "must be a non-empty string or an integer",
            None => "is missing",
        };
        Err(NotAllowed::Claim(format!("the token's tenant claim {name:?} {problem}")))
    }

    /// Whether a grant allows the metrics. They cover all tenants, so the tenant claim must be `*`.
    pub fn grants_metrics(&self, principal: &Principal, grants: &Grants) -> bool {
        let covers_all = principal.tenant.as_ref().is_some_and(|claim| claim == ALL_TENANTS);
        grants.has_metrics && (covers_all || !self.has_tenant_claim())
    }

    /// Whether tokens name their tenant.
    pub fn has_tenant_claim(&self) -> bool {
        self.tenant_claim.is_some()
    }
}
