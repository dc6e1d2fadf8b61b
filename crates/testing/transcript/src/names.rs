//! Short names for partitions and leases, and the line that shows an effect.

use std::collections::BTreeMap;

use queen_model::{
    DeliveryEffect, Effect, ExtensionEffect, LinkEffect, OWN_TIMER_PREFIX, TransactionEffect,
};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId, Tenant, TxHash, Uuid};

/// When each transcript begins.
pub(crate) const START: Micros = Micros(1_000_000_000_000);

#[derive(Default)]
pub(crate) struct Names {
    partitions: BTreeMap<PartitionId, String>,
    /// In the order in which they appeared.
    leases: Vec<Uuid>,
    messages: BTreeMap<TxHash, String>,
}

impl Names {
    pub(crate) fn partition(&self, id: PartitionId) -> &str {
        &self.partitions[&id]
    }

    /// The latest partition with this name.
    pub(crate) fn partition_id(&self, name: &str) -> PartitionId {
        *self.partitions.iter().rfind(|(_, known)| *known == name).unwrap().0
    }

    pub(crate) fn lease(&mut self, id: Uuid) -> String {
        if !self.leases.contains(&id) {
            self.leases.push(id);
        }
        format!("L{}", 1 + self.leases.iter().position(|known| *known == id).unwrap())
    }

    pub(crate) fn lease_id(&self, name: &str) -> Uuid {
        self.leases[name[1..].parse::<usize>().unwrap() - 1]
    }

    pub(crate) fn add_message(&mut self, transaction_id: &str) {
        self.messages.insert(tx_hash(transaction_id), transaction_id.to_owned());
    }

    pub(crate) fn effect(&mut self, effect: &Effect) -> String {
        match effect {
            Effect::QueueUpsert { queue, .. } => format!("queue {queue}"),
            Effect::QueueDelete { queue, .. } => format!("delete queue {queue}"),
            Effect::GroupUpsert(group) => format!("group {} on {}", group.group, group.queue),
            Effect::PartitionCreate(create) => {
                self.partitions.insert(create.id, format!("{}/{}", create.queue, create.partition));
                format!("partition {}", self.partition(create.id))
            }
            Effect::PartitionDelete { id } => format!("delete partition {}", self.partition(*id)),
            Effect::Append(append) => {
                let id = |hash| self.messages.get(hash).map_or("job", String::as_str);
                let ids: Vec<_> = append.hashes.iter().map(id).collect();
                format!(
                    "append to {} at offset {}: {}",
                    self.partition(append.id),
                    append.base,
                    ids.join(" ")
                )
            }
            Effect::CursorSet(cursor) => {
                let lease = cursor.lease.map_or_else(
                    || "no lease".to_owned(),
                    |lease| format!("{} until {}", self.lease(lease.worker), time(lease.expires)),
                );
                let partition = self.partition(cursor.id);
                format!(
                    "cursor of {} in {partition}: next offset {}, {lease}",
                    cursor.group,
                    cursor.committed + 1
                )
            }
            Effect::Watermark(marks) => {
                format!("{} starts at offset {}", self.partition(marks.id), marks.log_start)
            }
            Effect::DlqInsert(letter) => format!("dead letter {}", letter.transaction_id),
            Effect::KvPut(put) if put.tenant == Tenant::DEFAULT => format!("key {}", put.key),
            Effect::KvPut(put) => format!("row of {:?}", put.namespace),
            Effect::KvDelete { tenant, key, .. } if *tenant == Tenant::DEFAULT => {
                format!("delete key {key}")
            }
            Effect::KvDelete { namespace, .. } => format!("delete a row of {namespace:?}"),
            Effect::TimerSet(timer) => {
                format!("timer {} due at {}", timer_key(&timer.key), time(timer.due))
            }
            Effect::TimerDelete { key, .. } => format!("delete timer {}", timer_key(key)),
            Effect::CatalogueSet { .. } => "raise the cluster version".to_owned(),
            Effect::Link(LinkEffect::SkipKeyVersions { .. }) => "skip key versions".to_owned(),
            Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Transaction(_, step))) => {
                match step {
                    TransactionEffect::End { commits: false, .. } => {
                        "abort the open transaction".to_owned()
                    }
                    other => format!("open transaction: {}", kind(other)),
                }
            }
            Effect::Delivery(DeliveryEffect::Extension(other)) => kind(other),
            Effect::Delivery(other) => kind(other),
            other => kind(other),
        }
    }
}

/// The key of a timer that holds a failure job or a finishing job is not printable.
fn timer_key(key: &str) -> &str {
    if key.starts_with(OWN_TIMER_PREFIX) { "of the broker" } else { key }
}

/// The name of an enum's variant.
pub(crate) fn kind(value: &dyn std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// Seconds since [`START`].
pub(crate) fn time(at: Micros) -> String {
    let millis = (at.0 - START.0) / 1000;
    format!("{}.{:03} s", millis / 1000, millis % 1000)
}
