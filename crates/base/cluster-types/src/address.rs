//! Recognizes the loopback addresses of members.

use std::net::{IpAddr, Ipv4Addr};

/// The IP address of `host:port` if the host is `localhost` or a loopback address. Other names are not resolved.
pub fn loopback_ip(address: &str) -> Option<IpAddr> {
    let (host, _) = address.rsplit_once(':')?;
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    host.trim_matches(['[', ']']).parse().ok().filter(IpAddr::is_loopback)
}
