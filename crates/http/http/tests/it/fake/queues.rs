//! The scripted [`Queues`].

use std::time::Duration;

use queen_api::subjects::Queues;
use queen_api::{
    BusyPartitions, Configured, Label, LabelSummary, Overview, QueueChange, QueueDepth,
    QueueDetail, QueueLiveness, QueueSummary, QueueTotals, async_trait,
};
use queen_model::{QueueOptions, RetryPolicy};
use queen_record::ids::Tenant;

use super::{Called, Fake, ID};

#[async_trait]
impl Queues for Fake {
    async fn configure_queue(&self, request: QueueChange, _: Duration) -> Called<Configured> {
        let mut options = self.options.lock().unwrap();
        *options = request.changes.apply(&options, request.replace)?;
        self.configured.lock().unwrap().push(request);
        Ok(Configured { queue_id: ID, options: options.clone() })
    }

    async fn delete_queue(&self, _: Tenant, queue: String, _: Duration) -> Called<bool> {
        let existed = queue != "missing";
        self.deleted.lock().unwrap().push(queue);
        Ok(existed)
    }

    fn queue_options(&self, _: Tenant, _: &str) -> Option<QueueOptions> {
        Some(self.options.lock().unwrap().clone())
    }

    fn retry_policy(&self, _: Tenant, _: &str) -> Option<RetryPolicy> {
        let options = self.options.lock().unwrap();
        Some(RetryPolicy::new(&options, 0))
    }

    async fn queues(&self, _: Tenant, counts: bool) -> Called<Vec<QueueSummary>> {
        let mut queues = self.reads.queues.lock().unwrap().clone();
        if !counts {
            for queue in &mut queues {
                queue.counts = None;
            }
        }
        Ok(queues)
    }

    async fn queue(
        &self,
        _: Tenant,
        _: String,
        _: usize,
    ) -> Called<Option<(QueueDetail, QueueTotals)>> {
        let consumed = self.reads.groups.lock().unwrap().iter().map(|group| group.consumed).sum();
        let totals = QueueTotals { consumed, age_seconds: 0 };
        Ok(self.reads.queue.lock().unwrap().clone().map(|detail| (detail, totals)))
    }

    async fn depth(
        &self,
        _: Tenant,
        queue: String,
        group: Option<String>,
        _: usize,
    ) -> Called<Option<QueueDepth>> {
        self.reads.depth_queries.lock().unwrap().push((queue, group));
        Ok(self.reads.depth.lock().unwrap().clone())
    }

    async fn busy_partitions(
        &self,
        _: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Called<BusyPartitions> {
        self.reads.busy_queries.lock().unwrap().push((queue, limit));
        Ok(self.reads.busy.lock().unwrap().clone())
    }

    async fn labels(&self, _: Tenant, _: Label) -> Called<Vec<LabelSummary>> {
        Ok(self.reads.labels.lock().unwrap().clone())
    }

    async fn overview(&self, _: Tenant) -> Called<Overview> {
        Ok(self.reads.overview.lock().unwrap().clone())
    }

    async fn liveness(&self, _: Tenant) -> Called<Vec<QueueLiveness>> {
        Ok(self.reads.liveness.lock().unwrap().clone())
    }
}
