//! Finishes, cancels and forgets the batches that are due.

use queen_cycle_core::Round;
use queen_model::{Batch, BatchEffect, BatchEnd, BatchNumber, BatchResult, Finished, QueueOptions};
use queen_record::ids::Offset;

use super::Batches;
use crate::timers::Timers;

/// The batches that one plan looks at, and the parts that it cancels.
const BATCHES_MAX: usize = 256;
const CANCELS_MAX: usize = 512;
/// How long a finished batch can be read at least. One with failed or pending parts stays longer,
/// because its dead letters are listed through it.
const KEPT_S: i64 = 3600;
const KEPT_WITH_FAILURES_S: i64 = 7 * 86_400;

impl Batches {
    /// Finishes, cancels and forgets the batches that are due. Call it before the timers fire, and
    /// before any command can claim a part.
    pub fn step(&mut self, round: &mut Round<'_>, timers: &mut Timers) {
        let (state, now) = (round.state, round.now);
        // Each due batch gets an effect, or has one in flight. So an entry will set this again.
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let mut cancels_left = CANCELS_MAX;
        for (_, number) in state.batches().due().take_while(|(at, _)| *at <= now).take(BATCHES_MAX)
        {
            let Some((batch, planned)) =
                state.batches().get(number).zip(self.standing(state, number))
            else {
                continue;
            };
            let is_changing = self.changed.contains_key(&number);
            let is_overdue = planned.message_id == batch.message_id
                && planned.reopens.is_none()
                && planned.deadline <= now;
            let pending = batch.counts.pending();
            if is_changing && !is_overdue {
                continue;
            }
            if batch.is_cancelled && pending > 0 {
                cancels_left -= cancel_parts(round, number, cancels_left);
                self.changed.insert(number, (round.plan, Some(planned)));
            } else if batch.finished.is_some() || batch.is_stub() {
                self.plan(round, BatchEffect::Remove(number));
            } else if batch.is_cancelled {
                self.finish(round, timers, batch, BatchEnd::Cancelled);
            } else if batch.sealed_by.is_some() && pending == 0 && !is_changing {
                self.finish(round, timers, batch, BatchEnd::Done);
            } else {
                self.finish(round, timers, batch, BatchEnd::Deadline);
            }
        }
    }

    fn finish(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        batch: &Batch,
        reason: BatchEnd,
    ) {
        let (number, Batch { tenant, queue, counts, .. }) = (batch.number(), batch);
        if !timers.release(
            round,
            (*tenant, queue, &batch.timer_key),
            BatchResult { reason, counts: *counts },
        ) {
            // An erasure or the deletion of its queue has removed its timer.
            return self.remove(round, timers, number);
        }
        let options = round.overlay.options(round.state, *tenant, queue);
        let window_s = i64::from(options.map_or_else(
            || QueueOptions::implicit(queue).dedup_window_seconds,
            |it| it.dedup_window_seconds,
        ))
        .max(0);
        let kept_s =
            if counts.failed + counts.pending() > 0 { KEPT_WITH_FAILURES_S } else { KEPT_S };
        let (reopens, kept_until) =
            (round.now.plus_seconds(window_s), round.now.plus_seconds(kept_s.max(window_s)));
        self.plan(round, BatchEffect::Finish(number, Finished { reason, reopens, kept_until }));
    }
}

/// Cancels up to `most` pending parts of a batch, and returns their number.
fn cancel_parts(round: &mut Round<'_>, number: BatchNumber, most: usize) -> usize {
    let state = round.state;
    let parts = state
        .batches()
        .pending(number)
        .flat_map(|(id, _, run)| (run.start.0..run.end.0).map(move |it| (id, Offset(it))));
    let parts: Vec<_> = parts.take(most).collect();
    for same in parts.chunk_by(|one, next| one.0 == next.0) {
        let offsets: Vec<_> = same.iter().map(|(_, offset)| *offset).collect();
        if let Some(&(id, _)) = same.first().filter(|(id, _)| !round.overlay.is_partition_gone(*id))
        {
            round.engine.cancel(state, (round.plan, &mut round.draft), id, &offsets);
        }
    }
    parts.len()
}
