//! The settings in a host's `queen.toml` that later runs must follow: the port, and token claims.

use std::path::Path;

use anyhow::{Result, ensure};
use queen_config::{Environment, NodeSettings};
use serde_json::{Map, Value, json};

/// A node that changes one of these would refuse our tokens, or give them other rights.
const FIXED: [&str; 5] = [
    "JWT_ALGORITHM",
    "JWT_ROLES_ARRAY_CLAIM",
    "JWT_ROLE_ADMIN",
    "JWT_ROLE_READ_WRITE",
    "JWT_ROLE_READ_ONLY",
];
const FOLLOWED: [&str; 4] = ["PORT", "JWT_ISSUER", "JWT_AUDIENCE", "JWT_TENANT_CLAIM"];
const DEFAULT_TENANT: &str = "00000000-0000-0000-0000-000000000001";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Edits {
    pub(crate) port: u16,
    issuer: String,
    audience: String,
    tenant_claim: String,
}

impl Edits {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        // The other settings may name files that exist only on the host.
        let mut given = queen_config::read_settings_file(path)?;
        given.retain(|name, _| FIXED.iter().chain(&FOLLOWED).any(|known| known == name));
        let settings = NodeSettings::parse(&Environment::new(given)?)?;
        let names = [
            &settings.jwt_roles_array_claim,
            &settings.jwt_role_admin,
            &settings.jwt_role_read_write,
            &settings.jwt_role_read_only,
        ];
        ensure!(
            names == ["roles", "admin", "read-write", "read-only"]
                && settings.jwt_algorithm.only().is_none_or(|it| it == crate::authority::ALGORITHM),
            "the node would refuse the tokens of `queen init`: keep the defaults of {}. For an \
             identity provider, use JWT_ALGORITHM=auto and JWT_ROLES_CLAIM",
            FIXED.join(", ")
        );
        Ok(Self {
            port: settings.port.try_into()?,
            issuer: settings.jwt_issuer,
            audience: settings.jwt_audience,
            tenant_claim: settings.jwt_tenant_claim,
        })
    }

    pub(crate) fn has_tenants(&self) -> bool {
        !self.tenant_claim.is_empty()
    }

    /// The claims that the nodes require of a token with this role.
    pub(crate) fn claims(&self, role: &str) -> Map<String, Value> {
        let tenant = if role == "admin" { "*" } else { DEFAULT_TENANT };
        [("iss", &*self.issuer), ("aud", &self.audience), (&self.tenant_claim, tenant)]
            .into_iter()
            .filter(|(name, value)| !name.is_empty() && !value.is_empty())
            .map(|(name, value)| (name.to_owned(), json!(value)))
            .collect()
    }
}
