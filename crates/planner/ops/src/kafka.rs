//! The KV rows in which the Kafka listener keeps what must outlive a leader, and the partitions
//! that its clients can see.

use std::time::Duration;

/// Their namespace in each tenant. The `kv` switch does not apply to it.
pub const NAMESPACE: &str = "queen-kafka";

/// How often the row of an active group is written.
pub const GROUP_REFRESH: Duration = Duration::from_secs(15);

/// The row that makes a queue a topic. Its partitions are never cleaned up, because their offsets must not start again.
pub fn topic_key(topic: &str) -> String {
    format!("qk:topiccfg:{topic}")
}

/// The partitions that a client may ask for.
pub const DECLARED_PARTITIONS_MAX: i32 = 10_000;
const NAME_BYTES_MAX: usize = 249;
/// Kafka's own topics. Tools that find one of them expect Kafka's records in it.
const RESERVED: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// Queues with other names are hidden from Kafka clients.
pub fn is_topic_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && name != "."
        && name != ".."
}

/// Checks the name of a new topic.
///
/// # Errors
/// The rule that it breaks.
pub fn check_new_topic_name(name: &str) -> Result<(), &'static str> {
    if RESERVED.contains(&name) {
        Err("this name is reserved for one of Kafka's internal topics")
    } else if is_topic_name(name) {
        Ok(())
    } else {
        Err("a topic name has 1 to 249 letters, digits, '.', '_' or '-'")
    }
}

/// No topic has more partitions.
const PARTITIONS_MAX: u32 = 100_000;

/// The number by which Kafka clients name a partition, if its topic is wide enough.
pub fn partition_number(name: &str) -> Option<u32> {
    name.parse().ok().filter(|number: &u32| *number < PARTITIONS_MAX && number.to_string() == name)
}

/// The number of partitions of a topic, if `partition` is not one of them. `row` is the value
/// under [`topic_key`], whose first field is that number.
pub fn hidden_in(row: &[u8], partition: &str) -> Option<u32> {
    let rest = row.strip_prefix(br#"{"partitions":"#)?;
    let digits = rest.split(|byte| !byte.is_ascii_digit()).next()?;
    let count = str::from_utf8(digits).ok()?.parse().ok()?;
    partition_number(partition).is_none_or(|number| number >= count).then_some(count)
}

/// Whether a Kafka client has created a topic's queue. `row` is the value under [`topic_key`].
pub fn is_created_by_client(row: &[u8]) -> bool {
    str::from_utf8(row).is_ok_and(|row| row.contains(r#""hasSegments":true"#))
}

/// The row with the [`Segments`] of a compacted topic, as a JSON array of their three numbers.
pub fn segments_key(topic: &str) -> String {
    format!("qk:segments:{topic}")
}

/// When the newest segment of a partition is closed, so that compaction may reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segments {
    /// `segment.ms`.
    pub millis: i64,
    /// `segment.bytes`.
    pub bytes: i64,
    /// `max.compaction.lag.ms`.
    pub lag_max_millis: i64,
}

impl Segments {
    /// The arguments are the fields of the same names.
    pub fn new(millis: i64, bytes: i64, lag_max_millis: i64) -> Self {
        Self { millis, bytes, lag_max_millis }
    }

    /// Those of a queue, if it has a valid row.
    pub fn of(state: &queen_state::State, queue: &queen_state::Queue) -> Option<Self> {
        let row = state.kv(queue.tenant, NAMESPACE, &segments_key(&queue.name))?;
        let list = str::from_utf8(row.value()).ok()?.strip_prefix('[')?.strip_suffix(']')?;
        let mut numbers = list.split(',').map(|number| number.parse().ok().filter(|it| *it > 0));
        Some(Self::new(numbers.next()??, numbers.next()??, numbers.next()??))
    }
}

/// The row with a group's protocol type and member count.
pub fn group_key(group: &str) -> String {
    format!("qk:group:{group}")
}

/// What the keys of [`members_key`] start with.
pub const MEMBERS_PREFIX: &str = "qk:members:";

/// The row with a group's generation and members, or with the number of chunks that hold them.
pub fn members_key(group: &str) -> String {
    format!("{MEMBERS_PREFIX}{group}")
}

/// A piece of a large group. There are two sets, and the numbers in each have no holes.
pub fn chunk_key(group: &str, set: u8, number: usize) -> String {
    format!("qk:chunk:{set}.{number}:{group}")
}

/// The row that was last written when a group began to read a topic. A topic's name has no slash.
pub fn start_key(group: &str, topic: &str) -> String {
    format!("qk:start:{group}/{topic}")
}

/// What the keys of [`hold_key`] start with.
pub const HOLD_PREFIX: &str = "qk:hold:";

/// The row that holds back a queue's default retention while a group's members subscribe to it.
pub fn hold_key(topic: &str, group: &str) -> String {
    format!("{HOLD_PREFIX}{topic}/{group}")
}

/// The row with the producer and the state of a transactional ID.
pub fn transaction_key(id: &str) -> String {
    format!("qk:txn:{id}")
}
