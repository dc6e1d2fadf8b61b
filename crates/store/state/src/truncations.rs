//! The times at which this history may have lost confirmed writes: restores, forced recoveries and
//! unplanned promotions.
//!
//! The entry that records one also aborts every open transaction, because some of its records may be
//! among the lost writes.

use std::collections::BTreeSet;

use queen_model::{Effect, ExtensionEffect, KvPut, TransactionEffect};
use queen_record::ids::Micros;

use crate::State;
use crate::internal::{InternalTable, Prefix, TruncationTable};

impl State {
    /// The truncations, the oldest first.
    pub fn truncations(&self) -> impl Iterator<Item = Micros> {
        self.rows(Prefix::<TruncationTable>::all()).map(|(time, _)| time)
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
        let row =
            KvPut { version: self.kv_version_next(), ..TruncationTable::stored(now, &(), now) };
        self.transaction_deadlines().map(abort).chain([Effect::KvPut(row)]).collect()
    }
}
