//! Keys, locks and timers.
//!
//! The partitions of a queue share one space of timer keys, and setting a timer replaces any with the same key. A caller that
//! is limited to some partitions therefore uses keys of the form `<partition>/<name>`. This needs no lookup, so it has no race.

use std::time::Duration;

use queen_api::{
    KvAction, KvNamespace, KvOp, KvOutcome, KvPage, KvQuery, RequestId, TimerAction, TimerChange,
    TimerPage, TimerQuery, TimerResult, TimerRow,
};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{self, Produce, Read, Write};
use crate::grants::{Keys, Names, Quoted, Resource};
use crate::{Error, Forbidden};

impl Scoped<'_> {
    /// Needs `read` or `write` on each key.
    pub async fn kv(
        self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, Error> {
        self.check_keys(&ops)?;
        Ok(self.api.state.kv(tenant, ops, request, deadline).await?)
    }

    /// `None` also without `write` on the key.
    pub fn kv_expiry(
        self,
        tenant: Tenant,
        namespace: &str,
        key: &str,
        version: u64,
    ) -> Option<queen_record::ids::Micros> {
        let is_allowed =
            self.grants.is_none_or(|it| it.require_keys(Write, namespace, Keys::One(key)).is_ok());
        self.api.state.kv_expiry(tenant, namespace, key, version).filter(|_| is_allowed)
    }

    pub(super) fn check_keys(self, ops: &[KvOp]) -> Result<(), Forbidden> {
        let Some(grants) = self.grants else { return Ok(()) };
        ops.iter().try_for_each(|op| {
            let require = |action, keys| grants.require_keys(action, &op.namespace, keys);
            match &op.action {
                KvAction::Get { key } | KvAction::Check { key, .. } => {
                    require(Read, Keys::One(key))
                }
                KvAction::GetMany { keys } => {
                    keys.iter().try_for_each(|key| require(Read, Keys::One(key)))
                }
                KvAction::GetPrefix { prefix, .. } => require(Read, Keys::Prefix(prefix)),
                KvAction::Put { key, .. }
                | KvAction::Delete { key, .. }
                | KvAction::Incr { key, .. } => require(Write, Keys::One(key)),
            }
        })
    }

    /// Lists the namespaces whose keys the caller may all read.
    pub async fn kv_namespaces(self, tenant: Tenant) -> Result<Vec<KvNamespace>, Error> {
        let mut rows = self.api.state.kv_namespaces(tenant).await?;
        if let Some(grants) = self.grants {
            rows.retain(|row| grants.allows_keys(Read, &row.name, Keys::Prefix("")));
        }
        Ok(rows)
    }

    /// Needs `read` on all keys with the prefix.
    pub async fn kv_page(self, query: KvQuery) -> Result<KvPage, Error> {
        if let Some(grants) = self.grants {
            grants.require_keys(Read, &query.namespace, Keys::Prefix(&query.prefix))?;
        }
        Ok(self.api.state.kv_page(query).await?)
    }

    /// Needs `produce` on the partition of each key, and on each destination.
    pub async fn change_timers(
        self,
        tenant: Tenant,
        ops: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, Error> {
        self.check_timers(&ops)?;
        Ok(self.api.state.change_timers(tenant, ops, request, deadline).await?)
    }

    pub(super) fn check_timers(self, ops: &[TimerChange]) -> Result<(), Error> {
        ops.iter().try_for_each(|TimerChange { op, .. }| {
            if let TimerAction::Set { partition, .. } = &op.action {
                self.require(Produce, Resource::partition(&op.queue, partition))?;
                super::messages::check_destination(partition)?;
            }
            Ok(self.check_timer_key(Produce, &op.queue, &op.key)?)
        })
    }

    pub(super) fn check_timer_key(
        self,
        action: Action,
        queue: &str,
        key: &str,
    ) -> Result<(), Forbidden> {
        if self.allows(action, Resource::timer_key(queue, key)) {
            return Ok(());
        }
        self.require(action, Resource { partition: Names::Irrelevant, ..Resource::queue(queue) })?;
        Err(Forbidden(format!(
            "the token is limited to some partitions, so a timer key must be <partition>/<name> with one of them, not {}",
            Quoted(key)
        )))
    }

    /// Needs `read` on the partition of the key, and on the timer's destination.
    pub async fn timer(
        self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> Result<Option<TimerRow>, Error> {
        self.check_timer_key(Read, &queue, &key)?;
        let timer = self.api.state.timer(tenant, queue.clone(), key).await?;
        Ok(timer.filter(|it| self.allows(Read, Resource::partition(&queue, &it.partition))))
    }

    /// Needs `read` on the whole queue.
    pub async fn list_timers(self, query: TimerQuery) -> Result<TimerPage, Error> {
        self.require(Read, Resource::queue(&query.queue))?;
        Ok(self.api.state.list_timers(query).await?)
    }

    /// Needs `read` on the whole queue.
    pub async fn timer_count(
        self,
        tenant: Tenant,
        queue: String,
        prefix: String,
    ) -> Result<u64, Error> {
        self.require(Read, Resource::queue(&queue))?;
        Ok(self.api.state.timer_count(tenant, queue, prefix).await?)
    }
}
