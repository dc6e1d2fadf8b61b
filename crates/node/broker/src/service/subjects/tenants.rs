//! The broker's [`Tenants`].

use std::time::Duration;

use queen_api::subjects::Tenants;
use queen_api::{
    AbsentQueue, CallError, CancelRequest, Cancelled, ErasureStatus, ExportPage, ExportRequest,
    ImportBatch, ImportStart, Imported, PurgeRequest, Purged, QuotaUse, async_trait,
};
use queen_model::Quota;
use queen_record::ids::{Tenant, Uuid};
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl Tenants for Broker {
    fn tenants(&self) -> Vec<Tenant> {
        self.tenants_with_data()
    }

    async fn cancel(
        &self,
        request: CancelRequest,
        deadline: Duration,
    ) -> Result<Option<Cancelled>, CallError> {
        self.shared.service.cancel(request, deadline).await
    }

    async fn purge(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<Option<Purged>, CallError> {
        self.shared.service.purge(request, deadline).await
    }

    async fn erase(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<ErasureStatus, CallError> {
        self.begin_erasure(request, deadline).await
    }

    async fn absent_queues(
        &self,
        tenant: Tenant,
        deadline: Duration,
    ) -> Result<Vec<AbsentQueue>, CallError> {
        self.shared.service.absent_queues(tenant, deadline).await
    }

    fn separator_of_deleted(&self, tenant: Tenant, queue: &str) -> Option<&'static str> {
        queen_cycle::separator_of_deleted(&self.shared.data.state.read(), tenant, queue)
    }

    fn erasure(&self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus> {
        self.erasure_status(tenant, id)
    }

    fn suspended_expiry(&self) -> Vec<(Tenant, String)> {
        let state = self.shared.data.state.read();
        state.suspended_queues().map(|queue| (queue.tenant, queue.name.to_string())).collect()
    }

    async fn resume_expiry(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> Result<Vec<String>, CallError> {
        self.end_suspensions(tenant, queue, deadline).await
    }

    async fn export(
        &self,
        ExportRequest { selection, cursor, .. }: ExportRequest,
    ) -> Result<Option<ExportPage>, CallError> {
        let id = self.shared.service.new_id();
        let service = &self.shared.service;
        service
            .read(move |data| {
                let source = views::ExportSource::Node;
                views::export(&data.views, source, &selection, id, cursor.as_deref())
            })
            .await
    }

    async fn begin_import(
        &self,
        request: ImportStart,
        deadline: Duration,
    ) -> Result<Imported, CallError> {
        self.shared.service.begin_import(request, deadline).await
    }

    async fn import(&self, batch: ImportBatch, deadline: Duration) -> Result<Imported, CallError> {
        self.shared.service.import(batch, deadline).await
    }

    async fn set_quota(
        &self,
        tenant: Tenant,
        quota: Quota,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.set_quota(tenant, quota, deadline).await
    }

    fn quota(&self, tenant: Tenant) -> QuotaUse {
        let state = self.shared.data.state.read();
        let quota = state.quota(tenant).unwrap_or_default();
        let (bytes, partitions) = state.quota_use(tenant);
        QuotaUse { quota, bytes, partitions }
    }

    fn tenants_with_quota(&self) -> Vec<Tenant> {
        self.shared.data.state.read().tenants_with_quota().collect()
    }
}
