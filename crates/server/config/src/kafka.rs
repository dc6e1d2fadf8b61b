//! The Kafka settings: the addresses that they name, and which combinations are valid.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use anyhow::{Context, bail, ensure};

use crate::{Environment, KafkaSasl, Replicator, Settings, TABLE};

const PORT: u16 = 9092;

/// A host without brackets, and a port.
pub type Address = (String, u16);

fn address(text: &str) -> Option<Address> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let is_name = |host: &&str| {
        !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) => inner.parse::<Ipv6Addr>().ok().map(|_| inner),
        None => Some(host).filter(is_name),
    };
    Some((host.filter(|host| host.len() <= 255)?.to_owned(), port.parse().ok()?))
}

/// An address that clients can connect to.
fn reachable(text: &str) -> Option<Address> {
    address(text).filter(|(host, port)| {
        *port != 0 && !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    })
}

/// Where the listener binds.
///
/// # Errors
/// The setting is not an address.
pub fn listen_address(settings: &Settings) -> anyhow::Result<Address> {
    match &*settings.kafka_addr {
        "" => Ok((settings.bind_addr.0.clone(), PORT)),
        text => address(text).with_context(|| {
            format!("QUEEN_KAFKA_ADDR={text:?} is not host:port, such as 0.0.0.0:9092")
        }),
    }
}

/// Where clients reach this node.
///
/// # Errors
/// The setting is missing, or clients could not connect to it.
pub fn advertised_address(settings: &Settings) -> anyhow::Result<Address> {
    let text = &settings.kafka_advertised_addr;
    reachable(text).with_context(|| {
        format!(
            "QUEEN_KAFKA_ADVERTISED_ADDR={text:?}: set it to the host and port at which clients reach this node, such as \
             localhost:9092, without a scheme"
        )
    })
}

/// Where clients reach the members that `QUEEN_KAFKA_PEERS` lists.
///
/// # Errors
/// The list is malformed.
pub fn peer_addresses(settings: &Settings) -> anyhow::Result<BTreeMap<u64, Address>> {
    let mut peers = BTreeMap::new();
    for part in settings.kafka_peers.items() {
        let peer = part
            .split_once('=')
            .and_then(|(id, text)| Some((id.trim().parse().ok()?, reachable(text)?)));
        let (id, address) = peer.with_context(|| {
            format!("QUEEN_KAFKA_PEERS contains {part:?}, which is not id=host:port")
        })?;
        ensure!(peers.insert(id, address).is_none(), "QUEEN_KAFKA_PEERS lists node {id} twice");
    }
    Ok(peers)
}

pub(crate) fn check(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    if !settings.kafka_embedded {
        return Ok(());
    }
    if let Some((problem, _)) =
        TABLE.iter().filter(|row| row.area == "kafka").find_map(|row| environment.out_of_range(row))
    {
        bail!(problem);
    }
    ensure!(
        settings.kafka_default_partitions <= settings.kafka_metadata_partitions_max,
        "QUEEN_KAFKA_DEFAULT_PARTITIONS is above QUEEN_KAFKA_METADATA_MAX_PARTITIONS, so no client could use a new topic"
    );
    ensure!(
        settings.kafka_sasl == KafkaSasl::Off || settings.jwt_enabled,
        "QUEEN_KAFKA_SASL={} needs JWT_ENABLED=true: the password of a Kafka client is a token",
        settings.kafka_sasl
    );
    listen_address(settings)?;
    let (own, mut all) = (advertised_address(settings)?, peer_addresses(settings)?);
    if settings.replicator == Replicator::Local {
        return Ok(());
    }
    let node = settings.node_number()?;
    ensure!(i32::try_from(node).is_ok(), "QUEEN_RAFT_NODE_ID is too large for a Kafka broker ID");
    ensure!(
        all.insert(node, own.clone()).is_none_or(|listed| listed == own),
        "QUEEN_KAFKA_PEERS and QUEEN_KAFKA_ADVERTISED_ADDR give different addresses for this node, {node}"
    );
    for (id, peer) in &settings.peers.0 {
        if let Some((host, _)) = address(&peer.http) {
            all.entry(*id).or_insert((host, own.1));
        }
    }
    let mut owners = BTreeMap::new();
    for (id, address @ (host, port)) in &all {
        if let Some(other) = owners.insert(address, id) {
            bail!(
                "nodes {other} and {id} would both have the Kafka address {host}:{port}: give each its own in QUEEN_KAFKA_PEERS"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(more: &[(&str, &str)]) -> Result<Settings, String> {
        let base =
            [("QUEEN_KAFKA_EMBEDDED", "true"), ("QUEEN_KAFKA_ADVERTISED_ADDR", "[::1]:9092")];
        crate::tests::read(&[&base, more].concat())
    }

    #[test]
    fn a_bad_value_refuses_the_start_and_is_named() {
        assert_eq!(advertised_address(&read(&[]).unwrap()).unwrap(), ("::1".to_owned(), 9092));
        for (name, value) in [
            ("QUEEN_KAFKA_ADVERTISED_ADDR", ""),
            ("QUEEN_KAFKA_ADVERTISED_ADDR", "0.0.0.0:9092"),
            ("QUEEN_KAFKA_ADVERTISED_ADDR", "PLAINTEXT://a:9092"),
            ("QUEEN_KAFKA_ADDR", "9092"),
            ("QUEEN_KAFKA_PEERS", "a:9092"),
            ("QUEEN_KAFKA_DEFAULT_PARTITIONS", "0"),
            ("QUEEN_KAFKA_SASL", "plain"),
        ] {
            assert!(read(&[(name, value)]).unwrap_err().starts_with(name), "{name}={value}");
            assert!(read(&[(name, value), ("QUEEN_KAFKA_EMBEDDED", "false")]).is_ok());
        }
    }

    #[test]
    fn members_on_one_host_need_their_own_addresses() {
        let cluster = [
            ("QUEEN_RAFT_REPLICATOR", "openraft"),
            ("QUEEN_RAFT_NODE_ID", "1"),
            ("QUEEN_RAFT_PEERS", "1=[::1]:7401/[::1]:6631,2=[::1]:7402/[::1]:6632"),
        ];
        assert!(read(&cluster).unwrap_err().contains("nodes 1 and 2"));
        assert!(read(&[&cluster[..], &[("QUEEN_KAFKA_PEERS", "2=[::1]:9093")]].concat()).is_ok());
    }
}
