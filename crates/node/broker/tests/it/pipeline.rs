//! Planning while earlier entries are in flight. The test decides when each entry is written and committed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;
use queen_broker::LeaderClock;
use queen_broker::api::{
    Ack, AckStatus, Acks, CallError, PopRequest, PositionSet, Pushes, QueueChange,
};
use queen_broker::cipher::{Sealing, Vault};
use queen_broker::cycle::{
    AckDoneItem, Command, Cycle, CycleLimits, DeleteGroupCommand, DeleteQueueCommand, PopGranted,
    PreparedTransaction, Reply, SeekCommand,
};
use queen_broker::lookup::Reader;
use queen_broker::machine::Machine;
use queen_broker::prepare::{ClockIds, prepare};
use queen_io::ManualClock;
use queen_model::OptionChanges;
use queen_planner::consume::Place;
use queen_planner::retention::{self, Boundary, Expiry};
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::Fault;
use queen_raft::{LocalReplicator, Proposal, Replicator, Step};
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot;

use crate::member::{SECOND, open_empty};
use crate::support::{T, dir, item, pop};

type Response<T> = oneshot::Receiver<Result<T, CallError>>;

/// Holds proposals back until the test allows them.
struct Delayed {
    local: LocalReplicator,
    held: VecDeque<Proposal>,
    allowed: Arc<AtomicUsize>,
}

impl Replicator for Delayed {
    fn leads_at_start(&self) -> bool {
        true
    }

    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault> {
        self.held.push_back(proposal);
        Ok(())
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: std::time::Duration) -> Result<(), Fault> {
        let count = self.allowed.swap(0, Ordering::Relaxed).min(self.held.len());
        for proposal in self.held.drain(..count) {
            self.local.propose(proposal)?;
        }
        self.local.wait(steps, limit)
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        self.wait(steps, std::time::Duration::ZERO).map(|()| true)
    }

    fn end_round(&mut self) {}

    fn applied(&mut self, _: EntryIndex) {}
}

/// A leader with one queue, `q`, and one group, `g`.
struct Leader {
    machine: Machine,
    allowed: Arc<AtomicUsize>,
    inputs: Vec<Command>,
    ids: ClockIds,
    now: Micros,
    counter: u64,
}

impl Leader {
    fn new() -> Self {
        let qlog = queen_qlog::Options {
            fsync_threads: 0,
            prealloc_kb: 0,
            ..queen_qlog::Options::new(dir().join("qlog"))
        };
        let opened = open_empty(&qlog);
        let limits = CycleLimits {
            idle_unload_s: 1,
            sweep_rows_max: 2,
            cleanup_s: Some(1),
            ..CycleLimits::default()
        };
        let cycle = Cycle::new(&opened.state, DuplicateFilter::default(), limits);
        let (local, allowed) =
            (LocalReplicator::new(opened.qlog.clone(), EntryIndex(0)), Arc::default());
        let replicator =
            Box::new(Delayed { local, held: VecDeque::new(), allowed: Arc::clone(&allowed) });
        let reader = Reader::new(opened.qlog, Arc::new(Vault::without_key()));
        let machine = Machine::new(Arc::new(RwLock::new(opened.state)), reader, cycle, replicator);
        let ids = ClockIds::new(
            Arc::new(LeaderClock::new(Arc::new(ManualClock::new(SECOND)))),
            Micros(0),
        );
        Self { machine, allowed, inputs: Vec::new(), ids, now: Micros(10 * SECOND), counter: 0 }
    }

    /// Commits up to `count` entries, then plans.
    fn round(&mut self, count: usize) {
        self.allowed.store(count, Ordering::Relaxed);
        let mut entropy = || {
            self.counter += 1;
            self.counter << 8
        };
        let round = self.machine.try_round(self.now, &mut entropy, &mut self.inputs).unwrap();
        assert!(round.damage.is_none(), "{:?}", round.damage);
        let found = round.lookups.into_iter().map(|lookup| self.machine.reader().look_up(lookup));
        self.inputs.extend(found.map(Command::Answer));
    }

    fn settle(&mut self) {
        while self.machine.in_flight() > 0 || self.machine.has_work() || !self.inputs.is_empty() {
            self.round(usize::MAX);
        }
    }

    fn send<T>(&mut self, input: impl FnOnce(Reply<T>) -> Command) -> Response<T> {
        let (reply, response) = oneshot::channel();
        self.inputs.push(input(reply));
        self.round(0);
        response
    }

    fn push(&mut self, partition: &str, id: &str) {
        let items = [item("q", partition, Some(id))];
        let parts = prepare(T, Pushes::Items(&items), &self.ids, 0, Sealing::PLAIN).unwrap().parts;
        self.send(|reply| Command::Push(parts, reply));
    }

    fn pop(&mut self, commit_on_delivery: bool, wait: bool) -> Response<PopGranted> {
        self.counter += 1;
        let (token, request) =
            (self.counter, PopRequest { commit_on_delivery, wait, ..pop("q", "g", 3) });
        self.send(|reply| Command::Pop(token, request, reply))
    }

    /// Pops and commits; the first offset and the count of each claim.
    fn consume(&mut self) -> Vec<(u64, usize)> {
        let mut response = self.pop(true, false);
        self.settle();
        let granted = response.try_recv().unwrap().unwrap();
        granted.claims.iter().map(|claim| (claim.first.0, claim.count)).collect()
    }

    fn ack(&mut self, partition: &str, id: &str, status: AckStatus) -> Response<Vec<AckDoneItem>> {
        let partition_id = Some(self.id_of(partition));
        let items = vec![Ack::new(id.to_owned(), partition_id, None, status)];
        self.send(|reply| Command::Ack(Acks::new(T, "g".into(), items), reply))
    }

    fn configure(&mut self, patch: OptionChanges) {
        self.send(|reply| Command::ConfigureQueue(QueueChange::new(T, "q".into(), patch), reply));
    }

    fn seek(&mut self, partition: &str, place: Place) {
        let places = vec![(self.id_of(partition), place)];
        let (queue, group) = ("q".into(), "g".into());
        self.send(|reply| Command::Seek(SeekCommand { tenant: T, queue, group, places, reply }));
    }

    fn set_position(&mut self, partition: &str, offset: Option<Offset>) {
        let (queue, partition, group) = ("q".into(), partition.into(), "g".into());
        let positions =
            vec![PositionSet { queue, partition, group, offset, note: None, subscribe: None }];
        let mut transaction = PreparedTransaction::new(T, Vec::new());
        transaction.positions = positions;
        self.send(|reply| Command::Transaction(Box::new(transaction), reply));
    }

    /// Proposes to remove all applied messages of a partition, and the partition.
    fn expire(&mut self, partition: &str) {
        let partition = self.id_of(partition);
        let expiry = self.machine.state().read().partition(partition).map(|row| {
            let all =
                Boundary { at: row.next_offset(), newest: row.last_created, next: None, freed: 0 };
            Expiry {
                partition,
                from: row.log_start(),
                boundaries: vec![all],
                rows: Some((all.at, all.newest)),
            }
        });
        let proposals = expiry.map(retention::Proposal::Expire).into_iter();
        self.inputs.push(Command::Retention(
            proposals.chain([retention::Proposal::Remove(partition)]).collect(),
        ));
        self.round(0);
    }

    fn id_of(&self, partition: &str) -> PartitionId {
        let state = self.machine.state().read();
        let id = state.queue(T, "q").and_then(|queue| state.partition_named(queue, partition));
        id.unwrap_or(PartitionId(0))
    }
}

fn expires_after(seconds: i32) -> OptionChanges {
    OptionChanges::default().max_wait_time_seconds(seconds)
}

#[test]
fn a_queue_keeps_its_partitions_when_it_is_applied_before_its_next_change() {
    let mut leader = Leader::new();
    leader.push("p", "1");
    leader.configure(expires_after(1000));
    leader.round(1);
    leader.push("p", "2");
    leader.settle();
    assert_eq!(leader.consume(), [(0, 2)]);
}

#[test]
fn a_pop_sees_a_seek_in_flight() {
    let mut leader = Leader::new();
    leader.push("p", "1");
    leader.set_position("p", Some(Offset(1)));
    leader.settle();
    leader.seek("p", Place::Next(Offset(0)));
    assert_eq!(leader.consume(), [(0, 1)]);
}

#[test]
fn a_seek_to_the_end_waits_for_pushes_in_flight() {
    let mut leader = Leader::new();
    leader.push("p", "1");
    leader.settle();
    leader.push("p", "2");
    leader.seek("p", Place::End);
    assert_eq!(leader.consume(), []);
}

#[test]
fn a_pop_gets_nothing_that_retention_removes_in_flight() {
    let mut leader = Leader::new();
    leader.configure(expires_after(1));
    leader.push("p", "1");
    leader.settle();
    leader.now = leader.now.plus_seconds(5);
    leader.expire("p");
    assert_eq!(leader.consume(), []);
}

#[test]
fn a_message_in_flight_cannot_be_acknowledged() {
    let mut leader = Leader::new();
    leader.push("p", "1");
    leader.settle();
    leader.consume();
    let mut waiting = leader.pop(false, true);
    leader.push("p", "2");
    let mut acked = leader.ack("p", "2", AckStatus::DeadLetter);
    leader.settle();
    assert!(acked.try_recv().unwrap().unwrap()[0].is_err());
    assert_eq!(waiting.try_recv().unwrap().unwrap().claims.len(), 1);
}

/// Every entry applies, no read fails, no partition exists twice, and in the end the group reaches every message.
#[test]
fn random_commands_with_random_commit_delays() {
    for seed in 0..150 {
        let (mut leader, mut rng, mut pops) =
            (Leader::new(), StdRng::seed_from_u64(seed), Vec::new());
        for step in 0..200 {
            let partition = ["a", "b", "c"][rng.random_range(0..3)];
            let id = (step / 10 + rng.random_range(0..3)).to_string();
            match rng.random_range(0..40) {
                0..10 => leader.push(partition, &id),
                10..15 => pops.push(leader.pop(rng.random(), rng.random())),
                15..18 => drop(leader.ack(partition, &id, AckStatus::Completed)),
                18..20 => drop(leader.ack(partition, &id, AckStatus::DeadLetter)),
                20..22 => leader.configure(expires_after(rng.random_range(0..3))),
                22 => leader.seek(partition, Place::Next(Offset(0))),
                23..25 => leader.set_position(partition, rng.random_bool(0.5).then_some(Offset(0))),
                25..28 => leader.expire(partition),
                28 if seed % 2 == 0 => {
                    leader.send(|reply| {
                        Command::DeleteQueue(DeleteQueueCommand((T, "q".into()), reply))
                    });
                }
                29 if seed % 3 == 0 => {
                    let (group, metadata) = ("g".into(), rng.random());
                    leader.send(|reply| {
                        Command::DeleteGroup(DeleteGroupCommand {
                            tenant: T,
                            group,
                            queue: None,
                            metadata,
                            reply,
                        })
                    });
                }
                30..32 => leader.now = leader.now.plus_seconds([2, 5000][rng.random_range(0..2)]),
                _ => leader.round(rng.random_range(1..6)),
            }
        }
        leader.settle();
        drop(pops);
        leader.now = leader.now.plus_seconds(5000);
        while !leader.consume().is_empty() {}

        let state = leader.machine.state().read();
        let group = state.queue(T, "q").unwrap().group("g").unwrap().number;
        let mut names = BTreeSet::new();
        for (id, row) in state.partitions() {
            assert!(names.insert(state.partition_name(row)), "seed {seed}");
            let wanted = state.cursor(id, group).map_or(Offset(0), queen_state::Cursor::wanted);
            assert_eq!(wanted.max(row.log_start()), row.next_offset(), "seed {seed}");
        }
    }
}

#[test]
fn an_entry_out_of_order_is_a_node_local_failure_without_advice_to_skip_it() {
    let mut leader = Leader::new();
    leader.push("p", "first");
    leader.settle();
    leader.push("p", "second");
    *leader.machine.state().write() = queen_state::State::default();
    leader.allowed.store(1, Ordering::Relaxed);
    let failure = leader
        .machine
        .try_round(leader.now, &mut || 1, &mut Vec::<Command>::new())
        .err()
        .unwrap()
        .to_string();
    assert!(failure.contains("APPLY FAILED NODE-LOCAL") && !failure.contains("SKIP"), "{failure}");
}

#[test]
fn a_parked_pop_whose_caller_left_does_not_use_up_the_wake_of_the_next() {
    let mut leader = Leader::new();
    leader.push("p", "1");
    leader.settle();
    let _held = leader.pop(false, false);
    leader.settle();
    let (left, mut waiting) = (leader.pop(false, true), leader.pop(false, true));
    drop(left);
    leader.ack("p", "1", AckStatus::Retry);
    leader.settle();
    assert_eq!(waiting.try_recv().unwrap().unwrap().claims.len(), 1);
}
