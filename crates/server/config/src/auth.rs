//! The settings of authentication.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use queen_auth::{
    Accepted, AuthOptions, Authenticator, Credentials, JwksOptions, Keeper, RoleNames,
    SigningAlgorithm, discovery_url,
};

use crate::{Secret, Settings, file};

/// A token with an unknown key has published keys read again, at most this often.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(5);

/// The authenticator of these settings, and the task that loads its JWKS.
///
/// # Errors
/// The settings are invalid, or the system has no root certificates for an https URL.
pub fn new_authenticator(settings: &Settings) -> anyhow::Result<(Authenticator, Option<Keeper>)> {
    let (authenticator, keeper) = Authenticator::new(auth_options(settings))?;
    authenticator.reload(&credentials(settings)?)?;
    Ok((authenticator.with_claims(&settings.jwt_grants_claim, &settings.jwt_tenant_claim), keeper))
}

pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    auth_options(settings).check()?;
    Ok(credentials(settings)?.check()?)
}

/// Reads the secrets and the revocations as their files are now.
///
/// The files beside the secret need no setting, so that older settings cannot revive a token.
///
/// # Errors
/// A file cannot be read, or that of the secret is empty.
pub fn credentials(settings: &Settings) -> anyhow::Result<Credentials> {
    let (secret, accept) = (&settings.jwt_secret, &settings.jwt_secret_accept);
    let read =
        |path: PathBuf| file::secret(&path, true).with_context(|| path.display().to_string());
    let filled = |text: String| Some(text).filter(|text| !text.is_empty());
    let mut credentials = Credentials::default();
    if accepts_secret(settings) {
        credentials.secret = filled(secret.reload()?);
        let is_set = accept.text().is_some() || accept.is_reloadable();
        let sibling = beside(secret, ".accept")?.filter(|_| !is_set);
        credentials.accept = filled(sibling.map_or_else(|| accept.reload(), read)?);
    }
    let named = filled(settings.jwt_revoked_file.clone()).map(PathBuf::from);
    for path in named.into_iter().chain(beside(secret, ".revoked")?) {
        let revoked = read(path.clone()).context("cannot read the list of revocations")?;
        let list = Credentials { revoked, ..Credentials::default() };
        list.check().with_context(|| path.display().to_string())?;
        credentials.revoked += &list.revoked;
        credentials.revoked.push('\n');
    }
    Ok(credentials)
}

/// The file that is named like a secret's, with a suffix, if it exists.
fn beside(secret: &Secret, suffix: &str) -> anyhow::Result<Option<PathBuf>> {
    let Some(mut path) = secret.1.as_ref().map(|file| file.path.clone()) else { return Ok(None) };
    path.as_mut_os_string().push(suffix);
    Ok(path.try_exists().with_context(|| path.display().to_string())?.then_some(path))
}

/// Whether a token that is signed with `JWT_SECRET` can be accepted. Otherwise it is not used.
fn accepts_secret(settings: &Settings) -> bool {
    settings.jwt_algorithm.only().is_none_or(SigningAlgorithm::uses_secret)
}

/// The issuer's discovery document, if the keys come from there: no key is set, and the algorithm does not need a secret.
/// HS256 counts as unset, because it is the default.
fn discovery(settings: &Settings) -> Option<String> {
    let has_key = settings.jwt_secret.text().is_some()
        || settings.jwt_public_key.text().is_some()
        || !settings.jwt_jwks_url.is_empty();
    let needs_secret = matches!(
        settings.jwt_algorithm.only(),
        Some(SigningAlgorithm::Hs384 | SigningAlgorithm::Hs512)
    );
    discovery_url(&settings.jwt_issuer).filter(|_| !has_key && !needs_secret)
}

/// The settings of authentication, whether it is on or not.
pub fn auth_options(settings: &Settings) -> AuthOptions {
    let filled = |text: &String| if text.is_empty() { None } else { Some(text.clone()) };
    let discovery = discovery(settings);
    let algorithm = match settings.jwt_algorithm {
        Accepted::HS256 if discovery.is_some() => Accepted::Auto,
        accepted => accepted,
    };
    let jwks = filled(&settings.jwt_jwks_url).or(discovery).map(|url| JwksOptions {
        url,
        refresh: Duration::from_secs(settings.jwt_jwks_refresh_s),
        timeout: Duration::from_millis(settings.jwt_jwks_timeout_ms),
        unknown_key_pause: UNKNOWN_KEY_PAUSE,
    });
    AuthOptions {
        algorithm,
        secret: settings.jwt_secret.text().filter(|_| accepts_secret(settings)).map(str::to_owned),
        public_key: settings.jwt_public_key.text().map(str::to_owned),
        jwks,
        issuer: filled(&settings.jwt_issuer),
        audience: settings.audience().map(str::to_owned),
        clock_skew: Duration::from_secs(settings.jwt_clock_skew_s),
        require_exp: settings.jwt_require_exp,
        roles_claim: settings.jwt_roles_claim.clone(),
        roles_array_claim: settings.jwt_roles_array_claim.clone(),
        role_names: RoleNames {
            admin: settings.jwt_role_admin.clone(),
            read_write: settings.jwt_role_read_write.clone(),
            read_only: settings.jwt_role_read_only.clone(),
            write_only: settings.jwt_role_write_only.clone(),
        },
        skip_paths: settings.jwt_skip_paths.items().map(str::to_owned).collect(),
    }
}
