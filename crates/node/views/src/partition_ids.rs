//! Finds partitions by UUID.
//!
//! A partition's UUID begins with the millisecond of the entry that created it. Entries ascend in time and partitions in number, so
//! a binary search finds that millisecond, and no index is needed.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::PartitionRef;
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::State;

use crate::Views;

/// A partition by its number. A UUID that no partition has is returned unchanged.
pub fn numbered(views: &Views, partition: PartitionRef) -> PartitionRef {
    let PartitionRef::Uuid(uuid) = partition else { return partition };
    let state = views.state.read();
    let found = created_with(&state, uuid).find(|(known, _)| *known == uuid);
    found.map_or(partition, |(_, id)| PartitionRef::Number(id))
}

/// The numbers of a tenant's partitions with these UUIDs. No partition is looked at twice.
pub fn partition_numbers(
    views: &Views,
    tenant: Tenant,
    uuids: &BTreeSet<Uuid>,
) -> BTreeMap<Uuid, PartitionId> {
    let (mut numbers, mut searched) = (BTreeMap::new(), None);
    for &uuid in uuids {
        if searched.replace(millisecond(uuid)) == Some(millisecond(uuid)) {
            continue;
        }
        let state = views.state.read();
        let tenant_of = |id| Some(state.queue_by_number(state.partition(id)?.queue)?.tenant);
        let found = created_with(&state, uuid);
        numbers.extend(
            found.filter(|(uuid, id)| uuids.contains(uuid) && tenant_of(*id) == Some(tenant)),
        );
    }
    numbers
}

fn millisecond(uuid: Uuid) -> u64 {
    queen_planner_ingest::push::tick_of(uuid) >> 12
}

/// The partitions whose UUID has the same millisecond as this one.
fn created_with(state: &State, uuid: Uuid) -> impl Iterator<Item = (Uuid, PartitionId)> {
    let (wanted, mut low, mut high) = (millisecond(uuid), 0, state.next_partition().0);
    while low < high {
        let middle = low.midpoint(high);
        match state.partitions_from(PartitionId(middle)).next() {
            Some((id, row)) if millisecond(row.uuid) < wanted => low = id.0 + 1,
            _ => high = middle,
        }
    }
    let rest = state.partitions_from(PartitionId(low)).map(|(id, row)| (row.uuid, id));
    rest.take_while(move |(uuid, _)| millisecond(*uuid) == wanted)
}
