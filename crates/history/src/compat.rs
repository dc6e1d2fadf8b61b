//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.

use std::io;

use crate::queues::{QueueHistory, QueueRows};

impl QueueHistory {
    /// The steps of [`QueueHistory::read_limited`].
    ///
    /// # Errors
    /// The file cannot be read.
    #[deprecated(note = "use `read_limited`")]
    pub fn read(&self, minutes: (u32, u32), width: u32) -> io::Result<Vec<(u32, QueueRows)>> {
        Ok(self.read_limited(minutes, width)?.0)
    }
}
