//! Warnings about the settings. A start logs them and `queen config` prints them.

use queen_config::{Environment, Settings};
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
    warnings
}
