//! Ephemeral queues. A `queue` pattern covers them like durable queues.

use std::time::Duration;

use queen_api::ephemeral::{
    Delivered, Depth, EphemeralError, EphemeralList, EphemeralPop, EphemeralPush, GivenOptions,
    MessageId, Outcome, Removed, Settle,
};
use queen_model::EphemeralOptions;
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{Consume, Manage, Produce, Read};
use crate::grants::{Names, Resource};

type Result<T> = std::result::Result<T, crate::Error<EphemeralError>>;

impl Scoped<'_> {
    /// Needs `produce` on the partition.
    pub fn ephemeral_push(self, push: EphemeralPush<'_>) -> Result<()> {
        self.require(Produce, Resource::partition(push.queue, push.partition))?;
        Ok(self.api.ephemeral.ephemeral_push(push)?)
    }

    /// Needs `consume` for the group on the partition, or on the whole queue.
    pub async fn ephemeral_pop(self, mut request: EphemeralPop) -> Result<Vec<Delivered>> {
        let pop = &request.pop;
        let resource = Resource::filtered(Some(&pop.queue), pop.partition.as_deref());
        self.require(Consume, resource.group(&pop.group))?;
        request.is_confined |= !self.allows(Consume, Resource::queue(&pop.queue).group(&pop.group));
        Ok(self.api.ephemeral.ephemeral_pop(request).await?)
    }

    /// Needs `consume` for the group on the partition of each message.
    pub fn ephemeral_settle(self, settle: Settle<'_>) -> Result<Vec<Outcome>> {
        let group = Resource { partition: Names::Irrelevant, ..Resource::queue(settle.queue) };
        self.require(Consume, group.group(settle.group))?;
        for (id, _) in settle.verdicts {
            // The broker ignores an ID that does not parse.
            let Some(id) = MessageId::parse(id) else { continue };
            let partition = Some(id.partition);
            let resource = Resource::filtered(Some(settle.queue), partition);
            self.require(Consume, resource.group(settle.group))?;
        }
        Ok(self.api.ephemeral.ephemeral_settle(settle)?)
    }

    /// Needs `manage` on the whole queue.
    pub async fn ephemeral_configure(
        self,
        tenant: Tenant,
        queue: String,
        given: GivenOptions,
        deadline: Duration,
    ) -> Result<EphemeralOptions> {
        self.require(Manage, Resource::queue(&queue).groups(None))?;
        Ok(self.api.ephemeral.ephemeral_configure(tenant, queue, given, deadline).await?)
    }

    /// Needs `manage` on the whole queue.
    pub fn ephemeral_reset(self, tenant: Tenant, queue: &str) -> Result<u64> {
        self.require(Manage, Resource::queue(queue).groups(None))?;
        Ok(self.api.ephemeral.ephemeral_reset(tenant, queue)?)
    }

    /// Needs `manage` on the whole queue.
    pub async fn ephemeral_delete(
        self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<Removed> {
        self.require(Manage, Resource::queue(&queue).groups(None))?;
        Ok(self.api.ephemeral.ephemeral_delete(tenant, queue, deadline).await?)
    }

    /// The queues that the caller may read as a whole. The node's total is zero for a caller with grants.
    pub async fn ephemeral_queues(self, tenant: Tenant) -> Result<EphemeralList> {
        let mut list = self.api.ephemeral.ephemeral_queues(tenant).await?;
        if self.grants.is_some() {
            list.queues.retain(|row| self.allows(Read, Resource::queue(&row.queue)));
            list.node_bytes = 0;
        }
        Ok(list)
    }

    /// Needs `read` on the whole queue, and shows only the groups that the caller may read.
    pub async fn ephemeral_depth(
        self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
    ) -> Result<Option<Depth>> {
        let whole = Resource::queue(&queue);
        self.require(Read, group.as_deref().map_or(whole, |group| whole.group(group)))?;
        let mut depth = self.api.ephemeral.ephemeral_depth(tenant, queue.clone(), group).await?;
        if let Some(depth) = &mut depth {
            depth.groups.retain(|row| self.allows(Read, Resource::queue(&queue).group(&row.group)));
        }
        Ok(depth)
    }
}
