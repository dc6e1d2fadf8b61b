//! Pausing, unblocking and explaining deliveries.

use std::time::Duration;

use queen_api::{
    CursorName, CursorStatus, HeldGroup, LeaseRelease, Pause, PauseChange, PauseChanged, StopQuery,
    Unblock, Unblocked,
};

use super::Scoped;
use super::partitions::parts;
use crate::Action::Manage;
use crate::Error;
use crate::grants::{Names, Resource};

/// Rows that are read for a caller with grants, before those of others are removed.
const EXAMINED_MAX: usize = 10_000;

fn of_cursor(name: &CursorName) -> Resource<'_> {
    Resource::partition(&name.queue, &name.partition).group(&name.group)
}

impl Scoped<'_> {
    /// Needs `manage` on everything that the scope covers. For a key, its prefix is enough.
    pub async fn pause(
        self,
        request: PauseChange,
        deadline: Duration,
    ) -> Result<Option<PauseChanged>, Error> {
        let queue = Resource::queue(&request.queue).groups(request.scope.group.as_deref());
        let partitions = request.scope.partitions();
        parts(queue, &partitions).take(1).try_for_each(|part| self.require(Manage, part))?;
        Ok(self.api.delivery.pause(request, deadline).await?)
    }

    /// Needs `manage` for all groups on the queue, or on all queues.
    pub async fn resume_expiry(
        self,
        tenant: queen_record::ids::Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> Result<Vec<String>, Error> {
        self.require(Manage, Resource::filtered(queue.as_deref(), None).groups(None))?;
        Ok(self.api.tenants.resume_expiry(tenant, queue, deadline).await?)
    }

    /// Needs `manage` for the group on the partition.
    pub async fn unblock(self, request: Unblock, deadline: Duration) -> Result<Unblocked, Error> {
        self.require(Manage, of_cursor(&request.cursor))?;
        Ok(self.api.delivery.unblock(request, deadline).await?)
    }

    /// Releases only partitions that the caller may consume. The grants replace the request's filter.
    pub async fn release_lease(
        self,
        mut request: LeaseRelease,
        deadline: Duration,
    ) -> Result<u32, Error> {
        if let Some(grants) = self.grants {
            request.filter = Some(grants.clone());
        }
        Ok(self.api.messages.release_lease(request, deadline).await?)
    }

    /// `None` without `read` or `consume` for the group on the partition.
    pub fn cursor_status(self, name: &CursorName) -> Option<CursorStatus> {
        self.sees_cursors(of_cursor(name)).then(|| self.api.delivery.cursor_status(name))?
    }

    /// The held partitions that the caller may read or consume.
    pub fn held_partitions(self, query: &StopQuery) -> Vec<HeldGroup> {
        if self.grants.is_none() {
            return self.api.delivery.held_partitions(query);
        }
        let (mut groups, mut left) =
            (self.api.delivery.held_partitions(&widened(query)), query.limit);
        for HeldGroup { queue, group, count, partitions, .. } in &mut groups {
            if !self.sees_cursors(Resource::queue(queue).group(group)) {
                partitions.retain(|(name, _)| {
                    self.sees_cursors(Resource::partition(queue, name).group(group))
                });
                *count = partitions.len();
            }
            partitions.truncate(left);
            left -= partitions.len();
        }
        groups.retain(|group| group.count > 0);
        groups
    }

    /// The pauses that affect anything that the caller may read or consume.
    pub fn pauses(self, query: &StopQuery) -> Vec<Pause> {
        if self.grants.is_none() {
            return self.api.delivery.pauses(query);
        }
        let mut pauses = self.api.delivery.pauses(&widened(query));
        pauses.retain(|pause| {
            let selected = Resource {
                queue: Names::One(&pause.queue),
                partition: Names::Irrelevant,
                group: pause.scope.group.as_deref().map_or(Names::Irrelevant, Names::One),
            };
            parts(selected, &pause.scope.partitions()).any(|part| {
                let partition = match part.partition {
                    Names::From(prefix) => Names::AnyFrom(prefix),
                    other => other,
                };
                self.sees_cursors(Resource { partition, ..part })
            })
        });
        pauses.truncate(query.limit);
        pauses
    }
}

fn widened(query: &StopQuery) -> StopQuery {
    let mut query = query.clone();
    query.limit = query.limit.max(EXAMINED_MAX);
    query
}
