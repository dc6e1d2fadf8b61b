//! Where traces are kept: in a queue of their own, which no other call can name.
//!
//! A trace is a message of that queue once for its own message and once for each of its names; what it can be found by stands in the
//! place of the transactionId, and the queue takes equal ones. So traces are replicated, encrypted, backed up, kept for their time
//! and removed as messages are, and cost no memory. Only their names are rows, which expire with the last trace that has them.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use queen_api::TracesOf;
use queen_model::OptionChanges;
use queen_record::hash::tx_hash;
use queen_record::ids::{PartitionId, Tenant, TxHash, Uuid};
use queen_state::{Partition, Queue, State};
use serde_json::value::RawValue;

/// The queue, and the namespace of the names.
pub const QUEUE: &str = "traces";
/// Partitions for each way to find a trace: a search looks through one of them.
const LANES: u8 = 16;

/// The tenant in whose place a tenant's traces are kept.
pub fn keeper(tenant: Tenant) -> Tenant {
    Tenant(Uuid(tx_hash(&format!("traces of {tenant}")).0))
}

/// The trace queues, each with the tenant whose traces it has.
///
/// A keeper's ID is a hash, so the queue's `task` label names that tenant. Earlier releases set no
/// label, and their queues are found only while the tenant has other data.
pub fn all(state: &State) -> impl Iterator<Item = (Tenant, &Queue)> {
    let owners = LazyCell::new(|| {
        let tenants = state.tenants().into_iter().chain([Tenant::DEFAULT]);
        tenants.map(|tenant| (keeper(tenant), tenant)).collect::<BTreeMap<_, _>>()
    });
    state.catalog().all_queues().filter(|queue| &*queue.name == QUEUE).filter_map(move |queue| {
        let named = Uuid::parse(&queue.options.task).map(Tenant);
        let named = named.filter(|owner| keeper(*owner) == queue.tenant);
        Some((named.or_else(|| owners.get(&queue.tenant).copied())?, queue))
    })
}

/// The partitions of a trace queue that hold the events of jobs.
pub fn event_lanes<'s>(
    state: &'s State,
    queue: &'s Queue,
) -> impl Iterator<Item = (PartitionId, &'s Partition)> {
    let rows = queue.partitions().filter_map(|id| Some((id, state.partition(id)?)));
    rows.filter(|(_, row)| state.partition_name(row).starts_with('e'))
}

/// What a trace is stored under: partition and transactionId.
pub fn place(of: &TracesOf) -> (String, String) {
    let (kind, id) = match of {
        TracesOf::Message(PartitionId(partition), id) => ('m', format!("{partition}/{id}")),
        TracesOf::Name(name) => ('n', name.clone()),
    };
    let lane = tx_hash(&id).0.first().map_or(0, |byte| byte % LANES);
    (format!("{kind}{lane:02}"), id)
}

/// The partition with the events of jobs whose transactionId has this hash. No trace is in it.
pub(crate) fn event_lane(TxHash([byte, ..]): TxHash) -> String {
    format!("e{:02}", byte % LANES)
}

/// The transactionId under which the events of a job are stored.
pub(crate) fn event_id(PartitionId(partition): PartitionId, job: TxHash) -> String {
    format!("{partition}/{}", Uuid(job.0))
}

/// The queue and the partition that a stored trace or event is about.
pub fn subject(trace: &[u8]) -> Option<(String, String)> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(trace).ok()?;
    let text = |name: &str| serde_json::from_str(fields.get(name)?.get()).ok();
    text("queue_name").zip(text("partition_name"))
}

/// The options of the queue.
pub fn changes(kept_s: i32, is_encrypted: bool) -> OptionChanges {
    let changes = OptionChanges::default()
        .retention_enabled(true)
        .retention_seconds(kept_s)
        .dedup_window_seconds(0);
    if is_encrypted { changes.encryption_enabled(true) } else { changes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_has_one_place_for_each_way_to_find_it() {
        let message = |id: &str| place(&TracesOf::Message(PartitionId(7), id.to_owned()));
        assert_eq!(message("a"), message("a"));
        assert_eq!(message("a").1, "7/a");
        assert!(message("a").0.starts_with('m'));
        let name = place(&TracesOf::Name("7/a".to_owned()));
        assert!(name.0.starts_with('n'), "a name never meets a message: {name:?}");
        assert_ne!(keeper(Tenant::DEFAULT), Tenant::DEFAULT);
    }
}
