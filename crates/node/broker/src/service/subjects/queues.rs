//! The broker's [`Queues`].

use std::time::Duration;

use queen_api::subjects::Queues;
use queen_api::{
    BusyPartitions, CallError, Configured, Label, LabelSummary, Overview, QueueChange, QueueDepth,
    QueueDetail, QueueLiveness, QueueSummary, QueueTotals, async_trait,
};
use queen_model::RetryPolicy;
use queen_record::ids::Tenant;
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl Queues for Broker {
    async fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, CallError> {
        self.shared.service.configure_queue(request, deadline).await
    }

    async fn delete_queue(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        self.shared.service.delete_queue(tenant, queue, deadline).await
    }

    fn queue_options(&self, tenant: Tenant, queue: &str) -> Option<queen_model::QueueOptions> {
        self.shared.data.state.read().queue(tenant, queue).map(|queue| queue.options.clone())
    }

    fn retry_policy(&self, tenant: Tenant, queue: &str) -> Option<RetryPolicy> {
        self.policy_of(tenant, queue)
    }

    async fn queues(&self, tenant: Tenant, counts: bool) -> Result<Vec<QueueSummary>, CallError> {
        self.shared.service.read(move |data| views::queues(&data.views, tenant, counts)).await
    }

    async fn queue(
        &self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> Result<Option<(QueueDetail, QueueTotals)>, CallError> {
        self.shared
            .service
            .read(move |data| views::queue(&data.views, tenant, &queue, partitions_max))
            .await
    }

    async fn depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
        partitions_max: usize,
    ) -> Result<Option<QueueDepth>, CallError> {
        self.shared
            .service
            .read(move |data| {
                views::depth(&data.views, tenant, &queue, group.as_deref(), partitions_max)
            })
            .await
    }

    async fn busy_partitions(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Result<BusyPartitions, CallError> {
        self.shared
            .service
            .read(move |data| views::busy(&data.views, tenant, queue.as_deref(), limit))
            .await
    }

    async fn labels(&self, tenant: Tenant, label: Label) -> Result<Vec<LabelSummary>, CallError> {
        self.shared.service.read(move |data| views::labels(&data.views, tenant, label)).await
    }

    async fn overview(&self, tenant: Tenant) -> Result<Overview, CallError> {
        self.shared.service.read(move |data| views::overview(&data.views, tenant)).await
    }

    async fn liveness(&self, tenant: Tenant) -> Result<Vec<QueueLiveness>, CallError> {
        self.shared.service.read(move |data| views::liveness(&data.views, tenant)).await
    }
}
