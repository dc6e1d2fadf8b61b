//! Builds the parts of a node over its data directory, for threads or for a simulation to run.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use crossbeam_channel::{Receiver, unbounded};
use metrics::Recorder;
use parking_lot::{Mutex, RwLock};
use queen_cipher::{Vault, VaultCounters, fingerprint};
use queen_clock::{ClockMonitor, LeaderClock};
use queen_cycle::{Command, Cycle};
use queen_io::{Clock, Disk};
use queen_lookup::{FilterRead, Lookup, Reader};
use queen_model::KINDS_VERSION;
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::SealedLogFile;
use queen_raft::{Cluster, ClusterParts, LocalReplicator, Replicator, Skips};
use queen_record::ids::{EntryIndex, PartitionId, QueueId};
use queen_record::layout::Shards;
use queen_service::{Data, Service, Settings};
use queen_space::Account;
use queen_standby::{Mirror, Standby};
use queen_state::{Queue, State};
use queen_store::Checkpoint;
use queen_views::Views;

use crate::backup::{Backups, Snapshots, Stager};
use crate::checkpoint::{self, Checkpoints};
use crate::clock::ClockCheck;
use crate::cluster::{NodeHost, StateOwners};
use crate::core::{Core, Overlap, Seen};
use crate::damage::{DamageMet, DamageReporter};
use crate::ephemeral::Ephemeral;
use crate::inbox::{Inbox, RoundSize};
use crate::jobs::{Job, JobParts, NamedJob};
use crate::lifecycle::Lifecycle;
use crate::local::LocalNode;
use crate::machine::Machine;
use crate::memory::Memory;
use crate::metrics::{BrokerMetrics, EphemeralMetrics};
use crate::options::{NodeOptions, NodeParts};
use crate::peers::PeerRequests;
use crate::prepare::ClockIds;
use crate::readiness::{Moved, RoundTimer};
use crate::recover::Kind;
use crate::shared::{HealthSigns, Progress, QueueDefaults, Shared, UsageFigures};
use crate::slow::SlowCommands;
use crate::space::{Ballast, DiskGate, fit_to_volume};
use crate::start_error::StartError;
use crate::view_storage::ViewStorage;
use crate::{recover, restored, verify};

/// One caller's idempotency keys may take the memory limit divided by this.
const KEYS_SHARE: usize = 8;

/// What runs a node.
pub(crate) struct Driver {
    pub(crate) has_threads: bool,
    /// Its random numbers.
    pub(crate) draw: Arc<dyn Fn() -> u64 + Send + Sync>,
}

/// A node whose directory is open, and which lacks only its replicator.
pub(crate) struct Assembly {
    pub(crate) shared: Arc<Shared>,
    options: NodeOptions,
    driver: Driver,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    store: Arc<Mutex<Box<dyn Checkpoint>>>,
    stager: Stager,
    cycle: Cycle,
    ends: Ends,
    restored: Option<restored::Mark>,
    unverified: Vec<SealedLogFile>,
}

/// Where the logs and the store end, each with its term.
struct Ends {
    last: (EntryIndex, u64),
    durable: (EntryIndex, u64),
    /// The partitions that were created in between.
    made: Vec<(PartitionId, QueueId, EntryIndex)>,
    /// The highest cluster version in either.
    version: u32,
}

/// The parts of a node that have to be run.
pub(crate) struct Assembled {
    pub(crate) core: Core,
    pub(crate) checkpoints: Box<dyn Job>,
    pub(crate) jobs: Vec<NamedJob>,
    /// The core's reads of the logs. Each result goes to its inbox.
    pub(crate) lookups: Receiver<Lookup>,
    pub(crate) filter_reads: Receiver<FilterRead>,
}

impl Assembly {
    /// Recovers the directory.
    #[expect(clippy::too_many_lines, reason = "one step after the other")]
    pub(crate) fn open(
        options: &NodeOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
        driver: Driver,
    ) -> Result<Self, StartError> {
        let storage = &options.storage;
        let NodeParts { disk, clock, mut store, ids } = parts;
        Ballast::of(&options.dir).give_up_if_full(&*disk);
        let account = options.space_account.clone().unwrap_or_else(|| {
            Account::new(disk.clone(), options.dir.clone(), options.space.marks())
        });
        let options = fit_to_volume(options, &account);
        let opened = recover_directory(&options, &disk, &*clock, &mut *store, &account)?;
        let progress = Progress {
            applied: opened.state.applied().0.into(),
            durable: opened.durable.0.into(),
            store_bytes: store.map_bytes().map_or(0, |map| map.used).into(),
            ..Progress::default()
        };
        let store = Arc::new(Mutex::new(store));
        let metrics = BrokerMetrics::new(recorder);
        let vault = open_vault(&options, &opened.state, &metrics);
        let vault =
            if driver.has_threads { vault } else { vault.with_counted_ivs((driver.draw)()) };
        let series = EphemeralMetrics::new(recorder);
        let ephemeral = Arc::new(Ephemeral::new(clock.clone(), options.ephemeral, series));
        if options.cluster.is_none() {
            ephemeral.begin(&opened.state);
        }
        let ends = Ends {
            last: (opened.cut.last, opened.last_term),
            durable: (opened.durable, opened.state.term()),
            made: opened.made,
            version: opened.version,
        };
        let last_time = opened.state.last_time();
        let state = Arc::new(RwLock::new(opened.state));
        let entry_clock = Arc::new(LeaderClock::new(clock.clone()));
        let queen_cycle::CycleLimits { plan_commands_max: requests, plan_bytes_max: bytes, .. } =
            options.cycle;
        let inbox = Arc::new(Inbox::new(options.commands_max, RoundSize { requests, bytes }));
        let arrivals = Arc::default();
        let lifecycle = Arc::new(Lifecycle::new(
            options.cluster.is_none(),
            inbox.clone(),
            Arc::clone(&arrivals),
            ephemeral.clone(),
        ));
        lifecycle.observe_version(&state.read());
        let damage = Arc::new(DamageReporter {
            met: DamageMet::new(options.damage_accepted.clone()),
            failures: metrics.checksum_failures.clone(),
            has_reported: false.into(),
        });
        let (backups, requests) =
            Backups::new(lifecycle.clone(), damage.clone(), driver.has_threads);
        let stager = Stager {
            clock: entry_clock.clone(),
            disk: disk.clone(),
            dir: options.dir.clone(),
            requests,
            has_leftover: Arc::default(),
        };
        let stored = Box::new(ViewStorage {
            store: Arc::downgrade(&store),
            lifecycle: lifecycle.clone(),
            damage: damage.clone(),
        });
        let reader = Reader::new(opened.qlog, Arc::new(vault));
        let views =
            Views::new(state.clone(), reader.clone(), entry_clock.clone(), stored, options.pages);
        let tallies = Arc::<queen_cycle::Tallies>::default();
        views.set_results(tallies.clone());
        let reporter = damage.clone();
        let on_damage = move |damage| reporter.report(damage);
        let data = Arc::new(Data::new(state, reader, entry_clock.clone(), views.into(), on_damage));
        let draw = driver.draw.clone();
        let own_ids = || ClockIds::with_tails(entry_clock, last_time, move || draw());
        let shown = (metrics.storage_full.clone(), metrics.disk_used.clone());
        let node = Arc::new(LocalNode {
            inbox,
            lifecycle,
            disk_gate: Arc::new(DiskGate::new(account, options.space, shown)),
            memory: Memory::new(storage.memory_limit_bytes),
            ids: ids.unwrap_or_else(|| Arc::new(own_ids())),
            slow: SlowCommands::new(options.broker.slow_after, metrics.slow_commands.clone()),
            relayed: metrics.forward_prepared.clone(),
        });
        let settings = service_settings(&options, &node.memory, &driver);
        let service =
            Service::new(node.clone(), data.clone(), settings, &metrics.admission_series());
        let shared = Arc::new(Shared {
            service: Arc::new(service),
            node,
            data,
            metrics: Arc::new(metrics),
            progress: Arc::new(progress),
            health: HealthSigns {
                advises_shared_logs: false.into(),
                readiness: options.readiness,
                moved: Moved::default(),
                round: RoundTimer::default(),
                refused: OnceLock::new(),
                skipped: queen_raft::skipped(&*disk, &options.dir)?,
            },
            defaults: QueueDefaults::default().into(),
            usage: UsageFigures {
                hash_window_min_s: options.cycle.hash_window_min_s,
                ..UsageFigures::default()
            },
            damage,
            arrivals,
            ephemeral,
            backups: Arc::new(backups),
            erasures: Arc::default(),
            tallies,
            events: Arc::default(),
        });
        if options.store_scrub.at_start {
            checkpoint::scrub_whole(&checkpoint::Handles::of(&shared), &mut **store.lock())?;
        }
        shared.data.clock.begin_after(last_time);
        shared.data.clock.set_in_doubt(options.cluster.is_some());
        let now = shared.data.clock.now();
        let mut cycle = new_cycle(&shared, &options)?;
        let qlog = shared.data.reader.qlog();
        let unverified =
            verify::sealed_files(qlog, storage.verify_bytes, &options.damage_accepted)?;
        if options.cluster.is_none() && ends.last.0.0 > 0 {
            cycle.raise_key_versions();
        }
        let restored = find_restore(&disk, &options)?;
        if let Some(mark) = &restored {
            cycle.skip_key_versions();
            cycle.accept_skips_after(ends.last.0);
            shared.node.lifecycle.is_restoring.store(true, Ordering::Release);
            if mark.is_copy {
                cycle.suspend_overdue_expiry(now, storage.dlq_max_age_s);
            }
        }
        Ok(Self {
            shared,
            options,
            driver,
            disk,
            clock,
            store,
            stager,
            cycle,
            ends,
            restored,
            unverified,
        })
    }

    /// The replicator of a node without a cluster.
    pub(crate) fn local_replicator(&self) -> LocalReplicator {
        let Data { reader, state, .. } = &*self.shared.data;
        LocalReplicator::new(reader.qlog().clone(), state.read().applied())
    }

    /// What a member's Raft layer needs. Call it once.
    pub(crate) fn cluster_parts(&mut self) -> ClusterParts {
        let shared = &self.shared;
        // The node holds its cluster, so these must not keep the node.
        let [waking, failing, restarting] = [(); 3].map(|()| Arc::downgrade(&shared.node));
        let draw = self.driver.draw.clone();
        ClusterParts {
            disk: self.disk.clone(),
            qlog: shared.data.reader.qlog().clone(),
            last: self.ends.last,
            durable: self.ends.durable,
            made: std::mem::take(&mut self.ends.made),
            version: self.ends.version,
            owners: Box::new(StateOwners(shared.data.state.clone())),
            wake: Arc::new(move || {
                if let Some(node) = waking.upgrade() {
                    // A node that takes nothing more has ended, or will look by itself.
                    drop(node.inbox.send_now(Command::Progress));
                }
            }),
            failed: Arc::new(move |reason| {
                if let Some(node) = failing.upgrade() {
                    tracing::error!("raft log writer poisoned: {reason}");
                    node.lifecycle.fail(&reason);
                }
            }),
            restart: Arc::new(move |reason| {
                if let Some(node) = restarting.upgrade() {
                    tracing::info!("{reason}");
                    node.lifecycle.restart(&reason);
                }
            }),
            draw: Arc::new(move || u128::from(draw()) << 64 | u128::from(draw())),
            now_ms: self.clock.wall_us() / 1000,
            snapshots: Arc::new(Snapshots(Arc::downgrade(&shared.backups))),
            errands: Arc::new(PeerRequests(Arc::downgrade(shared))),
        }
    }

    /// Makes the node a member of the cluster that was started with its parts.
    pub(crate) fn join(&self, cluster: Cluster) {
        let key = self.options.encryption_key.as_ref();
        cluster.set_host(Arc::new(NodeHost::new(&self.shared, self.clock.clone(), key)));
        let is_first = self.shared.node.lifecycle.cluster.set(Arc::new(cluster)).is_ok();
        assert!(is_first, "a node joins once");
    }

    pub(crate) fn finish(
        self,
        replicator: Box<dyn Replicator>,
        recorder: &dyn Recorder,
    ) -> Assembled {
        let Self { shared, options, driver, .. } = self;
        let storage = &options.storage;
        let Data { state, reader, .. } = &*shared.data;
        let mut machine = Machine::new(state.clone(), reader.clone(), self.cycle, replicator)
            .with_observer(shared.clone());
        if let Some(cluster) = shared.node.lifecycle.cluster.get() {
            cluster.set_log_retention(storage.log_retention(options.space));
            let inbox = shared.node.inbox.clone();
            // An inbox that is closed belongs to a node that has stopped.
            let wake = move || drop(inbox.send_now(Command::Progress));
            let lifecycle = Arc::downgrade(&shared.node.lifecycle);
            let fail = move |reason: &str| {
                lifecycle.upgrade().iter().for_each(|it| it.fail(&reason.to_owned().into()));
            };
            let standby = Standby::new(options.link.clone(), state.clone(), wake, fail);
            shared.node.lifecycle.standby.get_or_init(|| standby.clone()).start(cluster);
            machine = machine.with_mirror(Mirror::new(standby));
        }
        let (checkpoint_due, asked) = tokio::sync::mpsc::channel(1);
        let checkpoints = Box::new(Checkpoints::new(
            checkpoint::Handles::of(&shared),
            self.store,
            asked,
            self.stager,
            checkpoint::Goals::new(options.durable_every, storage.memory_limit_bytes),
            options.store_scrub,
        ));
        let parts = JobParts { shared: &shared, options: &options, storage, recorder };
        let mut jobs = parts.disk_upkeep(self.disk, self.clock);
        jobs.extend(parts.verification(self.unverified));
        jobs.extend(parts.expiry());
        let (lookup_sender, lookups) = unbounded();
        let (filter_sender, filter_reads) = unbounded();
        let is_alone = options.cluster.is_none();
        let core = Core {
            shared,
            machine,
            overlap: (is_alone && driver.has_threads).then(Overlap::default),
            may_block: is_alone || driver.has_threads,
            lookups: lookup_sender,
            filter_reads: filter_sender,
            entropy: Box::new(move || (driver.draw)()),
            checkpoint_due,
            checkpoint_bytes: options.durable_every_bytes,
            seen: Seen::default(),
            clock_monitor: ClockMonitor::new(recorder),
            clock_check: (!is_alone).then(ClockCheck::default),
            restored: self.restored,
        };
        Assembled { core, checkpoints, jobs, lookups, filter_reads }
    }
}

/// Checks the encryption key, loads the store and replays the logs.
fn recover_directory(
    options: &NodeOptions,
    disk: &Arc<dyn Disk>,
    clock: &dyn Clock,
    store: &mut dyn Checkpoint,
    account: &Account,
) -> Result<recover::Opened, StartError> {
    let key = options.encryption_key.as_ref();
    let found = fingerprint::check(&**disk, &options.dir, key)?;
    let kind = if options.cluster.is_some() { Kind::Member } else { Kind::Local };
    let skips = Skips { named: options.skips.clone(), now_ms: clock.wall_us() / 1000 };
    let catalogue = options.cluster.as_ref().map_or(KINDS_VERSION, |cluster| cluster.catalogue);
    let mut state = State::reading(catalogue);
    if store.can_read_rows() {
        state.keep_letters_in_store();
    }
    let opened = recover::open(
        disk,
        &options.dir,
        &options.qlog,
        store,
        recover::Recovery { kind, state, skips },
    )?;
    opened.qlog.use_account(account.clone());
    tell_layout(options, opened.qlog.layout().shards());
    if let Some(key) = key {
        fingerprint::keep(&**disk, &options.dir, key, found)?;
    }
    Ok(opened)
}

/// Shared logs are chosen when a directory is made: says so to whoever asks an existing one for others.
fn tell_layout(options: &NodeOptions, found: Shards) {
    let (wanted, found) = (options.qlog.shards.number(), found.number());
    if wanted == 0 || wanted == found {
        return;
    }
    if options.cluster.is_some() {
        // `queen relayout` refuses a member, and the shipped files have the setting for every cluster.
        tracing::info!(
            "this member keeps its layout, QUEEN_QLOG_SHARDS={found}: the value {wanted} applies only \
             to a new cluster"
        );
    } else {
        tracing::warn!(
            "QUEEN_QLOG_SHARDS={wanted} has no effect: this directory was created with {found}. Use `queen \
             relayout --shards {wanted}` to change it"
        );
    }
}

fn open_vault(options: &NodeOptions, state: &State, metrics: &BrokerMetrics) -> Vault {
    let [sealed, opened, failed] = metrics.encryption.clone();
    let vault =
        Vault::new(options.encryption_key.as_ref(), VaultCounters { sealed, opened, failed });
    vault.set_others_may_have_key(options.cluster.is_some());
    if state.has_encrypted_names() {
        vault.set_in_use();
    }
    let lacks_key = |queue: &&Queue| queue.options.encryption_enabled && !vault.has_key();
    if let Some(queue) = state.catalog().all_queues().find(lacks_key) {
        tracing::error!(
            queue = &*queue.name,
            "writes to encrypted queues are refused (503), because QUEEN_ENCRYPTION_KEY is not set"
        );
    }
    vault
}

fn service_settings(options: &NodeOptions, memory: &Memory, driver: &Driver) -> Settings {
    Settings {
        is_member: options.cluster.is_some(),
        reads_in_place: !driver.has_threads,
        zstd_level: options.broker.zstd_level,
        admit_bytes_max: options.broker.admit_bytes_max,
        admit_hold: options.broker.admit_hold,
        traces_kept_s: options.broker.traces_kept_s,
        idempotency_bytes_max: memory.share(KEYS_SHARE),
        checkpoint_letter_bytes: memory.checkpoint_letter_bytes(),
    }
}

/// A cycle whose duplicate filter is filled from the logs.
fn new_cycle(shared: &Shared, options: &NodeOptions) -> Result<Cycle, StartError> {
    let Data { state, reader, clock, .. } = &*shared.data;
    let budgets = shared.node.memory.budgets();
    reader.unpacked().resize(budgets.unpacked);
    reader.limit_reads(shared.node.memory.share(8));
    let filter = DuplicateFilter::with_table_limit(budgets.filter_table);
    let state = state.read();
    let window_s = options.cycle.hash_window_min_s;
    // A member's clock may turn out to be ahead, so it must not end a window.
    let now = if options.cluster.is_some() { state.last_time() } else { clock.now() };
    let filter = recover::fill_filter(filter, (&state, reader.qlog()), window_s, now)?;
    Ok(Cycle::new(&state, filter, options.cycle)
        .with_tallies(shared.tallies.clone())
        .with_events(shared.events.clone()))
}

fn find_restore(
    disk: &Arc<dyn Disk>,
    options: &NodeOptions,
) -> Result<Option<restored::Mark>, StartError> {
    let is_forced = options.cluster.as_ref().is_some_and(|cluster| cluster.force_recover);
    restored::Mark::find(disk, &options.dir, is_forced).map_err(|error| {
        let path = options.dir.join(restored::NAME);
        StartError::Directory(format!("{}: {error}", path.display()))
    })
}
