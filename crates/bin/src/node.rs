//! Opens the data directory and makes the node of it.

mod directory;
mod end;
mod failure;
mod groups;
mod tokens;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use metrics::{NoopRecorder, Recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use queen_api::prelude::*;
use queen_broker::cycle::CycleLimits;
use queen_broker::standby::LinkOptions;
use queen_broker::{
    BrokerOptions, End, Node, NodeOptions, NodeParts, PageLimits, Readiness, RetentionOptions,
    ScrubPace, SpaceLimits, StartError, StorageOptions, StoreScrubPace,
};
use queen_config::Environment;
use queen_config::{Replicator, Settings};
use queen_groups::Placement;
use queen_http::Gate;
use queen_io::{PinnedDir, RealDisk, SystemClock};
use queen_planner_ingest::limits::Limits;
use queen_raft::{ClusterOptions, Member, SecurityOptions};
use queen_record::layout::Shards;
use queen_store::{LmdbOptions, LmdbStore};
use queen_telemetry::metrics::GroupRecorder;

use crate::runtime::{Hook, Hooks};
use crate::start::{self, Boot};

/// The running Raft groups of a node, and its hold on the directory.
pub(crate) struct OpenNode {
    nodes: Vec<Node>,
    placement: Placement,
    exits_on_storage_failure: bool,
    /// Held until the process ends, so that no second one uses the directory.
    _lock: File,
    _directory_watch: std::sync::mpsc::Sender<()>,
    _memory_guard: std::sync::mpsc::Sender<()>,
    _token_reload: crate::watched::Watch,
}

/// Opens the node of the settings' data directory; blocks until it has loaded.
///
/// # Errors
/// The start is refused; the text is that of the FATAL line.
pub(crate) fn open(boot: &Boot<'_>) -> anyhow::Result<OpenNode> {
    queen_memory::bound();
    let (settings, placement) = (boot.settings, boot.settings.placement()?);
    crate::standby::check(settings)?;
    let (root, lock) = queen_offline::directory::acquire(Path::new(&settings.dir))?;
    let pinned = queen_offline::directory::pin(Path::new(&settings.dir), &root, &lock)?;
    // After a failure, threads may write until the process ends.
    let pinned = &*Box::leak(Box::new(pinned));
    let (tokens, token_reload) = tokens::start(settings, &boot.reloads)?;
    let security = SecurityOptions {
        tokens: Some(tokens),
        tls: boot.peer_tls.clone(),
        is_listen_default: settings.raft_listen.is_empty(),
        requires_secret: queen_config::access::needs_raft_secret(settings, boot.environment),
        ..SecurityOptions::default()
    };
    let nodes = groups::open(boot, &root, pinned, &placement, &security)?;
    // The stored membership can have members that the settings do not list.
    let members = nodes.first().and_then(|node| node.api().members());
    let addresses = members.iter().flat_map(|it| &it.members).map(|member| &*member.http);
    queen_config::start::check_members(settings, boot.environment, addresses)?;
    let directory_watch = directory::watch(pinned, &nodes)?;
    let idle: Hook = if let [node] = &*nodes {
        node.idle_hook()
    } else {
        let hooks: Vec<_> = nodes.iter().map(Node::idle_hook).collect();
        Arc::new(move || hooks.iter().for_each(|hook| hook()))
    };
    boot.hooks.set(idle, Arc::new(|| {}));
    let hooks: Vec<_> = nodes.iter().map(Node::memory_pressure_hook).collect();
    let publish = move |pressure| hooks.iter().for_each(|hook| hook(pressure));
    let guard = queen_host::memory::spawn_guard(settings, &*boot.recorder, publish)
        .context("cannot start the memory guard")?;
    Ok(OpenNode {
        nodes,
        placement,
        exits_on_storage_failure: settings.exit_on_storage_failure,
        _lock: lock,
        _directory_watch: directory_watch,
        _memory_guard: guard,
        _token_reload: token_reload,
    })
}

/// Opens one Raft group in its directory.
fn open_group(
    boot: &Boot<'_>,
    dir: &Path,
    pinned: &PinnedDir,
    (placement, group): (&Placement, usize),
    security: &SecurityOptions,
    first: Option<&Node>,
) -> anyhow::Result<Node> {
    directory::include(pinned, dir)?;
    let (settings, count) = (boot.settings, placement.count());
    let mut options = options(settings, dir.to_owned())?;
    if group == 0
        && let Some(cluster) = options.cluster.as_ref().filter(|it| it.force_recover)
    {
        check_others_gone(settings, cluster.node, &cluster.peers)?;
    }
    options.skips = boot.environment.skips_in(group)?;
    options.damage_accepted = settings.damage_accepted_in(group);
    groups::fit(settings, &mut options, group, count)?;
    options.space_account =
        first.filter(|_| groups::shares_volume(settings, dir)).map(Node::space_account);
    let first = first.map(|node| node.api().link_status()).filter(|status| status.link.is_some());
    let place = (group as u64, &*placement.text_of(group));
    options.link =
        crate::standby::prepare(boot, place, first.map(|status| status.role), &mut options)?;
    if settings.replicator != Replicator::Local {
        let disk: Arc<dyn queen_io::Disk> = Arc::new(RealDisk);
        queen_raft::load_staged(&disk, dir, settings.node_number()?)?;
    }
    directory::include_parts(pinned, dir)?;
    let advise = || advise(Path::new(&settings.dir));
    let lmdb = LmdbOptions::for_disk(dir)?;
    let parts = NodeParts {
        disk: Arc::new(RealDisk),
        clock: Arc::new(SystemClock::new()),
        store: Box::new(LmdbStore::open(&dir.join("store"), lmdb).inspect_err(|_| advise())?),
        ids: None,
    };
    let labelled = GroupRecorder::new(&*boot.recorder, group);
    let recorder: &dyn Recorder = match (settings.metrics, count) {
        (false, _) => &NoopRecorder,
        (true, 1) => &*boot.recorder,
        (true, _) => &labelled,
    };
    options.security = security.clone();
    options.security.group = queen_raft::Group::new(group.try_into()?, count.try_into()?);
    let node = Node::start(&options, parts, recorder);
    let node = node.inspect_err(|error| {
        if matches!(error, StartError::Store(_) | StartError::Logs(_) | StartError::Replay(_)) {
            advise();
        }
    })?;
    // A first start has only now created them.
    directory::include_parts(pinned, dir)?;
    node.api().set_default_preset(settings.default_preset.0);
    node.api().set_default_retention(settings.default_consumed_retention_s);
    node.api().set_default_timeline(settings.default_timeline);
    node.api().set_raft_groups(usize::try_from(settings.raft_groups).unwrap_or(usize::MAX));
    node.api().set_default_retry_delay(u32::try_from(settings.retry_delay_ms).unwrap_or(u32::MAX));
    node.api().set_lag_cursors_max(settings.lag_cursors_max);
    node.set_fetch_topic_wake(settings.fetch_wake_ms);
    Ok(node)
}

/// Starts one group without its edges and stops it: everything in its logs is in the checkpoint then.
pub(crate) fn checkpoint(dir: &Path, environment: &Environment) -> anyhow::Result<()> {
    queen_memory::bound();
    let mut settings = Settings::read(environment)?;
    dir.to_str()
        .ok_or_else(|| anyhow::anyhow!("{} is not UTF-8", dir.display()))?
        .clone_into(&mut settings.dir);
    settings.replicator = Replicator::Local;
    let boot = Boot {
        settings: &settings,
        environment,
        recorder: Arc::new(PrometheusBuilder::new().build_recorder()),
        hooks: Hooks::default(),
        reloads: crate::service::Reloads::default(),
        peer_tls: None,
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
    };
    let (dir, lock) = queen_offline::directory::acquire(dir)?;
    let pinned = queen_offline::directory::pin(&dir, &dir, &lock)?;
    let group = (&Placement::default(), queen_groups::layout::number(&dir)?);
    let node = open_group(&boot, &dir, &pinned, group, &SecurityOptions::default(), None)?;
    node.stop().map_err(|reason| anyhow::anyhow!(reason))
}

impl start::Broker for OpenNode {
    fn open(&self, gate: &Gate) {
        gate.open_groups(
            self.nodes.iter().map(|node| queen_api::Api::of(node.api())).collect(),
            self.placement.clone(),
        );
    }

    fn must_end(&self) -> impl Future<Output = End> + Send + 'static {
        let end = end::must_end(&self.nodes);
        let exit = failure::exit_after_storage_failure(&self.nodes);
        let is_exit_wanted = self.exits_on_storage_failure;
        async move {
            tokio::select! {
                end = end => end,
                never = exit, if is_exit_wanted => match never {},
            }
        }
    }

    fn begin_stop(&self) {
        groups::at_once(self.nodes.iter().collect(), Node::begin_stop);
    }

    fn stop(self) -> anyhow::Result<()> {
        let has_groups = self.nodes.len() > 1;
        for (group, stopped) in groups::at_once(self.nodes, Node::stop).into_iter().enumerate() {
            match stopped {
                Ok(()) => {}
                Err(reason) if has_groups => anyhow::bail!("Raft group {group}: {reason}"),
                Err(reason) => anyhow::bail!(reason),
            }
        }
        Ok(())
    }
}

/// Says what helps, before the line of a start that is refused for what the files are.
fn advise(dir: &Path) {
    tracing::error!(
        "cannot start from this data directory: run `queen doctor {}` for a full check, and see docs/recovery.md",
        dir.display()
    );
}

/// What the node is a member of.
fn cluster(settings: &Settings, dir: &Path) -> anyhow::Result<Option<ClusterOptions>> {
    if settings.replicator == Replicator::Local {
        return Ok(None);
    }
    let peers = settings
        .peers
        .0
        .iter()
        .map(|(id, peer)| (*id, Member::at(&peer.raft, &peer.http)))
        .collect::<BTreeMap<_, _>>();
    // A single voter has the same defaults, because members may be added while it runs.
    let or =
        |given: u64, default: u64| Duration::from_millis(if given == 0 { default } else { given });
    let listen = crate::listen::raft_address(settings)?;
    let token = settings.raft_token.text().unwrap_or_default().to_owned();
    let node = settings.node_number()?;
    if let Some(forced) = settings.force_recover.0.filter(|forced| *forced != node) {
        anyhow::bail!(
            "QUEEN_RAFT_FORCE_RECOVER is {forced}, but this is node {node}: set it to this node's ID, or unset it"
        );
    }
    Ok(Some(ClusterOptions {
        dir: dir.to_owned(),
        node,
        peers,
        listen,
        token,
        join: settings.raft_join,
        force_recover: settings.force_recover.0.is_some(),
        heartbeat: or(settings.heartbeat_ms, 100),
        election: or(settings.election_ms, 1000),
        promote_lag_max: settings.promote_max_lag,
        log_keep: settings.log_keep,
        purge_hold: Duration::from_secs(settings.member_hold_s),
        cache_bytes_max: usize::try_from(settings.log_cache_mb << 20).unwrap_or(usize::MAX),
        catalogue: queen_model::KINDS_VERSION,
    }))
}

/// A node that goes on alone while its cluster goes on without it makes two histories of one.
fn check_others_gone(
    settings: &Settings,
    node: u64,
    peers: &BTreeMap<u64, Member>,
) -> anyhow::Result<()> {
    #[derive(serde::Deserialize)]
    struct Health {
        raft: Raft,
    }
    #[derive(serde::Deserialize)]
    struct Raft {
        leader: bool,
        #[serde(default)]
        groups: Vec<Raft>,
    }
    for (other, member) in peers.iter().filter(|(other, _)| **other != node) {
        let body = crate::tls::peer_health(settings, &member.http)
            .context("QUEEN_RAFT_FORCE_RECOVER is set")?;
        // Who does not answer, or is no such node, leads nobody.
        let health = body.and_then(|body| serde_json::from_str::<Health>(&body).ok());
        anyhow::ensure!(
            !health.is_some_and(
                |Health { raft }| raft.leader || raft.groups.iter().any(|it| it.leader)
            ),
            "QUEEN_RAFT_FORCE_RECOVER is set, but node {other} at {} is running and has a leader, so the cluster \
             is still available. Replace this node (docs/cluster-membership.md), or stop the other nodes first",
            member.http
        );
    }
    Ok(())
}

fn storage(settings: &Settings) -> StorageOptions {
    StorageOptions {
        verify_bytes: settings.verify_bytes.0,
        verify_bytes_per_second: settings.verify_kb_per_s << 10,
        dlq_max_rows: settings.dlq_max_rows,
        dlq_max_bytes: settings.dlq_max_bytes,
        dlq_max_age_s: settings.dlq_max_age_s,
        memory_limit_bytes: settings.memory_limit(),
        log_keep_bytes: settings.log_keep_bytes,
        member_hold_percent: settings.member_hold_disk_pct.0,
        ..StorageOptions::default()
    }
}

fn size(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn cycle_limits(settings: &Settings) -> CycleLimits {
    CycleLimits {
        planning: Limits { command_bytes_max: size(settings.entry_max_bytes) },
        plan_bytes_max: size(settings.batch_max_bytes),
        plan_commands_max: size(settings.batch_max_cmds),
        pop_margin_us: signed(settings.pop_reply_margin_ms).saturating_mul(1000),
        idle_unload_s: signed(settings.idle_unload_s),
        hash_window_min_s: signed(settings.txn_window_min_s),
        cleanup_s: settings.cleanup_age_s().map(signed),
        key_sweep_us: signed(settings.kv_sweep_ms).saturating_mul(1000),
        key_sweep_rows: size(settings.kv_sweep_limit),
        ..CycleLimits::default()
    }
}

fn options(settings: &Settings, dir: PathBuf) -> anyhow::Result<NodeOptions> {
    let small = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    let shards = u32::try_from(settings.shards.0).ok().and_then(std::num::NonZeroU32::new);
    let qlog = queen_qlog::Options {
        segment_bytes: settings.segment_bytes,
        lanes: small(settings.lanes),
        shards: shards
            .map_or(Shards::None, |count| Shards::from_number(count.get()).unwrap_or(Shards::None)),
        prealloc_kb: small(settings.prealloc_kb),
        prealloc_min_syncs: small(settings.prealloc_min_syncs),
        precreate: settings.precreate,
        drop_behind_bytes: settings.drop_behind_mb << 20,
        fsync_threads: size(settings.fsync_threads),
        fd_cache: size(queen_host::descriptors::log_files_max(settings.fd_cache)),
        ..queen_qlog::Options::new(dir.join("qlog"))
    };
    let cluster = cluster(settings, &dir)?;
    // A shorter limit would expire between two heartbeats.
    let heard_min = cluster.as_ref().map(|it| (2 * it.heartbeat).min(it.election));
    Ok(NodeOptions {
        qlog,
        dir,
        cluster,
        skips: settings.apply_skip.0.clone(),
        storage: storage(settings),
        security: SecurityOptions::default(),
        link: LinkOptions::default(),
        space_account: None,
        digest_every: Duration::from_secs(settings.digest_every_s),
        encryption_key: settings.encryption_key()?,
        cycle: cycle_limits(settings),
        retention: settings.retention_scan.then(|| RetentionOptions {
            interval: Duration::from_millis(settings.retention_interval_ms),
            partitions_per_s: settings.retention_scan_per_s,
            appends_max: size(settings.retention_batch_size),
        }),
        broker: BrokerOptions {
            zstd_level: i32::try_from(settings.zstd_level).unwrap_or(1),
            admit_bytes_max: size(settings.admit_max_mb << 20),
            admit_hold: Duration::from_millis(settings.admit_hold_ms),
            traces_kept_s: i32::try_from(settings.traces_kept_s).unwrap_or(i32::MAX),
            slow_after: Duration::from_millis(settings.slow_command_ms),
        },
        pages: PageLimits::default(),
        ephemeral: queen_ephemeral::Limits {
            bytes_max: settings.ephemeral_bytes_max,
            queue_bytes_max: settings.ephemeral_queue_bytes_max,
            queue_length_max: small(settings.ephemeral_queue_length_max),
            lease_s: small(settings.ephemeral_lease_s),
            retry_limit: small(settings.ephemeral_retry_limit),
            idle_s: small(settings.ephemeral_idle_s),
            rate: small(settings.ephemeral_rate),
            burst: small(settings.ephemeral_burst),
        },
        commands_max: size(settings.command_queue_depth),
        durable_every: Duration::from_millis(settings.durable_every_ms),
        durable_every_bytes: settings.durable_every_bytes,
        lookup_threads: 2,
        scrub: ScrubPace {
            bytes_per_second: settings.scrub_kb_per_s << 10,
            every: Duration::from_secs(settings.scrub_every_s),
        },
        readiness: Readiness {
            heard_max: match settings.ready_quorum_ms {
                0 => Duration::MAX,
                limit => Duration::from_millis(limit).max(heard_min.unwrap_or_default()),
            },
            behind_max: settings.ready_lag_entries,
            lag_max: Duration::from_millis(settings.ready_lag_ms),
        },
        damage_accepted: settings.damage_accepted.0.clone(),
        store_scrub: StoreScrubPace {
            rows_per_second: if settings.store_scrub_every_s == 0 {
                0
            } else {
                settings.store_scrub_rows_per_s
            },
            every: Duration::from_secs(settings.store_scrub_every_s),
            at_start: settings.store_verify,
        },
        space: SpaceLimits {
            high_percent: small(settings.disk_high_pct),
            low_percent: small(settings.disk_low_pct.min(settings.disk_high_pct)),
            every: Duration::from_millis(settings.disk_check_ms),
        },
        reclaim: queen_reclaim::Options {
            dead_pct_min: settings.compact_min_dead_pct.0,
            seal_age_us: signed(settings.seal_age_s).saturating_mul(1_000_000),
            ..queen_reclaim::Options::new(settings.segment_bytes)
        },
    })
}
