//! The partitions of a scope, and the rows of erasures, quotas and imports. They are KV rows of the internal tenant.
//!
//! | namespace | key | value |
//! | --- | --- | --- |
//! | `erasures` | ID | see [`Erasure::to_bytes`] |
//! | `erased` | ID | the same, once it is done; the row expires |
//! | `quotas` | tenant | see [`Quota::to_bytes`] |
//! | `imports` | queue ID, export ID | the importer's position, as text; the row expires |

use std::ops::Bound;

use queen_model::{Erasure, INTERNAL_TENANT, Partitions, Quota};
use queen_record::ids::{PartitionId, Tenant, Uuid};

use crate::{KvView, Queue, State};

/// The namespace of the erasures that are not done.
pub const ERASURES_NAMESPACE: &str = "erasures";
/// The namespace of those that are.
pub const ERASED_NAMESPACE: &str = "erased";
/// The namespace of quotas.
pub const QUOTAS_NAMESPACE: &str = "quotas";
/// The namespace of the positions of imports.
pub const IMPORTS_NAMESPACE: &str = "imports";

/// The row of an import. A queue that is created again has another ID, so the same export can be imported again.
pub fn import_row(queue: Uuid, export: Uuid) -> String {
    format!("{queue}{export}")
}

/// # Panics
/// The row does not decode. Its checksum was verified, so that is a bug.
fn erasure_in(row: KvView<'_>) -> Erasure {
    Erasure::from_bytes(row.value())
        .unwrap_or_else(|error| panic!("erasure {} is invalid: {error}", row.key()))
}

/// # Panics
/// As [`erasure_in`].
fn quota_in(row: KvView<'_>) -> Quota {
    Quota::from_bytes(row.value())
        .unwrap_or_else(|error| panic!("the quota of tenant {} is invalid: {error}", row.key()))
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

    /// The erasures that are not done, oldest first, each with its row.
    pub fn erasures(&self) -> impl Iterator<Item = (KvView<'_>, Erasure)> {
        let rows = self.kv_from(INTERNAL_TENANT, ERASURES_NAMESPACE, Bound::Unbounded);
        rows.map(|row| (row, erasure_in(row)))
    }

    /// An erasure with its row, which expires only if it is done.
    pub fn erasure(&self, id: Uuid) -> Option<(KvView<'_>, Erasure)> {
        let find = |namespace| self.kv(INTERNAL_TENANT, namespace, &id.to_string());
        find(ERASURES_NAMESPACE)
            .or_else(|| find(ERASED_NAMESPACE))
            .map(|row| (row, erasure_in(row)))
    }

    /// The quota of a tenant.
    pub fn quota(&self, tenant: Tenant) -> Option<Quota> {
        self.kv(INTERNAL_TENANT, QUOTAS_NAMESPACE, &tenant.to_string()).map(quota_in)
    }

    /// The tenants that have a quota.
    pub fn tenants_with_quota(&self) -> impl Iterator<Item = Tenant> {
        let rows = self.kv_from(INTERNAL_TENANT, QUOTAS_NAMESPACE, Bound::Unbounded);
        rows.filter_map(|row| Uuid::parse(row.key()).map(Tenant))
    }

    /// The bytes and the partitions that count against a tenant's quota.
    pub fn quota_use(&self, tenant: Tenant) -> (u64, u64) {
        self.catalog.queues(tenant).fold((0, 0), |(bytes, partitions), queue| {
            let retained = u64::try_from(queue.retained_bytes).unwrap_or(0);
            (bytes + retained + queue.letters().bytes(), partitions + queue.partition_count())
        })
    }
}
