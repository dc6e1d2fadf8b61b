//! Enqueues jobs of a kind, and reads their states.

use std::time::Duration;

use async_trait::async_trait;
use queen_model::Batch;
use queen_record::ids::{Tenant, Uuid};

use crate::{
    BatchStall, CallError, JobQueue, JobRead, JobStatus, NewJob, NewMessage, PushAnswer, RequestId,
};

/// Enqueues jobs of a kind, and reads their states.
#[async_trait]
pub trait Jobs: Send + Sync {
    /// What an enqueue needs to know about a queue, from memory only.
    fn job_queue(&self, tenant: Tenant, queue: &str) -> JobQueue;

    /// Takes the partition from each job that names a line of the tenant. A job without a customer
    /// key gets that of the line. It reads from memory only.
    ///
    /// A handler can enqueue under its own job's partition. The broker has chosen that name, so it
    /// asks for no order.
    fn replace_lines(&self, tenant: Tenant, jobs: &mut [NewJob<'_>]);

    /// Stores messages that each have [`NewMessage::job`]. Returns one answer for each, in order.
    /// Only the leader takes them.
    async fn enqueue(
        &self,
        tenant: Tenant,
        jobs: &[NewMessage<'_>],
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError>;

    /// One answer for each job, which is `None` if nothing is known of it. It waits up to `wait`
    /// while all are found and none has ended.
    async fn read_jobs(
        &self,
        tenant: Tenant,
        jobs: Vec<JobRead>,
        wait: Duration,
    ) -> Result<Vec<Option<JobStatus>>, CallError>;

    /// The batch with this ID, from memory only.
    fn batch(&self, tenant: Tenant, id: Uuid) -> Option<Batch>;

    /// Seals a batch, and begins to cancel its pending parts. Only the leader takes this.
    async fn cancel_batch(&self, batch: &Batch, deadline: Duration) -> Result<(), CallError>;

    /// The unfinished batches of a tenant that need attention, up to a limit.
    async fn stalled_batches(&self, tenant: Tenant) -> Result<Vec<(Batch, BatchStall)>, CallError>;
}
