//! What a node refuses to start with, although each value is valid. The commands that work on a
//! stopped node serve nobody, and accept all of it.

use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;

use anyhow::{bail, ensure};
use queen_cluster_types::loopback_ip;

use crate::access::{self, REMEDY};
use crate::table::Setting;
use crate::{Environment, Replicator, Settings, TABLE, tls};

/// The areas of the table in which every setting protects something.
const PROTECTING_AREAS: [&str; 3] = ["auth", "security", "tls"];
/// The other settings without which a node is more open, or deletes or splits data.
const PROTECTING: [&str; 12] = [
    "QUEEN_BIND_ADDR",
    "QUEEN_KAFKA_ADDR",
    "QUEEN_KAFKA_SASL",
    "QUEEN_LINK_SEED",
    "QUEEN_LINK_STANDBY",
    "QUEEN_PARTITION_CLEANUP_ENABLED",
    "QUEEN_RAFT_JOIN",
    "QUEEN_RAFT_LISTEN",
    "QUEEN_RAFT_PEERS",
    "QUEEN_RAFT_REPLICATOR",
    "QUEEN_RAFT_RETENTION_SCAN",
    "QUEEN_RAFT_TOKEN",
];
/// Beside the area `retention`, the numbers whose minimum deletes data soonest.
const DELETING: [&str; 4] = [
    "METRICS_RETENTION_DAYS",
    "QUEEN_EPHEMERAL_QUEUE_MAX_BYTES",
    "QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH",
    "QUEEN_EPHEMERAL_RETRY_LIMIT",
];

/// Checks the settings for a start on this machine. It may resolve the names of the peers.
///
/// # Errors
/// The cause, with the setting that ends it.
pub fn check(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    check_values(settings, environment)?;
    let has_data = Path::new(&settings.dir).join("qlog").try_exists().unwrap_or(true);
    if !has_data && !environment.is_development() {
        check_new_node(settings, environment)?;
    }
    if settings.replicator == Replicator::Local {
        return Ok(());
    }
    check_members(settings, environment, settings.peers.0.values().map(|peer| &*peer.http))?;
    check_raft_port(settings, environment)
}

/// The part of [`check`] that does not depend on the machine.
///
/// # Errors
/// As [`check`].
pub fn check_values(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    // Kubernetes sets such variables for each Service.
    let is_of_service = |name: &str| name.ends_with("_PORT") || name.ends_with("_SERVICE_HOST");
    for (name, meant) in environment.misspelt().filter(|it| !is_of_service(it.0)) {
        let row = TABLE.iter().find(|row| row.is_named(meant));
        if row.is_some_and(|row| protects(row) && !environment.is_chosen(row.name())) {
            bail!(
                "{} is not a setting, and the node would run without the protection of {meant}: \
                 correct the name, or unset it",
                name.escape_debug()
            );
        }
    }
    let deletes = |row: &&Setting| row.area == "retention" || DELETING.contains(&row.name());
    for row in TABLE.iter().filter(deletes) {
        if let Some((problem, nearest)) = environment.out_of_range(row)
            && nearest == row.range.0.into()
        {
            bail!(
                "{problem}, and its minimum would delete data soonest: choose a value in that \
                 range, or unset it"
            );
        }
    }
    access::check(settings, environment)
}

fn protects(row: &Setting) -> bool {
    PROTECTING_AREAS.contains(&row.area) || PROTECTING.contains(&row.name())
}

/// Refuses a closed node if a member's HTTP address is on another machine. The requests that the
/// member forwards would be refused, so a rolling upgrade must stop at its first node.
///
/// # Errors
/// As [`check`].
pub fn check_members<'a>(
    settings: &Settings,
    environment: &Environment,
    addresses: impl Iterator<Item = &'a str>,
) -> anyhow::Result<()> {
    if !access::is_closed(settings, environment) {
        return Ok(());
    }
    for address in addresses.filter(|address| !address.is_empty()) {
        ensure!(
            is_on_this_machine(address),
            "this node would serve only its own machine, but the member at {address} is on \
             another: {REMEDY}"
        );
    }
    Ok(())
}

/// A name that cannot be resolved yet is taken for another machine's.
fn is_on_this_machine(address: &str) -> bool {
    let is_own = |mut found: std::vec::IntoIter<std::net::SocketAddr>| {
        found.any(|found| UdpSocket::bind((found.ip(), 0)).is_ok())
    };
    loopback_ip(address).is_some() || address.to_socket_addrs().is_ok_and(is_own)
}

fn check_raft_port(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    let address = settings.raft_address()?;
    // A node that joins without an address listens on every interface.
    let is_reachable = address.map_or(settings.raft_join, |it| !it.ip().is_loopback());
    let waits_for_any = is_reachable && settings.peers.0.is_empty() && settings.raft_join;
    ensure!(
        !(waits_for_any && access::is_closed(settings, environment)),
        "this node would serve only its own machine, but it waits for a cluster on any: {REMEDY}"
    );
    let has_secret = settings.raft_token.text().is_some() || tls::is_required_of_peers(settings);
    ensure!(
        has_secret || !is_reachable || !access::needs_raft_secret(settings, environment),
        queen_cluster_types::OPEN_RAFT_PORT
    );
    Ok(())
}

/// Refuses to found a second broker where the settings show that one was to be joined.
fn check_new_node(settings: &Settings, environment: &Environment) -> anyhow::Result<()> {
    let node = environment.text("QUEEN_RAFT_NODE_ID");
    let first = |signs: &[(&'static str, bool)]| signs.iter().find(|it| it.1).map(|it| it.0);
    let of_port = first(&[
        ("QUEEN_RAFT_TOKEN", settings.raft_token.text().is_some()),
        ("QUEEN_RAFT_LISTEN", !settings.raft_listen.is_empty()),
        ("QUEEN_RAFT_TLS_CA_FILE", !settings.raft_tls_ca_file.is_empty()),
    ]);
    if settings.replicator == Replicator::Local {
        let of_member =
            first(&[("QUEEN_RAFT_JOIN", settings.raft_join), ("QUEEN_RAFT_NODE_ID", node != "1")]);
        if let Some(name) = of_member.or(of_port)
            && !environment.is_chosen("QUEEN_RAFT_REPLICATOR")
        {
            bail!(
                "{name} is a setting of a cluster's member, but this new node would run alone: \
                 set QUEEN_RAFT_REPLICATOR to openraft, or to local for a single node"
            );
        }
        return Ok(());
    }
    let (node, peers) = (settings.node_number()?, &settings.peers.0);
    let has_link = settings.link_token.text().is_some() || settings.link_source.items().count() > 0;
    let is_alone = peers.keys().all(|id| *id == node);
    // Without an address of its own, a cluster cannot grow. Only a link then uses its Raft port.
    let of_port = of_port.filter(|_| peers.is_empty() && !has_link);
    if let Some(name) = first(&[("QUEEN_RAFT_NODE_ID", node != 1)]).or(of_port)
        && is_alone
        && !environment.is_chosen("QUEEN_RAFT_JOIN")
        && settings.link_seed.0.is_none()
    {
        bail!(
            "{name} suggests that this new node is to join a cluster, but it would found its own: \
             set QUEEN_RAFT_JOIN=true to join, or QUEEN_RAFT_JOIN=false to found one"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
