//! Reads of what the request names. A missing queue, partition or group filter stands for all of them.

use queen_api::{
    BrowseRequest, BusyPartitions, Changed, ChangedQuery, DeadLetterRequest, FetchRequest,
    FetchedMessages, Label, LabelSummary, LagRequest, Limited, ListedLetters, OffsetFound,
    OffsetQuery, Overview, PartitionLag, PartitionRef, QueueDepth, QueueDetail, QueueTotals,
    SearchHits, SearchRequest,
};
use queen_api::{DescribedMessage, JobPage, JobQuery, MessageList, MessageReport};
use queen_model::Partitions;
use queen_record::ids::Tenant;

use super::Scoped;
use super::manage::letters_of;
use crate::Action::Read;
use crate::Error;
use crate::grants::{Names, Resource};

impl Scoped<'_> {
    /// Needs `read` on the whole queue.
    pub async fn queue(
        self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> Result<Option<(QueueDetail, QueueTotals)>, Error> {
        self.require(Read, Resource::queue(&queue))?;
        Ok(self.api.queues.queue(tenant, queue, partitions_max).await?)
    }

    /// Needs `read` on the whole queue. For one group, `consume` is enough.
    pub async fn depth(
        self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
        partitions_max: usize,
    ) -> Result<Option<QueueDepth>, Error> {
        let whole = Resource::queue(&queue);
        let resource = group.as_deref().map_or(whole, |group| whole.group(group));
        if !(group.is_some() && self.sees_cursors(resource)) {
            self.require(Read, resource)?;
        }
        Ok(self.api.queues.depth(tenant, queue, group, partitions_max).await?)
    }

    /// Needs `read` on the whole queue.
    pub async fn busy_partitions(
        self,
        tenant: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Result<BusyPartitions, Error> {
        self.require(Read, Resource::filtered(queue.as_deref(), None))?;
        Ok(self.api.queues.busy_partitions(tenant, queue, limit).await?)
    }

    /// Needs `read` or `consume` on what the query and the scope select.
    pub async fn explain_lag(
        self,
        request: LagRequest,
    ) -> Result<Limited<Vec<PartitionLag>>, Error> {
        let query = &request.query;
        let selected = Resource::filtered(query.queue.as_deref(), query.partition.as_deref());
        self.require_sight_in(selected.groups(query.group.as_deref()), &request.scope)?;
        Ok(self.api.monitoring.explain_lag(request).await?)
    }

    /// Needs `read` on what the query and the scope select.
    pub async fn list_dead_letters(
        self,
        mut request: DeadLetterRequest,
    ) -> Result<ListedLetters, Error> {
        request.scope = self.letter_scope(Read, &request.query, request.scope);
        self.require_in(Read, letters_of(&request.query), &request.scope)?;
        Ok(self.api.dead_letters.list_dead_letters(request).await?)
    }

    /// Needs `read` on what the query and the scope select.
    pub async fn list_messages(
        self,
        request: BrowseRequest,
    ) -> Result<Limited<MessageList>, Error> {
        let query = &request.query;
        let selected = Resource::filtered(query.queue.as_deref(), query.partition.as_deref());
        self.require_in(Read, selected, &request.scope)?;
        Ok(self.api.browse.list_messages(request).await?)
    }

    /// Needs `read` on what the query and the scope select.
    pub async fn search_messages(
        self,
        request: SearchRequest,
    ) -> Result<Option<SearchHits>, Error> {
        let query = &request.query;
        let selected = Resource::filtered(query.queue.as_deref(), query.partition.as_deref());
        self.require_in(Read, selected, &request.scope)?;
        Ok(self.api.lookup.search_messages(request).await?)
    }

    /// Needs `read` on what the query names. Of the rest, it searches what the caller may read.
    pub async fn find_job(self, mut query: JobQuery) -> Result<JobPage, Error> {
        let named = Resource {
            queue: query.queue.as_deref().map_or(Names::Irrelevant, Names::One),
            partition: Names::Irrelevant,
            group: query.group.as_deref().map_or(Names::Irrelevant, Names::One),
        };
        if query.scope != Partitions::All {
            self.require_in(Read, Resource { partition: Names::All, ..named }, &query.scope)?;
        } else if query.queue.is_some() || query.group.is_some() {
            self.require(Read, named)?;
        }
        if let Some(grants) = self.grants {
            query.filter = Some(grants.clone());
        }
        Ok(self.api.lookup.find_job(query).await?)
    }

    /// Needs `read` on the partition, and shows only the groups that the caller may read.
    pub async fn message_report(
        self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageReport>, Error> {
        let check = self.require_by_id((tenant, partition), Read, |queue, name| {
            Resource::partition(queue, name)
        });
        if !check.await? {
            return Ok(None);
        }
        let mut found = self.api.browse.message_report(tenant, partition, transaction_id).await?;
        if let Some(report) = &mut found {
            let MessageReport { detail, groups: reports, .. } = report;
            let DescribedMessage { queue, partition, groups, .. } = detail;
            let resource = Resource::partition(queue, partition);
            reports.retain(|report| self.allows(Read, resource.group(&report.group.name)));
            groups.retain(|group| self.allows(Read, resource.group(&group.name)));
            // These are from the dead letter of any group.
            if !self.allows(Read, resource.groups(None)) {
                report.detail.error = None;
                report.detail.retries = report.live_failures();
            }
        }
        Ok(found)
    }

    /// Needs `read` on each partition.
    pub async fn fetch(self, request: FetchRequest) -> Result<Vec<FetchedMessages>, Error> {
        for entry in &request.entries {
            self.require(Read, Resource::partition(&entry.queue, &entry.partition))?;
        }
        Ok(self.api.browse.fetch(request).await?)
    }

    /// Needs `read` on each partition.
    pub async fn offsets(
        self,
        tenant: Tenant,
        queries: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetFound>, Error> {
        for query in &queries {
            self.require(Read, Resource::partition(&query.queue, &query.partition))?;
        }
        Ok(self.api.browse.offsets(tenant, queries).await?)
    }

    /// Needs `read` on each whole queue.
    pub async fn changed(
        self,
        tenant: Tenant,
        queries: Vec<ChangedQuery>,
    ) -> Result<Changed, Error> {
        for query in &queries {
            self.require(Read, Resource::queue(&query.queue))?;
        }
        Ok(self.api.browse.changed(tenant, queries).await?)
    }

    /// Needs `read` on all queues.
    pub async fn labels(self, tenant: Tenant, label: Label) -> Result<Vec<LabelSummary>, Error> {
        self.require(Read, Resource::filtered(None, None))?;
        Ok(self.api.queues.labels(tenant, label).await?)
    }

    /// Needs `read` on all queues.
    pub async fn overview(self, tenant: Tenant) -> Result<Overview, Error> {
        self.require(Read, Resource::filtered(None, None))?;
        Ok(self.api.queues.overview(tenant).await?)
    }
}
