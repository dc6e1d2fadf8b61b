//! Writes and removes the progress and the checkpoints of jobs.
//!
//! - N1: a note is written only under the job's live lease, and not after its cancellation.
//! - N2: a seek or a position removes the notes of the jobs that it does not leave open in their
//!   place ([`Engine::stays_open`]), and the deletion of a group removes all of its own. That happens
//!   in the same entry, so a job that runs again after it has ended starts without a checkpoint.
//! - N3: a sweep removes the notes of jobs that have ended. No ack pays for that.
//! - N4: the checkpoint of a dead letter moves to a table of its own instead (`letters.rs`).

mod letters;

use queen_api::{RefusalKind, Rollback};
use queen_cycle_core::{LEASE_LOST, PlannedRow, Round};
use queen_ops::job::{JobNote, JobPlace};
use queen_planner::consume::{Engine, EngineGroup, Hold, Passes};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::internal::{InternalTable, JobNoteTable, NoteKey, Prefix, StoredNote};
use queen_state::{Queue, State};

pub use letters::is_checkpoint_lost;

/// The rows that one step of the sweep looks at.
const SWEEP_ROWS: usize = 256;
/// The pause after a whole pass, and that between its steps.
const PASS_PAUSE_US: i64 = 1_000_000;
const STEP_PAUSE_US: i64 = 10_000;

/// What the leader knows of the rows.
#[derive(Default)]
pub struct JobNotes {
    /// False if no row is applied or in flight.
    may_exist: bool,
    /// The last plan that has written one.
    written_by: u64,
    sweeps_at: Micros,
    /// The key at which the sweep continues.
    sweeps_from: Option<NoteKey>,
    kept: letters::Kept,
}

impl JobNotes {
    /// The notes of a node that starts on this state.
    pub fn new(state: &State) -> Self {
        Self { may_exist: has_rows(state), kept: letters::Kept::new(state), ..Self::default() }
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, plan: u64) {
        self.may_exist = self.may_exist && (self.written_by > plan || has_rows(state));
    }

    /// When a plan is due for [`JobNotes::sweep`].
    pub fn sweep_due(&self) -> Option<Micros> {
        self.may_exist.then_some(self.sweeps_at).into_iter().chain(self.kept.sweeps_at).min()
    }

    /// Stores a note under the key that [`judge`] has returned.
    pub fn write(&mut self, round: &mut Round<'_>, key: NoteKey, note: &JobNote) {
        let stored = StoredNote { data: &note.value, is_encrypted: note.is_encrypted };
        round.change_rows([JobNoteTable::put(key, &stored)]);
        (self.may_exist, self.written_by) = (true, round.plan);
    }

    /// Removes the selected notes of a group (N2). `only` spares the search of the other partitions.
    /// Call it before the cursors move.
    pub fn forget(
        &mut self,
        round: &mut Round<'_>,
        group: &str,
        only: Option<PartitionId>,
        is_selected: impl Fn(&mut Engine, &Queue, NoteKey) -> bool,
    ) {
        if !self.may_exist {
            return;
        }
        let state = round.state;
        let rows = round.keys(&only.map_or_else(Prefix::all, JobNoteTable::of_partition));
        let is_forgotten = |key: &NoteKey| {
            let queue =
                state.partition(key.partition).and_then(|it| state.queue_by_number(it.queue));
            queue.is_some_and(|queue| {
                queue.group(group).is_some_and(|group| group.number == key.group)
                    && is_selected(round.engine, queue, *key)
            })
        };
        let forgotten: Vec<_> =
            rows.iter().filter_map(PlannedRow::key).filter(is_forgotten).collect();
        for key in &forgotten {
            self.kept.keep(round, *key);
        }
        round.change_rows(forgotten.into_iter().map(JobNoteTable::delete));
    }

    /// Takes one step of the sweep, if that is due (N3).
    pub fn sweep(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        self.kept.sweep(round);
        if !self.may_exist || self.sweeps_at > now {
            return;
        }
        let state = round.state;
        let mut rows = state.rows_from::<JobNoteTable>(self.sweeps_from);
        let ended = rows.by_ref().take(SWEEP_ROWS).filter(|(key, _)| !state.is_note_needed(*key));
        let ended: Vec<_> = ended.collect();
        for (key, _) in &ended {
            self.kept.keep(round, *key);
        }
        // The version spares a note that was written again after a seek which is not applied yet.
        round.change_rows(
            ended.into_iter().map(|(key, row)| JobNoteTable::delete(key).if_version(row.version())),
        );
        self.sweeps_from = rows.next().map(|(key, _)| key);
        let pause_us = if self.sweeps_from.is_some() { STEP_PAUSE_US } else { PASS_PAUSE_US };
        self.sweeps_at = Micros(now.0 + pause_us);
    }
}

fn has_rows(state: &State) -> bool {
    state.has_rows(Prefix::<JobNoteTable>::all())
}

/// Returns the key of a note that may be written (N1).
pub fn judge(round: &mut Round<'_>, tenant: Tenant, note: &JobNote) -> Result<NoteKey, Rollback> {
    let rollback =
        |reason, error| Rollback { reason, error: format!("transaction rolled back: {error}") };
    let lost = || rollback(RefusalKind::RejectedAck, LEASE_LOST);
    let place = &note.place;
    let queue = round.state.queue(tenant, &place.queue).ok_or_else(lost)?;
    let cursor @ (partition, _) = cursor_of(round, tenant, place).ok_or_else(lost)?;
    let group = queue.group(&place.group).ok_or_else(lost)?.number;
    match round.engine.hold_of(round.state, cursor, place.offset, (note.lease, round.now)) {
        Hold::Live => Ok(NoteKey { partition, group, offset: place.offset, kind: note.kind }),
        Hold::Cancelled => Err(rollback(RefusalKind::JobCancelled, "the job has been cancelled")),
        Hold::Lost => Err(lost()),
    }
}

/// The cursor that delivers a job. `None` if its partition or its group does not exist.
fn cursor_of(
    round: &mut Round<'_>,
    tenant: Tenant,
    place: &JobPlace,
) -> Option<(PartitionId, EngineGroup)> {
    let queue =
        round.state.queue(tenant, &place.queue).filter(|it| it.group(&place.group).is_some())?;
    let partition = round.state.partition_named(queue, &place.partition)?;
    Some((partition, round.engine.group(tenant, &place.queue, &place.group)))
}

/// The job's own message, as its ack would pass it.
pub fn pass_of(round: &mut Round<'_>, tenant: Tenant, job: &JobPlace) -> Passes {
    let own = job.offset..Offset(job.offset.0.saturating_add(1));
    cursor_of(round, tenant, job).map(|cursor| (cursor, vec![own])).into_iter().collect()
}
