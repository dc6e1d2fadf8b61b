//! The checkpoints of jobs, and the sweep that removes them.

use queen_broker::api::{JobNote, JobPlace, NoteKind};
use queen_broker::cycle::{PreparedTransaction, Purpose};
use queen_record::ids::{Offset, Uuid};
use queen_state::internal::{JobNoteTable, NoteKey, Prefix};

use super::check;
use super::model::{GROUPS, Key, PARTITIONS, keys};
use super::world::{QUEUE, World};

impl World {
    /// Writes a checkpoint for each open job of the lease, and tries one under another lease.
    pub(super) fn checkpoint(&mut self, key: Key) -> Result<(), String> {
        let Some(lease) = self.model.progress(key).lease.clone() else { return Ok(()) };
        for offset in lease.messages {
            let is_cancelled = lease.cancelled.contains(&offset);
            if !is_cancelled && !self.model.is_open(key, offset) {
                continue;
            }
            let is_live = lease.expires > self.model.now && !is_cancelled;
            for (id, expected) in [(Uuid([7; 16]), false), (lease.id, is_live)] {
                self.counter += 1;
                let place = JobPlace {
                    queue: QUEUE.into(),
                    partition: PARTITIONS[key.1].into(),
                    group: GROUPS[key.0].name.into(),
                    offset: Offset(offset as u64),
                };
                let (kind, value) = (NoteKind::Checkpoint, self.counter.to_string().into());
                let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
                transaction.purpose = Purpose::Note(Box::new(JobNote {
                    place,
                    lease: id,
                    kind,
                    value,
                    is_encrypted: false,
                }));
                let is_stored = self.commit(transaction)?;
                check!(
                    is_stored == expected,
                    "{key:?}: checkpoint of {offset} stored: {is_stored}"
                );
                if is_stored {
                    self.model.reader_mut(key).slots[offset].checkpoint = Some(self.counter);
                }
            }
        }
        Ok(())
    }

    /// A pending job has its last checkpoint. After a step that replaces cursors it may have none.
    pub(super) fn check_checkpoints(&mut self, replaces_cursors: bool) -> Result<(), String> {
        for key in keys() {
            for offset in self.model.pending(key) {
                let stored = self.stored_checkpoint(key, offset);
                let is_retained = offset >= self.model.partitions[key.1].start;
                let own = &mut self.model.reader_mut(key).slots[offset].checkpoint;
                own.take_if(|_| stored.is_none() && (replaces_cursors || !is_retained));
                check!(stored == *own, "{key:?}: {offset} has checkpoint {stored:?}, not {own:?}");
            }
        }
        Ok(())
    }

    fn stored_checkpoint(&self, (group, partition): Key, offset: usize) -> Option<u64> {
        let (partition, state) = (self.id_of(partition)?, self.node.state());
        let group = state.queue(self.tenant, QUEUE)?.group(GROUPS[group].name)?.number;
        let key =
            NoteKey { partition, group, offset: Offset(offset as u64), kind: NoteKind::Checkpoint };
        let row = state.row::<JobNoteTable>(key).filter(|_| state.is_note_needed(key))?;
        str::from_utf8(row.value()?.data).ok()?.parse().ok()
    }

    /// The notes of the jobs that have ended.
    pub(super) fn ended_notes(&self) -> Vec<NoteKey> {
        let state = self.node.state();
        let keys = state.rows(Prefix::<JobNoteTable>::all()).map(|(key, _)| key);
        keys.filter(|key| !state.is_note_needed(*key)).collect()
    }
}
