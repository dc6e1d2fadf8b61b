//! A host's `queen.toml`.

use anyhow::{Context, Result, anyhow, ensure};
use queen_config::{Environment, Settings};
use toml_edit::{Array, DocumentMut, TableLike, value};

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

/// The settings that hold an address of one host, with a port.
const LISTENERS: [&str; 2] = ["QUEEN_KAFKA_ADDR", "QUEEN_RAFT_LISTEN"];

/// Replaces the addresses of the host `from` in a copy of its settings.
pub(crate) fn readdressed(settings: &str, from: &Host, to: &Host) -> Result<String> {
    let mut file = parse(settings)?;
    readdress(file.as_table_mut(), "", from, to);
    Ok(file.to_string())
}

fn readdress(table: &mut dyn TableLike, section: &str, from: &Host, to: &Host) {
    let (old, new) = (from.name.bracketed(), to.name.bracketed());
    for (key, item) in table.iter_mut() {
        if let Some(inner) = item.as_table_like_mut() {
            let path = if section.is_empty() {
                key.get().into()
            } else {
                format!("{section}.{}", key.get())
            };
            readdress(inner, &path, from, to);
            continue;
        }
        let name = queen_config::setting_of_key(section, key.get()).unwrap_or_default();
        let text = item.as_str().unwrap_or_default().trim();
        let address = match text.rsplit_once(':') {
            _ if name == "QUEEN_BIND_ADDR" && text == old => new.clone(),
            // Whatever its name, it leads to the other host.
            Some((_, port)) if name == "QUEEN_KAFKA_ADVERTISED_ADDR" => format!("{new}:{port}"),
            Some((host, port)) if LISTENERS.contains(&&*name) && host == old => {
                format!("{new}:{port}")
            }
            _ => continue,
        };
        *item = value(address);
    }
}

fn parse(settings: &str) -> Result<DocumentMut> {
    // The parser's full message quotes the line, which may hold a secret.
    settings
        .parse()
        .map_err(|error: toml_edit::TomlError| anyhow!("invalid TOML: {}", error.message()))
}

/// Gives `settings`, which may be another host's, the identity of `host`. Comments and edits stay.
pub(crate) fn of_host(settings: &str, plan: &Plan, host: &Host, entry: Entry) -> Result<String> {
    let mut file = parse(settings)?;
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
