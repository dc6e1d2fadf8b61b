//! Reads and validates the settings.
//!
//! `table` declares each setting, `source` merges the places that give it a value, and `values` parses that value. A number
//! outside its range is clamped with a warning; a value that does not parse refuses the start. `start`
//! has the further refusals of a node that is to serve.
#![forbid(unsafe_code)]

pub mod access;
pub mod auth;
mod choices;
mod file;
mod groups;
pub mod kafka;
mod names;
mod normalize;
mod reported;
mod secret_file;
pub mod show;
mod source;
pub mod start;
mod table;
pub mod tls;
mod units;
mod values;

pub use choices::{ClientAuth, KafkaSasl, RaftTls};
pub use file::{read as read_text, setting_of_key, settings as read_settings_file};
pub use names::secret_of_file;
pub use source::{Environment, Flags};
pub use values::{
    ByteBudget, Filter, Host, List, LogFiles, NodeId, Override, OwnNumber, Peer, Peers, Percent,
    PresetName, Replicator, Secret, ServerId, Shards, SkipList, Threads, is_address,
};

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, anyhow, bail};
use queen_cipher::EncryptionKey;
use queen_cluster_types::loopback_ip;

pub use table::Settings;
use table::{ANY, Setting, TABLE};

impl Settings {
    /// Seconds after which an unused partition is removed; `None` for never.
    pub fn cleanup_age_s(&self) -> Option<u64> {
        self.cleanup_enabled.then(|| self.cleanup_seconds.0.unwrap_or(self.cleanup_days * 86_400))
    }

    /// The audience that tokens must name; `None` accepts any.
    pub fn audience(&self) -> Option<&str> {
        Some(&*self.jwt_audience).filter(|audience| !matches!(*audience, "" | "*"))
    }

    /// The memory limit in bytes, if there is one.
    pub fn memory_limit(&self) -> Option<u64> {
        Some(self.memory_limit_bytes).filter(|bytes| *bytes > 0)
    }

    /// Reads and checks all settings.
    ///
    /// # Errors
    /// The first value that does not parse, by name; or a combination that must not run.
    pub fn read(environment: &Environment) -> anyhow::Result<Self> {
        let mut settings = Self::parse(environment)?;
        settings.raft_token.1 = environment.file_of("QUEEN_RAFT_TOKEN");
        settings.raft_token_accept.1 = environment.file_of("QUEEN_RAFT_TOKEN_ACCEPT");
        // A pipe can be read only once.
        let reloadable = |name| environment.file_of(name).filter(|file| file.path.is_file());
        settings.jwt_secret.1 = reloadable("JWT_SECRET");
        settings.jwt_secret_accept.1 = reloadable("JWT_SECRET_ACCEPT");
        // The metrics name the queues of all tenants.
        let has_tenants = settings.tenancy_header || !settings.jwt_tenant_claim.is_empty();
        if has_tenants && environment.source("JWT_SKIP_PATHS") == source::DEFAULT {
            settings.jwt_skip_paths = "/health,/".to_owned().into();
        }
        settings.check(environment)?;
        if settings.server_id.0 == "auto" {
            let is_alone = settings.replicator == Replicator::Local;
            let node = if is_alone { 1 } else { settings.node_number()? };
            settings.server_id.0 = format!("node-{node}");
        }
        Ok(settings)
    }

    /// The key that payloads are encrypted with.
    ///
    /// # Errors
    /// What is set is no key.
    pub fn encryption_key(&self) -> anyhow::Result<Option<EncryptionKey>> {
        let text = self.encryption_key.text();
        let key = text.map(EncryptionKey::parse).transpose();
        // The text is not quoted: it is nearly a key.
        key.map_err(|error| anyhow!("QUEEN_ENCRYPTION_KEY must be 64 hex chars, but it {error}"))
    }

    /// Refuses to run without a protection or a cluster that was asked for.
    fn check(&self, environment: &Environment) -> anyhow::Result<()> {
        if self.jwt_enabled {
            auth::check(self).context("JWT_ENABLED is true")?;
        }
        if self.tenancy_header && !self.trusted_proxy {
            bail!(
                "QUEEN_TENANCY_HEADER is true without QUEEN_KV_TRUSTED_PROXY=true: any client could act as any tenant"
            );
        }
        self.encryption_key()?;
        if environment.has_unknown("QUEEN_TEST_FAULTS") {
            // Ignored, it would make a test of faults pass without any.
            bail!("QUEEN_TEST_FAULTS is set, but this build does not support fault injection");
        }
        self.check_cluster(environment)?;
        groups::check(self)?;
        tls::check(self)?;
        kafka::check(self, environment)?;
        if self.dir.is_empty() {
            bail!("QUEEN_RAFT_DIR is empty: set it to the data directory");
        }
        Ok(())
    }

    /// This node's number.
    ///
    /// # Errors
    /// The host's name does not say it.
    pub fn node_number(&self) -> anyhow::Result<u64> {
        let host = std::env::var("HOSTNAME").ok();
        self.node_id.on(host.as_deref()).map_err(|reason| anyhow!("QUEEN_RAFT_NODE_ID {reason}"))
    }

    /// Refuses half a cluster.
    fn check_cluster(&self, environment: &Environment) -> anyhow::Result<()> {
        if self.replicator == Replicator::Local {
            if environment.is_filled("QUEEN_RAFT_PEERS") {
                bail!("QUEEN_RAFT_PEERS is set without QUEEN_RAFT_REPLICATOR=openraft");
            }
            return Ok(());
        }
        let node = self.node_number()?;
        if !self.peers.0.is_empty() && !self.peers.0.contains_key(&node) && !self.raft_join {
            bail!(
                "QUEEN_RAFT_PEERS does not include this node, {node} (QUEEN_RAFT_NODE_ID): to join an existing \
                 cluster, set QUEEN_RAFT_JOIN=true"
            );
        }
        if self.raft_token_optional && self.raft_token.text().is_none() {
            bail!("QUEEN_RAFT_TOKEN_OPTIONAL is true without QUEEN_RAFT_TOKEN: set the new token");
        }
        let has_second =
            self.raft_token_accept.text().is_some() || self.raft_token_accept.is_reloadable();
        if has_second && self.raft_token.text().is_none() {
            bail!(
                "QUEEN_RAFT_TOKEN_ACCEPT is set without QUEEN_RAFT_TOKEN: the Raft port would stay open to anyone"
            );
        }
        self.raft_address()?;
        Ok(())
    }

    /// Where this node listens for other members; `None` without a network.
    ///
    /// # Errors
    /// The text is no address.
    pub fn raft_address(&self) -> anyhow::Result<Option<SocketAddr>> {
        let own = self.peers.0.get(&self.node_number()?);
        let text = match (&*self.raft_listen, own) {
            ("", None) => return Ok(None),
            ("", Some(own)) => {
                let port = own.raft.rsplit_once(':').map_or("0", |(_, port)| port);
                match loopback_ip(&own.raft) {
                    Some(IpAddr::V6(ip)) => format!("[{ip}]:{port}"),
                    Some(IpAddr::V4(ip)) => format!("{ip}:{port}"),
                    None => format!("0.0.0.0:{port}"),
                }
            }
            (text, _) => text.to_owned(),
        };
        let address = text.parse().with_context(|| {
            format!(
                "QUEEN_RAFT_LISTEN={text} is not a valid address: use a value such as 0.0.0.0:7400"
            )
        })?;
        Ok(Some(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn environment(pairs: &[(&str, &str)]) -> Environment {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Environment::new(pairs).unwrap()
    }

    pub(crate) fn read(pairs: &[(&str, &str)]) -> Result<Settings, String> {
        Settings::read(&environment(pairs)).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn cleanup_seconds_override_the_days() {
        for (seconds, expected) in [("", 172_800), ("90", 90), ("1", 60)] {
            let pairs = [("PARTITION_CLEANUP_DAYS", "2"), ("PARTITION_CLEANUP_SECONDS", seconds)];
            assert_eq!(read(&pairs).unwrap().cleanup_age_s(), Some(expected));
        }
        refused("PARTITION_CLEANUP_SECONDS", "1 fortnight");
    }

    fn refused(name: &str, value: &str) {
        let error = read(&[(name, value)]).unwrap_err();
        assert!(error.contains(name), "{name}={value}: {error}");
    }

    #[test]
    fn the_preset_jobs_cannot_be_the_default() {
        let error = read(&[("QUEEN_DEFAULT_PRESET", "jobs")]).unwrap_err();
        assert!(
            error.contains("QUEEN_DEFAULT_PRESET") && error.contains("--preset jobs"),
            "{error}"
        );
    }

    #[test]
    fn nothing_set_is_a_valid_start() {
        let settings = read(&[]).unwrap();
        assert_eq!((settings.port, settings.max_body_bytes), (6632, 64 << 20));
        assert_eq!(settings.dir, "/var/lib/queen/raft");
        assert_eq!(settings.shards.0, 0);
        assert!(!settings.exit_on_storage_failure);
    }

    #[test]
    fn every_spelling_of_a_boolean() {
        for text in ["true", "TRUE", "1", "yes", "Yes", "on", " on "] {
            assert!(read(&[("QUEEN_LOG_JSON", text)]).unwrap().log_json, "{text}");
        }
        for text in ["false", "False", "0", "no", "OFF", " off\t"] {
            assert!(!read(&[("QUEEN_QLOG_PRECREATE", text)]).unwrap().precreate, "{text}");
        }
        assert!(read(&[("QUEEN_QLOG_PRECREATE", "")]).unwrap().precreate);
        let error = read(&[("QUEEN_LOG_JSON", "maybe")]).unwrap_err();
        assert!(error.contains("QUEEN_LOG_JSON") && error.contains("\"maybe\""), "{error}");
    }

    #[test]
    fn raw_texts_are_not_typed_before_they_are_parsed() {
        let settings = read(&[("QUEEN_SERVER_ID", "0123"), ("QUEEN_RAFT_DIR", "[1]")]).unwrap();
        assert_eq!((&*settings.server_id.0, &*settings.dir), ("0123", "[1]"));
        let settings = read(&[("QUEEN_SERVER_ID", "true"), ("QUEEN_RAFT_DIR", "\"a\"")]).unwrap();
        assert_eq!((&*settings.server_id.0, &*settings.dir), ("true", "a"));
    }

    #[test]
    fn bad_values_name_their_variable() {
        for (name, value) in [
            ("PORT", "http"),
            ("PORT", "-1"),
            ("QUEEN_MAX_BODY_BYTES", "64M"),
            ("QUEEN_BIND_ADDR", ""),
            ("QUEEN_BIND_ADDR", "0.0.0.0:6632"),
            ("QUEEN_BIND_ADDR", "[::1]:6632"),
            ("QUEEN_BIND_ADDR", "::1"),
            ("QUEEN_RAFT_DIR", ""),
            ("QUEEN_QLOG_SHARDS", "many"),
            ("QUEEN_QLOG_VERIFY_BYTES", "1G"),
            ("QUEEN_RAFT_MEMBER_HOLD_DISK_PCT", "101"),
            ("QUEEN_HTTP_THREADS", "few"),
            ("QUEEN_RAFT_REPLICATOR", "paxos"),
            ("LOG_LEVEL", "queen=loud"),
            ("LOG_LEVEL", "verbose"),
            ("RUST_LOG", "queen=loud"),
            ("JWT_ENABLED", "yes"),
            ("JWT_ENABLED", "maybe"),
            ("JWT_ALGORITHM", "none"),
            ("JWT_ALGORITHM", "ES999"),
            ("JWT_REQUIRE_EXP", "sometimes"),
            ("JWT_CLOCK_SKEW", "30MiB"),
            ("QUEEN_TENANCY_HEADER", "true"),
            ("QUEEN_KV_TRUSTED_PROXY", "nginx"),
            ("QUEEN_ENCRYPTION_KEY", "00"),
            ("QUEEN_RAFT_PEERS", "1=a:1"),
            ("QUEEN_TEST_FAULTS", "disk_full"),
            ("QUEEN_TEST_FAULTS", ""),
        ] {
            refused(name, value);
        }
    }

    #[test]
    fn a_member_needs_its_own_name_among_the_peers() {
        let peers = "1=a:7400/a:6632, 2=b:7400/b:6632,";
        let member = |id: &str, peers: &str, listen: &str| {
            read(&[
                ("QUEEN_RAFT_REPLICATOR", "openraft"),
                ("QUEEN_RAFT_NODE_ID", id),
                ("QUEEN_RAFT_PEERS", peers),
                ("QUEEN_RAFT_LISTEN", listen),
            ])
        };
        let settings = member("2", peers, "").unwrap();
        assert_eq!(settings.peers.to_string(), "1=a:7400/a:6632,2=b:7400/b:6632");
        assert_eq!(settings.raft_address().unwrap().unwrap().to_string(), "0.0.0.0:7400");
        for (own, listen, expected) in [
            ("127.0.0.2:7401", "", "127.0.0.2:7401"),
            ("localhost:7401", "", "127.0.0.1:7401"),
            ("[::1]:7401", "", "[::1]:7401"),
            ("10.0.0.1:7401", "", "0.0.0.0:7401"),
            ("127.0.0.1:7401", "0.0.0.0:7401", "0.0.0.0:7401"),
        ] {
            let settings = member("1", &format!("1={own}/a:6632"), listen).unwrap();
            assert_eq!(settings.raft_address().unwrap().unwrap().to_string(), expected);
        }
        assert!(member("1", "", "").unwrap().raft_address().unwrap().is_none());
        for (id, peers, listen, word) in [
            ("3", peers, "", "QUEEN_RAFT_PEERS does not include this node, 3"),
            ("0", peers, "", "QUEEN_RAFT_NODE_ID"),
            ("one", peers, "", "QUEEN_RAFT_NODE_ID"),
            ("1", "1=a:7400", "", "QUEEN_RAFT_PEERS"),
            ("1", "a:7400/a:6632", "", "QUEEN_RAFT_PEERS"),
            ("1", "1=a:7400/", "", "QUEEN_RAFT_PEERS"),
            ("1", "0=a:7400/a:6632", "", "QUEEN_RAFT_PEERS"),
            ("1", "1=a:7400/a:6632,1=b:7400/b:6632", "", "lists node 1 twice"),
            ("1", peers, "here", "QUEEN_RAFT_LISTEN"),
        ] {
            let error = member(id, peers, listen).unwrap_err();
            assert!(error.contains(word), "{id} {peers} {listen}: {error}");
        }
    }

    #[test]
    fn the_raft_token_files_can_be_read_again_and_only_the_second_may_be_empty() {
        let dir = tempfile::tempdir().unwrap();
        let (token, accept) = (dir.path().join("token"), dir.path().join("accept"));
        std::fs::write(&token, "old\n").unwrap();
        std::fs::write(&accept, "\n").unwrap();
        let pairs = [
            ("QUEEN_RAFT_REPLICATOR", "openraft"),
            ("QUEEN_RAFT_TOKEN_ACCEPT_FILE", accept.to_str().unwrap()),
            ("QUEEN_RAFT_TOKEN_FILE", token.to_str().unwrap()),
        ];
        let settings = read(&pairs).unwrap();
        assert_eq!(settings.raft_token_accept.text(), None);
        assert!(read(&pairs[..2]).unwrap_err().contains("without QUEEN_RAFT_TOKEN"));

        std::fs::write(&token, "").unwrap();
        std::fs::write(&accept, " new\n").unwrap();
        assert_eq!(settings.raft_token_accept.reload().unwrap(), " new");
        let error = format!("{:#}", settings.raft_token.reload().unwrap_err());
        assert!(error.contains("QUEEN_RAFT_TOKEN_FILE") && error.contains("empty"), "{error}");
    }

    #[test]
    fn an_ordinal_is_the_number_at_the_end_of_the_host() {
        assert_eq!(NodeId::Ordinal.on(Some("queen-0")), Ok(1));
        assert_eq!(NodeId::Ordinal.on(Some("queen-12")), Ok(13));
        assert_eq!(NodeId::Number(5).on(None), Ok(5));
        for host in [None, Some(""), Some("queen"), Some("queen-99999999999999999999")] {
            assert!(NodeId::Ordinal.on(host).is_err(), "{host:?}");
        }
    }

    #[test]
    fn numbers_are_moved_into_their_range() {
        let settings = read(&[("QUEEN_STMT_TIMEOUT_MS", "999999"), ("QUEEN_QLOG_LANES", "0")]);
        let settings = settings.unwrap();
        assert_eq!((settings.statement_timeout_ms, settings.lanes), (60_000, 1));
        assert_eq!(read(&[("PORT", " 80 ")]).unwrap().port, 80);
    }

    #[test]
    fn the_first_of_several_names_counts() {
        let both = [("POP_DEFAULT_TIMEOUT_MS", "2000"), ("DEFAULT_TIMEOUT", "1000")];
        assert_eq!(read(&both).unwrap().default_timeout_ms, 1000);
        assert_eq!(read(&both[..1]).unwrap().default_timeout_ms, 2000);
        let holds = [("QUEEN_RAFT_PURGE_HOLD_S", "5"), ("QUEEN_RAFT_MEMBER_HOLD_S", "7")];
        assert_eq!(read(&holds).unwrap().member_hold_s, 7);
        assert_eq!(read(&holds[..1]).unwrap().member_hold_s, 5);
        let levels = [("LOG_LEVEL", "warn"), ("RUST_LOG", "debug")];
        assert_eq!(read(&levels).unwrap().log_filter.0, "debug");
        let levels = [("LOG_LEVEL", "warn"), ("RUST_LOG", "")];
        assert_eq!(read(&levels).unwrap().log_filter.0, "warn");
    }

    #[test]
    fn special_values() {
        assert_eq!(read(&[("QUEEN_QLOG_VERIFY_BYTES", "All")]).unwrap().verify_bytes.0, u64::MAX);
        assert_eq!(read(&[("QUEEN_QLOG_SHARDS", "auto")]).unwrap().shards.0, 4);
        assert_eq!(read(&[("QUEEN_QLOG_SHARDS", "9")]).unwrap().shards.0, 9);
        assert_eq!(read(&[("QUEEN_HTTP_THREADS", "3")]).unwrap().http_threads.0, 3);
        assert!(read(&[]).unwrap().http_threads.0 >= 1);
        assert_eq!(read(&[("QUEEN_BIND_ADDR", "[::1]")]).unwrap().bind_addr.0, "::1");
        assert_eq!(read(&[("HOSTNAME", "node-3")]).unwrap().server_id.0, "node-3");
        assert_eq!(read(&[]).unwrap().server_id.0, "node-1");
    }

    #[test]
    fn an_encryption_key_is_64_hex_digits_or_nothing() {
        let key = "0123456789abcdefABCDEF0123456789".repeat(2);
        assert!(
            read(&[("QUEEN_ENCRYPTION_KEY", &key)]).unwrap().encryption_key().unwrap().is_some()
        );
        assert!(read(&[("QUEEN_ENCRYPTION_KEY", "")]).unwrap().encryption_key().unwrap().is_none());
        for bad in [" ", &key[1..], &format!("{key}0"), &key.replace('a', "g"), &"é".repeat(32)] {
            refused("QUEEN_ENCRYPTION_KEY", bad);
        }
    }

    #[test]
    fn secrets_are_never_shown() {
        let error = read(&[("QUEEN_ENCRYPTION_KEY", "s3cr3t-key")]).unwrap_err();
        assert!(!error.contains("s3cr3t"), "{error}");
        let environment = environment(&[("QUEEN_ENCRYPTION_KEY", "s3cr3t-key")]);
        let settings = Settings::parse(&environment).unwrap();
        let shown = show::effective(&settings, &environment);
        assert!(!shown.contains("s3cr3t") && shown.contains("<set:10 chars>"), "{shown}");
        assert!(!format!("{settings:?}").contains("s3cr3t"));
        let unset = show::effective(&read(&[]).unwrap(), &Environment::new([]).unwrap());
        assert!(unset.contains("<unset>"));
    }
}

#[cfg(test)]
mod source_tests;
