//! Turns the `QUEEN_LINK_*` settings into a group's link, and seeds an empty standby.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_broker::NodeOptions;
use queen_broker::standby::{ClusterRole, Dialer, LinkOptions, Seed};
use queen_config::{Replicator, Settings};
use queen_io::{Disk, RealDisk};
use queen_raft::Member;
use serde_json::Value;
use tracing::{info, warn};

use crate::start::Boot;

const PEER_POLL: Duration = Duration::from_millis(200);
const PEER_POLLS_PER_WARNING: u64 = 50;

/// Refuses settings with which a link cannot work.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    let (sources, seed) = (sources(settings, 0)?, settings.link_seed.0);
    let is_standby = settings.link_standby || seed.is_some();
    let is_used = is_standby || !sources.is_empty() || settings.link_token.text().is_some();
    ensure!(
        !is_used || settings.replicator != Replicator::Local,
        "the QUEEN_LINK_* settings need QUEEN_RAFT_REPLICATOR=openraft; convert a single node with `queen promote-dir`"
    );
    ensure!(!is_standby || !sources.is_empty(), "a standby needs QUEEN_LINK_SOURCE");
    ensure!(
        sources.is_empty() || settings.link_source_token.text().is_some(),
        "QUEEN_LINK_SOURCE needs QUEEN_LINK_SOURCE_TOKEN"
    );
    let peers = &settings.peers.0;
    for source in &sources {
        let is_own = peers.values().any(|peer| peer.raft == *source || peer.http == *source);
        ensure!(!is_own, "QUEEN_LINK_SOURCE lists {source}, which is a node of this cluster");
    }
    ensure!(
        settings.link_token.text().is_none_or(|token| Some(token) != settings.raft_token.text()),
        "QUEEN_LINK_TOKEN must differ from QUEEN_RAFT_TOKEN, which allows writing to the log"
    );
    if let Some(seed) = seed {
        let is_listed =
            peers.contains_key(&seed) || peers.is_empty() && seed == settings.node_number()?;
        ensure!(is_listed, "QUEEN_LINK_SEED={seed} must be the ID of a node in QUEEN_RAFT_PEERS");
    }
    Ok(())
}

/// The source's addresses for one group.
fn sources(settings: &Settings, group: u64) -> anyhow::Result<Vec<String>> {
    let of_group = |address: &str| {
        let (host, port) =
            address.rsplit_once(':').filter(|_| !address.contains(['/', '=', ' ']))?;
        let port = port.parse::<u16>().ok()?.checked_add(u16::try_from(group).ok()?)?;
        (!host.is_empty()).then(|| format!("{host}:{port}"))
    };
    let listed = settings.link_source.items();
    let addresses = listed.map(|address| {
        of_group(address).with_context(|| {
            format!("QUEEN_LINK_SOURCE has {address:?}: list Raft addresses, such as a:7400,b:7400,c:7400")
        })
    });
    addresses.collect()
}

/// The link of one group. On the seed node of an empty cluster, this blocks until a snapshot is staged.
///
/// `first` is the role of group 0, if that group is open and has a link.
pub(crate) fn prepare(
    boot: &Boot<'_>,
    (group, placement): (u64, &str),
    first: Option<ClusterRole>,
    node: &mut NodeOptions,
) -> anyhow::Result<LinkOptions> {
    let (settings, mut link) = (boot.settings, LinkOptions::default());
    let Some(cluster) = &mut node.cluster else { return Ok(link) };
    let percent = Some(settings.link_hold_disk_pct).filter(|percent| *percent > 0);
    settings.link_token.text().unwrap_or_default().clone_into(&mut link.token);
    link.hold = Duration::from_secs(settings.link_hold_s);
    link.hold_disk_percent = u32::try_from(percent.unwrap_or(settings.disk_low_pct))?;
    link.sources = sources(settings, group)?;
    settings.link_source_token.text().unwrap_or_default().clone_into(&mut link.source_token);
    // After a switchover, the settings no longer tell the role that an added group must have.
    let is_promoted = first.is_some_and(|role| role == ClusterRole::Promoted);
    let seed = settings.link_seed.0.filter(|_| !is_promoted);
    link.is_standby = seed.is_none() && first.map_or(settings.link_standby, |_| !is_promoted);
    link.name.clone_from(&settings.link_name);
    link.pipeline = usize::try_from(settings.link_pipeline)?;
    link.client_retry = Duration::from_millis(settings.link_client_retry_ms);
    placement.clone_into(&mut link.placement);
    link.key =
        node.encryption_key.as_ref().map(queen_broker::cipher::EncryptionKey::fingerprint_text);
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    // No node of a cluster that is to be seeded may form an empty one.
    cluster.join |= seed.is_some();
    let may_seed = seed == Some(cluster.node) && Seed::is_possible(&*disk, &node.dir)?;
    if may_seed {
        // The rest of the start waits for the peers and the source.
        crate::service::report_ready(settings, boot.environment);
    }
    if may_seed && are_peers_empty(settings, cluster.node)? {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let member: Member = cluster.peers.get(&cluster.node).cloned().unwrap_or_default();
        let (dialer, place) = (Dialer::tcp(boot.peer_tls.clone()), (disk.clone(), &*node.dir));
        runtime.block_on(queen_broker::standby::seed(
            &dialer,
            &link,
            place,
            (cluster.node, member),
        ));
    }
    link.seed = Seed::of(&*disk, &node.dir)?;
    if seed == Some(cluster.node) && link.seed.is_none() {
        warn!(
            "QUEEN_LINK_SEED has no effect, because this node or its peers were started before: to seed, wipe all of them"
        );
    }
    Ok(link)
}

/// Waits until every other node has responded. A seed node that lost its disk must rejoin its cluster, not start another.
fn are_peers_empty(settings: &Settings, node: u64) -> anyhow::Result<bool> {
    for (id, peer) in settings.peers.0.iter().filter(|(id, _)| **id != node) {
        for polls in 1.. {
            let body = crate::tls::peer_health(settings, &peer.http)?;
            let health = body.and_then(|body| serde_json::from_str::<Value>(&body).ok());
            let health = health
                .filter(|health| health.pointer("/raft/storageReady") == Some(&Value::Bool(true)));
            match health.and_then(|health| health.pointer("/raft/applied")?.as_u64()) {
                Some(0) => break,
                Some(_) => {
                    info!("node {id} has data, so this node joins its cluster instead of seeding");
                    return Ok(false);
                }
                None if polls % PEER_POLLS_PER_WARNING == 0 => {
                    warn!("waiting for node {id} at {} to start before seeding", peer.http);
                }
                None => {}
            }
            std::thread::park_timeout(PEER_POLL);
        }
    }
    Ok(true)
}
