//! Topics: a queue, and a row with its number of partitions.

use std::num::NonZeroU32;

use queen_access::Need;
use queen_api::kafka::topic_key;
use queen_api::{Api, Expiry, QueueChange};
use queen_model::{OptionChanges, QueueOptions};
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::lead::Lead;
use crate::rows;

const NAME_BYTES_MAX: usize = 249;
/// The partitions that a client may ask for.
const DECLARED_PARTITIONS_MAX: i32 = 10_000;
pub(crate) const DEFAULT_POLICY: &str = "delete";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    partitions: NonZeroU32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cleanup_policy: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) partitions: i32,
    pub(crate) cleanup_policy: String,
    pub(crate) options: QueueOptions,
    /// False for a queue that no Kafka client has written to or committed in.
    has_row: bool,
}

impl Topic {
    /// A topic that is about to be created.
    pub(crate) fn new(partitions: i32) -> Self {
        let (cleanup_policy, options) = (DEFAULT_POLICY.to_owned(), QueueOptions::configured());
        Self { partitions, cleanup_policy, options, has_row: false }
    }

    pub(crate) fn check_partition(&self, index: i32) -> Result<(), Code> {
        (0..self.partitions).contains(&index).then_some(()).ok_or(Code::UnknownTopicOrPartition)
    }
}

/// Queues with other names are hidden.
pub(crate) fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && name != "."
        && name != ".."
}

pub(crate) fn check_new_name(name: &str) -> Result<(), Failure> {
    let rule =
        "a topic name has 1 to 249 letters, digits, '.', '_' or '-', and does not start with '__'";
    (is_name(name) && !name.starts_with("__"))
        .then_some(())
        .ok_or_else(|| Failure::new(Code::InvalidTopicException, rule))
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

impl<A: Api> Call<'_, A> {
    /// A topic in this node's state.
    pub(crate) fn topic(&self, name: &str) -> Result<Topic, Failure> {
        let options = is_name(name).then(|| self.api.queue_options(self.tenant, name)).flatten();
        let options = options.ok_or(Code::UnknownTopicOrPartition)?;
        let Some((row, _)) = self.rows().get::<Row>(&topic_key(name))? else {
            return Ok(Topic { options, ..Topic::new(self.server.options.default_partitions) });
        };
        Ok(Topic {
            partitions: i32::try_from(row.partitions.get()).unwrap_or(i32::MAX),
            cleanup_policy: row.cleanup_policy.unwrap_or_else(|| DEFAULT_POLICY.to_owned()),
            options,
            has_row: true,
        })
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
        let row =
            rows::put(topic_key(name), &Row { partitions, cleanup_policy }, Expiry::Never, None)?;
        self.rows().write(vec![row]).await?;
        if let Some(patch) = patch {
            let timeout = self.server.options.write_timeout;
            self.api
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
    pub(crate) async fn auto_create(&self, lead: &Lead<A>, name: &str) -> Result<Topic, Failure> {
        let _changing = lead.topics.lock().await;
        if self.api.queue_options(self.tenant, name).is_none() {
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
        lead: &Lead<A>,
        name: &str,
        is_idempotent: bool,
    ) -> Result<Topic, Failure> {
        match self.adopt_topic(lead, name, is_idempotent).await {
            Err(Failure { code: Code::UnknownTopicOrPartition, .. })
                if self.may_auto_create(name) && self.api.health().is_clustered =>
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
        lead: &Lead<A>,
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
