//! Entries and effects with plain values, for the tests of this crate and of those above it.

use queen_model::{CursorSet, Effect, Entry, PartitionCreate, QueueOptions};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

/// An entry without commands for a state that has no partition and no key yet.
pub fn first_entry(now: Micros, effects: Vec<Effect>) -> Entry {
    Entry { now, pid_base: PartitionId(1), kv_version_base: 1, commands: Vec::new(), effects }
}

/// Creates the queue `q` of the default tenant, with default options.
pub fn queue(id: Uuid, created: Micros) -> Effect {
    let options = Box::new(QueueOptions::default());
    Effect::QueueUpsert { tenant: Tenant::DEFAULT, queue: "q".to_owned(), id, options, created }
}

/// Creates a partition in a queue of the default tenant.
pub fn partition(id: PartitionId, uuid: Uuid, queue: &str, name: &str, created: Micros) -> Effect {
    let (tenant, queue, partition) = (Tenant::DEFAULT, queue.to_owned(), name.to_owned());
    Effect::PartitionCreate(PartitionCreate { id, uuid, tenant, queue, partition, created })
}

/// The cursor of a group that has consumed nothing.
pub fn cursor(id: PartitionId, group: &str) -> CursorSet {
    CursorSet {
        id,
        group: group.to_owned(),
        committed: -1,
        lease: None,
        retries: 0,
        attempt_offset: None,
        attempts: 0,
        consumed: 0,
        created: Micros(1),
        metadata: String::new(),
        released: None,
    }
}
