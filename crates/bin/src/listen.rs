//! Chooses between IPv4 and IPv6 for the listeners that have no address in the settings.
//!
//! The default is `0.0.0.0`. It becomes `[::]`, which on Linux accepts both families, only if this node's own address in
//! `QUEEN_RAFT_PEERS` is IPv6 alone. A port is thus never opened on IPv6 merely because the host has it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use queen_config::{Environment, Replicator, Settings};
use rustix::io::Errno;
use tokio::net::TcpSocket;

/// Whether `host:port` is an IPv6 address, or a name that has only such addresses. Blocks for a name.
fn is_ipv6_only(address: &str) -> bool {
    let found: Vec<SocketAddr> = address.to_socket_addrs().into_iter().flatten().collect();
    !found.is_empty() && found.iter().all(SocketAddr::is_ipv6)
}

/// The settings with the default of `QUEEN_BIND_ADDR` decided. The Kafka listener follows it.
pub(crate) fn with_default_host(settings: &Settings, environment: &Environment) -> Settings {
    let mut settings = settings.clone();
    let own = settings.node_number().ok().and_then(|node| settings.peers.0.get(&node));
    if settings.replicator != Replicator::Local
        && !environment.is_filled("QUEEN_BIND_ADDR")
        && own.is_some_and(|own| is_ipv6_only(&own.http))
    {
        settings.bind_addr.0 = Ipv6Addr::UNSPECIFIED.to_string();
    }
    settings
}

/// Where the Raft port of group 0 listens, as far as the settings say.
///
/// # Errors
/// A setting is invalid.
pub(crate) fn raft_address(settings: &Settings) -> anyhow::Result<Option<SocketAddr>> {
    let Some(mut address) = settings.raft_address()? else { return Ok(None) };
    let own = settings.peers.0.get(&settings.node_number()?);
    if settings.raft_listen.is_empty()
        && address.ip().is_unspecified()
        && own.is_some_and(|own| is_ipv6_only(&own.raft))
    {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    Ok(Some(supported(address)))
}

/// Replaces `[::]` with `0.0.0.0` on a kernel without IPv6, so that one configuration works on every host.
pub(crate) fn supported(address: SocketAddr) -> SocketAddr {
    fall_back(address, || TcpSocket::new_v6().map(drop))
}

fn fall_back(
    mut address: SocketAddr,
    open_ipv6: impl FnOnce() -> std::io::Result<()>,
) -> SocketAddr {
    if address.ip() == Ipv6Addr::UNSPECIFIED
        && open_ipv6().is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT))
    {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_an_ipv6_address_listens_on_ipv6_by_default() {
        for (host, given, expected) in [
            ("10.0.0.1", None, ("0.0.0.0", "0.0.0.0:7400")),
            ("[fd00::1]", None, ("::", "[::]:7400")),
            ("[fd00::1]", Some(("QUEEN_BIND_ADDR", "0.0.0.0")), ("0.0.0.0", "[::]:7400")),
            ("[fd00::1]", Some(("QUEEN_RAFT_LISTEN", "0.0.0.0:1")), ("::", "0.0.0.0:1")),
        ] {
            let peers = format!("1={host}:7400/{host}:6632");
            let pairs = [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_RAFT_PEERS", &*peers)];
            let pairs =
                pairs.into_iter().chain(given).map(|(name, value)| (name.into(), value.into()));
            let environment = Environment::new(pairs).unwrap();
            let settings = with_default_host(&Settings::read(&environment).unwrap(), &environment);
            assert_eq!(settings.bind_addr.0, expected.0, "{host} {given:?}");
            let raft = supported(expected.1.parse().unwrap());
            assert_eq!(raft_address(&settings).unwrap(), Some(raft), "{host} {given:?}");
        }
    }

    #[test]
    fn without_ipv6_only_the_wildcard_falls_back() {
        let without = |address: &str| {
            fall_back(address.parse().unwrap(), || Err(Errno::AFNOSUPPORT.into())).to_string()
        };
        assert_eq!([without("[::]:1"), without("[::1]:1")], ["0.0.0.0:1", "[::1]:1"]);
    }
}
