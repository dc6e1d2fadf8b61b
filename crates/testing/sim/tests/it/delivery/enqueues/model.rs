//! The naive model: a list of all jobs, and linear searches.

use std::collections::BTreeSet;

use queen_broker::api::{JobCall, JobState};
use queen_record::ids::Uuid;

use super::Case;
use super::script::{Form, Spec};

/// One call to enqueue a job.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) spec: Spec,
    pub(super) id: String,
    /// A transaction has none.
    pub(super) repetition: Option<JobCall>,
    /// The cluster version by which it is placed.
    pub(super) version: u32,
}

#[derive(Debug)]
pub(super) struct Job {
    pub(super) call: Call,
    pub(super) partition: String,
    pub(super) timer_key: Option<String>,
    pub(super) message_id: Uuid,
    pub(super) state: JobState,
    pub(super) due: i64,
    /// The node decides the order of timers that are due together, so this is read from it.
    pub(super) offset: Option<u64>,
    pub(super) lease: Option<Uuid>,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) jobs: Vec<Job>,
    pub(super) cases: BTreeSet<Case>,
}

/// The jobs that wait for each other. An unordered job has none.
#[derive(PartialEq)]
enum Line {
    Ordered(&'static str),
    Named([&'static str; 3]),
}

impl Spec {
    fn line(&self) -> Option<Line> {
        match self.form {
            Form::Unordered => None,
            Form::Ordered | Form::OrderedDebounced(_) => Some(Line::Ordered(self.key)),
            Form::Unique(name) | Form::Debounced(name) => {
                Some(Line::Named([self.key, self.kind, name]))
            }
        }
    }

    pub(super) fn conflates(&self) -> bool {
        matches!(self.line(), Some(Line::Named(_)))
    }

    fn has_name(&self) -> bool {
        !matches!(self.form, Form::Unordered | Form::Ordered)
    }
}

impl Call {
    pub(super) fn is_namesake(&self, other: &Self) -> bool {
        let identity = |Spec { kind, key, .. }: Spec| (kind, key);
        self.id == other.id
            && identity(self.spec) == identity(other.spec)
            && self.spec.line() == other.spec.line()
    }
}

impl Model {
    /// Whether the call stores nothing. `ending` is the job that its commit completes.
    pub(super) fn is_duplicate(&mut self, call: &Call, ending: Option<usize>) -> bool {
        let namesakes = || self.jobs.iter().enumerate().filter(|(_, it)| it.call.is_namesake(call));
        let newest = namesakes().next_back();
        let (case, is_duplicate) = match newest {
            _ if call.spec.has_name() => return false,
            _ if namesakes().any(|(_, it)| it.state == JobState::Scheduled) => {
                (Case::DuplicateOfTimer, true)
            }
            None => return false,
            Some((at, _)) if Some(at) == ending => (Case::OwnSuccessor, false),
            Some((_, job)) if job.state == JobState::Cancelled => (Case::StoredAfterCancel, false),
            Some(_) => (Case::DuplicateOfMessage, true),
        };
        self.cases.insert(case);
        is_duplicate
    }

    pub(super) fn add(&mut self, job: Job) {
        let Spec { kind, key, form, .. } = job.call.spec;
        for earlier in self.jobs.iter_mut().filter(|it| it.state == JobState::Scheduled) {
            let spec = earlier.call.spec;
            if spec.has_name() && (spec.kind, spec.key, spec.form) == (kind, key, form) {
                earlier.state = JobState::Replaced;
                self.cases.insert(Case::ReplacedTimer);
            }
        }
        self.jobs.push(job);
    }

    pub(super) fn fire(&mut self, now: i64) {
        for job in
            self.jobs.iter_mut().filter(|it| it.state == JobState::Scheduled && it.due <= now)
        {
            job.state = JobState::Waiting;
        }
    }

    /// The other stored jobs of a job's line.
    fn neighbours(&self, job: &Job) -> impl Iterator<Item = &Job> {
        let (line, offset) = (job.call.spec.line(), job.offset);
        self.jobs.iter().filter(move |it| {
            line.is_some()
                && it.call.spec.line() == line
                && it.offset.is_some()
                && it.offset != offset
        })
    }

    /// Of the waiting jobs of a name, only the newest remains.
    pub(super) fn conflate(&mut self) {
        for at in self.having(JobState::Waiting) {
            let job = &self.jobs[at];
            if job.call.spec.conflates() && self.neighbours(job).any(|it| it.offset > job.offset) {
                self.jobs[at].state = JobState::Replaced;
                self.cases.insert(Case::ReplacedMessage);
            }
        }
    }

    pub(super) fn having(&self, state: JobState) -> Vec<usize> {
        (0..self.jobs.len()).filter(|at| self.jobs[*at].state == state).collect()
    }

    /// The jobs that a pop may return.
    pub(super) fn ready(&mut self) -> Vec<usize> {
        let mut ready = self.having(JobState::Waiting);
        let waiting = ready.len();
        ready.retain(|at| self.neighbours(&self.jobs[*at]).all(|it| it.state != JobState::Running));
        self.cases.extend((ready.len() < waiting).then_some(Case::WaitsBehindRunning));
        ready.retain(|at| {
            let job = &self.jobs[*at];
            self.neighbours(job).all(|it| it.state != JobState::Waiting || it.offset > job.offset)
        });
        ready
    }
}
