//! The node and the model side by side.

use std::collections::BTreeSet;
use std::fmt::Debug;

use queen_model::OptionValue::{Boolean, Number, Text};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_sim_node::node::EPOCH;
use queen_state::DeliveryStatus as Status;

use super::client::{QUEUE, TENANT, configure, push};
use super::model::{Fate, GROUPS, Job, Key, Model, PARTITIONS};
use super::pops::Poll;
use super::script::{Limits, Options, Pop, Route, Step, Verdict};
use super::{Case, check};
use crate::delivery::lookup::find_job;
use crate::delivery::node::{Node, Pending};
use crate::delivery::script::index;
use crate::delivery::world::{STEP, TENTH};

type ResponseCheck = Box<dyn FnOnce() -> Result<(), String>>;

pub(super) struct World {
    pub(super) node: Node,
    pub(super) model: Model,
    pub(super) cases: BTreeSet<Case>,
    pub(super) polls: Vec<Poll>,
    pub(super) last_token: u64,
    /// The leases that this step has sent acks for.
    pub(super) acked: BTreeSet<(Key, Option<Uuid>)>,
    pub(super) responses: Vec<ResponseCheck>,
}

pub(super) fn chosen<T: Clone>(values: &[T], pick: u64) -> Option<T> {
    values.get(index(pick).checked_rem(values.len())?).cloned()
}

impl World {
    pub(super) fn new(options: Options) -> Self {
        let mut node = Node::new(false, EPOCH);
        let values = [
            ("retryLimit", Number(options.retry_limit.into())),
            ("retryDelay", Number(options.retry_ms.into())),
            ("retryBackoff", Number(1000)),
            ("retryJitter", Number(0)),
            ("maxDeliveries", Number(options.max_deliveries.into())),
            ("onRetriesExhausted", Text(if options.holds { "hold" } else { "dlq" }.into())),
            ("delayedProcessing", Number(options.delay_s.into())),
            ("windowBuffer", Number(options.window_s.into())),
            ("consumedRetentionSeconds", Number(1)),
            ("dedupWindowSeconds", Number(0)),
            ("deadLetterQueue", Boolean(!options.drops)),
            ("dlqAfterMaxRetries", Boolean(!options.drops)),
        ];
        configure(&mut node, &values).unwrap();
        Self {
            node,
            model: Model { now: EPOCH, options, ..Model::default() },
            cases: BTreeSet::new(),
            polls: Vec::new(),
            last_token: 0,
            acked: BTreeSet::new(),
            responses: Vec::new(),
        }
    }

    pub(super) fn note_if(&mut self, is_reached: bool, case: Case) {
        self.cases.extend(is_reached.then_some(case));
    }

    /// Checks a response at the end of the step.
    pub(super) fn expect<T: Debug + 'static>(
        &mut self,
        mut pending: Pending<T>,
        is_expected: impl FnOnce(&T) -> bool + 'static,
    ) {
        self.responses.push(Box::new(move || match pending.try_recv() {
            Ok(Ok(response)) => is_expected(&response)
                .then_some(())
                .ok_or_else(|| format!("unexpected {response:?}")),
            other => Err(format!("unexpected {other:?}")),
        }));
    }

    pub(super) fn id_of(&self, partition: usize) -> Option<PartitionId> {
        let state = self.node.state();
        state.partition_named(state.queue(TENANT, QUEUE)?, PARTITIONS[partition])
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        let tenths = if let Step::Advance(tenths) = step { *tenths } else { 0 };
        let now = self.model.now + STEP + tenths * TENTH;
        self.model.now = now;
        self.model.end_leases(|lease| lease.expires < now);
        self.node.begin_step(now);
        self.node.settle()?;
        self.check_polls()?;
        self.carry_out(step)?;
        self.acked.clear();
        self.responses.drain(..).try_for_each(|check| check())?;
        self.check_polls()?;
        self.model.keys().into_iter().try_for_each(|key| self.compare(key))?;
        self.look_up_one()?;
        (0..GROUPS.len()).try_for_each(|group| self.compare_sums(group))
    }

    pub(super) fn carry_out(&mut self, step: &Step) -> Result<(), String> {
        match *step {
            Step::Unordered(is_on) => {
                let was_on = std::mem::replace(&mut self.model.is_unordered, is_on);
                self.note_if(
                    is_on && !was_on && !self.model.leases.is_empty(),
                    Case::SwitchedOnUnderLease,
                );
                configure(&mut self.node, &[("unorderedSpread", Boolean(is_on))])
            }
            Step::Push(partition, count) => self.push(partition, count),
            Step::Pop(pop) => self.pop(pop),
            Step::Ack(route, ref items) => self.ack(route, items, false),
            Step::Transaction(route, ref items) => self.ack(route, items, true),
            Step::Race(ref steps) => {
                self.node.hold_commits(true);
                steps.iter().try_for_each(|step| self.carry_out(step))?;
                self.node.hold_commits(false);
                self.node.settle()
            }
            Step::Storm(holds_commits, ref steps) => self.storm(holds_commits, steps),
            Step::Advance(_) => Ok(()),
            Step::AbandonPolls => self.abandon_polls(),
            Step::Extend(pick) => self.extend(pick),
            Step::Release(pick) => self.release(pick, false),
            Step::Interrupt(pick) => self.interrupt(pick),
            Step::ReleasePartition(pick) => self.release(pick, true),
            Step::Retry(key) => self.retry(key),
            Step::GiveUp(key, pick) => self.give_up(key, pick),
            Step::Seek(key, pick) => self.seek(key, pick),
            Step::Position(key, pick) => self.position(key, pick),
            Step::Cancel(partition, pick) => self.cancel(partition, pick),
            Step::Purge(partition, pick) => self.purge(partition, pick),
            Step::Erase(partition) => self.erase(partition),
            Step::DeleteCursors(group) => self.delete_cursors(group),
            Step::TogglePause(partition) => self.toggle_pause(partition),
            Step::Limits(limits) => self.set_limits(limits),
            Step::Retention { reclaims } => self.retain(reclaims),
            Step::Restart { checkpoints } => {
                self.polls.clear();
                self.node.restart(checkpoints, false)
            }
            Step::LeaderChange => {
                self.polls.clear();
                self.node.change_leader()
            }
            Step::Drain => self.drain(),
        }
    }

    fn push(&mut self, at: usize, count: usize) -> Result<(), String> {
        let partition = &mut self.model.partitions[at];
        let offsets = partition.pushed.len()..partition.pushed.len() + count;
        partition.pushed.resize(offsets.end, self.model.now);
        for reader in &mut partition.readers {
            reader.jobs.resize(offsets.end, Job::default());
        }
        let pending = push(&mut self.node, PARTITIONS[at], offsets)?;
        self.expect(pending, |produced| produced.parts[0].is_ok());
        Ok(())
    }

    /// No job is excused here, and no span may be left.
    fn drain(&mut self) -> Result<(), String> {
        self.abandon_polls()?;
        self.model.pauses.clone().into_iter().try_for_each(|it| self.toggle_pause(it))?;
        self.set_limits(Limits { has_rate: false, ..self.model.limits })?;
        self.step(&Step::Advance(300))?;
        for key @ (group, _) in self.model.keys() {
            if self.model.options.holds {
                self.step(&Step::Retry(key))?;
            }
            let pop = Pop {
                group,
                pinned: None,
                batch: 100,
                partitions: 1,
                lease_s: Some(20),
                shares: false,
                separates: false,
                waits: false,
            };
            loop {
                self.step(&Step::Pop(pop))?;
                let Some(lease) = self.model.leases.first() else { break };
                let last = (lease.jobs.len() as u64 - 1, Verdict::Complete);
                self.step(&Step::Ack(Route::Lease(0), vec![last]))?;
            }
            let open = self.model.open(key);
            check!(open.is_empty(), "{key:?} never got {open:?}");
            check!(self.model.reader(key).frontier == 0, "{key:?} keeps a span without a job");
        }
        Ok(())
    }

    pub(super) fn read_frontiers(&mut self, merge: fn(usize, usize) -> usize) {
        for key in self.model.keys() {
            let id = self.id_of(key.1).unwrap();
            let state = self.node.state();
            let group = state.queue(TENANT, QUEUE).unwrap().group(GROUPS[key.0]).unwrap();
            let spans = state.progress().spans(id, group.number).filter(|spans| spans.count() > 0);
            let known = &mut self.model.reader_mut(key).frontier;
            *known = merge(*known, spans.map_or(0, |it| index(it.frontier().0)));
        }
    }

    pub(super) fn letters(&self, partition: usize) -> Vec<(usize, &'static str)> {
        let id = self.id_of(partition).unwrap();
        let state = self.node.state();
        let rows = state.queue(TENANT, QUEUE).unwrap().letters().at(id, 0..=i64::MAX);
        let group = |name: &str| GROUPS.into_iter().find(|it| *it == name).unwrap();
        rows.map(|row| (index(row.letter.offset.cast_unsigned()), group(&row.letter.group)))
            .collect()
    }

    pub(super) fn statuses(&self, key: Key) -> Vec<Status> {
        let id = self.id_of(key.1).unwrap();
        let state = self.node.state();
        let queue = state.queue(TENANT, QUEUE).unwrap();
        let group = queue.group(GROUPS[key.0]).unwrap();
        let done = state.done_by(queue, group, (id, state.partition(id).unwrap())).unwrap();
        let jobs =
            (0..).map(Offset).zip(self.model.partitions[key.1].pushed.iter().map(|it| Micros(*it)));
        jobs.map(|job| state.delivery_status((queue, id), (group, done), job, self.node.now()).0)
            .collect()
    }

    /// Compares the stored dead letters, leases and statuses with the model's.
    fn compare(&self, key: Key) -> Result<(), String> {
        let id = self.id_of(key.1).unwrap();
        let (state, model, now) = (self.node.state(), &self.model, self.node.now());
        let queue = state.queue(TENANT, QUEUE).unwrap();
        let group = queue.group(GROUPS[key.0]).unwrap();
        let mut found = self.letters(key.1);
        let mut expected = model.partitions[key.1].letters.clone();
        found.sort_unstable();
        expected.sort_unstable();
        check!(found == expected, "{key:?} has the dead letters {found:?}, expected {expected:?}");

        let leases = state.cursors_of(id, group.number).filter_map(|it| it.live_lease(now));
        let found: BTreeSet<_> = leases.map(|lease| lease.worker).collect();
        let expected: BTreeSet<_> = model.leases_of(key).map(|lease| lease.id).collect();
        check!(found == expected, "{key:?} has the leases {found:?}, expected {:?}", model.leases);

        let statuses = self.statuses(key);
        let jobs = model.reader(key).jobs.iter().enumerate();
        for (offset, job) in jobs.filter(|(offset, _)| model.receives(key, *offset)) {
            let found = statuses[offset];
            let agrees = match (job.fate, found) {
                (Fate::Open, Status::Processing) => model.lease_on(key, offset).is_some(),
                (Fate::Open, Status::Pending) => model.lease_on(key, offset).is_none(),
                (Fate::Open, _) | (_, Status::Pending | Status::Processing) => false,
                (_, Status::DeadLetter) => {
                    model.partitions[key.1].letters.contains(&(offset, GROUPS[key.0]))
                }
                (Fate::Completed, Status::Completed)
                | (Fate::Dropped, Status::Dropped)
                | (Fate::Skipped, Status::Skipped)
                | (Fate::Passed, _) => true,
                // A cursor keeps a limited number of reasons.
                (_, Status::Unknown) => statuses.len() - offset >= 64,
                _ => false,
            };
            check!(agrees, "{key:?}: {offset} is {found:?}, expected {job:?}");
        }
        Ok(())
    }

    /// The lookup must report the statuses that `compare` has checked.
    fn look_up_one(&mut self) -> Result<(), String> {
        let turn = (self.model.now / STEP).cast_unsigned();
        // Every fifth step is enough, and keeps the test short.
        if !turn.is_multiple_of(5) {
            return Ok(());
        }
        let Some(key) = chosen(&self.model.keys(), turn / 5) else { return Ok(()) };
        let partition = &self.model.partitions[key.1];
        let retained: Vec<_> = (partition.start..partition.pushed.len())
            .filter(|it| !partition.removed.contains(it))
            .collect();
        let Some(offset) = chosen(&retained, turn / 40) else { return Ok(()) };
        let jobs = find_job(&self.node, TENANT, &offset.to_string());
        let mut reports = jobs
            .iter()
            .filter(|job| job.partition == PARTITIONS[key.1])
            .flat_map(|job| &job.groups);
        let found = reports.find(|it| it.group.name == GROUPS[key.0]).map(|it| it.status);
        let expected = self.statuses(key)[offset];
        check!(found == Some(expected), "{key:?}: {offset} is {expected:?}, but found as {jobs:?}");
        let is_early = self.model.open(key).first().is_some_and(|first| *first < offset);
        self.note_if(is_early && expected == Status::Completed, Case::FoundCompletedEarly);
        self.note_if(is_early && expected == Status::Dropped, Case::FoundDroppedEarly);
        Ok(())
    }

    fn compare_sums(&self, group: usize) -> Result<(), String> {
        let (model, name) = (&self.model, GROUPS[group]);
        if model.served[group].is_none() {
            return Ok(());
        }
        let mut depth = (0, 0);
        let (mut leases, mut has_due) = (0, false);
        let mut allowed = 0;
        for key in model.keys().into_iter().filter(|key| key.0 == group) {
            let open = model.open(key);
            leases += model.leases_of(key).count() as u64;
            // A trial is no reason to start a worker.
            has_due |= !model.due_if(key, true, false).is_empty();
            allowed += model.allowed(key, true).len() as u64;
            depth.0 += open.len() as u64;
            depth.1 += open.iter().filter(|it| model.lease_on(key, **it).is_some()).count() as u64;
        }
        let found = queen_views::depth(&self.node.views, TENANT, QUEUE, Some(name), 0);
        let found = found.unwrap().unwrap().total;
        check!(
            (found.pending, found.processing) == depth,
            "{name} has {found:?}, expected {depth:?}"
        );
        let found = queen_views::demand(&self.node.views, TENANT, QUEUE, name).unwrap().unwrap();
        // A rate also bounds the demand by its burst.
        let ready = u64::from(has_due && !model.limits.has_rate)..=allowed;
        let agrees = found.leased == leases && ready.contains(&found.ready);
        check!(agrees, "{name} has {found:?}, expected {leases} leased and {ready:?} ready");
        Ok(())
    }
}
