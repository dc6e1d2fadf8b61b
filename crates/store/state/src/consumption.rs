//! Whether a queue has had a real reader, so that its completed messages may be removed.
//!
//! Cursors count their consumed messages, also in data of earlier releases. But that count includes
//! a look at a part of the queue, a committed position adds nothing to it, and a cursor can be
//! deleted. So a queue can also have a row in [`ConsumptionTable`] and in [`PartialReadTable`].

use crate::internal::{Consumption, ConsumptionTable, PartialReadTable, PartialReaders};
use crate::{Queue, State};

impl State {
    /// Whether a group that skips nothing has consumed a message of the queue.
    pub fn was_consumed(&self, queue: &Queue) -> bool {
        let stored = self.value::<ConsumptionTable>(queue.number);
        stored.map_or(queue.has_consuming_cursor(), |stored| stored == Consumption::Whole)
    }

    /// Whether the groups that read a part of the queue have proved to be more than looks.
    pub fn has_steady_partial_readers(&self, queue: &Queue) -> bool {
        self.value::<PartialReadTable>(queue.number) == Some(PartialReaders::Steady)
    }
}
