//! The broker's [`Groups`].

use std::time::Duration;

use queen_api::subjects::Groups;
use queen_api::{
    CallError, GroupDeleted, GroupOnQueue, GroupSummary, LagReport, LaggingCursor, Limited,
    Position, Seek, async_trait,
};
use queen_cycle::{Command, DeleteGroupCommand, ResubscribeCommand};
use queen_record::ids::{Micros, Tenant};
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl Groups for Broker {
    async fn groups(&self, tenant: Tenant) -> Result<Vec<GroupSummary>, CallError> {
        self.shared.service.read(move |data| views::groups(&data.views, tenant)).await
    }

    async fn group(
        &self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> Result<Vec<Limited<GroupOnQueue>>, CallError> {
        self.shared
            .service
            .read(move |data| views::group(&data.views, tenant, &group, cursors_max))
            .await
    }

    async fn lagging(
        &self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> Result<Limited<Vec<LaggingCursor>>, CallError> {
        self.shared
            .service
            .read(move |data| views::lagging(&data.views, tenant, seconds_min, limit))
            .await
    }

    async fn lag_report(&self) -> Result<LagReport, CallError> {
        views::recent_lag_report(&self.shared.data.views, Duration::from_millis(500)).await
    }

    async fn positions(
        &self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> Result<Vec<Position>, CallError> {
        self.shared
            .service
            .read(move |data| match partitions {
                Some(partitions) => views::positions_in(&data.views, tenant, &group, partitions),
                None => views::positions(&data.views, tenant, &group),
            })
            .await
    }

    fn is_consumer(&self, tenant: Tenant, queue: &str, group: &str) -> bool {
        let state = self.shared.data.state.read();
        state
            .queue(tenant, queue)
            .and_then(|queue| queue.group(group))
            .is_some_and(queen_state::Group::is_consumer)
    }

    async fn delete_group(
        &self,
        tenant: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        deadline: Duration,
    ) -> Result<GroupDeleted, CallError> {
        let service = &self.shared.service;
        service
            .call(deadline, |reply| {
                let command = DeleteGroupCommand { tenant, group, queue, metadata, reply };
                Command::DeleteGroup(command)
            })
            .await
    }

    async fn resubscribe(
        &self,
        tenant: Tenant,
        group: String,
        time: Micros,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        let service = &self.shared.service;
        service
            .call(deadline, |reply| {
                Command::Resubscribe(ResubscribeCommand { tenant, group, time, reply })
            })
            .await
    }

    async fn seek(&self, seek: Seek, deadline: Duration) -> Result<Option<u64>, CallError> {
        self.shared.service.seek(seek, deadline).await
    }
}
