//! The table of settings: names, defaults, ranges and meaning.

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
        [self.accepts, self.meaning].iter().any(|text| text.contains("with commas"))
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
    ($($area:literal { $(
        $field:ident: $type:ty = $names:expr, $default:literal, $range:expr, $unit:literal,
        $meaning:literal;
    )* })*) => {
        /// Everything an operator chose, checked.
        #[derive(Clone, Debug)]
        pub struct Settings { $($( #[doc = $meaning] pub $field: $type, )*)* }

        /// All rows, area by area.
        pub(crate) const TABLE: &[Setting] = &[ $($( Setting {
            area: $area,
            names: &$names,
            default: $default,
            range: $range,
            accepts: <$type as Parse>::ACCEPTS,
            takes_empty: <$type as Parse>::TAKES_EMPTY,
            is_secret: <$type as Parse>::IS_SECRET,
            unit: $unit,
            meaning: $meaning,
        }, )*)* ];

        impl Settings {
            pub(crate) fn parse(environment: &Environment) -> anyhow::Result<Self> {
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
        port: u64 = ["PORT"], "6632", (0, 65_535), "", "HTTP port; 0 takes a free one";
        bind_addr: Host = ["QUEEN_BIND_ADDR"], "0.0.0.0", ANY, "",
            "Host or address to listen on, without a port; an IPv6 address in brackets";
        max_body_bytes: u64 = ["QUEEN_MAX_BODY_BYTES"], "67108864", (1024, 1 << 40), "bytes",
            "Largest request body; a larger one is answered 413";
        server_id: ServerId = ["QUEEN_SERVER_ID", "HOSTNAME"], "random", ANY, "",
            "The node's name in logs and in the dashboard";
        statement_timeout_ms: u64 = ["QUEEN_STMT_TIMEOUT_MS"], "30000", (1, 60_000), "ms",
            "Deadline of acks, lease extensions, configuration and deletes";
        default_timeout_ms: u64 = ["DEFAULT_TIMEOUT", "POP_DEFAULT_TIMEOUT_MS"], "30000",
            (1, 60_000), "ms", "Wait of a pop that names none, and deadline of a push";
        subscription_mode: String = ["DEFAULT_SUBSCRIPTION_MODE"], "new", ANY, "",
            "Where a new consumer group starts when its pop does not say: `new` or `latest` (also `new-only`, `new_only`, `newonly`, `now`), or `all` or `earliest`. Any other value means `all`, with a warning";
        dlq_max_rows: u64 = ["QUEEN_DLQ_MAX_ROWS_PER_QUEUE"], "0", ANY, "rows",
            "Dead letters that a queue keeps; the oldest are deleted. 0 is unlimited";
        dlq_max_bytes: u64 = ["QUEEN_DLQ_MAX_BYTES_PER_QUEUE"], "0", ANY, "bytes",
            "Payload bytes of the dead letters that a queue keeps; the oldest are deleted. 0 is unlimited";
        dlq_max_age_s: u64 = ["QUEEN_DLQ_MAX_AGE_S"], "0", ANY, "s",
            "Age at which a dead letter is deleted. 0 is unlimited";
        retry_delay_ms: u64 = ["QUEEN_DEFAULT_RETRY_DELAY_MS"], "0", (0, 2_147_483_647), "ms",
            "Delay before a failed message is redelivered, for queues that do not set `retryDelay`. Use the same value on every node";
        http_threads: Threads = ["QUEEN_HTTP_THREADS"], "auto", (1, 1024), "threads",
            "Threads that serve HTTP; auto is half of the cores, and 1 on one or two";
    }
    "limits" {
        connections_max: u64 = ["QUEEN_MAX_CONNECTIONS"], "16384", (1, 1 << 24), "connections",
            "HTTP connections that may stay open, if the open-file limit allows. Further ones serve one request and cannot long-poll";
        header_timeout_ms: u64 = ["QUEEN_HTTP_HEADER_READ_TIMEOUT_MS"], "0", (0, 86_400_000), "ms",
            "Close an HTTP/1 connection after this long idle or without complete request headers; 0 is 75 s idle and 10 s for headers";
        parked_pops_max: u64 = ["QUEEN_MAX_PARKED_POPS"], "0", (0, 1 << 24), "pops",
            "Pops with `wait=true` in progress on this node. Further ones return at once, empty if no message is ready; 0 is no limit";
        memory_limit_bytes: u64 = ["QUEEN_MEMORY_LIMIT_BYTES"], "0", ANY, "bytes",
            "Limit for the memory guard and for default cache sizes. The cgroup's limit applies if it is lower or this is 0; see docs/host.md";
        memory_soft_pct: u64 = ["QUEEN_MEMGUARD_SOFT_PCT"], "80", (1, 100), "%",
            "Memory use at which heavy reads get 503 `memory_pressure`";
        memory_hard_pct: u64 = ["QUEEN_MEMGUARD_HARD_PCT"], "90", (1, 100), "%",
            "Memory use at which heavy reads and writes that add data get 503 `memory_pressure`";
        heavy_reads_max: u64 = ["QUEEN_HEAVY_READS_MAX"], "32", (0, 1 << 20), "requests",
            "Heavy reads that run at once. Another waits 2 s and then gets 503 `busy`; 0 is no limit";
        fetch_wake_ms: u64 = ["QUEEN_FETCH_TOPIC_WAKE_MS"], "5", (0, 60_000), "ms",
            "A fetch that has waited this long and read nothing returns once another partition of its queue is written; 0 keeps it waiting";
    }
    "logging" {
        log_filter: Filter = ["RUST_LOG", "LOG_LEVEL"], "info", ANY, "",
            "What is logged, as level or target=level list";
        log_json: bool = ["QUEEN_LOG_JSON"], "false", ANY, "", "One JSON object per line";
    }
    "auth" {
        jwt_enabled: bool = ["JWT_ENABLED"], "false", ANY, "",
            "Ask every caller for a token; false lets everybody who reaches the port do everything";
        jwt_algorithm: Algorithm = ["JWT_ALGORITHM"], "HS256", ANY, "",
            "How tokens are signed; one of RS256, RS384 and RS512 accepts all three, auto accepts whatever a key is set for";
        jwt_secret: Secret = ["JWT_SECRET"], "", ANY, "", "The secret of HS256, HS384 and HS512";
        jwt_public_key: Secret = ["JWT_PUBLIC_KEY"], "", ANY, "",
            "An RSA or Ed25519 public key as PEM; line breaks may be written as `\\n`";
        jwt_jwks_url: String = ["JWT_JWKS_URL"], "", ANY, "",
            "Where an identity provider publishes its public keys, http or https";
        jwt_jwks_refresh_s: u64 = ["JWT_JWKS_REFRESH_INTERVAL"], "3600", (1, 31_536_000), "s",
            "How often published keys are read again; an unknown key has them read at once, at most every 5 s";
        jwt_jwks_timeout_ms: u64 = ["JWT_JWKS_TIMEOUT_MS"], "5000", (1, 60_000), "ms",
            "How long reading published keys may take";
        jwt_issuer: String = ["JWT_ISSUER"], "", ANY, "", "The only accepted `iss`; empty accepts any";
        jwt_audience: String = ["JWT_AUDIENCE"], "", ANY, "",
            "What `aud` must be or hold; empty accepts any";
        jwt_clock_skew_s: u64 = ["JWT_CLOCK_SKEW"], "30", (0, 86_400), "s",
            "How far clocks may be apart when `exp`, `nbf` and `iat` are checked";
        jwt_require_exp: bool = ["JWT_REQUIRE_EXP"], "false", ANY, "",
            "Refuse tokens without `exp`, which never end";
        jwt_skip_paths: String = ["JWT_SKIP_PATHS"], "/health,/metrics/prometheus,/metrics,/", ANY, "",
            "Paths that need no token, with commas; an entry longer than `/` that ends in `/` stands for everything below it";
        jwt_roles_claim: String = ["JWT_ROLES_CLAIM"], "role", ANY, "",
            "The claim with one role as a text; empty for none";
        jwt_roles_array_claim: String = ["JWT_ROLES_ARRAY_CLAIM"], "roles", ANY, "",
            "The claim with a list of roles; empty for none";
        jwt_role_admin: String = ["JWT_ROLE_ADMIN"], "admin", ANY, "",
            "Name of the role that may do everything; empty gives it to nobody, as with the other roles";
        jwt_role_read_write: String = ["JWT_ROLE_READ_WRITE"], "read-write", ANY, "",
            "Name of the role that may produce, consume and read";
        jwt_role_read_only: String = ["JWT_ROLE_READ_ONLY"], "read-only", ANY, "",
            "Name of the role that may read";
        jwt_role_write_only: String = ["JWT_ROLE_WRITE_ONLY"], "write-only", ANY, "",
            "Name of the role that may produce";
        tenancy_header: bool = ["QUEEN_TENANCY_HEADER"], "false", ANY, "",
            "Take the tenant from the header `x-queen-tenant`; needs `QUEEN_KV_TRUSTED_PROXY=true`";
        allowed_hosts: String = ["QUEEN_ALLOWED_HOSTS"], "", ANY, "",
            "Names under which the node may be asked, with commas; others are answered 421. Addresses, `localhost` and the names in \
             `QUEEN_RAFT_PEERS` always may; empty lets every name in";
        trusted_proxy: bool = ["QUEEN_KV_TRUSTED_PROXY"], "false", ANY, "",
            "Only a proxy that checks or sets `x-queen-tenant` can reach this port";
    }
    "security" {
        encryption_key: Secret = ["QUEEN_ENCRYPTION_KEY"], "", ANY, "",
            "Key of 64 hex digits that encrypts the payloads of queues with `encryptionEnabled`; the same for the directory's whole life";
    }
    "storage" {
        dir: String = ["QUEEN_RAFT_DIR"], "/var/lib/queen/raft", ANY, "", "Data directory; made if absent";
        segment_bytes: u64 = ["QUEEN_RAFT_SEGMENT_BYTES"], "67108864", (65_536, 1 << 40), "bytes",
            "Size at which a queue-log file rolls";
        zstd_level: u64 = ["QUEEN_RAFT_QLOG_ZSTD_LEVEL"], "1", (0, 22), "",
            "Compression of stored payloads; 0 turns it off";
        shards: Shards = ["QUEEN_QLOG_SHARDS"], "0", (0, 4096), "logs",
            "Shared logs that all queues use together; 0 is one log per queue, auto is 4; fixed when the directory is made, `queen relayout` makes another";
        lanes: u64 = ["QUEEN_QLOG_LANES"], "1", (1, 64), "lanes",
            "Lanes of one queue's log; fixed when the directory is made, `queen relayout` makes another";
        durable_every_ms: u64 = ["QUEEN_RAFT_DURABLE_EVERY_MS"], "1000", (1, 3_600_000), "ms",
            "How often the store is checkpointed";
        durable_every_bytes: u64 = ["QUEEN_RAFT_DURABLE_EVERY_BYTES"], "268435456",
            (1 << 20, 1 << 40), "bytes", "Checkpoint earlier after this many bytes of log";
        prealloc_kb: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_KB"], "1024", (0, 1 << 20), "KiB",
            "Zeros written ahead of a busy log's end; 0 turns it off";
        prealloc_min_syncs: u64 = ["QUEEN_RAFT_QLOG_PREALLOC_MIN_SYNCS"], "64", (0, 1 << 30),
            "syncs", "Syncs a log must have had before zeros are written ahead";
        precreate: bool = ["QUEEN_QLOG_PRECREATE"], "true", ANY, "",
            "Make the next log file before the active one is full";
        fsync_threads: u64 = ["QUEEN_QLOG_FSYNC_THREADS"], "32", (0, 1024), "threads",
            "Threads that sync logs at the same time; 0 syncs one after the other";
        fd_cache: u64 = ["QUEEN_RAFT_QLOG_FD_CACHE"], "256", (1, 1 << 20), "files",
            "Log files kept open, for reading and writing; at least as many as logs that one moment writes to";
        drop_behind_mb: u64 = ["QUEEN_QLOG_DROP_BEHIND_MB"], "256", (0, 1 << 20), "MiB",
            "Written log kept in the page cache behind a log's end; 0 keeps all";
        disk_high_pct: u64 = ["QUEEN_RAFT_DISK_HIGH_PCT"], "85", (1, 100), "%",
            "How full the data directory's volume may be before writes that grow storage are answered 507; 100 only when it is full";
        disk_low_pct: u64 = ["QUEEN_RAFT_DISK_LOW_PCT"], "80", (1, 100), "%",
            "Below this they are taken again; at most `QUEEN_RAFT_DISK_HIGH_PCT`";
        disk_check_ms: u64 = ["QUEEN_RAFT_DISK_CHECK_MS"], "100", (10, 60_000), "ms",
            "How often the volume is looked at";
        verify_bytes: ByteBudget = ["QUEEN_QLOG_VERIFY_BYTES"], "1073741824", ANY, "bytes",
            "Sealed log files to verify before the node serves, newest first and rounded up to a whole file; a corrupt record refuses the start. 0 verifies none";
        verify_kb_per_s: u64 = ["QUEEN_QLOG_VERIFY_KB_PER_S"], "65536", (1, 1 << 30), "KiB/s",
            "Rate at which the remaining sealed files are verified after the start; at least `QUEEN_QLOG_SCRUB_KB_PER_S`, and off when that is 0";
        scrub_kb_per_s: u64 = ["QUEEN_QLOG_SCRUB_KB_PER_S"], "4096", (0, 1 << 30), "KiB/s",
            "How fast the logs are read again to find damage; 0 turns it off";
        scrub_every_s: u64 = ["QUEEN_QLOG_SCRUB_EVERY_S"], "86400", (1, 31_536_000), "s",
            "From the start of a round over all logs to the start of the next";
        damage_accepted: LogFiles = ["QUEEN_DAMAGE_ACCEPTED"], "", ANY, "",
            "Log files whose damage is known: the node starts and `/health` stays 200. Reading a damaged record still fails";
        store_scrub_rows_per_s: u64 = ["QUEEN_STORE_SCRUB_ROWS_PER_S"], "2000", (0, 1 << 30),
            "rows/s", "How fast the store is verified again, its file and then memory against it; 0 turns it off";
        store_scrub_every_s: u64 = ["QUEEN_STORE_SCRUB_EVERY_S"], "21600", (0, 31_536_000), "s",
            "From the end of a round over the store, or the start, to the start of the next; 0 turns it off";
        store_verify: bool = ["QUEEN_STORE_VERIFY"], "false", ANY, "",
            "Compare memory with the store's file once more before serving; a start always verifies the file";
        compact_min_dead_pct: Percent = ["QUEEN_QLOG_COMPACT_MIN_DEAD_PCT"], "auto", (0, 100), "%",
            "Share of a log file's message bytes that must be dead before its live messages are copied to a new file; auto is the first dead message in a queue's own log and 50 in a shared one. A file is also copied when dead messages and obsolete entry records together are this share of its size (50 for auto and 0)";
        seal_age_s: u64 = ["QUEEN_QLOG_SEAL_AGE_S"], "600", (1, 31_536_000), "s",
            "Age of a log's active file from which it is sealed early when it holds a dead message, only entry records, or an eighth of a file";
    }
    "cluster" {
        replicator: Replicator = ["QUEEN_RAFT_REPLICATOR"], "local", ANY, "",
            "Whether the node is alone or a member of a cluster; a directory stays with the one that made it";
        node_id: NodeId = ["QUEEN_RAFT_NODE_ID"], "1", ANY, "",
            "This node's number in its cluster; ordinal is the number at the end of `HOSTNAME`, plus one";
        peers: Peers = ["QUEEN_RAFT_PEERS"], "", ANY, "",
            "Every voter of a new cluster, the same text on each; later the membership in the log counts";
        raft_listen: String = ["QUEEN_RAFT_LISTEN"], "", ANY, "",
            "Address that other members reach; empty is `0.0.0.0` and the port of the node's own raft address, and 7400 while nobody knows one";
        raft_token: Secret = ["QUEEN_RAFT_TOKEN"], "", ANY, "",
            "Shared secret of every call between members; without one anybody who reaches the port may write the log";
        raft_join: bool = ["QUEEN_RAFT_JOIN"], "false", ANY, "",
            "An empty node founds no cluster: it waits to be added to one";
        force_recover: OwnNumber = ["QUEEN_RAFT_FORCE_RECOVER"], "", ANY, "",
            "This node's own number: it goes on alone, since a majority of the disks is lost; see docs/cluster.md";
        apply_skip: SkipList = ["QUEEN_RAFT_APPLY_SKIP"], "", ANY, "",
            "Entries that every node refuses to apply, to be left out; also on a node alone; see docs/cluster.md";
        digest_every_s: u64 = ["QUEEN_RAFT_DIGEST_EVERY_S"], "3600", (0, 31_536_000), "s",
            "How often the members of a cluster compare their states; 0 turns it off";
        heartbeat_ms: u64 = ["QUEEN_RAFT_HEARTBEAT_MS"], "0", (0, 60_000), "ms",
            "Time between two heartbeats of a leader; 0 is 100";
        election_ms: u64 = ["QUEEN_RAFT_ELECTION_MS"], "0", (0, 600_000), "ms",
            "Timeout of a heartbeat or a vote request. A leader that is silent for 1.5 times this long is replaced. Use at least four round trips; 0 is 1000";
        ready_lag_entries: u64 = ["QUEEN_RAFT_READY_LAG_ENTRIES"], "1000", (0, 1 << 40), "entries",
            "How far a member may be behind its leader before the age of what it shows counts";
        ready_lag_ms: u64 = ["QUEEN_RAFT_READY_LAG_MS"], "2000", (0, 31_536_000_000), "ms",
            "How old that may then be; above it `/health` is 503";
        ready_quorum_ms: u64 = ["QUEEN_RAFT_READY_QUORUM_MS"], "5000", (0, 31_536_000_000), "ms",
            "How long ago a leader may have called this node; above it `/health` is 503, and 0 turns that off";
        promote_max_lag: u64 = ["QUEEN_RAFT_PROMOTE_MAX_LAG"], "1000", (0, 1 << 40), "entries",
            "How far behind a learner may be to become a voter";
        log_cache_mb: u64 = ["QUEEN_RAFT_LOG_CACHE_MB"], "512", (1, 1 << 20), "MiB",
            "Entries kept in memory for members that are behind; older ones are read from the logs";
        log_keep: u64 = ["QUEEN_RAFT_LOG_KEEP"], "4096", (0, 1 << 40), "entries",
            "Entries that are kept although every member that answers has them; a member that lacks older ones is sent a snapshot";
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
            "Commands planned in one cycle";
        batch_max_bytes: u64 = ["QUEEN_RAFT_BATCH_MAX_BYTES"], "4194304", (4096, 1 << 30), "bytes",
            "Bytes planned in one cycle";
        entry_max_bytes: u64 = ["QUEEN_RAFT_ENTRY_MAX_BYTES"], "100663296", (65_536, 1 << 30),
            "bytes", "Largest planned command; a larger one is refused";
        command_queue_depth: u64 = ["QUEEN_RAFT_COMMAND_QUEUE_DEPTH"], "16384", (1, 1 << 24),
            "commands", "Commands that may wait to be planned";
        admit_max_mb: u64 = ["QUEEN_RAFT_ADMIT_MAX_MB"], "128", (0, 1 << 20), "MiB",
            "Bytes of writes that may wait; 0 turns the limit off";
        admit_hold_ms: u64 = ["QUEEN_RAFT_ADMIT_HOLD_MS"], "15000", (0, 60_000), "ms",
            "How long a write waits for room before it is answered 429";
        slow_command_ms: u64 = ["QUEEN_RAFT_SLOW_COMMAND_MS"], "50", (0, 3_600_000), "ms",
            "From when on a command counts as slow and is told of in the log; 0 for never";
        txn_window_min_s: u64 = ["QUEEN_RAFT_TXN_WINDOW_MIN_S"], "900", (0, 31_536_000), "s",
            "Shortest time for which a transactionId is known, whatever the queue's window";
        answer_at_commit: bool = ["QUEEN_RAFT_ANSWER_AT_COMMIT"], "true", ANY, "",
            "Accepted and ignored: an answer always waits for its entry to be applied here";
    }
    "retention" {
        retention_scan: bool = ["QUEEN_RAFT_RETENTION_SCAN"], "true", ANY, "",
            "Look for messages that are too old and partitions that nobody uses; false removes nothing";
        retention_interval_ms: u64 = ["RETENTION_INTERVAL"], "5000", (1, 86_400_000), "ms",
            "Least time between the starts of two walks over all partitions";
        retention_batch_size: u64 = ["RETENTION_BATCH_SIZE"], "1000", (1, 1 << 20), "pushes",
            "Pushes that one step moves a partition by; one with more due is looked at again 40 ms later";
        retention_scan_per_s: u64 = ["QUEEN_RAFT_RETENTION_SCAN_PER_S"], "50000", (1, 1 << 30),
            "partitions/s", "Partitions walked per second";
        cleanup_enabled: bool = ["QUEEN_PARTITION_CLEANUP_ENABLED"], "true", ANY, "",
            "Remove partitions that are empty and that nobody used for `PARTITION_CLEANUP_DAYS`";
        cleanup_days: u64 = ["PARTITION_CLEANUP_DAYS"], "30", (0, 36_500), "days",
            "Age at which an empty partition that nobody uses is removed; 0 is at once";
        cleanup_seconds: values::Override = ["PARTITION_CLEANUP_SECONDS"], "", (60, 3_153_600_000), "s",
            "Overrides `PARTITION_CLEANUP_DAYS`. A partition is always kept until the deduplication window of its last message has passed. Its stream state is removed with it, so choose a value above the longest window";
        traces_kept_s: u64 = ["QUEEN_RAFT_TRACE_RETENTION_S"], "604800", (1, 2_147_483_647), "s",
            "How long the traces of messages are kept";
    }
    "timers" {
        timer_payload_bytes_max: u64 = ["QUEEN_TIMERS_MAX_PAYLOAD_BYTES"], "1048576", (1, 64 << 20),
            "bytes", "Largest payload of a timer; a larger one is answered 413";
        timer_horizon_s: u64 = ["QUEEN_TIMERS_MAX_HORIZON_S"], "7776000", (1, 3_153_600_000), "s",
            "How far away a timer may be due; one further away is answered 403";
        timer_ops_max: u64 = ["QUEEN_TIMERS_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Operations of one call about timers";
    }
    "ephemeral" {
        ephemeral_bytes_max: u64 = ["QUEEN_EPHEMERAL_MAX_BYTES"], "268435456", (1, 1 << 40), "bytes",
            "Memory of all ephemeral queues, with everything kept for them; a push beyond it is answered 503";
        ephemeral_queue_bytes_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_BYTES"], "16777216",
            (1, 1 << 40), "bytes", "Bytes of payloads that one ephemeral queue holds: at most, and when it does not say";
        ephemeral_queue_length_max: u64 = ["QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH"], "10000",
            (1, 1 << 30), "messages", "Messages that one ephemeral queue holds: at most, and when it does not say";
        ephemeral_lease_s: u64 = ["QUEEN_EPHEMERAL_LEASE_S"], "30", (1, 86_400), "s",
            "How long a pop holds messages of an ephemeral queue that does not say";
        ephemeral_retry_limit: u64 = ["QUEEN_EPHEMERAL_RETRY_LIMIT"], "5", (1, 1000), "deliveries",
            "Deliveries of a message to a group, in an ephemeral queue that does not say";
        ephemeral_idle_s: u64 = ["QUEEN_EPHEMERAL_IMPLICIT_IDLE_S"], "300", (0, 31_536_000), "s",
            "An ephemeral queue that was not declared goes when it was empty and unused for this long; 0 never";
        ephemeral_rate: u64 = ["QUEEN_EPHEMERAL_RATE"], "5000", (0, 1 << 30), "messages/s",
            "Messages that a tenant may push to ephemeral queues; more is answered 429, and 0 turns the limit off";
        ephemeral_burst: u64 = ["QUEEN_EPHEMERAL_BURST"], "10000", (1, 1 << 30), "messages",
            "Messages that it may push at once after it pushed none for a while";
    }
    "keys" {
        kv_value_bytes_max: u64 = ["QUEEN_KV_MAX_VALUE_BYTES"], "65536", (1, 16 << 20), "bytes",
            "Largest value of a key, as JSON without blanks; a larger one is answered 413";
        kv_ops_max: u64 = ["QUEEN_KV_MAX_OPS_PER_CALL"], "256", (1, 4096), "operations",
            "Operations of one call about keys";
        kv_keys_max: u64 = ["QUEEN_KV_MAX_KEYS_PER_CALL"], "1024", (1, 4096), "keys",
            "Keys of one call; a page counts as many as it may have";
        kv_read_rate: u64 = ["QUEEN_KV_READ_RATE"], "200", (0, 1 << 30), "calls/s",
            "Calls that read keys, for each tenant and node where `QUEEN_TENANCY_HEADER` is on; more is answered 429, and 0 turns the limit off";
        kv_read_burst: u64 = ["QUEEN_KV_READ_BURST"], "400", (1, 1 << 30), "calls",
            "Such calls that a tenant may make at once after it made none for a while";
        kv_write_rate: u64 = ["QUEEN_KV_WRITE_RATE"], "100", (0, 1 << 30), "calls/s",
            "The same of calls that write keys, take locks or set timers";
        kv_write_burst: u64 = ["QUEEN_KV_WRITE_BURST"], "200", (1, 1 << 30), "calls",
            "Such calls at once";
        kv_sweep_ms: u64 = ["QUEEN_RAFT_KV_SWEEP_MS"], "1000", (1, 3_600_000), "ms",
            "Least time between two removals of expired keys, which count as absent from their expiry on";
        kv_sweep_limit: u64 = ["QUEEN_RAFT_KV_SWEEP_LIMIT"], "512", (1, 65_536), "keys",
            "Expired keys that are removed at once";
    }
    "consumption" {
        idle_unload_s: u64 = ["QUEEN_CONSUME_IDLE_UNLOAD_S"], "600", (0, 31_536_000), "s",
            "A consumer group that nobody used for this long leaves memory; 0 never";
        pop_reply_margin_ms: u64 = ["QUEEN_RAFT_POP_REPLY_MARGIN_MS"], "50", (0, 60_000), "ms",
            "A pop this close to its deadline is answered empty and claims nothing";
        checkpoint_ms: u64 = ["QUEEN_CONSUME_CHECKPOINT_MS"], "5", (0, 60_000), "ms",
            "Accepted and ignored: cursors are durable with each answer";
    }
    "metrics" {
        metrics: bool = ["QUEEN_RAFT_METRICS"], "true", ANY, "",
            "Series of log, store, retention and consumption in /metrics/prometheus; most alert rules need them";
        lag_cursors_max: u64 = ["QUEEN_METRICS_GROUP_LAG_MAX_CURSORS"], "200000", (0, 1 << 40), "cursors",
            "With more cursors than this, the `queen_consumer_group_*` series are omitted and `queen_consumer_group_lag_complete` is 0";
        history_every_ms: u64 = ["METRICS_FLUSH_MS"], "60000", (1000, 3_600_000), "ms",
            "Time that one row of the node's own history covers";
        history_days: u64 = ["METRICS_RETENTION_DAYS"], "7", (1, 3650), "days",
            "How long the node's own history is kept";
    }
}
