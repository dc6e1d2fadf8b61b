//! A host's `queen.toml`.

use anyhow::{Context, Result, anyhow, ensure};
use queen_config::{Environment, Settings};
use toml_edit::{Array, DocumentMut, value};

use crate::plan::{Host, Plan, consists_of};

const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// The settings that all hosts of a new installation share.
pub(crate) fn common(plan: &Plan, memory: &str) -> Result<String> {
    let given = Environment::new([("QUEEN_MEMORY_LIMIT_BYTES".to_owned(), memory.to_owned())])?;
    let bytes = Settings::read(&given).context("--memory")?.memory_limit_bytes;
    ensure!(
        bytes >= MEMORY_BYTES_MIN && consists_of(memory, ". "),
        "--memory must be a size of at least 128MiB, such as 4GiB"
    );
    Ok(include_str!("../templates/queen.toml")
        .replace("{data_dir}", &plan.data_dir)
        .replace("{port}", &plan.port.to_string())
        .replace("{memory}", memory))
}

/// How a member with an empty data directory enters the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    Founds,
    Joins,
}

/// Gives `settings`, which may be another host's, the identity of `host`. Comments and edits stay.
pub(crate) fn of_host(settings: &str, plan: &Plan, host: &Host, entry: Entry) -> Result<String> {
    // The parser's full message quotes the line, which may hold a secret.
    let mut file: DocumentMut = settings
        .parse()
        .map_err(|error: toml_edit::TomlError| anyhow!("invalid TOML: {}", error.message()))?;
    let mut set = |key, new| *file.entry(key).or_insert(toml_edit::Item::None) = new;
    set("server_id", value(host.name.to_string()));
    if host.name.is_loopback() {
        set("bind_addr", value(host.name.bracketed()));
    } else if host.name.is_ipv6() {
        set("bind_addr", value("[::]"));
    }
    if plan.is_cluster {
        let peers = plan.hosts.iter().map(|Host { id, name }| {
            format!("{id}={}/{}", name.address(plan.raft_port), name.address(plan.port))
        });
        set("raft_replicator", value("openraft"));
        set("raft_node_id", value(i64::from(host.id)));
        set("raft_peers", value(peers.collect::<Array>()));
        set("raft_token_file", value("raft.token"));
        set("raft_tls_ca_file", value("ca.crt"));
        if entry == Entry::Joins {
            set("raft_join", value(true));
        }
    }
    if let Some(mut key) = file.key_mut("raft_replicator") {
        key.leaf_decor_mut().set_prefix("\n# The cluster. Members use mutual TLS and a token.\n");
    }
    Ok(file.to_string())
}
