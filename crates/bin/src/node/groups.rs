//! Opens every Raft group of a data directory, and refuses settings that would hide its data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, ensure};
use queen_api::prelude::*;
use queen_broker::{Node, NodeOptions};
use queen_config::Settings;
use queen_groups::{Placement, Record, layout, raft_address};
use queen_io::PinnedDir;
use queen_raft::{Member, SecurityOptions};

use crate::start::Boot;

/// Opens the existing groups, checks their tenants, and only then creates the new ones.
pub(super) fn open(
    boot: &Boot<'_>,
    root: &Path,
    pinned: &PinnedDir,
    placement: &Placement,
    security: &SecurityOptions,
) -> anyhow::Result<Vec<Node>> {
    let (count, recorded) = (placement.count(), layout::count(root)?);
    ensure!(
        count >= recorded,
        "QUEEN_RAFT_GROUPS is {count}, but {} has {recorded} groups, and their number cannot be lowered: set \
         QUEEN_RAFT_GROUPS={recorded}, or empty the directory if this node has never held data",
        root.display()
    );
    boot.environment.check_skips(count)?;
    let is_new = recorded == 1 && !layout::has_data(root);
    if is_new {
        layout::record(root, count)?;
    }
    let open = |group, first: Option<&Node>| {
        let _span = (count > 1).then(|| tracing::info_span!("open", group).entered());
        let opened = super::open_group(
            boot,
            &layout::group_dir(root, group),
            pinned,
            (placement, group),
            security,
            first,
        );
        if count == 1 { opened } else { opened.with_context(|| format!("Raft group {group}")) }
    };
    let existing = if is_new { count } else { recorded };
    let mut nodes = Vec::new();
    for group in 0..existing {
        nodes.push(open(group, nodes.first())?);
    }
    if count > 1 {
        let mut holders = Vec::new();
        for (group, node) in nodes.iter().enumerate() {
            let mut tenants = node.api().tenants();
            // A single node moves a quota with its tenant. In a cluster, only a quota that is in
            // effect counts: earlier releases left others behind.
            if node.api().health().is_clustered {
                let before = recorded_placement(node).with_context(|| {
                    format!("Raft group {group} has an invalid placement record")
                })?;
                let limited = node.api().tenants_with_quota().into_iter();
                tenants.extend(limited.filter(|tenant| before.group_of(*tenant) == group));
            }
            holders.extend(tenants.into_iter().map(|tenant| (tenant, group)));
        }
        placement.check_holders(holders)?;
    }
    if count > existing {
        check_growth(boot.settings, nodes.first())?;
        layout::record(root, count)?;
        tracing::info!(from = existing, to = count, "adding Raft groups");
        for group in existing..count {
            nodes.push(open(group, nodes.first())?);
        }
    }
    Ok(nodes)
}

/// The last placement that took effect in a group of a cluster.
fn recorded_placement(node: &Node) -> anyhow::Result<Placement> {
    let Some(value) = node.api().internal_value(Record::NAMESPACE, Record::KEY) else {
        return Ok(Placement::default());
    };
    let oldest = Record::decode(&value).and_then(|record| record.0.into_iter().next());
    oldest.with_context(|| format!("invalid placement {:?}", String::from_utf8_lossy(&value)))
}

/// New groups form like a new cluster, so the settings must describe the cluster as it is now.
fn check_growth(settings: &Settings, first: Option<&Node>) -> anyhow::Result<()> {
    let members = first.and_then(|node| node.api().members());
    // A node that has not joined yet gets all of its groups from the cluster.
    let Some(members) = members.filter(|members| !members.members.is_empty()) else {
        return Ok(());
    };
    ensure!(
        !settings.raft_join,
        "QUEEN_RAFT_GROUPS was raised, but with QUEEN_RAFT_JOIN=true the new groups would never form: unset it for \
         this start"
    );
    let mut ids: Vec<u64> = members.members.iter().map(|member| member.node).collect();
    ids.sort_unstable();
    let peers = &settings.peers.0;
    ensure!(
        peers.keys().eq(&ids) || (peers.is_empty() && ids.len() == 1),
        "QUEEN_RAFT_GROUPS was raised, and the new groups form from QUEEN_RAFT_PEERS: list exactly the current \
         members there, which are {ids:?}"
    );
    Ok(())
}

/// Whether a group's directory is on the volume of the first group, and not a mount of its own.
pub(super) fn shares_volume(settings: &Settings, dir: &Path) -> bool {
    // A directory that cannot be examined fails to open.
    let device = |dir: &Path| dir.metadata().ok().map(|it| it.dev());
    device(dir) == device(&layout::group_dir(Path::new(&settings.dir), 0))
}

/// Gives a group its ports, and its share of the budgets that the settings state for the whole process.
pub(super) fn fit(
    settings: &Settings,
    options: &mut NodeOptions,
    group: usize,
    count: usize,
) -> anyhow::Result<()> {
    // Rounded up, because 0 turns most of them off.
    let share = |total: &mut usize| *total = total.div_ceil(count);
    let wide_share = |total: &mut u64| *total = total.div_ceil(count as u64);
    share(&mut options.broker.admit_bytes_max);
    share(&mut options.qlog.fd_cache);
    share(&mut options.qlog.fsync_threads);
    wide_share(&mut options.ephemeral.bytes_max);
    wide_share(&mut options.scrub.bytes_per_second);
    wide_share(&mut options.store_scrub.rows_per_second);
    wide_share(&mut options.storage.verify_bytes_per_second);
    if options.storage.verify_bytes != u64::MAX {
        wide_share(&mut options.storage.verify_bytes);
    }
    options.storage.has_ballast = group == 0;
    options.storage.memory_limit_bytes.iter_mut().for_each(wide_share);
    let Some(cluster) = options.cluster.as_mut() else {
        return Ok(());
    };
    share(&mut cluster.cache_bytes_max);
    if group == 0 {
        return Ok(());
    }
    let shifted = |base: &str| {
        raft_address(base, group)
            .with_context(|| format!("the port of {base} plus {group} is above 65535"))
    };
    for (member, peer) in cluster.peers.values_mut().zip(settings.peers.0.values()) {
        *member = Member::at(shifted(&peer.raft)?, &peer.http);
    }
    if let Some(listen) = cluster.listen.as_mut().filter(|listen| listen.port() != 0) {
        *listen = shifted(&listen.to_string())?.parse()?;
    }
    Ok(())
}

/// Runs `work` for all items at once, and returns the results in order.
pub(super) fn at_once<T: Send, R: Send>(items: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    if items.len() == 1 {
        return items.into_iter().map(work).collect();
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
