//! The settings type of commit `931a046`, which cannot get new fields, and the functions that take it.
//!
//! Each function converts to [`NodeSettings`], where later settings have their defaults, and calls its replacement.
#![expect(clippy::missing_errors_doc, reason = "each function fails as its replacement does")]

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::Result;
use queen_auth::{AuthOptions, Authenticator, Keeper};
use queen_cipher::EncryptionKey;
use queen_groups::Placement;
use queen_tls::{ClientCertificates, KeyPairFiles, PeerOptions};

use crate::kafka::Address;
use crate::{
    Algorithm, ByteBudget, ClientAuth, Environment, Filter, Host, KafkaSasl, LogFiles, NodeId,
    NodeSettings, Override, OwnNumber, Peers, Percent, RaftTls, Replicator, Secret, ServerId,
    Shards, SkipList, Threads, auth, kafka, show, tls,
};

macro_rules! released {
    ($($type:ty: $($field:ident)*;)*) => {
        /// Replaced by [`NodeSettings`].
        #[derive(Clone, Debug)]
        pub struct Settings { $($(
            #[doc = concat!("See [`NodeSettings::", stringify!($field), "`].")]
            pub $field: $type,
        )*)* }

        impl From<NodeSettings> for Settings {
            fn from(settings: NodeSettings) -> Self {
                Self { $($( $field: settings.$field.into(), )*)* }
            }
        }

        impl Settings {
            /// These values, and those of `rest` for later settings.
            fn over(self, rest: NodeSettings) -> NodeSettings {
                NodeSettings { $($( $field: self.$field.into(), )*)* ..rest }
            }
        }
    };
}

released! {
    u64: port max_body_bytes statement_timeout_ms default_timeout_ms dlq_max_rows dlq_max_bytes dlq_max_age_s retry_delay_ms
        connections_max header_timeout_ms idle_timeout_ms parked_pops_max memory_limit_bytes memory_soft_pct memory_hard_pct
        heavy_reads_max fetch_wake_ms tls_reload_ms jwt_jwks_refresh_s jwt_jwks_timeout_ms jwt_clock_skew_s link_hold_s
        link_hold_disk_pct link_pipeline segment_bytes zstd_level lanes durable_every_ms durable_every_bytes prealloc_kb
        prealloc_min_syncs fsync_threads fd_cache drop_behind_mb disk_high_pct disk_low_pct disk_check_ms verify_kb_per_s
        scrub_kb_per_s scrub_every_s store_scrub_rows_per_s store_scrub_every_s seal_age_s raft_groups digest_every_s
        heartbeat_ms election_ms ready_lag_entries ready_lag_ms ready_quorum_ms promote_max_lag log_cache_mb log_keep
        log_keep_bytes member_hold_s batch_max_cmds batch_max_bytes entry_max_bytes command_queue_depth admit_max_mb
        admit_hold_ms slow_command_ms txn_window_min_s retention_interval_ms retention_batch_size retention_scan_per_s
        cleanup_days traces_kept_s timer_payload_bytes_max timer_horizon_s timer_ops_max ephemeral_bytes_max
        ephemeral_queue_bytes_max ephemeral_queue_length_max ephemeral_lease_s ephemeral_retry_limit ephemeral_idle_s
        ephemeral_rate ephemeral_burst kv_value_bytes_max kv_ops_max kv_keys_max kv_read_rate kv_read_burst kv_write_rate
        kv_write_burst kv_sweep_ms kv_sweep_limit kafka_default_partitions kafka_join_delay_ms kafka_group_members_max
        kafka_dedup_window_s kafka_connections_max kafka_request_bytes_max kafka_inflight_bytes kafka_fetch_bytes_max
        kafka_metadata_partitions_max kafka_frame_timeout_ms kafka_idle_timeout_ms idle_unload_s pop_reply_margin_ms
        checkpoint_ms lag_cursors_max history_every_ms history_days;
    Host: bind_addr;
    ServerId: server_id;
    String: subscription_mode tls_cert_file tls_key_file tls_client_ca_file raft_tls_ca_file raft_tls_cert_file
        raft_tls_key_file jwt_jwks_url jwt_issuer jwt_audience jwt_skip_paths jwt_roles_claim jwt_roles_array_claim
        jwt_grants_claim jwt_role_grants_file jwt_tenant_claim jwt_role_admin jwt_role_read_write jwt_role_read_only
        jwt_role_write_only allowed_hosts link_source link_name dir raft_listen tenant_groups managed_by kafka_addr
        kafka_advertised_addr kafka_peers;
    Threads: http_threads;
    Filter: log_filter;
    bool: log_json tls_allow_plaintext jwt_enabled jwt_require_exp tenancy_header trusted_proxy link_standby precreate
        store_verify raft_join answer_at_commit retention_scan cleanup_enabled kafka_embedded kafka_auto_create metrics;
    ClientAuth: tls_client_auth;
    RaftTls: raft_tls;
    Algorithm: jwt_algorithm;
    Secret: jwt_secret jwt_public_key link_token link_source_token encryption_key raft_token raft_token_accept;
    OwnNumber: link_seed force_recover;
    Shards: shards;
    ByteBudget: verify_bytes;
    LogFiles: damage_accepted;
    Percent: compact_min_dead_pct member_hold_disk_pct;
    Replicator: replicator;
    NodeId: node_id;
    Peers: peers;
    SkipList: apply_skip;
    Override: cleanup_seconds kafka_threads;
    KafkaSasl: kafka_sasl;
}

impl From<&Settings> for NodeSettings {
    fn from(settings: &Settings) -> Self {
        let defaults = Environment::new([]).and_then(|empty| Self::parse(&empty));
        settings
            .clone()
            .over(defaults.unwrap_or_else(|error| unreachable!("invalid default: {error}")))
    }
}

impl Settings {
    /// See [`NodeSettings::parse`].
    pub fn parse(environment: &Environment) -> Result<Self> {
        NodeSettings::parse(environment).map(Self::from)
    }

    /// See [`NodeSettings::read`].
    pub fn read(environment: &Environment) -> Result<Self> {
        NodeSettings::read(environment).map(Self::from)
    }

    /// See [`NodeSettings::cleanup_age_s`].
    pub fn cleanup_age_s(&self) -> Option<u64> {
        NodeSettings::from(self).cleanup_age_s()
    }

    /// See [`NodeSettings::encryption_key`].
    pub fn encryption_key(&self) -> Result<Option<EncryptionKey>> {
        NodeSettings::from(self).encryption_key()
    }

    /// See [`NodeSettings::node_number`].
    pub fn node_number(&self) -> Result<u64> {
        NodeSettings::from(self).node_number()
    }

    /// See [`NodeSettings::raft_address`].
    pub fn raft_address(&self) -> Result<Option<SocketAddr>> {
        NodeSettings::from(self).raft_address()
    }

    /// See [`NodeSettings::placement`].
    pub fn placement(&self) -> Result<Placement> {
        NodeSettings::from(self).placement()
    }

    /// See [`NodeSettings::damage_accepted_in`].
    pub fn damage_accepted_in(&self, group: usize) -> Vec<String> {
        NodeSettings::from(self).damage_accepted_in(group)
    }
}

/// Replaced by [`auth::new_authenticator`].
pub fn authenticator(settings: &Settings) -> Result<(Authenticator, Option<Keeper>)> {
    auth::new_authenticator(&settings.into())
}

/// Replaced by [`auth::auth_options`].
pub fn options(settings: &Settings) -> AuthOptions {
    auth::auth_options(&settings.into())
}

/// Replaced by [`kafka::listen_address`].
pub fn listen(settings: &Settings) -> Result<Address> {
    kafka::listen_address(&settings.into())
}

/// Replaced by [`kafka::advertised_address`].
pub fn advertised(settings: &Settings) -> Result<Address> {
    kafka::advertised_address(&settings.into())
}

/// Replaced by [`kafka::peer_addresses`].
pub fn kafka_peers(settings: &Settings) -> Result<BTreeMap<u64, Address>> {
    kafka::peer_addresses(&settings.into())
}

/// Replaced by [`tls::for_http`].
pub fn http(settings: &Settings) -> Result<Option<(KeyPairFiles, ClientCertificates)>> {
    tls::for_http(&settings.into())
}

/// Replaced by [`tls::for_peers`].
pub fn tls_peers(settings: &Settings) -> Result<Option<PeerOptions>> {
    tls::for_peers(&settings.into())
}

/// Replaced by [`show::log_lines`].
pub fn areas(settings: &Settings) -> Vec<(&'static str, String)> {
    show::log_lines(&settings.into())
}

/// Replaced by [`show::effective`].
pub fn table(settings: &Settings, environment: &Environment) -> String {
    // The table names the source of each value, so later settings must come from `environment` too.
    let all = match NodeSettings::parse(environment) {
        Ok(rest) => settings.clone().over(rest),
        Err(_) => settings.into(),
    };
    show::effective(&all, environment)
}
