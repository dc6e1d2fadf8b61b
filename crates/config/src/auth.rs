//! The settings of authentication.

use std::time::Duration;

use queen_auth::{
    Accepted, AuthOptions, Authenticator, JwksOptions, Keeper, RoleNames, SigningAlgorithm,
    discovery_url,
};

use crate::NodeSettings;
#[expect(deprecated, reason = "the paths of an earlier release")]
pub use crate::compat::{authenticator, options};

/// A token with an unknown key has published keys read again, at most this often.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(5);

/// The authenticator of these settings, and the task that loads its JWKS.
///
/// # Errors
/// The settings are invalid, or the system has no root certificates for an https URL.
pub fn new_authenticator(
    settings: &NodeSettings,
) -> anyhow::Result<(Authenticator, Option<Keeper>)> {
    let (mut authenticator, keeper) = Authenticator::new(auth_options(settings))?;
    if let Some(only) = settings.jwt_algorithm.1 {
        authenticator = authenticator.with_algorithm(only)?;
    }
    Ok((authenticator.with_claims(&settings.jwt_grants_claim, &settings.jwt_tenant_claim), keeper))
}

pub(crate) fn check(settings: &NodeSettings) -> anyhow::Result<()> {
    let options = auth_options(settings);
    let narrowed = settings.jwt_algorithm.1.map_or(Ok(()), |only| options.check_algorithm(only));
    match options.check() {
        // The other error names the algorithm of the setting instead of `auto`.
        Err(queen_auth::AuthError::NoKey { .. }) if narrowed.is_err() => {}
        checked => checked?,
    }
    Ok(narrowed?)
}

/// The issuer's discovery document, if the keys come from there: no key is set, and the algorithm does not need a secret.
/// HS256 counts as unset, because it is the default.
fn discovery(settings: &NodeSettings) -> Option<String> {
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
pub fn auth_options(settings: &NodeSettings) -> AuthOptions {
    let filled = |text: &String| if text.is_empty() { None } else { Some(text.clone()) };
    let discovery = discovery(settings);
    let algorithm = match settings.jwt_algorithm.0 {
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
        secret: settings
            .jwt_secret
            .text()
            .filter(|_| settings.jwt_algorithm.1.is_none())
            .map(str::to_owned),
        public_key: settings.jwt_public_key.text().map(str::to_owned),
        jwks,
        issuer: filled(&settings.jwt_issuer),
        audience: filled(&settings.jwt_audience),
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
