//! Listings, filtered to the rows that the caller may read.

use queen_api::{
    ConsumerActivity, GroupOnQueue, GroupSummary, LaggingCursor, Limited, OutcomeQuery, Position,
    QueueLiveness, QueueSummary, Stored, StuckPartitions, Uncompleted,
};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{Produce, Read};
use crate::Error;
use crate::grants::{Keys, Resource};

/// Rows that are examined for a listing with a limit, because other callers' rows may come first.
const EXAMINED_MAX: usize = 10_000;

impl Scoped<'_> {
    /// The queues that the caller may read as a whole.
    pub async fn queues(self, tenant: Tenant, counts: bool) -> Result<Vec<QueueSummary>, Error> {
        let mut rows = self.api.queues.queues(tenant, counts).await?;
        rows.retain(|row| self.allows(Read, Resource::queue(&row.name)));
        Ok(rows)
    }

    /// The queues that the caller may read as a whole.
    pub async fn liveness(self, tenant: Tenant) -> Result<Vec<QueueLiveness>, Error> {
        let mut rows = self.api.queues.liveness(tenant).await?;
        rows.retain(|row| self.allows(Read, Resource::queue(&row.queue)));
        Ok(rows)
    }

    /// Zero for a caller with grants, because the totals cover the whole tenant.
    pub fn stored(self, tenant: Tenant) -> Stored {
        if self.grants.is_some() { Stored::default() } else { self.api.state.stored(tenant) }
    }

    /// The groups that the caller may read or consume on a whole queue.
    pub async fn groups(self, tenant: Tenant) -> Result<Vec<GroupSummary>, Error> {
        let mut rows = self.api.groups.groups(tenant).await?;
        rows.retain(|row| self.sees_cursors(Resource::queue(&row.queue).group(&row.group)));
        Ok(rows)
    }

    /// The groups that the caller may read or consume on a whole queue.
    pub async fn consumer_activity(self, tenant: Tenant) -> Result<ConsumerActivity, Error> {
        let mut activity = self.api.monitoring.consumer_activity(tenant).await?;
        let rows = &mut activity.groups;
        rows.retain(|row| self.sees_cursors(Resource::queue(&row.queue).group(&row.group)));
        Ok(activity)
    }

    /// The cursors that the caller may read or consume.
    pub async fn group(
        self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> Result<Vec<Limited<GroupOnQueue>>, Error> {
        let mut queues = self.api.groups.group(tenant, group.clone(), cursors_max).await?;
        queues.retain_mut(|Limited { value: GroupOnQueue { queue, partitions, .. }, .. }| {
            let allows = |name: Option<&str>| {
                self.sees_cursors(Resource::filtered(Some(queue), name).group(&group))
            };
            partitions.retain(|row| allows(Some(&row.partition)));
            allows(None) || !partitions.is_empty()
        });
        Ok(queues)
    }

    /// The cursors that the caller may read or consume.
    pub async fn lagging(
        self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> Result<Limited<Vec<LaggingCursor>>, Error> {
        let mut found = self.api.groups.lagging(tenant, seconds_min, self.examined(limit)).await?;
        found.value.retain(|row| {
            self.sees_cursors(Resource::partition(&row.queue, &row.partition).group(&row.group))
        });
        found.truncated |= found.value.len() > limit;
        found.value.truncate(limit);
        Ok(found)
    }

    /// The cursors that the caller may read or consume.
    pub fn stuck_partitions(self, tenant: Tenant, limit: usize) -> StuckPartitions {
        let mut stuck = self.api.delivery.stuck_partitions(Some(tenant), self.examined(limit));
        if self.grants.is_some() {
            stuck.rows.retain(|row| {
                self.sees_cursors(Resource::partition(&row.queue, &row.partition).group(&row.group))
            });
            stuck.total = stuck.rows.len();
            stuck.rows.truncate(limit);
        }
        stuck
    }

    fn examined(self, limit: usize) -> usize {
        if self.grants.is_some() { limit.max(EXAMINED_MAX) } else { limit }
    }

    /// Needs `produce` or `read` on each partition. Without `read`, an error is shown only if the group's results may be read.
    pub async fn outcomes(
        self,
        tenant: Tenant,
        queries: Vec<OutcomeQuery>,
    ) -> Result<Vec<Option<Uncompleted>>, Error> {
        let sees_error = |query: &OutcomeQuery| {
            let resource = Resource::partition(&query.queue, &query.partition);
            if self.allows(Read, resource.group(&query.group)) {
                return Ok(true);
            }
            self.require(Produce, resource)?;
            let results = format!("{}/", query.group);
            let results = Keys::Prefix(&results);
            Ok(self
                .grants
                .is_none_or(|it| it.allows_keys(Read, queen_api::RESULTS_NAMESPACE, results)))
        };
        let shown = queries.iter().map(sees_error).collect::<Result<Vec<_>, Error>>()?;
        let mut outcomes = self.api.lookup.outcomes(tenant, queries).await?;
        for (outcome, is_shown) in outcomes.iter_mut().zip(shown) {
            if let (Some(Uncompleted::Failed(error)), false) = (outcome, is_shown) {
                *error = None;
            }
        }
        Ok(outcomes)
    }

    /// Needs `read` or `consume` for the group on each named partition. Without names, the result is filtered.
    pub async fn positions(
        self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> Result<Vec<Position>, Error> {
        let check = |queue: &str, name: &str| {
            let resource = Resource::partition(queue, name).group(&group);
            if self.sees_cursors(resource) { Ok(()) } else { self.require(Read, resource) }
        };
        partitions.iter().flatten().try_for_each(|(queue, name)| check(queue, name))?;
        let mut rows = self.api.groups.positions(tenant, group.clone(), partitions).await?;
        rows.retain(|row| check(&row.queue, &row.partition).is_ok());
        Ok(rows)
    }
}
