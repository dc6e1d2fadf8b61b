//! The broker's [`Jobs`].

use std::time::Duration;

use queen_api::subjects::Jobs;
use queen_api::{
    BatchStall, CallError, JobQueue, JobRead, JobStatus, NewJob, NewMessage, PushAnswer, RequestId,
    async_trait,
};
use queen_model::Batch;
use queen_record::ids::{Tenant, Uuid};
use queen_views_jobs::JobReads;
use tokio::time::{Instant, timeout_at};

use crate::service::Broker;

/// A wait looks at its jobs this often, for the rare changes that wake nobody, such as the deletion
/// of a group.
const RECHECK: Duration = Duration::from_secs(1);

#[async_trait]
impl Jobs for Broker {
    fn job_queue(&self, tenant: Tenant, queue: &str) -> JobQueue {
        let _fatal = queen_api::panic::fatal();
        self.shared.service.job_queue(tenant, queue)
    }

    fn replace_lines(&self, tenant: Tenant, jobs: &mut [NewJob<'_>]) {
        let _fatal = queen_api::panic::fatal();
        self.shared.service.replace_lines(tenant, jobs);
    }

    async fn enqueue(
        &self,
        tenant: Tenant,
        jobs: &[NewMessage<'_>],
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError> {
        self.shared.service.enqueue(tenant, jobs, request, deadline).await
    }

    fn batch(&self, tenant: Tenant, id: Uuid) -> Option<Batch> {
        let _fatal = queen_api::panic::fatal();
        self.shared.data.state.read().batches().find(tenant, id).cloned()
    }

    async fn cancel_batch(&self, batch: &Batch, deadline: Duration) -> Result<(), CallError> {
        self.shared.service.cancel_batch(batch, deadline).await
    }

    async fn stalled_batches(&self, tenant: Tenant) -> Result<Vec<(Batch, BatchStall)>, CallError> {
        self.shared
            .service
            .read(move |data| Ok(queen_views_jobs::stalled_batches(&data.views, tenant)))
            .await
    }

    async fn read_jobs(
        &self,
        tenant: Tenant,
        jobs: Vec<JobRead>,
        wait: Duration,
    ) -> Result<Vec<Option<JobStatus>>, CallError> {
        let (until, mut reads) = (Instant::now() + wait, JobReads::new(tenant, jobs));
        let mut may_wait = !wait.is_zero();
        loop {
            let statuses;
            let read = self.shared.service.read(move |data| Ok((reads.read(&data.views)?, reads)));
            (statuses, reads) = read.await?;
            let is_open =
                |it: &Option<JobStatus>| it.as_ref().is_some_and(|it| !it.state.has_ended());
            if !may_wait || statuses.is_empty() || !statuses.iter().all(is_open) {
                return Ok(statuses);
            }
            may_wait = self.await_news(&reads, until).await;
        }
    }
}

impl Broker {
    /// Waits until one of the jobs may have ended. Returns whether there is time to wait again.
    async fn await_news(&self, reads: &JobReads, until: Instant) -> bool {
        let arrivals = &self.shared.arrivals;
        let Some(waiter) = arrivals.wait_for(reads.watched()) else { return false };
        while Instant::now() < until && !arrivals.is_stopped() {
            if reads.has_news(&self.shared.data.views) {
                return true;
            }
            // A timeout only causes the next look.
            drop(timeout_at(until.min(Instant::now() + RECHECK), waiter.woken()).await);
        }
        false
    }
}
