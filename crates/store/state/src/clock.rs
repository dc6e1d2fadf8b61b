//! Keeps the real age of data that was written while a clock was doubted (T12 of `queen_clock`).
//!
//! If that clock is adopted, the times that were stored meanwhile are too early by the step.
//! Deadlines in the state move once. Timestamps stay, and are converted whenever an age is needed.
//!
//! [`ClockDoubtTable`] and [`ClockStepTable`] record this.

use queen_model::{INTERNAL_TENANT, KvPut, LOCK_NAMESPACE};
use queen_record::ids::{Micros, PartitionId};

use crate::internal::{
    ClockDoubtTable, ClockStepTable, Doubt, InternalTable, KeyDelayTable, Steps,
};
use crate::{Cursor, NO_END, Queue, State};

/// How long a single node doubts its clock.
const DOUBT_S: i64 = 600;

/// The times above `after` and up to `until` were too early by `by_us`.
///
/// The next entry is above `until + by_us`, so a correction keeps the order of all timestamps.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) after: Micros,
    pub(crate) until: Micros,
    pub(crate) by_us: i64,
}

impl Step {
    fn covers(self, time: Micros) -> bool {
        self.after < time && time <= self.until
    }

    fn added_to(self, time: Micros) -> Micros {
        Micros(time.0.saturating_add(self.by_us))
    }

    /// The new value of a deadline that was set at `set`. `None` if it is older, or had passed.
    pub(crate) fn moved(self, set: Micros, deadline: Micros) -> Option<Micros> {
        (self.covers(set) && deadline > self.until).then(|| self.added_to(deadline))
    }

    fn moved_retry(self, cursor: &Cursor) -> Option<Micros> {
        let busy = cursor.busy.as_deref()?;
        // Only a failure of the last delivery tells when the wait began. Any other wait may be new.
        let failure = cursor.failures().and_then(|it| it.last.as_ref());
        let failure = failure.filter(|it| it.attempt >= busy.attempts);
        self.moved(failure.map_or(self.until, |it| it.at), cursor.retry_state().not_before?)
    }
}

impl State {
    /// How far a doubted clock is ahead of entry time; 0 if none is doubted.
    pub fn doubted_lead_us(&self) -> i64 {
        self.doubt().map_or(0, |doubt| doubt.lead_us)
    }

    /// `now` without a step that no entry has recorded yet. Ages that are judged outside a plan
    /// count up to this time.
    pub fn recorded_time(&self, now: Micros) -> Micros {
        Micros(now.0.saturating_sub(self.doubted_lead_us())).max(self.last_time()).min(now)
    }

    /// When data with this timestamp was written.
    pub fn real_time(&self, timestamp: Micros) -> Micros {
        let correct = |time, step: Step| if step.covers(time) { step.added_to(time) } else { time };
        self.clock_steps().iter().fold(timestamp, correct)
    }

    /// The timestamp that separates the data written before `time` from that written after it.
    pub fn timestamp_at(&self, time: Micros) -> Micros {
        self.clock_steps().iter().rfold(time, |time, step| {
            let earlier = Micros(time.0.saturating_sub(step.by_us));
            if earlier > step.until { time } else { earlier.max(step.after).min(time) }
        })
    }

    /// The timestamp from which on messages were, or will be, pushed at `date` or later, for a date
    /// that a client names.
    ///
    /// A date that can be a message's timestamp stays as it is. While a clock is doubted, a date by
    /// that clock is converted too: if the clock was wrong, a group gets more messages, never fewer.
    pub fn timestamp_of_date(&self, date: Micros) -> Micros {
        let convert = |date: Micros, step: Step, stamps_end: Micros| {
            let earlier = Micros(date.0.saturating_sub(step.by_us));
            if date <= stamps_end || earlier > step.until { date } else { earlier.max(step.after) }
        };
        let date = self.doubt().map_or(date, |Doubt { after, lead_us }| {
            let until = self.last_time().plus_seconds(DOUBT_S);
            convert(date, Step { after, until, by_us: lead_us }, self.last_time())
        });
        self.clock_steps().iter().rfold(date, |date, step| convert(date, step, step.until))
    }

    /// The cursors that have a retry time, with their queues and groups. Visits every partition.
    pub fn retrying_cursors(&self) -> impl Iterator<Item = (&Queue, &str, PartitionId, &Cursor)> {
        self.all_cursors().filter_map(|(id, cursor)| {
            cursor.retry_state().not_before?;
            let queue =
                self.queue_by_number(self.partition(id)?.queue).filter(|it| !it.is_deleted())?;
            let group = queue.group(&queue.group_by_number(cursor.group)?.name)?;
            (group.number == cursor.group).then_some((queue, &*group.name, id, cursor))
        })
    }

    pub(crate) fn apply_doubt(
        &mut self,
        now: Micros,
        step_us: i64,
        lead_us: i64,
    ) -> Result<(), String> {
        let began = self.doubt().map(|doubt| doubt.after);
        if step_us > 0 {
            let after = began.ok_or("no clock is doubted")?;
            let step = Step { after, until: self.last_time(), by_us: step_us };
            self.put_kv(&ClockStepTable::stored((), &self.clock_steps().with(step), now))?;
            self.move_expiries(step)?;
            self.move_timers(step)?;
            self.move_retries(step)?;
            self.move_transaction_deadlines(step)?;
        }
        if lead_us > 0 {
            let doubt = Doubt { after: began.unwrap_or(now), lead_us };
            self.put_kv(&ClockDoubtTable::stored((), &doubt, now))
        } else {
            let row = ClockDoubtTable::delete(());
            self.delete_kv(row.tenant, row.namespace, &row.key)
        }
    }

    fn doubt(&self) -> Option<Doubt> {
        self.value::<ClockDoubtTable>(())
    }

    fn clock_steps(&self) -> Steps<'_> {
        self.value::<ClockStepTable>(()).unwrap_or_default()
    }

    fn move_expiries(&mut self, step: Step) -> Result<(), String> {
        // Locks have their own effect.
        for (name, expires) in self.kv.moved_by(step, |namespace, _| namespace != LOCK_NAMESPACE) {
            let mut put = KvPut { expires: Some(expires), ..name.to_put() };
            if put.tenant == INTERNAL_TENANT && put.namespace == KeyDelayTable::NAMESPACE {
                let end =
                    KeyDelayTable::decode(&put.value).ok_or("the delay of a key has no end")?;
                put.value = KeyDelayTable::encode(&step.added_to(end)).into();
            }
            self.put_kv(&put)?;
        }
        Ok(())
    }

    fn move_retries(&mut self, step: Step) -> Result<(), String> {
        let moved = self.retrying_cursors().filter_map(|(_, group, id, cursor)| {
            let spans = self.progress.spans(id, cursor.group);
            let span = spans.and_then(|it| it.overlapping(cursor.wanted()..NO_END).next());
            let end = span.filter(|(_, span)| std::ptr::eq(*span, cursor)).map(|(end, _)| end);
            Some(((id, cursor.group), group.to_owned(), end, step.moved_retry(cursor)?))
        });
        for (cursor, group, end, until) in moved.collect::<Vec<_>>() {
            let has_moved = if let Some(end) = end {
                self.progress.move_span_retry(&mut self.changes, cursor, end, until)
            } else {
                let retry = self.change_busy(cursor.0, &group)?.retry.as_mut();
                retry.map(|retry| retry.not_before = Some(until)).is_some()
            };
            if !has_moved {
                return Err("a cursor has lost its retry state".to_owned());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_steps_of_one_doubt_add_up_and_cutoffs_agree_with_them() {
        let mut state = State::new();
        for (last, now, step_us, lead_us) in
            [(5, 10, 0, 300), (20, 121, 100, 200), (130, 340, 200, 0)]
        {
            state.scalars.last_now = Micros(last);
            assert_eq!(
                state.recorded_time(Micros(now)),
                Micros(if step_us == 100 { last } else { now - step_us })
            );
            state.apply_doubt(Micros(now), step_us, lead_us).unwrap();
        }
        assert_eq!(state.doubted_lead_us(), 0);
        for (timestamp, real) in [(5, 5), (11, 311), (20, 320), (130, 330), (340, 340)] {
            assert_eq!(state.real_time(Micros(timestamp)), Micros(real));
            for time in 0..400 {
                let cutoff = state.timestamp_at(Micros(time));
                assert_eq!(timestamp.cmp(&cutoff.0), real.cmp(&time), "{timestamp} at {time}");
            }
        }
    }
}
