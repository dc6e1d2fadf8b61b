//! The real machine and views on one thread, in virtual time. A round runs only when the machine asks for one.

use std::any::Any;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metrics::Counter;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use queen_broker::api::{CallError, NewMessage, Pushes};
use queen_broker::cipher::{EncryptionKey, Vault, VaultCounters};
use queen_broker::cleanup::{Cleaner, Source, Task, key_of};
use queen_broker::cycle::KvCommand;
use queen_broker::cycle::{Command, Cycle, CycleLimits, EventBuffer, Reply};
use queen_broker::lookup::Reader;
use queen_broker::machine::Machine;
use queen_broker::prepare::{ClockIds, Prepared, prepare};
use queen_broker::recover::{self, Kind};
use queen_broker::retention::{Scanner, ScannerOptions};
use queen_broker::{LeaderClock, PageLimits};
use queen_io::{Disk, ManualClock, SimDisk};
use queen_ops::kv::KvOp;
use queen_planner::consume::{DeliveryEvent, DiskRoom};
use queen_qlog::{Damage, Fault};
use queen_raft::{LocalReplicator, Proposal, Replicator, Step};
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId, Tenant};
use queen_sim_node::node::{Cutting, DATA, new_disk};
use queen_sim_node::rng::Rng;
use queen_state::internal::{InternalTable, SuspensionTable};
use queen_state::{Keyspace, State};
use queen_store::{Checkpoint, DiskStore};
use queen_views::{Storage, Views};
use tokio::sync::oneshot::{Receiver, channel};

use super::check;

/// The rounds of one step. Each takes a microsecond, and steps are a millisecond apart.
const ROUNDS_MAX: i64 = 400;

pub(super) const NO_RESPONSE: &str = "no response";

pub(super) type Pending<T> = Receiver<Result<T, CallError>>;

/// What a script tells the replicator.
#[derive(Default)]
struct Orders {
    /// Changes of role, and commits that were held, to be reported in the next round.
    steps: Vec<Step>,
    holds_commits: bool,
}

/// A single node's replicator that can change its role, and report its commits late.
struct Elected(LocalReplicator, Arc<Mutex<Orders>>);

impl Replicator for Elected {
    fn leads_at_start(&self) -> bool {
        true
    }

    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault> {
        self.0.propose(proposal)
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault> {
        let mut orders = self.1.lock();
        self.0.wait(if orders.holds_commits { &mut orders.steps } else { steps }, limit)
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        let mut orders = self.1.lock();
        if !orders.holds_commits {
            steps.append(&mut orders.steps);
        }
        self.0.begin_round(steps)
    }

    fn end_round(&mut self) {
        self.0.end_round();
    }

    fn applied(&mut self, index: EntryIndex) {
        self.0.applied(index);
    }
}

struct Letters(Arc<Mutex<DiskStore>>);

impl Storage for Letters {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        let rows = self.0.lock().read_rows(Keyspace::DeadLetters, keys);
        rows.map_err(|error| CallError::Internal(error.to_string()))
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        CallError::Internal(damage.text)
    }
}

pub(super) struct Node {
    pub(super) views: Arc<Views>,
    events: Arc<EventBuffer>,
    /// Since the node started.
    pub(super) taken_events: Vec<DeliveryEvent>,
    disk: SimDisk,
    store: Arc<Mutex<DiskStore>>,
    machine: Machine,
    orders: Arc<Mutex<Orders>>,
    clock: Arc<ManualClock>,
    ids: ClockIds,
    rng: Rng,
    inputs: Vec<Command>,
    /// While rounds are manual: the receivers of responses, so that no caller seems to have left.
    unanswered: Option<Vec<Box<dyn Any>>>,
    now: i64,
    /// The time of the current step.
    began: i64,
    /// The partitions of limited groups that one plan handles.
    pub(super) fill_step: Option<usize>,
    /// The check after each round visits every span, which is too slow for large loads.
    pub(super) checks_engine: bool,
}

fn limits() -> CycleLimits {
    CycleLimits { cleanup_s: None, idle_unload_s: 3, ..CycleLimits::default() }
}

impl Node {
    pub(super) fn new(has_key: bool, now: i64) -> Self {
        let mut node = Self::open(new_disk(), has_key, now, false);
        // The first entry sets the cluster version.
        node.send(Command::Progress);
        node.settle().unwrap();
        node
    }

    fn open(disk: SimDisk, has_key: bool, now: i64, is_restored: bool) -> Self {
        let (shared, dir): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), Path::new(DATA));
        let mut store = DiskStore::open(shared.clone(), &dir.join("store")).unwrap();
        let qlog = queen_qlog::Options {
            segment_bytes: 4096,
            prealloc_kb: 0,
            precreate: false,
            fsync_threads: 0,
            ..queen_qlog::Options::new(dir.join("qlog"))
        };
        let how = recover::Recovery::new(Kind::Local);
        let opened = recover::open(&shared, dir, &qlog, &mut store, how).unwrap();
        let filter = recover::warm_filter(&opened.qlog, Micros(0)).unwrap();
        let events = Arc::<EventBuffer>::default();
        let mut cycle = Cycle::new(&opened.state, filter, limits()).with_events(events.clone());
        cycle.set_default_timeline(true);
        cycle.set_default_retention(2);
        if is_restored {
            cycle.skip_key_versions();
            cycle.suspend_overdue_expiry(Micros(now), 0);
        }
        let key = has_key.then(|| EncryptionKey::parse(&"5a".repeat(32)).unwrap());
        let (sealed, failed) = (Counter::noop(), Counter::noop());
        let vault =
            Vault::new(key.as_ref(), VaultCounters { sealed, opened: Counter::noop(), failed });
        let reader = Reader::new(opened.qlog.clone(), Arc::new(vault));
        // Windows then end inside their records.
        reader.unpacked().resize(6000);
        let (orders, last) = (Arc::<Mutex<_>>::default(), opened.state.last_time());
        let local = LocalReplicator::new(opened.qlog, opened.state.applied());
        let (state, clock) = (Arc::new(RwLock::new(opened.state)), Arc::new(ManualClock::new(now)));
        let time = Arc::new(LeaderClock::new(clock.clone()));
        let store = Arc::new(Mutex::new(store));
        let (storage, pages) = (Box::new(Letters(store.clone())), PageLimits::default());
        Self {
            views: Arc::new(Views::new(
                state.clone(),
                reader.clone(),
                time.clone(),
                storage,
                pages,
            )),
            machine: Machine::new(state, reader, cycle, Box::new(Elected(local, orders.clone()))),
            ids: ClockIds::with_tails(time, last, || 0),
            rng: Rng::new(now.cast_unsigned()),
            inputs: Vec::new(),
            unanswered: None,
            began: now,
            fill_step: None,
            checks_engine: true,
            events,
            taken_events: Vec::new(),
            disk,
            store,
            orders,
            clock,
            now,
        }
    }

    pub(super) fn restart(&mut self, checkpoints: bool, is_restored: bool) -> Result<(), String> {
        let (state, qlog) = (self.machine.state(), self.machine.reader().qlog());
        if checkpoints {
            let cutting = Cutting::begin(&mut state.write(), qlog);
            cutting.write(&mut state.write(), &mut *self.store.lock(), qlog)?;
        }
        let (digest, has_key) = (self.state().digest(), self.has_key());
        let opened = Self::open(self.disk.clone(), has_key, self.now, is_restored);
        *self = Self { fill_step: self.fill_step, ..opened };
        check!(self.state().digest() == digest, "the state differs after a restart");
        self.send(Command::Progress);
        self.settle()
    }

    /// The cycle forgets all that is not in the state, as it does on the next leader.
    pub(super) fn change_leader(&mut self) -> Result<(), String> {
        self.orders.lock().steps.extend([Step::Follow, Step::Lead]);
        self.send(Command::Progress);
        self.settle()
    }

    /// While commits are held, the node goes on planning.
    pub(super) fn hold_commits(&mut self, holds: bool) {
        self.orders.lock().holds_commits = holds;
        self.send(Command::Progress);
    }

    pub(super) fn set_disk_full(&mut self, is_full: bool) {
        self.set_disk_room(DiskRoom::new(is_full));
    }

    pub(super) fn set_disk_room(&mut self, room: DiskRoom) {
        self.machine.set_disk_room(room);
    }

    pub(super) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.machine.state().read()
    }

    pub(super) fn take_events(&mut self) -> Vec<DeliveryEvent> {
        let (events, _) = self.events.take(usize::MAX);
        self.taken_events.extend_from_slice(&events);
        events
    }

    pub(super) fn has_key(&self) -> bool {
        self.machine.reader().vault().has_key()
    }

    pub(super) fn now(&self) -> Micros {
        Micros(self.now)
    }

    pub(super) fn begin_step(&mut self, now: i64) {
        self.began = now;
        self.move_clock(now - self.now);
    }

    fn move_clock(&mut self, micros: i64) {
        self.now += micros;
        self.clock.advance_us(micros);
    }

    pub(super) fn send(&mut self, command: Command) {
        self.inputs.push(command);
    }

    pub(super) fn settle(&mut self) -> Result<(), String> {
        let is_due = |node: &Self| node.machine.next_due().is_some_and(|due| due.0 <= node.now);
        while self.unanswered.is_none()
            && (!self.inputs.is_empty() || self.machine.has_work() || is_due(self))
        {
            self.round()?;
        }
        Ok(())
    }

    /// From now on only [`Node::round`] runs a round, and `ask` fails with [`NO_RESPONSE`].
    pub(super) fn set_manual(&mut self) {
        self.unanswered = Some(Vec::new());
    }

    pub(super) fn end_manual(&mut self) -> Result<(), String> {
        let _callers = self.unanswered.take();
        self.settle()
    }

    pub(super) fn round(&mut self) -> Result<(), String> {
        check!(self.now - self.began < ROUNDS_MAX, "the node does not come to rest");
        self.machine.set_fill_step(self.fill_step);
        let (now, rng) = (Micros(self.now + 1), &mut self.rng);
        let round = self.machine.round(now, &mut || rng.draw(), &mut self.inputs);
        let round = round.map_err(|error| error.to_string())?;
        check!(round.damage.is_none(), "damage: {:?}", round.damage);
        if self.checks_engine {
            self.machine.check()?;
        }
        self.move_clock(2);
        for read in self.machine.take_filter_reads() {
            self.inputs.push(Command::FilterAnswer(self.machine.reader().read_filtered(read)));
        }
        for lookup in round.lookups {
            self.inputs.push(Command::Answer(self.machine.reader().look_up(lookup)));
        }
        Ok(())
    }

    pub(super) fn start<T>(
        &mut self,
        command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<Pending<T>, String> {
        let (reply, pending) = channel();
        self.send(command(reply));
        self.settle().map(|()| pending)
    }

    pub(super) fn try_ask<T: 'static>(
        &mut self,
        command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<Result<T, CallError>, String> {
        let mut pending = self.start(command)?;
        let response = pending.try_recv().map_err(|_| NO_RESPONSE.to_owned());
        if let Some(unanswered) = &mut self.unanswered {
            unanswered.push(Box::new(pending));
        }
        response
    }

    pub(super) fn ask<T: 'static>(
        &mut self,
        command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<T, String> {
        self.try_ask(command)?.map_err(|error| format!("refused: {error}"))
    }

    pub(super) fn prepare(&self, tenant: Tenant, items: &[NewMessage<'_>]) -> Prepared {
        let sealing = self.machine.reader().vault().sealing(self.machine.state());
        prepare(tenant, Pushes::Items(items), &self.ids, 0, sealing).unwrap()
    }

    /// When a message was appended, if it has this transactionId.
    pub(super) fn time_of(
        &self,
        (id, offset): (PartitionId, Offset),
        name: &str,
    ) -> Option<Micros> {
        let (reader, state) = (self.machine.reader(), self.state());
        let log = reader
            .qlog()
            .log_of(state.queue_by_number(state.partition(id)?.queue)?.route, Some(id));
        reader.find(log, id, tx_hash(name), offset..Offset(offset.0 + 1)).unwrap().first()?;
        Some(reader.qlog().place_of(log, id, offset).unwrap()?.created)
    }

    /// Visits every stored message of a partition.
    pub(super) fn read_frames(&self, id: PartitionId, mut take: impl FnMut(Offset, &Frame<'_>)) {
        let (reader, state) = (self.machine.reader(), self.state());
        let row = state.partition(id).unwrap();
        let log = reader.qlog().log_of(state.queue_by_number(row.queue).unwrap().route, Some(id));
        let offsets: Vec<_> = (row.log_start().0..row.next_offset().0).map(Offset).collect();
        let take_all = |offset, frame: &Frame<'_>| {
            take(offset, frame);
            true
        };
        reader.read_frames(log, id, &offsets, take_all).unwrap();
    }

    pub(super) fn source(&self) -> Source<'_> {
        Source::new(self.machine.state(), self.machine.reader().qlog())
    }

    /// One walk of retention.
    pub(super) fn retain(&mut self) -> Result<(), String> {
        let mut scanner = Scanner::new(ScannerOptions {
            interval_us: 0,
            partitions_per_s: 1_000_000_000,
            appends_max: 1000,
            terms: limits().retention_terms(),
        });
        let visits = scanner.walk(&self.state(), self.now(), usize::MAX);
        let look = |visit| scanner.look(self.machine.reader().qlog(), visit, self.now()).unwrap();
        let mut proposals: Vec<_> = visits.iter().filter_map(look).collect();
        for proposal in &mut proposals {
            self.source().correct(proposal).map_err(|error| error.to_string())?;
        }
        self.send(Command::Retention(proposals));
        self.settle()
    }

    /// Frees every byte that may go, so that a later read of a payload that went too early fails.
    pub(super) fn reclaim(&mut self) -> Result<(), String> {
        let (state, qlog) = (self.machine.state(), self.machine.reader().qlog());
        let options = queen_reclaim::Options {
            dead_pct_min: Some(0),
            seal_age_us: 0,
            ..queen_reclaim::Options::new(4096)
        };
        let view = Box::new(queen_reclaim::StateView::new(state.clone(), qlog.layout()));
        let mut reclaimer =
            queen_reclaim::Reclaimer::new(qlog.clone(), view, self.clock.clone(), options);
        // The passes seal, plan and carry out.
        for _ in 0..3 {
            let pass = reclaimer.pass(self.now()).map_err(|fault| fault.to_string())?;
            check!(pass.damage.is_none(), "reclaim met {:?}", pass.damage);
            while qlog.background().map_err(|fault| fault.to_string())? {}
            let cutting = Cutting::begin(&mut state.write(), qlog);
            cutting.write(&mut state.write(), &mut *self.store.lock(), qlog)?;
        }
        Ok(())
    }

    pub(super) fn resume_expiry(&mut self, tenant: Tenant) -> Result<(), String> {
        let delete = |queue: &queen_state::Queue| KvOp::from(SuspensionTable::delete(queue.number));
        let ops: Vec<_> =
            self.state().suspended_queues().filter(|it| it.tenant == tenant).map(delete).collect();
        self.ask(|reply| {
            Command::Kv(KvCommand {
                tenant: queen_model::INTERNAL_TENANT,
                ops,
                request: None,
                reply,
            })
        })
        .map(drop)
    }

    /// Compacts, until a size limit removes something.
    pub(super) fn clean(&mut self) -> Result<(), String> {
        let mut cleaner = Cleaner::new(Duration::ZERO, limits().retention_terms());
        for _ in 0..8 {
            let reader = self.machine.reader();
            let source = Source::new(self.machine.state(), reader.qlog());
            match cleaner.step(source, &|frame| key_of(reader.vault(), frame), self.now()).unwrap()
            {
                Some(Task::Compact(step)) => {
                    let result = self.ask(|reply| Command::Compact(step, reply))?;
                    cleaner.compacted(result, self.now());
                }
                Some(Task::Trim(trims)) => return self.ask(|reply| Command::Trim(trims, reply)),
                _ => {}
            }
        }
        Ok(())
    }
}
