//! What a node knows about each of its groups. The HTTP server keeps it up to date.

use std::sync::atomic::AtomicBool;

use queen_record::ids::Tenant;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Placement;

/// What this node knows about one group, beside its broker.
#[derive(Debug, Default)]
pub struct GroupState {
    /// `None` until it has been read.
    pub record: watch::Sender<Option<Record>>,
    /// When an operator last made this node the leader.
    pub chosen: watch::Sender<Option<Instant>>,
    /// Whether the leader has responded to a forwarded request since the last probe.
    pub has_forwarded: AtomicBool,
}

impl GroupState {
    /// Whether the group enforces exactly this placement.
    pub fn is_settled(&self, placement: &Placement) -> bool {
        self.record.borrow().as_ref().is_some_and(|record| record.is_only(placement))
    }

    /// Whether this group, which has the number `group`, may serve a tenant.
    pub fn owns(&self, tenant: Tenant, group: usize) -> bool {
        self.record.borrow().as_ref().is_some_and(|record| record.owns(tenant, group))
    }

    /// Keeps the balancer from undoing an operator's leadership transfer.
    pub fn keep_leadership(&self) {
        self.chosen.send_replace(Some(Instant::now()));
    }
}

/// The placements in force in one group, oldest first. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(pub Vec<Placement>);

impl Record {
    /// The namespace of its key in the internal tenant.
    pub const NAMESPACE: &str = "groups";
    /// Its key. The value is a JSON array with the text of each placement.
    pub const KEY: &str = "placement";

    /// The stored value.
    pub fn encode(&self) -> String {
        self.0.iter().map(Placement::to_string).collect::<serde_json::Value>().to_string()
    }

    /// Reads what [`Record::encode`] has written. `None` for any other bytes.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let texts: Vec<String> = serde_json::from_slice(value).ok()?;
        let placements: Option<Vec<_>> = texts.iter().map(|text| text.parse().ok()).collect();
        placements.filter(|all| !all.is_empty()).map(Self)
    }

    /// Whether every placement gives the tenant to this group.
    pub fn owns(&self, tenant: Tenant, group: usize) -> bool {
        self.0.iter().all(|placement| placement.group_of(tenant) == group)
    }

    /// Whether this placement is the only one.
    pub fn is_only(&self, placement: &Placement) -> bool {
        self.0 == std::slice::from_ref(placement)
    }

    /// Whether this placement is the newest.
    pub fn ends_with(&self, placement: &Placement) -> bool {
        self.0.last() == Some(placement)
    }
}
