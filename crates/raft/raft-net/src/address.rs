//! Chooses the address that the Raft port listens on.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use queen_cluster_types::loopback_ip;

/// The port of a node that waits to be added and has no address yet.
const DEFAULT_PORT: u16 = 7400;

/// `given` comes from the settings, and `stored` is this node's address in the membership. `None` means no network.
pub fn listen_address(
    given: Option<SocketAddr>,
    is_default: bool,
    stored: Option<&str>,
    joins: bool,
) -> Option<SocketAddr> {
    let is_ipv6 = stored.is_some_and(|stored| stored.starts_with('['));
    let any: IpAddr =
        if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    let stored_ip = stored.map(|stored| loopback_ip(stored).unwrap_or(any));
    let address = match given {
        // The membership takes precedence over the peer list, so that is where the others connect.
        Some(given) if is_default && given.ip().is_loopback() => {
            SocketAddr::new(stored_ip.unwrap_or(given.ip()), given.port())
        }
        Some(given) if is_default && is_ipv6 => return Some(SocketAddr::new(any, given.port())),
        Some(given) => return Some(given),
        None => {
            let port = stored.and_then(|stored| stored.rsplit_once(':')?.1.parse().ok());
            SocketAddr::new(stored_ip.unwrap_or(any), port.or(joins.then_some(DEFAULT_PORT))?)
        }
    };
    if address.ip().is_loopback() {
        tracing::info!(
            "the Raft port listens on {address}, because this node's Raft address is loopback: members on other hosts cannot reach it"
        );
    }
    Some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_address_is_loopback_only_if_the_members_connect_to_loopback() {
        for (given, is_default, stored, joins, expected) in [
            ("", true, None, false, ""),
            ("", true, None, true, "0.0.0.0:7400"),
            ("", true, Some("a:7401"), false, "0.0.0.0:7401"),
            ("", true, Some("localhost:7401"), true, "127.0.0.1:7401"),
            ("", true, Some("[::1]:7401"), false, "[::1]:7401"),
            ("", true, Some("[fd00::1]:7401"), false, "[::]:7401"),
            ("0.0.0.0:7401", true, Some("[fd00::1]:7401"), false, "[::]:7401"),
            ("0.0.0.0:7401", false, Some("[fd00::1]:7401"), false, "0.0.0.0:7401"),
            ("127.0.0.2:7401", true, None, false, "127.0.0.2:7401"),
            ("127.0.0.1:7401", true, Some("a:7401"), false, "0.0.0.0:7401"),
            ("127.0.0.1:7401", false, Some("a:7401"), false, "127.0.0.1:7401"),
            ("0.0.0.0:7401", false, Some("127.0.0.1:7401"), false, "0.0.0.0:7401"),
        ] {
            let found = listen_address(given.parse().ok(), is_default, stored, joins);
            assert_eq!(found, expected.parse().ok(), "{given} {stored:?}");
        }
    }
}
