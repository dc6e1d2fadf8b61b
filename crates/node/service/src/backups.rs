//! What a cluster knows about its backups, in rows of the internal tenant: its history ID, the
//! time of the last verified backup, and the foreign backups in each directory.

use std::time::Duration;

use queen_api::{CallError, ForeignBackups};
use queen_record::ids::{Micros, Uuid};
use queen_state::internal::{
    ForeignBackupTable, HistoryIdTable, InternalTable, Prefix, VerifiedBackupTable,
};

use crate::erasure::rows;
use crate::{Node, Service};

/// Outlasts a weekly schedule, and ends the alert of a directory that is no longer used.
const FOREIGN_KEPT_S: i64 = 8 * 86_400;

impl<N: Node> Service<N> {
    /// Records that a backup has just been verified.
    ///
    /// # Errors
    /// As `Api`.
    pub async fn record_backup(&self, deadline: Duration) -> Result<(), CallError> {
        let op = VerifiedBackupTable::put((), &());
        self.call(deadline, |reply| rows::command(vec![op], reply)).await.map(drop)
    }

    /// When that was last done.
    pub fn last_backup(&self) -> Option<Micros> {
        Some(self.data.state.read().row::<VerifiedBackupTable>(())?.updated())
    }

    /// The history ID, which is assigned if there is none.
    ///
    /// # Errors
    /// As `Api`.
    pub async fn assign_history_id(&self, deadline: Duration) -> Result<Uuid, CallError> {
        let of_oldest_queue = {
            let state = self.data.state.read();
            if let Some(id) = state.history_id() {
                return Ok(id);
            }
            state.catalog().all_queues().min_by_key(|queue| queue.number).map(|queue| queue.id)
        };
        // With a queue's ID, a copy from before this call gets the same history ID when restored.
        if let Some(id) = of_oldest_queue.or_else(|| self.node.mint_ids(1).pop()) {
            let if_absent = HistoryIdTable::put((), &id).if_absent();
            self.call(deadline, |reply| rows::command(vec![if_absent], reply)).await?;
        }
        let stored = self.data.state.read().history_id();
        stored.ok_or_else(|| CallError::Internal("the history ID was not stored".to_owned()))
    }

    /// Records how many backups of other histories a directory holds.
    ///
    /// # Errors
    /// As `Api`.
    pub async fn record_foreign_backups(
        &self,
        found: ForeignBackups,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let ForeignBackups { count, name, replaces, .. } = found;
        let earlier = replaces.into_iter().filter(|earlier| *earlier != name);
        let mut ops: Vec<_> = earlier.map(|name| ForeignBackupTable::delete(&name)).collect();
        ops.push(if count == 0 {
            ForeignBackupTable::delete(&name)
        } else {
            ForeignBackupTable::put(&name, &count).kept_for(FOREIGN_KEPT_S)
        });
        self.call(deadline, |reply| rows::command(ops, reply)).await.map(drop)
    }

    /// The sum of those counts.
    pub fn foreign_backups(&self) -> u64 {
        let state = self.data.state.read();
        let rows = state.rows(Prefix::<ForeignBackupTable>::all());
        rows.filter_map(|(_, row)| row.value()).map(u64::from).sum()
    }
}
