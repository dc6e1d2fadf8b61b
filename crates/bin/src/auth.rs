//! Authentication as the settings have it.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use anyhow::{Context, ensure};
use queen_access::RoleGrants;
use queen_auth::{Authenticator, Credentials, Keeper, RoleNames};
use queen_config::Settings;
use queen_config::auth::{auth_options, credentials, new_authenticator};
use queen_http::AccessOptions;
use tokio::runtime::Runtime;

use crate::service::Reloads;
use crate::watched::{self, Watch, Watched};

const ROLE_GRANTS_BYTES_MAX: u64 = 16 << 20;

/// What lets callers in, when the settings ask for it.
pub(crate) struct Auth(Option<(Authenticator, Option<Keeper>)>);

impl Auth {
    /// # Errors
    /// Settings that nobody can be let in with; the text is that of the FATAL line.
    pub(crate) fn open(settings: &Settings) -> anyhow::Result<Self> {
        if !settings.jwt_enabled {
            return Ok(Self(None));
        }
        Ok(Self(Some(new_authenticator(settings).context("JWT_ENABLED is true")?)))
    }

    /// Begins to read published keys, if there are any.
    pub(crate) fn start(self, runtime: &Runtime) -> Option<Arc<Authenticator>> {
        let (authenticator, keeper) = self.0?;
        if let Some(keeper) = keeper {
            runtime.spawn(keeper.run());
        }
        Some(Arc::new(authenticator))
    }
}

/// Reloads the secrets and the revocations, if they come from files.
pub(crate) fn watch(
    authenticator: Option<&Arc<Authenticator>>,
    settings: &Settings,
    reloads: &Reloads,
) -> anyhow::Result<Watch> {
    let has_files = settings.jwt_secret.is_reloadable()
        || settings.jwt_secret_accept.is_reloadable()
        || !settings.jwt_revoked_file.is_empty();
    let Some(authenticator) = authenticator.filter(|_| has_files).cloned() else { return Ok(None) };
    let active = credentials(settings)?;
    authenticator.reload(&active)?;
    watched::start(Files { authenticator, settings: settings.clone() }, active, settings, reloads)
}

struct Files {
    authenticator: Arc<Authenticator>,
    settings: Settings,
}

impl Watched for Files {
    const NAME: &str = "the JWT secrets and revocations";
    type Content = Credentials;

    fn read(&self) -> anyhow::Result<Credentials> {
        credentials(&self.settings)
    }

    fn apply(&mut self, credentials: Credentials) -> anyhow::Result<()> {
        self.authenticator.reload(&credentials)?;
        tracing::info!(revocations = self.authenticator.revocations(), "reloaded {}", Self::NAME);
        Ok(())
    }

    fn on_failure(&self) {
        self.authenticator.set_outdated();
    }
}

/// How tokens map to grants and tenants.
///
/// # Errors
/// The file of role grants cannot be read, or is invalid.
pub(crate) fn access(settings: &Settings) -> anyhow::Result<AccessOptions> {
    let mut access = AccessOptions::default();
    if !settings.jwt_enabled {
        return Ok(access);
    }
    access.tenant_claim = Some(settings.jwt_tenant_claim.clone()).filter(|name| !name.is_empty());
    access.role_grants = role_grants(settings)?;
    Ok(access)
}

/// The roles of `JWT_ROLE_GRANTS_FILE`, if it is set.
pub(crate) fn role_grants(settings: &Settings) -> anyhow::Result<RoleGrants> {
    match &*settings.jwt_role_grants_file {
        "" => Ok(RoleGrants::default()),
        path => read_role_grants(settings).with_context(|| format!("JWT_ROLE_GRANTS_FILE={path}")),
    }
}

fn read_role_grants(settings: &Settings) -> anyhow::Result<RoleGrants> {
    let (file, mut text) = (File::open(&settings.jwt_role_grants_file)?, String::new());
    let bytes = file.take(ROLE_GRANTS_BYTES_MAX + 1).read_to_string(&mut text)?;
    ensure!(bytes as u64 <= ROLE_GRANTS_BYTES_MAX, "the file is larger than 16 MiB");
    let roles = RoleGrants::parse(&text)?;
    let RoleNames { admin, read_write, read_only, write_only } = auth_options(settings).role_names;
    for name in [admin, read_write, read_only, write_only] {
        ensure!(
            !roles.has(&name),
            "{name:?} is a built-in role, which always covers every queue: choose another name"
        );
    }
    Ok(roles)
}

#[cfg(test)]
mod tests {
    use queen_auth::AuthOptions;

    use super::*;
    use queen_config::Environment;

    const RSA: &str = include_str!("../../api/auth/tests/keys/rsa-a.pub.pem");
    const ED: &str = include_str!("../../api/auth/tests/keys/ed.pub.pem");

    fn read(pairs: &[(&str, &str)]) -> Result<Settings, String> {
        let all = pairs.iter().chain(&[("JWT_ENABLED", "true")]);
        let all = all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Settings::read(&Environment::new(all).unwrap()).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn where_nothing_is_set_the_defaults_count() {
        let settings = Settings::read(&Environment::new([]).unwrap()).unwrap();
        assert!(auth_options(&settings) == AuthOptions::default());
    }

    #[test]
    fn every_kind_of_key_starts() {
        let long = "a secret that is long enough to be one";
        let escaped = RSA.replace('\n', "\\n");
        for pairs in [
            &[("JWT_SECRET", long)][..],
            &[("JWT_SECRET", long), ("JWT_ALGORITHM", "HS512")],
            &[("JWT_SECRET", long), ("JWT_ALGORITHM", "auto")],
            &[("JWT_SECRET", long), ("JWT_ALGORITHM", "")],
            &[("JWT_PUBLIC_KEY", RSA), ("JWT_ALGORITHM", "RS256")],
            &[("JWT_PUBLIC_KEY", &escaped), ("JWT_ALGORITHM", "auto")],
            &[("JWT_PUBLIC_KEY", ED), ("JWT_ALGORITHM", "EdDSA")],
            &[("JWT_JWKS_URL", "http://127.0.0.1:1/keys"), ("JWT_ALGORITHM", "RS384")],
        ] {
            let settings = read(pairs).unwrap_or_else(|error| panic!("{pairs:?}: {error}"));
            assert!(Auth::open(&settings).unwrap().0.is_some(), "{pairs:?}");
        }
        let off = Settings::read(&Environment::new([]).unwrap()).unwrap();
        assert!(Auth::open(&off).unwrap().0.is_none());
    }

    #[test]
    fn what_nobody_can_be_let_in_with_names_its_variable() {
        for (pairs, name) in [
            (&[][..], "JWT_SECRET"),
            (&[("JWT_SECRET", "")], "JWT_SECRET"),
            (&[("JWT_SECRET", " \t")], "JWT_SECRET"),
            (&[("JWT_PUBLIC_KEY", " "), ("JWT_ALGORITHM", "auto")], "JWT_PUBLIC_KEY"),
            (&[("JWT_PUBLIC_KEY", RSA)], "JWT_SECRET"),
            (&[("JWT_SECRET", RSA)], "JWT_SECRET"),
            (&[("JWT_ALGORITHM", "RS256"), ("JWT_SECRET", "s3cr3t")], "JWT_PUBLIC_KEY"),
            (&[("JWT_ALGORITHM", "RS256"), ("JWT_PUBLIC_KEY", ED)], "JWT_PUBLIC_KEY"),
            (&[("JWT_ALGORITHM", "auto"), ("JWT_PUBLIC_KEY", "s3cr3t")], "JWT_PUBLIC_KEY"),
            (&[("JWT_ALGORITHM", "auto")], "JWT_JWKS_URL"),
            (&[("JWT_ALGORITHM", "auto"), ("JWT_JWKS_URL", "issuer/keys")], "JWT_JWKS_URL"),
            (&[("JWT_ALGORITHM", "auto"), ("JWT_JWKS_URL", "http://u:s3cr3t@h/")], "JWT_JWKS_URL"),
            (&[("JWT_SECRET", "s3cr3t"), ("JWT_SKIP_PATHS", "/health,status")], "JWT_SKIP_PATHS"),
        ] {
            let error = read(pairs).unwrap_err();
            assert!(error.contains(name), "{pairs:?}: {error}");
            assert!(!error.contains("s3cr3t"), "{error}");
        }
    }

    #[test]
    fn the_list_of_open_paths() {
        let secret = ("JWT_SECRET", "a secret that is long enough to be one");
        let open = |text| {
            let pairs = [secret, ("JWT_SKIP_PATHS", text)];
            auth_options(&read(&pairs).unwrap()).skip_paths
        };
        assert_eq!(open("/health, /metrics/ ,,"), ["/health", "/metrics/"]);
        assert_eq!(open(""), [""; 0]);
        let settings = read(&[secret]).unwrap();
        let default = ["/health", "/metrics/prometheus", "/metrics", "/"];
        assert_eq!(auth_options(&settings).skip_paths, default);
        let settings = read(&[secret, ("JWT_TENANT_CLAIM", "org")]).unwrap();
        assert_eq!(auth_options(&settings).skip_paths, ["/health", "/"]);
    }
}
