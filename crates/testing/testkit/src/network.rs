//! Networks of our own: a namespace for each member of a cluster, and one in the middle that their packets go through.
//!
//! ```text
//!   member 1: 10.77.1.2 ── 10.77.1.1 ┐
//!   member 2: 10.77.2.2 ── 10.77.2.1 ┼ hub: routes, drops, and is where the load runs
//!   member 3: 10.77.3.2 ── 10.77.3.1 ┘
//! ```
//!
//! A namespace has no name: a process that waits for the end of its input holds it, so that it goes with us, however we
//! end. Nothing outside of these namespaces is changed.
//!
//! Fault model: a *cut* drops every packet from one member to another, in one direction or both, without a word to either.
//! A *deaf* member gets no packet of 64 bytes or more from other members: their kernels go on acknowledging what it sends,
//! so its messages arrive, and nobody's answer does.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::ensure;

use crate::cluster::Cluster;
use crate::process::{Running, must};
use crate::wait::until;

/// How long a call of `ip` may take.
const CALL_LIMIT: Duration = Duration::from_secs(20);
/// A pure acknowledgment has 52 bytes with the usual time stamps.
const DEAF_FROM_BYTES: u32 = 64;

/// A network namespace without a name.
pub struct Namespace {
    holder: u32,
    /// Ends when its input does, which is when we do.
    _process: Running,
}

impl Namespace {
    /// Makes an empty one.
    fn new() -> anyhow::Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).stdin(Stdio::piped());
        let mut process = Running::start(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
        let holder = process.child().id();
        let own = fs::read_link("/proc/thread-self/ns/net")?;
        // It begins in our own.
        until("`unshare --net`", || Ok(!fs::read_link(place(holder)).is_ok_and(|its| its == own)))?;
        ensure!(process.ended()?.is_none(), "a network namespace needs root");
        Ok(Self { holder, _process: process })
    }

    /// Does something on a thread inside; what the thread starts is inside too.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        let entered = || -> anyhow::Result<T> {
            let file = File::open(place(self.holder))?;
            ensure!(cfg!(target_os = "linux"), "network namespaces need Linux");
            #[cfg(target_os = "linux")]
            rustix::thread::move_into_link_name_space(
                file.as_fd(),
                Some(rustix::thread::LinkNameSpaceType::Network),
            )?;
            Ok(work())
        };
        let done = thread::scope(|scope| scope.spawn(entered).join());
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn ip(&self, line: &str) -> anyhow::Result<()> {
        self.must(Command::new("ip").args(line.split(' ')))
    }

    fn must(&self, command: &mut Command) -> anyhow::Result<()> {
        self.run(|| must(command, CALL_LIMIT))??;
        Ok(())
    }
}

fn place(holder: u32) -> String {
    format!("/proc/{holder}/ns/net")
}

/// The networks of a cluster.
pub struct Network {
    hub: Namespace,
    members: Vec<Namespace>,
}

impl Network {
    /// Makes the networks of so many members.
    ///
    /// # Errors
    /// Without the right to, or without `ip` and `unshare`.
    pub fn new(count: usize) -> anyhow::Result<Self> {
        let hub = Namespace::new()?;
        hub.ip("link set lo up")?;
        let mut forward = Command::new("sh");
        forward.args(["-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]);
        hub.must(&mut forward)?;
        let mut members = Vec::new();
        for at in 0..count {
            let (member, number) = (Namespace::new()?, at + 1);
            let holder = member.holder;
            hub.ip(&format!("link add to{number} type veth peer name eth0 netns {holder}"))?;
            hub.ip(&format!("addr add 10.77.{number}.1/24 dev to{number}"))?;
            hub.ip(&format!("link set to{number} up"))?;
            member.ip("link set lo up")?;
            member.ip(&format!("addr add {}/24 dev eth0", address(at)))?;
            member.ip("link set eth0 up")?;
            member.ip(&format!("route add default via 10.77.{number}.1"))?;
            members.push(member);
        }
        Ok(Self { hub, members })
    }

    /// Where the load runs.
    pub fn hub(&self) -> &Namespace {
        &self.hub
    }

    /// A cluster with each member in its own namespace.
    pub fn cluster(&self, base: &Path, binary: &Path) -> anyhow::Result<Cluster> {
        let ips: Vec<_> = (0..self.members.len()).map(address).collect();
        let mut cluster = Cluster::on(base, binary, &ips)?;
        for (options, namespace) in cluster.members().iter_mut().zip(&self.members) {
            options.wrapper =
                vec!["nsenter".into(), format!("--net={}", place(namespace.holder)).into()];
        }
        Ok(cluster)
    }

    /// Drops what one member sends to another.
    pub fn cut(&self, from: usize, to: usize) -> anyhow::Result<()> {
        self.rule("add", from, to)
    }

    /// Ends [`Network::cut`].
    pub fn join(&self, from: usize, to: usize) -> anyhow::Result<()> {
        self.rule("del", from, to)
    }

    /// Whether members can be made deaf here: `iptables` is there and works.
    pub fn can_deafen(&self) -> bool {
        self.call_deaf("--append", 0, 0).and_then(|()| self.call_deaf("--delete", 0, 0)).is_ok()
    }

    /// Lets nothing of what other members say reach a member.
    pub fn deafen(&self, to: usize) -> anyhow::Result<()> {
        self.call_deaf_for_others("--append", to)
    }

    /// Ends [`Network::deafen`].
    pub fn undeafen(&self, to: usize) -> anyhow::Result<()> {
        self.call_deaf_for_others("--delete", to)
    }

    fn call_deaf_for_others(&self, verb: &str, to: usize) -> anyhow::Result<()> {
        let mut others = (0..self.members.len()).filter(|from| *from != to);
        others.try_for_each(|from| self.call_deaf(verb, from, to))
    }

    fn rule(&self, verb: &str, from: usize, to: usize) -> anyhow::Result<()> {
        let (from, to) = (address(from), address(to));
        self.hub.ip(&format!("rule {verb} from {from} to {to} blackhole"))
    }

    fn call_deaf(&self, verb: &str, from: usize, to: usize) -> anyhow::Result<()> {
        let (from, to) = (address(from), address(to));
        let line = format!(
            "--wait {verb} FORWARD --source {from} --destination {to} --match length --length \
             {DEAF_FROM_BYTES}:65535 --jump DROP"
        );
        self.hub.must(Command::new("iptables").args(line.split(' ')))
    }
}

/// A member's address in networks of our own.
fn address(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, u8::try_from(at + 1).unwrap_or(u8::MAX), 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_members() {
        assert_eq!(address(0).to_string(), "10.77.1.2");
        assert_eq!(address(2).to_string(), "10.77.3.2");
    }
}
