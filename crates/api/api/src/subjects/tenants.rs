//! A tenant's data as a whole: its removal, its export and import, and its quota.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Tenant, Uuid};

use crate::{
    AbsentQueue, CallError, CancelRequest, Cancelled, ErasureStatus, ExportPage, ExportRequest,
    ImportBatch, ImportStart, Imported, PurgeRequest, Purged, QuotaUse,
};

/// A tenant's data as a whole: its removal, its export and import, and its quota.
#[async_trait]
pub trait Tenants: Send + Sync {
    /// The tenants that have durable data here, from memory only.
    fn tenants(&self) -> Vec<Tenant>;

    /// Cancels a message; `None` if the partition retains none with that transactionId.
    async fn cancel(
        &self,
        request: CancelRequest,
        deadline: Duration,
    ) -> Result<Option<Cancelled>, CallError>;

    /// Purges partitions; `None` if the queue does not exist. It takes many entries, each with this deadline.
    async fn purge(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<Option<Purged>, CallError>;

    /// Begins an erasure, or only counts. It waits for up to half of the deadline until the partitions are removed.
    async fn erase(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<ErasureStatus, CallError>;

    /// The queues that do not exist but have timers or results, ordered by name.
    async fn absent_queues(
        &self,
        tenant: Tenant,
        deadline: Duration,
    ) -> Result<Vec<AbsentQueue>, CallError>;

    /// The separator of a deleted queue, while that is known. From memory only.
    fn separator_of_deleted(&self, tenant: Tenant, queue: &str) -> Option<&'static str>;

    /// An erasure of a tenant, from memory only. Only the leader knows what it waits for.
    fn erasure(&self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus>;

    /// The queues of all tenants whose expiry is suspended after a restore, from memory only.
    fn suspended_expiry(&self) -> Vec<(Tenant, String)>;

    /// Ends the suspension for one queue, or for all of a tenant's. Returns the queues that had one.
    async fn resume_expiry(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> Result<Vec<String>, CallError>;

    /// A page of an export; `None` if the queue does not exist.
    async fn export(&self, request: ExportRequest) -> Result<Option<ExportPage>, CallError>;

    /// Begins an import, or finds how far it has come.
    async fn begin_import(
        &self,
        request: ImportStart,
        deadline: Duration,
    ) -> Result<Imported, CallError>;

    /// Stores a batch if the import is at its first position.
    async fn import(&self, batch: ImportBatch, deadline: Duration) -> Result<Imported, CallError>;

    /// Replaces the quota of a tenant. One without limits removes it.
    async fn set_quota(
        &self,
        tenant: Tenant,
        quota: queen_model::Quota,
        deadline: Duration,
    ) -> Result<(), CallError>;

    /// The quota of a tenant, from memory only.
    fn quota(&self, tenant: Tenant) -> QuotaUse;

    /// The tenants that have a quota, from memory only.
    fn tenants_with_quota(&self) -> Vec<Tenant>;
}
