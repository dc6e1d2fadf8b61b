//! Queues, their options and their counts.

use std::time::Duration;

use async_trait::async_trait;
use queen_model::RetryPolicy;
use queen_record::ids::Tenant;

use crate::{
    BusyPartitions, CallError, Configured, Label, LabelSummary, Overview, QueueChange, QueueDepth,
    QueueDetail, QueueLiveness, QueueSummary, QueueTotals,
};

/// Queues, their options and their counts.
#[async_trait]
pub trait Queues: Send + Sync {
    /// Creates a queue or changes its options.
    async fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, CallError>;

    /// Removes a queue with everything in it; whether it existed.
    async fn delete_queue(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, CallError>;

    /// A queue's options, from memory only.
    fn queue_options(&self, tenant: Tenant, queue: &str) -> Option<queen_model::QueueOptions>;

    /// The retry policy in effect for a queue, from memory only.
    fn retry_policy(&self, tenant: Tenant, queue: &str) -> Option<RetryPolicy>;

    /// All queues, newest first; counts only with `counts`.
    async fn queues(&self, tenant: Tenant, counts: bool) -> Result<Vec<QueueSummary>, CallError>;

    /// One queue with its partitions and totals.
    async fn queue(
        &self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> Result<Option<(QueueDetail, QueueTotals)>, CallError>;

    /// What is left on a queue, for one group or for the slowest of each partition.
    async fn depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
        partitions_max: usize,
    ) -> Result<Option<QueueDepth>, CallError>;

    /// The partitions with the most pending messages, of one queue or of all.
    async fn busy_partitions(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Result<BusyPartitions, CallError>;

    /// Sums by label, sorted by it.
    async fn labels(&self, tenant: Tenant, label: Label) -> Result<Vec<LabelSummary>, CallError>;

    /// Everything in one view.
    async fn overview(&self, tenant: Tenant) -> Result<Overview, CallError>;

    /// When the partitions of each queue were written to, those with the most partitions first.
    async fn liveness(&self, tenant: Tenant) -> Result<Vec<QueueLiveness>, CallError>;
}
