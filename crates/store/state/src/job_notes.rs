//! Decides whether the progress and the checkpoint of a job are still needed.

use queen_record::ids::Micros;

use crate::internal::LetterKey;
use crate::internal::NoteKey;
use crate::{DeliveryStatus, State};

impl State {
    /// Whether a dead letter exists, so that its checkpoint is still needed.
    pub fn has_letter(&self, key: LetterKey) -> bool {
        self.partition(key.partition).is_some()
            && self.letter_entry(key.partition, key.id).is_some()
    }

    /// Whether the group of a note has yet to finish its job. A note can outlive that by a moment.
    pub fn is_note_needed(&self, key: NoteKey) -> bool {
        let status = || {
            let (id, row) = (key.partition, self.partition(key.partition)?);
            let queue =
                self.queue_by_number(row.queue).filter(|_| key.offset >= row.log_start())?;
            let group = queue.groups().find(|group| group.number == key.group)?;
            let reader = (group, self.done_by(queue, group, (id, row))?);
            let message = (key.offset, row.last_created);
            Some(self.delivery_status((queue, id), reader, message, Micros(0)).0)
        };
        matches!(status(), Some(DeliveryStatus::Pending | DeliveryStatus::Processing))
    }
}
