//! The delivery limits of queues and groups, and the delays of keys, as the applied rows have them.

use queen_model::DeliveryLimits;
use queen_record::ids::{Micros, TxHash};

use crate::catalog::Queue;
use crate::internal::{KeyDelayKey, KeyDelayTable, LimitChunkTable, LimitKey, LimitTable};
use crate::tables::State;

impl State {
    fn with_chunks<'a>(&self, key: LimitKey, value: &'a [u8]) -> (&'a str, DeliveryLimits) {
        let chunks = self.rows(LimitChunkTable::of_limits(key));
        LimitTable::limits_in(value, chunks.filter_map(|(_, chunk)| chunk.value()))
    }

    /// The limits that apply to a group: its own, or else the queue's without their caps.
    pub fn limits(&self, queue: &Queue, group: &str) -> Option<DeliveryLimits> {
        self.own_limits(queue, group).or_else(|| self.own_limits(queue, "")?.without_caps())
    }

    /// The limits that were set for exactly this group, or for every group if the name is empty.
    pub fn own_limits(&self, queue: &Queue, group: &str) -> Option<DeliveryLimits> {
        let key = LimitKey::new(queue.id, group);
        Some(self.with_chunks(key, self.value::<LimitTable>(key)?).1)
    }

    /// Limits that have only the queue's separator, at a cost that does not grow with its keys.
    pub fn key_rule(&self, queue: &Queue) -> DeliveryLimits {
        let value = self.value::<LimitTable>(LimitKey::new(queue.id, ""));
        let separator = value.and_then(|it| LimitTable::limits_in(it, [].into_iter()).1.separator);
        DeliveryLimits { separator, ..DeliveryLimits::default() }
    }

    /// All limits of a queue, each with its group. An empty name stands for every group.
    pub fn all_limits(&self, queue: &Queue) -> impl Iterator<Item = (&str, DeliveryLimits)> {
        let rows = self.rows(LimitTable::of_queue(queue.id));
        rows.filter_map(|(key, row)| Some(self.with_chunks(key, row.value()?)))
    }

    /// The groups that have limits of their own, at a cost that does not grow with their keys.
    pub fn limited_groups(&self, queue: &Queue) -> impl Iterator<Item = &str> {
        let values = self.rows(LimitTable::of_queue(queue.id)).filter_map(|(_, row)| row.value());
        values.map(|it| LimitTable::limits_in(it, [].into_iter()).0).filter(|it| !it.is_empty())
    }

    /// The delayed keys of a group, each with the end of its delay, which may have passed.
    pub fn key_delays(&self, queue: &Queue, group: &str) -> impl Iterator<Item = (TxHash, Micros)> {
        let rows = self.rows(KeyDelayTable::of_group(LimitKey::new(queue.id, group)));
        rows.filter_map(|(delayed, row)| Some((delayed.key, row.value()?)))
    }

    /// The end of the delay of one key, which may have passed.
    pub fn key_delay(&self, queue: &Queue, group: &str, key: TxHash) -> Option<Micros> {
        self.value::<KeyDelayTable>(KeyDelayKey { group: LimitKey::new(queue.id, group), key })
    }
}
