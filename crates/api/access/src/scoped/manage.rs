//! Configuring and deleting queues and groups, and changing dead letters.

use std::time::Duration;

use queen_api::{
    BulkReplayRequest, BulkReplayed, Configured, DeadLetterQuery, DeadLetterRequest, GroupDeleted,
    LetterRef, LetterSelect, QueueChange, Replay, ReplayRequest,
};
use queen_model::RetryPolicy;
use queen_record::ids::{Tenant, Uuid};

use super::Scoped;
use crate::Action::{Manage, Produce, Read};
use crate::grants::{Names, Resource};
use crate::{Error, Forbidden};

const NO_LETTER_GRANT: &str = "the token has no manage grant for this dead letter";

/// What a dead letter filter selects.
pub(super) fn letters_of(filter: &DeadLetterQuery) -> Resource<'_> {
    Resource::filtered(filter.queue.as_deref(), filter.partition.as_deref())
        .groups(filter.group.as_deref())
}

impl Scoped<'_> {
    /// Needs `manage` on the whole queue.
    pub async fn configure_queue(
        self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, Error> {
        self.require(Manage, Resource::queue(&request.queue).groups(None))?;
        Ok(self.api.queues.configure_queue(request, deadline).await?)
    }

    /// `None` without `read` on the queue.
    pub fn retry_policy(self, tenant: Tenant, queue: &str) -> Option<RetryPolicy> {
        let resource = Resource { partition: Names::Irrelevant, ..Resource::queue(queue) };
        self.api.queues.retry_policy(tenant, queue).filter(|_| self.allows(Read, resource))
    }

    /// Needs `manage` on the whole queue.
    pub async fn delete_queue(
        self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, Error> {
        self.require(Manage, Resource::queue(&queue).groups(None))?;
        Ok(self.api.queues.delete_queue(tenant, queue, deadline).await?)
    }

    /// Needs `manage` on the whole queue. Returns whether the queue exists.
    pub async fn end_encryption(
        self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, Error> {
        self.require(Manage, Resource::queue(&queue).groups(None))?;
        if self.api.queues.queue_options(tenant, &queue).is_none() {
            return Ok(false);
        }
        let change =
            QueueChange::new(tenant, queue, queen_model::OptionChanges::end_of_encryption());
        self.api.queues.configure_queue(change, deadline).await?;
        Ok(true)
    }

    /// Needs `manage` for the group on the queue, or on all queues.
    pub async fn delete_group(
        self,
        tenant: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        deadline: Duration,
    ) -> Result<GroupDeleted, Error> {
        self.require(Manage, Resource::filtered(queue.as_deref(), None).group(&group))?;
        Ok(self.api.groups.delete_group(tenant, group, queue, metadata, deadline).await?)
    }

    /// Needs `manage` on the dead letter's partition for each group that receives the copy, and `produce` on any other
    /// destination, or for a repair.
    pub async fn replay_letter(
        self,
        mut request: ReplayRequest,
        deadline: Duration,
    ) -> Result<Option<Replay>, Error> {
        if !self.check_replay(&mut request).await? {
            return Ok(None);
        }
        Ok(self.api.dead_letters.replay_letter(request, deadline).await?)
    }

    /// Returns whether the dead letter exists. Fixes in the request what was checked: a reference to a message could select another
    /// dead letter later, and the preset could change.
    async fn check_replay(self, request: &mut ReplayRequest) -> Result<bool, Error> {
        let Some(grants) = self.grants else { return Ok(true) };
        let found =
            self.api.dead_letters.locate_letter(request.tenant, request.letter.clone()).await?;
        let Some(found) = found else { return Ok(false) };
        request.letter = LetterRef::Id(found.id);
        request.apply_preset(&*self.api.queues, &found);
        let source = Resource::partition(&found.queue, &found.partition);
        if !grants.allows(Manage, source.groups(request.is_group_only.then_some(&*found.group))) {
            return Err(Forbidden(NO_LETTER_GRANT.to_owned()).into());
        }
        let queue = request.to.queue.as_ref().unwrap_or(&found.queue);
        let partition = request.to.partition.as_ref().unwrap_or(&found.partition);
        if request.repair.is_some() || (queue, partition) != (&found.queue, &found.partition) {
            grants.require(Produce, Resource::partition(queue, partition))?;
        }
        Ok(true)
    }

    /// The default of `failedGroupOnly` for a queue. Needs no grant, because the replay is checked.
    pub fn replays_to_failed_group(self, tenant: Tenant, queue: &str) -> bool {
        queen_api::replays_to_failed_group(&*self.api.queues, tenant, queue)
    }

    /// Needs `manage` on what is selected, and for all groups if all of them receive the copies.
    pub async fn replay_dead_letters(
        self,
        mut request: BulkReplayRequest,
        deadline: Duration,
    ) -> Result<BulkReplayed, Error> {
        request.scope = self.letter_scope(Manage, &request.replay.filter, request.scope);
        let selected = letters_of(&request.replay.filter);
        let receivers = if request.replay.is_group_only { selected } else { selected.groups(None) };
        self.require_in(Manage, receivers, &request.scope)?;
        Ok(self.api.dead_letters.replay_dead_letters(request, deadline).await?)
    }

    /// Needs `manage` on what the query and the scope select.
    pub async fn delete_dead_letters(
        self,
        request: DeadLetterRequest,
        deadline: Duration,
    ) -> Result<u64, Error> {
        match request.delete_only {
            None => self.require_in(Manage, letters_of(&request.query), &request.scope)?,
            Some(id) => return self.delete_dead_letter(request.query.tenant, id, deadline).await,
        }
        Ok(self.api.dead_letters.delete_dead_letters(request, deadline).await?)
    }

    /// Needs `manage` on the dead letter's partition, for its group. Returns 0 if it does not exist.
    pub async fn delete_dead_letter(
        self,
        tenant: Tenant,
        id: Uuid,
        deadline: Duration,
    ) -> Result<u64, Error> {
        let found = self.api.dead_letters.locate_letter(tenant, LetterRef::Id(id)).await?;
        let Some(found) = found else { return Ok(0) };
        let source = Resource::partition(&found.queue, &found.partition);
        if !self.allows(Manage, source.groups(Some(&found.group))) {
            return Err(Forbidden(NO_LETTER_GRANT.to_owned()).into());
        }
        let mut request = DeadLetterRequest::default();
        (request.query.tenant, request.query.queue) = (tenant, Some(found.queue));
        request.delete_only = Some(id);
        Ok(self.api.dead_letters.delete_dead_letters(request, deadline).await?)
    }

    /// Needs `manage` on what is selected.
    pub async fn delete_letters(
        self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> Result<u64, Error> {
        match &select {
            LetterSelect::Queue { queue, group } => {
                self.require(Manage, Resource::queue(queue).groups(group.as_deref()))?;
            }
            LetterSelect::Message { partition, .. } => {
                let check = self.require_by_id((tenant, *partition), Manage, |queue, name| {
                    Resource::partition(queue, name).groups(None)
                });
                if !check.await? {
                    return Ok(0);
                }
            }
        }
        Ok(self.api.dead_letters.delete_letters(tenant, select, deadline).await?)
    }
}
