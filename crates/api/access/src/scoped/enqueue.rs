//! Enqueues jobs: prepares their queues, names their partitions, and checks the grants for those.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::{CallError, JobQueue, NewJob, NewMessage, PlacedJob, PushAnswer, RequestId};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::Produce;
use crate::Error;
use crate::grants::{Names, Resource};

/// The separator that the preset `jobs` gives to a queue.
const SEPARATOR: &str = "/";

impl Scoped<'_> {
    /// Names the partition and the timer of each job. A queue that is new or unused first gets the
    /// preset `jobs`. Needs `produce` on each partition, and on the key of each timer.
    pub async fn place_jobs(
        self,
        tenant: Tenant,
        jobs: &[NewJob<'_>],
        deadline: Duration,
    ) -> Result<Vec<PlacedJob>, Error> {
        let mut queues = BTreeMap::new();
        for job in jobs {
            if !queues.contains_key(job.queue) {
                // An error about the separator would disclose something about the queue.
                self.require(
                    Produce,
                    Resource { partition: Names::Irrelevant, ..Resource::queue(job.queue) },
                )?;
                queues.insert(job.queue, self.api.jobs.job_queue(tenant, job.queue));
            }
        }
        // No queue is created unless all jobs are valid and allowed.
        let placed = self.place_in(&queues, jobs)?;
        if !queues.values().any(|queue| *queue == JobQueue::Unprepared) {
            return Ok(placed);
        }
        for (job, PlacedJob { partition, .. }) in jobs.iter().zip(&placed) {
            if let Some(queue @ JobQueue::Unprepared) = queues.get_mut(job.queue) {
                let prepared =
                    Box::pin(self.prepare_jobs(tenant, (job.queue, partition), deadline));
                *queue = JobQueue::Ready(prepared.await?);
            }
        }
        self.place_in(&queues, jobs)
    }

    fn place_in(
        self,
        queues: &BTreeMap<&str, JobQueue>,
        jobs: &[NewJob<'_>],
    ) -> Result<Vec<PlacedJob>, Error> {
        let place = |job: &NewJob<'_>| {
            let separator = match queues.get(job.queue) {
                Some(JobQueue::Ready(separator)) => separator.as_deref(),
                _ => Some(SEPARATOR),
            };
            let mut placed = job.place(separator).map_err(CallError::from)?;
            self.require(Produce, Resource::partition(job.queue, &placed.partition))?;
            if let Some(timer) = &placed.terms.timer {
                self.check_timer_key(Produce, job.queue, &timer.key)?;
            }
            placed
                .terms
                .replaced_keys
                .retain(|key| self.allows(Produce, Resource::timer_key(job.queue, key)));
            Ok(placed)
        };
        jobs.iter().map(place).collect()
    }

    /// Takes the jobs of [`Scoped::place_jobs`]. Needs `produce` on each partition.
    pub async fn enqueue(
        self,
        tenant: Tenant,
        jobs: &[NewMessage<'_>],
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, Error> {
        self.check_pushes(queen_api::Pushes::Items(jobs))?;
        Ok(self.api.jobs.enqueue(tenant, jobs, request, deadline).await?)
    }
}
