//! Carries out each step on the node and in the model, and compares them.

use queen_broker::api::{
    Ack, AckStatus, Acks, GroupAck, JobCall, JobRead, JobStart, JobState, NewJob, NewMessage,
    PlacedJob, TimerChange,
};
use queen_broker::cycle::{Command, PreparedTransaction, TimerChanges};
use queen_broker::prepare::Prepared;
use queen_model::OptionValue::{Boolean, Number, Text};
use queen_model::{FLOOR_VERSION, Features, KINDS_VERSION, Partitions};
use queen_planner_ingest::push::PushVerdict;
use queen_record::headers::{HeaderLimits, HeadersBuilder};
use queen_record::ids::{Offset, PartitionId, Uuid};
use queen_sim_node::node::EPOCH;
use queen_views_jobs::JobReads;

use super::Case;
use super::model::{Call, Job, Model};
use super::script::{Form, Spec, Step, Way};
use crate::delivery::acks::verdicts_of;
use crate::delivery::check;
use crate::delivery::model::SECOND;
use crate::delivery::node::Node;
use crate::delivery::unordered::client::{TENANT, configure, pop_request};
use crate::delivery::world::{QUEUE, STEP, TENTH, choose};

const GROUP: &str = "workers";
/// A job's delay is a second, so no timer is due during a step.
const WAIT: i64 = 6 * TENTH;

pub(super) struct World {
    pub(super) model: Model,
    node: Node,
    now: i64,
    /// The calls that can be repeated.
    calls: Vec<Call>,
    counter: u64,
    /// The cluster version by which jobs are placed. A new leader switches it, so that duplicates
    /// and repetitions cross it in both directions.
    version: u32,
}

impl Call {
    fn place(&self) -> PlacedJob {
        let Spec { kind, key, form, is_delayed, .. } = self.spec;
        let start = if is_delayed { JobStart::After(SECOND) } else { JobStart::Now };
        let mut job =
            NewJob { queue: QUEUE, kind, id: &self.id, key: Some(key), start, ..NewJob::default() };
        (job.partition, job.unique, job.debounce) = match form {
            Form::Unordered => (None, None, None),
            Form::Ordered => (Some("p"), None, None),
            Form::Unique(name) => (None, Some(name), None),
            Form::Debounced(name) => (None, None, Some(name)),
            Form::OrderedDebounced(name) => (Some("p"), None, Some(name)),
        };
        let mut placed = job.place(Some("/"), Features::of(self.version)).unwrap();
        placed.terms.call = self.repetition;
        placed
    }
}

/// The verdict on each item, in the order of the request.
fn in_order(places: &[(u32, u32)], parts: &[Vec<PushVerdict>]) -> Vec<PushVerdict> {
    places.iter().map(|&(part, item)| parts[part as usize][item as usize].clone()).collect()
}

impl World {
    pub(super) fn new() -> Self {
        let mut node = Node::new(false, EPOCH);
        let options = [
            ("preset", Text("recommended".into())),
            ("unorderedSpread", Boolean(true)),
            ("leaseTime", Number(3600)),
            ("dedupWindowSeconds", Number(3600)),
        ];
        configure(&mut node, &options).unwrap();
        let mut world = Self {
            model: Model::default(),
            node,
            now: EPOCH,
            calls: Vec::new(),
            counter: 0,
            version: KINDS_VERSION,
        };
        world.step(&Step::Pop).unwrap();
        world
    }

    pub(super) fn step(&mut self, step: &Step) -> Result<(), String> {
        // The due timers of one partition can take several milliseconds to fire.
        let pauses =
            if matches!(step, Step::Wait) { &[WAIT, 0, 0, 0, 0, 0, 0, 0][..] } else { &[0] };
        for pause in pauses {
            self.now += STEP + pause;
            self.node.begin_step(self.now);
            self.node.settle()?;
        }
        self.model.fire(self.now);
        let running = |pick: &u64| choose(&self.model.having(JobState::Running), *pick);
        match step {
            Step::Enqueue(specs, way) => {
                let calls: Vec<_> = specs.iter().map(|it| self.new_call(*it, *way)).collect();
                self.enqueue(&calls, *way, None)
            }
            Step::Repeat(pick) => self.repeat(*pick),
            Step::Pop => self.pop(),
            Step::Complete(pick) => {
                running(pick).map_or(Ok(()), |at| self.end(at, JobState::Completed))
            }
            Step::GiveUp(pick) => running(pick).map_or(Ok(()), |at| self.end(at, JobState::Failed)),
            Step::Continue { pick, is_delayed } => running(pick).map_or(Ok(()), |at| {
                let mut call = Call {
                    repetition: None,
                    version: self.version,
                    ..self.model.jobs[at].call.clone()
                };
                call.spec.is_delayed |= *is_delayed;
                self.enqueue(&[call], Way::Transaction, Some(at))
            }),
            Step::Cancel(pick) => self.cancel(*pick),
            Step::Wait => Ok(()),
            Step::ChangeLeader => {
                self.version = FLOOR_VERSION + KINDS_VERSION - self.version;
                self.node.change_leader()
            }
            Step::Restart { checkpoints } => self.node.restart(*checkpoints, false),
        }?;
        self.compare()
    }

    fn new_call(&mut self, spec: Spec, way: Way) -> Call {
        self.counter += 1;
        let digest = Uuid((u128::from(self.counter) << 72).to_le_bytes());
        let (owns_id, bytes_max) = (spec.id.is_none(), u64::MAX);
        let repetition = JobCall { digest, owner: TENANT, bytes_max, owns_id, is_internal: false };
        let id = spec.id.map_or_else(|| digest.to_string(), str::to_owned);
        let repetition = (way != Way::Transaction).then_some(repetition);
        let call = Call { spec, id, repetition, version: self.version };
        self.calls.extend(call.repetition.map(|_| call.clone()));
        call
    }

    fn prepare(&self, calls: &[Call]) -> Prepared {
        let content = |call: &Call| {
            let mut headers = HeadersBuilder::new(HeaderLimits::default());
            headers.add("kind", call.spec.kind).unwrap();
            (call.place(), headers.finish())
        };
        let contents: Vec<_> = calls.iter().map(content).collect();
        let items = calls.iter().zip(&contents).map(|(call, (placed, headers))| NewMessage {
            queue: QUEUE,
            partition: &placed.partition,
            transaction_id: Some(&call.id),
            payload: b"1",
            headers: headers.block(),
            job: Some(&placed.terms),
            ..NewMessage::default()
        });
        self.node.prepare(TENANT, &items.collect::<Vec<_>>())
    }

    /// Plans all requests before any of them is committed.
    fn send<'a>(
        &mut self,
        requests: impl Iterator<Item = &'a [Call]>,
    ) -> Result<Vec<PushVerdict>, String> {
        self.node.hold_commits(true);
        let mut sent = Vec::new();
        for calls in requests {
            let Prepared { parts, places } = self.prepare(calls);
            sent.push((places, self.node.start(|reply| Command::Push(parts, reply))?));
        }
        self.node.hold_commits(false);
        self.node.settle()?;
        let mut verdicts = Vec::new();
        for (places, mut pending) in sent {
            let pushed = pending.try_recv().unwrap().map_err(|error| error.to_string())?;
            let parts: Result<Vec<_>, _> = pushed.parts.into_iter().collect();
            verdicts.extend(in_order(&places, &parts.map_err(|error| error.to_string())?));
        }
        Ok(verdicts)
    }

    /// `ending` is the job that the same transaction completes.
    fn enqueue(&mut self, calls: &[Call], way: Way, ending: Option<usize>) -> Result<(), String> {
        let verdicts = match way {
            Way::OneRequest => self.send([calls].into_iter())?,
            Way::Race => self.send(calls.chunks(1))?,
            Way::Transaction => {
                let Prepared { parts, places } = self.prepare(calls);
                let mut transaction = PreparedTransaction::new(TENANT, parts);
                let ack = ending.map(|at| self.ack_of(at, AckStatus::Completed));
                transaction.acks.extend(ack.map(|ack| GroupAck::new(GROUP.into(), ack)));
                let outcome =
                    self.node.ask(|reply| Command::Transaction(Box::new(transaction), reply))?;
                in_order(&places, &verdicts_of(outcome)?.map_err(|full| format!("{full:?}"))?)
            }
        };
        ending.inspect(|at| self.model.jobs[*at].state = JobState::Completed);
        for (call, verdict) in calls.iter().zip(verdicts) {
            let stored = match verdict {
                PushVerdict::Queued { offset, id } => {
                    Some((id, JobState::Waiting, 0, Some(offset.0)))
                }
                PushVerdict::Timer(it) if !it.is_duplicate => {
                    Some((it.id, JobState::Scheduled, it.due.0, None))
                }
                _ => None,
            };
            check!(
                stored.is_none() == self.model.is_duplicate(call, ending),
                "{call:?} got {verdict:?}"
            );
            let Some((message_id, state, due, offset)) = stored else { continue };
            check!(offset.is_none() == call.spec.is_delayed, "{call:?} got {verdict:?}");
            check!(due < self.now + SECOND + STEP, "{call:?} is due too late");
            let PlacedJob { partition, terms } = call.place();
            let (call, timer_key) = (call.clone(), terms.timer.map(|timer| timer.key));
            self.model.add(Job {
                call,
                partition,
                timer_key,
                message_id,
                state,
                due,
                offset,
                lease: None,
            });
        }
        Ok(())
    }

    /// A job that it stored would be missing in the model, which a later pop or read shows.
    fn repeat(&mut self, pick: u64) -> Result<(), String> {
        let Some(at) = choose(&(0..self.calls.len()).collect::<Vec<_>>(), pick) else {
            return Ok(());
        };
        let call = Call { version: self.version, ..self.calls[at].clone() };
        let PlacedJob { partition, terms } = call.place();
        let (partition, verdict) =
            match self.send([std::slice::from_ref(&call)].into_iter())?.remove(0) {
                PushVerdict::Elsewhere(home, verdict) => {
                    (terms.homes.unwrap().name(home).into_owned(), *verdict)
                }
                verdict => (partition, verdict),
            };
        let stored = match verdict {
            PushVerdict::Queued { id, .. } => Some(id),
            PushVerdict::Timer(timer) => (!timer.is_duplicate).then_some(timer.id),
            PushVerdict::Duplicate(_) | PushVerdict::Elsewhere(..) | PushVerdict::LeftOut => None,
        };
        let first = self.model.jobs.iter().find(|job| job.call.repetition == call.repetition);
        check!(
            stored.zip(Some(&partition)) == first.map(|job| (job.message_id, &job.partition)),
            "{call:?} got {verdict:?} after {first:?}"
        );
        self.model
            .cases
            .extend(first.filter(|job| job.state.has_ended()).map(|_| Case::RepeatedAfterEnd));
        Ok(())
    }

    fn pop(&mut self) -> Result<(), String> {
        self.counter += 1;
        let (token, request) = (self.counter, pop_request(GROUP, |_| {}));
        let granted = self.node.ask(|reply| Command::Pop(token, request, reply))?;
        let ready = self.model.ready();
        let Some(claim) = granted.claims.first() else {
            check!(
                ready.is_empty(),
                "the pop is empty, but {:?} is ready",
                self.model.jobs[ready[0]]
            );
            return Ok(());
        };
        let is_claimed =
            |job: &Job| job.partition == *claim.name && job.offset == Some(claim.first.0);
        let at = ready.into_iter().find(|at| is_claimed(&self.model.jobs[*at]));
        let at = at.ok_or_else(|| format!("{:?} of {} is not ready", claim.first, claim.name))?;
        (self.model.jobs[at].state, self.model.jobs[at].lease) = (JobState::Running, granted.lease);
        Ok(())
    }

    fn id_of(&self, job: &Job) -> PartitionId {
        let state = self.node.state();
        state.partition_named(state.queue(TENANT, QUEUE).unwrap(), &job.partition).unwrap()
    }

    fn ack_of(&self, at: usize, status: AckStatus) -> Ack {
        let job = &self.model.jobs[at];
        Ack::new(
            job.call.id.clone(),
            Some(self.id_of(job)),
            job.lease.map(|it| it.to_string()),
            status,
        )
    }

    fn end(&mut self, at: usize, state: JobState) -> Result<(), String> {
        let status =
            if state == JobState::Failed { AckStatus::DeadLetter } else { AckStatus::Completed };
        let acks = Acks::new(TENANT, GROUP.into(), vec![self.ack_of(at, status)]);
        let result = self.node.ask(|reply| Command::Ack(acks, reply))?.remove(0);
        self.model.jobs[at].state = state;
        result.map(drop).map_err(|error| format!("the ack was refused: {error:?}"))
    }

    /// Cancels a delayed job, or a waiting one that has replaced none.
    fn cancel(&mut self, pick: u64) -> Result<(), String> {
        let mut open = self.model.having(JobState::Waiting);
        open.retain(|at| !self.model.jobs[*at].call.spec.conflates());
        open.extend(self.model.having(JobState::Scheduled));
        let Some(at) = choose(&open, pick) else { return Ok(()) };
        self.model.jobs[at].state = JobState::Cancelled;
        let job = &self.model.jobs[at];
        if let Some(offset) = job.offset {
            let named = (self.id_of(job), vec![Offset(offset)]);
            return self.node.ask(|reply| Command::Cancel(TENANT, named, reply)).map(drop);
        }
        let change = TimerChange::cancel_job(
            QUEUE.into(),
            job.timer_key.clone().unwrap(),
            job.call.id.clone(),
        );
        let changes = TimerChanges::new(TENANT, vec![change], None);
        self.node.ask(|reply| Command::Timers(changes, reply)).map(drop)
    }

    fn compare(&mut self) -> Result<(), String> {
        let read = |job: &Job| JobRead {
            queue: QUEUE.into(),
            scope: Partitions::One(job.partition.clone()),
            id: job.call.id.clone(),
            kind: Some(job.call.spec.kind.into()),
            group: GROUP.into(),
            message_id: Some(job.message_id),
            offset: None,
            wants_result: false,
        };
        let mut reads = JobReads::new(TENANT, self.model.jobs.iter().map(read).collect());
        let statuses = reads.read(&self.node.views).map_err(|error| error.to_string())?;
        for (job, status) in self.model.jobs.iter_mut().zip(&statuses) {
            if job.state == JobState::Waiting && job.offset.is_none() {
                job.offset = status.as_ref().and_then(|it| it.offset).map(|it| it.0);
            }
        }
        self.model.conflate();
        for (job, status) in self.model.jobs.iter().zip(statuses) {
            let seen = status.map(|it| (it.state, it.offset.map(|offset| offset.0)));
            // The node remembers one ended timer of each identity, and reads an earlier one as its namesake.
            let has_namesake =
                self.model.jobs.iter().filter(|it| it.call.is_namesake(&job.call)).count() > 1;
            let may_be_forgotten = job.offset.is_none() && job.state.has_ended() && has_namesake;
            let is_right =
                seen == Some((job.state, job.offset)) || may_be_forgotten && seen.is_some();
            check!(is_right, "{job:?} is read as {seen:?}");
        }
        Ok(())
    }
}
