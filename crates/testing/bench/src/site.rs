//! Where a load goes: a server alone, or one of three brokers that are one.

use std::ops::Deref;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use queen_testkit::cluster::{Cluster, MEMBERS};
use queen_testkit::node::Health;
use queen_testkit::proxy::Proxy;

use crate::link::Link;
use crate::measure::Line;
use crate::node::{Metrics, Node, Program};
use crate::usage;
use crate::wire::PAYLOAD_BYTES;

const LIMIT: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// The member that a load talks to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Through {
    Leader,
    Follower,
}

/// Running servers; as a node it is the one that the load talks to.
pub(crate) struct Site {
    nodes: Vec<Node>,
    /// Of each member, where the others reach it.
    raft_ports: Vec<u16>,
    /// One in front of each member; empty on plain loopback.
    proxies: Vec<Proxy>,
    front: usize,
    leader: usize,
}

impl Site {
    /// A server alone.
    pub(crate) async fn alone(program: &Program<'_>, scratch: &Path) -> Result<Self> {
        let nodes = vec![Node::start(program, scratch).await?];
        Ok(Self { nodes, raft_ports: Vec::new(), proxies: Vec::new(), front: 0, leader: 0 })
    }

    /// Three brokers that have elected. With a link they reach each other through proxies; the load always connects directly.
    pub(crate) async fn three(
        program: &Program<'_>,
        scratch: &Path,
        through: Through,
        link: Option<Link>,
    ) -> Result<Self> {
        let mut cluster = Cluster::new(scratch, program.binary())?;
        let mut proxies: Vec<_> = cluster.all().filter_map(|_| link.map(Link::proxy)).collect();
        if link.is_some() {
            cluster.advertise(|at, address| Ok(proxies[at].listen(address)?))?;
        }
        let mut site = Self { proxies, ..Self::start(program, &mut cluster).await? };
        if through == Through::Follower {
            site.front = (site.leader + 1) % MEMBERS;
        }
        Ok(site)
    }

    /// Starts the members of a cluster, and waits until they have elected. The load talks to the leader.
    pub(crate) async fn start(program: &Program<'_>, cluster: &mut Cluster) -> Result<Self> {
        let raft_ports = cluster.raft_addresses().iter().map(std::net::SocketAddr::port).collect();
        let mut site =
            Self { nodes: Vec::new(), raft_ports, proxies: Vec::new(), front: 0, leader: 0 };
        for options in cluster.members() {
            // The published figures are those of a cluster without a token.
            options.settings.retain(|(name, _)| name != "QUEEN_RAFT_TOKEN");
            site.nodes.push(Node::launch_as(program, options.clone())?);
        }
        site.leader = site.equal().await?;
        site.front = site.leader;
        Ok(site)
    }

    /// Waits until all serve and have the same entries; who leads.
    async fn equal(&mut self) -> Result<usize> {
        let until = Instant::now() + LIMIT;
        loop {
            let mut healths = Vec::new();
            for node in &mut self.nodes {
                node.check_running()?;
                healths.extend(node.health().await.ok());
            }
            let is_equal = healths.len() == self.nodes.len() && Health::are_equal(&healths);
            if is_equal && let Some(leader) = healths.iter().position(|health| health.is_leader) {
                return Ok(leader);
            }
            ensure!(Instant::now() < until, "the cluster is not healthy after {LIMIT:?}");
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Takes the leader and its proxy out of the cluster, to be ended in some way.
    pub(crate) fn take_leader(&mut self) -> Result<(Node, Option<Proxy>)> {
        ensure!(self.front != self.leader, "the load talks to the leader");
        let node = self.nodes.remove(self.leader);
        if self.front > self.leader {
            self.front -= 1;
        }
        Ok((node, (!self.proxies.is_empty()).then(|| self.proxies.remove(self.leader))))
    }

    pub(crate) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Bytes that the other members have sent to one member.
    fn received(&self, at: usize) -> Result<u64> {
        match self.proxies.get(at) {
            Some(proxy) => Ok(proxy.inbound_bytes()),
            None => sent_to(self.raft_ports[at]),
        }
    }

    /// Stops all; each must end well.
    pub(crate) fn stop(self) -> Result<()> {
        let (mut nodes, leader) = (self.nodes, self.leader);
        // Who leads goes last, so that nobody is elected meanwhile.
        if leader + 1 < nodes.len() {
            let node = nodes.remove(leader);
            nodes.push(node);
        }
        nodes.into_iter().try_for_each(Node::stop)
    }

    /// Begins to count what all members do; nothing for a server alone.
    pub(crate) async fn watch(&self) -> Result<Option<Watch>> {
        if self.raft_ports.is_empty() {
            return Ok(None);
        }
        let mut members = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            members.push(Seen {
                metrics: node.metrics().await?,
                cpu_s: usage::usage(node.pid()).cpu_s,
                received: self.received(at)?,
            });
        }
        Ok(Some(Watch(members)))
    }

    /// Adds what all members did since; `payloads` messages went through the log.
    pub(crate) async fn report(
        &self,
        watch: Option<Watch>,
        payloads: u64,
        line: &mut Line,
    ) -> Result<()> {
        let Some(Watch(before)) = watch else {
            if self.is_broker {
                line.add("through", "one node");
            }
            return Ok(());
        };
        let is_leader = self.front == self.leader;
        line.add("through", if is_leader { "leader of three" } else { "follower of three" });
        let mut cpu_s = 0.0;
        let (payload_bytes, mut followers) = (payloads.max(1) as f64 * PAYLOAD_BYTES as f64, 0);
        for (at, before) in before.iter().enumerate() {
            let node = &self.nodes[at];
            let name = if at == self.leader {
                "leader".to_owned()
            } else {
                followers += 1;
                format!("follower_{followers}")
            };
            let metrics = node.metrics().await?;
            let since = |name: &str| metrics.value(name) - before.metrics.value(name);
            let groups = since("queen_raft_log_groups_total");
            line.number(&format!("{name}_groups"), groups);
            let syncs = since("queen_raft_log_syncs_total");
            line.number(&format!("{name}_syncs_per_group"), syncs / groups.max(1.0));
            if at != self.leader {
                let received = self.received(at)?.saturating_sub(before.received);
                line.number(
                    &format!("{name}_wire_bytes_per_payload_byte"),
                    received as f64 / payload_bytes,
                );
            }
            cpu_s += usage::usage(node.pid()).cpu_s - before.cpu_s;
        }
        line.number("cluster_cpu_us_per_msg", cpu_s * 1e6 / payloads.max(1) as f64);
        Ok(())
    }
}

impl Deref for Site {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.nodes[self.front]
    }
}

/// Counters of all members when a window was opened.
pub(crate) struct Watch(Vec<Seen>);

struct Seen {
    metrics: Metrics,
    cpu_s: f64,
    /// Bytes that others sent to its raft port.
    received: u64,
}

/// Bytes that were sent over connections that are open now to a port of this machine, as the kernel counts them: with the
/// frames around entries, without the headers of packets.
fn sent_to(port: u16) -> Result<u64> {
    let mut command = Command::new("ss");
    command.args(["--no-header", "--tcp", "--info", "--numeric", "state", "established"]);
    let output = command.arg(format!("( dport = :{port} )")).output();
    let output = output.context("`ss` (Debian package iproute2) counts bytes on the wire")?;
    if !output.status.success() {
        bail!("ss: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(bytes_sent(&String::from_utf8_lossy(&output.stdout)))
}

fn bytes_sent(text: &str) -> u64 {
    let words = text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_sent:"));
    words.filter_map(|count| count.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kernel_counted_is_summed() {
        let text = "0 0 127.0.0.1:4 127.0.0.1:7\n\t cubic bytes_sent:120 bytes_acked:121 segs_out:3\n\
                    0 0 127.0.0.1:5 127.0.0.1:7\n\t cubic bytes_sent:7 bytes_retrans:9\n";
        assert_eq!(bytes_sent(text), 127);
        assert_eq!(bytes_sent(""), 0);
    }
}
