//! One life of a node: the product's own `SteppedNode`, as tasks of one thread.
//!
//! ```text
//! clients -> Broker -> service -> inbox -> core task: one round after the other
//!                                          a task for each background job
//!                                          tasks of the cluster: library, network, log writer, purge
//! ```

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use queen_broker::api::prelude::*;
use queen_broker::standby::{ClusterRole, Standby};
use queen_broker::stepped::{SteppedCore, SteppedJob, SteppedNode};
use queen_broker::{Broker, NodeParts};
use queen_io::{Clock, Disk};
use queen_qlog::Qlog;
use queen_raft::{Cluster, ClusterOptions, Member, Tasks, WINDOW_ENTRIES_MAX, load_staged};
use queen_record::ids::{EntryIndex, Uuid};
use queen_sim_env::clock::NodeClock;
use queen_sim_env::disk_speed::DiskSpeed;
use queen_sim_env::lmdb::SimLmdb;
use queen_sim_env::net::{Life, Net, address_of};
use queen_sim_env::power::{Power, PoweredDisk};
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;
use queen_state::State;
use queen_store::{Checkpoint, DiskStore};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::alone::{Recorder, Recording};
use super::linked::Linking;
use super::sizes::DEAD_LETTERS_MAX;
pub(crate) use super::sizes::Sizes;
use crate::node::DATA;
use crate::rng::Rng;

pub(crate) const FULL_ROUNDS: &str = "rounds with a closed disk gate";
/// The steps after a change of role in which the engine's invariants are checked. A new leader
/// fills its ready lists and schedulers only when pops arrive.
const CHECKED_STEPS: u32 = 200;

/// What a life of a node is begun with.
pub(crate) struct Birth {
    /// Its number.
    pub node: u64,
    /// How many lives it had.
    pub life: u64,
    /// The voters of a new cluster.
    pub peers: Vec<u64>,
    /// Whether it waits to be added.
    pub join: bool,
    /// Its disk.
    pub disk: PoweredDisk,
    /// The disk's power.
    pub power: Arc<Power>,
    /// Its clocks.
    pub clock: Arc<NodeClock>,
    /// Where its chance begins.
    pub seed: u64,
    /// Sizes.
    pub sizes: Sizes,
    /// How much longer its disk takes.
    pub speed: Arc<DiskSpeed>,
    /// What its build reads.
    pub catalogue: u32,
    /// Its link to another cluster.
    pub link: Linking,
    /// Notes its entries for the crash enumeration.
    pub recording: Option<Arc<Recording>>,
}

/// What all nodes report to.
#[derive(Clone)]
pub(crate) struct Watchers {
    /// What happens.
    pub trace: Trace,
    /// What must hold.
    pub judge: Judge,
    /// How they reach each other.
    pub net: Net,
}

/// A node that runs.
pub(crate) struct LiveNode {
    /// Its number.
    pub node: u64,
    /// Its tasks.
    pub tasks: Tasks,
    /// Its power.
    pub power: Arc<Power>,
    /// What clients call.
    pub api: Arc<Broker>,
    /// Its state.
    pub state: Arc<RwLock<State>>,
    /// Its logs.
    pub qlog: Qlog,
    /// Why it stopped, once it has.
    pub stopped: Arc<Stopped>,
    member: Option<(Arc<Cluster>, Arc<Standby>)>,
    draw: Arc<dyn Fn() -> u64 + Send + Sync>,
    leads: Arc<AtomicU64>,
}

/// Why a node stopped by itself.
#[derive(Default)]
pub(crate) struct Stopped {
    reason: Mutex<Option<String>>,
    /// Whether it wants to be started again, to load a snapshot.
    pub for_restart: AtomicBool,
    /// Told once.
    pub told: Notify,
}

impl Stopped {
    /// Notes the first reason.
    pub(crate) fn tell(&self, reason: String) {
        self.reason.lock().get_or_insert(reason);
        self.told.notify_one();
    }

    /// The reason.
    pub(crate) fn reason(&self) -> Option<String> {
        self.reason.lock().clone()
    }
}

impl LiveNode {
    fn member(&self) -> &(Arc<Cluster>, Arc<Standby>) {
        self.member.as_ref().unwrap_or_else(|| unreachable!("only members are asked for this"))
    }

    /// Its place in the cluster.
    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.member().0
    }

    /// Its end of the link.
    pub(crate) fn standby(&self) -> &Arc<Standby> {
        &self.member().1
    }

    /// Whether it leads a cluster that accepts writes.
    pub(crate) fn plans(&self) -> bool {
        self.leads() && self.member.as_ref().is_none_or(|(_, standby)| !standby.refuses_writes())
    }

    /// Whether its cluster accepts writes, as far as it has applied the log.
    pub(crate) fn is_primary(&self) -> bool {
        matches!(self.api.link_status().role, ClusterRole::Primary | ClusterRole::Promoted)
    }

    /// Changes with the term and with the cluster's role. A switchover is a change of leader, even if the term stays.
    pub(crate) fn tenure(&self) -> u64 {
        let since = self.state.read().link().map_or(0, |link| link.since.0.unsigned_abs());
        self.member.as_ref().map_or(self.leads_since(), |(cluster, _)| cluster.view().term) + since
    }

    /// An ID for a request that is not repeated.
    pub(crate) fn new_request_id(&self) -> Uuid {
        Uuid((u128::from((self.draw)()) << 64 | u128::from((self.draw)())).to_le_bytes())
    }

    /// Whether it leads.
    pub(crate) fn leads(&self) -> bool {
        self.leads_since() > 0
    }

    /// The first index that it could plan since it last began to lead, also again in the same term; 0 if it does not lead.
    pub(crate) fn leads_since(&self) -> u64 {
        self.leads.load(Ordering::SeqCst)
    }

    /// The last applied entry.
    pub(crate) fn applied(&self) -> EntryIndex {
        self.state.read().applied()
    }

    /// Whether it serves.
    pub(crate) fn is_well(&self) -> bool {
        self.stopped.reason().is_none() && !self.power.is_off()
    }
}

/// Where a node is reached.
pub(crate) fn member_of(node: u64) -> Member {
    Member::at(address_of(node).to_string(), format!("node {node}"))
}

fn options(birth: &Birth) -> ClusterOptions {
    ClusterOptions {
        dir: DATA.into(),
        node: birth.node,
        peers: birth.peers.iter().map(|node| (*node, member_of(*node))).collect(),
        listen: Some(address_of(birth.node)),
        token: "the token".to_owned(),
        join: birth.join,
        force_recover: false,
        heartbeat: birth.sizes.election / 10,
        election: birth.sizes.election,
        cache_bytes_max: birth.sizes.cache_bytes,
        promote_lag_max: 100,
        log_keep: birth.sizes.log_keep,
        purge_hold: birth.sizes.purge_hold,
        catalogue: birth.catalogue,
    }
}

/// Limits of the raft log for one start of a node. One start in eight behaves as if its disk were over the hold limit.
fn log_retention(birth: &Birth) -> queen_raft::LogRetention {
    let mut rng = Rng::new(birth.seed ^ 0x4E7A);
    let mut limits = queen_raft::LogRetention::UNLIMITED;
    limits.keep_bytes = birth.sizes.segment_bytes * rng.below(8);
    if rng.below(8) == 0 {
        limits.hold_percent = 0;
    }
    limits
}

/// Numbers that no other node draws.
fn draw(seed: u64) -> Arc<dyn Fn() -> u64 + Send + Sync> {
    let rng = Mutex::new(Rng::new(seed ^ 0xD15C));
    Arc::new(move || rng.lock().draw())
}

/// How long each order to a node's writer takes.
fn pace(birth: &Birth) -> Arc<dyn Fn() -> Duration + Send + Sync> {
    let (speed, usual_ms) = (birth.speed.clone(), birth.sizes.disk_ms);
    let rng = Mutex::new(Rng::new(birth.seed ^ 0x5EED));
    Arc::new(move || Duration::from_millis(rng.lock().below(usual_ms + 1)) + speed.delay())
}

fn open_store(birth: &Birth, disk: &Arc<dyn Disk>) -> Result<Box<dyn Checkpoint>, String> {
    if birth.sizes.is_alone {
        let store = SimLmdb::open(disk.clone(), Arc::default());
        return Ok(Box::new(store.map_err(|error| error.to_string())?));
    }
    let store = DiskStore::open(disk.clone(), &Path::new(DATA).join("store"));
    Ok(Box::new(store.map_err(|error| error.to_string())?))
}

/// Starts a node, from within a task of its group.
///
/// # Errors
/// Why it refuses.
pub(crate) async fn start(
    birth: Birth,
    tasks: Tasks,
    life: Life,
    watchers: Watchers,
) -> Result<LiveNode, String> {
    let node = birth.node;
    let disk: Arc<dyn Disk> = Arc::new(birth.disk.clone());
    let network = Arc::new(watchers.net.of(node, life.clone()));
    let mut options = birth.sizes.node_options((!birth.sizes.is_alone).then(|| options(&birth)));
    options.link = birth.link.prepare(network.clone(), &disk, node).await?;
    // Uneven runs count their dead letters, and need them to fill the volumes.
    options.storage.dlq_max_rows = if birth.sizes.is_uneven { 0 } else { DEAD_LETTERS_MAX };
    // It takes a hundredth of the volume, which is much more than the data of other runs.
    options.storage.has_ballast = birth.sizes.filling_bytes > 0;
    // The scrub verifies the rest.
    options.storage.verify_bytes = birth.sizes.segment_bytes;
    let loaded = load_staged(&disk, Path::new(DATA), node).map_err(|error| error.to_string())?;
    if let Some(index) = loaded {
        watchers.trace.note(format_args!("node {node} loads a snapshot of entry {index}"));
        watchers.judge.count("snapshot loaded");
    }
    let store = open_store(&birth, &disk)?;
    let parts = NodeParts { disk, clock: birth.clock.clone(), store, ids: None };
    let started = SteppedNode::start(&options, parts, draw(birth.seed), network, pace(&birth));
    let SteppedNode { api, mut core, jobs, member, .. } =
        started.await.map_err(|error| error.to_string())?;
    core.set_fill_step(birth.sizes.loses_pops.then_some(2));
    let state = core.machine().state().clone();
    let qlog = core.machine().reader().qlog().clone();
    let applied = state.read().applied();
    watchers.trace.note(format_args!("node {node} opens at entry {applied}"));
    if let Some((cluster, _)) = member.as_ref().filter(|_| !birth.sizes.is_uneven) {
        cluster.set_log_retention(log_retention(&birth));
    }
    if let Some(history) = &birth.link.history {
        core = core.with_observer(history.observer(node, &state.read()));
    } else if let Some(recording) = &birth.recording {
        core = core.with_observer(Arc::new(Recorder(recording.clone(), qlog.clone())));
    }
    let live = LiveNode {
        node,
        tasks,
        power: birth.power.clone(),
        api,
        state,
        qlog,
        stopped: Arc::default(),
        // A single node has no term, so its lives tell its tenures apart.
        leads: Arc::new(if member.is_none() { birth.life.into() } else { 0.into() }),
        member,
        draw: draw(!birth.seed),
    };
    let core = Driver {
        node,
        core,
        clock: birth.clock,
        leads: live.leads.clone(),
        stopped: live.stopped.clone(),
        watchers,
        applied,
        in_flight: 0,
        power: birth.power,
    };
    live.tasks.spawn(core.run());
    for job in jobs {
        live.tasks.spawn(run_job(job, birth.speed.clone()));
    }
    Ok(live)
}

/// Lets a step wake its task.
#[derive(Default)]
struct Alarm(Notify);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

async fn run_job(mut job: SteppedJob, speed: Arc<DiskSpeed>) {
    let alarm = Arc::<Alarm>::default();
    let waker = Waker::from(alarm.clone());
    let mut next = Some(job.first_wait());
    while let Some(wait) = next {
        if wait.is_zero() {
            // Every step takes time, so entries are applied between the steps of a checkpoint.
            sleep(Duration::from_millis(1)).await;
        } else {
            let _timed_out = timeout(wait, alarm.0.notified()).await;
        }
        if job.name() == "checkpoint" {
            speed.working().await;
        }
        next = job.step(&waker);
    }
}

/// Runs the core of a node, as a task.
struct Driver {
    node: u64,
    core: SteppedCore,
    clock: Arc<NodeClock>,
    leads: Arc<AtomicU64>,
    stopped: Arc<Stopped>,
    watchers: Watchers,
    applied: EntryIndex,
    in_flight: usize,
    power: Arc<Power>,
}

impl Driver {
    /// Runs until the node stops by itself.
    async fn run(mut self) {
        let alarm = Arc::<Alarm>::default();
        let waker = Waker::from(alarm.clone());
        let mut checks_left = 0;
        let reason = loop {
            let step = match self.core.step(&waker) {
                Ok(step) => step,
                Err(reason) => break reason,
            };
            self.note_applied();
            self.check_window(step.role_changed);
            if step.role_changed {
                self.note_role();
                checks_left = CHECKED_STEPS;
            }
            if checks_left > 0 {
                checks_left -= 1;
                if let Err(fault) = self.core.machine().check() {
                    self.watchers.judge.violated(format!("node {}: {fault}", self.node));
                }
            }
            if step.was_full && self.core.machine().is_planning() {
                self.watchers.judge.count(FULL_ROUNDS);
            }
            // The task may run once more after a power cut, when every read fails.
            if let Some(damage) = self.core.damage().filter(|_| !self.power.is_off()) {
                self.watchers.judge.violated(format!("node {}: damage met: {damage}", self.node));
            }
            if !step.wait.is_zero() {
                let _timed_out = timeout(step.wait, alarm.0.notified()).await;
            }
        };
        self.stopped.for_restart.store(self.core.wants_restart(), Ordering::SeqCst);
        self.stopped.tell(reason);
    }

    /// Checks P4 of the replicator, and counts the cases that P1 and P3 are about.
    fn check_window(&mut self, role_changed: bool) {
        let (judge, machine) = (&self.watchers.judge, self.core.machine());
        let in_flight = machine.in_flight();
        let before = std::mem::replace(&mut self.in_flight, in_flight);
        if machine.is_leading() && !machine.is_planning() {
            // A standby has its own window, and keeps the times of its source.
            return;
        }
        if in_flight > WINDOW_ENTRIES_MAX {
            judge.violated(format!("J17 node {} has {in_flight} entries in flight", self.node));
        }
        if in_flight > before {
            let state = machine.state().read();
            let entry_time = machine.cycle().last_time(&state);
            // The cycle does not know the time of a demotion.
            if entry_time > state.last_time() {
                judge.entry_stamped(self.node, self.clock.wall_us() - entry_time.0);
            }
        }
        if in_flight > before.max(1) {
            judge.count("planned on entries in flight");
        }
        if role_changed && before > 1 {
            judge.count("window abandoned");
        }
    }

    fn note_role(&self) {
        let leads = self.core.machine().is_leading();
        self.leads.store(if leads { self.applied.next().0 } else { 0 }, Ordering::SeqCst);
        let word = if leads { "leads" } else { "follows" };
        self.watchers.trace.note(format_args!("node {} {word} at {}", self.node, self.applied));
        if leads {
            self.watchers.judge.count("lead taken");
        }
    }

    fn note_applied(&mut self) {
        let state = self.core.machine().state().read();
        let applied = state.applied();
        if applied != self.applied {
            self.watchers.judge.applied(self.node, self.applied, applied, || state.digest());
            self.applied = applied;
        }
    }
}
