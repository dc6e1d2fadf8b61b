//! The declarations and filters of consumer groups.

use std::sync::Arc;
use std::time::Duration;

use queen_api::{Filter, FilterChange, GroupDeclaration, PopRequest, PopTarget};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{Consume, Manage, Read};
use crate::grants::Resource;
use crate::{Error, Forbidden};

impl Scoped<'_> {
    /// Needs `consume` or `manage` for the group on the whole queue.
    pub async fn declare_group(
        self,
        declaration: GroupDeclaration,
        deadline: Duration,
    ) -> Result<Option<bool>, Error> {
        let group = || Resource::queue(&declaration.queue).group(&declaration.group);
        if !self.allows(Manage, group()) {
            self.require(Consume, group())?;
        }
        Ok(self.api.delivery.declare_group(declaration, deadline).await?)
    }

    /// Needs `consume` for the group on the whole queue.
    pub async fn set_filter(self, change: FilterChange, deadline: Duration) -> Result<bool, Error> {
        self.require(Consume, Resource::queue(&change.queue).group(&change.group))?;
        Ok(self.api.delivery.set_filter(change, deadline).await?)
    }

    /// `None` also without `read` or `consume` for the group on the whole queue: a filter can name other partitions.
    pub fn group_filter(self, tenant: Tenant, queue: &str, group: &str) -> Option<Arc<Filter>> {
        let filter = self.api.delivery.group_filter(tenant, queue, group)?;
        self.sees_cursors(Resource::queue(queue).group(group)).then_some(filter)
    }

    /// The queues on which the caller has `read`.
    pub async fn unread_by_queue(
        self,
        tenant: Tenant,
    ) -> Result<std::collections::BTreeMap<String, u64>, Error> {
        let mut counts = self.api.delivery.unread_by_queue(tenant).await?;
        counts.retain(|queue, _| self.allows(Read, Resource::queue(queue)));
        Ok(counts)
    }

    /// Empty without `read` on the whole queue.
    pub fn excluded_partitions(
        self,
        tenant: Tenant,
        queue: &str,
        partitions: &[&str],
    ) -> Vec<bool> {
        if self.allows(Read, Resource::queue(queue)) {
            self.api.delivery.excluded_partitions(tenant, queue, partitions)
        } else {
            Vec::new()
        }
    }

    /// `None` also without `read` on the whole queue.
    pub async fn unread_if_readable(
        self,
        tenant: Tenant,
        queue: String,
    ) -> Result<Option<u64>, Error> {
        if self.allows(Read, Resource::queue(&queue)) {
            self.unread(tenant, queue).await
        } else {
            Ok(None)
        }
    }

    /// Needs `read` on the whole queue.
    pub async fn unread(self, tenant: Tenant, queue: String) -> Result<Option<u64>, Error> {
        self.require(Read, Resource::queue(&queue))?;
        Ok(self.api.delivery.unread(tenant, queue).await?)
    }

    /// A filter applies to every partition, so a pop that would store one needs `consume` on all of them. The cycle checks this
    /// again, because the group may be deleted meanwhile.
    pub(super) fn check_where(self, request: &PopRequest) -> Result<(), Forbidden> {
        let (pop, Some(_)) = (request, &request.group_filter) else { return Ok(()) };
        let PopTarget::Partition { queue, .. } = &pop.target else { return Ok(()) };
        if self.api.delivery.group_filter(pop.tenant, queue, &pop.group).is_some() {
            return Ok(());
        }
        self.require(Consume, Resource::queue(queue).group(&pop.group))
            .map_err(|Forbidden(text)| Forbidden(format!("{text}, which where affects")))
    }
}
