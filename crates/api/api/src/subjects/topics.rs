//! What only the Kafka listener needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Micros, Tenant, Uuid};
use tokio::sync::{mpsc, oneshot};

use crate::{
    BatchAction, BatchAnswer, Bounds, CallError, History, KvRead, OpenTransactionQuery,
    OpenTransactionView, Pushes, QueueDefinition, Readable,
};

/// Takes each request of another node's listener, with the place for its response.
pub type KafkaListener = mpsc::Sender<(Vec<u8>, oneshot::Sender<Vec<u8>>)>;

/// What only the Kafka listener needs.
#[async_trait]
pub trait Topics: Send + Sync {
    /// Passes the requests of [`Topics::forward_kafka`] to this listener. Only the first call counts.
    fn set_kafka_listener(&self, listener: KafkaListener);

    /// Like [`super::Messages::push`] for Kafka batches, on the leader only. The items of each partition
    /// are one batch, which may exceed a nonzero `maxBacklog` while that backlog is empty. Returns
    /// one answer per partition, in the order of their first items.
    ///
    /// A batch that cannot fit beside the messages of its own transaction gets a `bad_request`.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the transaction is not open.
    async fn push_batches(
        &self,
        tenant: Tenant,
        batches: Pushes<'_>,
        action: BatchAction,
        deadline: Duration,
    ) -> Result<Vec<BatchAnswer>, CallError>;

    /// Sends a request to the leader's Kafka listener, and returns its response.
    async fn forward_kafka(
        &self,
        request: Vec<u8>,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError>;

    /// Removes the messages below an offset, or all, from each named partition. Returns the new log starts; `None` where the
    /// offset is beyond the end. A partition that does not exist is empty.
    async fn delete_records(
        &self,
        tenant: Tenant,
        queue: String,
        ends: Vec<(String, Option<u64>)>,
        deadline: Duration,
    ) -> Result<Vec<Option<u64>>, CallError>;

    /// The offset below which every group that reads a partition has consumed it, from memory only. It is at least the log
    /// start, and no more if no group reads the partition.
    fn consumed_end(&self, tenant: Tenant, queue: &str, partition: &str) -> u64;

    /// Adds the records that a Kafka consumer has fetched to a queue's deliveries.
    fn count_fetched(&self, tenant: Tenant, queue: &str, records: u64);

    /// When the group subscribed to the queue, from memory only.
    fn subscribed_at(&self, tenant: Tenant, queue: &str, group: &str) -> Option<Micros>;

    /// The bounds of the partitions whose names are these numbers, from memory only.
    fn numbered_bounds(&self, tenant: Tenant, queue: &str, numbers: &[i32]) -> Vec<Bounds>;

    /// The bounds of those partitions with these numbers as names that retain nothing from before `time`, from memory only.
    fn numbered_bounds_since(
        &self,
        tenant: Tenant,
        queue: &str,
        numbers: &[i32],
        time: Micros,
    ) -> Vec<Option<Bounds>>;

    /// What readers find in partitions whose names are numbers, from memory only. Each item is a number and the reader's offset.
    fn numbered_readable(
        &self,
        tenant: Tenant,
        queue: &str,
        readers: &[(i32, u64)],
    ) -> Vec<Readable>;

    /// The truncations and the last change of role, from memory only.
    fn history(&self) -> History;

    /// A queue's identity and options, from memory only.
    fn queue_definition(&self, tenant: Tenant, queue: &str) -> Option<QueueDefinition>;

    /// The names of a tenant's queues with these IDs, from memory only. Those that do not exist are left out.
    fn queue_names(&self, tenant: Tenant, ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String>;

    /// Whether a transaction of this tenant is open, from memory only.
    fn is_transaction_open(&self, tenant: Tenant, id: queen_model::OpenTransactionId) -> bool;

    /// Open transactions of a tenant, from memory only.
    fn open_transactions(
        &self,
        tenant: Tenant,
        query: OpenTransactionQuery<'_>,
    ) -> Vec<OpenTransactionView>;

    /// An unexpired row in [`crate::kafka::NAMESPACE`], from memory only.
    fn kafka_row(&self, tenant: Tenant, key: &str) -> Option<KvRead>;
}
