//! Rebuilds the indexes and counts of the state from its rows, and compares them. It visits every
//! row, so only tests and simulators call it.

use std::fmt::Debug;

use crate::State;

/// The error is the first invariant that does not hold.
pub(crate) type Checked = Result<(), String>;

pub(crate) fn require(holds: bool, fault: &str) -> Checked {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}

pub(crate) fn same<T: PartialEq + Debug>(what: &str, kept: &T, rebuilt: &T) -> Checked {
    if kept == rebuilt {
        return Ok(());
    }
    Err(format!("{what}: the state has {kept:?} instead of {rebuilt:?}"))
}

impl State {
    /// Checks the indexes and counts of every part. Call it between two entries.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&self) -> Result<(), String> {
        (self.partitions.check())
            .and_then(|()| self.catalog.check(&self.partitions, &self.progress))
            .and_then(|()| self.progress.check(&self.partitions))
            .and_then(|()| self.removals.check(&self.partitions))
            .and_then(|()| self.batches.check(&self.partitions))
            .and_then(|()| self.check_timers())
            .and_then(|()| self.kv.check("keys"))
            .map_err(|fault| format!("an invariant of the state fails: {fault}"))
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{CursorSet, DeliveryEffect, Effect, RetryState};
    use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};

    use super::*;
    use crate::progress::CursorAt;
    use crate::{GroupNumber, QueueNumber, fixtures};

    const ID: PartitionId = PartitionId(1);

    /// A partition with one stuck cursor.
    fn sound() -> (State, QueueNumber, GroupNumber) {
        let state = RetryState { expired_leases: 100, ..RetryState::default() };
        let effects = vec![
            fixtures::queue(Uuid([2; 16]), Micros(1)),
            fixtures::partition(ID, Uuid([3; 16]), "q", "p", Micros(1)),
            Effect::CursorSet(CursorSet { consumed: 1, ..fixtures::cursor(ID, "g") }),
            Effect::Delivery(DeliveryEffect::CursorRetry { id: ID, group: "g".into(), state }),
        ];
        let mut state = State::new();
        state.apply(state.applied().next(), 1, &fixtures::first_entry(Micros(1), effects)).unwrap();
        assert_eq!(state.check(), Ok(()));
        let queue = state.queue(Tenant::DEFAULT, "q").unwrap();
        let (queue, group) = (queue.number, queue.group("g").unwrap().number);
        (state, queue, group)
    }

    #[test]
    fn a_part_that_misses_a_change_is_found() {
        type Fault = fn(&mut State, QueueNumber, GroupNumber);
        let faults: [(&str, Fault); 5] = [
            ("retained bytes", |it, queue, _| it.catalog.count_messages(queue, 0, 1)),
            ("cursors and spans", |it, queue, group| it.catalog.count_spans(queue, group, 1)),
            ("consuming cursors", |it, _, group| {
                it.partitions.remove_cursor(&mut it.changes, ID, group);
            }),
            ("stuck cursors", |it, _, group| {
                let row = it.partitions.get(ID).unwrap();
                it.progress.drop_cursor(&mut it.changes, CursorAt { id: ID, row, group });
            }),
            ("not a gap", |it, _, _| it.removals.cancel(&mut it.changes, ID, Offset(0), [].into())),
        ];
        for (expected, plant) in faults {
            let (mut state, queue, group) = sound();
            plant(&mut state, queue, group);
            let fault = state.check().unwrap_err();
            assert!(fault.contains(expected), "{expected}: {fault}");
        }
    }
}
