//! Warnings about the settings. A start logs them and `queen config` prints them.

use queen_auth::SigningAlgorithm;
use queen_config::{Environment, Replicator, Settings};
use queen_http::SubscribeDefault;

/// Settings that parse but do not have the effect that they suggest.
pub(crate) fn ineffective(settings: &Settings, environment: &Environment) -> Vec<String> {
    let mut warnings = Vec::new();
    let mode = &settings.subscription_mode;
    if SubscribeDefault::known(mode).is_none() {
        warnings.push(format!(
            "unknown DEFAULT_SUBSCRIPTION_MODE {mode:?} is treated as all: use new or all"
        ));
    }
    if settings.memory_soft_pct > settings.memory_hard_pct {
        warnings.push("QUEEN_MEMGUARD_SOFT_PCT has no effect above QUEEN_MEMGUARD_HARD_PCT".into());
    }
    let high = settings.disk_high_pct;
    if settings.disk_low_pct > high && environment.is_filled("QUEEN_RAFT_DISK_LOW_PCT") {
        warnings.push(format!(
            "QUEEN_RAFT_DISK_LOW_PCT is above QUEEN_RAFT_DISK_HIGH_PCT: using {high} %"
        ));
    }
    if !settings.kafka_embedded && !settings.kafka_advertised_addr.is_empty() {
        warnings.push(
            "QUEEN_KAFKA_ADVERTISED_ADDR has no effect without QUEEN_KAFKA_EMBEDDED=true".into(),
        );
    }
    if settings.raft_join && settings.replicator == Replicator::Local {
        warnings.push("QUEEN_RAFT_JOIN has no effect without QUEEN_RAFT_REPLICATOR=openraft: this is a single node".into());
    }
    if settings.tenancy_header && (!settings.jwt_enabled || settings.jwt_tenant_claim.is_empty()) {
        let text = "without JWT_TENANT_CLAIM, a tenant's admin can change its own quota: make the \
                    proxy block PUT and DELETE on /api/v1/quota for all but operators";
        warnings.push(text.to_owned());
    }
    warnings.extend(authentication(settings));
    warnings
}

/// Settings that suggest a protection that the node does not have.
fn authentication(settings: &Settings) -> Option<String> {
    if settings.jwt_enabled {
        let options = queen_config::auth::auth_options(settings);
        let is_secret_only = options.algorithm.only().is_some_and(SigningAlgorithm::uses_secret);
        let accepts_any = options.jwks.is_some() && !is_secret_only && options.audience.is_none();
        let text = "JWT_AUDIENCE is not set, so tokens that the identity provider issued for other \
                    applications are accepted: set JWT_AUDIENCE";
        return accepts_any.then(|| text.to_owned());
    }
    let protections = [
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
    let set: Vec<_> =
        protections.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
    (!set.is_empty()).then(|| {
        format!(
            "authentication is off, and any client has full access: set JWT_ENABLED=true to use {}",
            set.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(pairs: &[(&str, &str)]) -> Option<String> {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        authentication(&Settings::read(&Environment::new(pairs).unwrap()).unwrap())
    }

    #[test]
    fn a_protection_without_jwt_enabled() {
        assert_eq!(warning(&[]), None);
        let text = warning(&[("JWT_SECRET", "s3cr3t"), ("JWT_ISSUER", "a")]).unwrap();
        assert!(text.ends_with("JWT_ENABLED=true to use JWT_SECRET, JWT_ISSUER"), "{text}");
        assert_eq!(warning(&[("JWT_SECRET", "s3cr3t"), ("JWT_ENABLED", "true")]), None);
    }

    #[test]
    fn joining_without_the_replicator() {
        let environment = Environment::new([("QUEEN_RAFT_JOIN".into(), "true".into())]).unwrap();
        let warnings = ineffective(&Settings::read(&environment).unwrap(), &environment);
        assert!(warnings.concat().contains("without QUEEN_RAFT_REPLICATOR=openraft"));
    }

    #[test]
    fn a_proxy_without_a_tenant_claim() {
        let proxy = [("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")];
        let claim = [("JWT_ENABLED", "true"), ("JWT_SECRET", "s"), ("JWT_TENANT_CLAIM", "org")];
        for (more, warns) in [(&[][..], true), (&claim, false)] {
            let pairs = proxy.iter().chain(more).map(|it| (it.0.to_owned(), it.1.to_owned()));
            let environment = Environment::new(pairs).unwrap();
            let warnings = ineffective(&Settings::read(&environment).unwrap(), &environment);
            assert_eq!(warnings.concat().contains("/api/v1/quota"), warns);
        }
    }

    #[test]
    fn published_keys_without_an_audience() {
        let (on, auto) = (("JWT_ENABLED", "true"), ("JWT_ALGORITHM", "auto"));
        for source in [("JWT_JWKS_URL", "https://a.test/keys"), ("JWT_ISSUER", "https://a.test")] {
            assert!(warning(&[on, auto, source]).unwrap().contains("set JWT_AUDIENCE"));
            assert_eq!(warning(&[on, auto, source, ("JWT_AUDIENCE", "queen")]), None);
        }
    }
}
