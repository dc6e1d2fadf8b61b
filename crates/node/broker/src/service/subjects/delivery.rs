//! The broker's [`Delivery`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_api::subjects::Delivery;
use queen_api::{
    CallError, CursorName, CursorStatus, Filter, FilterChange, GroupDeclaration, HeldGroup,
    LimitScope, Limited, LimitsChanged, LimitsPatched, Pause, PauseChange, PauseChanged, Retried,
    ReturnedKeys, Selection, StopQuery, StoredLimits, StuckPartitions, Unblock, Unblocked,
    async_trait,
};
use queen_cycle::Command;
use queen_record::ids::{Micros, Tenant};
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl Delivery for Broker {
    async fn pause(
        &self,
        request: PauseChange,
        deadline: Duration,
    ) -> Result<Option<PauseChanged>, CallError> {
        self.shared.service.call(deadline, |reply| Command::Pause(request, reply)).await
    }

    fn pauses(&self, query: &StopQuery) -> Vec<Pause> {
        views::pauses(&self.shared.data.state.read(), query)
    }

    async fn unblock(&self, request: Unblock, deadline: Duration) -> Result<Unblocked, CallError> {
        self.shared.service.call(deadline, |reply| Command::Unblock(request, reply)).await
    }

    async fn retry_in(
        &self,
        selection: Selection,
        group: String,
        failed_by: Option<Micros>,
        deadline: Duration,
    ) -> Result<Option<Retried>, CallError> {
        self.shared.service.retry_in(selection, group, failed_by, deadline).await
    }

    fn cursor_status(&self, cursor: &CursorName) -> Option<CursorStatus> {
        let mut status = views::cursor_status(&self.shared.data.views, cursor)?;
        status.is_allowance_used = self.shared.node.is_allowance_used();
        Some(status)
    }

    fn held_partitions(&self, query: &StopQuery) -> Vec<HeldGroup> {
        views::held_partitions(&self.shared.data.views, query)
    }

    fn stuck_partitions(&self, tenant: Option<Tenant>, limit: usize) -> StuckPartitions {
        self.list_stuck(tenant, limit)
    }

    async fn set_limits(
        &self,
        scope: LimitScope,
        limits: Option<queen_model::DeliveryLimits>,
        deadline: Duration,
    ) -> Result<LimitsChanged, CallError> {
        let service = &self.shared.service;
        service.call(deadline, |reply| Command::SetLimits(scope, limits.map(Box::new), reply)).await
    }

    async fn patch_limits(
        &self,
        scope: LimitScope,
        patch: queen_model::LimitsPatch,
        returned: ReturnedKeys,
        deadline: Duration,
    ) -> Result<LimitsPatched, CallError> {
        let only: Option<Vec<String>> =
            (returned == ReturnedKeys::Changed).then(|| patch.keys.keys().cloned().collect());
        let command = |reply| Command::PatchLimits(scope, patch.into(), reply);
        Ok(self.shared.service.call(deadline, command).await?.decode(only.as_deref()))
    }

    fn limits(&self, scope: &LimitScope) -> Option<queen_model::DeliveryLimits> {
        views::limits(&self.shared.data.state.read(), scope)
    }

    fn limited_groups(&self, tenant: Tenant, queue: &str) -> Vec<String> {
        let state = self.shared.data.state.read();
        let groups = state.queue(tenant, queue).into_iter().flat_map(|it| state.limited_groups(it));
        groups.map(str::to_owned).collect()
    }

    fn stored_limits(&self, tenant: Tenant, queue: Option<&str>) -> Limited<Vec<StoredLimits>> {
        views::stored_limits(&self.shared.data.state.read(), tenant, queue)
    }

    async fn declare_group(
        &self,
        declaration: GroupDeclaration,
        deadline: Duration,
    ) -> Result<Option<bool>, CallError> {
        let service = &self.shared.service;
        service.call(deadline, |reply| Command::DeclareGroup(declaration.into(), reply)).await
    }

    async fn consumed_in(
        &self,
        selection: Selection,
        group: String,
        from: Option<Micros>,
    ) -> Result<Option<u64>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::consumed_in(&data.views, &selection, &group, from)).await
    }

    async fn set_filter(
        &self,
        change: FilterChange,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        self.shared.service.call(deadline, |reply| Command::SetFilter(change.into(), reply)).await
    }

    fn group_filter(&self, tenant: Tenant, queue: &str, group: &str) -> Option<Arc<Filter>> {
        views::group_filter(&self.shared.data.state.read(), tenant, queue, group)
    }

    async fn unread(&self, tenant: Tenant, queue: String) -> Result<Option<u64>, CallError> {
        if !self.shared.data.state.read().catalog().has_filters() {
            return Ok(None);
        }
        let service = &self.shared.service;
        service.read(move |data| Ok(views::unread(&data.views, tenant, &queue))).await
    }

    async fn unread_by_queue(&self, tenant: Tenant) -> Result<BTreeMap<String, u64>, CallError> {
        if !self.shared.data.state.read().catalog().has_filters() {
            return Ok(BTreeMap::new());
        }
        let service = &self.shared.service;
        service.read(move |data| Ok(views::unread_by_queue(&data.views, tenant))).await
    }

    fn excluded_partitions(&self, tenant: Tenant, queue: &str, partitions: &[&str]) -> Vec<bool> {
        views::excluded_partitions(&self.shared.data.state.read(), tenant, queue, partitions)
    }
}
