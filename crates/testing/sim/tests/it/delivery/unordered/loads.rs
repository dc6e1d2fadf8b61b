//! Workers on a queue with the preset's retries, in virtual time: outages, bounds and order.

use std::collections::BTreeSet;

use queen_broker::api::{Ack, AckStatus, Acks};
use queen_broker::cycle::{Command, PopGranted};
use queen_model::KINDS_VERSION;
use queen_model::OptionValue::{Boolean, Number, Text};
use queen_record::ids::PartitionId;
use queen_sim::node::EPOCH;
use queen_sim::rng::Rng;
use tokio::sync::oneshot::channel;

use super::client::{QUEUE, TENANT, configure, pop_request, push};
use super::model::SECOND;
use crate::delivery::node::{Node, Pending};

const GROUP: &str = "workers";
const TICK: i64 = SECOND / 4;
/// The preset's ten delays, and the same with the most jitter.
const CYCLE: i64 = 811 * SECOND;
const CYCLE_MIN: i64 = CYCLE / 5 * 4;

struct Workers {
    node: Node,
    rng: Rng,
    slots: usize,
    batch: u32,
    last_token: u64,
    idle: Vec<Pending<PopGranted>>,
    /// The jobs of each lease, with the time at which it ends.
    running: Vec<(i64, Vec<Ack>)>,
    /// The offset of each first delivery.
    started: Vec<u64>,
    completed: BTreeSet<(Option<PartitionId>, String)>,
    /// The time of each dead letter.
    dead: Vec<i64>,
}

impl Workers {
    /// One key with so many jobs in each partition.
    fn new(slots: usize, partitions: usize, jobs: usize) -> Self {
        Self::with_batches(1, slots, partitions, jobs)
    }

    fn with_batches(batch: u32, slots: usize, partitions: usize, jobs: usize) -> Self {
        let mut node = Node::new(KINDS_VERSION, false, EPOCH);
        let options = [
            ("preset", Text("recommended".into())),
            ("unorderedSpread", Boolean(true)),
            ("leaseTime", Number(300)),
        ];
        configure(&mut node, &options).unwrap();
        for partition in 0..partitions {
            node.begin_step(node.now().0);
            push(&mut node, &format!("key/spread-{partition}"), 0..jobs).unwrap();
        }
        let mut workers = Self {
            node,
            rng: Rng::new(1),
            slots,
            batch,
            last_token: 0,
            idle: Vec::new(),
            running: Vec::new(),
            started: Vec::new(),
            completed: BTreeSet::new(),
            dead: Vec::new(),
        };
        workers.take_jobs();
        workers
    }

    /// Every free slot waits for a job. A job takes up to four ticks.
    fn take_jobs(&mut self) {
        while self.idle.len() + self.running.len() < self.slots {
            let (reply, pending) = channel();
            self.last_token += 1;
            let request = pop_request(GROUP, |request| {
                request.wait = true;
                request.batch = Some(self.batch);
            });
            self.node.send(Command::Consume(self.last_token, request, reply));
            self.idle.push(pending);
        }
        self.node.settle().unwrap();
        self.idle.retain_mut(|pending| {
            let Ok(granted) = pending.try_recv() else { return true };
            let PopGranted { lease, claims, .. } = granted.unwrap();
            for claim in claims {
                self.started.extend((claim.attempt == 1).then_some(claim.first.0));
                let lease = lease.map(|it| it.to_string());
                let ack = |offset: u64| {
                    Ack::new(
                        offset.to_string(),
                        Some(claim.partition),
                        lease.clone(),
                        AckStatus::Completed,
                    )
                };
                let ends = self.node.now().0 + self.rng.below(4).cast_signed() * TICK + TICK / 2;
                self.running.push((ends, (claim.first.0..).take(claim.count).map(ack).collect()));
            }
            false
        });
    }

    fn acknowledge(&mut self, acks: Vec<Ack>) {
        let completed = acks.iter().filter(|ack| ack.status == AckStatus::Completed);
        self.completed.extend(completed.map(|ack| (ack.partition_id, ack.transaction_id.clone())));
        let acks = Acks::new(TENANT, GROUP.into(), acks);
        for result in self.node.ask(|reply| Command::Acknowledge(acks, reply)).unwrap() {
            self.dead.extend(result.unwrap().dead_lettered.then_some(self.node.now().0));
        }
    }

    fn tick(&mut self, failing_percent: u64) {
        let now = self.node.now().0 + TICK;
        self.node.begin_step(now);
        let mut acks: Vec<_> =
            self.running.extract_if(.., |it| it.0 <= now).flat_map(|it| it.1).collect();
        for ack in acks.iter_mut().filter(|_| self.rng.below(100) < failing_percent) {
            ack.status = AckStatus::Failed;
        }
        if !acks.is_empty() {
            self.acknowledge(acks);
        }
        self.take_jobs();
    }
}

fn check_outage(slots: usize) {
    const JOBS: usize = 64 * 48;
    let mut workers = Workers::new(slots, 64, JOBS / 64);
    while workers.completed.len() < 200 {
        workers.tick(0);
    }
    for _ in 0..2 * CYCLE / TICK {
        workers.tick(100);
    }
    let dead = workers.dead.clone();
    let in_cycle = |from: usize| dead[from..].partition_point(|it| *it < dead[from] + CYCLE_MIN);
    let most = (0..dead.len()).map(in_cycle).max().unwrap();
    assert!(most <= 512 + slots, "{most} dead letters in one cycle");
    assert!((513..=2 * 512 + slots).contains(&dead.len()), "{} in two cycles", dead.len());

    let deadline = workers.node.now().0 + 450 * SECOND;
    while workers.completed.len() + dead.len() < JOBS {
        assert!(workers.node.now().0 < deadline, "only {} jobs completed", workers.completed.len());
        workers.tick(0);
    }
    assert!(!workers.node.state().has_spans());
}

#[test]
fn an_outage_with_few_slots_spares_the_backlog() {
    check_outage(16);
}

#[test]
fn an_outage_with_many_slots_spares_the_backlog() {
    check_outage(200);
}

#[test]
fn a_delay_stops_new_jobs_only_if_it_has_an_error() {
    for (error, started) in [(Some("refused"), 8), (None, 20)] {
        let mut workers = Workers::new(1, 1, 20);
        while let Some((_, mut acks)) = workers.running.pop() {
            (acks[0].status, acks[0].delay_ms) = (AckStatus::Retry, Some(60_000));
            acks[0].error = error.map(str::to_owned);
            workers.acknowledge(acks);
            workers.take_jobs();
        }
        assert_eq!(workers.started.len(), started);
    }
}

#[test]
fn new_jobs_start_after_one_crash_but_not_after_two() {
    let mut workers = Workers::new(20, 1, 100);
    for (slots, running) in [(30, 30), (40, 30)] {
        workers.running.clear();
        // The leases expire, and then their backoff ends.
        for _ in 0..2 {
            workers.node.begin_step(workers.node.now().0 + 400 * SECOND);
            workers.node.settle().unwrap();
        }
        workers.slots = slots;
        workers.take_jobs();
        assert_eq!(workers.running.len(), running);
    }
}

#[test]
fn random_failures_leave_no_slot_idle() {
    for (slots, partitions) in [(16, 1), (16, 64), (150, 1), (200, 64)] {
        let mut workers = Workers::new(slots, partitions, 2560 / partitions);
        while workers.started.len() < 2560 {
            assert_eq!(workers.running.len(), slots, "with {partitions} partitions");
            workers.tick(10);
        }
    }
}

#[test]
fn a_partition_runs_256_jobs_at_once() {
    let mut workers = Workers::new(300, 1, 400);
    assert_eq!(workers.running.len(), 256);
    let acks = workers.running.drain(100..103).flat_map(|(_, acks)| acks).collect();
    workers.acknowledge(acks);
    // The pops that already wait must get the room.
    workers.slots = 0;
    workers.take_jobs();
    assert_eq!((workers.running.len(), workers.started.len()), (256, 259));
}

#[test]
fn batches_that_fail_at_the_bound_lose_no_job() {
    let mut workers = Workers::with_batches(4, 300, 1, 1500);
    let id = {
        let state = workers.node.state();
        state.partition_named(state.queue(TENANT, QUEUE).unwrap(), "key/spread-0").unwrap()
    };
    for tick in 0..400 {
        workers.tick(if tick < 12 { 30 } else { 0 });
        let state = workers.node.state();
        let group = state.queue(TENANT, QUEUE).unwrap().group(GROUP).unwrap();
        assert!(state.spans(id, group.number).is_none_or(|spans| spans.open().len() <= 256));
    }
    assert_eq!((workers.completed.len(), workers.dead.len()), (1500, 0));
    assert!(!workers.node.state().has_spans());
}

#[test]
fn one_partition_starts_its_jobs_oldest_first() {
    let mut workers = Workers::new(16, 1, 500);
    for _ in 0..200 {
        workers.tick(10);
    }
    assert_eq!(workers.started, (0..500).collect::<Vec<_>>());
}
