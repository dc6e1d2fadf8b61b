//! The settings of authentication.

use std::time::Duration;

use queen_auth::{AuthOptions, JwksOptions, RoleNames};

use crate::Settings;

/// A token with an unknown key has published keys read again, at most this often.
const UNKNOWN_KEY_PAUSE: Duration = Duration::from_secs(5);

/// The settings of authentication, whether it is on or not.
pub fn options(settings: &Settings) -> AuthOptions {
    let filled = |text: &String| if text.is_empty() { None } else { Some(text.clone()) };
    let jwks = filled(&settings.jwt_jwks_url).map(|url| JwksOptions {
        url,
        refresh: Duration::from_secs(settings.jwt_jwks_refresh_s),
        timeout: Duration::from_millis(settings.jwt_jwks_timeout_ms),
        unknown_key_pause: UNKNOWN_KEY_PAUSE,
    });
    let skip_paths = settings.jwt_skip_paths.split(',').map(str::trim);
    AuthOptions {
        algorithm: settings.jwt_algorithm.0,
        secret: settings.jwt_secret.text().map(str::to_owned),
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
        skip_paths: skip_paths.filter(|path| !path.is_empty()).map(str::to_owned).collect(),
    }
}
