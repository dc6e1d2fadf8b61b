//! Enqueues jobs: prepares their queues, names their partitions, and checks the grants for those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_api::{
    CallError, JobQueue, NewJob, NewMessage, PlacedJob, PushAnswer, QueueChange, RequestId,
};
use queen_model::Features;
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::Produce;
use crate::Error;
use crate::grants::{Names, Resource};

/// The separator that the preset `jobs` gives to a queue.
const SEPARATOR: &str = "/";

impl Scoped<'_> {
    /// Names the partition and the timer of each job. A queue that is new or unused first gets the
    /// preset `jobs`, and a customer key gives a separator to any queue. Needs `produce` on each partition, and on the key of each timer.
    pub async fn place_jobs(
        self,
        tenant: Tenant,
        jobs: &mut [NewJob<'_>],
        deadline: Duration,
    ) -> Result<Vec<PlacedJob>, Error> {
        self.api.jobs.replace_lines(tenant, jobs);
        let jobs = &*jobs;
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
        let placed = self.place_in(&queues, jobs, Some(SEPARATOR))?;
        let mut prepared = BTreeSet::new();
        for (job, PlacedJob { partition, .. }) in jobs.iter().zip(&placed) {
            let has_key = job.key.is_some();
            if let Some(queue) = queues.get_mut(job.queue)
                && queue.needs_preparing(has_key)
                && prepared.insert((job.queue, has_key))
            {
                let place = (job.queue, partition.as_str());
                *queue = Box::pin(self.prepare_queue(tenant, place, has_key, deadline)).await?;
            }
        }
        if prepared.is_empty() { Ok(placed) } else { self.place_in(&queues, jobs, None) }
    }

    /// Gives a queue that is new or unused the preset `jobs`, and returns its separator. Needs
    /// `produce` on the partition, with which a push would create the queue too.
    pub async fn prepare_jobs(
        self,
        tenant: Tenant,
        place: (&str, &str),
        deadline: Duration,
    ) -> Result<Option<String>, Error> {
        Ok(self.prepare_queue(tenant, place, false, deadline).await?.separator)
    }

    async fn prepare_queue(
        self,
        tenant: Tenant,
        (queue, partition): (&str, &str),
        has_key: bool,
        deadline: Duration,
    ) -> Result<JobQueue, Error> {
        self.require(Produce, Resource::partition(queue, partition))?;
        let change = QueueChange::for_jobs(tenant, queue.to_owned(), has_key);
        self.api.queues.configure_queue(change, deadline).await?;
        Ok(self.api.jobs.job_queue(tenant, queue))
    }

    /// `expected` is the separator of a queue that has none yet.
    fn place_in(
        self,
        queues: &BTreeMap<&str, JobQueue>,
        jobs: &[NewJob<'_>],
        expected: Option<&str>,
    ) -> Result<Vec<PlacedJob>, Error> {
        let place = |job: &NewJob<'_>| {
            let Some(queue) = queues.get(job.queue) else { unreachable!("each queue was read") };
            let separator = queue.separator.as_deref().or(expected);
            let may_produce =
                |name: &str| self.allows(Produce, Resource::partition(job.queue, name));
            let mut placed = job.place(separator, queue.features).map_err(CallError::from)?;
            if !may_produce(&placed.partition) {
                // A grant can name single spread partitions, and then covers no line.
                if may_produce(placed.former_partition()) {
                    placed = job.place(separator, Features::default()).map_err(CallError::from)?;
                }
                self.require(Produce, Resource::partition(job.queue, &placed.partition))?;
            }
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
