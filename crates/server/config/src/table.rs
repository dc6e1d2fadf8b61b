//! The table of settings: names, defaults, ranges and meaning.

use queen_auth::Accepted;

use crate::choices::{ClientAuth, KafkaSasl, RaftTls};
use crate::source::Environment;
use crate::values::{
    self, ByteBudget, Filter, Host, List, LogFiles, NodeId, OwnNumber, Parse, Peers, Percent,
    Replicator, Secret, ServerId, Shards, SkipList, Threads,
};

/// The page that documents a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// A choice that most operators make: `docs/config.md`.
    Basic,
    /// Tuning, recovery and less common features: `docs/config-reference.md`.
    Advanced,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// The line of the boot log that shows it.
    pub(crate) area: &'static str,
    pub(crate) tier: Tier,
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
    /// Whether it has several items: separated by commas, or as an array in the file.
    pub(crate) is_list: bool,
    pub(crate) unit: &'static str,
    pub(crate) meaning: &'static str,
}

impl Setting {
    /// Its first name.
    pub(crate) fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }

    /// Whether a variable is one of its names, or names the file of its secret.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.names.contains(&name)
            || self.is_secret && name.strip_suffix("_FILE") == Some(self.name())
    }

    pub(crate) fn is_number(&self) -> bool {
        self.range != ANY || !self.unit.is_empty()
    }
}

/// The range of a value that is no number.
pub(crate) const ANY: (u64, u64) = (0, u64::MAX);

macro_rules! settings {
    ($($area:literal { $(
        $tier:ident $field:ident: $type:ty = $names:expr, $default:literal, $range:expr,
        $unit:literal, $meaning:literal;
    )* })*) => {
        /// The value of every setting.
        #[derive(Clone, Debug)]
        pub struct Settings { $($( #[doc = $meaning] pub $field: $type, )*)* }

        /// All rows, area by area.
        pub(crate) const TABLE: &[Setting] = &[ $($( Setting {
            area: $area,
            tier: Tier::$tier,
            names: &$names,
            default: $default,
            range: $range,
            accepts: <$type as Parse>::ACCEPTS,
            takes_empty: <$type as Parse>::TAKES_EMPTY,
            is_secret: <$type as Parse>::IS_SECRET,
            is_list: <$type as Parse>::IS_LIST,
            unit: $unit,
            meaning: $meaning,
        }, )*)* ];

        impl Settings {
            /// Reads each value without checking that a node could start with all of them.
            ///
            /// # Errors
            /// The first value that does not parse, by name.
            pub fn parse(environment: &Environment) -> anyhow::Result<Self> {
                let mut rows = TABLE.iter();
                Ok(Self { $($( $field: environment.value(rows.next())?, )*)* })
            }

            /// The effective values as shown, in the table's order.
            pub(crate) fn shown(&self) -> Vec<String> {
                vec![ $($( self.$field.to_string(), )*)* ]
            }
        }
    };
}

settings! {
    "server" {
        Basic port: u64 = ["PORT"], "6632", (0, 65_535), "", "HTTP port; 0 picks a free port";
        Basic bind_addr: Host = ["QUEEN_BIND_ADDR"], "0.0.0.0", ANY, "",
            "Host or address to listen on, without a port; an IPv6 address in brackets. Setting it [opens the node](security.md#who-is-served) to every client that can reach that address. On a member whose own HTTP address is IPv6, the default is `[::]`";
        Basic max_body_bytes: u64 = ["QUEEN_MAX_BODY_BYTES"], "67108864", (1024, 1 << 40), "bytes",
            "Maximum request body size; larger requests get 413. One that has only names and options is limited to 4 MiB";
        Advanced headers_max: u64 = ["QUEEN_MAX_HEADERS"], "64", (1, 16_383), "headers",
            "Maximum number of [headers](headers.md) of one message; more get 400";
        Advanced header_bytes_max: u64 = ["QUEEN_MAX_HEADER_BYTES"], "8192", (1, 65_535), "bytes",
            "Maximum encoded size of the headers of one message; larger ones get 400";
        Advanced where_conditions_max: u64 = ["QUEEN_WHERE_MAX_CONDITIONS"], "16", (1, 256), "conditions",
            "Maximum number of conditions of a [filter](filters.md); more get 400";
        Advanced where_values_max: u64 = ["QUEEN_WHERE_MAX_IN"], "64", (1, 1024), "values",
            "Maximum number of values of one `in` of a filter; more get 400";
        Advanced filtered_groups_max: u64 = ["QUEEN_MAX_READERS_PER_QUEUE"], "64", (1, 4096), "groups",
            "Maximum number of filtered groups of one queue; a further one gets 400";
        Advanced server_id: ServerId = ["QUEEN_SERVER_ID", "HOSTNAME"], "auto", ANY, "",
            "Node name in logs and in the dashboard; auto is `node-` and the node ID";
        Advanced statement_timeout_ms: u64 = ["QUEEN_STMT_TIMEOUT_MS"], "30000", (1, 60_000), "ms",
            "Timeout for acks, lease extensions, configuration changes and deletes";
        Advanced default_timeout_ms: u64 = ["DEFAULT_TIMEOUT", "POP_DEFAULT_TIMEOUT_MS"], "30000",
            (1, 60_000), "ms", "Default wait time of a pop, and timeout of a push";
        Basic default_preset: values::PresetName = ["QUEEN_DEFAULT_PRESET"], "recommended", ANY, "",
            "The `preset` of queues that are created from now on and name none. It cannot be `jobs`. Use the same value on every node";
        Basic default_consumed_retention_s: u64 = ["QUEEN_DEFAULT_CONSUMED_RETENTION_S"], "0", (0, 2_147_483_647), "s",
            "New queues that name no retention option delete messages of this age once every group has consumed them; 0 keeps them. Not for imports or Kafka topics. Use the same value on every node";
        Basic default_timeline: bool = ["QUEEN_DEFAULT_TIMELINE"], "false", ANY, "",
            "The `timeline` option of queues that are created from now on and do not name it. Use the same value on every node";
        Advanced subscription_mode: String = ["DEFAULT_SUBSCRIPTION_MODE"], "new", ANY, "",
            "Default start position for a new consumer group: `new` or `latest` (also `new-only`, `new_only`, `newonly`, `now`), or `all` or `earliest`. Any other value means `all`, with a warning";
        Advanced dlq_max_rows: u64 = ["QUEEN_DLQ_MAX_ROWS_PER_QUEUE"], "0", ANY, "rows",
            "Maximum dead letters per queue; the oldest are deleted. 0 is unlimited";
        Advanced dlq_max_bytes: u64 = ["QUEEN_DLQ_MAX_BYTES_PER_QUEUE"], "0", ANY, "bytes",
            "Maximum total payload size of dead letters per queue; the oldest are deleted. 0 is unlimited";
        Advanced dlq_max_age_s: u64 = ["QUEEN_DLQ_MAX_AGE_S"], "0", ANY, "s",
            "Age at which a dead letter is deleted. 0 is unlimited";
        Advanced retry_delay_ms: u64 = ["QUEEN_DEFAULT_RETRY_DELAY_MS"], "0", (0, 2_147_483_647), "ms",
            "Delay before a failed message is redelivered, for queues that do not set `retryDelay`. Use the same value on every node";
        Advanced http_threads: Threads = ["QUEEN_HTTP_THREADS"], "auto", (1, 1024), "threads",
            "Number of HTTP threads; auto is half the CPU cores, and at least 1";
    }
    "limits" {
        Advanced connections_max: u64 = ["QUEEN_MAX_CONNECTIONS"], "16384", (1, 1 << 24), "connections",
            "Maximum open HTTP connections, subject to the open-file limit. Further connections serve one request and cannot long-poll";
        Advanced header_timeout_ms: u64 = ["QUEEN_HTTP_HEADER_READ_TIMEOUT_MS"], "0", (0, 86_400_000), "ms",
            "Close an HTTP/1 connection after this long idle or without complete request headers; 0 is 75 s idle and 10 s for headers";
        Basic idle_timeout_ms: u64 = ["QUEEN_HTTP_IDLE_TIMEOUT_MS"], "0", (0, 86_400_000), "ms",
            "Close an HTTP/1 connection after this long without a request. Set it above the idle timeout of your load balancer; 0 leaves it to `QUEEN_HTTP_HEADER_READ_TIMEOUT_MS`";
        Advanced parked_pops_max: u64 = ["QUEEN_MAX_PARKED_POPS"], "0", (0, 1 << 24), "pops",
            "Maximum concurrent pops with `wait=true` on this node. Further pops return immediately, empty if no message is ready; 0 is unlimited";
        Basic memory_limit_bytes: u64 = ["QUEEN_MEMORY_LIMIT_BYTES"], "0", ANY, "bytes",
            "Limit for the memory guard and for default cache sizes. The cgroup's limit applies if it is lower or this is 0; see docs/host.md";
        Advanced memory_soft_pct: u64 = ["QUEEN_MEMGUARD_SOFT_PCT"], "80", (1, 100), "%",
            "Memory use at which heavy reads get 503 `memory_pressure`";
        Advanced memory_hard_pct: u64 = ["QUEEN_MEMGUARD_HARD_PCT"], "90", (1, 100), "%",
            "Memory use at which heavy reads and writes that add data get 503 `memory_pressure`";
        Advanced heavy_reads_max: u64 = ["QUEEN_HEAVY_READS_MAX"], "32", (0, 1 << 20), "requests",
            "Maximum concurrent heavy reads. Further reads wait 2 s and then get 503 `busy`; 0 is unlimited";
        Advanced fetch_wake_ms: u64 = ["QUEEN_FETCH_TOPIC_WAKE_MS"], "5", (0, 60_000), "ms",
            "A fetch that has waited this long and read nothing returns once another partition of its queue is written; 0 keeps it waiting";
    }
    "logging" {
        Basic log_filter: Filter = ["RUST_LOG", "LOG_LEVEL"], "info", ANY, "",
            "Log level, or a list of target=level filters";
        Basic log_json: bool = ["QUEEN_LOG_JSON"], "false", ANY, "", "Log one JSON object per line";
    }
    "tls" {
        Basic tls_cert_file: String = ["QUEEN_TLS_CERT_FILE"], "", ANY, "",
            "PEM certificate chain of the HTTP port; empty serves plain HTTP";
        Basic tls_key_file: String = ["QUEEN_TLS_KEY_FILE"], "", ANY, "",
            "PEM private key of `QUEEN_TLS_CERT_FILE`";
        Advanced tls_client_ca_file: String = ["QUEEN_TLS_CLIENT_CA_FILE"], "", ANY, "",
            "PEM certificates of the CAs that sign client certificates; empty asks for no client certificate";
        Advanced tls_client_auth: ClientAuth = ["QUEEN_TLS_CLIENT_AUTH"], "required", ANY, "",
            "Whether a client must present a certificate when `QUEEN_TLS_CLIENT_CA_FILE` is set";
        Advanced tls_allow_plaintext: bool = ["QUEEN_TLS_ALLOW_PLAINTEXT"], "false", ANY, "",
            "Also accept plain HTTP on the TLS port, while clients move to TLS";
        Advanced tls_reload_ms: u64 = ["QUEEN_TLS_RELOAD_INTERVAL_MS"], "5000", (10, 86_400_000), "ms",
            "Interval at which certificate, key, CA, JWT secret, revocation and Raft token files are read again";
        Advanced raft_tls: RaftTls = ["QUEEN_RAFT_TLS"], "auto", ANY, "",
            "Mutual TLS between nodes. accept takes both kinds of connection and connects without TLS, prefer takes both and connects with TLS, require uses only TLS; auto is require if `QUEEN_RAFT_TLS_CA_FILE` is set, and otherwise off";
        Basic raft_tls_ca_file: String = ["QUEEN_RAFT_TLS_CA_FILE"], "", ANY, "",
            "PEM certificates of the CAs that sign the nodes' certificates";
        Advanced raft_tls_cert_file: String = ["QUEEN_RAFT_TLS_CERT_FILE"], "", ANY, "",
            "PEM certificate chain that this node presents to other nodes; empty uses `QUEEN_TLS_CERT_FILE`";
        Advanced raft_tls_key_file: String = ["QUEEN_RAFT_TLS_KEY_FILE"], "", ANY, "",
            "PEM private key of `QUEEN_RAFT_TLS_CERT_FILE`; empty uses `QUEEN_TLS_KEY_FILE`";
    }
    "auth" {
        Basic jwt_enabled: bool = ["JWT_ENABLED"], "false", ANY, "",
            "With true, every request needs a token. With false, any client that can reach the port has full access. If it is not set, the node [serves only its own machine](security.md#who-is-served)";
        Advanced requires_access_choice: bool = ["QUEEN_REQUIRE_ACCESS_CHOICE"], "false", ANY, "",
            "Refuse to start instead of serving only this machine. The image sets it";
        Basic jwt_algorithm: Accepted = ["JWT_ALGORITHM"], "HS256", ANY, "",
            "Token signature algorithm. Each RS name accepts all three, and so does each PS name; auto accepts any algorithm with a configured key";
        Basic jwt_secret: Secret = ["JWT_SECRET"], "", ANY, "", "Secret of at least 32 bytes for HS256, HS384 and HS512";
        Advanced jwt_secret_accept: Secret = ["JWT_SECRET_ACCEPT"], "", ANY, "",
            "A second accepted secret, for a rotation. Default: the file `JWT_SECRET_FILE` plus `.accept`, if it exists";
        Advanced jwt_revoked_file: String = ["JWT_REVOKED_FILE"], "", ANY, "",
            "List of revoked tokens and retired secrets. `JWT_SECRET_FILE` plus `.revoked` is read too, if it exists";
        Advanced jwt_public_key: Secret = ["JWT_PUBLIC_KEY"], "", ANY, "",
            "An RSA, P-256, P-384 or Ed25519 public key as PEM; line breaks may be written as `\\n`";
        Advanced jwt_jwks_url: String = ["JWT_JWKS_URL"], "", ANY, "",
            "HTTP or HTTPS URL of the identity provider's public keys (JWKS). If no key is configured, it is discovered from `JWT_ISSUER`";
        Advanced jwt_jwks_refresh_s: u64 = ["JWT_JWKS_REFRESH_INTERVAL"], "3600", (1, 31_536_000), "s",
            "JWKS refresh interval. An unknown key ID triggers an immediate refresh, at most every 5 s";
        Advanced jwt_jwks_timeout_ms: u64 = ["JWT_JWKS_TIMEOUT_MS"], "5000", (1, 60_000), "ms",
            "Timeout for a JWKS request";
        Basic jwt_issuer: String = ["JWT_ISSUER"], "", ANY, "", "Required `iss` claim; empty accepts any";
        Basic jwt_audience: String = ["JWT_AUDIENCE"], "", ANY, "",
            "Value that the `aud` claim must equal or contain, or `client_id` in a token without `aud`; `*` accepts any. Required with an identity provider's keys";
        Advanced jwt_clock_skew_s: u64 = ["JWT_CLOCK_SKEW"], "30", (0, 86_400), "s",
            "Allowed clock skew when checking `exp`, `nbf` and `iat`";
        Advanced jwt_require_exp: bool = ["JWT_REQUIRE_EXP"], "false", ANY, "",
            "Reject tokens without an `exp` claim";
        Advanced jwt_skip_paths: List = ["JWT_SKIP_PATHS"], "/health,/metrics/prometheus,/metrics,/", ANY, "",
            "Paths that need no token. An entry that ends in `/`, other than `/` itself, matches every path below it. With tenants, the default omits the metrics";
        Advanced jwt_roles_claim: String = ["JWT_ROLES_CLAIM"], "role", ANY, "",
            "Claim that holds roles, as a string or an array; only `scope` and `scp` are split at spaces. A path such as `realm_access.roles` names a nested claim; empty disables it";
        Advanced jwt_roles_array_claim: String = ["JWT_ROLES_ARRAY_CLAIM"], "roles", ANY, "",
            "A second claim that holds roles; empty disables it";
        Advanced jwt_grants_claim: String = ["JWT_GRANTS_CLAIM"], "queen_grants", ANY, "",
            "Claim that limits a token to certain queues, partitions, groups and KV namespaces; empty disables it";
        Advanced jwt_role_grants_file: String = ["JWT_ROLE_GRANTS_FILE"], "", ANY, "",
            "JSON file that maps role names to grants, for providers that cannot add a claim";
        Advanced jwt_tenant_claim: String = ["JWT_TENANT_CLAIM"], "", ANY, "",
            "Claim that selects the tenant; empty disables it";
        Advanced jwt_role_admin: String = ["JWT_ROLE_ADMIN"], "admin", ANY, "",
            "Name of the role with full access. An empty name disables a role, here and below";
        Advanced jwt_role_read_write: String = ["JWT_ROLE_READ_WRITE"], "read-write", ANY, "",
            "Name of the role that can produce, consume and read";
        Advanced jwt_role_read_only: String = ["JWT_ROLE_READ_ONLY"], "read-only", ANY, "",
            "Name of the read-only role";
        Advanced jwt_role_write_only: String = ["JWT_ROLE_WRITE_ONLY"], "write-only", ANY, "",
            "Name of the role that can only produce";
        Advanced tenancy_header: bool = ["QUEEN_TENANCY_HEADER"], "false", ANY, "",
            "Read the tenant from the `x-queen-tenant` header; requires `QUEEN_KV_TRUSTED_PROXY=true`";
        Basic allowed_hosts: List = ["QUEEN_ALLOWED_HOSTS"], "", ANY, "",
            "Allowed host names; requests for other names get 421. IP addresses, `localhost` and the names in `QUEEN_RAFT_PEERS` are always allowed. Empty allows all names, except to a browser on a node without tokens or TLS";
        Advanced trusted_proxy: bool = ["QUEEN_KV_TRUSTED_PROXY"], "false", ANY, "",
            "Confirms that this port is reachable only through a proxy that checks or sets `x-queen-tenant`";
    }
    "standby" {
        Advanced link_token: Secret = ["QUEEN_LINK_TOKEN"], "", ANY, "",
            "Secret that lets a standby cluster read this cluster's log and snapshots; empty serves no standby. See docs/standby.md";
        Advanced link_hold_s: u64 = ["QUEEN_LINK_HOLD_S"], "3600", (0, 31_536_000), "s",
            "How long the log is kept for a standby that does not report";
        Advanced link_hold_disk_pct: u64 = ["QUEEN_LINK_HOLD_DISK_PCT"], "0", (0, 100), "%",
            "Disk usage at which the log is no longer kept for a standby; 100 is never, and 0 uses `QUEEN_RAFT_DISK_LOW_PCT`";
        Advanced link_source: List = ["QUEEN_LINK_SOURCE"], "", ANY, "",
            "Raft addresses of all nodes of the other cluster";
        Advanced link_source_token: Secret = ["QUEEN_LINK_SOURCE_TOKEN"], "", ANY, "",
            "The other cluster's `QUEEN_LINK_TOKEN`";
        Advanced link_standby: bool = ["QUEEN_LINK_STANDBY"], "false", ANY, "",
            "Make an empty cluster a standby that copies the source's log from its first entry";
        Advanced link_seed: OwnNumber = ["QUEEN_LINK_SEED"], "", ANY, "",
            "ID of the node of an empty cluster that loads a snapshot of the source and starts as a standby; the other nodes wait to be added";
        Advanced link_name: String = ["QUEEN_LINK_NAME"], "", ANY, "",
            "Name under which the source lists this standby; empty is `standby-` and its ID";
        Advanced link_pipeline: u64 = ["QUEEN_LINK_PIPELINE"], "64", (1, 64), "entries",
            "Source entries that a standby has in flight at once";
    }
    "security" {
        Basic encryption_key: Secret = ["QUEEN_ENCRYPTION_KEY"], "", ANY, "",
            "Key (64 hex digits) that encrypts the payloads of queues with `encryptionEnabled`. It cannot be changed for an existing data directory";
    }
    "storage" {
        Basic dir: String = ["QUEEN_RAFT_DIR"], "/var/lib/queen/raft", ANY, "", "Data directory; created if missing";
        Advanced segment_bytes: u64 = ["QUEEN_RAFT_SEGMENT_BYTES"], "67108864", (65_536, 1 << 40), "bytes",
            "Size at which a queue log starts a new file, but at most 1/32 of the data volume";
        Advanced zstd_level: u64 = ["QUEEN_RAFT_QLOG_ZSTD_LEVEL"], "1", (0, 22), "",
            "Compression level for stored payloads; 0 disables compression";
        Basic shards: Shards = ["QUEEN_QLOG_SHARDS"], "0", (0, 4096), "logs",
            "Number of logs shared by all queues; 0 is one log per queue, auto is 4. Fixed when the data directory is created; change it with `queen relayout`";
        Advanced lanes: u64 = ["QUEEN_QLOG_LANES"], "1", (1, 64), "lanes",
            "Number of lanes in each queue's log. Fixed when the data directory is created; change it with `queen relayout`";
        Advanced durable_every_ms: u64 = ["QUEEN_RAFT_DURABLE_EVERY_MS"], "1000", (1, 3_600_000), "ms",
            "Interval between checkpoints";
        Advanced durable_every_bytes: u64 = ["QUEEN_RAFT_DURABLE_EVERY_BYTES"], "268435456",
            (1 << 20, 1 << 40), "bytes", "Checkpoint early after this many bytes are written to the logs";
        Advanced prealloc_kb: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_KB"], "1024", (0, 1 << 20), "KiB",
            "Space preallocated with zeros at the end of a busy log; 0 disables preallocation";
        Advanced prealloc_min_syncs: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_MIN_SYNCS"], "64", (0, 1 << 30),
            "syncs", "Number of syncs after which a log starts to preallocate";
        Advanced precreate: bool = ["QUEEN_QLOG_PRECREATE"], "true", ANY, "",
            "Create the next log file before the active one is full";
        Advanced fsync_threads: u64 = ["QUEEN_QLOG_FSYNC_THREADS"], "32", (0, 1024), "threads",
            "Number of threads that sync logs in parallel; 0 syncs them sequentially";
        Advanced fd_cache: u64 = ["QUEEN_RAFT_QLOG_FD_CACHE"], "256", (1, 1 << 20), "files",
            "Maximum open log files, for reading and writing. Use at least the number of logs that are written concurrently";
        Advanced drop_behind_mb: u64 = ["QUEEN_QLOG_DROP_BEHIND_MB"], "256", (0, 1 << 20), "MiB",
            "Amount of recently written data per log to keep in the page cache; 0 keeps all";
        Advanced disk_high_pct: u64 = ["QUEEN_RAFT_DISK_HIGH_PCT"], "85", (1, 100), "%",
            "Disk usage of the data volume at which writes that add data get 507; 100 rejects them only when the disk is full";
        Advanced disk_low_pct: u64 = ["QUEEN_RAFT_DISK_LOW_PCT"], "80", (1, 100), "%",
            "Disk usage below which writes are accepted again; at most `QUEEN_RAFT_DISK_HIGH_PCT`";
        Advanced disk_check_ms: u64 = ["QUEEN_RAFT_DISK_CHECK_MS"], "100", (10, 60_000), "ms",
            "Interval between disk usage checks";
        Advanced verify_bytes: ByteBudget = ["QUEEN_QLOG_VERIFY_BYTES"], "1073741824", ANY, "bytes",
            "Amount of sealed log data to verify at startup, newest first and rounded up to a whole file. A corrupt record prevents startup; 0 verifies none";
        Advanced verify_kb_per_s: u64 = ["QUEEN_QLOG_VERIFY_KB_PER_S"], "65536", (1, 1 << 30), "KiB/s",
            "Rate at which the remaining sealed files are verified after startup; at least `QUEEN_QLOG_SCRUB_KB_PER_S`, and disabled when that is 0";
        Advanced scrub_kb_per_s: u64 = ["QUEEN_QLOG_SCRUB_KB_PER_S"], "4096", (0, 1 << 30), "KiB/s",
            "Read rate of the log scrub, which looks for damage in the background; 0 disables it";
        Advanced scrub_every_s: u64 = ["QUEEN_QLOG_SCRUB_EVERY_S"], "86400", (1, 31_536_000), "s",
            "Interval between the starts of two log scrubs";
        Advanced damage_accepted: LogFiles = ["QUEEN_DAMAGE_ACCEPTED"], "", ANY, "",
            "Log files with known damage: the node starts and `/health` stays 200. Reading a damaged record still fails";
        Advanced store_scrub_rows_per_s: u64 = ["QUEEN_STORE_SCRUB_ROWS_PER_S"], "2000", (0, 1 << 30),
            "rows/s", "Read rate of the store scrub, which verifies the store file and compares it with memory; 0 disables it";
        Advanced store_scrub_every_s: u64 = ["QUEEN_STORE_SCRUB_EVERY_S"], "21600", (0, 31_536_000), "s",
            "Delay before the next store scrub, from startup or the end of the previous scrub; 0 disables it";
        Advanced store_verify: bool = ["QUEEN_STORE_VERIFY"], "false", ANY, "",
            "Also compare memory with the store file at startup. The file itself is always verified";
        Advanced compact_min_dead_pct: Percent = ["QUEEN_QLOG_COMPACT_MIN_DEAD_PCT"], "auto", (0, 100), "%",
            "Percentage of a log file's message bytes that must be dead before the file is compacted; auto compacts when that frees at least as much as it copies. With a number, a file is also compacted when dead messages and obsolete entry records together reach this percentage of its size (50 for 0)";
        Advanced seal_age_s: u64 = ["QUEEN_QLOG_SEAL_AGE_S"], "600", (1, 31_536_000), "s",
            "Age after which an active log file is sealed early if it holds a dead message, holds only entry records, is at least one eighth full, or holds 16,384 message records; one with fewer, down to 64, waits proportionally longer";
    }
    "cluster" {
        Basic replicator: Replicator = ["QUEEN_RAFT_REPLICATOR"], "local", ANY, "",
            "Run as a single node (`local`) or as a cluster member (`openraft`). Must match the data directory";
        Basic node_id: NodeId = ["QUEEN_RAFT_NODE_ID"], "1", ANY, "",
            "Node ID in the cluster; ordinal is the number at the end of `HOSTNAME`, plus one";
        Basic peers: Peers = ["QUEEN_RAFT_PEERS"], "", ANY, "",
            "Initial voters of a new cluster, identical on every node. After that, the membership stored in the log applies";
        Advanced raft_listen: String = ["QUEEN_RAFT_LISTEN"], "", ANY, "",
            "Listen address for Raft traffic; empty is this node's Raft address if that is loopback, and otherwise `0.0.0.0`, or `[::]` if it is IPv6, with its port, or 7400 if that is unknown";
        Basic raft_token: Secret = ["QUEEN_RAFT_TOKEN"], "", ANY, "",
            "Shared secret that authenticates cluster members. A Raft port that other machines can reach needs it or mutual TLS, unless the node gives those machines full access anyway";
        Advanced raft_token_optional: bool = ["QUEEN_RAFT_TOKEN_OPTIONAL"], "false", ANY, "",
            "Also work with members that have no token, while a running cluster [gets one](cluster.md#adding-a-token)";
        Advanced raft_token_accept: Secret = ["QUEEN_RAFT_TOKEN_ACCEPT"], "", ANY, "",
            "A second secret that this node accepts from other members, for rotating `QUEEN_RAFT_TOKEN`";
        Advanced raft_groups: u64 = ["QUEEN_RAFT_GROUPS"], "1", (1, 64), "groups",
            "Number of independent Raft groups; the same on every node. Group N uses the Raft port plus N. See docs/raft-groups.md";
        Advanced tenant_groups: List = ["QUEEN_TENANT_GROUPS"], "", ANY, "",
            "Tenants that are pinned to a group, as `tenant=group` pairs; other tenants are placed by hash";
        Advanced managed_by: String = ["QUEEN_MANAGED_BY"], "", ANY, "",
            "Name of the system that changes this cluster's membership, shown in the dashboard. The Kubernetes operator sets it";
        Advanced raft_join: bool = ["QUEEN_RAFT_JOIN"], "false", ANY, "",
            "Start an empty node without creating a cluster, and wait to be added to an existing one";
        Advanced force_recover: OwnNumber = ["QUEEN_RAFT_FORCE_RECOVER"], "", ANY, "",
            "Set to this node's ID to make it the only member after a majority of the nodes is permanently lost; see docs/cluster-recovery.md";
        Advanced apply_skip: SkipList = ["QUEEN_RAFT_APPLY_SKIP"], "", ANY, "",
            "Entries to skip because no node can apply them; also works on a single node. See docs/cluster-recovery.md";
        Advanced digest_every_s: u64 = ["QUEEN_RAFT_DIGEST_EVERY_S"], "3600", (0, 31_536_000), "s",
            "Interval at which cluster members compare their state; 0 disables the check";
        Advanced heartbeat_ms: u64 = ["QUEEN_RAFT_HEARTBEAT_MS"], "0", (0, 60_000), "ms",
            "Interval between leader heartbeats; 0 is 100";
        Advanced election_ms: u64 = ["QUEEN_RAFT_ELECTION_MS"], "0", (0, 600_000), "ms",
            "Timeout of a heartbeat or a vote request. A leader that is silent for 1.5 times this long is replaced. Use at least four round trips; 0 is 1000";
        Advanced ready_lag_entries: u64 = ["QUEEN_RAFT_READY_LAG_ENTRIES"], "1000", (0, 1 << 40), "entries",
            "Replication lag above which the readiness check also tests the age of a member's state";
        Advanced ready_lag_ms: u64 = ["QUEEN_RAFT_READY_LAG_MS"], "2000", (0, 31_536_000_000), "ms",
            "Maximum age of the state of such a lagging member; above it `/health` returns 503";
        Advanced ready_quorum_ms: u64 = ["QUEEN_RAFT_READY_QUORUM_MS"], "5000", (0, 31_536_000_000), "ms",
            "Maximum time since the last contact from the leader; above it `/health` returns 503. At least two heartbeat intervals; 0 disables the check";
        Advanced promote_max_lag: u64 = ["QUEEN_RAFT_PROMOTE_MAX_LAG"], "1000", (0, 1 << 40), "entries",
            "Maximum lag at which a learner can be promoted to voter";
        Advanced log_cache_mb: u64 = ["QUEEN_RAFT_LOG_CACHE_MB"], "512", (1, 1 << 20), "MiB",
            "Largest size of the in-memory cache of entries that a member or standby still needs; older entries are read from the logs";
        Advanced log_keep: u64 = ["QUEEN_RAFT_LOG_KEEP"], "4096", (0, 1 << 40), "entries",
            "Entries to retain after all reachable members have them; a member that needs older entries receives a snapshot";
        Advanced log_keep_bytes: u64 = ["QUEEN_RAFT_LOG_KEEP_BYTES"], "16777216", (0, 1 << 50), "bytes",
            "Largest total size of the sealed files that `QUEEN_RAFT_LOG_KEEP` may keep from being reclaimed. It keeps none once the disk reaches `QUEEN_RAFT_DISK_LOW_PCT`";
        Advanced member_hold_s: u64 = ["QUEEN_RAFT_MEMBER_HOLD_S", "QUEEN_RAFT_PURGE_HOLD_S"], "21600",
            (1, 31_536_000), "s",
            "How long the log is held for an absent member, counted across restarts and leader changes; after that the member may need a snapshot";
        Advanced member_hold_disk_pct: Percent = ["QUEEN_RAFT_MEMBER_HOLD_DISK_PCT"], "auto", (0, 100), "%",
            "Disk usage at which a node stops holding the log for absent members; auto is `QUEEN_RAFT_DISK_LOW_PCT`. With a higher value a hold can keep pushes refused";
    }
    "planner" {
        Advanced batch_max_cmds: u64 = ["QUEEN_RAFT_BATCH_MAX_CMDS"], "4096", (1, 1 << 20), "commands",
            "Maximum commands planned in one cycle";
        Advanced batch_max_bytes: u64 = ["QUEEN_RAFT_BATCH_MAX_BYTES"], "4194304", (4096, 1 << 30), "bytes",
            "Maximum bytes planned in one cycle";
        Advanced entry_max_bytes: u64 = ["QUEEN_RAFT_ENTRY_MAX_BYTES"], "100663296", (65_536, 1 << 30),
            "bytes", "Maximum size of one command; larger commands are rejected";
        Advanced command_queue_depth: u64 = ["QUEEN_RAFT_COMMAND_QUEUE_DEPTH"], "16384", (1, 1 << 24),
            "commands", "Commands waiting to be planned, from which those of the busiest tenants and queues get 429";
        Advanced admit_max_mb: u64 = ["QUEEN_RAFT_ADMIT_MAX_MB"], "128", (0, 1 << 20), "MiB",
            "Maximum total size of waiting writes; 0 is unlimited";
        Advanced admit_hold_ms: u64 = ["QUEEN_RAFT_ADMIT_HOLD_MS"], "15000", (0, 60_000), "ms",
            "Time that a write waits for admission before it gets 429";
        Advanced slow_command_ms: u64 = ["QUEEN_RAFT_SLOW_COMMAND_MS"], "50", (0, 3_600_000), "ms",
            "Log commands that take longer than this; 0 disables the log line";
        Advanced txn_window_min_s: u64 = ["QUEEN_RAFT_TXN_WINDOW_MIN_S"], "900", (0, 31_536_000), "s",
            "Minimum time that the hash of a transactionId stays on disk. Pushes are deduplicated only within the queue's `dedupWindowSeconds`";
        Advanced answer_at_commit: bool = ["QUEEN_RAFT_ANSWER_AT_COMMIT"], "true", ANY, "",
            "Accepted and ignored: a response is always sent after its entry is applied on this node";
    }
    "retention" {
        Advanced retention_scan: bool = ["QUEEN_RAFT_RETENTION_SCAN"], "true", ANY, "",
            "Scan for expired messages and unused partitions; with false, nothing is removed";
        Advanced retention_interval_ms: u64 = ["RETENTION_INTERVAL"], "5000", (1, 86_400_000), "ms",
            "Minimum interval between the starts of two retention scans";
        Advanced retention_batch_size: u64 = ["RETENTION_BATCH_SIZE"], "1000", (1, 1 << 20), "pushes",
            "Maximum pushes removed from a partition in one step; a partition with more is revisited after 40 ms";
        Advanced retention_scan_per_s: u64 = ["QUEEN_RAFT_RETENTION_SCAN_PER_S"], "50000", (1, 1 << 30),
            "partitions/s", "Partitions scanned per second";
        Advanced cleanup_enabled: bool = ["QUEEN_PARTITION_CLEANUP_ENABLED"], "true", ANY, "",
            "[Remove empty partitions](retention-reference.md#partition-cleanup) that have been unused for `PARTITION_CLEANUP_DAYS`";
        Advanced cleanup_days: u64 = ["PARTITION_CLEANUP_DAYS"], "30", (0, 36_500), "days",
            "Idle time after which an empty partition is removed; 0 removes it immediately";
        Advanced cleanup_seconds: values::Override = ["PARTITION_CLEANUP_SECONDS"], "", (60, 3_153_600_000), "s",
            "Overrides `PARTITION_CLEANUP_DAYS`. A partition is always kept until the deduplication window of its last message has passed.";
        Advanced traces_kept_s: u64 = ["QUEEN_RAFT_TRACE_RETENTION_S"], "604800", (1, 2_147_483_647), "s",
            "Retention time for message traces";
    }
    "timers" {
        Advanced timer_payload_bytes_max: u64 = ["QUEEN_TIMERS_MAX_PAYLOAD_BYTES"], "1048576", (1, 64 << 20),
            "bytes", "Maximum timer payload size; larger payloads get 413";
        Advanced timer_horizon_s: u64 = ["QUEEN_TIMERS_MAX_HORIZON_S"], "7776000", (1, 3_153_600_000), "s",
            "Maximum delay of a timer; longer delays get 403";
        Advanced timer_ops_max: u64 = ["QUEEN_TIMERS_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Maximum operations in one timer request";
    }
    "ephemeral" {
        Advanced ephemeral_bytes_max: u64 = ["QUEEN_EPHEMERAL_MAX_BYTES"], "268435456", (1, 1 << 40), "bytes",
            "Memory limit for all ephemeral queues, including overhead; pushes beyond it get 503. It is lowered to fit the memory limit";
        Advanced ephemeral_queue_bytes_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_BYTES"], "16777216",
            (1, 1 << 40), "bytes", "Default and maximum total payload size of one ephemeral queue";
        Advanced ephemeral_queue_length_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH"], "10000",
            (1, 1 << 30), "messages", "Default and maximum number of messages in one ephemeral queue";
        Advanced ephemeral_lease_s: u64 = ["QUEEN_EPHEMERAL_LEASE_S"], "30", (1, 86_400), "s",
            "Default lease time of an ephemeral queue";
        Advanced ephemeral_retry_limit: u64 = ["QUEEN_EPHEMERAL_RETRY_LIMIT"], "5", (1, 1000), "deliveries",
            "Default delivery limit per message and group in an ephemeral queue";
        Advanced ephemeral_idle_s: u64 = ["QUEEN_EPHEMERAL_IMPLICIT_IDLE_S"], "300", (0, 31_536_000), "s",
            "Remove an undeclared ephemeral queue after it has been empty and unused for this long; 0 never removes it";
        Advanced ephemeral_rate: u64 = ["QUEEN_EPHEMERAL_RATE"], "5000", (0, 1 << 30), "messages/s",
            "Rate limit per tenant for pushes to ephemeral queues; excess pushes get 429. 0 is unlimited";
        Advanced ephemeral_burst: u64 = ["QUEEN_EPHEMERAL_BURST"], "10000", (1, 1 << 30), "messages",
            "Burst size for `QUEEN_EPHEMERAL_RATE`";
    }
    "keys" {
        Advanced kv_value_bytes_max: u64 = ["QUEEN_KV_MAX_VALUE_BYTES"], "65536", (1, 16 << 20), "bytes",
            "Maximum value size, as compact JSON; larger values get 413";
        Advanced kv_ops_max: u64 = ["QUEEN_KV_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Maximum operations in one key-value request";
        Advanced kv_keys_max: u64 = ["QUEEN_KV_MAX_KEYS_PER_CALL"], "1024", (1, 4096), "keys",
            "Maximum KV keys in one request; a list operation counts as its page limit";
        Advanced kv_read_rate: u64 = ["QUEEN_KV_READ_RATE"], "200", (0, 1 << 30), "calls/s",
            "Rate limit for key-value reads, per tenant and node, when `QUEEN_TENANCY_HEADER` is on; excess requests get 429. 0 is unlimited";
        Advanced kv_read_burst: u64 = ["QUEEN_KV_READ_BURST"], "400", (1, 1 << 30), "calls",
            "Burst size for `QUEEN_KV_READ_RATE`";
        Advanced kv_write_rate: u64 = ["QUEEN_KV_WRITE_RATE"], "100", (0, 1 << 30), "calls/s",
            "Like `QUEEN_KV_READ_RATE`, for requests that write KV keys, take locks or set timers";
        Advanced kv_write_burst: u64 = ["QUEEN_KV_WRITE_BURST"], "200", (1, 1 << 30), "calls",
            "Burst size for `QUEEN_KV_WRITE_RATE`";
        Advanced kv_sweep_ms: u64 = ["QUEEN_RAFT_KV_SWEEP_MS"], "1000", (1, 3_600_000), "ms",
            "Minimum interval between sweeps of expired KV keys. A KV key counts as absent as soon as it expires";
        Advanced kv_sweep_limit: u64 = ["QUEEN_RAFT_KV_SWEEP_LIMIT"], "512", (1, 65_536), "keys",
            "Maximum expired KV keys removed in one sweep";
    }
    "kafka" {
        Basic kafka_embedded: bool = ["QUEEN_KAFKA_EMBEDDED"], "false", ANY, "",
            "Serve the Kafka protocol; see docs/kafka.md. A number outside its range then refuses the start";
        Advanced kafka_addr: String = ["QUEEN_KAFKA_ADDR"], "", ANY, "",
            "Host and port to listen on for Kafka clients; empty is `QUEEN_BIND_ADDR` with port 9092";
        Basic kafka_advertised_addr: String = ["QUEEN_KAFKA_ADVERTISED_ADDR"], "", ANY, "",
            "Host and port at which Kafka clients reach this node; required";
        Advanced kafka_peers: List = ["QUEEN_KAFKA_PEERS"], "", ANY, "",
            "The members' advertised addresses as `id=host:port`. The default is a member's HTTP host with this node's advertised port";
        Advanced kafka_default_partitions: u64 = ["QUEEN_KAFKA_DEFAULT_PARTITIONS"], "1024", (1, 100_000), "partitions",
            "Partitions of a topic that declares no number";
        Advanced kafka_auto_create: bool = ["QUEEN_KAFKA_AUTO_CREATE"], "true", ANY, "",
            "Create a topic when a client that may produce to it asks for that";
        Advanced kafka_join_delay_ms: u64 = ["QUEEN_KAFKA_GROUP_JOIN_DELAY_MS"], "3000", (0, 300_000), "ms",
            "How long an empty group waits for further members before its first rebalance";
        Advanced kafka_group_members_max: u64 = ["QUEEN_KAFKA_GROUP_MAX_MEMBERS"], "1000", (1, 10_000), "members",
            "Maximum members of one group";
        Advanced kafka_dedup_window_s: u64 = ["QUEEN_KAFKA_DEDUP_WINDOW_SECONDS"], "900", (0, 31_536_000), "s",
            "Deduplication window of new topics, and of a queue without one at its first idempotent write; 0 changes no queue";
        Advanced kafka_sasl: KafkaSasl = ["QUEEN_KAFKA_SASL"], "off", ANY, "",
            "`plain` and `required` refuse the start unless `JWT_ENABLED` is true. With that, Kafka clients must log in whatever this says";
        Advanced kafka_threads: values::Override = ["QUEEN_KAFKA_THREADS"], "", (1, 1024), "threads",
            "Threads of the Kafka listener; empty is half the CPU cores, from 1 to 4";
        Advanced kafka_connections_max: u64 = ["QUEEN_KAFKA_MAX_CONNECTIONS"], "10000", (1, 1 << 24), "connections",
            "Maximum open Kafka connections, subject to the open-file limit";
        Advanced kafka_request_bytes_max: u64 = ["QUEEN_KAFKA_MAX_REQUEST_BYTES"], "104857600", (1024, 1 << 30), "bytes",
            "Maximum size of a Kafka request; a larger one closes the connection";
        Advanced kafka_inflight_bytes: u64 = ["QUEEN_KAFKA_INFLIGHT_BYTES"], "268435456", (1 << 20, 1 << 36), "bytes",
            "Memory for the requests of all Kafka connections, and as much for their decoded records and for fetch responses. The default is at most a sixteenth of the memory limit";
        Advanced kafka_fetch_bytes_max: u64 = ["QUEEN_KAFKA_FETCH_MAX_BYTES"], "52428800", (1024, 1 << 30), "bytes",
            "Maximum size of the records in one fetch response; more than 24 MiB is never sent";
        Advanced kafka_metadata_partitions_max: u64 = ["QUEEN_KAFKA_METADATA_MAX_PARTITIONS"], "100000", (1, 1_000_000), "partitions",
            "Maximum partitions in one metadata response; further topics get an error";
        Advanced kafka_frame_timeout_ms: u64 = ["QUEEN_KAFKA_FRAME_READ_TIMEOUT_MS"], "30000", (1, 86_400_000), "ms",
            "Time in which a client must finish a request, or read part of a response";
        Advanced kafka_idle_timeout_ms: u64 = ["QUEEN_KAFKA_IDLE_TIMEOUT_MS"], "600000", (1, 86_400_000), "ms",
            "Close a Kafka connection after this long without a request";
    }
    "consumption" {
        Advanced idle_unload_s: u64 = ["QUEEN_CONSUME_IDLE_UNLOAD_S"], "600", (0, 31_536_000), "s",
            "Unload a consumer group from memory after it has been idle for this long; 0 never unloads";
        Advanced pop_reply_margin_ms: u64 = ["QUEEN_RAFT_POP_REPLY_MARGIN_MS"], "50", (0, 60_000), "ms",
            "A pop this close to its deadline returns empty and leases nothing";
        Advanced checkpoint_ms: u64 = ["QUEEN_CONSUME_CHECKPOINT_MS"], "5", (0, 60_000), "ms",
            "Accepted and ignored: cursors are durable before each response";
    }
    "metrics" {
        Advanced metrics: bool = ["QUEEN_RAFT_METRICS"], "true", ANY, "",
            "Export log, store, retention and consumer metrics at /metrics/prometheus; most alert rules need them";
        Advanced lag_cursors_max: u64 = ["QUEEN_METRICS_GROUP_LAG_MAX_CURSORS"], "200000", (0, 1 << 40), "cursors",
            "With more cursors than this, the `queen_consumer_group_*` series are omitted and `queen_consumer_group_lag_complete` is 0";
        Advanced history_every_ms: u64 = ["METRICS_FLUSH_MS"], "60000", (1000, 3_600_000), "ms",
            "Sampling interval of the node's metrics history";
        Advanced history_days: u64 = ["METRICS_RETENTION_DAYS"], "7", (1, 3650), "days",
            "Retention time for the node's metrics history";
    }
    "switchover" {
        Advanced link_client_retry_ms: u64 = ["QUEEN_LINK_CLIENT_RETRY_MS"], "5000", (0, 15_000), "ms",
            "How long clients avoid a URL after a 503. In a switchover, the former source holds writes until they would try the other cluster again";
    }
    "supervision" {
        Basic exit_on_storage_failure: bool = ["QUEEN_EXIT_ON_STORAGE_FAILURE"], "false", ANY, "",
            "Exit with code 74 when a write or sync fails for a reason other than a full disk, so that a supervisor restarts the node. With false, the node keeps running and responds 503";
    }
}
