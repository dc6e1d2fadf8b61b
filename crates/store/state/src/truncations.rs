//! The times at which this history may have lost confirmed writes: restores, forced recoveries and unplanned promotions.
//!
//! Each is a KV row of the internal tenant, whose key is the time of its entry in 20 digits. That entry also aborts every open
//! transaction, because some of its records may be among the lost writes.

use std::collections::BTreeSet;
use std::ops::Bound;

use queen_model::{Effect, ExtensionEffect, INTERNAL_TENANT, KvPut, TransactionEffect};
use queen_record::ids::Micros;

use crate::State;

/// The namespace of the rows.
pub const TRUNCATIONS_NAMESPACE: &str = "truncations";

/// The key of a row.
pub fn truncation_key(time: Micros) -> String {
    format!("{:020}", time.0)
}

impl State {
    /// The truncations, the oldest first.
    pub fn truncations(&self) -> impl Iterator<Item = Micros> {
        let rows = self.kv_from(INTERNAL_TENANT, TRUNCATIONS_NAMESPACE, Bound::Unbounded);
        rows.filter_map(|row| row.key().parse().ok().map(Micros))
    }

    /// The effects of a truncation, for the next entry. Its time is `now`, and it must have no earlier key.
    pub fn truncation_effects(&self, now: Micros) -> Vec<Effect> {
        let abort = |(_, id)| {
            let partitions: BTreeSet<_> =
                self.transaction_runs(id).map(|(partition, _)| partition).collect();
            let end =
                TransactionEffect::End { commits: false, partitions: Vec::from_iter(partitions) };
            ExtensionEffect::Transaction(id, end).into()
        };
        let row = KvPut {
            tenant: INTERNAL_TENANT,
            namespace: TRUNCATIONS_NAMESPACE.to_owned(),
            key: truncation_key(now),
            value: "true".into(),
            version: self.kv_version_next(),
            expires: None,
            created: now,
            updated: now,
        };
        self.transaction_deadlines().map(abort).chain([Effect::KvPut(row)]).collect()
    }
}
