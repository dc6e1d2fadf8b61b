//! What the manual says of batches and failure jobs, without regard to cost.

use std::collections::BTreeSet;

use queen_model::{BatchCounts, BatchEnd, BatchResult};
use queen_record::ids::{Offset, PartitionId, Uuid};
use queen_sim_node::jobs::FAILURE;

use super::Case;
use super::script::{Name, Spec};
use crate::delivery::model::SECOND;

pub(super) const WORK: &str = "work";
pub(super) const FINISH: &str = "finish";
pub(super) const EXPIRY_MS: i64 = 1000;
pub(super) const LEASE_S: i64 = 9;
pub(super) const WINDOW_S: i64 = 21;
pub(super) const RETENTION_S: i64 = 41;
pub(super) const DEADLINE_S: i64 = 61;
/// Only the queue that makes dead letters has this limit.
pub(super) const DELIVERIES_MAX: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Completed,
    Failed,
    Cancelled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobState {
    Waiting,
    Running {
        lease: Uuid,
        until: i64,
    },
    Settled,
    /// Cancelled or removed, so that not even a seek delivers it.
    Gone,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) spec: Spec,
    pub(super) kind: &'static str,
    pub(super) payload: String,
    /// What a finishing job is told.
    pub(super) result: Option<BatchResult>,
    /// The batch that its header names, and the index of the one that counts it.
    pub(super) part_of: Option<(Name, Option<usize>)>,
    /// `None` until its message has been seen.
    pub(super) place: Option<(PartitionId, Offset)>,
    pub(super) created: i64,
    /// The time from which its expiry counts.
    pub(super) ready: i64,
    pub(super) state: JobState,
    pub(super) first_ending: Option<Ending>,
    pub(super) failures: u32,
    pub(super) deliveries: u32,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) name: Name,
    payload: String,
    deadline: i64,
    pub(super) is_sealed: bool,
    pub(super) is_cancelled: bool,
    pub(super) finished: Option<(BatchEnd, i64)>,
    /// Also set once its ID has started a new batch.
    pub(super) is_removed: bool,
    identities: BTreeSet<(Name, bool)>,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) now: i64,
    pub(super) jobs: Vec<Job>,
    pub(super) batches: Vec<Batch>,
    pub(super) cases: BTreeSet<Case>,
}

impl Model {
    pub(super) fn jobs_where(&self, suits: impl Fn(&Job) -> bool) -> Vec<usize> {
        (0..self.jobs.len()).filter(|at| suits(&self.jobs[*at])).collect()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.jobs_where(|job| matches!(job.state, JobState::Running { .. }))
    }

    pub(super) fn parts_of(&self, batch: usize) -> Vec<usize> {
        self.jobs_where(|job| job.part_of.is_some_and(|(_, of)| of == Some(batch)))
    }

    pub(super) fn current_batches(&self) -> Vec<usize> {
        (0..self.batches.len()).filter(|at| !self.batches[*at].is_removed).collect()
    }

    fn named(&self, name: Name) -> Option<usize> {
        self.current_batches().into_iter().find(|at| self.batches[*at].name == name)
    }

    pub(super) fn counts(&self, batch: usize) -> BatchCounts {
        let parts = self.parts_of(batch);
        let count = |ending| {
            parts.iter().filter(|at| self.jobs[**at].first_ending == Some(ending)).count() as u64
        };
        BatchCounts {
            total: parts.len() as u64,
            completed: count(Ending::Completed),
            failed: count(Ending::Failed),
            cancelled: count(Ending::Cancelled),
        }
    }

    pub(super) fn add(&mut self, spec: Spec, kind: &'static str, payload: String) -> &mut Job {
        self.jobs.push_mut(Job {
            spec,
            kind,
            payload,
            result: None,
            part_of: None,
            place: None,
            created: self.now,
            ready: self.now,
            state: JobState::Waiting,
            first_ending: None,
            failures: 0,
            deliveries: 0,
        })
    }

    /// The batch that a producer's call fills, or `None` if the call is a duplicate.
    pub(super) fn open(&mut self, name: Name, payload: String) -> Option<usize> {
        if let Some(at) = self.named(name) {
            let batch = &mut self.batches[at];
            match batch.finished {
                None if !batch.is_sealed => return Some(at),
                Some((_, time)) if self.now > time + WINDOW_S * SECOND => batch.is_removed = true,
                _ => {
                    self.cases.insert(Case::DuplicateBatch);
                    return None;
                }
            }
            self.cases.insert(Case::Reopened);
        }
        self.batches.push(Batch {
            name,
            payload,
            deadline: self.now + DEADLINE_S * SECOND,
            is_sealed: false,
            is_cancelled: false,
            finished: None,
            is_removed: false,
            identities: BTreeSet::new(),
        });
        Some(self.batches.len() - 1)
    }

    pub(super) fn add_part(&mut self, batch: usize, spec: Spec, payload: String) {
        let Batch { name, is_sealed, ref mut identities, .. } = self.batches[batch];
        if identities.insert((spec.name, spec.priority.is_some())) {
            self.add(spec, WORK, payload).part_of = Some((name, Some(batch)));
            self.cases.extend(is_sealed.then_some(Case::AddedAfterSeal));
        } else {
            self.cases.insert(Case::DuplicatePart);
        }
    }

    /// A running job adds a part. Unless the job is a pending part, that is an ordinary job.
    pub(super) fn add_child(&mut self, parent: usize, spec: Spec, payload: String) {
        let Some((name, of)) = self.jobs[parent].part_of else { return };
        let (current, identity) = (self.named(name), (spec.name, spec.priority.is_some()));
        let is_pending = self.jobs[parent].first_ending.is_none() && of == current;
        match current.filter(|at| self.batches[*at].finished.is_none()) {
            Some(at) if is_pending => self.add_part(at, spec, payload),
            Some(at) if self.batches[at].identities.contains(&identity) => {}
            _ => self.add(spec, WORK, payload).part_of = Some((name, None)),
        }
    }

    pub(super) fn end(&mut self, at: usize, (state, ending): (JobState, Ending), case: Case) {
        let job = &mut self.jobs[at];
        if job.part_of.is_some_and(|(_, of)| of.is_some()) {
            self.cases.insert(if job.first_ending.is_none() { case } else { Case::EndedAgain });
        }
        (job.state, job.first_ending) = (state, job.first_ending.or(Some(ending)));
    }

    pub(super) fn file_letter(&mut self, at: usize, case: Case) {
        self.end(at, (JobState::Settled, Ending::Failed), case);
        let Job { spec, payload, .. } = self.jobs[at].clone();
        if spec.has_failure_job {
            self.add(Spec { has_failure_job: false, expires: false, ..spec }, FAILURE, payload);
        }
    }

    /// Why a waiting job becomes a dead letter when a pop reaches it.
    pub(super) fn doom_of(&self, job: &Job) -> Option<Case> {
        let is_limited = job.spec.name.queue == super::script::QUEUES[0];
        if job.spec.expires && self.now > job.ready + EXPIRY_MS * 1000 {
            Some(Case::Expired)
        } else {
            (is_limited && job.deliveries >= DELIVERIES_MAX).then_some(Case::OutOfDeliveries)
        }
    }

    pub(super) fn end_leases(&mut self) {
        for job in &mut self.jobs {
            if matches!(job.state, JobState::Running { until, .. } if until < self.now) {
                job.state = JobState::Waiting;
            }
        }
    }

    pub(super) fn finish_batches(&mut self) {
        for at in self.current_batches() {
            let (counts, batch) = (self.counts(at), &mut self.batches[at]);
            let (reason, case) = match batch {
                Batch { finished: Some(_), .. } => continue,
                Batch { is_cancelled: true, .. } => (BatchEnd::Cancelled, None),
                Batch { is_sealed: true, .. } if counts.pending() == 0 => {
                    (BatchEnd::Done, Some(Case::Done))
                }
                _ if self.now > batch.deadline => (BatchEnd::Deadline, Some(Case::Deadline)),
                _ => continue,
            };
            batch.finished = Some((reason, self.now));
            let (name, payload) = (batch.name, batch.payload.clone());
            self.add(Spec::plain(name), FINISH, payload).result =
                Some(BatchResult { reason, counts });
            self.cases.extend(case);
        }
    }
}
