//! The partitions of a scope, and the erasures and quotas as the applied rows have them.

use queen_model::{Erasure, Partitions, Quota};
use queen_record::ids::{PartitionId, Tenant, Uuid};

use crate::internal::{ErasedTable, ErasureTable, InternalTable, Prefix, QuotaTable, Row};
use crate::{Queue, State};

/// An erasure, and what its row says about it.
#[derive(Clone, Debug)]
pub struct StoredErasure {
    /// Its ID.
    pub id: Uuid,
    /// The version of its row.
    pub version: u64,
    /// Whether every copy of the data is gone.
    pub is_done: bool,
    /// Its scope and its counts.
    pub erasure: Erasure,
}

impl StoredErasure {
    /// # Panics
    /// The row does not decode. Its checksum was verified, so that is a bug.
    fn of<'a, T>(id: Uuid, row: &Row<'a, T>, is_done: bool) -> Self
    where
        T: InternalTable<Value<'a> = Erasure>,
    {
        let erasure = row.value().unwrap_or_else(|| panic!("erasure {id} is invalid"));
        Self { id, version: row.version(), is_done, erasure }
    }
}

impl State {
    /// Looks at up to `max` partitions from `from` on. Returns those in the scope, and where to continue.
    pub fn partitions_in(
        &self,
        (queue, scope): (&Queue, &Partitions),
        from: PartitionId,
        max: usize,
    ) -> (Vec<PartitionId>, Option<PartitionId>) {
        if let Partitions::One(name) = scope {
            return (
                Vec::from_iter(self.partition_named(queue, name).filter(|id| *id >= from)),
                None,
            );
        }
        let is_covered = |id: &PartitionId| {
            self.partition(*id).is_some_and(|row| scope.covers(self.partition_name(row)))
        };
        let mut all = queue.partitions_from(from);
        (all.by_ref().take(max).filter(is_covered).collect(), all.next())
    }

    /// The erasures that are not done, oldest first.
    pub fn erasures(&self) -> impl Iterator<Item = StoredErasure> {
        self.rows(Prefix::<ErasureTable>::all()).map(|(id, row)| StoredErasure::of(id, &row, false))
    }

    /// An erasure. One that is done is forgotten after a while.
    pub fn erasure(&self, id: Uuid) -> Option<StoredErasure> {
        let open = self.row::<ErasureTable>(id).map(|row| StoredErasure::of(id, &row, false));
        open.or_else(|| Some(StoredErasure::of(id, &self.row::<ErasedTable>(id)?, true)))
    }

    /// The quota of a tenant.
    ///
    /// # Panics
    /// The row does not decode. Its checksum was verified, so that is a bug.
    pub fn quota(&self, tenant: Tenant) -> Option<Quota> {
        let row = self.row::<QuotaTable>(tenant)?;
        Some(row.value().unwrap_or_else(|| panic!("the quota of tenant {tenant} is invalid")))
    }

    /// The tenants that have a quota.
    pub fn tenants_with_quota(&self) -> impl Iterator<Item = Tenant> {
        self.rows(Prefix::<QuotaTable>::all()).map(|(tenant, _)| tenant)
    }

    /// The bytes and the partitions that count against a tenant's quota.
    pub fn quota_use(&self, tenant: Tenant) -> (u64, u64) {
        self.catalog.queues(tenant).fold((0, 0), |(bytes, partitions), queue| {
            let retained = u64::try_from(queue.retained_bytes).unwrap_or(0);
            (bytes + retained + queue.letters().bytes(), partitions + queue.partition_count())
        })
    }
}
