//! Queues whose expiry by age is suspended after a restore.

use crate::internal::{Prefix, SuspensionTable};
use crate::{Queue, State};

impl State {
    /// Whether the queue keeps its unconsumed messages and dead letters, however old they are.
    pub fn is_expiry_suspended(&self, queue: &Queue) -> bool {
        self.row::<SuspensionTable>(queue.number).is_some()
    }

    /// The live queues whose expiry is suspended.
    pub fn suspended_queues(&self) -> impl Iterator<Item = &Queue> {
        let rows = self.rows(Prefix::<SuspensionTable>::all());
        rows.filter_map(|(number, _)| self.queue_by_number(number)).filter(|it| !it.is_deleted())
    }
}
