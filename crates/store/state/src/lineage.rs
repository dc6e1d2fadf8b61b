//! The history ID, and whether two checkpoints belong to the same history.
//!
//! The ID is a KV row of the internal tenant, so every copy of the data has it. A checkpoint from
//! before that row is recognized by a queue or a key that the later one still has.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use queen_model::INTERNAL_TENANT;
use queen_record::ids::Uuid;

use crate::digest::row_hash;
use crate::internal::{HistoryIdTable, InternalTable};
use crate::rows::{self, RowError};
use crate::{Keyspace, State};

/// Bounds the memory of a [`Lineage`].
const KEYS_MAX: usize = 100_000;

impl State {
    /// The history ID, once one is assigned.
    pub fn history_id(&self) -> Option<Uuid> {
        self.value::<HistoryIdTable>(())
    }
}

/// What identifies the history of a checkpoint, or of those of several Raft groups.
#[derive(Debug, Default)]
pub struct Lineage {
    ids: BTreeSet<Vec<u8>>,
    queues: BTreeSet<Uuid>,
    /// A hash of each key with the microsecond of its creation.
    keys: BTreeSet<u64>,
}

impl Lineage {
    /// Adds a stored row.
    ///
    /// # Errors
    /// The row cannot be decoded.
    pub fn add(&mut self, keyspace: Keyspace, key: &[u8], row: &[u8]) -> Result<(), RowError> {
        if keyspace == Keyspace::Queues {
            self.queues.insert(crate::catalog::rows::queue_from_row(NonZeroU32::MIN, row)?.id);
        } else if keyspace == Keyspace::Kv {
            let put = rows::kv_from_row(key, row)?;
            let is_of_backups =
                put.tenant == INTERNAL_TENANT && put.namespace == HistoryIdTable::NAMESPACE;
            if is_of_backups && put.key == HistoryIdTable::encode_key(()) {
                self.ids.insert(put.value.to_vec());
            }
            // The first entry of any empty standby has the time 0.
            if put.created.0 > 0 && (is_of_backups || self.keys.len() < KEYS_MAX) {
                self.keys.insert(row_hash(key, &put.created.0.to_le_bytes()));
            }
        }
        Ok(())
    }

    /// Whether `earlier` is known to be of this history.
    pub fn continues(&self, earlier: &Self) -> bool {
        if earlier.ids.is_empty() {
            !self.queues.is_disjoint(&earlier.queues) || !self.keys.is_disjoint(&earlier.keys)
        } else {
            earlier.ids.is_subset(&self.ids)
        }
    }
}
