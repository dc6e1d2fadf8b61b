//! The node that ages: the product's own parts on real files, on one thread, by a clock that only moves when it is told.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use queen_broker::api::{
    Filter, FilterLimits, GroupDeclaration, PauseChange, PopRequest, PopTarget, QueueChange,
    Subscribe, WantedFilter,
};
use queen_broker::cycle::{Command, CycleLimits, DeleteQueueCommand, Reply};
use queen_broker::machine::Machine;
use queen_broker::prepare::Prepared;
use queen_broker::recover::{self, Kind};
use queen_broker::retention::{Scanner, ScannerOptions};
use queen_io::{Disk, ManualClock, RealDisk};
use queen_model::{ClockReading, OptionChanges, PauseScope};
use queen_planner_ingest::push::PushVerdict;
use queen_qlog::{Qlog, ReadLimit, Stats};
use queen_raft::LocalReplicator;
use queen_reclaim::{Reclaimer, StateView};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_record::layout::Shards;
use queen_state::State;
use queen_store::{Checkpoint, LmdbOptions, LmdbStore};
use tokio::sync::oneshot::channel;

use super::model::Model;
use super::traffic::Life;
use crate::calls::{self, ready};
use crate::history::Digest;
use crate::node::{AGAIN_US, Cutting, ROUND_US, SimIds, WALKS_MAX, machine, walk};
use crate::oracle::messages_of;
use crate::rng::Rng;

/// When the first node starts, µs.
pub(super) const EPOCH: i64 = crate::node::EPOCH;
/// Passes of reclaim in one step: what one plans, the next carries out, and what that uncovers goes with the one after.
const PASSES: usize = 4;
/// Partitions without messages are removed after three days.
const CLEANUP_S: i64 = 3 * 86_400;
const READ: ReadLimit = ReadLimit { messages: 10_000, bytes: 64 << 20 };

/// One message to push.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) queue: &'static str,
    pub(super) life: Life,
    pub(super) partition: String,
    pub(super) transaction_id: String,
    pub(super) payload: Vec<u8>,
}

/// The node.
pub(super) struct Aging {
    dir: PathBuf,
    machine: Machine,
    store: LmdbStore,
    reclaimer: Reclaimer,
    scanner: Scanner,
    clock: Arc<ManualClock>,
    now: i64,
    rng: Rng,
    ids: SimIds,
    inputs: Vec<Command>,
    tokens: u64,
    reclaimed: [u64; 4],
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn limits() -> CycleLimits {
    CycleLimits { cleanup_s: Some(CLEANUP_S), ..CycleLimits::default() }
}

impl Aging {
    /// Opens the directory as a start does.
    pub(super) fn open(
        dir: &Path,
        shards: Shards,
        segment_bytes: u64,
        now: i64,
    ) -> Result<Self, String> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let lmdb = LmdbOptions { map_bytes: 1 << 30, headroom_bytes: 64 << 20 };
        let mut store = LmdbStore::open(&dir.join("store"), lmdb).map_err(text)?;
        let qlog = queen_qlog::Options {
            segment_bytes,
            shards,
            prealloc_kb: 0,
            fsync_threads: 0,
            ..queen_qlog::Options::new(dir.join("qlog"))
        };
        let opened =
            recover::open(&disk, dir, &qlog, &mut store, recover::Recovery::new(Kind::Local))
                .map_err(text)?;
        let replicator = LocalReplicator::new(opened.qlog.clone(), opened.state.applied());
        let qlog = opened.qlog.clone();
        let machine = machine(opened, limits(), now, Box::new(replicator))?;
        let clock = Arc::new(ManualClock::new(now));
        let view = Box::new(StateView::new(machine.state().clone(), qlog.layout()));
        let options = queen_reclaim::Options::new(segment_bytes);
        let reclaimer = Reclaimer::new(qlog, view, clock.clone(), options);
        let scanner = Scanner::new(ScannerOptions {
            interval_us: 0,
            partitions_per_s: 1_000_000_000,
            appends_max: 1000,
            terms: limits().retention_terms(),
        });
        Ok(Self {
            dir: dir.to_owned(),
            machine,
            store,
            reclaimer,
            scanner,
            clock,
            now,
            rng: Rng::new(u64::try_from(now).unwrap_or(0)),
            ids: SimIds::starting_at(now),
            inputs: Vec::new(),
            tokens: 0,
            reclaimed: [0; 4],
        })
    }

    pub(super) fn now(&self) -> i64 {
        self.now
    }

    pub(super) fn pass_time(&mut self, us: i64) {
        self.now += us;
        self.clock.set_us(self.now);
    }

    fn qlog(&self) -> &Qlog {
        self.machine.reader().qlog()
    }

    fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.machine.state().read())
    }

    pub(super) fn digest(&self) -> Digest {
        self.with_state(State::digest)
    }

    pub(super) fn partitions(&self) -> u64 {
        self.with_state(|state| state.partitions().count() as u64)
    }

    pub(super) fn log_stats(&self) -> Stats {
        self.qlog().stats()
    }

    pub(super) fn filter_bytes(&self) -> u64 {
        self.machine.cycle().filter_bytes() as u64
    }

    pub(super) fn has_payload(
        &self,
        queue: &str,
        id: PartitionId,
        offset: u64,
    ) -> Result<bool, String> {
        let log = self.qlog().log_of(queue_id(Tenant::DEFAULT, queue), Some(id));
        let record = self.qlog().record_at(log, id, Offset(offset)).map_err(text)?;
        Ok(record.is_some_and(|record| queen_record::stripped::ids(&record.payload).is_none()))
    }

    pub(super) fn pause(
        &mut self,
        queue: &str,
        partition: &str,
        is_paused: bool,
    ) -> Result<(), String> {
        let scope = PauseScope::new(None, Some(partition.to_owned()));
        let change = PauseChange::new(Tenant::DEFAULT, queue.to_owned(), scope, is_paused);
        self.ask(|reply| Command::Pause(change, reply)).map(drop)
    }

    pub(super) fn reclaimed(&self) -> [u64; 4] {
        self.reclaimed
    }

    pub(super) fn store_bytes(&self) -> Result<u64, String> {
        let file = RealDisk.open(&self.dir.join("store/data.mdb"), queen_io::OpenMode::Read);
        file.and_then(|file| file.len()).map_err(text)
    }

    /// Rounds until nothing is under way.
    fn settle(&mut self) -> Result<(), String> {
        while !self.inputs.is_empty() || self.machine.has_work() {
            self.now += ROUND_US;
            let rng = &mut self.rng;
            let round = self
                .machine
                .round(Micros(self.now), &mut || rng.draw(), &mut self.inputs)
                .map_err(text)?;
            if let Some(damage) = round.damage {
                return Err(format!("damage met while serving: {damage}"));
            }
            for read in self.machine.take_filter_reads() {
                self.inputs.push(Command::FilterAnswer(self.machine.reader().read_filtered(read)));
            }
            for lookup in round.lookups {
                let found = self.machine.reader().look_up(lookup);
                self.inputs.push(Command::Answer(found));
            }
        }
        self.clock.set_us(self.now);
        Ok(())
    }

    fn ask<T>(&mut self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, String> {
        let (reply, answer) = channel();
        self.inputs.push(command(reply));
        self.settle()?;
        ready(answer)
    }

    pub(super) fn configure(&mut self, queue: &str, patch: OptionChanges) -> Result<(), String> {
        let request = QueueChange::new(Tenant::DEFAULT, queue.to_owned(), patch);
        self.ask(|reply| Command::ConfigureQueue(request, reply)).map(drop)
    }

    pub(super) fn delete_queue(&mut self, queue: &str) -> Result<(), String> {
        let name = (Tenant::DEFAULT, queue.to_owned());
        self.ask(|reply| Command::DeleteQueue(DeleteQueueCommand(name, reply))).map(drop)
    }

    /// Creates a filtered group.
    pub(super) fn declare(&mut self, queue: &str, group: &str, filter: &str) -> Result<(), String> {
        let filter = Filter::parse(filter, FilterLimits::NONE).map_err(text)?;
        let mut request =
            GroupDeclaration::new(Tenant::DEFAULT, queue.into(), group.into(), Subscribe::All);
        request.filter = Some(WantedFilter::new(filter));
        self.ask(|reply| Command::DeclareGroup(request.into(), reply)).map(drop)
    }

    /// Pushes, and tells the model.
    pub(super) fn push(&mut self, items: &[Item], model: &mut Model) -> Result<(), String> {
        let messages = items.iter().map(|item| {
            calls::message(item.queue, &item.partition, &item.transaction_id, &item.payload)
        });
        let Prepared { parts, places } = calls::framed(&self.ids, messages)?;
        let answers = self.ask(|reply| Command::Push(parts, reply))?.parts;
        for (item, (part, at)) in items.iter().zip(&places) {
            let verdicts = answers.get(*part as usize).ok_or("a part has no answer")?;
            let verdicts = verdicts.as_ref().map_err(text)?;
            let Some(PushVerdict::Queued { offset, .. }) = verdicts.get(*at as usize) else {
                return Err(format!("{} was not stored", item.transaction_id));
            };
            let id = self.with_state(|state| {
                let queue = state.queue(Tenant::DEFAULT, item.queue)?;
                state.partition_named(queue, &item.partition)
            });
            let id = id.ok_or("a stored message has no partition")?;
            let created = self.with_state(|state| state.max_created().0);
            model.pushed(id, offset.0, item, created);
        }
        Ok(())
    }

    /// A group takes messages and is done with them.
    pub(super) fn take(
        &mut self,
        queue: &'static str,
        group: &'static str,
        batch: u32,
        model: &mut Model,
    ) -> Result<(), String> {
        self.consume(calls::pop(queue, group, batch, 64), group, model)
    }

    /// A group takes the messages of the partition that has its name.
    pub(super) fn take_own(
        &mut self,
        queue: &str,
        group: &'static str,
        model: &mut Model,
    ) -> Result<(), String> {
        let target = PopTarget::Partition { queue: queue.to_owned(), partition: group.to_owned() };
        self.consume(PopRequest { target, ..calls::pop(queue, group, 1000, 1) }, group, model)
    }

    fn consume(
        &mut self,
        request: PopRequest,
        group: &'static str,
        model: &mut Model,
    ) -> Result<(), String> {
        self.tokens += 1;
        // A filtered group's pop waits for the scan.
        let timeout = Duration::from_secs(10);
        let request = PopRequest { commit_on_delivery: true, timeout, ..request };
        let token = self.tokens;
        let granted = self.ask(|reply| Command::Pop(token, request, reply))?;
        for claim in granted.claims {
            let end = claim.first.0 + claim.count as u64;
            for (offset, found) in messages_of(&claim.records)? {
                let is_delivered = (claim.first.0..end).contains(&offset);
                if is_delivered && !model.is_stored(claim.partition, offset, &found.payload) {
                    return Err(format!(
                        "a pop delivered a wrong message {}/{offset}",
                        claim.partition
                    ));
                }
            }
            model.taken(claim.partition, group, end, self.now);
        }
        Ok(())
    }

    /// What a running node does by itself: retention, side files, checkpoints, reclaim.
    pub(super) fn look_after_itself(&mut self) -> Result<(), String> {
        self.retain()?;
        let reading = ClockReading { now: Micros(self.now), monotonic_us: self.now, step_us: 0 };
        self.machine.expire_hashes(reading);
        for _ in 0..PASSES {
            while self.qlog().background().map_err(text)? {}
            self.checkpoint()?;
            let pass = self.reclaimer.pass(Micros(self.now)).map_err(text)?;
            if let Some(damage) = pass.damage {
                return Err(format!("damage met while reclaiming: {damage}"));
            }
            let done = &pass.reclaimed;
            let counts = [done.files, done.rewrites, done.logs, pass.sealed];
            for (sum, count) in self.reclaimed.iter_mut().zip(counts) {
                *sum += count;
            }
            if let Some(failed) = &done.failed {
                return Err(format!("a removal failed: {failed}"));
            }
            if counts == [0; 4] && pass.planned == 0 {
                break;
            }
        }
        Ok(())
    }

    fn retain(&mut self) -> Result<(), String> {
        for _ in 0..WALKS_MAX {
            let Some(command) = walk(&mut self.scanner, &self.machine, Micros(self.now))? else {
                return Ok(());
            };
            self.inputs.push(command);
            self.settle()?;
            self.now += AGAIN_US;
        }
        Err("what retention proposes is never done with".to_owned())
    }

    fn checkpoint(&mut self) -> Result<(), String> {
        let qlog = self.machine.reader().qlog();
        let cutting = Cutting::begin(&mut self.machine.state().write(), qlog);
        cutting.write(&mut self.machine.state().write(), &mut self.store, qlog)?;
        while self.store.merge().map_err(text)?.more {}
        Ok(())
    }

    /// Every message of a partition that a reader can have; `None` without the partition.
    pub(super) fn readable(
        &self,
        queue: &str,
        id: PartitionId,
    ) -> Result<Option<BTreeMap<u64, Vec<u8>>>, String> {
        let range = self.with_state(|state| {
            let row = state.partition(id)?;
            Some((row.log_start().0, row.next_offset().0))
        });
        let Some((start, end)) = range else { return Ok(None) };
        let log = self.qlog().log_of(queue_id(Tenant::DEFAULT, queue), Some(id));
        let mut found = BTreeMap::new();
        let mut at = start;
        while at < end {
            let records = self.qlog().read(log, id, Offset(at), READ).map_err(text)?;
            let messages = messages_of(&records)?;
            let Some(last) = messages.last().map(|(offset, _)| *offset) else { break };
            let readable = messages.into_iter().filter(|(offset, _)| *offset >= start);
            found.extend(readable.map(|(offset, message)| (offset, message.payload)));
            at = last + 1;
        }
        Ok(Some(found))
    }
}
