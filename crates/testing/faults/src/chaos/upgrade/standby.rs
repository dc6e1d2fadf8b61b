//! The upgrade of a source and its standby from a release that is too old to be followed.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use serde_json::{Value, json};

use super::{REQUEST_LIMIT, raft_field, set_binary};

pub(super) fn run(base: &Path, old: &Path, new: &Path) -> Result<()> {
    let mut source = Cluster::of_size(&base.join("source"), old, 1)?;
    let mut standby = Cluster::of_size(&base.join("standby"), old, 1)?;
    source.link_to(standby.raft_addresses(), false);
    standby.link_to(source.raft_addresses(), true);
    source.launch(0)?;
    standby.launch(0)?;
    push(&mut source, "before")?;
    wait_for_message(&mut standby, "before")?;
    let version = raft_field(&source, 0, "clusterVersion")?;

    upgrade(&mut standby, new)?;
    standby.wait("the advice to upgrade the source", |standby| {
        get(standby, "/api/v1/system/link").contains("upgrade it too")
    })?;
    push(&mut source, "meanwhile")?;
    ensure!(raft_field(&standby, 0, "clusterVersion")? <= version, "the standby has raised itself");

    upgrade(&mut source, new)?;
    push(&mut source, "after")?;
    for id in ["before", "meanwhile", "after"] {
        wait_for_message(&mut standby, id)?;
    }
    let newest = raft_field(&source, 0, "kinds")?;
    ensure!(raft_field(&standby, 0, "clusterVersion")? == newest, "the standby has not risen");
    standby.stop_all().and_then(|()| source.stop_all())
}

fn upgrade(cluster: &mut Cluster, binary: &Path) -> Result<()> {
    cluster.stop(0)?;
    set_binary(cluster, 0, binary)?;
    cluster.launch(0)
}

/// Repeats a push until it is stored. The ID makes that safe.
fn push(cluster: &mut Cluster, id: &str) -> Result<()> {
    let body = json!({"items": [{"queue": "q", "transactionId": id, "payload": id}]});
    let node = cluster.options(0)?.clone();
    cluster.wait("a push", |_| {
        let answer = node.ask("POST", "/api/v1/push", &body, REQUEST_LIMIT);
        answer.is_ok_and(|answer| (200..300).contains(&answer.status))
    })
}

fn wait_for_message(cluster: &mut Cluster, id: &str) -> Result<()> {
    let has_it = |cluster: &Cluster| {
        get(cluster, "/api/v1/messages?queue=q").contains(&format!("\"transactionId\":\"{id}\""))
    };
    cluster.wait("the standby's copy", has_it).with_context(|| format!("message {id}"))
}

/// The body of a response, or the error as text.
fn get(cluster: &Cluster, path: &str) -> String {
    let node = cluster.options(0);
    let answer = node.and_then(|node| node.ask("GET", path, &Value::Null, REQUEST_LIMIT));
    answer.map_or_else(|error| error.to_string(), |answer| answer.json().to_string())
}
