//! Keeps the checkpoint of a job for as long as its dead letter exists, and gives it to the copy
//! that a replay makes.

use queen_cycle_core::Round;
use queen_record::ids::{Micros, Offset};
use queen_state::LetterEntry;
use queen_state::internal::{
    InternalTable, JobNoteTable, LetterCheckpointTable, LetterKey, NoteKey, NoteKind, Prefix,
};

use super::{JobNotes, STEP_PAUSE_US, SWEEP_ROWS};

/// The memory that these checkpoints may take. A dead letter itself takes at most 512 bytes, and a
/// checkpoint up to 64 KiB.
const BYTES_MAX: usize = 64 << 20;
/// The memory of a row besides its value.
const ROW_BYTES: usize = 176;
/// The pause between two passes of the sweep. A replay removes its own row at once.
const PASS_PAUSE_S: i64 = 60;

/// What the leader knows of the rows.
#[derive(Default)]
pub(super) struct Kept {
    /// The bytes that the last pass has found, and those that were added since.
    bytes: usize,
    /// The same for the pass under way.
    bytes_in_pass: usize,
    /// `None` if there is no row.
    pub(super) sweeps_at: Option<Micros>,
    sweeps_from: Option<LetterKey>,
    /// The last plan that has written a row.
    written_by: u64,
}

impl Kept {
    pub(super) fn new(state: &queen_state::State) -> Self {
        let has_rows = state.has_rows(Prefix::<LetterCheckpointTable>::all());
        Self { sweeps_at: has_rows.then_some(Micros(0)), ..Self::default() }
    }

    /// Call it before a note is removed. If that is the checkpoint of a dead letter, it is kept.
    pub(super) fn keep(&mut self, round: &mut Round<'_>, note: NoteKey) {
        let Some(key) = letter_of(round, note) else { return };
        let Some(row) = round.row::<JobNoteTable>(note) else { return };
        let bytes = ROW_BYTES + row.value().map_or(0, |it| it.data.len());
        let value = row.value().filter(|_| self.bytes + bytes <= BYTES_MAX);
        if value.is_some() {
            self.bytes += bytes;
            self.bytes_in_pass += bytes;
        }
        round.change_rows([LetterCheckpointTable::put(key, &value)]);
        self.sweeps_at.get_or_insert(round.now.plus_seconds(PASS_PAUSE_S));
        self.written_by = round.plan;
    }

    /// Removes some rows whose dead letters are gone, if that is due.
    pub(super) fn sweep(&mut self, round: &mut Round<'_>) {
        let (state, now) = (round.state, round.now);
        if self.sweeps_at.is_none_or(|due| due > now) {
            return;
        }
        if self.sweeps_from.is_none() {
            self.bytes_in_pass = 0;
        }
        let mut rows = state.rows_from::<LetterCheckpointTable>(self.sweeps_from);
        let mut gone = Vec::new();
        for (key, row) in rows.by_ref().take(SWEEP_ROWS) {
            if !state.has_letter(key) {
                gone.push(LetterCheckpointTable::delete(key));
            } else if let Some(note) = row.value().flatten() {
                self.bytes_in_pass += ROW_BYTES + note.data.len();
            }
        }
        round.change_rows(gone);
        self.sweeps_from = rows.next().map(|(key, _)| key);
        self.sweeps_at = if self.sweeps_from.is_some() {
            Some(Micros(now.0 + STEP_PAUSE_US))
        } else {
            self.bytes = self.bytes_in_pass;
            let is_in_flight = self.written_by > round.plans.applied();
            (is_in_flight || state.has_rows(Prefix::<LetterCheckpointTable>::all()))
                .then_some(now.plus_seconds(PASS_PAUSE_S))
        };
    }
}

/// The newest dead letter of the job whose checkpoint this is.
fn letter_of(round: &Round<'_>, note: NoteKey) -> Option<LetterKey> {
    if note.kind != NoteKind::Checkpoint {
        return None;
    }
    let queue = round.state.queue_by_number(round.state.partition(note.partition)?.queue)?;
    let position = note.offset.0.cast_signed();
    let mut letters = queue.letters().at(note.partition, position..=position);
    let row = letters.rfind(|row| row.group == note.group)?;
    let key = LetterKey { partition: note.partition, id: row.letter.id };
    Some(key).filter(|key| !round.overlay.is_letter_gone(key.id))
}

fn key_of(letter: &LetterEntry) -> LetterKey {
    LetterKey { partition: letter.header().partition, id: letter.header().id }
}

/// The key under which a dead letter's checkpoint stays until the sweep of the notes finds it.
fn unswept_key(round: &Round<'_>, letter: &LetterEntry) -> Option<NoteKey> {
    let partition = letter.header().partition;
    let queue = round.state.queue_by_number(round.state.partition(partition)?.queue)?;
    let offset = Offset(u64::try_from(letter.header().offset).ok()?);
    let group = queue.group(letter.group())?.number;
    let key = NoteKey { partition, group, offset, kind: NoteKind::Checkpoint };
    // After a seek, the key belongs to the next run of the same message.
    Some(key).filter(|key| !round.state.is_note_needed(*key))
}

/// Whether the job had a checkpoint, which could not be kept.
pub fn is_checkpoint_lost(round: &Round<'_>, letter: &LetterEntry) -> bool {
    round.row::<LetterCheckpointTable>(key_of(letter)).is_some_and(|row| row.value() == Some(None))
}

impl JobNotes {
    /// Removes the checkpoint of a dead letter that this plan replays, and stores it for `copy`.
    pub fn pass_to_copy(
        &mut self,
        round: &mut Round<'_>,
        letter: &LetterEntry,
        copy: Option<NoteKey>,
    ) {
        if !self.may_exist && self.kept.sweeps_at.is_none() {
            return;
        }
        let kept = round.row::<LetterCheckpointTable>(key_of(letter));
        let unswept_key = unswept_key(round, letter).filter(|_| kept.is_none());
        let unswept = unswept_key.and_then(|key| round.row::<JobNoteTable>(key));
        let note = kept.as_ref().and_then(|row| row.value()?).or_else(|| unswept.as_ref()?.value());
        // Another group's dead letter may have made the copy, and this group may be running it.
        let put = copy.zip(note).map(|(copy, note)| JobNoteTable::put(copy, &note).if_absent());
        if put.is_some() {
            (self.may_exist, self.written_by) = (true, round.plan);
        }
        let removal = unswept_key
            .map_or_else(|| LetterCheckpointTable::delete(key_of(letter)), JobNoteTable::delete);
        round.change_rows([removal]);
        round.change_rows(put);
    }
}
