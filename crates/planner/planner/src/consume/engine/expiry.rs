//! Gives up the jobs that a pop has found to be past their expiry.

use queen_planner_ingest::draft::Draft;
use queen_record::ids::{Micros, Offset};
use queen_state::State;

use super::Engine;
use crate::consume::settling::{GivenUp, can_give_up};
use crate::consume::{DeadMessage, Expired, FailedJob, View, cursor_key, head, queue_of};

/// The error of the dead letter of an expired job.
const EXPIRED: &str = "expired";
/// If the jobs cannot be given up, a pop looks at them again after this time.
pub(super) const RECHECK_S: i64 = 1;

impl Engine {
    /// Keeps pops away from a part until its expired jobs have been read. Once a line has a whole run
    /// of those, they keep away from its new jobs too, which bounds the work of one plan.
    pub(super) fn await_expiry(&mut self, view: &View<'_>, offsets: Vec<Offset>, now: Micros) {
        let (key, until) = (view.key, now.plus_seconds(RECHECK_S));
        if self.letters.queue_expired(key.0, view.group.clone(), offsets) && view.row.is_line() {
            self.readiness.wait(&mut self.cursors, head(cursor_key(key)), until);
        }
        self.readiness.wait(&mut self.cursors, key, until);
    }

    /// The next jobs to be read for [`Engine::dead_letter_expired`].
    pub fn take_expired(&mut self) -> Option<Expired> {
        self.letters.take_expired()
    }

    /// Dead-letters an expired job, whatever its queue does with failures. Returns false if it has
    /// been settled or claimed meanwhile, or if the disk has no room.
    pub fn dead_letter_expired(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        expired: &Expired,
        (offset, message): (Offset, DeadMessage),
    ) -> bool {
        let Some(queue) = queue_of(state, expired.partition) else { return false };
        let key = (expired.partition, self.group(queue.tenant, &queue.name, &expired.group));
        let key = self.load_part_at(state, key, offset, draft.now());
        let Some((view, part)) = self.view(state, key).zip(self.cursors.get(key)) else {
            return false;
        };
        let is_open = part.wanted() <= offset
            && view.log(part).skip(offset).is_none()
            && !view.is_cancelled(offset);
        if !is_open
            || part.is_taken()
            || can_give_up(&view, part, offset).is_err()
            || !self.disk.fits_letter(&message)
        {
            self.unload_if_idle(key);
            return false;
        }
        let GivenUp { call, facts, mut settlement } =
            GivenUp::new(&view, part, offset, Some(message), EXPIRED.to_owned());
        settlement.is_expiry = true;
        if view.row.is_line() {
            self.readiness.end_wait(&mut self.cursors, head(cursor_key(key)));
        }
        self.settle(&view, draft, &call, &facts, &settlement);
        true
    }

    /// The dead letters since the last call that need a failure job in the same entry.
    pub fn take_failed_jobs(&mut self) -> Vec<FailedJob> {
        std::mem::take(&mut self.letters.failed)
    }
}
