//! Cancelling, purging, erasing, exporting and importing.

use std::time::Duration;

use queen_api::{
    AbsentQueue, CallError, CancelRequest, Cancelled, ErasureStatus, PurgeRequest, Purged,
    Selection,
};
use queen_api::{ExportPage, ExportRequest, ImportBatch, ImportStart, Imported};
use queen_record::ids::{Tenant, Uuid};
use queen_transfer::Header;

use super::Scoped;
use crate::Action::{Manage, Read};
use crate::grants::{Names, Resource};
use crate::{Action, Error, Forbidden};

impl Scoped<'_> {
    /// Needs the action on the partitions of a selection, for all groups.
    fn require_on(self, action: Action, selection: &Selection) -> Result<(), Forbidden> {
        let queue = Resource::queue(&selection.queue).groups(None);
        self.require_in(action, queue, &selection.partitions)
    }

    /// Needs `manage` for all groups on the partition.
    pub async fn cancel(
        self,
        request: CancelRequest,
        deadline: Duration,
    ) -> Result<Option<Cancelled>, Error> {
        self.require(Manage, Resource::partition(&request.queue, &request.partition).groups(None))?;
        Ok(self.api.tenants.cancel(request, deadline).await?)
    }

    /// Needs `manage` for all groups on every partition that the selection can cover.
    pub async fn purge(
        self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<Option<Purged>, Error> {
        self.require_on(Manage, &request.selection)?;
        Ok(self.api.tenants.purge(request, deadline).await?)
    }

    /// Needs the same as [`Scoped::purge`]. It removes limits only if the caller may change them.
    pub async fn erase(
        self,
        mut request: PurgeRequest,
        deadline: Duration,
    ) -> Result<ErasureStatus, Error> {
        self.require_on(Manage, &request.selection)?;
        let queue = Resource::queue(&request.selection.queue).groups(None);
        request.keeps_limits |= !self.allows(Manage, queue);
        Ok(self.api.tenants.erase(request, deadline).await?)
    }

    /// `None` without `manage` for all groups on some partition of its queue. Its partitions are erased, so they cannot be checked.
    pub fn erasure(self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus> {
        let status = self.api.tenants.erasure(tenant, id);
        status.filter(|status| self.may_erase_in(&status.erasure.queue))
    }

    /// Lists those in which the caller may erase some partition.
    pub async fn absent_queues(
        self,
        tenant: Tenant,
        deadline: Duration,
    ) -> Result<Vec<AbsentQueue>, Error> {
        let mut queues = self.api.tenants.absent_queues(tenant, deadline).await?;
        queues.retain(|queue| self.may_erase_in(&queue.name));
        Ok(queues)
    }

    /// `None` also if the caller may erase no partition of it.
    pub fn separator_of_deleted(self, tenant: Tenant, queue: &str) -> Option<&'static str> {
        self.api.tenants.separator_of_deleted(tenant, queue).filter(|_| self.may_erase_in(queue))
    }

    fn may_erase_in(self, queue: &str) -> bool {
        let queue = Resource::queue(queue).groups(None);
        self.allows(Manage, Resource { partition: Names::Irrelevant, ..queue })
    }

    /// Needs `read` for all groups on every partition that the selection can cover.
    pub async fn export(self, request: ExportRequest) -> Result<Option<ExportPage>, Error> {
        self.require_on(Read, &request.selection)?;
        let queue = request.cursor.is_none().then(|| request.selection.queue.clone());
        let Some(mut page) = self.api.tenants.export(request).await? else { return Ok(None) };
        page.lines = self.hide_filters(queue.as_deref(), page.lines)?;
        Ok(Some(page))
    }

    /// Marks the filters that [`Scoped::group_filter`] would not return. `queue` is given for the
    /// first page, which names the groups.
    fn hide_filters(self, queue: Option<&str>, mut lines: Vec<u8>) -> Result<Vec<u8>, Error> {
        let Some(queue) = queue.filter(|_| self.grants.is_some()) else { return Ok(lines) };
        let failed = |error| CallError::Internal(format!("the first line of an export: {error}"));
        let end = lines.iter().position(|byte| *byte == b'\n').unwrap_or(lines.len());
        let rest = lines.split_off(end);
        let mut header: Header = serde_json::from_slice(&lines).map_err(failed)?;
        for group in &mut header.groups {
            let is_shown = self.sees_cursors(Resource::queue(queue).group(&group.name));
            group.is_filter_hidden = group.filter.take_if(|_| !is_shown).is_some();
        }
        Ok([serde_json::to_vec(&header).map_err(failed)?, rest].concat())
    }

    /// Needs the same as [`Scoped::purge`]. Without `manage` on the whole queue, no options are set and no groups are created.
    pub async fn begin_import(
        self,
        mut request: ImportStart,
        deadline: Duration,
    ) -> Result<Imported, Error> {
        self.require_on(Manage, &request.selection)?;
        let queue = Resource::queue(&request.selection.queue).groups(None);
        if request.replaces_options {
            self.require(Manage, queue)?;
        } else if !self.allows(Manage, queue) {
            request.options = None;
        }
        Ok(self.api.tenants.begin_import(request, deadline).await?)
    }

    /// Needs `manage` for all groups on each partition. A caller with grants cannot name another producer than its `subject`.
    pub async fn import(
        self,
        mut batch: ImportBatch,
        subject: Option<&str>,
        deadline: Duration,
    ) -> Result<Imported, Error> {
        self.require(
            Manage,
            Resource { partition: Names::Irrelevant, ..Resource::queue(&batch.queue).groups(None) },
        )?;
        for item in batch.items.iter_mut().filter(|_| self.grants.is_some()) {
            self.require(Manage, Resource::partition(&batch.queue, &item.partition).groups(None))?;
            if let Some(key) = &item.timer_key {
                self.require(Manage, Resource::timer_key(&batch.queue, key).groups(None))?;
            }
            item.producer_sub = subject.map(str::to_owned);
        }
        Ok(self.api.tenants.import(batch, deadline).await?)
    }
}
