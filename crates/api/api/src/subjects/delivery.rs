//! What decides whether a group receives a message: pauses, holds, limits and filters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Micros, Tenant};

use crate::{
    CallError, CursorName, CursorStatus, Filter, FilterChange, GroupDeclaration, HeldGroup,
    LimitScope, Limited, LimitsChanged, LimitsPatched, Pause, PauseChange, PauseChanged, Retried,
    Selection, StopQuery, StoredLimits, StuckPartitions, Unblock, Unblocked,
};

/// What decides whether a group receives a message: pauses, holds, limits and filters.
#[async_trait]
pub trait Delivery: Send + Sync {
    /// Pauses or resumes deliveries; `None` if the queue does not exist.
    async fn pause(
        &self,
        request: PauseChange,
        deadline: Duration,
    ) -> Result<Option<PauseChanged>, CallError>;

    /// The pauses, from memory only.
    fn pauses(&self, query: &StopQuery) -> Vec<Pause>;

    /// Retries or dead-letters the message that blocks a partition.
    async fn unblock(&self, request: Unblock, deadline: Duration) -> Result<Unblocked, CallError>;

    /// Ends a group's holds and waits for retries in the selected partitions, and the delays of
    /// their keys. A message that has failed after `failed_by` keeps waiting. `None` if the queue or the group does not exist.
    async fn retry_in(
        &self,
        selection: Selection,
        group: String,
        failed_by: Option<Micros>,
        deadline: Duration,
    ) -> Result<Option<Retried>, CallError>;

    /// What is known about a group's next message in a partition, from memory only; `None` if the partition does not exist.
    fn cursor_status(&self, cursor: &CursorName) -> Option<CursorStatus>;

    /// The held partitions, from memory only.
    fn held_partitions(&self, query: &StopQuery) -> Vec<HeldGroup>;

    /// Up to `limit` stuck partitions of one tenant, or of all.
    fn stuck_partitions(&self, tenant: Option<Tenant>, limit: usize) -> StuckPartitions;

    /// Replaces the delivery limits of a scope, or removes them with `None`.
    async fn set_limits(
        &self,
        scope: LimitScope,
        limits: Option<queen_model::DeliveryLimits>,
        deadline: Duration,
    ) -> Result<LimitsChanged, CallError>;

    /// Changes single fields of the delivery limits of a scope, atomically.
    async fn patch_limits(
        &self,
        scope: LimitScope,
        patch: queen_model::LimitsPatch,
        returned: crate::ReturnedKeys,
        deadline: Duration,
    ) -> Result<LimitsPatched, CallError>;

    /// The limits that apply to a scope, from memory only; `None` if the queue does not exist.
    fn limits(&self, scope: &LimitScope) -> Option<queen_model::DeliveryLimits>;

    /// The groups of a queue that have limits of their own, from memory only.
    fn limited_groups(&self, tenant: Tenant, queue: &str) -> Vec<String>;

    /// The limits that have been set for a tenant or for one queue, from memory only.
    fn stored_limits(&self, tenant: Tenant, queue: Option<&str>) -> Limited<Vec<StoredLimits>>;

    /// Returns whether it created the group, or `None` if the queue does not exist.
    async fn declare_group(
        &self,
        declaration: GroupDeclaration,
        deadline: Duration,
    ) -> Result<Option<bool>, CallError>;

    /// The most messages that a group would receive again if it went back to a time, or to the
    /// start. `None` if the queue does not exist.
    async fn consumed_in(
        &self,
        selection: Selection,
        group: String,
        from: Option<Micros>,
    ) -> Result<Option<u64>, CallError>;

    /// Changes the filter of a group; returns whether that created the group.
    async fn set_filter(&self, change: FilterChange, deadline: Duration)
    -> Result<bool, CallError>;

    /// The filter of a group, from memory only.
    fn group_filter(&self, tenant: Tenant, queue: &str, group: &str) -> Option<Arc<Filter>>;

    /// The messages in the partitions that the filters of all groups exclude by name; `None` if no group has a filter.
    async fn unread(&self, tenant: Tenant, queue: String) -> Result<Option<u64>, CallError>;

    /// [`Delivery::unread`] of each queue that has a filtered group.
    async fn unread_by_queue(&self, tenant: Tenant) -> Result<BTreeMap<String, u64>, CallError>;

    /// Whether the filters of all groups exclude each of these partitions by name. Empty if none is excluded.
    fn excluded_partitions(&self, tenant: Tenant, queue: &str, partitions: &[&str]) -> Vec<bool>;
}
