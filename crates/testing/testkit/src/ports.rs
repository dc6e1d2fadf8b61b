//! Loopback ports that no other thread or process of the tests gets.
//!
//! Ports are reserved in blocks below the kernel's ephemeral range, so no connection or `bind` to port 0 takes one while its
//! node is down. The lock of a block is a UDP socket on its first port: the kernel grants it to one holder, and releases it
//! however that process ends.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Mutex, PoisonError};

use anyhow::Context;
use socket2::{Domain, Socket, Type};

use crate::rng::Rng;

const FIRST: u16 = 20_000;
const BLOCKS: u16 = 600;
const BLOCK_PORTS: u16 = 20;
/// Raft groups that the ports of one block can serve.
pub const RAFT_PORTS: u16 = 16;

/// A block of 20 ports, reserved until it is dropped.
#[derive(Debug)]
pub struct Ports {
    block: u16,
    _lock: UdpSocket,
}

impl Ports {
    pub fn reserve() -> anyhow::Result<Self> {
        // A random start makes it unlikely that a block is reused at once.
        let start = u16::try_from(Rng::fresh_seed() % u64::from(BLOCKS))?;
        (start..BLOCKS).chain(0..start).find_map(Self::lock).context("all test ports are in use")
    }

    fn lock(block: u16) -> Option<Self> {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, FIRST + block * BLOCK_PORTS)).ok()?;
        let ports = Self { block, _lock: lock };
        // Another program, or a node of a killed test, may listen there.
        (0..BLOCK_PORTS).all(|at| probe(ports.address(at)).is_ok()).then_some(ports)
    }

    /// The address of one port of the block.
    pub fn address(&self, at: u16) -> SocketAddr {
        assert!(at < BLOCK_PORTS, "a block has {BLOCK_PORTS} ports");
        (Ipv4Addr::LOCALHOST, FIRST + self.block * BLOCK_PORTS + at).into()
    }

    /// A node's HTTP address.
    pub fn http(&self) -> SocketAddr {
        self.address(0)
    }

    /// The first of a node's Raft addresses, which are the last ports of the block.
    pub fn raft(&self) -> SocketAddr {
        self.address(BLOCK_PORTS - RAFT_PORTS)
    }

    /// A host in a loopback `/24` network that belongs to this block, for commands whose ports are fixed.
    pub fn host(&self, host: u8) -> Ipv4Addr {
        let [low, high] = self.block.to_le_bytes();
        Ipv4Addr::new(127, 64 + high, low, host)
    }
}

/// Fails if the address has a listener. The probe must not listen itself: a process that another thread starts has a copy of
/// the socket until its `exec`, and would keep the port's owner from binding it.
fn probe(address: SocketAddr) -> std::io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())
}

/// An address that stays reserved until this process ends.
pub fn free_address() -> anyhow::Result<SocketAddr> {
    static RESERVED: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    if reserved.is_empty() {
        let ports = Box::leak(Box::new(Ports::reserve()?));
        reserved.extend((0..BLOCK_PORTS).map(|at| ports.address(at)));
    }
    reserved.pop().context("no port is reserved")
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_block_is_not_granted_while_it_is_reserved_or_has_a_listener() {
        let ports = Ports::reserve().unwrap();
        let block = ports.block;
        assert!(Ports::lock(block).is_none());
        assert!(ports.host(1).is_loopback());
        assert_ne!(ports.host(1), Ports::reserve().unwrap().host(1));
        let _listener = TcpListener::bind(ports.raft()).unwrap();
        drop(ports);
        assert!(Ports::lock(block).is_none());
    }

    #[test]
    fn a_port_is_free_while_another_thread_starts_processes() {
        std::thread::scope(|scope| {
            let starter = scope.spawn(|| {
                (0..300).for_each(|_| assert!(Command::new("true").status().unwrap().success()));
            });
            while !starter.is_finished() {
                let ports = Ports::reserve().unwrap();
                TcpListener::bind(ports.address(BLOCK_PORTS - 1)).unwrap();
            }
        });
    }
}
