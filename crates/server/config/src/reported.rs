//! The settings that a node reports to operators over HTTP.

use std::collections::BTreeMap;

use crate::{Environment, Secret, Settings, TABLE, access};

/// The name prefixes of settings that the members of a cluster should share.
const SHARED: &[&str] = &[
    "DEFAULT_",
    "JWT_",
    "PARTITION_CLEANUP_",
    "QUEEN_DEFAULT_",
    "QUEEN_DLQ_",
    "QUEEN_ENCRYPTION_KEY",
    "QUEEN_EPHEMERAL_",
    "QUEEN_EXIT_ON_STORAGE_FAILURE",
    "QUEEN_KAFKA_AUTO_CREATE",
    "QUEEN_KAFKA_DEDUP_",
    "QUEEN_KAFKA_DEFAULT_",
    "QUEEN_KAFKA_EMBEDDED",
    "QUEEN_KAFKA_MAX_",
    "QUEEN_KV_",
    "QUEEN_LINK_HOLD_",
    "QUEEN_LINK_TOKEN",
    "QUEEN_MAX_",
    "QUEEN_MEM",
    "QUEEN_PARTITION_CLEANUP_",
    "QUEEN_QLOG_LANES",
    "QUEEN_QLOG_SHARDS",
    "QUEEN_RAFT_DISK_",
    "QUEEN_RAFT_ELECTION_MS",
    "QUEEN_RAFT_ENTRY_MAX_BYTES",
    "QUEEN_RAFT_GROUPS",
    "QUEEN_RAFT_HEARTBEAT_MS",
    "QUEEN_RAFT_MEMBER_HOLD_",
    "QUEEN_RAFT_REPLICATOR",
    "QUEEN_RAFT_RETENTION_",
    "QUEEN_RAFT_TLS",
    "QUEEN_RAFT_TOKEN",
    "QUEEN_RAFT_TRACE_RETENTION_S",
    "QUEEN_RAFT_TXN_WINDOW_MIN_S",
    "QUEEN_STMT_TIMEOUT_MS",
    "QUEEN_TENANCY_HEADER",
    "QUEEN_TENANT_GROUPS",
    "QUEEN_TIMERS_",
    "QUEEN_TLS_",
    "QUEEN_WHERE_",
    "RETENTION_",
];
/// These are reloaded while the node runs, so their values at the start say nothing.
const RELOADED: [&str; 2] = ["QUEEN_RAFT_TOKEN_ACCEPT", "JWT_SECRET_ACCEPT"];

impl Settings {
    /// The settings that members should share, by name. A secret, a file or a URL is only `set` or
    /// empty: a length or a hash would help to guess a secret, and a URL can contain one.
    /// `JWT_ENABLED` is empty on a node that serves only its own machine.
    pub fn reported(&self, environment: &Environment) -> BTreeMap<String, String> {
        let mut reported = BTreeMap::new();
        for (row, value) in TABLE.iter().zip(self.shown()) {
            let name = row.name();
            if RELOADED.contains(&name) || !SHARED.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            let is_hidden = row.is_secret || name.ends_with("_FILE") || name.ends_with("_URL");
            let value = match &*value {
                "" | Secret::UNSET => String::new(),
                _ if name == "JWT_ENABLED" && access::is_closed(self, environment) => String::new(),
                _ if is_hidden => "set".to_owned(),
                _ => value,
            };
            reported.insert(name.to_owned(), value);
        }
        reported
    }
}
