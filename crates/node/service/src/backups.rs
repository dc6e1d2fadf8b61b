//! What a cluster knows about its backups, in rows of the internal tenant: its history ID, the
//! time of the last verified backup, and the foreign backups in each directory.

use std::ops::Bound;
use std::time::Duration;

use queen_api::{CallError, Expiry, ForeignBackups};
use queen_model::INTERNAL_TENANT;
use queen_record::ids::{Micros, Uuid};
use queen_state::{BACKUPS_NAMESPACE as NAMESPACE, HISTORY_KEY};

use crate::erasure::rows;
use crate::{Node, Service};

const KEY: &str = "verified";
/// Has a count for each directory, under the name of its newest backup. A path or a host name would
/// not tell a shared directory from one on each host.
const FOREIGN: &str = "foreign-backups";
/// Outlasts a weekly schedule, and ends the alert of a directory that is no longer used.
const FOREIGN_KEPT_S: i64 = 8 * 86_400;

impl<N: Node> Service<N> {
    /// Records that a backup has just been verified.
    ///
    /// # Errors
    /// As `Api`.
    pub async fn record_backup(&self, deadline: Duration) -> Result<(), CallError> {
        let op = rows::put((NAMESPACE, KEY.to_owned()), Vec::new(), Expiry::Never, None);
        self.call(deadline, |reply| rows::command(vec![op], reply)).await.map(drop)
    }

    /// When that was last done.
    pub fn last_backup(&self) -> Option<Micros> {
        Some(self.data.state.read().kv(INTERNAL_TENANT, NAMESPACE, KEY)?.updated())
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
            let key = (NAMESPACE, HISTORY_KEY.to_owned());
            let if_absent = rows::put(key, id.0.to_vec(), Expiry::Never, Some(0));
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
        let mut ops: Vec<_> = earlier.map(|name| rows::delete((FOREIGN, name))).collect();
        ops.push(if count == 0 {
            rows::delete((FOREIGN, name))
        } else {
            rows::put(
                (FOREIGN, name),
                count.to_le_bytes().to_vec(),
                Expiry::After(FOREIGN_KEPT_S),
                None,
            )
        });
        self.call(deadline, |reply| rows::command(ops, reply)).await.map(drop)
    }

    /// The sum of those counts.
    pub fn foreign_backups(&self) -> u64 {
        let state = self.data.state.read();
        let rows = state.kv_from(INTERNAL_TENANT, FOREIGN, Bound::Unbounded);
        rows.filter_map(|row| row.value().try_into().ok())
            .map(u32::from_le_bytes)
            .map(u64::from)
            .sum()
    }
}
