//! Delivery limits, and the demand for workers.

use std::time::Duration;

use queen_api::{
    Demand, LimitScope, Limited, LimitsChanged, LimitsPatched, ReturnedKeys, StoredLimits,
};
use queen_model::{DeliveryLimits, LimitsPatch};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{Consume, Manage, Read};
use crate::grants::{Names, Quoted, Resource};
use crate::{Error, Forbidden};

/// Limits name keys, and so partitions: they need a grant on the whole queue.
fn of_scope(scope: &LimitScope) -> Resource<'_> {
    let whole = Resource::queue(&scope.queue);
    scope.group.as_deref().map_or(whole, |group| whole.group(group))
}

impl Scoped<'_> {
    /// Needs `manage` on the whole queue, for the group or for all groups.
    pub async fn set_limits(
        self,
        scope: LimitScope,
        limits: Option<DeliveryLimits>,
        deadline: Duration,
    ) -> Result<LimitsChanged, Error> {
        self.require(Manage, Resource::queue(&scope.queue).groups(scope.group.as_deref()))?;
        Ok(self.api.delivery.set_limits(scope, limits, deadline).await?)
    }

    /// Needs the same as [`Scoped::set_limits`].
    pub async fn patch_limits(
        self,
        scope: LimitScope,
        patch: LimitsPatch,
        returned: ReturnedKeys,
        deadline: Duration,
    ) -> Result<LimitsPatched, Error> {
        self.require(Manage, Resource::queue(&scope.queue).groups(scope.group.as_deref()))?;
        Ok(self.api.delivery.patch_limits(scope, patch, returned, deadline).await?)
    }

    /// Needs `read` on the whole queue. For one group, `consume` is enough.
    pub fn limits(self, scope: &LimitScope) -> Result<Option<DeliveryLimits>, Error> {
        self.require_sight(scope)?;
        Ok(self.api.delivery.limits(scope))
    }

    /// The groups with limits of their own that [`Scoped::limits`] would show to the caller.
    pub fn limited_groups(self, tenant: Tenant, queue: &str) -> Vec<String> {
        let mut groups = self.api.delivery.limited_groups(tenant, queue);
        groups.retain(|group| {
            let scope = LimitScope::new(tenant, queue.to_owned(), Some(group.clone()));
            self.require_sight(&scope).is_ok()
        });
        groups
    }

    /// Lists what [`Scoped::limits`] would return to the caller.
    pub fn stored_limits(self, tenant: Tenant, queue: Option<&str>) -> Limited<Vec<StoredLimits>> {
        let mut rows = self.api.delivery.stored_limits(tenant, queue);
        rows.value.retain(|row| self.require_sight(&row.scope).is_ok());
        rows
    }

    /// Needs `read` or `consume` for the group on the whole queue.
    pub async fn demand(
        self,
        tenant: Tenant,
        queue: String,
        group: String,
    ) -> Result<Option<Demand>, Error> {
        self.require_sight(&LimitScope::new(tenant, queue.clone(), Some(group.clone())))?;
        Ok(self.api.monitoring.demand(tenant, queue, group).await?)
    }

    fn require_sight(self, scope: &LimitScope) -> Result<(), Forbidden> {
        if scope.group.is_some() && self.sees_cursors(of_scope(scope)) {
            return Ok(());
        }
        self.require(Read, of_scope(scope))
    }

    /// The delay of a key stops all of its partitions, so it needs `consume` on all of them.
    pub(super) fn check_key_delay(
        self,
        tenant: Tenant,
        (queue, partition, group): (&str, &str, &str),
    ) -> Result<(), Forbidden> {
        let whole = Resource::queue(queue).group(group);
        if self.allows(Consume, whole) {
            return Ok(());
        }
        let scope = LimitScope::new(tenant, queue.to_owned(), Some(group.to_owned()));
        let limits = self.api.delivery.limits(&scope).unwrap_or_default();
        let Some(separator) = &limits.separator else { return Ok(()) };
        let key = limits.key_of(partition);
        let prefix = format!("{key}{separator}");
        if self.allows(Consume, Resource { partition: Names::From(&prefix), ..whole }) {
            return Ok(());
        }
        Err(Forbidden(format!(
            "delayKey needs a consume grant for all partitions of key {}",
            Quoted(key)
        )))
    }
}
