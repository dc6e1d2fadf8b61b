//! Warnings about the settings. A start logs them and `queen config` prints them.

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
    if settings.raft_token_optional {
        let text = "QUEEN_RAFT_TOKEN_OPTIONAL is true, so a peer needs no token: unset it once \
                    every member has QUEEN_RAFT_TOKEN";
        warnings.push(text.to_owned());
    }
    warnings.extend(authentication(settings));
    warnings
}

/// Settings that suggest a protection that the operator has turned off.
fn authentication(settings: &Settings) -> Option<String> {
    let set = queen_config::access::unused_token_settings(settings);
    (!set.is_empty())
        .then(|| format!("authentication is off: set JWT_ENABLED=true to use {}", set.join(", ")))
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
        assert_eq!(warning(&[("JWT_SECRET", &"s".repeat(32)), ("JWT_ENABLED", "true")]), None);
    }

    #[test]
    fn joining_without_the_replicator() {
        let environment = Environment::new([("QUEEN_RAFT_JOIN".into(), "true".into())]).unwrap();
        let warnings = ineffective(&Settings::read(&environment).unwrap(), &environment);
        assert!(warnings.concat().contains("without QUEEN_RAFT_REPLICATOR=openraft"));
    }
}
