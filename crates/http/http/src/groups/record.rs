//! The placement that each group records in its log, so that nodes with different pins never split a tenant.
//!
//! A node serves a tenant only if its own settings and the group's record agree. A record is a list of placements, and the
//! group owns the tenants that all of them give it. A change takes two steps, each written by the group's leader:
//!
//! 1. Once every member announces the new placement, it is appended. The group thereby gives up the tenants that leave.
//! 2. Once every group has appended it, and no group has data of a tenant that left, it replaces the list.
//!
//! The first record for a group count is written by group 0 and copied by the others.

use std::collections::BTreeSet;
use std::time::Duration;

use queen_api::{Api, CallError, Expiry, KvAction, KvOp, KvQuery, Members, RequestId};
use queen_groups::{Placement, RECORD_TENANT, Record};
use queen_http_core::attempt;
use queen_model::Quota;
use tokio::time::Instant;

use crate::app::App;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between attempts while requests wait for the record, and otherwise.
const INTERVAL_URGENT: Duration = Duration::from_millis(50);
const INTERVAL: Duration = Duration::from_millis(500);
/// How long an obstacle lasts before it is logged, and between two such lines.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// `None` for a record of another group count, which a restart of all nodes has superseded.
fn decode(value: &[u8], count: usize) -> Option<Record> {
    Record::decode(value).filter(|record| record.0.iter().all(|it| it.count() == count))
}

impl App {
    /// Follows a group's record, and advances it while this node leads, until it equals `placement`.
    ///
    /// After that it cannot change while this process runs, because a change needs this node's announcement.
    pub(super) async fn settle(&self, placement: &Placement, group: usize) {
        let (Ok(api), Some(state)) = (self.gate.group(group), self.gate.state(group)) else {
            return;
        };
        // A single node has checked its data at startup, and has nobody to disagree with.
        if !api.cluster.health().is_clustered {
            if let Err(error) = self.move_quotas(placement, group).await {
                tracing::warn!(
                    group,
                    "cannot move a quota to its tenant's group: set it again: {error}"
                );
            }
            state.record.send_replace(Some(Record(vec![placement.clone()])));
            return;
        }
        let mut warned = Instant::now();
        loop {
            let mut pause = INTERVAL_URGENT;
            if let Ok((record, version)) = self.read_record(group, placement.count()).await {
                state.record.send_replace(record.clone());
                if state.is_settled(placement) {
                    return;
                }
                if record.is_some() {
                    pause = INTERVAL;
                }
                if let Some(members) = api.cluster.members().filter(|members| members.leads) {
                    let next = self.next_record(placement, (group, record), &members).await;
                    let written = match next {
                        Ok(next) => write(api, &next, version).await,
                        Err(obstacle) => Err(obstacle),
                    };
                    match written {
                        Ok(()) => pause = INTERVAL_URGENT,
                        Err(obstacle) if warned.elapsed() >= WARN_AFTER => {
                            tracing::warn!(
                                group,
                                "the tenant placement is not in effect: {obstacle}"
                            );
                            warned = Instant::now();
                        }
                        Err(_) => {}
                    }
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// On a single node, takes over the quotas that other groups hold for this group's tenants.
    async fn move_quotas(&self, placement: &Placement, group: usize) -> Result<(), CallError> {
        let own = self.gate.group(group)?;
        let in_use: BTreeSet<_> =
            own.tenants.tenants().into_iter().chain(own.tenants.tenants_with_quota()).collect();
        for (_, other) in self.gate.all()?.iter().enumerate().filter(|(at, _)| *at != group) {
            let holders = other.tenants.tenants_with_quota().into_iter();
            for tenant in holders.filter(|tenant| placement.group_of(*tenant) == group) {
                // A quota that an earlier release left behind must not begin to refuse pushes.
                if !in_use.contains(&tenant) {
                    own.tenants
                        .set_quota(tenant, other.tenants.quota(tenant).quota, WRITE_TIMEOUT)
                        .await?;
                }
                other.tenants.set_quota(tenant, Quota::default(), WRITE_TIMEOUT).await?;
            }
        }
        Ok(())
    }

    /// The latest committed record of a group, and the version of its key.
    async fn read_record(
        &self,
        group: usize,
        count: usize,
    ) -> Result<(Option<Record>, u64), String> {
        let api = self.gate.group(group).map_err(|error| error.to_string())?;
        if !api.cluster.may_read(READ_TIMEOUT).await {
            return Err(format!("group {group} has no leader"));
        }
        let query = KvQuery {
            tenant: RECORD_TENANT,
            namespace: Record::NAMESPACE.to_owned(),
            prefix: Record::KEY.to_owned(),
            after: None,
            limit: 1,
            keys_only: false,
            include_expired: false,
        };
        let page = api.state.kv_page(query).await.map_err(|error| error.to_string())?;
        Ok(page.rows.first().map_or((None, 0), |row| {
            (row.value.as_ref().and_then(|value| decode(value, count)), row.version)
        }))
    }

    /// The record that a leader may write next, or what it has to wait for.
    async fn next_record(
        &self,
        placement: &Placement,
        (group, record): (usize, Option<Record>),
        members: &Members,
    ) -> Result<Record, String> {
        let count = placement.count();
        let before = record.as_ref().and_then(|record| record.0.first().cloned());
        let check_data = |placement: &Placement| {
            let apis = self.gate.all().map_err(|error| error.to_string())?;
            let holders = apis.iter().enumerate().flat_map(|(group, api)| {
                // Only a quota that is in effect counts: earlier releases left others behind.
                let mut limited = api.tenants.tenants_with_quota();
                limited.retain(|it| before.as_ref().is_some_and(|old| old.group_of(*it) == group));
                api.tenants.tenants().into_iter().chain(limited).map(move |tenant| (tenant, group))
            });
            placement.check_holders(holders).map_err(|error| error.to_string())
        };
        match record {
            None if group > 0 => {
                let first = self.read_record(0, count).await?.0;
                first.ok_or_else(|| "group 0 has not recorded it yet".to_owned())
            }
            Some(mut record) if !record.ends_with(placement) => {
                for member in members.members.iter().filter(|member| member.node != members.node) {
                    let health = self.member_health(&member.http).await?;
                    let digest = health.pointer("/raft/placement").and_then(|it| it.as_str());
                    if digest != Some(&placement.digest()) {
                        return Err(format!("node {} has other QUEEN_TENANT_GROUPS", member.node));
                    }
                }
                record.0.push(placement.clone());
                Ok(record)
            }
            record => {
                // Reading also brings this node's copy of each group up to date for the check of the data.
                for other in 0..count {
                    let found = self.read_record(other, count).await?.0;
                    if record.is_some() && !found.is_some_and(|found| found.ends_with(placement)) {
                        return Err(format!("group {other} has not released its tenants yet"));
                    }
                }
                check_data(placement)?;
                Ok(Record(vec![placement.clone()]))
            }
        }
    }
}

/// Replaces the record if its key still has `version`. The caller reads the result back.
async fn write(api: &Api, record: &Record, version: u64) -> Result<(), String> {
    let action = KvAction::Put {
        key: Record::KEY.to_owned(),
        value: record.encode().into(),
        expires: Expiry::Never,
        expect: Some(version),
    };
    let op = KvOp { namespace: Record::NAMESPACE.to_owned(), action, is_required: false };
    let request = RequestId { id: attempt::new_id(), asked_before: None };
    let written = api.state.kv(RECORD_TENANT, vec![op], request, WRITE_TIMEOUT).await;
    written.map(drop).map_err(|error: CallError| {
        if error.is_standby() {
            return "this standby has not received it from its source".to_owned();
        }
        format!("cannot write it: {error}")
    })
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Tenant;

    use super::*;

    #[test]
    fn a_moving_tenant_has_no_owner_between_the_two_steps() {
        let old = Placement::new(2, "").unwrap();
        let new = Placement::new(2, &format!("{}=0", Tenant::DEFAULT)).unwrap();
        let owners = |record: &Record| [0, 1].map(|group| record.owns(Tenant::DEFAULT, group));
        let between = Record(vec![old.clone(), new.clone()]);
        assert_eq!(owners(&Record(vec![old])), [false, true]);
        assert_eq!(owners(&between), [false, false]);
        assert_eq!(owners(&Record(vec![new])), [true, false]);
        assert_eq!(decode(between.encode().as_bytes(), 2), Some(between.clone()));
        assert_eq!(decode(between.encode().as_bytes(), 3), None);
        assert_eq!(decode(b"[]", 2), None);
    }
}
