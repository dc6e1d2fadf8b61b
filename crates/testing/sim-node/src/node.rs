//! A node on a simulated disk, on one thread: nothing happens unless the script says so.
//!
//! The parts are the product's own: the checkpoint on a plain file, the logs, the recovery, the cycle, the local
//! replicator. Time stands still between rounds, entropy and ids come from the seed, so one seed is one trace.

mod notes;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use queen_archive::Pack;
use queen_broker::backup;
use queen_broker::cipher::Vault;
use queen_broker::cleanup::{Cleaner, Task};
use queen_broker::cycle::{Command, Cycle, CycleLimits, Reply};
use queen_broker::lookup::Reader;
use queen_broker::machine::Machine;
use queen_broker::prepare::MintIds;
use queen_broker::recover::{self, Kind, Opened};
use queen_broker::retention::{Scanner, ScannerOptions};
use queen_broker::stepped::Cut;
use queen_io::{Disk, ManualClock, SimDisk};
use queen_model::Entry;
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::{DurablePoint, Qlog};
use queen_raft::{LocalReplicator, Replicator};
use queen_reclaim::{Pass, Reclaimer, StateView};
use queen_record::ids::{LogId, Micros, Uuid};
use queen_record::layout::Shards;
use queen_sim_env::lmdb::{self, SimLmdb, Taken};
use queen_state::State;
use queen_store::{Checkpoint, DiskStore, ImageStore};
use tokio::sync::oneshot::channel;

use crate::calls::ready;
use crate::history::History;
use crate::log_thread::{Lockstep, LogThread};
use crate::rng::Rng;
use notes::{Digests, Noting};

/// The data directory.
pub const DATA: &str = queen_sim_env::DATA;
/// When the first node starts, µs.
pub const EPOCH: i64 = queen_sim_env::EPOCH;
/// Walks after which retention must have come to rest.
pub(crate) const WALKS_MAX: usize = 64;
/// Time between two walks, µs: what was not done in one step is looked at again.
pub(crate) const AGAIN_US: i64 = 50_000;
/// Time between two rounds, µs.
pub(crate) const ROUND_US: i64 = 1_000;

/// How the logs of a node are laid out.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Bytes after which a file is sealed.
    pub segment_bytes: u64,
    /// Lanes of a new directory.
    pub lanes: u32,
    /// Shared logs of a new directory.
    pub shards: Shards,
    /// Zeros written ahead, KiB; 0 for none.
    pub prealloc_kb: u32,
    /// Whether the next file is made ahead.
    pub precreate: bool,
}

impl Setup {
    pub(crate) fn qlog(&self) -> queen_qlog::Options {
        queen_qlog::Options {
            segment_bytes: self.segment_bytes,
            lanes: self.lanes,
            shards: self.shards,
            prealloc_kb: self.prealloc_kb,
            prealloc_min_syncs: 2,
            precreate: self.precreate,
            fsync_threads: 0,
            ..queen_qlog::Options::new(Path::new(DATA).join("qlog"))
        }
    }
}

/// A new disk with an empty data directory.
pub fn new_disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.set_contents(&Path::new(DATA).join("x"), b"");
    disk.remove(&Path::new(DATA).join("x"));
    disk
}

/// A directory that was opened, before anything serves from it.
pub struct Bare {
    /// The checkpoint, unless the directory has an LMDB file.
    pub store: DiskStore,
    /// What recovery made of the logs.
    pub opened: Opened,
}

/// Opens the directory as a start of the node does.
///
/// # Errors
/// The refusal's text.
pub fn open(disk: &SimDisk, setup: &Setup) -> Result<Bare, String> {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let dir = Path::new(DATA);
    let mut store =
        DiskStore::open(shared.clone(), &dir.join("store")).map_err(|error| error.to_string())?;
    // A node loads an LMDB file with the same plain reads.
    let mut image = ImageStore::of_file(shared.clone(), &lmdb::path());
    let loaded: &mut dyn Checkpoint = if lmdb::is_on(disk) { &mut image } else { &mut store };
    let opened =
        recover::open(&shared, dir, &setup.qlog(), loaded, recover::Recovery::new(Kind::Local))
            .map_err(|error| error.to_string())?;
    Ok(Bare { store, opened })
}

/// Ids that ascend from the start of the node.
pub(crate) struct SimIds(AtomicU64);

impl SimIds {
    /// For a node that starts at this time.
    pub(crate) fn starting_at(now_us: i64) -> Self {
        Self(AtomicU64::new(u64::try_from(now_us / 1000).unwrap_or(0) << 12))
    }
}

impl MintIds for SimIds {
    fn mint(&self, count: usize) -> Vec<Uuid> {
        let first = self.0.fetch_add(count as u64, Ordering::Relaxed);
        let id = |tick: u64| Uuid::v7(tick >> 12, u16::try_from(tick & 0xfff).unwrap_or(0), tick);
        (first..first + count as u64).map(id).collect()
    }
}

/// Entries as they were proposed, and the number of disk calls before each.
#[derive(Default)]
pub struct Sent {
    /// Calls before the proposal.
    pub calls: Vec<u64>,
    /// The entry and the log of each of its effects.
    pub entries: Vec<(Entry, Vec<LogId>)>,
}

/// A reclaimer that looks at everything in each pass, and rewrites early.
pub fn reclaimer(qlog: &Qlog, state: &Arc<RwLock<State>>) -> Reclaimer {
    let options = queen_reclaim::Options {
        dead_pct_min: Some(5),
        seal_age_us: 20_000,
        look_again_us: 0,
        segment_bytes: 1 << 20,
    };
    let view = StateView::new(state.clone(), qlog.layout());
    Reclaimer::new(qlog.clone(), Box::new(view), Arc::new(ManualClock::new(EPOCH)), options)
}

/// Small enough that a script reaches every limit.
fn limits() -> CycleLimits {
    CycleLimits {
        sweep_rows_max: 3,
        hash_window_min_s: 0,
        cleanup_s: Some(60),
        proposals_max: 3,
        ..CycleLimits::default()
    }
}

/// The machine of a node that starts at `now_us` over an opened directory.
///
/// # Errors
/// The directory cannot be read.
pub(crate) fn machine(
    opened: Opened,
    limits: CycleLimits,
    now_us: i64,
    replicator: Box<dyn Replicator>,
) -> Result<Machine, String> {
    let Opened { state, qlog, .. } = opened;
    let filter = recover::fill_filter(
        DuplicateFilter::default(),
        (&state, &qlog),
        limits.hash_window_min_s,
        Micros(now_us),
    );
    let filter = filter.map_err(|error| error.to_string())?;
    let cycle = Cycle::new(&state, filter, limits);
    let reader = Reader::new(qlog, Arc::new(Vault::without_key()));
    Ok(Machine::new(Arc::new(RwLock::new(state)), reader, cycle, replicator))
}

/// One walk of retention over all partitions; the command, if it proposes something.
///
/// # Errors
/// A log cannot be read.
pub(crate) fn walk(
    scanner: &mut Scanner,
    machine: &Machine,
    now: Micros,
) -> Result<Option<Command>, String> {
    let visits = scanner.walk(&machine.state().read(), now, usize::MAX);
    let mut proposals = Vec::new();
    for visit in visits {
        let found = scanner.look(machine.reader().qlog(), &visit, now);
        proposals.extend(found.map_err(|error| error.to_string())?);
    }
    Ok((!proposals.is_empty()).then(|| Command::Retention(proposals)))
}

/// Where a node's time and chance begin.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// The clock, µs.
    pub now: i64,
    /// The seed of entropy.
    pub seed: u64,
}

/// A checkpoint between its cut and its write.
pub struct Cutting(Cut);

impl Cutting {
    /// Takes the cut.
    pub fn begin(state: &mut State, qlog: &Qlog) -> Self {
        Self(Cut::begin(state, qlog))
    }

    /// Encodes up to `max` more rows; what is left is encoded while it is written.
    pub fn pull(&mut self, state: &mut State, max: usize) {
        self.0.encode(state, max);
    }

    /// Writes the cut; returns the point that the store has now.
    ///
    /// # Errors
    /// The store's; the node must stop.
    pub fn write(
        self,
        state: &mut State,
        store: &mut dyn Checkpoint,
        qlog: &Qlog,
    ) -> Result<DurablePoint, String> {
        let shared = RwLock::new(std::mem::take(state));
        let written = self.0.write(&shared, store, qlog);
        *state = shared.into_inner();
        written.map(|(point, _)| point).map_err(|error| error.to_string())
    }
}

/// The node.
pub struct SimNode {
    /// Its disk.
    pub disk: SimDisk,
    /// What happened so far.
    pub history: History,
    machine: Machine,
    store: Box<dyn Checkpoint>,
    pub(crate) taken: Arc<Taken>,
    pub(crate) log_thread: Option<Arc<Mutex<LogThread>>>,
    digests: Arc<Digests>,
    cutting: Option<Cutting>,
    reclaimer: Reclaimer,
    sent: Arc<Mutex<Sent>>,
    now: i64,
    rng: Rng,
    ids: SimIds,
    inputs: Vec<Command>,
    tokens: u64,
}

impl SimNode {
    /// A node over an opened directory; `history` is what the directory holds.
    ///
    /// # Errors
    /// When the logs cannot be read.
    pub fn start(
        disk: &SimDisk,
        bare: Bare,
        start: Start,
        history: History,
    ) -> Result<Self, String> {
        Self::start_with(disk, (bare, false), start, history)
    }

    /// Starts a node, with or without a log thread.
    pub(crate) fn start_with(
        disk: &SimDisk,
        (bare, has_log_thread): (Bare, bool),
        start: Start,
        history: History,
    ) -> Result<Self, String> {
        let Bare { store, opened } = bare;
        let (sent, digests) = (Arc::new(Mutex::new(Sent::default())), Arc::new(Digests::default()));
        let taken = Arc::new(Taken::default());
        let store: Box<dyn Checkpoint> = if lmdb::is_on(disk) {
            Box::new(
                SimLmdb::open(Arc::new(disk.clone()), taken.clone())
                    .map_err(|error| error.to_string())?,
            )
        } else {
            Box::new(store)
        };
        let local = LocalReplicator::new(opened.qlog.clone(), opened.state.applied());
        let (log_thread, inner): (_, Box<dyn Replicator>) = if has_log_thread {
            let lockstep = Lockstep::start(local).map_err(|error| error.to_string())?;
            (Some(lockstep.thread.clone()), Box::new(lockstep))
        } else {
            (None, Box::new(local))
        };
        let replicator = Noting { inner, disk: disk.clone(), sent: sent.clone() };
        let machine = machine(opened, limits(), start.now, Box::new(replicator))?;
        let machine = machine.with_observer(digests.clone());
        let reclaimer = reclaimer(machine.reader().qlog(), machine.state());
        Ok(Self {
            disk: disk.clone(),
            history,
            machine,
            store,
            taken,
            log_thread,
            digests,
            cutting: None,
            reclaimer,
            sent,
            now: start.now,
            rng: Rng::new(start.seed),
            ids: SimIds::starting_at(start.now),
            inputs: Vec::new(),
            tokens: 0,
        })
    }

    /// Its message ids.
    pub fn ids(&self) -> &dyn MintIds {
        &self.ids
    }

    /// A number for the next pop.
    pub fn token(&mut self) -> u64 {
        self.tokens += 1;
        self.tokens
    }

    /// Hands it a command for the next round.
    pub fn send(&mut self, input: impl Into<Command>) {
        self.inputs.push(input.into());
    }

    /// Its clock.
    pub fn now(&self) -> i64 {
        self.now
    }

    /// Moves its clock.
    pub fn advance_us(&mut self, us: i64) {
        self.now += us;
    }

    /// The state, as of the last applied entry.
    pub fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.machine.state().read())
    }

    /// The last applied entry.
    pub fn applied(&self) -> u64 {
        self.with_state(|state| state.applied().0)
    }

    /// The logs.
    pub fn qlog(&self) -> &Qlog {
        self.machine.reader().qlog()
    }

    /// Takes the proposals noted so far.
    pub fn take_sent(&self) -> Sent {
        std::mem::take(&mut *self.sent.lock())
    }

    /// One round.
    ///
    /// # Errors
    /// Why the node stopped, or what it found damaged.
    pub fn round(&mut self) -> Result<(), String> {
        self.now += ROUND_US;
        let before = self.sent.lock().calls.len();
        let proposed = self.applied() + self.machine.in_flight() as u64;
        let rng = &mut self.rng;
        let round = self.machine.round(Micros(self.now), &mut || rng.draw(), &mut self.inputs);
        for (at, calls) in (1..).zip(self.sent.lock().calls.iter().skip(before)) {
            self.history.sent.push((*calls, proposed + at));
        }
        let round = round.map_err(|error| error.to_string())?;
        if let Some(damage) = round.damage {
            return Err(format!("damage met while serving: {damage}"));
        }
        self.history.digests.extend(self.digests.0.lock().drain(..));
        self.history.answered.push((self.disk.calls(), self.applied()));
        for lookup in round.lookups {
            let found = self.machine.reader().look_up(lookup);
            self.inputs.push(Command::Answer(found));
        }
        Ok(())
    }

    /// Rounds until nothing is under way.
    ///
    /// # Errors
    /// As [`SimNode::round`].
    pub fn settle(&mut self) -> Result<(), String> {
        while !self.inputs.is_empty() || self.machine.has_work() || self.machine.in_flight() > 0 {
            self.flush_log_thread();
            self.round()?;
        }
        Ok(())
    }

    /// Makes the entries in flight durable, without applying them.
    pub(crate) fn flush_log_thread(&self) {
        if let Some(thread) = &self.log_thread {
            thread.lock().flush();
        }
    }

    /// Sends a command, settles, and returns its answer.
    pub(crate) fn ask<T>(
        &mut self,
        command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<T, String> {
        let (reply, answer) = channel();
        self.send(command(reply));
        self.settle()?;
        ready(answer)
    }

    /// One step of background work; whether there was one.
    ///
    /// # Errors
    /// The logs' fault.
    pub fn background(&mut self) -> Result<bool, String> {
        self.qlog().background().map_err(|fault| fault.to_string())
    }

    /// One pass of reclaim, as its thread makes it.
    ///
    /// # Errors
    /// The logs' fault, or damage.
    pub fn reclaim(&mut self) -> Result<Pass, String> {
        let pass = self.reclaimer.pass(Micros(self.now)).map_err(|fault| fault.to_string())?;
        match &pass.damage {
            Some(damage) => Err(format!("damage met while reclaiming: {damage}")),
            None => Ok(pass),
        }
    }

    /// Walks over all partitions, and again, until nothing is proposed any more.
    ///
    /// # Errors
    /// As [`SimNode::round`]; and when something is proposed for ever.
    pub fn retain(&mut self) -> Result<(), String> {
        let options = ScannerOptions {
            interval_us: 0,
            partitions_per_s: 1_000_000_000,
            appends_max: 2,
            terms: limits().retention_terms(),
        };
        let mut scanner = Scanner::new(options);
        for _ in 0..WALKS_MAX {
            let Some(command) = walk(&mut scanner, &self.machine, Micros(self.now))? else {
                return Ok(());
            };
            self.send(command);
            self.settle()?;
            self.now += AGAIN_US;
        }
        Err("what retention proposes is never done with".to_owned())
    }

    /// Runs enough steps of compaction for a few passes.
    pub(crate) fn compact(&mut self, cleaner: &mut Cleaner) -> Result<(), String> {
        for _ in 0..WALKS_MAX {
            let source = (&**self.machine.state(), self.qlog());
            let task = crate::compaction::step(cleaner, source, Micros(self.now));
            if let Some(Task::Compact(step)) = task.map_err(|error| error.to_string())? {
                let result = self.ask(|reply| Command::Compact(step, reply))?;
                cleaner.compacted(result, Micros(self.now));
            }
        }
        Ok(())
    }

    /// Begins a checkpoint.
    pub fn begin_checkpoint(&mut self) {
        let mut state = self.machine.state().write();
        self.cutting = Some(Cutting::begin(&mut state, self.machine.reader().qlog()));
    }

    /// Encodes some of its rows.
    pub fn pull_rows(&mut self, max: usize) {
        if let Some(cutting) = &mut self.cutting {
            cutting.pull(&mut self.machine.state().write(), max);
        }
    }

    /// Writes it.
    ///
    /// # Errors
    /// The store's.
    pub fn write_checkpoint(&mut self) -> Result<(), String> {
        let Some(cutting) = self.cutting.take() else { return Ok(()) };
        let qlog = self.machine.reader().qlog();
        let point = cutting.write(&mut self.machine.state().write(), &mut *self.store, qlog)?;
        self.history.durable.push((self.disk.calls(), point.index.0));
        // A compaction empties the delta, so it is rare enough for merges to happen.
        let room = if self.history.durable.len() % 8 >= 6 { u64::MAX } else { 0 };
        // One transaction of a merge, so that the next checkpoint falls within it.
        self.store
            .merge()
            .and_then(|_| self.store.compact(room, false))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// A checkpoint with nothing between its cut and its write.
    pub(crate) fn checkpoint(&mut self) -> Result<(), String> {
        self.begin_checkpoint();
        self.write_checkpoint()
    }

    /// Writes a checkpoint and stages a backup of it, as the checkpoint thread does.
    ///
    /// # Errors
    /// The store's, or the staging's.
    pub fn stage_backup(&mut self) -> Result<Pack, String> {
        let qlog = self.machine.reader().qlog();
        let cutting = Cutting::begin(&mut self.machine.state().write(), qlog);
        let point = cutting.write(&mut self.machine.state().write(), &mut *self.store, qlog)?;
        self.history.durable.push((self.disk.calls(), point.index.0));
        let staged =
            backup::stage(&self.disk, Path::new(DATA), (qlog, &point), &mut *self.store, self.now);
        staged.map_err(|error| error.to_string())
    }

    /// Packs what is staged and removes the staging.
    ///
    /// # Errors
    /// A file is not what it was.
    pub fn pack_backup(&mut self, pack: &Pack) -> Result<Vec<u8>, String> {
        let mut archive = Vec::new();
        let mut take = |piece: Vec<u8>| {
            archive.extend(piece);
            Ok(())
        };
        pack.write(&self.disk, &mut (), &mut take).map_err(|error| error.to_string())?;
        backup::clear(&self.disk, Path::new(DATA)).map_err(|error| error.to_string())?;
        Ok(archive)
    }
}
