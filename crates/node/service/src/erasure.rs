//! The leader's part of an erasure: it removes the scope from the state, and records the result.
//!
//! These are commands of the node itself. They have no deadline and use no timer, so a background
//! job can poll them outside a runtime. After a failure the job calls them again.

mod absent;
pub(crate) mod rows;
mod traces;

use queen_cycle::{Command, Reply};
use queen_model::Erasure;
use queen_record::ids::Uuid;
use queen_state::internal::{ErasedTable, ErasureTable, InternalTable};

use crate::{Node, Service};

/// How long the status of a finished erasure is kept.
const DONE_KEPT_S: i64 = 90 * 86_400;

impl<N: Node> Service<N> {
    /// Removes what the scope of an erasure has in the state, and then the scope from its row.
    /// Returns whether it has finished.
    pub async fn remove_erased(&self, id: Uuid, erasure: Erasure) -> bool {
        rows::remove(self, id, erasure).await.is_some()
    }

    /// Marks erasures as done, as many as fit one entry. Returns whether that was committed.
    pub async fn finish_erasures(&self, done: Vec<(Uuid, Erasure)>) -> bool {
        let ops = done.into_iter().take(rows::ROWS_PER_STEP).flat_map(|(id, erasure)| {
            [ErasedTable::put(id, &erasure).kept_for(DONE_KEPT_S), ErasureTable::delete(id)]
        });
        let ops = ops.collect();
        self.ask(|reply| rows::command(ops, reply)).await.is_some()
    }

    /// Writes an entry that changes nothing. Returns whether it was committed.
    pub async fn write_empty_entry(&self) -> bool {
        self.ask(|reply| Command::Trim(Vec::new(), reply)).await.is_some()
    }

    /// `None` if the command failed: a later pass or the next leader tries again.
    async fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Option<T> {
        let result = self.call_own(command).await;
        result.inspect_err(|error| tracing::debug!("an erasure will retry: {error}")).ok()
    }
}
