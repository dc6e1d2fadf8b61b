//! What listings show about Kafka topics and groups.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use queen_api::KvRead;
use queen_api::kafka::{GROUP_REFRESH, group_key, hidden_in, topic_key};
use queen_record::ids::{Micros, Tenant};
use serde::{Deserialize, Serialize};

use super::Scoped;

/// The row of a group that Kafka clients use.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KafkaGroup {
    /// Empty if its clients only commit offsets.
    pub protocol_type: String,
    /// Its members.
    pub live_members: usize,
    /// When it was last active, to within [`GROUP_REFRESH`].
    #[serde(skip)]
    pub last_seen: Micros,
    /// The time since then.
    #[serde(skip)]
    pub inactive: Duration,
}

impl KafkaGroup {
    /// A row to be written.
    pub fn new(protocol_type: &str, live_members: usize) -> Self {
        Self { protocol_type: protocol_type.to_owned(), live_members, ..Self::default() }
    }

    /// Reads a row. One that is no longer refreshed was left by an earlier leader, whose members are gone.
    pub fn read(row: &KvRead, now: SystemTime) -> Option<Self> {
        let group: Self = serde_json::from_slice(row.value.as_ref()?).ok()?;
        let written = UNIX_EPOCH + Duration::from_micros(row.updated.0.unsigned_abs());
        let inactive = now.duration_since(written).unwrap_or_default();
        let live_members = if inactive > 3 * GROUP_REFRESH { 0 } else { group.live_members };
        Some(Self { live_members, last_seen: row.updated, inactive, ..group })
    }
}

impl Scoped<'_> {
    /// Needs no grant: call it only for a queue in a listing.
    pub fn is_kafka_topic(self, tenant: Tenant, queue: &str) -> bool {
        self.api.topics.kafka_row(tenant, &topic_key(queue)).is_some()
    }

    /// The number of partitions of a topic, if this partition is not one of them. Needs no grant: call it only for a partition
    /// that the caller has used.
    pub fn hidden_from_kafka(self, tenant: Tenant, queue: &str, partition: &str) -> Option<u32> {
        hidden_in(&self.api.topics.kafka_row(tenant, &topic_key(queue))?.value?, partition)
    }

    /// Needs no grant: call it only for a group in a listing.
    pub fn kafka_group(self, tenant: Tenant, group: &str) -> Option<KafkaGroup> {
        KafkaGroup::read(&self.api.topics.kafka_row(tenant, &group_key(group))?, SystemTime::now())
    }
}
