//! Logs the timers that push to a Kafka topic, but to no partition that Kafka clients read.
//!
//! The request that set such a timer got no warning if the topic did not exist yet.

use std::collections::BTreeSet;

use queen_ops::kafka::{NAMESPACE, hidden_in, topic_key};
use queen_planner_ingest::push::PushPart;
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, QueueId};
use queen_state::State;

/// Each topic gets one line in this time.
const INTERVAL_S: i64 = 60;

/// The topics that were logged in the current interval.
#[derive(Default)]
pub(super) struct HiddenLog {
    topics: BTreeSet<QueueId>,
    until: Micros,
}

impl HiddenLog {
    /// `part` has the message of the timer `key`.
    pub(super) fn fired(&mut self, state: &State, now: Micros, part: &PushPart, key: &str) {
        let PushPart { tenant, queue, partition, .. } = part;
        let row = state.kv(*tenant, NAMESPACE, &topic_key(queue));
        let Some(count) = row.and_then(|row| hidden_in(row.value(), partition)) else { return };
        if now >= self.until {
            *self = Self { topics: BTreeSet::new(), until: now.plus_seconds(INTERVAL_S) };
        }
        if self.topics.insert(queue_id(*tenant, queue)) {
            tracing::warn!(
                %tenant,
                queue,
                partition,
                key,
                "Kafka clients cannot see the message of a timer: they read partitions 0 to {}",
                count.saturating_sub(1)
            );
        }
    }
}
