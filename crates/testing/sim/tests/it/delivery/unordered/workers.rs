//! Workers on a queue with the preset's retries, in virtual time.

use std::collections::BTreeSet;
use std::ops::Range;

use queen_broker::api::{Ack, AckStatus, Acks};
use queen_broker::cycle::{Command, PopGranted};
use queen_model::OptionValue::{Boolean, Number, Text};
use queen_record::ids::PartitionId;
use queen_sim_node::node::EPOCH;
use queen_sim_node::rng::Rng;
use tokio::sync::oneshot::channel;

use super::client::{QUEUE, TENANT, configure, pop_request, push};
use super::model::SECOND;
use crate::delivery::node::{Node, Pending};

pub(super) const GROUP: &str = "workers";
pub(super) const LINE: &str = "key/spread-normal-k";
pub(super) const TICK: i64 = SECOND / 4;
/// The preset's ten delays, and the same with the most jitter.
pub(super) const CYCLE: i64 = 811 * SECOND;
const CYCLE_MIN: i64 = CYCLE / 5 * 4;

pub(super) struct Workers {
    pub(super) node: Node,
    pub(super) rng: Rng,
    pub(super) slots: usize,
    batch: u32,
    last_token: u64,
    idle: Vec<Pending<PopGranted>>,
    /// The jobs of each lease, with the time at which it ends.
    pub(super) running: Vec<(i64, Vec<Ack>)>,
    /// The offset of each first delivery.
    pub(super) started: Vec<u64>,
    pub(super) completed: BTreeSet<(Option<PartitionId>, String)>,
    /// The time of each dead letter.
    pub(super) dead: Vec<i64>,
}

impl Workers {
    /// One key with so many jobs in each partition.
    pub(super) fn new(slots: usize, partitions: usize, jobs: usize) -> Self {
        Self::with_batches(1, slots, partitions, jobs)
    }

    pub(super) fn with_batches(batch: u32, slots: usize, partitions: usize, jobs: usize) -> Self {
        let mut workers = Self::idle(slots);
        workers.batch = batch;
        workers.push("key", partitions, 0..jobs);
        workers.take_jobs();
        workers
    }

    /// Without any job.
    pub(super) fn idle(slots: usize) -> Self {
        let mut node = Node::new(false, EPOCH);
        let options = [
            ("preset", Text("recommended".into())),
            ("unorderedSpread", Boolean(true)),
            ("leaseTime", Number(300)),
        ];
        configure(&mut node, &options).unwrap();
        Self {
            node,
            rng: Rng::new(1),
            slots,
            batch: 1,
            last_token: 0,
            idle: Vec::new(),
            running: Vec::new(),
            started: Vec::new(),
            completed: BTreeSet::new(),
            dead: Vec::new(),
        }
    }

    /// Pushes the same offsets to so many partitions of a key.
    pub(super) fn push(&mut self, key: &str, partitions: usize, offsets: Range<usize>) {
        for partition in 0..partitions {
            self.node.begin_step(self.node.now().0);
            push(&mut self.node, &format!("{key}/spread-{partition}"), offsets.clone()).unwrap();
        }
    }

    /// Enqueues the jobs with these offsets in the line [`LINE`].
    pub(super) fn enqueue(&mut self, offsets: Range<usize>) {
        self.node.begin_step(self.node.now().0);
        push(&mut self.node, LINE, offsets).unwrap();
    }

    /// The pops that wait are lost.
    pub(super) fn restart(&mut self, checkpoints: bool) {
        self.idle.clear();
        self.node.restart(checkpoints, false).unwrap();
    }

    pub(super) fn id_of(&self, partition: &str) -> PartitionId {
        let state = self.node.state();
        state.partition_named(state.queue(TENANT, QUEUE).unwrap(), partition).unwrap()
    }

    /// The most dead letters in the shortest time that a cycle of retries can take.
    pub(super) fn dead_in_one_cycle(&self) -> usize {
        let dead = &self.dead;
        let in_cycle =
            |from: usize| dead[from..].partition_point(|it| *it < dead[from] + CYCLE_MIN);
        (0..dead.len()).map(in_cycle).max().unwrap_or(0)
    }

    /// Every free slot waits for a job. A job takes up to four ticks.
    pub(super) fn take_jobs(&mut self) {
        while self.idle.len() + self.running.len() < self.slots {
            let (reply, pending) = channel();
            self.last_token += 1;
            let request = pop_request(GROUP, |request| {
                request.wait = true;
                request.batch = Some(self.batch);
            });
            self.node.send(Command::Pop(self.last_token, request, reply));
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

    pub(super) fn acknowledge(&mut self, acks: Vec<Ack>) {
        let completed = acks.iter().filter(|ack| ack.status == AckStatus::Completed);
        self.completed.extend(completed.map(|ack| (ack.partition_id, ack.transaction_id.clone())));
        let acks = Acks::new(TENANT, GROUP.into(), acks);
        for result in self.node.ask(|reply| Command::Ack(acks, reply)).unwrap() {
            self.dead.extend(result.unwrap().dead_lettered.then_some(self.node.now().0));
        }
    }

    pub(super) fn tick(&mut self, failing_percent: u64) {
        self.tick_with(|_, rng| rng.below(100) < failing_percent);
    }

    /// The jobs that fail do so at once.
    pub(super) fn tick_failing_at_once(&mut self, fails: impl Fn(&Ack) -> bool) {
        self.tick_with(|ack, _| fails(ack));
        loop {
            let failing = self.running.extract_if(.., |it| it.0 < i64::MAX && fails(&it.1[0]));
            let mut acks: Vec<_> = failing.flat_map(|it| it.1).collect();
            if acks.is_empty() {
                return;
            }
            for ack in &mut acks {
                ack.status = AckStatus::Failed;
            }
            self.node.begin_step(self.node.now().0);
            self.acknowledge(acks);
            self.take_jobs();
        }
    }

    pub(super) fn tick_with(&mut self, mut fails: impl FnMut(&Ack, &mut Rng) -> bool) {
        let now = self.node.now().0 + TICK;
        self.node.begin_step(now);
        let mut acks: Vec<_> =
            self.running.extract_if(.., |it| it.0 <= now).flat_map(|it| it.1).collect();
        for ack in acks.iter_mut().filter(|ack| fails(ack, &mut self.rng)) {
            ack.status = AckStatus::Failed;
        }
        if !acks.is_empty() {
            self.acknowledge(acks);
        }
        self.take_jobs();
    }
}
