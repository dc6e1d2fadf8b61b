//! Two clusters that reach each other through delaying proxies. The nodes of one cluster connect directly.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;

use crate::node::{Node, Program};
use crate::proxy::{Link, Proxy};

const ELECTION_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Pair {
    pub(super) source: Cluster,
    pub(super) standby: Cluster,
    _proxy: Proxy,
}

pub(super) struct Cluster(Vec<Node>);

struct Ports {
    http: u16,
    raft: u16,
    /// Leads to `raft` with the link's delay.
    link: u16,
}

pub(super) fn url(node: &Node) -> String {
    format!("http://127.0.0.1:{}", node.port)
}

impl Pair {
    pub(super) async fn start(
        binary: &Path,
        scratch: &Path,
        nodes: usize,
        link: Link,
    ) -> anyhow::Result<Self> {
        let mut proxy = Proxy::new(link);
        // The nodes' ports stay bound until the proxy has its own, so that no port is chosen twice.
        let (mut reserved, mut ports) = (Vec::new(), Vec::new());
        for _ in 0..2 * nodes {
            let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
            let listeners = [bind()?, bind()?];
            let (http, raft) =
                (listeners[0].local_addr()?.port(), listeners[1].local_addr()?.port());
            ports.push(Ports { http, raft, link: proxy.listen(raft)? });
            reserved.push(listeners);
        }
        drop(reserved);
        let (first, second) = ports.split_at(nodes);
        let source = Cluster::launch(binary, &scratch.join("source"), (first, second), false)?;
        source.leader().await?;
        let standby = Cluster::launch(binary, &scratch.join("standby"), (second, first), true)?;
        Ok(Self { source, standby, _proxy: proxy })
    }
}

impl Cluster {
    fn launch(
        binary: &Path,
        scratch: &Path,
        (own, other): (&[Ports], &[Ports]),
        is_standby: bool,
    ) -> anyhow::Result<Self> {
        let peers = (1..)
            .zip(own)
            .map(|(id, at)| format!("{id}=127.0.0.1:{}/127.0.0.1:{}", at.raft, at.http));
        let peers = peers.collect::<Vec<_>>().join(",");
        let sources =
            other.iter().map(|at| format!("127.0.0.1:{}", at.link)).collect::<Vec<_>>().join(",");
        let mut nodes = Vec::new();
        for (id, ports) in (1..).zip(own) {
            let member = [
                ("QUEEN_RAFT_REPLICATOR", "openraft".to_owned()),
                ("QUEEN_RAFT_NODE_ID", id.to_string()),
                ("QUEEN_RAFT_PEERS", peers.clone()),
                ("QUEEN_RAFT_LISTEN", format!("127.0.0.1:{}", ports.raft)),
                ("QUEEN_LINK_TOKEN", "the link's token".to_owned()),
                ("QUEEN_LINK_HOLD_DISK_PCT", "100".to_owned()),
                // As in `tests/python/standby.py`.
                ("QUEEN_LINK_CLIENT_RETRY_MS", "1000".to_owned()),
                ("QUEEN_LINK_SOURCE", sources.clone()),
                ("QUEEN_LINK_SOURCE_TOKEN", "the link's token".to_owned()),
                ("QUEEN_LINK_STANDBY", is_standby.to_string()),
            ];
            let home = scratch.join(format!("node{id}"));
            std::fs::create_dir_all(&home)?;
            let program = Program::Broker { binary, settings: &[] };
            nodes.push(Node::launch_at(&program, &home, ports.http, &member)?);
        }
        Ok(Self(nodes))
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.0.iter().map(url).collect()
    }

    /// Waits for a healthy leader.
    pub(super) async fn leader(&self) -> anyhow::Result<&Node> {
        let until = Instant::now() + ELECTION_LIMIT;
        loop {
            let mut last = Value::Null;
            for node in &self.0 {
                let Ok(mut client) = node.connect().await else { continue };
                let response = client.get("/health").await?;
                last = serde_json::from_slice(response.body)?;
                if response.status == 200 && last["raft"]["role"] == "leader" {
                    return Ok(node);
                }
            }
            ensure!(
                Instant::now() < until,
                "no leader was elected; the last /health response is {last}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
