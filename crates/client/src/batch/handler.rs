//! The batches and parts that a handler adds to its checkpoints and its commit (rule B3).

use std::sync::Arc;

use super::status::FinishedBatch;
use super::{Head, NewBatch, Step, encode_part};
use crate::enqueue::NewJob;
use crate::error::Error;
use crate::worker::job::Job;

/// A batch to which a handler adds parts. They are stored with its next checkpoint or its commit.
///
/// One of those takes up to 10,000 parts of a batch, so a handler with more needs checkpoints.
#[derive(Debug)]
#[must_use = "a batch finishes only after `seal`"]
pub struct JobBatch {
    job: Job,
    head: Arc<Head>,
}

/// What a transaction does with batches. Each batch has one entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batches(Vec<(Arc<Head>, Step)>);

impl Job {
    /// Why its batch has finished, and the counts, if it is a finishing job.
    pub fn batch(&self) -> Option<&FinishedBatch> {
        self.message().batch.as_deref()
    }

    /// Adds a part to the batch of this job, with the next checkpoint or the commit. Its ID is
    /// optional. It fails if this job is no part.
    pub fn add_part<R>(&self, part: NewJob<R>) -> Result<(), Error> {
        let message = self.message();
        let Some(batch) = message.part_of.as_deref() else {
            return Err(Error::invalid(format!(
                "{message} is no part of a batch, so it cannot add one: use `enqueue`"
            )));
        };
        let mut part = part.into_part()?;
        part.terms.part_of = Some(batch.to_owned());
        self.enqueue(part);
        Ok(())
    }

    /// Opens or continues a batch with the next checkpoint or the commit. If the batch is sealed
    /// already, it gets no parts, and the rest still commits.
    pub fn open_batch<R>(&self, batch: impl Into<NewBatch<R>>) -> Result<JobBatch, Error> {
        let head = Arc::new(Head::of(batch.into(), self.middleware())?);
        let batch = JobBatch { job: self.clone(), head };
        batch.add(Step::default());
        Ok(batch)
    }
}

impl JobBatch {
    /// Adds a part, which needs an ID and a kind that names its group.
    pub fn enqueue<R>(&self, part: NewJob<R>) -> Result<(), Error> {
        self.add(Step { parts: vec![encode_part(part, self.job.middleware())?], seals: false });
        Ok(())
    }

    /// Seals the batch with the next checkpoint or the commit.
    pub fn seal(self) {
        self.add(Step { parts: Vec::new(), seals: true });
    }

    fn add(&self, step: Step) {
        self.job.with_ack(|mut writes| {
            writes.batches.add(Arc::clone(&self.head), step);
            writes
        });
    }
}

impl Batches {
    pub(crate) fn append(&mut self, other: Self) {
        for (head, step) in other.0 {
            self.add(head, step);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The job of each batch, as JSON.
    pub(crate) fn encode(&self) -> impl Iterator<Item = Result<String, Error>> {
        self.0.iter().map(|(head, step)| head.encode(step, None, None))
    }

    fn add(&mut self, head: Arc<Head>, step: Step) {
        match self.0.iter_mut().rfind(|(known, _)| known.name() == head.name()) {
            Some((_, earlier)) => {
                earlier.parts.extend(step.parts);
                earlier.seals |= step.seals;
            }
            None => self.0.push((head, step)),
        }
    }
}
