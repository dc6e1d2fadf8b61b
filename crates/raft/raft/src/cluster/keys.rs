//! Compares the fingerprints of the members' encryption keys.
//!
//! Only two fingerprints that differ are a conflict. A member that is absent or has no key has
//! none, and causes a warning.

use std::collections::{BTreeMap, BTreeSet};

use queen_members::Report;

use super::member::Cluster;
use super::reports::Host;
use super::store::Shared;

#[derive(Default)]
pub(crate) struct Keys {
    /// The fingerprints of the other members that have been asked.
    peers: BTreeMap<u64, Option<String>>,
    /// Whether any member has reported since the start.
    has_report: bool,
    /// The members that did not respond when they were last asked.
    absent: BTreeSet<u64>,
    /// Whether any other member has reported a key since the start.
    has_seen_key: bool,
    differ: bool,
}

impl Keys {
    fn record(&mut self, host: &dyn Host, node: u64, report: Option<&Report>) {
        self.has_report |= report.is_some();
        let fingerprint = report.and_then(|it| it.key_fingerprint.clone());
        self.has_seen_key |= fingerprint.is_some();
        if report.is_some() {
            self.absent.remove(&node);
        } else {
            self.absent.insert(node);
        }
        host.set_others_may_have_key(self.others_may_have_key());
        if self.peers.get(&node) == Some(&fingerprint) {
            return;
        }
        if fingerprint.is_none() && host.key_fingerprint().is_some() {
            let reason = match report {
                Some(_) => "it has no key",
                None => "it does not respond",
            };
            tracing::warn!("cannot compare the encryption key of node {node}: {reason}");
        }
        self.peers.insert(node, fingerprint);
        self.compare(host);
    }

    fn others_may_have_key(&self) -> bool {
        self.has_seen_key || !self.has_report || !self.absent.is_empty()
    }

    fn compare(&mut self, host: &dyn Host) {
        let others = self.peers.values().filter_map(Option::as_deref);
        let differ = others.chain(host.key_fingerprint()).collect::<BTreeSet<_>>().len() > 1;
        if std::mem::replace(&mut self.differ, differ) == differ {
            return;
        }
        host.set_keys_differ(differ);
        if differ {
            tracing::error!(
                "members have different encryption keys: encrypted payloads are refused (503); \
                 `queen check` names the members"
            );
        } else {
            tracing::info!("no encryption keys differ now: encrypted payloads are accepted again");
        }
    }
}

impl Shared {
    /// Records the key of a member. An absent one has no report.
    pub(crate) fn record_key(&self, node: u64, report: Option<&Report>) {
        if let Some(host) = self.reports.host.get() {
            self.reports.keys.lock().record(&**host, node, report);
        }
    }

    /// Forgets the keys of the nodes that have left.
    pub(crate) fn retain_keys(&self, is_member: impl Fn(u64) -> bool, has_others: bool) {
        if let Some(host) = self.reports.host.get() {
            let mut keys = self.reports.keys.lock();
            keys.peers.retain(|node, _| is_member(*node));
            keys.absent.retain(|node| is_member(*node));
            host.set_others_may_have_key(
                keys.has_seen_key || has_others && keys.others_may_have_key(),
            );
            keys.compare(&**host);
        }
    }
}

impl Cluster {
    /// Whether no member has reported its key to this node since its start.
    pub fn awaits_first_key(&self) -> bool {
        !self.caller.store.reports.keys.lock().has_report
    }
}
