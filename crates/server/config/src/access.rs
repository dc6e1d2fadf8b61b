//! Whom a node serves. It is closed to other machines until a setting opens it.

use std::net::IpAddr;

use anyhow::{bail, ensure};
use queen_auth::{SECRET_BYTES_MIN, SigningAlgorithm};

use crate::{ClientAuth, Environment, Settings, auth};

/// The settings that open a node, as the end of a sentence.
pub const REMEDY: &str = "set JWT_ENABLED=true to require tokens, or JWT_ENABLED=false to give \
                          every client that can reach the node full access. See docs/security.md";

/// Whether only clients on this machine are served.
pub fn is_closed(settings: &Settings, environment: &Environment) -> bool {
    !(authenticates(settings)
        || environment.is_chosen("JWT_ENABLED")
        || environment.is_chosen("QUEEN_BIND_ADDR"))
}

/// Whether a Raft port that other machines can reach must have a token or mutual TLS. It need not
/// if the HTTP port gives those machines full access anyway.
pub fn needs_raft_secret(settings: &Settings, environment: &Environment) -> bool {
    authenticates(settings)
        || is_closed(settings, environment)
        || is_loopback(&settings.bind_addr.0)
}

/// Whether a page of another site could reach the node under that site's name. A token or a
/// certificate's name prevents that.
pub fn is_open_to_rebinding(settings: &Settings) -> bool {
    !(settings.jwt_enabled || requires_tls(settings))
}

/// Whether a host name or an address, with or without brackets, is that of the loopback interface.
pub fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn requires_tls(settings: &Settings) -> bool {
    !settings.tls_cert_file.is_empty() && !settings.tls_allow_plaintext
}

fn authenticates(settings: &Settings) -> bool {
    let requires_certificates = requires_tls(settings)
        && !settings.tls_client_ca_file.is_empty()
        && settings.tls_client_auth == ClientAuth::Required;
    settings.jwt_enabled || requires_certificates
}

/// The settings that are given, and that protect nothing while `JWT_ENABLED` is false.
pub fn unused_token_settings(settings: &Settings) -> Vec<&'static str> {
    let given = [
        ("JWT_SECRET", settings.jwt_secret.text().is_some()),
        ("JWT_PUBLIC_KEY", settings.jwt_public_key.text().is_some()),
        ("JWT_JWKS_URL", !settings.jwt_jwks_url.is_empty()),
        ("JWT_ISSUER", !settings.jwt_issuer.is_empty()),
        ("JWT_AUDIENCE", !settings.jwt_audience.is_empty()),
        ("JWT_REQUIRE_EXP", settings.jwt_require_exp),
        ("JWT_ROLE_GRANTS_FILE", !settings.jwt_role_grants_file.is_empty()),
        ("JWT_REVOKED_FILE", !settings.jwt_revoked_file.is_empty()),
        ("JWT_TENANT_CLAIM", !settings.jwt_tenant_claim.is_empty()),
    ];
    let unused = given.into_iter().filter(|(_, is_given)| *is_given && !settings.jwt_enabled);
    unused.map(|(name, _)| name).collect()
}

/// Refuses settings that promise more protection than they give.
pub(crate) fn check(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    let mut unused = unused_token_settings(settings);
    // A shell may export the secret for `queen token`.
    unused.retain(|name| !(environment.is_development() && *name == "JWT_SECRET"));
    ensure!(
        unused.is_empty() || environment.is_chosen("JWT_ENABLED"),
        "{} would protect nothing, because JWT_ENABLED is not set: {REMEDY}",
        unused.join(" and ")
    );
    ensure!(
        !(settings.requires_access_choice && is_closed(settings, environment)),
        "nothing says whom this node serves, and its clients are on other machines or in other \
         containers: {REMEDY}"
    );
    if settings.jwt_enabled { check_tokens(settings) } else { Ok(()) }
}

fn check_tokens(settings: &Settings) -> anyhow::Result<()> {
    let options = auth::auth_options(settings);
    if options.secret.is_some_and(|secret| secret.len() < SECRET_BYTES_MIN) {
        bail!(queen_auth::ShortSecret);
    }
    // The operator's own key pair has no issuer's URL.
    let has_providers_keys = options.jwks.is_some()
        || options.public_key.is_some()
            && queen_auth::discovery_url(&settings.jwt_issuer).is_some();
    let uses_keys = !options.algorithm.only().is_some_and(SigningAlgorithm::uses_secret);
    ensure!(
        !(has_providers_keys && uses_keys && settings.jwt_audience.is_empty()),
        "JWT_AUDIENCE is not set, so the node would accept the tokens that the identity provider \
         has issued for other applications: set it to the `aud` claim of your clients' tokens, or \
         to * to accept any"
    );
    Ok(())
}
