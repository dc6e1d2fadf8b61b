//! The names of the KV rows in which the Kafka listener keeps what must outlive a leader.

use std::time::Duration;

/// Their namespace in each tenant. The `kv` switch does not apply to it.
pub const NAMESPACE: &str = "queen-kafka";

/// How often the row of an active group is written.
pub const GROUP_REFRESH: Duration = Duration::from_secs(15);

/// The row that makes a queue a topic. Its partitions are never cleaned up, because their offsets must not start again.
pub fn topic_key(topic: &str) -> String {
    format!("qk:topiccfg:{topic}")
}

/// The row with a group's protocol type and member count.
pub fn group_key(group: &str) -> String {
    format!("qk:group:{group}")
}

/// The row with the producer and the state of a transactional ID.
pub fn transaction_key(id: &str) -> String {
    format!("qk:txn:{id}")
}
