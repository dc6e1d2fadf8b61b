//! Tells the clients on this machine from the others, for a node that serves only the former.

use std::net::SocketAddr;

/// What such a node says to another machine.
pub const ONLY_THIS_MACHINE: &str = "this node serves only its own machine, and no request with a \
    proxy's header, such as X-Forwarded-For: start it \
    with JWT_ENABLED=true to require tokens, or with JWT_ENABLED=false to give every client that \
    can reach it full access. See docs/security.md";

/// Whether a connection from `peer` to `local` was opened on this machine. A program that connects
/// to one of its machine's addresses gets that address as its source.
pub fn is_this_machine(local: SocketAddr, peer: SocketAddr) -> bool {
    let peer = peer.ip().to_canonical();
    peer.is_loopback() || peer == local.ip().to_canonical()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_and_the_own_address_are_local() {
        for (local, peer, expected) in [
            ("127.0.0.2:1", "127.0.0.1:2", true),
            ("[::ffff:127.0.0.2]:1", "[::ffff:127.0.0.1]:2", true),
            ("10.0.0.1:1", "10.0.0.1:2", true),
            ("10.0.0.1:1", "10.0.0.2:2", false),
            ("[fd00::1]:1", "[fd00::2]:2", false),
        ] {
            let is_local = is_this_machine(local.parse().unwrap(), peer.parse().unwrap());
            assert_eq!(is_local, expected, "{peer}");
        }
    }
}
