//! Carries out what producers and workers do, on the node and in the model, and compares them.

use std::collections::BTreeSet;

use queen_broker::api::{
    Ack, AckStatus, Acks, GroupAck, JobStart, NewBatch, NewJob, PopTarget, QueueChange, batch_id,
};
use queen_broker::cycle::{Command, PreparedTransaction};
use queen_broker::prepare::Prepared;
use queen_model::OptionValue::{Boolean, Number, Text};
use queen_model::{Features, KINDS_VERSION, OptionChanges, Patch, QueueOption, Sealer};
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_sim_node::jobs::{BuiltJob, GROUP, HeaderTerms};
use queen_sim_node::node::EPOCH;

use super::Case;
use super::model::{
    DEADLINE_S, DELIVERIES_MAX, EXPIRY_MS, Ending, FINISH, Job, JobState, LEASE_S, Model,
    RETENTION_S, WINDOW_S, WORK,
};
use super::script::{Name, QUEUES, Spec, Step, Write};
use crate::delivery::acks::verdicts_of;
use crate::delivery::check;
use crate::delivery::model::SECOND;
use crate::delivery::node::Node;
use crate::delivery::unordered::client::{TENANT, pop_request};
use crate::delivery::world::{STEP, TENTH, choose};

pub(super) struct World {
    pub(super) model: Model,
    pub(super) node: Node,
    /// The IDs of the messages and dead letters that the model knows.
    seen: BTreeSet<Uuid>,
    counter: u64,
}

/// A transaction: its jobs, its ack, and whether its call on a batch is a duplicate.
type Request = (Vec<BuiltJob>, Option<Ack>, Option<bool>);

pub(super) fn id_of(Name { queue, key, id }: Name) -> Uuid {
    batch_id(queue, FINISH, Some(key), id)
}

fn build(
    spec: Spec,
    start: JobStart,
    finishes: Option<NewBatch>,
    part_of: Option<(Name, bool)>,
    payload: String,
) -> BuiltJob {
    let Name { queue, key, id } = spec.name;
    let job = NewJob {
        queue,
        kind: if finishes.is_some() { FINISH } else { WORK },
        id,
        start,
        key: Some(key),
        partition: spec.priority.is_none().then_some("p"),
        priority: spec.priority.unwrap_or_default(),
        ..NewJob::default()
    };
    let terms = HeaderTerms {
        has_failure_job: spec.has_failure_job,
        expiry_ms: spec.expires.then_some(EXPIRY_MS),
        part_of: part_of.map(|(name, is_from_part)| (id_of(name), is_from_part)),
        finishes,
        ..HeaderTerms::default()
    };
    BuiltJob::new(job, &terms, payload, Features::of(KINDS_VERSION)).unwrap()
}

impl World {
    pub(super) fn new() -> Self {
        let model = Model { now: EPOCH, ..Model::default() };
        let node = Node::new(false, EPOCH);
        let mut world = Self { model, node, seen: BTreeSet::new(), counter: 0 };
        for queue in QUEUES {
            world.create(queue).unwrap();
        }
        world
    }

    pub(super) fn create(&mut self, queue: &'static str) -> Result<(), String> {
        let has_letters = queue == QUEUES[0];
        let options = [
            ("preset", Text("recommended".into())),
            ("unorderedSpread", Boolean(true)),
            ("leaseTime", Number(LEASE_S)),
            ("dedupWindowSeconds", Number(WINDOW_S)),
            ("retentionEnabled", Boolean(true)),
            ("retentionSeconds", Number(RETENTION_S)),
            ("retryLimit", Number(1)),
            ("retryDelay", Number(0)),
            ("maxDeliveries", Number(if has_letters { DELIVERIES_MAX.into() } else { 0 })),
            ("deadLetterQueue", Boolean(has_letters)),
            ("dlqAfterMaxRetries", Boolean(has_letters)),
        ];
        let mut changes = OptionChanges::default();
        for (name, value) in options {
            changes.set(QueueOption::named(name).unwrap(), Patch::Set(value)).unwrap();
        }
        let change = QueueChange::new(TENANT, queue.into(), changes);
        self.node.ask(|reply| Command::ConfigureQueue(change, reply))?;
        self.compare()?;
        self.pop(queue)
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        let running = |pick: &u64| choose(&self.model.running(), *pick);
        match step {
            Step::Send(writes) => self.send(writes),
            Step::Pop(queue) => self.pop(queue),
            Step::Complete(pick) => self.ack(running(pick), AckStatus::Completed),
            Step::Fail(pick) => self.ack(running(pick), AckStatus::Failed),
            Step::GiveUp(pick) => self.ack(running(pick), AckStatus::DeadLetter),
            Step::Wait(seconds) => self.wait(*seconds),
            Step::ChangeLeader => self.node.change_leader(),
            Step::Restart { checkpoints } => self.node.restart(*checkpoints, false),
            other => self.operate(other),
        }?;
        self.compare()
    }

    fn pass(&mut self, micros: i64) -> Result<(), String> {
        self.model.now += micros;
        self.node.begin_step(self.model.now);
        self.node.settle()
    }

    fn wait(&mut self, seconds: i64) -> Result<(), String> {
        self.pass(seconds * SECOND - TENTH)?;
        // A deadline goes before the dead letters of the leases that expire at the same time.
        self.model.finish_batches();
        // The finishing job fires after a short pause of the timers.
        self.pass(TENTH)
    }

    /// A payload that no other call has.
    fn next(&mut self) -> String {
        self.counter += 1;
        self.counter.to_string()
    }

    fn fill(&mut self, name: Name, parts: &[Spec], seals: bool) -> Request {
        let payload = self.next();
        let call = NewBatch {
            id: id_of(name),
            key: Some(name.key.into()),
            other_partitions: Vec::new(),
            deadline_us: DEADLINE_S * SECOND,
            sealed_by: seals.then_some(Sealer::Unnamed),
            message_id: None,
        };
        let mut jobs =
            vec![build(Spec::plain(name), JobStart::Now, Some(call), None, payload.clone())];
        let batch = self.model.open(name, payload);
        for spec in parts {
            let payload = self.next();
            jobs.push(build(*spec, JobStart::Now, None, Some((name, false)), payload.clone()));
            batch.inspect(|at| self.model.add_part(*at, *spec, payload));
        }
        batch.inspect(|at| self.model.batches[*at].is_sealed = seals);
        (jobs, None, Some(batch.is_none()))
    }

    fn commit(&mut self, at: usize, parts: &[Spec]) -> Request {
        let (ack, mut jobs) = (self.ack_of(at, AckStatus::Completed), Vec::new());
        let mut names = BTreeSet::new();
        for spec in parts.iter().filter(|it| names.insert(it.name)) {
            let Some((name, _)) = self.model.jobs[at].part_of else { break };
            let payload = self.next();
            jobs.push(build(*spec, JobStart::Now, None, Some((name, true)), payload.clone()));
            self.model.add_child(at, *spec, payload);
        }
        self.model.end(at, (JobState::Settled, Ending::Completed), Case::Completed);
        (jobs, Some(ack), None)
    }

    fn request_of(&mut self, write: &Write) -> Option<Request> {
        match write {
            Write::Fill { batch, parts, seals } => Some(self.fill(*batch, parts, *seals)),
            Write::Commit(pick, parts) => {
                Some(self.commit(choose(&self.model.running(), *pick)?, parts))
            }
            Write::Enqueue(spec) => self.enqueue(*spec, None),
            Write::EnqueueLate(spec, seconds) => {
                self.enqueue(*spec, Some(self.model.now - seconds * SECOND))
            }
        }
    }

    fn enqueue(&mut self, spec: Spec, at: Option<i64>) -> Option<Request> {
        // The model of enqueues has the duplicates among such jobs.
        let is_namesake =
            |job: &Job| job.kind == WORK && job.part_of.is_none() && job.spec.name == spec.name;
        self.model.jobs_where(is_namesake).is_empty().then(|| {
            let payload = self.next();
            let job = self.model.add(spec, WORK, payload.clone());
            job.ready = at.unwrap_or(job.ready);
            let start = at.map_or(JobStart::Now, |at| JobStart::At(Micros(at)));
            (vec![build(spec, start, None, None, payload)], None, None)
        })
    }

    fn send(&mut self, writes: &[Write]) -> Result<(), String> {
        self.node.hold_commits(true);
        let mut sent = Vec::new();
        for write in writes {
            let Some((jobs, ack, is_duplicate)) = self.request_of(write) else { continue };
            let items: Vec<_> = jobs.iter().map(BuiltJob::message).collect();
            let Prepared { parts, places } = self.node.prepare(TENANT, &items);
            let mut transaction = PreparedTransaction::new(TENANT, parts);
            transaction.acks.extend(ack.map(|ack| GroupAck::new(GROUP.into(), ack)));
            let command = |reply| Command::Transaction(Box::new(transaction), reply);
            sent.push((self.node.start(command)?, places, is_duplicate));
        }
        self.node.hold_commits(false);
        self.node.settle()?;
        for (mut pending, places, is_duplicate) in sent {
            let outcome = pending.try_recv().unwrap().map_err(|error| error.to_string())?;
            let verdicts = verdicts_of(outcome)?.map_err(|full| format!("{full:?}"))?;
            let Some(expected) = is_duplicate else { continue };
            let verdict = &verdicts[places[0].0 as usize][places[0].1 as usize];
            let is_right = matches!(verdict, PushVerdict::Timer(it) if it.is_duplicate == expected);
            check!(is_right, "a call on a batch got {verdict:?}");
        }
        Ok(())
    }

    fn job_at(&self, place: (PartitionId, Offset)) -> usize {
        self.model.jobs.iter().position(|job| job.place == Some(place)).unwrap()
    }

    pub(super) fn pop(&mut self, queue: &'static str) -> Result<(), String> {
        self.counter += 1;
        let request = pop_request(GROUP, |it| it.target = PopTarget::Queue(queue.into()));
        let token = self.counter;
        let granted = self.node.ask(|reply| Command::Pop(token, request, reply))?;
        let (Some(claim), Some(lease)) = (granted.claims.first(), granted.lease) else {
            return self.check_empty(queue);
        };
        let at = self.job_at((claim.partition, claim.first));
        let job = &self.model.jobs[at];
        let may_start = job.state == JobState::Waiting && self.model.doom_of(job).is_none();
        check!(may_start, "{job:?} is delivered");
        let job = &mut self.model.jobs[at];
        job.state = JobState::Running { lease, until: self.model.now + LEASE_S * SECOND };
        job.deliveries += 1;
        Ok(())
    }

    /// Unless the pop has given up a job, none may wait that has its partition to itself.
    fn check_empty(&mut self, queue: &str) -> Result<(), String> {
        let is_waiting = |job: &Job| job.state == JobState::Waiting && job.spec.name.queue == queue;
        let waiting = self.model.jobs_where(is_waiting);
        self.note_letters()?;
        if waiting.iter().any(|at| !is_waiting(&self.model.jobs[*at])) {
            return Ok(());
        }
        for job in waiting.into_iter().map(|at| &self.model.jobs[at]) {
            let id = job.place.unwrap().0;
            let others = self
                .model
                .jobs_where(|it| it.state != JobState::Settled && it.place.unwrap().0 == id);
            check!(
                others.len() > 1 || job.deliveries > 0,
                "the pop is empty, but {job:?} is ready"
            );
        }
        Ok(())
    }

    fn ack_of(&self, at: usize, status: AckStatus) -> Ack {
        let job = &self.model.jobs[at];
        let JobState::Running { lease, .. } = job.state else { unreachable!("{job:?} is acked") };
        Ack::new(job.spec.name.id.into(), job.place.map(|it| it.0), Some(lease.to_string()), status)
    }

    fn ack(&mut self, running: Option<usize>, status: AckStatus) -> Result<(), String> {
        let Some(at) = running else { return Ok(()) };
        let acks = Acks::new(TENANT, GROUP.into(), vec![self.ack_of(at, status)]);
        let result = self.node.ask(|reply| Command::Ack(acks, reply))?.remove(0);
        result.map_err(|error| format!("the ack was refused: {error:?}"))?;
        let job = &mut self.model.jobs[at];
        job.failures += u32::from(status == AckStatus::Failed);
        let (has_letters, failures) = (job.spec.name.queue == QUEUES[0], job.failures);
        match status {
            AckStatus::Completed => {
                self.model.end(at, (JobState::Settled, Ending::Completed), Case::Completed);
            }
            AckStatus::Failed if failures < 2 => job.state = JobState::Waiting,
            AckStatus::Failed if has_letters => self.model.file_letter(at, Case::OutOfRetries),
            AckStatus::Failed => {
                self.model.end(at, (JobState::Settled, Ending::Failed), Case::Dropped);
            }
            _ => self.model.file_letter(at, Case::GivenUp),
        }
        Ok(())
    }

    /// The node decides when a pop reaches a job that cannot start.
    fn note_letters(&mut self) -> Result<(), String> {
        let state = self.node.state();
        for at in self.model.jobs_where(|job| job.place.is_some()) {
            let job = &self.model.jobs[at];
            let (id, offset) = job.place.map(|(id, at)| (id, at.0.cast_signed())).unwrap();
            let Some(queue) = state.queue(TENANT, job.spec.name.queue) else { continue };
            let letters = queue.letters().at(id, offset..=offset);
            let new = letters.filter(|row| self.seen.insert(row.letter.id)).count();
            if new > 0 && job.state != JobState::Settled {
                let case = self.model.doom_of(job).filter(|_| job.state == JobState::Waiting);
                self.model.file_letter(at, case.ok_or(format!("{job:?} has a dead letter"))?);
            }
            check!(new < 2, "{:?} has {new} new dead letters", self.model.jobs[at]);
        }
        Ok(())
    }

    /// Each new message must be a job of the model that has none yet, and the reverse.
    fn note_messages(&mut self) -> Result<(), String> {
        let mut new = Vec::new();
        for queue in QUEUES {
            let ids: Vec<_> = self
                .node
                .state()
                .queue(TENANT, queue)
                .iter()
                .flat_map(|it| it.partitions())
                .collect();
            for id in ids {
                self.node.read_frames(id, |offset, frame| {
                    if self.seen.insert(frame.id) {
                        let kind = frame.headers.job().kind().unwrap().to_owned();
                        let result = frame.headers.job().result();
                        new.push(((queue, kind, frame.data.to_vec(), result), (id, offset)));
                    }
                });
            }
        }
        for ((queue, kind, payload, result), place) in new {
            let job = self.model.jobs.iter_mut().find(|job| {
                (job.place, job.spec.name.queue, job.kind) == (None, queue, &*kind)
                    && (job.payload.as_bytes(), job.result) == (&*payload, result)
            });
            let unexpected = || format!("{kind} {payload:?} with {result:?} is stored in {queue}");
            job.ok_or_else(unexpected)?.place = Some(place);
        }
        let missing = self.model.jobs.iter().find(|job| job.place.is_none());
        check!(missing.is_none(), "{missing:?} is not stored");
        Ok(())
    }

    pub(super) fn compare(&mut self) -> Result<(), String> {
        // The due timers of one partition can take several milliseconds to fire.
        for _ in 0..6 {
            self.pass(STEP)?;
        }
        self.model.end_leases();
        self.note_letters()?;
        self.model.finish_batches();
        self.note_messages()?;
        let state = self.node.state();
        let current = self.model.current_batches();
        let stored = state.batches().from(queen_model::BatchNumber(0)).count();
        check!(stored == current.len(), "the node has {stored} batches");
        for at in current {
            let batch = &self.model.batches[at];
            let expected = (self.model.counts(at), batch.finished.map(|(reason, _)| reason));
            let found = state.batches().find(TENANT, id_of(batch.name));
            let found = found.map(|it| (it.counts, it.finished.map(|end| end.reason)));
            check!(found == Some(expected), "{batch:?} has {found:?}, expected {expected:?}");
        }
        Ok(())
    }
}
