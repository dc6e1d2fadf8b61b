//! Topics: a queue, and a row with its number of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use parking_lot::Mutex;
use queen_access::Need;
pub(crate) use queen_api::kafka::is_topic_name as is_name;
use queen_api::kafka::{DECLARED_PARTITIONS_MAX, check_new_topic_name, segments_key, topic_key};
use queen_api::{Expiry, QueueChange};
use queen_kafka_wire::request::TopicId;
use queen_model::{OptionChanges, QueueOptions};
use queen_record::ids::{Tenant, Uuid};
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::epochs::Epochs;
use crate::error::{Code, Failure};
use crate::lead::Lead;
use crate::rows;

pub(crate) const DEFAULT_POLICY: &str = "delete";
const NAMES_CACHED_MAX: usize = 65_536;

/// The names of the topics that were last asked for by ID. A name may since have gone to another topic.
pub(crate) type Names = Mutex<BTreeMap<(Tenant, TopicId), String>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    /// It must stay first, for [`queen_api::kafka::hidden_in`].
    partitions: NonZeroU32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cleanup_policy: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: BTreeMap<String, String>,
    /// [`queen_api::kafka::is_created_by_client`] looks for its name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_segments: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) partitions: i32,
    pub(crate) cleanup_policy: String,
    pub(crate) options: QueueOptions,
    /// As they were given.
    pub(crate) configs: BTreeMap<String, String>,
    /// The queue's ID.
    pub(crate) id: TopicId,
    /// Of every partition; -1 until the topic is created.
    pub(crate) leader_epoch: i32,
    pub(crate) epochs: Epochs,
    /// Whether compaction spares its open segments. Only a Kafka client creates such a topic.
    pub(crate) has_segments: bool,
    /// False for a queue that no Kafka client has written to or committed in.
    pub(crate) has_row: bool,
    /// The version of the row that was read, or 0. An HTTP request can change the row without
    /// [`Lead::topics`]. `None` for a new topic, which replaces the row of a deleted queue.
    pub(crate) row_version: Option<u64>,
}

impl Topic {
    /// A topic that is about to be created.
    pub(crate) fn new(partitions: i32) -> Self {
        let (cleanup_policy, options) = (DEFAULT_POLICY.to_owned(), QueueOptions::default());
        Self {
            partitions,
            cleanup_policy,
            options,
            configs: BTreeMap::new(),
            id: TopicId::default(),
            leader_epoch: -1,
            epochs: Epochs::default(),
            has_segments: true,
            has_row: false,
            row_version: None,
        }
    }

    /// Whether a leader epoch from a client is from before a truncation, or of an earlier topic of this name.
    pub(crate) fn is_stale(&self, leader_epoch: i32) -> bool {
        leader_epoch >= 0 && self.leader_epoch >= 0 && leader_epoch != self.leader_epoch
    }

    pub(crate) fn check_partition(&self, index: i32) -> Result<(), Code> {
        (0..self.partitions).contains(&index).then_some(()).ok_or(Code::UnknownTopicOrPartition)
    }
}

pub(crate) fn check_new_name(name: &str) -> Result<(), Failure> {
    check_new_topic_name(name).map_err(|rule| Failure::new(Code::InvalidTopicException, rule))
}

pub(crate) fn check_partitions(count: i32) -> Result<i32, Failure> {
    let refused = || {
        Failure::new(
            Code::InvalidPartitions,
            format_args!("a topic has 1 to {DECLARED_PARTITIONS_MAX} partitions"),
        )
    };
    (1..=DECLARED_PARTITIONS_MAX).contains(&count).then_some(count).ok_or_else(refused)
}

impl Call<'_> {
    /// A topic in this node's state.
    pub(crate) fn topic(&self, name: &str) -> Result<Topic, Failure> {
        let queue =
            is_name(name).then(|| self.api.topics.queue_definition(self.tenant, name)).flatten();
        let queue = queue.ok_or(Code::UnknownTopicOrPartition)?;
        let (row, version) = self.rows().get::<Row>(&topic_key(name))?.unzip();
        let (has_row, has_segments) =
            (row.is_some(), row.as_ref().is_some_and(|row| row.has_segments));
        let (partitions, policy, configs) = match row {
            Some(Row { partitions, cleanup_policy, configs, .. }) => {
                (i32::try_from(partitions.get()).unwrap_or(i32::MAX), cleanup_policy, configs)
            }
            None => (self.server.options.default_partitions, None, BTreeMap::new()),
        };
        let epochs = Epochs::new(queue.created, &self.api.topics.history().truncations);
        Ok(Topic {
            partitions,
            cleanup_policy: policy.unwrap_or_else(|| DEFAULT_POLICY.to_owned()),
            options: queue.options,
            configs,
            id: queue.id.0,
            leader_epoch: epochs.current(),
            epochs,
            has_segments,
            has_row,
            row_version: Some(version.unwrap_or(0)),
        })
    }

    /// The name that each of these topics has or had. The caller must compare the ID of the topic that has the name now.
    pub(crate) fn topic_names(&self, ids: &[TopicId]) -> Vec<Option<String>> {
        if ids.is_empty() {
            return Vec::new();
        }
        let cache = &self.server.topic_names;
        let mut names: Vec<_> = {
            let cache = cache.lock();
            ids.iter().map(|id| cache.get(&(self.tenant, *id)).cloned()).collect()
        };
        let missing = ids.iter().zip(&names).filter(|(_, name)| name.is_none());
        let missing: BTreeSet<_> = missing.map(|(id, _)| Uuid(*id)).collect();
        if !missing.is_empty() {
            let mut found = self.api.topics.queue_names(self.tenant, &missing);
            found.retain(|_, name| is_name(name));
            for (id, name) in ids.iter().zip(&mut names).filter(|(_, name)| name.is_none()) {
                *name = found.get(&Uuid(*id)).cloned();
            }
            let mut cache = cache.lock();
            if cache.len() + found.len() > NAMES_CACHED_MAX {
                cache.clear();
            }
            cache.extend(found.into_iter().map(|(id, name)| ((self.tenant, id.0), name)));
        }
        names
    }

    /// Whether the topic of this name has this ID.
    pub(crate) fn has_id(&self, name: &str, id: TopicId) -> bool {
        self.api.topics.queue_definition(self.tenant, name).is_some_and(|queue| queue.id.0 == id)
    }

    /// Writes a topic's row and then changes or creates its queue, so that a queue never appears with the wrong width. The
    /// caller holds [`Lead::topics`].
    pub(crate) async fn save_topic(
        &self,
        name: &str,
        topic: &Topic,
        patch: Option<OptionChanges>,
    ) -> Result<(), Failure> {
        let partitions =
            NonZeroU32::new(topic.partitions.unsigned_abs()).ok_or(Code::InvalidPartitions)?;
        let cleanup_policy =
            Some(topic.cleanup_policy.clone()).filter(|policy| policy != DEFAULT_POLICY);
        let row = Row {
            partitions,
            cleanup_policy,
            configs: topic.configs.clone(),
            has_segments: topic.has_segments,
        };
        let segments = match topic.segments() {
            Some(it) => rows::put(
                segments_key(name),
                &[it.millis, it.bytes, it.lag_max_millis],
                Expiry::Never,
                None,
            )?,
            None => rows::delete(segments_key(name)),
        };
        let timeout = self.server.options.write_timeout;
        // A Kafka consumer may read without a group, so a topic never has the node's default
        // retention. This precedes the row, so that it is repeated after a failure.
        if !topic.has_row && topic.options.cleanup.consumed_retention_seconds > 0 {
            let keep = OptionChanges::default().consumed_retention_seconds(0);
            self.api
                .queues
                .configure_queue(QueueChange::new(self.tenant, name.to_owned(), keep), timeout)
                .await?;
        }
        self.rows()
            .write(vec![
                rows::put(topic_key(name), &row, Expiry::Never, topic.row_version)?,
                segments,
            ])
            .await?;
        if let Some(patch) = patch {
            self.api
                .queues
                .configure_queue(QueueChange::new(self.tenant, name.to_owned(), patch), timeout)
                .await?;
        }
        Ok(())
    }

    /// The options that a new topic starts with.
    pub(crate) fn dedup_patch(&self) -> OptionChanges {
        let seconds = self.server.options.dedup_window_s;
        let changes = OptionChanges::default();
        if seconds > 0 { changes.dedup_window_seconds(seconds) } else { changes }
    }

    pub(crate) fn may_auto_create(&self, name: &str) -> bool {
        self.server.options.auto_create
            && check_new_name(name).is_ok()
            && self.may(Need::ProduceToQueue(name))
    }

    /// Creates a topic with the defaults, unless it exists by now.
    pub(crate) async fn auto_create(&self, lead: &Lead, name: &str) -> Result<Topic, Failure> {
        let _changing = lead.topics.lock().await;
        if self.api.queues.queue_options(self.tenant, name).is_none() {
            let topic = Topic::new(self.server.options.default_partitions);
            let created = self.save_topic(name, &topic, Some(self.dedup_patch())).await;
            self.audit("auto-create", name, &created);
            created?;
        }
        self.topic(name)
    }

    /// Like [`Call::adopt_topic`]. In a cluster it also creates the topic, because a follower may have promised that.
    pub(crate) async fn topic_to_produce(
        &self,
        lead: &Lead,
        name: &str,
        is_idempotent: bool,
    ) -> Result<Topic, Failure> {
        match self.adopt_topic(lead, name, is_idempotent).await {
            Err(Failure { code: Code::UnknownTopicOrPartition, .. })
                if self.may_auto_create(name) && self.api.cluster.health().is_clustered =>
            {
                self.auto_create(lead, name).await
            }
            topic => topic,
        }
    }

    /// A topic that is about to be written to. Its row fixes its width and exempts its partitions from cleanup, and an
    /// idempotent producer needs a deduplication window.
    pub(crate) async fn adopt_topic(
        &self,
        lead: &Lead,
        name: &str,
        is_idempotent: bool,
    ) -> Result<Topic, Failure> {
        let needs_window = |topic: &Topic| {
            is_idempotent
                && topic.options.dedup_window_seconds <= 0
                && self.server.options.dedup_window_s > 0
        };
        let topic = self.topic(name)?;
        if topic.has_row && !needs_window(&topic) {
            return Ok(topic);
        }
        let _changing = lead.topics.lock().await;
        let topic = self.topic(name)?;
        if needs_window(&topic) && !self.may(Need::ProduceToAll(name)) {
            // The window would make the other partitions drop repeated transactionIds.
            let code = self
                .deny(format_args!("all partitions of {name:?}"), Code::TopicAuthorizationFailed);
            let reason = "an idempotent producer needs the queue option dedupWindowSeconds, and the token is limited to some partitions";
            return Err(Failure::new(code, reason));
        }
        if !topic.has_row || needs_window(&topic) {
            self.save_topic(name, &topic, needs_window(&topic).then(|| self.dedup_patch())).await?;
        }
        self.topic(name)
    }
}
