//! Series about the node's health and its peers.
//!
//! They are computed at each scrape, so they exist from the start of the process and stay current when the core is stuck.

use std::fmt::Display;
use std::time::Duration;

use queen_api::{Api, ClusterStats, Health, Members, PeerStats, Traffic};
use queen_record::ids::Tenant;

use super::queues::{One, Series};

const ROLES: [&str; 5] = ["leader", "follower", "candidate", "learner", "stopped"];

/// Adds the series that exist from the start of the process.
pub(super) fn add_health(series: &mut Series, health: &Health, uptime: Duration) {
    let roles = ROLES.map(|role| labelled("role", role, u8::from(role == health.role)));
    series.gauge("queen_raft_role", roles.into());
    series.single("queen_raft_term", health.term);
    series.single("queen_raft_lag_entries", health.committed.saturating_sub(health.applied));
    if health.is_clustered {
        quorum(series, health, uptime);
    }
}

/// Adds the series of a cluster member.
pub(super) fn add_peers(series: &mut Series, api: &Api) {
    if let (Some(stats), Some(members)) = (api.monitoring.cluster_stats(), api.cluster.members()) {
        replication(series, &stats);
        peers(series, &stats.peers, &members);
    }
}

fn quorum(series: &mut Series, health: &Health, uptime: Duration) {
    // A sole voter is its own majority. Any other node without a figure has had no majority since it started.
    let unheard = if health.has_leader { Duration::ZERO } else { uptime };
    let age = health.quorum_ack.unwrap_or(unheard).as_secs_f64();
    series.gauge("queen_raft_quorum_ack_seconds", vec![(Tenant::DEFAULT, Vec::new(), age)]);
    series.single("queen_raft_has_leader", u8::from(health.has_leader));
}

fn replication(series: &mut Series, stats: &ClusterStats) {
    series.single(
        "queen_raft_commit_stall_seconds",
        stats.commit_stall.unwrap_or_default().as_secs_f64(),
    );
    series.counter(
        "queen_raft_leader_changes_total",
        vec![(Tenant::DEFAULT, Vec::new(), stats.leader_changes)],
    );
    series.counter("queen_raft_traffic_bytes_total", traffic(None, &stats.traffic).collect());
}

/// An unknown figure is NaN, so that every node has the same series for every peer.
fn peers(series: &mut Series, peers: &[PeerStats], members: &Members) {
    let round_trip = |peer: &PeerStats| {
        labelled("peer", peer.node, peer.round_trip.map_or(f64::NAN, |time| time.as_secs_f64()))
    };
    series.gauge("queen_raft_peer_round_trip_seconds", peers.iter().map(round_trip).collect());
    let others = members.members.iter().filter(|member| member.node != members.node);
    let lags = others.map(|member| {
        let lag = members.last.saturating_sub(member.matched.unwrap_or(0));
        labelled(
            "peer",
            member.node,
            if members.leads { lag.to_string() } else { "NaN".to_owned() },
        )
    });
    series.gauge("queen_raft_peer_lag_entries", lags.collect());
    series.counter(
        "queen_raft_peer_traffic_bytes_total",
        peers.iter().flat_map(|peer| traffic(Some(peer.node), &peer.traffic)).collect(),
    );
}

fn traffic(peer: Option<u64>, channels: &[Traffic]) -> impl Iterator<Item = One<u64>> {
    channels.iter().flat_map(move |traffic| {
        let directions = [("sent", traffic.sent_bytes), ("received", traffic.received_bytes)];
        directions.map(|(direction, bytes)| {
            let mut labels = Vec::from_iter(peer.map(|peer| ("peer", peer.to_string())));
            labels.push(("channel", traffic.channel.to_owned()));
            labels.push(("direction", direction.to_owned()));
            (Tenant::DEFAULT, labels, bytes)
        })
    })
}

fn labelled<V>(name: &'static str, label: impl Display, value: V) -> One<V> {
    (Tenant::DEFAULT, vec![(name, label.to_string())], value)
}
