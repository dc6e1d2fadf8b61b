//! The stages of an upgrade from a release that is too old for a rolling one.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::{Cluster, MEMBERS, RESTART_CODE};
use queen_testkit::node::Node;
use queen_testkit::wait::retry;

use super::{Shared, check_version, commit_entries, raft_field, restart, set_binary, stage};

/// Both ways out, as a node that refuses to join names them.
const WAYS: [&str; 2] = ["stop all nodes", "upgrade the cluster to 0.9.0 first"];

pub(super) fn run(cluster: &mut Cluster, load: &Shared, old: &Path, new: &Path) -> Result<()> {
    let last = cluster.leader()?;
    let first = (last + 1) % MEMBERS;
    let second = (last + 2) % MEMBERS;
    let version = raft_field(cluster, last, "kinds")?;
    stage(cluster, load, "old build", last, version)?;

    cluster.stop(first)?;
    set_binary(cluster, first, new)?;
    cluster.launch(first)?;
    expect_refusal(cluster, first, 1).context("a new node beside two old ones")?;
    let leader = cluster.leader()?;
    commit_entries(cluster, load, leader)?;
    restart(cluster, load, first, old)?;
    stage(cluster, load, "the refused node is back on the old build", first, version)?;

    // The new node starts first, so it finds no member until it is running.
    cluster.stop_all()?;
    set_binary(cluster, first, new)?;
    cluster.launch(first)?;
    cluster.node(first)?.wait_open()?;
    cluster.launch(second)?;
    cluster.launch(last)?;
    expect_refusal(cluster, first, RESTART_CODE).context("old nodes that start later")?;
    restart(cluster, load, first, old)?;
    stage(cluster, load, "the node that met them is back too", first, version)?;

    cluster.stop_all()?;
    for at in [first, second] {
        set_binary(cluster, at, new)?;
        cluster.launch(at)?;
    }
    let leader = cluster.leader()?;
    commit_entries(cluster, load, leader)?;
    let newest = raft_field(cluster, leader, "clusterVersion")?;
    ensure!(newest > version, "two of three nodes have kept cluster version {newest}");
    check_version(cluster, newest)?;

    // After a kill, the rise may be only in the logs.
    cluster.kill_all();
    cluster.launch(last)?;
    cluster.node(last)?.wait_open()?;
    let rejected = cluster.take(last).context("the old node is not running")?;
    cluster.launch(first)?;
    cluster.launch(second)?;
    let leader = cluster.leader()?;
    commit_entries(cluster, load, leader).context("beside a member that was not upgraded")?;
    let advice = format!("upgrade node {}", last + 1);
    retry(|| expect_in_log(cluster.node(leader)?, &advice))?;
    ensure!(raft_field(cluster, last, "clusterVersion")? == version, "the old node got the rise");
    rejected.stop()?;

    restart(cluster, load, last, new)?;
    let newest = raft_field(cluster, last, "kinds")?;
    cluster.wait("the new cluster version", |cluster| check_version(cluster, newest).is_ok())?;
    stage(cluster, load, "new build", last, newest)
}

/// Waits until a member has exited with `code`, and has named both ways to upgrade.
fn expect_refusal(cluster: &mut Cluster, at: usize, code: i32) -> Result<()> {
    let mut node = cluster.take(at).context("the member is not running")?;
    let status = node.wait_end()?;
    ensure!(status.code() == Some(code), "the node ended with {status}\n{}", node.log());
    WAYS.iter().try_for_each(|way| expect_in_log(&node, way))
}

fn expect_in_log(node: &Node, text: &str) -> Result<()> {
    ensure!(node.log().contains(text), "the log lacks {text:?}\n{}", node.options().log_tail());
    Ok(())
}
