//! The one rule for requests that select partitions by key, prefix or name, and the requests that
//! exist only with such a scope.

use std::sync::Arc;
use std::time::Duration;

use queen_api::{JobReport, WorkQuery, WorkReport, WorkerReport};
use queen_api::{KeyPage, KeyQuery, LimitScope, Limited, PartitionFilter, Retried, Selection};
use queen_model::Partitions;
use queen_record::ids::{Micros, Tenant};

use super::Scoped;
use crate::Action::{Consume, Manage, Read};
use crate::grants::{Names, Resource};
use crate::{Action, Error, Forbidden, Grants};

/// What a scope selects of a resource. A key is two, which different grants may cover: its prefix,
/// and then the partition of its own name.
pub(super) fn parts<'a>(
    selected: Resource<'a>,
    scope: &'a Partitions,
) -> impl Iterator<Item = Resource<'a>> {
    let (name, prefix) = scope.fields();
    let whole = name.or(prefix).is_none().then_some(selected.partition);
    let names = [prefix.map(Names::From), name.map(Names::One), whole].into_iter().flatten();
    names.map(move |partition| Resource { partition, ..selected })
}

/// Shows the backlogs that the grants may read or consume.
#[derive(Debug)]
struct Sight(Arc<Grants>);

impl PartitionFilter for Sight {
    fn may_consume(&self, queue: &str, partition: Option<&str>, group: &str) -> bool {
        let resource = Resource::filtered(Some(queue), partition).group(group);
        self.0.allows(Read, resource) || self.0.allows(Consume, resource)
    }
}

impl Scoped<'_> {
    /// Needs the action on all that the scope selects of the resource.
    pub(super) fn require_in(
        self,
        action: Action,
        selected: Resource<'_>,
        scope: &Partitions,
    ) -> Result<(), Forbidden> {
        parts(selected, scope).try_for_each(|part| self.require(action, part))
    }

    /// The same with `read` or `consume`.
    pub(super) fn require_sight_in(
        self,
        selected: Resource<'_>,
        scope: &Partitions,
    ) -> Result<(), Forbidden> {
        let mut hidden = parts(selected, scope).filter(|part| !self.sees_cursors(*part));
        hidden.try_for_each(|part| self.require(Read, part))
    }

    /// The prefix of a key, if one of the actions is granted on it, and none on the partition of the
    /// key's own name. A grant such as `partition=acme/*` is that.
    pub fn granted_prefix(
        self,
        actions: &[Action],
        (queue, group): (&str, Option<&str>),
        scope: &Partitions,
    ) -> Option<Partitions> {
        let (Some(_), Some(prefix)) = scope.fields() else { return None };
        let whole = Resource::queue(queue);
        let is_granted = |part| actions.iter().any(|action| self.allows(*action, part));
        let granted = parts(group.map_or(whole, |group| whole.group(group)), scope).map(is_granted);
        granted.eq([true, false]).then(|| Partitions::Prefix(prefix.to_owned()))
    }
}

impl Scoped<'_> {
    /// The separator of a queue's own limits; `None` if the queue does not exist. Needs `read` or
    /// `consume` on any part of the queue.
    pub fn separator(self, tenant: Tenant, queue: &str) -> Result<Option<Option<String>>, Error> {
        let any = Resource { partition: Names::Irrelevant, ..Resource::queue(queue) };
        self.require_sight_in(any, &Partitions::All)?;
        let limits = self.api.delivery.limits(&LimitScope::new(tenant, queue.to_owned(), None));
        Ok(limits.map(|limits| limits.separator))
    }

    /// Counts only what the caller may read or consume. The grants replace the query's filter.
    pub async fn keys(self, mut query: KeyQuery) -> Result<KeyPage, Error> {
        let selected =
            Resource::filtered(query.queue.as_deref(), None).groups(query.group.as_deref());
        if query.partitions != Partitions::All {
            let group = query.group.as_deref().map_or(Names::Irrelevant, Names::One);
            self.require_sight_in(Resource { group, ..selected }, &query.partitions)?;
        }
        query.filter = self.sight().filter(|_| !self.sees_cursors(selected));
        Ok(self.api.lookup.keys(query).await?)
    }

    /// The workers of the groups that the caller may read or consume on a whole queue. Of other
    /// groups, only those that run such jobs. The grants replace the query's filter.
    pub async fn workers(self, mut query: WorkQuery) -> Result<WorkerReport, Error> {
        query.filter = self.sight();
        let mut report = self.api.monitoring.workers(query).await?;
        report.groups.retain(|it| self.sees_any_cursor(&it.queue, &it.group));
        Ok(report)
    }

    /// Needs `consume` for the group on the whole queue.
    pub fn report_jobs(self, report: JobReport) -> Result<(), Error> {
        self.require(Consume, Resource::queue(&report.queue).group(&report.group))?;
        self.api.monitoring.report_jobs(report);
        Ok(())
    }

    /// Has only what the caller may read or consume. The grants replace the query's filter.
    pub async fn work(self, mut query: WorkQuery) -> Result<WorkReport, Error> {
        query.filter = self.sight();
        let mut report = self.api.monitoring.work(query).await?;
        report.queues.retain_mut(|queue| {
            queue.whole.take_if(|_| !self.allows(Read, Resource::queue(&queue.name)));
            queue.groups.retain(|it| self.sees_any_cursor(&queue.name, &it.workers.group));
            queue.whole.is_some() || !queue.groups.is_empty() || !queue.refused.is_empty()
        });
        Ok(report)
    }

    /// Whether the caller may read or consume any part of a queue.
    pub fn sees_queue(self, queue: &str) -> bool {
        self.sees_cursors(Resource { partition: Names::Irrelevant, ..Resource::queue(queue) })
    }

    fn sight(self) -> Option<Arc<dyn PartitionFilter>> {
        self.grants.map(|it| Arc::new(Sight(it.clone())) as Arc<dyn PartitionFilter>)
    }

    fn sees_any_cursor(self, queue: &str, group: &str) -> bool {
        let partition = Names::Irrelevant;
        self.sees_cursors(Resource { partition, ..Resource::queue(queue).group(group) })
    }

    /// Needs `read` on the selection, for any group.
    pub async fn keys_in(self, selection: Selection) -> Result<Limited<Vec<String>>, Error> {
        self.require_in(Read, Resource::queue(&selection.queue), &selection.partitions)?;
        Ok(self.api.lookup.keys_in(selection).await?)
    }

    /// Needs `read` or `consume` for the group on the selection.
    pub async fn consumed_in(
        self,
        selection: Selection,
        group: String,
        from: Option<Micros>,
    ) -> Result<Option<u64>, Error> {
        let selected = Resource::queue(&selection.queue).group(&group);
        self.require_sight_in(selected, &selection.partitions)?;
        Ok(self.api.delivery.consumed_in(selection, group, from).await?)
    }

    /// Needs `manage` for the group on the selection.
    pub async fn retry_in(
        self,
        selection: Selection,
        group: String,
        failed_by: Option<Micros>,
        deadline: Duration,
    ) -> Result<Option<Retried>, Error> {
        let selected = Resource::queue(&selection.queue).group(&group);
        self.require_in(Manage, selected, &selection.partitions)?;
        Ok(self.api.delivery.retry_in(selection, group, failed_by, deadline).await?)
    }
}
