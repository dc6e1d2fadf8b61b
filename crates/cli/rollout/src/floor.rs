//! Whether a cluster can be upgraded node by node. `queen deploy` asks this too.

use serde_json::Value;

/// The cluster version from which a rolling upgrade to this release works.
const FLOOR_VERSION: u64 = 15;
/// The first release with that version.
pub const FLOOR_RELEASE: &str = "0.9.0";

/// Whether a node with this response of `/health` rules out a rolling upgrade to this release.
pub fn is_below_floor(health: &Value) -> bool {
    let text = |pointer| health.pointer(pointer).and_then(Value::as_str);
    let is_below = |pointer| {
        health.pointer(pointer).and_then(Value::as_u64).is_some_and(|it| it < FLOOR_VERSION)
    };
    // A leader of the floor's release keeps the old version while a member is absent. A standby
    // has its source's version, and a node that does not serve may still be catching up.
    let keeps_old_version = text("/status") == Some("healthy")
        && !matches!(text("/raft/link/role"), Some("standby" | "demoted"))
        && is_below("/raft/clusterVersion");
    is_below("/raft/kinds") || keeps_old_version
}

/// Whether this release or image tag, such as `0.7.1` or `v0.6.0`, can run beside nodes below the
/// floor. A tag that names no version is taken for a current release.
pub fn runs_beside_old_nodes(release: &str) -> bool {
    let minor_release = |text: &str| -> Option<(u64, u64)> {
        let mut numbers = text.trim_start_matches('v').split('.').map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    minor_release(release).is_some_and(|it| Some(it) <= minor_release(FLOOR_RELEASE))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_floor_is_the_brokers() {
        assert_eq!(FLOOR_VERSION, u64::from(queen_model::FLOOR_VERSION));
        assert_eq!(FLOOR_RELEASE, queen_model::FLOOR_RELEASE);
    }

    #[test]
    fn an_old_program_or_a_serving_primary_of_an_old_version_is_below_the_floor() {
        for (status, role, cluster_version, kinds, expected) in [
            ("healthy", "primary", 15, 15, false),
            ("healthy", "primary", 14, 14, true),
            ("unhealthy", "standby", 14, 14, true),
            ("healthy", "primary", 14, 15, true),
            ("healthy", "standby", 14, 15, false),
            ("unhealthy", "primary", 6, 15, false),
        ] {
            let raft =
                json!({"clusterVersion": cluster_version, "kinds": kinds, "link": {"role": role}});
            let health = json!({"status": status, "raft": raft});
            assert_eq!(is_below_floor(&health), expected, "{health}");
        }
        assert!(!is_below_floor(&Value::Null));
    }

    #[test]
    fn only_releases_up_to_the_floor_run_beside_old_nodes() {
        for release in ["0.9.0", "0.9.3", "v0.8.0", "0.9.0-arm64"] {
            assert!(runs_beside_old_nodes(release), "{release}");
        }
        for release in ["0.10.0", "0.11.0", "1.0.0", "latest", "7", ""] {
            assert!(!runs_beside_old_nodes(release), "{release}");
        }
    }
}
