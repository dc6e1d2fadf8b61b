//! Three members on small volumes, with the default raft log settings: deleting a queue frees their disks.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_broker::{NodeOptions, SpaceLimits};
use queen_io::{Disk, OpenMode};
use queen_raft::{ClusterOptions, Member};
use queen_testkit::ports::Ports;
use queen_testkit::wait::{LIMIT, poll};

use super::full::{MIB, Served, node_options};
use super::volume::Volume;
use crate::cluster::trio::{wait, wait_or};

/// Below the default byte limit of the raft log, so that only the lack of space can release the log.
const VOLUME_BYTES: u64 = 16 * MIB;

/// The options of one member of the cluster that has these ports.
pub(crate) fn member_options(node: usize, ports: &[Ports]) -> ClusterOptions {
    let member = |ports: &Ports| Member::at(ports.raft().to_string(), ports.http().to_string());
    ClusterOptions {
        dir: "/data".into(),
        node: node as u64 + 1,
        peers: (1..).zip(ports.iter().map(member)).collect(),
        listen: Some(ports[node].raft()),
        token: "token".to_owned(),
        join: false,
        force_recover: false,
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
        cache_bytes_max: 1 << 20,
        promote_lag_max: 1000,
        log_keep: 4096,
        purge_hold: Duration::from_hours(6),
        catalogue: queen_model::KINDS_VERSION,
    }
}

pub(super) struct Members {
    pub(super) volumes: [Volume; 3],
    pub(super) nodes: BTreeMap<usize, Served>,
    ports: [Ports; 3],
}

impl Members {
    pub(super) fn new() -> Self {
        let volumes = [(); 3].map(|()| Volume::new(VOLUME_BYTES));
        let ports = [(); 3].map(|()| Ports::reserve().unwrap());
        let mut members = Self { volumes, nodes: BTreeMap::new(), ports };
        (0..3).for_each(|node| members.start(node));
        members
    }

    pub(super) fn start(&mut self, node: usize) {
        let cluster = member_options(node, &self.ports);
        // The marks leave room for a checkpoint on so small a volume.
        let space =
            SpaceLimits { high_percent: 50, low_percent: 45, every: Duration::from_millis(10) };
        let options = NodeOptions {
            cluster: Some(cluster),
            durable_every: Duration::from_millis(100),
            ..node_options("/data".into(), space)
        };
        self.nodes.insert(node, Served::with_options(&self.volumes[node], &options));
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.nodes.remove(&node).unwrap().stop().unwrap();
    }

    pub(super) fn leader(&self) -> usize {
        let leads = |node: &Served| {
            let (status, health) = node.ask("GET", "/health", "");
            status == 200 && health["raft"]["role"] == "leader"
        };
        *poll(LIMIT, || self.nodes.iter().find(|(_, node)| leads(node))).unwrap().0
    }

    /// Pushes through a node until it responds with this status.
    pub(super) fn push_until(&self, node: usize, status: u16) {
        let (text, mut number) = ("x".repeat(256 << 10), 0);
        wait_or(&format!("node {node} never responds with {status}"), || {
            number += 1;
            self.nodes[&node].push(&format!("{node}-{status}-{number}"), &text).0 == status
        });
    }

    pub(super) fn delete_queue(&self) {
        let path = "/api/v1/resources/queues/q";
        let (status, response) = self.nodes[&self.leader()].ask("DELETE", path, "");
        assert_eq!(status, 200, "{response}");
    }

    /// Waits until every node has purged its whole log, so all have every entry and know it.
    fn wait_until_purged(&self) {
        let is_purged = |(id, node): (&usize, &Served)| {
            let file =
                self.volumes[*id].open("/data/raft/state.json".as_ref(), OpenMode::Read).unwrap();
            let mut state = vec![0; 4096];
            let len = file.read_at(&mut state, 0).unwrap();
            let state: serde_json::Value = serde_json::from_slice(&state[..len]).unwrap();
            let commit = node.ask("GET", "/health", "").1["raft"]["commit"].as_u64();
            state["purged"]["index"].as_u64().map(|index| index + 1) == commit
        };
        wait(|| self.nodes.iter().all(is_purged), || "the log is not purged".to_owned());
    }

    fn used(&self, node: usize) -> u64 {
        self.volumes[node].space("/data".as_ref()).unwrap().unwrap().used
    }

    fn wait_until_freed(&self, node: usize) {
        wait(
            || self.used(node) < 2 * MIB,
            || {
                let health = |(id, node): (&usize, &Served)| {
                    format!("{} bytes, {}", self.used(*id), node.ask("GET", "/health", "").1)
                };
                format!(
                    "node {node} stays full:\n{}",
                    self.nodes.iter().map(health).collect::<Vec<_>>().join("\n")
                )
            },
        );
    }
}

#[test]
fn an_idle_cluster_frees_its_full_disks_also_after_a_restart() {
    for restarts in [false, true] {
        let mut members = Members::new();
        members.push_until(members.leader(), 507);
        let first = (members.leader() + 1) % 3;
        if restarts {
            // One member misses the deletion, and must catch up from the log.
            members.wait_until_purged();
            members.stop(first);
        }
        members.delete_queue();
        if restarts {
            (1..3).for_each(|next| members.stop((first + next) % 3));
            (0..3).for_each(|node| members.start(node));
        }
        (0..3).for_each(|node| members.wait_until_freed(node));
        (0..3).for_each(|node| members.push_until(node, 201));
        (0..3).for_each(|node| members.stop(node));
    }
}

#[test]
fn each_node_ends_the_hold_for_an_absent_member_when_its_own_disk_fills() {
    let mut members = Members::new();
    let leader = members.leader();
    let (follower, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    members.push_until(follower, 201);
    members.stop(absent);
    members.volumes[leader].resize(10 * VOLUME_BYTES);
    members.push_until(follower, 507);
    members.delete_queue();
    members.wait_until_freed(follower);
    assert!(members.used(leader) > 7 * MIB, "the leader has room and still holds the log");
    members.volumes[leader].resize(VOLUME_BYTES);
    members.wait_until_freed(leader);
    members.push_until(follower, 201);
}
