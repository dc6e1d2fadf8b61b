//! A node: opened over a data directory, served by its threads, stopped in order.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use crossbeam_channel::{Sender, bounded, unbounded};
use metrics::Recorder;
use parking_lot::{Mutex, RwLock};
use queen_cipher::{Vault, VaultCounters, fingerprint};
use queen_clock::{ClockMonitor, LeaderClock};
use queen_cycle::{Command, Cycle};
use queen_io::Disk;
use queen_lookup::Reader;
use queen_model::KINDS_VERSION;
use queen_planner::filter::DuplicateFilter;
use queen_raft::{
    ClusterError, ClusterOptions, ClusterParts, LocalReplicator, Replicator, SecurityOptions,
    Skips, SnapshotNeed,
};
use queen_record::ids::{EntryIndex, PartitionId, QueueId};
use queen_record::layout::Shards;
use queen_space::Account;
use queen_standby::{Mirror, Standby};
use queen_state::Queue;
use queen_views::Views;
use rand::Rng;

use crate::backup::{Backups, Snapshots, Stager};
use crate::cluster::StateOwners;
use crate::core::{Core, Overlap, Seen};
use crate::damage::{DamageMet, DamageReporter};
use crate::ephemeral::Ephemeral;
use crate::inbox::{Inbox, RoundSize};
use crate::jobs::{Jobs, checkpoint_handles, spawn};
use crate::lifecycle::{End, Lifecycle};
use crate::machine::Machine;
use crate::memory::Memory;
use crate::metrics::{BrokerMetrics, EphemeralMetrics};
use crate::options::{ExtendedOptions, NodeOptions, NodeParts};
use crate::prepare::ClockIds;
use crate::readiness::{Moved, RoundTimer};
use crate::recover::Kind;
use crate::service::Broker;
use crate::shared::Shared;
use crate::slow::SlowCommands;
use crate::space::{Ballast, DiskGate, fit_to_volume};
use crate::start_error::StartError;
use crate::view_storage::ViewStorage;
use crate::{checkpoint, recover, relay, restored, verify};

/// Shared logs are chosen when a directory is made: says so to whoever asks an existing one for others.
fn tell_layout(wanted: Shards, found: Shards) {
    let (wanted, found) = (wanted.number(), found.number());
    if wanted != 0 && wanted != found {
        tracing::warn!(
            "QUEEN_QLOG_SHARDS={wanted} has no effect: this directory was created with {found}. Use `queen \
             relayout --shards {wanted}` to change it"
        );
    }
}

/// A running node.
pub struct Node {
    shared: Arc<Shared>,
    api: Arc<Broker>,
    core: Option<JoinHandle<()>>,
    others: Vec<JoinHandle<()>>,
    /// Dropped at the stop: every thread that waits for it ends.
    stop_background: Option<Sender<()>>,
}

impl Node {
    /// Opens a node and starts its threads. Blocks until it can serve.
    ///
    /// # Errors
    /// Any refusal: nothing of the directory was changed but what recovery may change.
    #[expect(clippy::too_many_lines, reason = "one step after the other")]
    pub fn start(
        options: &NodeOptions,
        extended: &ExtendedOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        let ExtendedOptions { storage, security, link, space_account } = extended;
        let NodeParts { disk, clock, mut store, ids } = parts;
        Ballast::of(&options.dir).give_up_if_full(&*disk);
        let account = space_account.clone().unwrap_or_else(|| {
            Account::new(disk.clone(), options.dir.clone(), options.space.marks())
        });
        let options = &fit_to_volume(options, &account);
        let key = options.encryption_key.as_ref();
        let found = fingerprint::check(&*disk, &options.dir, key)?;
        let kind = if options.cluster.is_some() { Kind::Member } else { Kind::Local };
        let skips = Skips { named: options.skips.clone(), now_ms: clock.wall_us() / 1000 };
        let catalogue = options.cluster.as_ref().map_or(KINDS_VERSION, |cluster| cluster.catalogue);
        let mut state = queen_state::State::reading(catalogue);
        if store.can_read_rows() {
            state.keep_letters_in_store();
        }
        let how = (kind, state, &skips);
        let opened = recover::open_into(&disk, &options.dir, &options.qlog, &mut *store, how)?;
        opened.qlog.use_account(account.clone());
        let store_bytes = store.map_bytes().map_or(0, |map| map.used);
        let store = Arc::new(Mutex::new(store));
        tell_layout(options.qlog.shards, opened.qlog.layout().shards());
        if let Some(key) = key {
            fingerprint::keep(&*disk, &options.dir, key, found)?;
        }
        let metrics = BrokerMetrics::new(recorder);
        let [sealed, decrypted, failed] = metrics.encryption.clone();
        let vault = Arc::new(Vault::new(key, VaultCounters { sealed, opened: decrypted, failed }));
        let wants_key = |queue: &&Queue| queue.options.encryption_enabled;
        if let Some(queue) = opened.state.all_queues().find(wants_key) {
            vault.warn_of_plain_text(&queue.name);
        }
        let encryption = crate::encryption::EncryptionWatch::new(&opened.state);
        let (last, term) = (opened.state.applied(), opened.state.term());
        let series = EphemeralMetrics::new(recorder);
        let ephemeral = Arc::new(Ephemeral::new(clock.clone(), options.ephemeral, series));
        if options.cluster.is_none() {
            ephemeral.begin(&opened.state);
        }
        let shown = (metrics.storage_full.clone(), metrics.disk_used.clone());
        let disk_gate = DiskGate::new(account, options.space, shown);
        let slow = SlowCommands::new(options.broker.slow_after, metrics.slow_commands.clone());
        let state = Arc::new(RwLock::new(opened.state));
        let reader = Reader::new(opened.qlog.clone(), vault);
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
        let damage = Arc::new(DamageReporter {
            met: DamageMet::new(options.damage_accepted.clone()),
            failures: metrics.checksum_failures.clone(),
        });
        let (backups, requests) = Backups::new(lifecycle.clone(), damage.clone());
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
        let views =
            Views::new(state.clone(), reader.clone(), entry_clock.clone(), stored, options.pages);
        let shared = Arc::new(Shared {
            state,
            inbox,
            reader,
            clock: entry_clock,
            metrics: Arc::new(metrics),
            applied: AtomicU64::new(last.0),
            durable: Arc::new(opened.durable.0.into()),
            default_retry_delay_ms: 0.into(),
            default_preset: Mutex::default(),
            apply_us: Arc::default(),
            proposals_waiting: Arc::default(),
            refused: OnceLock::new(),
            skipped: queen_raft::skipped(&*disk, &options.dir)?,
            damage,
            lifecycle,
            views: Arc::new(views),
            readiness: options.readiness,
            moved: Moved::default(),
            round: RoundTimer::default(),
            arrivals,
            ephemeral,
            tallies: Arc::default(),
            backups: Arc::new(backups),
            erasures: Arc::default(),
            disk_gate: Arc::new(disk_gate),
            memory: Memory::new(storage.memory_limit_bytes),
            encryption,
            id_bytes: queen_reclaim::IdBytes::default(),
            filter_bytes: 0.into(),
            hash_window_min_s: options.cycle.hash_window_min_s,
            store_bytes: Arc::new(store_bytes.into()),
            slow,
        });
        if options.store_scrub.at_start {
            checkpoint::scrub_whole(&checkpoint_handles(&shared), &mut **store.lock())?;
        }
        let last_time = shared.state.read().last_time();
        shared.clock.begin_after(last_time);
        let ids = ids.unwrap_or_else(|| Arc::new(ClockIds::new(shared.clock.clone(), last_time)));
        let budgets = shared.memory.budgets();
        shared.reader.unpacked().resize(budgets.unpacked);
        let filter = DuplicateFilter::with_table_limit(budgets.filter_table);
        let (least_s, now) = (options.cycle.hash_window_min_s, shared.clock.now());
        let filter =
            recover::fill_filter(filter, (&shared.state.read(), &opened.qlog), least_s, now)?;
        let unverified =
            verify::sealed_files(&opened.qlog, storage.verify_bytes, &options.damage_accepted)?;
        let cycle = Cycle::new(&shared.state.read(), filter, options.cycle);
        let mut cycle = cycle.with_tallies(shared.tallies.clone());
        let is_forced = options.cluster.as_ref().is_some_and(|cluster| cluster.force_recover);
        let restored = restored::Mark::find(&disk, &options.dir, is_forced).map_err(|error| {
            let path = options.dir.join(restored::NAME);
            StartError::Directory(format!("{}: {error}", path.display()))
        })?;
        if restored.is_some() {
            cycle.skip_key_versions();
            cycle.accept_skips_after(opened.cut.last);
            shared.lifecycle.is_restoring.store(true, std::sync::atomic::Ordering::Release);
        }
        if restored.as_ref().is_some_and(|mark| mark.is_copy) {
            cycle.suspend_overdue_expiry(now, storage.dlq_max_age_s);
        }
        let (lookups, questions) = unbounded();
        let (filter_reads, filter_questions) = unbounded();
        let (checkpoint_due, due) = bounded(1);
        let (stop_background, background_stopped) = bounded::<()>(0);
        let replicator: Box<dyn Replicator> = match &options.cluster {
            None => {
                let (local, inbox) =
                    (LocalReplicator::new(opened.qlog.clone(), last), shared.inbox.clone());
                Box::new(local.with_log_thread(move || inbox.notify())?)
            }
            Some(cluster) => {
                let ends = Ends {
                    last: (opened.cut.last, opened.last_term),
                    durable: (opened.durable, term),
                    made: opened.made,
                };
                let now_ms = clock.wall_us() / 1000;
                Box::new(join(&shared, cluster, security, (disk.clone(), now_ms), ends)?)
            }
        };
        let mut machine =
            Machine::new(shared.state.clone(), shared.reader.clone(), cycle, replicator)
                .with_observer(shared.clone());
        if let Some(cluster) = shared.lifecycle.cluster.get() {
            cluster.set_log_retention(storage.log_retention(options.space));
            let inbox = shared.inbox.clone();
            // An inbox that is closed belongs to a node that has stopped.
            let wake = move || drop(inbox.send_now(Command::Progress));
            let standby = Standby::new(link.clone(), shared.state.clone(), wake);
            shared.lifecycle.standby.get_or_init(|| standby.clone()).start(cluster);
            machine = machine.with_mirror(Mirror::new(standby));
        }
        let core = Core {
            shared: shared.clone(),
            overlap: options.cluster.is_none().then(Overlap::default),
            machine,
            lookups,
            filter_reads,
            entropy: Box::new(|| rand::rng().next_u64()),
            checkpoint_due,
            checkpoint_bytes: options.durable_every_bytes,
            seen: Seen::default(),
            metrics: crate::metrics::CoreMetrics::new(recorder),
            clock_monitor: ClockMonitor::new(recorder),
            restored,
        };
        let mut jobs = Jobs {
            shared: &shared,
            options,
            storage,
            stopped: background_stopped,
            threads: Vec::new(),
        };
        jobs.start_checkpoints(store, due, stager)?;
        jobs.start_disk_upkeep(disk, clock)?;
        jobs.start_verification(unverified)?;
        jobs.start_expiry(recorder)?;
        jobs.start_lookups(&questions, &filter_questions)?;
        let others = jobs.threads;
        let core = Some(spawn("core", move || core.run())?);
        let api = Arc::new(Broker::new(shared.clone(), ids, options.broker));
        Ok(Self { shared, api, core, others, stop_background: Some(stop_background) })
    }

    /// What the edges call.
    pub fn api(&self) -> Arc<Broker> {
        self.api.clone()
    }

    /// The account of the node's volume, for [`ExtendedOptions::space_account`] of another node.
    pub fn space_account(&self) -> Account {
        self.shared.disk_gate.account.clone()
    }

    /// Returns a function that sets the memory pressure. The broker does not measure it itself.
    pub fn memory_pressure_hook(&self) -> impl Fn(queen_api::MemoryPressure) + Send + use<> {
        let shared = self.shared.clone();
        move |pressure| shared.memory.set_pressure(pressure)
    }

    /// Makes a waiting fetch that has read nothing return once another partition of its queue is written, but no sooner than
    /// `after_ms` from its start. 0, the default, turns this off.
    pub fn set_fetch_topic_wake(&self, after_ms: u64) {
        self.shared.arrivals.set_topic_wake(after_ms);
    }

    /// To be called by every serving thread when it runs out of ready work: hands the core what gathered.
    pub fn idle_hook(&self) -> Arc<dyn Fn() + Send + Sync> {
        let shared = self.shared.clone();
        Arc::new(move || shared.inbox.idle())
    }

    /// Returns a function that says whether the node needs a snapshot from its leader.
    pub fn snapshot_need_hook(&self) -> impl Fn() -> SnapshotNeed + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let need = || Some(shared.upgrade()?.lifecycle.cluster.get()?.snapshot_need());
            need().unwrap_or(SnapshotNeed::None)
        }
    }

    /// Why the node stopped serving, once it has.
    pub fn failed(&self) -> Option<String> {
        self.shared.lifecycle.failed.lock().clone()
    }

    /// Completes with the reason when the process must end at once. Never before, and not when the node stops.
    pub fn must_end(&self) -> impl Future<Output = End> + Send + use<> {
        let mut end = self.shared.lifecycle.end.subscribe();
        async move {
            let reason = match end.wait_for(Option::is_some).await {
                Ok(reason) => reason.clone(),
                Err(_) => None,
            };
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        }
    }

    /// Hands leadership over, then answers parked pops and waiting reads with what there is, now and from now on; everything
    /// else goes on.
    pub fn begin_stop(&self) {
        if let Some(cluster) = self.shared.lifecycle.cluster.get() {
            cluster.hand_over();
        }
        self.shared.arrivals.stop();
        self.shared.ephemeral.stop();
        // A node that failed has nobody parked any more.
        drop(self.shared.inbox.send_now(Command::Stop));
    }

    /// Answers what is under way, writes a last checkpoint and ends the threads. Blocks.
    ///
    /// # Errors
    /// Why the node had failed before, or failed doing so.
    pub fn stop(mut self) -> Result<(), String> {
        self.refuse();
        self.join()
    }

    /// Takes nothing new.
    fn refuse(&self) {
        self.shared.inbox.refuse("the node is stopping");
        if let Some(cluster) = self.shared.lifecycle.cluster.get() {
            cluster.begin_stop();
        }
        self.shared.arrivals.stop();
        self.shared.ephemeral.close();
    }

    fn join(&mut self) -> Result<(), String> {
        let mut panicked = false;
        if let Some(core) = self.core.take() {
            // The core drops the senders that the checkpoint and the lookups wait on.
            panicked |= core.join().is_err();
        }
        if let Some(cluster) = self.shared.lifecycle.cluster.get() {
            cluster.stop();
        }
        drop(self.stop_background.take());
        for thread in self.others.drain(..) {
            panicked |= thread.join().is_err();
        }
        ended(self.failed(), self.shared.lifecycle.end.borrow().as_ref(), panicked)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.core.is_some() {
            self.refuse();
            drop(self.join());
        }
    }
}

/// Where logs and store end.
struct Ends {
    last: (EntryIndex, u64),
    durable: (EntryIndex, u64),
    /// Partitions made in between.
    made: Vec<(PartitionId, QueueId, EntryIndex)>,
}

/// Makes the node a member of its cluster.
fn join(
    shared: &Arc<Shared>,
    options: &ClusterOptions,
    security: &SecurityOptions,
    (disk, now_ms): (Arc<dyn Disk>, i64),
    ends: Ends,
) -> Result<impl Replicator + use<>, ClusterError> {
    let Ends { last, durable, made } = ends;
    // The cluster's handle is a part of what it wakes and stops: neither keeps the other.
    let (waker, failing) = (Arc::downgrade(shared), Arc::downgrade(shared));
    let restarting = Arc::downgrade(shared);
    let parts = ClusterParts {
        disk,
        qlog: shared.reader.qlog().clone(),
        last,
        durable,
        made,
        owners: Box::new(StateOwners(shared.state.clone())),
        wake: Arc::new(move || {
            if let Some(shared) = waker.upgrade() {
                // A node that takes nothing more has ended, or will look by itself.
                drop(shared.inbox.send_now(Command::Progress));
            }
        }),
        failed: Arc::new(move |reason| {
            if let Some(shared) = failing.upgrade() {
                tracing::error!("raft log writer poisoned: {reason}");
                shared.lifecycle.fail(&reason);
            }
        }),
        restart: Arc::new(move |reason| {
            if let Some(shared) = restarting.upgrade() {
                tracing::info!("{reason}");
                shared.lifecycle.restart(&reason);
            }
        }),
        draw: Arc::new(rand::random),
        now_ms,
        snapshots: Arc::new(Snapshots(Arc::downgrade(&shared.backups))),
        errands: Arc::new(relay::Planner(Arc::downgrade(shared))),
    };
    let (cluster, replicator) = queen_raft::start_with(options, security, parts)?;
    let _is_first = shared.lifecycle.cluster.set(cluster);
    Ok(replicator)
}

/// How a node has ended that was asked to.
fn ended(failed: Option<String>, end: Option<&End>, panicked: bool) -> Result<(), String> {
    match (failed, end) {
        // What was staged while it stopped waits for its next start.
        (Some(reason), Some(End::Restart(restart))) if *restart == reason && !panicked => Ok(()),
        (Some(reason), _) => Err(reason),
        _ if panicked => Err("a thread of the node panicked".to_owned()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_is_staged_while_a_node_stops_is_no_failure() {
        let reason = || Some("staged".to_owned());
        let restart = End::Restart("staged".to_owned());
        assert_eq!(ended(reason(), Some(&restart), false), Ok(()));
        assert_eq!(ended(None, None, false), Ok(()));
        assert!(ended(reason(), Some(&restart), true).is_err());
        assert!(ended(Some("the disk is gone".to_owned()), Some(&restart), false).is_err());
        assert!(ended(reason(), None, false).is_err());
        assert!(ended(None, None, true).is_err());
    }
}
