//! Recognizes the loopback addresses of members.

use std::net::{IpAddr, Ipv4Addr};

/// Why a node does not start with a Raft port that anybody could use.
pub const OPEN_RAFT_PORT: &str = "any machine that can reach the Raft port could vote and read \
    every message: set QUEEN_RAFT_TOKEN on every member, or require mutual TLS. A running cluster \
    also needs QUEEN_RAFT_TOKEN_OPTIONAL=true until all members have the token. See docs/cluster.md";

/// The IP address of `host:port` if the host is `localhost` or a loopback address. Other names are not resolved.
pub fn loopback_ip(address: &str) -> Option<IpAddr> {
    let (host, _) = address.rsplit_once(':')?;
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    host.trim_matches(['[', ']']).parse().ok().filter(IpAddr::is_loopback)
}
