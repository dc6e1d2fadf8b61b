//! Partitions that a request names by UUID. They are resolved to numbers before any grant is checked.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{Ack, PartitionRef};
use queen_record::ids::{PartitionId, Tenant, Uuid};

use super::Scoped;

impl Scoped<'_> {
    /// The number of each partition; `None` for a UUID that none of the tenant's partitions has. Needs no grant.
    pub fn partition_numbers(
        self,
        tenant: Tenant,
        partitions: &[PartitionRef],
    ) -> Vec<Option<PartitionId>> {
        let uuids = partitions.iter().filter_map(|partition| match partition {
            PartitionRef::Uuid(uuid) => Some(*uuid),
            PartitionRef::Number(_) => None,
        });
        let numbers = self.resolve(tenant, &uuids.collect());
        let number = |partition: &PartitionRef| match partition {
            PartitionRef::Uuid(uuid) => numbers.get(uuid).copied(),
            PartitionRef::Number(id) => Some(*id),
        };
        partitions.iter().map(number).collect()
    }

    /// The same for one partition.
    pub fn partition_number(self, tenant: Tenant, partition: PartitionRef) -> Option<PartitionId> {
        self.partition_numbers(tenant, &[partition]).pop()?
    }

    /// Sets the partition number of the acks that have a UUID.
    pub(super) fn number_acks<'i>(self, tenant: Tenant, acks: impl Iterator<Item = &'i mut Ack>) {
        let acks: Vec<&mut Ack> = acks.filter(|ack| ack.partition_uuid.is_some()).collect();
        let numbers =
            self.resolve(tenant, &acks.iter().filter_map(|ack| ack.partition_uuid).collect());
        for ack in acks {
            ack.partition_id =
                ack.partition_uuid.take().and_then(|uuid| numbers.get(&uuid).copied());
        }
    }

    fn resolve(self, tenant: Tenant, uuids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, PartitionId> {
        if uuids.is_empty() {
            BTreeMap::new()
        } else {
            self.api.lookup.partition_numbers(tenant, uuids)
        }
    }
}
