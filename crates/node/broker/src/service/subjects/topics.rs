//! The broker's [`Topics`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_api::subjects::{KafkaListener, Topics};
use queen_api::{
    BatchAction, BatchAnswer, Bounds, CallError, History, KvRead, OpenTransactionQuery,
    OpenTransactionView, Pushes, QueueDefinition, Readable, async_trait,
};
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_views as views;

use crate::service::{Broker, delete_records};

#[async_trait]
impl Topics for Broker {
    fn set_kafka_listener(&self, listener: KafkaListener) {
        self.shared.node.lifecycle.kafka.get_or_init(|| listener);
    }

    async fn push_batches(
        &self,
        tenant: Tenant,
        batches: Pushes<'_>,
        action: BatchAction,
        deadline: Duration,
    ) -> Result<Vec<BatchAnswer>, CallError> {
        self.shared.service.push_kafka_batches(tenant, batches, action, deadline).await
    }

    async fn forward_kafka(
        &self,
        request: Vec<u8>,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        crate::kafka_relay::forward(&self.shared, &request, deadline).await
    }

    async fn delete_records(
        &self,
        tenant: Tenant,
        queue: String,
        ends: Vec<(String, Option<u64>)>,
        deadline: Duration,
    ) -> Result<Vec<Option<u64>>, CallError> {
        self.shared.service.delete_records((tenant, &queue), &ends, deadline).await
    }

    fn consumed_end(&self, tenant: Tenant, queue: &str, partition: &str) -> u64 {
        delete_records::consumed_end(&self.shared.data.state.read(), (tenant, queue), partition)
            .unwrap_or(0)
    }

    fn count_fetched(&self, tenant: Tenant, queue: &str, records: u64) {
        let _fatal = queen_api::panic::fatal();
        if let Some(queue) = self.shared.data.state.read().queue(tenant, queue) {
            self.shared.tallies.delivered(queue.number, records);
        }
    }

    fn subscribed_at(&self, tenant: Tenant, queue: &str, group: &str) -> Option<Micros> {
        let state = self.shared.data.state.read();
        Some(state.queue(tenant, queue)?.group(group)?.subscription.as_ref()?.registered)
    }

    fn numbered_bounds(&self, tenant: Tenant, queue: &str, numbers: &[i32]) -> Vec<Bounds> {
        views::numbered_bounds(&self.shared.data.views, tenant, queue, numbers)
    }

    fn numbered_bounds_since(
        &self,
        tenant: Tenant,
        queue: &str,
        numbers: &[i32],
        time: Micros,
    ) -> Vec<Option<Bounds>> {
        let since = |number: &i32| {
            let state = self.shared.data.state.read();
            let id = state.partition_named(state.queue(tenant, queue)?, &number.to_string());
            let Some(row) = id.and_then(|id| state.partition(id)) else {
                return Some(Bounds::default());
            };
            let (log_start, high_watermark) = (row.log_start().0, row.next_offset().0);
            (log_start == high_watermark || row.is_all_since(time))
                .then_some(Bounds { log_start, high_watermark })
        };
        numbers.iter().map(since).collect()
    }

    fn numbered_readable(
        &self,
        tenant: Tenant,
        queue: &str,
        readers: &[(i32, u64)],
    ) -> Vec<Readable> {
        views::numbered_readable(&self.shared.data.views, tenant, queue, readers)
    }

    fn history(&self) -> History {
        // It is cleared after the entry is applied, so it is read before the state.
        let lifecycle = &self.shared.node.lifecycle;
        let is_restoring =
            lifecycle.is_restoring.load(Ordering::Acquire) && lifecycle.is_planning();
        let state = self.shared.data.state.read();
        History {
            truncations: state.truncations().collect(),
            is_truncating: is_restoring,
            is_standby: lifecycle.cluster.get().is_some()
                && state.link().is_some_and(queen_model::Link::refuses_writes),
            role_since: state.link().map(|link| link.since),
        }
    }

    fn queue_definition(&self, tenant: Tenant, queue: &str) -> Option<QueueDefinition> {
        let state = self.shared.data.state.read();
        let queue = state.queue(tenant, queue)?;
        Some(QueueDefinition {
            id: queue.id,
            created: queue.created,
            options: queue.options.clone(),
        })
    }

    fn queue_names(&self, tenant: Tenant, ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String> {
        let state = self.shared.data.state.read();
        let queues = state.catalog().queues(tenant).filter(|queue| ids.contains(&queue.id));
        queues.map(|queue| (queue.id, queue.name.to_string())).collect()
    }

    fn is_transaction_open(&self, tenant: Tenant, id: queen_model::OpenTransactionId) -> bool {
        self.shared.data.state.read().open_transaction(id).is_some_and(|open| open.tenant == tenant)
    }

    fn open_transactions(
        &self,
        tenant: Tenant,
        query: OpenTransactionQuery<'_>,
    ) -> Vec<OpenTransactionView> {
        views::open_transactions(&self.shared.data.views, tenant, query)
    }

    fn kafka_row(&self, tenant: Tenant, key: &str) -> Option<KvRead> {
        let (now, state) = (self.shared.data.clock.now(), self.shared.data.state.read());
        let row = state.kv(tenant, queen_api::kafka::NAMESPACE, key)?;
        row.expires().is_none_or(|at| at > now).then(|| KvRead {
            key: key.to_owned(),
            value: Some(row.value().to_vec().into()),
            version: row.version(),
            expires: row.expires(),
            updated: row.updated(),
        })
    }
}
