//! `queen-operator status`: prints the status of clusters.

use std::fmt::Write;

use anyhow::{Context, ensure};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use kube::api::ListParams;
use kube::{Api, Client};
use queen_rollout::Phase;

use crate::crd::{QueenCluster, Status};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Name of a cluster; all clusters of the namespace by default
    name: Option<String>,
    /// Namespace; that of the kubeconfig's context by default
    #[arg(short, long)]
    namespace: Option<String>,
}

/// The text to print, and whether all clusters are ready.
pub(crate) async fn status(options: Options) -> anyhow::Result<(String, bool)> {
    let client = Client::try_default().await.context("cannot configure the Kubernetes client")?;
    let namespace = options.namespace.unwrap_or_else(|| client.default_namespace().to_owned());
    let api = Api::<QueenCluster>::namespaced(client, &namespace);
    let mut clusters =
        api.list(&ListParams::default()).await.context("cannot list clusters")?.items;
    clusters.retain(|cluster| options.name.is_none() || cluster.metadata.name == options.name);
    let named = options.name.map(|name| format!(" {name}")).unwrap_or_default();
    ensure!(!clusters.is_empty(), "no QueenCluster{named} in namespace {namespace}");
    let (mut text, mut is_ready) = (String::new(), true);
    for cluster in clusters {
        let is_current = |it: &&Status| Some(it.observed_generation) == cluster.metadata.generation;
        let Some(status) = cluster.status.as_ref().filter(is_current) else {
            writeln!(text, "{}: the operator has not seen the current spec", cluster.key())?;
            is_ready = false;
            continue;
        };
        is_ready &= status.phase == Phase::Ready.to_string();
        writeln!(text, "{}: {}: {}", cluster.key(), status.phase, status.message)?;
        if !status.members.is_empty() {
            writeln!(text, "{}", members(status).trim_fmt())?;
        }
    }
    Ok((text, is_ready))
}

fn members(status: &Status) -> Table {
    let mut table = Table::new();
    table
        .load_style(NOTHING)
        .set_header(["NODE", "POD", "ROLE", "READY", "LIVE", "LAG", "VERSION"]);
    for member in &status.members {
        let role = match member.voter {
            _ if status.leader == Some(member.node_id) => "leader",
            true => "follower",
            false => "learner",
        };
        table.add_row([
            member.node_id.to_string(),
            member.pod.clone(),
            role.to_owned(),
            member.ready.to_string(),
            member.live.to_string(),
            member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
            member.version.clone(),
        ]);
    }
    table
}
