//! Timers, also recurring ones. They are switched on only during a `Fire` step, in which the node
//! chooses the timers, and the model checks that they were due and that no other should have fired.

use queen_broker::api::TimerChange;
use queen_broker::cycle::{Command, FlagsCommand, TimerChanges};
use queen_model::{Flag, TimerSchedule};
use queen_planner::timer::{TimerAction, TimerOp, TimerResult};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::check;
use super::model::{Message, PARTITIONS, Presence, SECOND};
use super::world::{QUEUE, STEP, T, TENTH, World};

#[derive(Clone, Debug)]
pub(super) struct Timer {
    partition: usize,
    due: i64,
    is_recurring: bool,
    message: Message,
}

impl Timer {
    /// The transactionId of its next message.
    fn id(&self) -> String {
        if self.is_recurring {
            queen_time::occurrence_id(&self.message.id, Micros(self.due))
        } else {
            self.message.id.clone()
        }
    }
}

fn next_second(time: i64) -> i64 {
    (time / SECOND + 1) * SECOND
}

impl World {
    pub(super) fn switch_timers(&mut self, is_on: bool) {
        let (set, reply) = (vec![(Flag::TimersFire, is_on)], tokio::sync::oneshot::channel().0);
        self.node.send(Command::Flags(FlagsCommand { set, reply }));
    }

    fn change_timer(&mut self, change: TimerChange) -> Result<TimerResult, String> {
        let changes = TimerChanges::new(T, vec![change], None);
        Ok(self.node.ask(|reply| Command::Timers(changes, reply))?.remove(0))
    }

    pub(super) fn set_timer(
        &mut self,
        (key, partition): (usize, usize),
        delay: Option<u64>,
        bits: u64,
    ) -> Result<(), String> {
        let mut message = self.new_messages(partition, (1, bits), Presence::Stored).remove(0);
        message.id = format!("t{}", self.counter);
        let (payload, headers) = self.content(&message);
        let delay_us = delay.unwrap_or(0).cast_signed() * TENTH;
        let action = TimerAction::Set {
            delay_us,
            partition: PARTITIONS[partition].into(),
            payload: payload.into(),
            encrypted: false,
            is_raw: false,
            transaction_id: message.id.clone(),
            producer_sub: None,
        };
        let mut change =
            TimerChange::from(TimerOp { queue: QUEUE.into(), key: key.to_string(), action });
        change.options.headers = headers;
        change.options.schedule =
            delay.is_none().then(|| TimerSchedule::new("* * * * * *".into(), "UTC".into()));
        let result = self.change_timer(change)?;
        let (old, now) = (self.timers.get(&key), self.model.now);
        let due = match old {
            _ if delay.is_some() => now + delay_us,
            Some(old) if old.is_recurring => old.due,
            _ => next_second(now),
        };
        check!(
            matches!(result, TimerResult::Set { is_new, due: found, .. } if is_new == old.is_none() && (due..due + STEP).contains(&found.0)),
            "timer {key} ended as {result:?}, expected it at {due} after {old:?}"
        );
        self.timers.insert(key, Timer { partition, due, is_recurring: delay.is_none(), message });
        Ok(())
    }

    pub(super) fn cancel_timer(&mut self, key: usize) -> Result<(), String> {
        let op = TimerOp { queue: QUEUE.into(), key: key.to_string(), action: TimerAction::Cancel };
        let (result, old) = (self.change_timer(op.into())?, self.timers.remove(&key));
        let expected = old
            .map_or(TimerResult::Absent, |it| TimerResult::Cancelled { transaction_id: it.id() });
        check!(result == expected, "cancelling timer {key} ended as {result:?}");
        Ok(())
    }

    /// With `commit_tenths`, the node plans for so long before its entries are committed.
    pub(super) fn fire(&mut self, commit_tenths: u64) -> Result<(), String> {
        let is_slow = commit_tenths > 0 && self.has_spare_tick();
        if is_slow {
            self.abandon(|_| true)?;
            self.node.hold_commits(true);
        }
        let rooms: Vec<_> = (0..PARTITIONS.len()).map(|it| self.model.room(it)).collect();
        self.switch_timers(true);
        self.node.settle()?;
        if is_slow {
            self.pass_time(commit_tenths)?;
            self.node.hold_commits(false);
            self.node.settle()?;
        }
        self.switch_timers(false);
        self.node.settle()?;
        let mut has_fired = [false; PARTITIONS.len()];
        for partition in 0..PARTITIONS.len() {
            while self.note_fired(partition)? {
                check!(rooms[partition] > 0 || is_slow, "a timer fired into the full {partition}");
                has_fired[partition] = true;
            }
        }
        if is_slow {
            return Ok(());
        }
        // A partition gets one append in a millisecond.
        for timer in self.timers.values().filter(|it| it.due < self.model.now) {
            let may_wait = has_fired[timer.partition] || self.model.room(timer.partition) == 0;
            check!(may_wait, "{timer:?} is due and has room");
        }
        Ok(())
    }

    /// Adds the partition's next message to the model, if the node has one. Returns whether it has.
    fn note_fired(&mut self, partition: usize) -> Result<bool, String> {
        let offset = Offset(self.model.partitions[partition].messages.len() as u64);
        let has_it =
            |id: &PartitionId| offset < self.node.state().partition(*id).unwrap().next_offset();
        let Some(id) = self.id_of(partition).filter(has_it) else { return Ok(false) };
        let found = self.timers.iter_mut().find_map(|(key, timer)| {
            let time = self.node.time_of((id, offset), &timer.id())?.0;
            Some((*key, timer, time - time % STEP))
        });
        let Some((key, timer, created)) = found else {
            return Err(format!("{offset} of partition {partition} is the message of no timer"));
        };
        check!(
            timer.partition == partition && timer.due <= created,
            "{timer:?} fired at {created}"
        );
        self.model.append(partition, Message { id: timer.id(), created, ..timer.message.clone() });
        timer.due = next_second(created);
        if !timer.is_recurring {
            self.timers.remove(&key);
        }
        Ok(true)
    }
}
