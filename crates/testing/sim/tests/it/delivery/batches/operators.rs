//! What ends a part without its worker.

use queen_broker::cycle::{
    BatchCommand, Command, DeleteGroupCommand, DeleteQueueCommand, SeekCommand,
};
use queen_model::BatchNumber;
use queen_planner::consume::Place;
use queen_record::ids::Offset;
use queen_sim_node::jobs::GROUP;

use super::Case;
use super::model::{Ending, Job, JobState, RETENTION_S};
use super::script::Step;
use super::world::{World, id_of};
use crate::delivery::check;
use crate::delivery::model::SECOND;
use crate::delivery::unordered::client::TENANT;
use crate::delivery::world::choose;

fn is_open(job: &Job) -> bool {
    matches!(job.state, JobState::Waiting | JobState::Running { .. })
}

impl World {
    pub(super) fn operate(&mut self, step: &Step) -> Result<(), String> {
        let stored = self.model.jobs_where(|job| job.state != JobState::Gone);
        let (open, batches) = (self.model.jobs_where(is_open), self.model.current_batches());
        let (job, batch) = (|pick| choose(&stored, pick), |pick| choose(&batches, pick));
        match *step {
            Step::Cancel(pick) => choose(&open, pick).map(|at| self.cancel(at)),
            Step::CancelBatch(pick) => batch(pick).map(|at| self.cancel_batch(at)),
            Step::RemoveBatch(pick) => batch(pick).map(|at| self.remove_batch(at)),
            Step::Purge(pick) => job(pick).map(|at| self.purge(at)),
            Step::Erase(pick) => job(pick).map(|at| self.erase(at)),
            Step::SeekToEnd(pick) => job(pick).map(|at| self.seek(at, true)),
            Step::SeekToStart(pick) => job(pick).map(|at| self.seek(at, false)),
            Step::Retain => Some(self.retain()),
            Step::DeleteGroup(queue) => Some(self.delete_group(queue)),
            Step::DeleteQueue(queue) => Some(self.delete_queue(queue)),
            _ => unreachable!("{step:?} is not an operator's"),
        }
        .unwrap_or(Ok(()))
    }

    fn remove(&mut self, jobs: Vec<usize>, case: Case) {
        for at in jobs {
            self.model.end(at, (JobState::Gone, Ending::Cancelled), case);
        }
    }

    /// The stored jobs in the partition of this one.
    fn neighbours(&self, at: usize) -> Vec<usize> {
        let id = self.model.jobs[at].place.unwrap().0;
        self.model.jobs_where(|job| job.state != JobState::Gone && job.place.unwrap().0 == id)
    }

    fn stored_in(&self, queue: &str) -> Vec<usize> {
        self.model.jobs_where(|job| job.state != JobState::Gone && job.spec.name.queue == queue)
    }

    fn rewind(&mut self, jobs: Vec<usize>) {
        for at in jobs {
            let job = &mut self.model.jobs[at];
            (job.state, job.failures, job.deliveries) = (JobState::Waiting, 0, 0);
        }
    }

    fn cancel(&mut self, at: usize) -> Result<(), String> {
        let (id, offset) = self.model.jobs[at].place.unwrap();
        self.remove(vec![at], Case::Cancelled);
        self.node.ask(|reply| Command::Cancel(TENANT, (id, vec![offset]), reply)).map(drop)
    }

    fn cancel_batch(&mut self, at: usize) -> Result<(), String> {
        let mut pending = self.model.parts_of(at);
        pending.retain(|part| self.model.jobs[*part].first_ending.is_none());
        self.remove(pending, Case::CancelledWithBatch);
        let batch = &mut self.model.batches[at];
        (batch.is_sealed, batch.is_cancelled) = (true, true);
        let id = id_of(batch.name);
        let message_id = self.node.state().batches().find(TENANT, id).unwrap().message_id;
        self.node.ask(|reply| Command::Batches(BatchCommand::Cancel(TENANT, id, message_id), reply))
    }

    fn remove_batch(&mut self, at: usize) -> Result<(), String> {
        self.model.batches[at].is_removed = true;
        let numbers = vec![BatchNumber::of(TENANT, id_of(self.model.batches[at].name))];
        self.node.ask(|reply| Command::Batches(BatchCommand::Remove(numbers), reply))
    }

    fn purge(&mut self, at: usize) -> Result<(), String> {
        let id = self.model.jobs[at].place.unwrap().0;
        self.remove(self.neighbours(at), Case::Purged);
        let found = self.node.source().purge(id, self.node.now()).map_err(|it| it.to_string())?;
        self.node.ask(|reply| Command::Trim(Vec::from_iter(found.map(|(trim, _)| trim)), reply))
    }

    fn erase(&mut self, at: usize) -> Result<(), String> {
        let id = self.model.jobs[at].place.unwrap().0;
        self.remove(self.neighbours(at), Case::Erased);
        self.node.ask(|reply| Command::Erase(vec![id], reply))
    }

    fn seek(&mut self, at: usize, is_to_end: bool) -> Result<(), String> {
        let Job { spec, place, .. } = self.model.jobs[at];
        let (id, jobs) = (place.unwrap().0, self.neighbours(at));
        let end = self.node.state().partition(id).unwrap().next_offset();
        if is_to_end {
            for at in jobs {
                self.model.end(at, (JobState::Settled, Ending::Cancelled), Case::Skipped);
            }
        } else {
            self.rewind(jobs);
        }
        let places = vec![(id, Place::Next(if is_to_end { end } else { Offset(0) }))];
        let (queue, group) = (spec.name.queue.into(), GROUP.into());
        let seek = |reply| SeekCommand { tenant: TENANT, queue, group, places, reply };
        self.node.ask(|reply| Command::Seek(seek(reply))).map(drop)
    }

    fn retain(&mut self) -> Result<(), String> {
        self.node.retain()?;
        let state = self.node.state();
        let removed = self.model.jobs_where(|job| {
            let (id, offset) = job.place.unwrap();
            job.state != JobState::Gone
                && state.partition(id).is_none_or(|it| offset < it.log_start())
        });
        drop(state);
        for job in removed.iter().map(|at| &self.model.jobs[*at]) {
            let is_old = self.model.now > job.created + RETENTION_S * SECOND;
            check!(is_old, "retention has removed {job:?}");
        }
        self.remove(removed, Case::Retained);
        Ok(())
    }

    /// The next pop creates the group again, and it starts with the oldest job.
    fn delete_group(&mut self, name: &'static str) -> Result<(), String> {
        for at in self.stored_in(name) {
            self.model.end(at, (JobState::Settled, Ending::Cancelled), Case::GroupDeleted);
        }
        self.rewind(self.stored_in(name));
        let (group, queue) = (GROUP.into(), Some(name.into()));
        let command =
            |reply| DeleteGroupCommand { tenant: TENANT, group, queue, metadata: true, reply };
        self.node.ask(|reply| Command::DeleteGroup(command(reply)))?;
        self.compare()?;
        self.pop(name)
    }

    fn delete_queue(&mut self, queue: &'static str) -> Result<(), String> {
        self.remove(self.stored_in(queue), Case::QueueDeleted);
        for batch in &mut self.model.batches {
            batch.is_removed |= batch.name.queue == queue;
        }
        let command = |reply| DeleteQueueCommand((TENANT, queue.into()), reply);
        self.node.ask(|reply| Command::DeleteQueue(command(reply)))?;
        self.create(queue)
    }
}
