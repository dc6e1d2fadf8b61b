//! The number of partitions of a Kafka topic, for callers that do not speak Kafka.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::kafka::{
    DECLARED_PARTITIONS_MAX, NAMESPACE, check_new_topic_name, segments_key, topic_key,
};
use queen_api::{CallError, Expiry, KvAction, KvOp, KvOutcome, KvRead, QueueChange, RequestId};
use queen_model::{OptionChanges, Refusal};
use queen_record::ids::Tenant;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Scoped;
use crate::Action::Manage;
use crate::Error;
use crate::grants::Resource;

#[derive(Default, Deserialize, Serialize)]
struct Row {
    /// It must stay first, for [`queen_api::kafka::hidden_in`].
    partitions: i32,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: BTreeMap<String, String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Row {
    fn read(row: &KvRead) -> serde_json::Result<Self> {
        serde_json::from_slice(row.value.as_deref().unwrap_or_default())
    }
}

fn refused(reason: impl Into<String>) -> Error {
    CallError::from(Refusal::BadRequest(reason.into())).into()
}

impl Scoped<'_> {
    /// The partitions of a topic with a valid row, and the names of the configs that Kafka clients
    /// have set. Needs no grant: call it only for a queue that the caller may read.
    pub fn kafka_topic(self, tenant: Tenant, queue: &str) -> Option<(i32, Vec<String>)> {
        let row = Row::read(&self.api.topics.kafka_row(tenant, &topic_key(queue))?).ok()?;
        Some((row.partitions, row.configs.into_keys().collect()))
    }

    /// Makes a queue a topic, or adds partitions. Needs `manage` on the whole queue.
    pub async fn set_kafka_partitions(
        self,
        tenant: Tenant,
        queue: &str,
        partitions: i32,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), Error> {
        self.require(Manage, Resource::queue(queue).groups(None))?;
        check_new_topic_name(queue).map_err(refused)?;
        if !(1..=DECLARED_PARTITIONS_MAX).contains(&partitions) {
            return Err(refused(format!("a topic has 1 to {DECLARED_PARTITIONS_MAX} partitions")));
        }
        // A new leader may not have applied the queue's creation yet.
        if !self.api.cluster.may_read(deadline).await {
            return Err(CallError::not_serving("the node has not caught up").into());
        }
        let key = topic_key(queue);
        let invalid = |error| refused(format!("the KV row {key} is invalid: {error}"));
        let stored = self.api.topics.kafka_row(tenant, &key);
        let expect = Some(stored.as_ref().map_or(0, |row| row.version));
        let definition = self.api.topics.queue_definition(tenant, queue);
        // The row of a deleted queue does not count.
        let stored = stored.filter(|_| definition.is_some());
        let row = stored.as_ref().map(Row::read).transpose().map_err(invalid)?.unwrap_or_default();
        if partitions < row.partitions {
            return Err(refused(format!(
                "the topic has {} partitions, and their number can only grow",
                row.partitions
            )));
        }
        let value = serde_json::to_vec(&Row { partitions, ..row }).map_err(invalid)?.into();
        let op =
            |action, is_required| KvOp { namespace: NAMESPACE.to_owned(), action, is_required };
        let mut ops = vec![op(KvAction::Put { key, value, expires: Expiry::Never, expect }, true)];
        if stored.is_none() {
            ops.push(op(KvAction::Delete { key: segments_key(queue), expect: None }, false));
            // A Kafka consumer may read without a group, so a topic has no default retention.
            if definition.is_some_and(|it| it.options.cleanup.consumed_retention_seconds > 0) {
                let keep = OptionChanges::default().consumed_retention_seconds(0);
                let change = QueueChange::new(tenant, queue.to_owned(), keep);
                self.api.queues.configure_queue(change, deadline).await?;
            }
        }
        match self.api.state.kv(tenant, ops, request, deadline).await? {
            KvOutcome::Done(_) => Ok(()),
            KvOutcome::Refused(_) => {
                Err(CallError::not_serving("the topic has changed meanwhile").into())
            }
        }
    }
}
