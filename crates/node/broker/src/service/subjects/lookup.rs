//! The broker's [`Lookup`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_api::subjects::Lookup;
use queen_api::{
    CallError, JobPage, JobPlace, JobQuery, KeyPage, KeyQuery, Limited, OutcomeQuery, PartitionRef,
    RunningState, SearchHits, SearchRequest, Selection, Uncompleted, async_trait,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_service::Node as _;
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl Lookup for Broker {
    async fn search_messages(
        &self,
        SearchRequest { query, scope, .. }: SearchRequest,
    ) -> Result<Option<SearchHits>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::search_messages(&data.views, &query, &scope)).await
    }

    async fn find_job(&self, query: JobQuery) -> Result<JobPage, CallError> {
        let step = |query: JobQuery| {
            self.shared.service.read(move |data| queen_views_jobs::find_job(&data.views, &query))
        };
        let page = step(query.clone()).await?;
        // The step has explained the waits with the last copy of the limits.
        let is_outdated =
            !query.ignores_limits && self.shared.renew_limits_of(query.tenant, &page.jobs).await?;
        if is_outdated { step(query).await } else { Ok(page) }
    }

    async fn outcomes(
        &self,
        tenant: Tenant,
        queries: Vec<OutcomeQuery>,
    ) -> Result<Vec<Option<Uncompleted>>, CallError> {
        self.shared
            .service
            .read(move |data| queen_views_jobs::outcomes(&data.views, tenant, &queries))
            .await
    }

    async fn running_jobs(
        &self,
        tenant: Tenant,
        jobs: Vec<JobPlace>,
        with_checkpoints: bool,
        deadline: Duration,
    ) -> Result<Vec<RunningState>, CallError> {
        // A late cancellation is found by the next request, but an old checkpoint would repeat work.
        if with_checkpoints {
            self.shared.node.read_barrier(deadline).await?;
        }
        let service = &self.shared.service;
        service
            .read(move |it| {
                queen_views_jobs::running_jobs(&it.views, tenant, &jobs, with_checkpoints)
            })
            .await
    }

    fn partition_names(&self, tenant: Tenant, id: PartitionId) -> Option<(String, String)> {
        let found = views::traced(&self.shared.data.views, tenant, PartitionRef::Number(id));
        found.map(|(_, queue, name)| (queue, name))
    }

    fn partition_numbers(
        &self,
        tenant: Tenant,
        uuids: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, PartitionId> {
        views::partition_numbers(&self.shared.data.views, tenant, uuids)
    }

    async fn keys(&self, query: KeyQuery) -> Result<KeyPage, CallError> {
        let usage = self.shared.scan_limits(Some(query.tenant), query.queue.clone(), true).await?;
        let refused = self.refused_pushes(query.tenant);
        let service = &self.shared.service;
        service.read(move |data| views::key_page(&data.views, &query, &refused, &usage)).await
    }

    async fn keys_in(&self, selection: Selection) -> Result<Limited<Vec<String>>, CallError> {
        self.shared.service.read(move |data| Ok(views::keys_in(&data.views, &selection))).await
    }
}
