//! The table of settings: names, defaults, ranges and meaning.

use crate::choices::{ClientAuth, KafkaSasl, RaftTls};
use crate::source::Environment;
use crate::values::{
    self, Algorithm, ByteBudget, Filter, Host, LogFiles, NodeId, OwnNumber, Parse, Peers, Percent,
    Replicator, Secret, ServerId, Shards, SkipList, Threads,
};

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// The line of the boot log that shows it.
    pub(crate) area: &'static str,
    /// The first that is set counts.
    pub(crate) names: &'static [&'static str],
    pub(crate) default: &'static str,
    /// Range of a number; everything for the rest.
    pub(crate) range: (u64, u64),
    /// What it takes, when that is not a range.
    pub(crate) accepts: &'static str,
    /// Whether an empty text is a value; otherwise it is the default.
    pub(crate) takes_empty: bool,
    /// Whether `NAME_FILE` may name a file that holds it.
    pub(crate) is_secret: bool,
    pub(crate) unit: &'static str,
    pub(crate) meaning: &'static str,
}

impl Setting {
    /// Whether its value is a comma-separated list.
    pub(crate) fn is_list(&self) -> bool {
        [self.accepts, self.meaning].iter().any(|text| text.contains("comma-separated"))
    }

    /// Its first name.
    pub(crate) fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }

    pub(crate) fn is_number(&self) -> bool {
        self.range != ANY || !self.unit.is_empty()
    }
}

/// The range of a value that is no number.
pub(crate) const ANY: (u64, u64) = (0, u64::MAX);

macro_rules! settings {
    ($($(#[$attribute:meta])* struct $name:ident { $($area:literal { $(
        $field:ident: $type:ty = $names:expr, $default:literal, $range:expr, $unit:literal,
        $meaning:literal;
    )* })* })*) => {
        /// All rows, area by area.
        pub(crate) const TABLE: &[Setting] = &[ $($($( Setting {
            area: $area,
            names: &$names,
            default: $default,
            range: $range,
            accepts: <$type as Parse>::ACCEPTS,
            takes_empty: <$type as Parse>::TAKES_EMPTY,
            is_secret: <$type as Parse>::IS_SECRET,
            unit: $unit,
            meaning: $meaning,
        }, )*)*)* ];

        $(
            $(#[$attribute])*
            #[derive(Clone, Debug)]
            pub struct $name { $($( #[doc = $meaning] pub $field: $type, )*)* }

            impl $name {
                /// Reads each value without checking that a node could start with all of them.
                ///
                /// # Errors
                /// The first value that does not parse, by name.
                pub fn parse(environment: &Environment) -> anyhow::Result<Self> {
                    let row = |names: &[&str]| TABLE.iter().find(|row| row.names == names);
                    Ok(Self { $($( $field: environment.value(row(&$names))?, )*)* })
                }

                /// The effective values as shown, in the table's order.
                pub(crate) fn shown(&self) -> Vec<String> {
                    vec![ $($( self.$field.to_string(), )*)* ]
                }
            }
        )*
    };
}

settings! {
/// Everything an operator chose, checked. It gets no new fields; those go to [`MoreSettings`].
struct Settings {
    "server" {
        port: u64 = ["PORT"], "6632", (0, 65_535), "", "HTTP port; 0 picks a free port";
        bind_addr: Host = ["QUEEN_BIND_ADDR"], "0.0.0.0", ANY, "",
            "Host or address to listen on, without a port; an IPv6 address in brackets. On a member whose own HTTP address is IPv6, the default is `[::]`";
        max_body_bytes: u64 = ["QUEEN_MAX_BODY_BYTES"], "67108864", (1024, 1 << 40), "bytes",
            "Maximum request body size; larger requests get 413";
        server_id: ServerId = ["QUEEN_SERVER_ID", "HOSTNAME"], "random", ANY, "",
            "Node name in logs and in the dashboard";
        statement_timeout_ms: u64 = ["QUEEN_STMT_TIMEOUT_MS"], "30000", (1, 60_000), "ms",
            "Timeout for acks, lease extensions, configuration changes and deletes";
        default_timeout_ms: u64 = ["DEFAULT_TIMEOUT", "POP_DEFAULT_TIMEOUT_MS"], "30000",
            (1, 60_000), "ms", "Default wait time of a pop, and timeout of a push";
        subscription_mode: String = ["DEFAULT_SUBSCRIPTION_MODE"], "new", ANY, "",
            "Default start position for a new consumer group: `new` or `latest` (also `new-only`, `new_only`, `newonly`, `now`), or `all` or `earliest`. Any other value means `all`, with a warning";
        dlq_max_rows: u64 = ["QUEEN_DLQ_MAX_ROWS_PER_QUEUE"], "0", ANY, "rows",
            "Maximum dead letters per queue; the oldest are deleted. 0 is unlimited";
        dlq_max_bytes: u64 = ["QUEEN_DLQ_MAX_BYTES_PER_QUEUE"], "0", ANY, "bytes",
            "Maximum total payload size of dead letters per queue; the oldest are deleted. 0 is unlimited";
        dlq_max_age_s: u64 = ["QUEEN_DLQ_MAX_AGE_S"], "0", ANY, "s",
            "Age at which a dead letter is deleted. 0 is unlimited";
        retry_delay_ms: u64 = ["QUEEN_DEFAULT_RETRY_DELAY_MS"], "0", (0, 2_147_483_647), "ms",
            "Delay before a failed message is redelivered, for queues that do not set `retryDelay`. Use the same value on every node";
        http_threads: Threads = ["QUEEN_HTTP_THREADS"], "auto", (1, 1024), "threads",
            "Number of HTTP threads; auto is half the CPU cores, and at least 1";
    }
    "limits" {
        connections_max: u64 = ["QUEEN_MAX_CONNECTIONS"], "16384", (1, 1 << 24), "connections",
            "Maximum open HTTP connections, subject to the open-file limit. Further connections serve one request and cannot long-poll";
        header_timeout_ms: u64 = ["QUEEN_HTTP_HEADER_READ_TIMEOUT_MS"], "0", (0, 86_400_000), "ms",
            "Close an HTTP/1 connection after this long idle or without complete request headers; 0 is 75 s idle and 10 s for headers";
        idle_timeout_ms: u64 = ["QUEEN_HTTP_IDLE_TIMEOUT_MS"], "0", (0, 86_400_000), "ms",
            "Close an HTTP/1 connection after this long without a request. Set it above the idle timeout of your load balancer; 0 leaves it to `QUEEN_HTTP_HEADER_READ_TIMEOUT_MS`";
        parked_pops_max: u64 = ["QUEEN_MAX_PARKED_POPS"], "0", (0, 1 << 24), "pops",
            "Maximum concurrent pops with `wait=true` on this node. Further pops return immediately, empty if no message is ready; 0 is unlimited";
        memory_limit_bytes: u64 = ["QUEEN_MEMORY_LIMIT_BYTES"], "0", ANY, "bytes",
            "Limit for the memory guard and for default cache sizes. The cgroup's limit applies if it is lower or this is 0; see docs/host.md";
        memory_soft_pct: u64 = ["QUEEN_MEMGUARD_SOFT_PCT"], "80", (1, 100), "%",
            "Memory use at which heavy reads get 503 `memory_pressure`";
        memory_hard_pct: u64 = ["QUEEN_MEMGUARD_HARD_PCT"], "90", (1, 100), "%",
            "Memory use at which heavy reads and writes that add data get 503 `memory_pressure`";
        heavy_reads_max: u64 = ["QUEEN_HEAVY_READS_MAX"], "32", (0, 1 << 20), "requests",
            "Maximum concurrent heavy reads. Further reads wait 2 s and then get 503 `busy`; 0 is unlimited";
        fetch_wake_ms: u64 = ["QUEEN_FETCH_TOPIC_WAKE_MS"], "5", (0, 60_000), "ms",
            "A fetch that has waited this long and read nothing returns once another partition of its queue is written; 0 keeps it waiting";
    }
    "logging" {
        log_filter: Filter = ["RUST_LOG", "LOG_LEVEL"], "info", ANY, "",
            "Log level, or a list of target=level filters";
        log_json: bool = ["QUEEN_LOG_JSON"], "false", ANY, "", "Log one JSON object per line";
    }
    "tls" {
        tls_cert_file: String = ["QUEEN_TLS_CERT_FILE"], "", ANY, "",
            "PEM certificate chain of the HTTP port; empty serves plain HTTP";
        tls_key_file: String = ["QUEEN_TLS_KEY_FILE"], "", ANY, "",
            "PEM private key of `QUEEN_TLS_CERT_FILE`";
        tls_client_ca_file: String = ["QUEEN_TLS_CLIENT_CA_FILE"], "", ANY, "",
            "PEM certificates of the CAs that sign client certificates; empty asks for no client certificate";
        tls_client_auth: ClientAuth = ["QUEEN_TLS_CLIENT_AUTH"], "required", ANY, "",
            "Whether a client must present a certificate when `QUEEN_TLS_CLIENT_CA_FILE` is set";
        tls_allow_plaintext: bool = ["QUEEN_TLS_ALLOW_PLAINTEXT"], "false", ANY, "",
            "Also accept plain HTTP on the TLS port, while clients move to TLS";
        tls_reload_ms: u64 = ["QUEEN_TLS_RELOAD_INTERVAL_MS"], "5000", (10, 86_400_000), "ms",
            "Interval at which certificate, key, CA and Raft token files are read again";
        raft_tls: RaftTls = ["QUEEN_RAFT_TLS"], "auto", ANY, "",
            "Mutual TLS between nodes. accept takes both kinds of connection and connects without TLS, prefer takes both and connects with TLS, require uses only TLS; auto is require if `QUEEN_RAFT_TLS_CA_FILE` is set, and otherwise off";
        raft_tls_ca_file: String = ["QUEEN_RAFT_TLS_CA_FILE"], "", ANY, "",
            "PEM certificates of the CAs that sign the nodes' certificates";
        raft_tls_cert_file: String = ["QUEEN_RAFT_TLS_CERT_FILE"], "", ANY, "",
            "PEM certificate chain that this node presents to other nodes; empty uses `QUEEN_TLS_CERT_FILE`";
        raft_tls_key_file: String = ["QUEEN_RAFT_TLS_KEY_FILE"], "", ANY, "",
            "PEM private key of `QUEEN_RAFT_TLS_CERT_FILE`; empty uses `QUEEN_TLS_KEY_FILE`";
    }
    "auth" {
        jwt_enabled: bool = ["JWT_ENABLED"], "false", ANY, "",
            "Require a token on every request; with false, any client that can reach the port has full access";
        jwt_algorithm: Algorithm = ["JWT_ALGORITHM"], "HS256", ANY, "",
            "Token signature algorithm. Each RS name accepts all three, and so does each PS name; auto accepts any algorithm with a configured key";
        jwt_secret: Secret = ["JWT_SECRET"], "", ANY, "", "Secret for HS256, HS384 and HS512";
        jwt_public_key: Secret = ["JWT_PUBLIC_KEY"], "", ANY, "",
            "An RSA, P-256, P-384 or Ed25519 public key as PEM; line breaks may be written as `\\n`";
        jwt_jwks_url: String = ["JWT_JWKS_URL"], "", ANY, "",
            "HTTP or HTTPS URL of the identity provider's public keys (JWKS). If no key is configured, it is discovered from `JWT_ISSUER`";
        jwt_jwks_refresh_s: u64 = ["JWT_JWKS_REFRESH_INTERVAL"], "3600", (1, 31_536_000), "s",
            "JWKS refresh interval. An unknown key ID triggers an immediate refresh, at most every 5 s";
        jwt_jwks_timeout_ms: u64 = ["JWT_JWKS_TIMEOUT_MS"], "5000", (1, 60_000), "ms",
            "Timeout for a JWKS request";
        jwt_issuer: String = ["JWT_ISSUER"], "", ANY, "", "Required `iss` claim; empty accepts any";
        jwt_audience: String = ["JWT_AUDIENCE"], "", ANY, "",
            "Value that the `aud` claim must equal or contain, or `client_id` in a token without `aud`; empty accepts any";
        jwt_clock_skew_s: u64 = ["JWT_CLOCK_SKEW"], "30", (0, 86_400), "s",
            "Allowed clock skew when checking `exp`, `nbf` and `iat`";
        jwt_require_exp: bool = ["JWT_REQUIRE_EXP"], "false", ANY, "",
            "Reject tokens without an `exp` claim";
        jwt_skip_paths: String = ["JWT_SKIP_PATHS"], "/health,/metrics/prometheus,/metrics,/", ANY, "",
            "Paths that need no token, comma-separated. An entry that ends in `/`, other than `/` itself, matches every path below it";
        jwt_roles_claim: String = ["JWT_ROLES_CLAIM"], "role", ANY, "",
            "Claim that holds roles, as a string or an array; only `scope` and `scp` are split at spaces. A path such as `realm_access.roles` names a nested claim; empty disables it";
        jwt_roles_array_claim: String = ["JWT_ROLES_ARRAY_CLAIM"], "roles", ANY, "",
            "A second claim that holds roles; empty disables it";
        jwt_grants_claim: String = ["JWT_GRANTS_CLAIM"], "queen_grants", ANY, "",
            "Claim that limits a token to certain queues, partitions, groups and KV namespaces; empty disables it";
        jwt_role_grants_file: String = ["JWT_ROLE_GRANTS_FILE"], "", ANY, "",
            "JSON file that maps role names to grants, for providers that cannot add a claim";
        jwt_tenant_claim: String = ["JWT_TENANT_CLAIM"], "", ANY, "",
            "Claim that selects the tenant; empty disables it";
        jwt_role_admin: String = ["JWT_ROLE_ADMIN"], "admin", ANY, "",
            "Name of the role with full access. An empty name disables a role, here and below";
        jwt_role_read_write: String = ["JWT_ROLE_READ_WRITE"], "read-write", ANY, "",
            "Name of the role that can produce, consume and read";
        jwt_role_read_only: String = ["JWT_ROLE_READ_ONLY"], "read-only", ANY, "",
            "Name of the read-only role";
        jwt_role_write_only: String = ["JWT_ROLE_WRITE_ONLY"], "write-only", ANY, "",
            "Name of the role that can only produce";
        tenancy_header: bool = ["QUEEN_TENANCY_HEADER"], "false", ANY, "",
            "Read the tenant from the `x-queen-tenant` header; requires `QUEEN_KV_TRUSTED_PROXY=true`";
        allowed_hosts: String = ["QUEEN_ALLOWED_HOSTS"], "", ANY, "",
            "Allowed host names, comma-separated; requests for other names get 421. IP addresses, `localhost` and the names in `QUEEN_RAFT_PEERS` are always allowed; empty allows all names";
        trusted_proxy: bool = ["QUEEN_KV_TRUSTED_PROXY"], "false", ANY, "",
            "Confirms that this port is reachable only through a proxy that checks or sets `x-queen-tenant`";
    }
    "standby" {
        link_token: Secret = ["QUEEN_LINK_TOKEN"], "", ANY, "",
            "Secret that lets a standby cluster read this cluster's log and snapshots; empty serves no standby. See docs/standby.md";
        link_hold_s: u64 = ["QUEEN_LINK_HOLD_S"], "3600", (0, 31_536_000), "s",
            "How long the log is kept for a standby that does not report";
        link_hold_disk_pct: u64 = ["QUEEN_LINK_HOLD_DISK_PCT"], "0", (0, 100), "%",
            "Disk usage at which the log is no longer kept for a standby; 100 is never, and 0 uses `QUEEN_RAFT_DISK_LOW_PCT`";
        link_source: String = ["QUEEN_LINK_SOURCE"], "", ANY, "",
            "Raft addresses of all nodes of the other cluster, comma-separated";
        link_source_token: Secret = ["QUEEN_LINK_SOURCE_TOKEN"], "", ANY, "",
            "The other cluster's `QUEEN_LINK_TOKEN`";
        link_standby: bool = ["QUEEN_LINK_STANDBY"], "false", ANY, "",
            "Make an empty cluster a standby that copies the source's log from its first entry";
        link_seed: OwnNumber = ["QUEEN_LINK_SEED"], "", ANY, "",
            "ID of the node of an empty cluster that loads a snapshot of the source and starts as a standby; the other nodes wait to be added";
        link_name: String = ["QUEEN_LINK_NAME"], "", ANY, "",
            "Name under which the source lists this standby; empty is `standby-` and its ID";
        link_pipeline: u64 = ["QUEEN_LINK_PIPELINE"], "64", (1, 64), "entries",
            "Source entries that a standby has in flight at once";
    }
    "security" {
        encryption_key: Secret = ["QUEEN_ENCRYPTION_KEY"], "", ANY, "",
            "Key (64 hex digits) that encrypts the payloads of queues with `encryptionEnabled`. It cannot be changed for an existing data directory";
    }
    "storage" {
        dir: String = ["QUEEN_RAFT_DIR"], "/var/lib/queen/raft", ANY, "", "Data directory; created if missing";
        segment_bytes: u64 = ["QUEEN_RAFT_SEGMENT_BYTES"], "67108864", (65_536, 1 << 40), "bytes",
            "Size at which a queue log starts a new file";
        zstd_level: u64 = ["QUEEN_RAFT_QLOG_ZSTD_LEVEL"], "1", (0, 22), "",
            "Compression level for stored payloads; 0 disables compression";
        shards: Shards = ["QUEEN_QLOG_SHARDS"], "0", (0, 4096), "logs",
            "Number of logs shared by all queues; 0 is one log per queue, auto is 4. Fixed when the data directory is created; change it with `queen relayout`";
        lanes: u64 = ["QUEEN_QLOG_LANES"], "1", (1, 64), "lanes",
            "Number of lanes in each queue's log. Fixed when the data directory is created; change it with `queen relayout`";
        durable_every_ms: u64 = ["QUEEN_RAFT_DURABLE_EVERY_MS"], "1000", (1, 3_600_000), "ms",
            "Interval between checkpoints";
        durable_every_bytes: u64 = ["QUEEN_RAFT_DURABLE_EVERY_BYTES"], "268435456",
            (1 << 20, 1 << 40), "bytes", "Checkpoint early after this many bytes are written to the logs";
        prealloc_kb: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_KB"], "1024", (0, 1 << 20), "KiB",
            "Space preallocated with zeros at the end of a busy log; 0 disables preallocation";
        prealloc_min_syncs: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_MIN_SYNCS"], "64", (0, 1 << 30),
            "syncs", "Number of syncs after which a log starts to preallocate";
        precreate: bool = ["QUEEN_QLOG_PRECREATE"], "true", ANY, "",
            "Create the next log file before the active one is full";
        fsync_threads: u64 = ["QUEEN_QLOG_FSYNC_THREADS"], "32", (0, 1024), "threads",
            "Number of threads that sync logs in parallel; 0 syncs them sequentially";
        fd_cache: u64 = ["QUEEN_RAFT_QLOG_FD_CACHE"], "256", (1, 1 << 20), "files",
            "Maximum open log files, for reading and writing. Use at least the number of logs that are written concurrently";
        drop_behind_mb: u64 = ["QUEEN_QLOG_DROP_BEHIND_MB"], "256", (0, 1 << 20), "MiB",
            "Amount of recently written data per log to keep in the page cache; 0 keeps all";
        disk_high_pct: u64 = ["QUEEN_RAFT_DISK_HIGH_PCT"], "85", (1, 100), "%",
            "Disk usage of the data volume at which writes that add data get 507; 100 rejects them only when the disk is full";
        disk_low_pct: u64 = ["QUEEN_RAFT_DISK_LOW_PCT"], "80", (1, 100), "%",
            "Disk usage below which writes are accepted again; at most `QUEEN_RAFT_DISK_HIGH_PCT`";
        disk_check_ms: u64 = ["QUEEN_RAFT_DISK_CHECK_MS"], "100", (10, 60_000), "ms",
            "Interval between disk usage checks";
        verify_bytes: ByteBudget = ["QUEEN_QLOG_VERIFY_BYTES"], "1073741824", ANY, "bytes",
            "Amount of sealed log data to verify at startup, newest first and rounded up to a whole file. A corrupt record prevents startup; 0 verifies none";
        verify_kb_per_s: u64 = ["QUEEN_QLOG_VERIFY_KB_PER_S"], "65536", (1, 1 << 30), "KiB/s",
            "Rate at which the remaining sealed files are verified after startup; at least `QUEEN_QLOG_SCRUB_KB_PER_S`, and disabled when that is 0";
        scrub_kb_per_s: u64 = ["QUEEN_QLOG_SCRUB_KB_PER_S"], "4096", (0, 1 << 30), "KiB/s",
            "Read rate of the log scrub, which looks for damage in the background; 0 disables it";
        scrub_every_s: u64 = ["QUEEN_QLOG_SCRUB_EVERY_S"], "86400", (1, 31_536_000), "s",
            "Interval between the starts of two log scrubs";
        damage_accepted: LogFiles = ["QUEEN_DAMAGE_ACCEPTED"], "", ANY, "",
            "Log files with known damage: the node starts and `/health` stays 200. Reading a damaged record still fails";
        store_scrub_rows_per_s: u64 = ["QUEEN_STORE_SCRUB_ROWS_PER_S"], "2000", (0, 1 << 30),
            "rows/s", "Read rate of the store scrub, which verifies the store file and compares it with memory; 0 disables it";
        store_scrub_every_s: u64 = ["QUEEN_STORE_SCRUB_EVERY_S"], "21600", (0, 31_536_000), "s",
            "Delay before the next store scrub, from startup or the end of the previous scrub; 0 disables it";
        store_verify: bool = ["QUEEN_STORE_VERIFY"], "false", ANY, "",
            "Also compare memory with the store file at startup. The file itself is always verified";
        compact_min_dead_pct: Percent = ["QUEEN_QLOG_COMPACT_MIN_DEAD_PCT"], "auto", (0, 100), "%",
            "Percentage of a log file's message bytes that must be dead before the file is compacted; auto is any dead message in a per-queue log and 50 in a shared log. A file is also compacted when dead messages and obsolete entry records together reach this percentage of its size (50 for auto and 0)";
        seal_age_s: u64 = ["QUEEN_QLOG_SEAL_AGE_S"], "600", (1, 31_536_000), "s",
            "Age after which an active log file is sealed early if it holds a dead message, holds only entry records, or is at least one eighth full";
    }
    "cluster" {
        replicator: Replicator = ["QUEEN_RAFT_REPLICATOR"], "local", ANY, "",
            "Run as a single node (`local`) or as a cluster member (`openraft`). Must match the data directory";
        node_id: NodeId = ["QUEEN_RAFT_NODE_ID"], "1", ANY, "",
            "Node ID in the cluster; ordinal is the number at the end of `HOSTNAME`, plus one";
        peers: Peers = ["QUEEN_RAFT_PEERS"], "", ANY, "",
            "Initial voters of a new cluster, identical on every node. After that, the membership stored in the log applies";
        raft_listen: String = ["QUEEN_RAFT_LISTEN"], "", ANY, "",
            "Listen address for Raft traffic; empty is this node's Raft address if that is loopback, and otherwise `0.0.0.0`, or `[::]` if it is IPv6, with its port, or 7400 if that is unknown";
        raft_token: Secret = ["QUEEN_RAFT_TOKEN"], "", ANY, "",
            "Shared secret that authenticates cluster members. Without it, anyone who can reach the Raft port can write to the log";
        raft_token_accept: Secret = ["QUEEN_RAFT_TOKEN_ACCEPT"], "", ANY, "",
            "A second secret that this node accepts from other members, for rotating `QUEEN_RAFT_TOKEN`";
        raft_groups: u64 = ["QUEEN_RAFT_GROUPS"], "1", (1, 64), "groups",
            "Number of independent Raft groups; the same on every node. Group N uses the Raft port plus N. See docs/raft-groups.md";
        tenant_groups: String = ["QUEEN_TENANT_GROUPS"], "", ANY, "",
            "Tenants that are pinned to a group, as comma-separated `tenant=group` pairs; other tenants are placed by hash";
        managed_by: String = ["QUEEN_MANAGED_BY"], "", ANY, "",
            "Name of the system that changes this cluster's membership, shown in the dashboard. The Kubernetes operator sets it";
        raft_join: bool = ["QUEEN_RAFT_JOIN"], "false", ANY, "",
            "Start an empty node without creating a cluster, and wait to be added to an existing one";
        force_recover: OwnNumber = ["QUEEN_RAFT_FORCE_RECOVER"], "", ANY, "",
            "Set to this node's ID to make it the only member after a majority of the nodes is permanently lost; see docs/cluster.md";
        apply_skip: SkipList = ["QUEEN_RAFT_APPLY_SKIP"], "", ANY, "",
            "Entries to skip because no node can apply them; also works on a single node. See docs/cluster.md";
        digest_every_s: u64 = ["QUEEN_RAFT_DIGEST_EVERY_S"], "3600", (0, 31_536_000), "s",
            "Interval at which cluster members compare their state; 0 disables the check";
        heartbeat_ms: u64 = ["QUEEN_RAFT_HEARTBEAT_MS"], "0", (0, 60_000), "ms",
            "Interval between leader heartbeats; 0 is 100";
        election_ms: u64 = ["QUEEN_RAFT_ELECTION_MS"], "0", (0, 600_000), "ms",
            "Timeout of a heartbeat or a vote request. A leader that is silent for 1.5 times this long is replaced. Use at least four round trips; 0 is 1000";
        ready_lag_entries: u64 = ["QUEEN_RAFT_READY_LAG_ENTRIES"], "1000", (0, 1 << 40), "entries",
            "Replication lag above which the readiness check also tests the age of a member's state";
        ready_lag_ms: u64 = ["QUEEN_RAFT_READY_LAG_MS"], "2000", (0, 31_536_000_000), "ms",
            "Maximum age of the state of such a lagging member; above it `/health` returns 503";
        ready_quorum_ms: u64 = ["QUEEN_RAFT_READY_QUORUM_MS"], "5000", (0, 31_536_000_000), "ms",
            "Maximum time since the last contact from the leader; above it `/health` returns 503. 0 disables the check";
        promote_max_lag: u64 = ["QUEEN_RAFT_PROMOTE_MAX_LAG"], "1000", (0, 1 << 40), "entries",
            "Maximum lag at which a learner can be promoted to voter";
        log_cache_mb: u64 = ["QUEEN_RAFT_LOG_CACHE_MB"], "512", (1, 1 << 20), "MiB",
            "Size of the in-memory cache of entries for lagging members; older entries are read from the logs";
        log_keep: u64 = ["QUEEN_RAFT_LOG_KEEP"], "4096", (0, 1 << 40), "entries",
            "Entries to retain after all reachable members have them; a member that needs older entries receives a snapshot";
        log_keep_bytes: u64 = ["QUEEN_RAFT_LOG_KEEP_BYTES"], "16777216", (0, 1 << 50), "bytes",
            "Largest total size of the sealed files that `QUEEN_RAFT_LOG_KEEP` may keep from being reclaimed. It keeps none once the disk reaches `QUEEN_RAFT_DISK_LOW_PCT`";
        member_hold_s: u64 = ["QUEEN_RAFT_MEMBER_HOLD_S", "QUEEN_RAFT_PURGE_HOLD_S"], "21600",
            (1, 31_536_000), "s",
            "How long the log is held for an absent member, counted across restarts and leader changes; after that the member may need a snapshot";
        member_hold_disk_pct: Percent = ["QUEEN_RAFT_MEMBER_HOLD_DISK_PCT"], "auto", (0, 100), "%",
            "Disk usage at which a node stops holding the log for absent members; auto is `QUEEN_RAFT_DISK_LOW_PCT`. With a higher value a hold can keep pushes refused";
    }
    "planner" {
        batch_max_cmds: u64 = ["QUEEN_RAFT_BATCH_MAX_CMDS"], "4096", (1, 1 << 20), "commands",
            "Maximum commands planned in one cycle";
        batch_max_bytes: u64 = ["QUEEN_RAFT_BATCH_MAX_BYTES"], "4194304", (4096, 1 << 30), "bytes",
            "Maximum bytes planned in one cycle";
        entry_max_bytes: u64 = ["QUEEN_RAFT_ENTRY_MAX_BYTES"], "100663296", (65_536, 1 << 30),
            "bytes", "Maximum size of one command; larger commands are rejected";
        command_queue_depth: u64 = ["QUEEN_RAFT_COMMAND_QUEUE_DEPTH"], "16384", (1, 1 << 24),
            "commands", "Maximum commands waiting to be planned";
        admit_max_mb: u64 = ["QUEEN_RAFT_ADMIT_MAX_MB"], "128", (0, 1 << 20), "MiB",
            "Maximum total size of waiting writes; 0 is unlimited";
        admit_hold_ms: u64 = ["QUEEN_RAFT_ADMIT_HOLD_MS"], "15000", (0, 60_000), "ms",
            "Time that a write waits for admission before it gets 429";
        slow_command_ms: u64 = ["QUEEN_RAFT_SLOW_COMMAND_MS"], "50", (0, 3_600_000), "ms",
            "Log commands that take longer than this; 0 disables the log line";
        txn_window_min_s: u64 = ["QUEEN_RAFT_TXN_WINDOW_MIN_S"], "900", (0, 31_536_000), "s",
            "Minimum time that the hash of a transactionId stays on disk. Pushes are deduplicated only within the queue's `dedupWindowSeconds`";
        answer_at_commit: bool = ["QUEEN_RAFT_ANSWER_AT_COMMIT"], "true", ANY, "",
            "Accepted and ignored: a response is always sent after its entry is applied on this node";
    }
    "retention" {
        retention_scan: bool = ["QUEEN_RAFT_RETENTION_SCAN"], "true", ANY, "",
            "Scan for expired messages and unused partitions; with false, nothing is removed";
        retention_interval_ms: u64 = ["RETENTION_INTERVAL"], "5000", (1, 86_400_000), "ms",
            "Minimum interval between the starts of two retention scans";
        retention_batch_size: u64 = ["RETENTION_BATCH_SIZE"], "1000", (1, 1 << 20), "pushes",
            "Maximum pushes removed from a partition in one step; a partition with more is revisited after 40 ms";
        retention_scan_per_s: u64 = ["QUEEN_RAFT_RETENTION_SCAN_PER_S"], "50000", (1, 1 << 30),
            "partitions/s", "Partitions scanned per second";
        cleanup_enabled: bool = ["QUEEN_PARTITION_CLEANUP_ENABLED"], "true", ANY, "",
            "Remove empty partitions that have been unused for `PARTITION_CLEANUP_DAYS`";
        cleanup_days: u64 = ["PARTITION_CLEANUP_DAYS"], "30", (0, 36_500), "days",
            "Idle time after which an empty partition is removed; 0 removes it immediately";
        cleanup_seconds: values::Override = ["PARTITION_CLEANUP_SECONDS"], "", (60, 3_153_600_000), "s",
            "Overrides `PARTITION_CLEANUP_DAYS`. A partition is always kept until the deduplication window of its last message has passed. Its stream state is removed with it, so choose a value above the longest window";
        traces_kept_s: u64 = ["QUEEN_RAFT_TRACE_RETENTION_S"], "604800", (1, 2_147_483_647), "s",
            "Retention time for message traces";
    }
    "timers" {
        timer_payload_bytes_max: u64 = ["QUEEN_TIMERS_MAX_PAYLOAD_BYTES"], "1048576", (1, 64 << 20),
            "bytes", "Maximum timer payload size; larger payloads get 413";
        timer_horizon_s: u64 = ["QUEEN_TIMERS_MAX_HORIZON_S"], "7776000", (1, 3_153_600_000), "s",
            "Maximum delay of a timer; longer delays get 403";
        timer_ops_max: u64 = ["QUEEN_TIMERS_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Maximum operations in one timer request";
    }
    "ephemeral" {
        ephemeral_bytes_max: u64 = ["QUEEN_EPHEMERAL_MAX_BYTES"], "268435456", (1, 1 << 40), "bytes",
            "Memory limit for all ephemeral queues, including overhead; pushes beyond it get 503";
        ephemeral_queue_bytes_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_BYTES"], "16777216",
            (1, 1 << 40), "bytes", "Default and maximum total payload size of one ephemeral queue";
        ephemeral_queue_length_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH"], "10000",
            (1, 1 << 30), "messages", "Default and maximum number of messages in one ephemeral queue";
        ephemeral_lease_s: u64 = ["QUEEN_EPHEMERAL_LEASE_S"], "30", (1, 86_400), "s",
            "Default lease time of an ephemeral queue";
        ephemeral_retry_limit: u64 = ["QUEEN_EPHEMERAL_RETRY_LIMIT"], "5", (1, 1000), "deliveries",
            "Default delivery limit per message and group in an ephemeral queue";
        ephemeral_idle_s: u64 = ["QUEEN_EPHEMERAL_IMPLICIT_IDLE_S"], "300", (0, 31_536_000), "s",
            "Remove an undeclared ephemeral queue after it has been empty and unused for this long; 0 never removes it";
        ephemeral_rate: u64 = ["QUEEN_EPHEMERAL_RATE"], "5000", (0, 1 << 30), "messages/s",
            "Rate limit per tenant for pushes to ephemeral queues; excess pushes get 429. 0 is unlimited";
        ephemeral_burst: u64 = ["QUEEN_EPHEMERAL_BURST"], "10000", (1, 1 << 30), "messages",
            "Burst size for `QUEEN_EPHEMERAL_RATE`";
    }
    "keys" {
        kv_value_bytes_max: u64 = ["QUEEN_KV_MAX_VALUE_BYTES"], "65536", (1, 16 << 20), "bytes",
            "Maximum value size, as compact JSON; larger values get 413";
        kv_ops_max: u64 = ["QUEEN_KV_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Maximum operations in one key-value request";
        kv_keys_max: u64 = ["QUEEN_KV_MAX_KEYS_PER_CALL"], "1024", (1, 4096), "keys",
            "Maximum keys in one request; a list operation counts as its page limit";
        kv_read_rate: u64 = ["QUEEN_KV_READ_RATE"], "200", (0, 1 << 30), "calls/s",
            "Rate limit for key-value reads, per tenant and node, when `QUEEN_TENANCY_HEADER` is on; excess requests get 429. 0 is unlimited";
        kv_read_burst: u64 = ["QUEEN_KV_READ_BURST"], "400", (1, 1 << 30), "calls",
            "Burst size for `QUEEN_KV_READ_RATE`";
        kv_write_rate: u64 = ["QUEEN_KV_WRITE_RATE"], "100", (0, 1 << 30), "calls/s",
            "Like `QUEEN_KV_READ_RATE`, for requests that write keys, take locks or set timers";
        kv_write_burst: u64 = ["QUEEN_KV_WRITE_BURST"], "200", (1, 1 << 30), "calls",
            "Burst size for `QUEEN_KV_WRITE_RATE`";
        kv_sweep_ms: u64 = ["QUEEN_RAFT_KV_SWEEP_MS"], "1000", (1, 3_600_000), "ms",
            "Minimum interval between sweeps of expired keys. A key counts as absent as soon as it expires";
        kv_sweep_limit: u64 = ["QUEEN_RAFT_KV_SWEEP_LIMIT"], "512", (1, 65_536), "keys",
            "Maximum expired keys removed in one sweep";
    }
    "kafka" {
        kafka_embedded: bool = ["QUEEN_KAFKA_EMBEDDED"], "false", ANY, "",
            "Serve the Kafka protocol; see docs/kafka.md. A number outside its range then refuses the start";
        kafka_addr: String = ["QUEEN_KAFKA_ADDR"], "", ANY, "",
            "Host and port to listen on for Kafka clients; empty is `QUEEN_BIND_ADDR` with port 9092";
        kafka_advertised_addr: String = ["QUEEN_KAFKA_ADVERTISED_ADDR"], "", ANY, "",
            "Host and port at which Kafka clients reach this node; required";
        kafka_peers: String = ["QUEEN_KAFKA_PEERS"], "", ANY, "",
            "The members' advertised addresses as `id=host:port`, comma-separated. The default is a member's HTTP host with this node's advertised port";
        kafka_default_partitions: u64 = ["QUEEN_KAFKA_DEFAULT_PARTITIONS"], "1024", (1, 100_000), "partitions",
            "Partitions of a topic that declares no number";
        kafka_auto_create: bool = ["QUEEN_KAFKA_AUTO_CREATE"], "true", ANY, "",
            "Create a topic when a client that may produce to it asks for that";
        kafka_join_delay_ms: u64 = ["QUEEN_KAFKA_GROUP_JOIN_DELAY_MS"], "3000", (0, 300_000), "ms",
            "How long an empty group waits for further members before its first rebalance";
        kafka_group_members_max: u64 = ["QUEEN_KAFKA_GROUP_MAX_MEMBERS"], "1000", (1, 10_000), "members",
            "Maximum members of one group";
        kafka_dedup_window_s: u64 = ["QUEEN_KAFKA_DEDUP_WINDOW_SECONDS"], "900", (0, 31_536_000), "s",
            "Deduplication window of new topics, and of a queue without one at its first idempotent write; 0 changes no queue";
        kafka_sasl: KafkaSasl = ["QUEEN_KAFKA_SASL"], "off", ANY, "",
            "`plain` and `required` refuse the start unless `JWT_ENABLED` is true. With that, Kafka clients must log in whatever this says";
        kafka_threads: values::Override = ["QUEEN_KAFKA_THREADS"], "", (1, 1024), "threads",
            "Threads of the Kafka listener; empty is half the CPU cores, from 1 to 4";
        kafka_connections_max: u64 = ["QUEEN_KAFKA_MAX_CONNECTIONS"], "10000", (1, 1 << 24), "connections",
            "Maximum open Kafka connections, subject to the open-file limit";
        kafka_request_bytes_max: u64 = ["QUEEN_KAFKA_MAX_REQUEST_BYTES"], "104857600", (1024, 1 << 30), "bytes",
            "Maximum size of a Kafka request; a larger one closes the connection";
        kafka_inflight_bytes: u64 = ["QUEEN_KAFKA_INFLIGHT_BYTES"], "268435456", (1 << 20, 1 << 36), "bytes",
            "Memory for the requests of all Kafka connections, and as much for their decoded records and for fetch responses. The default is at most a sixteenth of the memory limit";
        kafka_fetch_bytes_max: u64 = ["QUEEN_KAFKA_FETCH_MAX_BYTES"], "52428800", (1024, 1 << 30), "bytes",
            "Maximum size of the records in one fetch response; more than 24 MiB is never sent";
        kafka_metadata_partitions_max: u64 = ["QUEEN_KAFKA_METADATA_MAX_PARTITIONS"], "100000", (1, 1_000_000), "partitions",
            "Maximum partitions in one metadata response; further topics get an error";
        kafka_frame_timeout_ms: u64 = ["QUEEN_KAFKA_FRAME_READ_TIMEOUT_MS"], "30000", (1, 86_400_000), "ms",
            "Time in which a client must finish a request, or read part of a response";
        kafka_idle_timeout_ms: u64 = ["QUEEN_KAFKA_IDLE_TIMEOUT_MS"], "600000", (1, 86_400_000), "ms",
            "Close a Kafka connection after this long without a request";
    }
    "consumption" {
        idle_unload_s: u64 = ["QUEEN_CONSUME_IDLE_UNLOAD_S"], "600", (0, 31_536_000), "s",
            "Unload a consumer group from memory after it has been idle for this long; 0 never unloads";
        pop_reply_margin_ms: u64 = ["QUEEN_RAFT_POP_REPLY_MARGIN_MS"], "50", (0, 60_000), "ms",
            "A pop this close to its deadline returns empty and leases nothing";
        checkpoint_ms: u64 = ["QUEEN_CONSUME_CHECKPOINT_MS"], "5", (0, 60_000), "ms",
            "Accepted and ignored: cursors are durable before each response";
    }
    "metrics" {
        metrics: bool = ["QUEEN_RAFT_METRICS"], "true", ANY, "",
            "Export log, store, retention and consumer metrics at /metrics/prometheus; most alert rules need them";
        lag_cursors_max: u64 = ["QUEEN_METRICS_GROUP_LAG_MAX_CURSORS"], "200000", (0, 1 << 40), "cursors",
            "With more cursors than this, the `queen_consumer_group_*` series are omitted and `queen_consumer_group_lag_complete` is 0";
        history_every_ms: u64 = ["METRICS_FLUSH_MS"], "60000", (1000, 3_600_000), "ms",
            "Sampling interval of the node's metrics history";
        history_days: u64 = ["METRICS_RETENTION_DAYS"], "7", (1, 3650), "days",
            "Retention time for the node's metrics history";
    }
}

/// The settings that [`Settings`] cannot take, because a new field would break code that constructs it.
#[non_exhaustive]
struct MoreSettings {
    "switchover" {
        link_client_retry_ms: u64 = ["QUEEN_LINK_CLIENT_RETRY_MS"], "5000", (0, 15_000), "ms",
            "How long clients avoid a URL after a 503. In a switchover, the former source holds writes until they would try the other cluster again";
    }
    "supervision" {
        exit_on_storage_failure: bool = ["QUEEN_EXIT_ON_STORAGE_FAILURE"], "false", ANY, "",
            "Exit with code 74 when a write or sync fails for a reason other than a full disk, so that a supervisor restarts the node. With false, the node keeps running and responds 503";
    }
}
}
