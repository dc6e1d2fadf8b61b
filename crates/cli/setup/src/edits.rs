//! The settings in a host's `queen.toml` that later runs must follow: the port, and token claims.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use queen_config::{Environment, Settings};
use serde_json::{Value, json};

use crate::directory::Directory;
use crate::plan::Plan;
use crate::token::Claims;

/// A node that changes one of these would refuse our tokens, or give them other rights.
const FIXED: [&str; 5] = [
    "JWT_ALGORITHM",
    "JWT_ROLES_ARRAY_CLAIM",
    "JWT_ROLE_ADMIN",
    "JWT_ROLE_READ_WRITE",
    "JWT_ROLE_READ_ONLY",
];
const FOLLOWED: [&str; 5] =
    ["PORT", "JWT_ISSUER", "JWT_AUDIENCE", "JWT_TENANT_CLAIM", "JWT_GRANTS_CLAIM"];
const DEFAULT_TENANT: &str = "00000000-0000-0000-0000-000000000001";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edits {
    port: u16,
    issuer: String,
    audience: String,
    tenant_claim: String,
    grants_claim: String,
}

/// Takes the ports from the first host's settings, whatever the other settings are.
pub(crate) fn follow_ports(directory: &Directory, plan: &mut Plan) -> Result<()> {
    let first = plan.hosts.first().context("the plan has no host")?;
    let path = directory.path(&first.name.folder()).join("queen.toml");
    let named = || path.display().to_string();
    let mut given = queen_config::read_settings_file(&path).with_context(named)?;
    let own = format!("{}={}:", first.id, first.name.bracketed());
    let raft_port = given
        .get("QUEEN_RAFT_PEERS")
        .and_then(|peers| peers.split_once(&own)?.1.split_once('/')?.0.parse().ok());
    plan.raft_port = raft_port.unwrap_or(plan.raft_port);
    given.retain(|name, _| name == "PORT");
    plan.port = Settings::parse(&Environment::new(given)?).with_context(named)?.port.try_into()?;
    Ok(())
}

impl Edits {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        // The other settings may name files that exist only on the host.
        let mut given = queen_config::read_settings_file(path)?;
        given.retain(|name, _| FIXED.iter().chain(&FOLLOWED).any(|known| known == name));
        Self::of(&Environment::new(given)?)
    }

    pub(crate) fn none() -> Result<Self> {
        Self::of(&Environment::new(Vec::<(String, String)>::new())?)
    }

    fn of(given: &Environment) -> Result<Self> {
        let settings = Settings::parse(given)?;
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
            audience: settings.audience().unwrap_or_default().to_owned(),
            issuer: settings.jwt_issuer,
            tenant_claim: settings.jwt_tenant_claim,
            grants_claim: settings.jwt_grants_claim,
        })
    }

    pub(crate) fn has_tenants(&self) -> bool {
        !self.tenant_claim.is_empty()
    }

    /// Adds the claims that the nodes require. A token keeps its tenant.
    pub(crate) fn complete(&self, claims: &mut Claims) {
        for (name, value) in [("iss", &self.issuer), ("aud", &self.audience)] {
            if !value.is_empty() && !lists(claims, name, value) {
                claims.insert(name.to_owned(), json!(value));
            }
        }
        if self.lacks_tenant(claims) {
            let covers_all = match claims.get(&self.grants_claim) {
                Some(grants) => *grants == metrics_grant(),
                None => lists(claims, "roles", "admin"),
            };
            let tenant = if covers_all { "*" } else { DEFAULT_TENANT };
            claims.insert(self.tenant_claim.clone(), json!(tenant));
        }
    }

    /// Gives Prometheus's token the grant `metrics`. It keeps other rights that still let it scrape.
    pub(crate) fn allow_metrics(&self, claims: &mut Claims, is_new: bool) {
        // The grants may have had another claim's name.
        let had_grant = claims.values().any(|it| *it == metrics_grant());
        let loses_access = self.lacks_tenant(claims) && lists(claims, "roles", "read-only");
        if !(is_new || had_grant || loses_access) {
            return;
        }
        claims.retain(|name, value| name != "roles" && *value != metrics_grant());
        if self.grants_claim.is_empty() {
            let role = if self.has_tenants() { "admin" } else { "read-only" };
            claims.insert("roles".to_owned(), json!([role]));
        } else {
            claims.insert(self.grants_claim.clone(), metrics_grant());
        }
    }

    /// A node reads the claim's name literally, and then as a path.
    fn lacks_tenant(&self, claims: &Claims) -> bool {
        let mut path = self.tenant_claim.split('.');
        let top = path.next().and_then(|name| claims.get(name));
        let nested = top.and_then(|top| path.try_fold(top, |value, name| value.get(name)));
        self.has_tenants() && !claims.contains_key(&self.tenant_claim) && nested.is_none()
    }
}

fn metrics_grant() -> Value {
    json!([{"allow": ["metrics"]}])
}

fn lists(claims: &Claims, name: &str, value: &str) -> bool {
    claims.get(name).and_then(Value::as_array).is_some_and(|all| all.iter().any(|it| it == value))
}
