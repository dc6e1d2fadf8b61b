//! Timers, also recurring ones. They are switched on only during a `Fire` step, in which the node
//! chooses the timers, and the model checks that they were due and that no other should have fired.

use queen_broker::api::TimerChange;
use queen_broker::cycle::{Command, FlagsCommand, TimerChanges};
use queen_model::{Flag, Quota, TimerSchedule};
use queen_ops::timer::{TimerAction, TimerOp, TimerResult};
use queen_record::headers::Headers;
use queen_record::ids::{Micros, Offset, PartitionId};

use super::cases::{Case, Way};
use super::check;
use super::model::{Message, PARTITIONS, Presence, SECOND};
use super::quotas::{APPEND_BYTES, Write};
use super::world::{QUEUE, STEP, TENTH, World};

/// By how much the node may overestimate the frame of a timer's message.
const SLACK_BYTES: u64 = 64;

#[derive(Clone, Debug)]
pub(super) struct Timer {
    pub(super) partition: usize,
    pub(super) due: i64,
    is_recurring: bool,
    /// When its key got a timer. An import does not keep that.
    pub(super) created: Option<i64>,
    message: Message,
    /// Its payload and its headers.
    content: (String, Headers),
}

impl Timer {
    /// The transactionId of its next message.
    pub(super) fn id(&self) -> String {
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
        let changes = TimerChanges::new(self.tenant, vec![change], None);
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
        let content = self.content(&message);
        let (payload, headers) = content.clone();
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
        let now = self.model.now;
        let created = self.timers.get(&key).map_or(Some(now), |old| old.created);
        let is_debounce = self.timers.get(&key).is_some_and(|old| !old.is_recurring);
        let latest =
            created.filter(|_| is_debounce && bits.is_multiple_of(2)).map(|it| it + SECOND);
        change.max_wait_us = latest.and(delay).map(|_| SECOND);
        let result = self.change_timer(change)?;
        let old = self.timers.get(&key);
        let due = match old {
            _ if delay.is_some() => (now + delay_us).min(latest.unwrap_or(i64::MAX)),
            Some(old) if old.is_recurring => old.due,
            _ => next_second(now),
        };
        check!(
            matches!(result, TimerResult::Set { is_new, due: found, .. } if is_new == old.is_none() && (due..due + STEP).contains(&found.0)),
            "timer {key} ended as {result:?}, expected it at {due} after {old:?}"
        );
        self.timers.insert(
            key,
            Timer { partition, due, is_recurring: delay.is_none(), created, message, content },
        );
        Ok(())
    }

    pub(super) fn cancel_timer(&mut self, key: usize) -> Result<(), String> {
        let of_job = |id| TimerChange::cancel_job(QUEUE.into(), key.to_string(), id);
        let result = self.change_timer(of_job("replaced".into()))?;
        check!(result == TimerResult::Absent, "another job's cancel of {key} ended as {result:?}");

        let old = self.timers.remove(&key);
        let op = TimerOp { queue: QUEUE.into(), key: key.to_string(), action: TimerAction::Cancel };
        let one_time = old.as_ref().filter(|timer| !timer.is_recurring);
        let result = self.change_timer(one_time.map_or(op.into(), |timer| of_job(timer.id())))?;
        let expected = old
            .map_or(TimerResult::Absent, |it| TimerResult::Cancelled { transaction_id: it.id() });
        check!(result == expected, "cancelling timer {key} ended as {result:?}");
        Ok(())
    }

    pub(super) fn run_timer(&mut self, key: usize) -> Result<(), String> {
        if self.timers.get(&key).is_some_and(|timer| timer.is_recurring) {
            return Ok(());
        }
        let action = TimerAction::Run { transaction_id: None };
        let op = TimerOp { queue: QUEUE.into(), key: key.to_string(), action };
        let (result, now) = (self.change_timer(op.into())?, self.model.now);
        let expected = self.timers.get_mut(&key).map_or(TimerResult::Absent, |timer| {
            timer.due = timer.due.min(now);
            TimerResult::Due { transaction_id: timer.id() }
        });
        check!(result == expected, "running timer {key} ended as {result:?}");
        Ok(())
    }

    /// With `commit_tenths`, the node plans for so long before its entries are committed.
    pub(super) fn fire(&mut self, commit_tenths: u64) -> Result<(), String> {
        let is_slow = commit_tenths > 0 && self.has_spare_tick();
        if is_slow {
            self.for_each_tenant(|world| world.abandon(|_| true))?;
            self.node.hold_commits(true);
        }
        let mut all_rooms = Vec::new();
        self.for_each_tenant(|world| {
            all_rooms.push(std::array::from_fn(|partition| world.model.room(partition)));
            Ok(())
        })?;
        self.switch_timers(true);
        self.node.settle()?;
        if is_slow {
            self.pass_time(commit_tenths)?;
            self.node.hold_commits(false);
            self.node.settle()?;
        }
        self.switch_timers(false);
        self.node.settle()?;
        self.for_each_tenant(|world| world.check_fired(all_rooms.remove(0), is_slow))
    }

    /// `rooms` is what the caps allowed in each partition before the timers were switched on.
    fn check_fired(&mut self, rooms: [u64; PARTITIONS.len()], is_slow: bool) -> Result<(), String> {
        let mut has_fired = [false; PARTITIONS.len()];
        for partition in 0..PARTITIONS.len() {
            while self.note_fired(partition, has_fired[partition])? {
                check!(rooms[partition] > 0 || is_slow, "a timer fired into the full {partition}");
                has_fired[partition] = true;
            }
        }
        // The bound of the quota is checked after the step.
        let is_limited = self.account.quota != Quota::default();
        self.cases
            .note_if(is_limited && has_fired.contains(&true), Case::AdmittedByQuota(Way::Timer));
        if is_slow {
            return Ok(());
        }
        // A partition gets one append in a millisecond.
        for partition in (0..PARTITIONS.len()).filter(|it| !has_fired[*it]) {
            let is_due =
                |timer: &&Timer| timer.partition == partition && timer.due < self.model.now;
            let due: Vec<_> = self.timers.values().filter(is_due).collect();
            if due.is_empty() || self.model.room(partition) == 0 {
                continue;
            }
            // The others wait behind a timer that does not fit.
            let write =
                due.iter().map(|timer| self.write_of_timer(timer)).find(Write::may_be_refused);
            let Some(write) = write else { return Err(format!("{due:?} are due and have room")) };
            self.check_refused(&write)?;
        }
        Ok(())
    }

    fn write_of_timer(&self, timer: &Timer) -> Write {
        let message = Message { id: timer.id(), ..timer.message.clone() };
        let contents = std::slice::from_ref(&timer.content);
        let parts = self.prepare_contents(timer.partition, &[message], contents).parts;
        let mut write = self.write_of(Way::Timer, &parts);
        write.slack = SLACK_BYTES;
        write
    }

    /// Adds the partition's next message to the model, if the node has one. Returns whether it has.
    fn note_fired(&mut self, partition: usize, has_fired: bool) -> Result<bool, String> {
        let offset = Offset(self.model.partitions[partition].messages.len() as u64);
        let has_it =
            |id: &PartitionId| offset < self.node.state().partition(*id).unwrap().next_offset();
        let Some(id) = self.id_of(partition).filter(has_it) else { return Ok(false) };
        let found = self.timers.iter().find_map(|(key, timer)| {
            let time = self.node.time_of((id, offset), &timer.id())?.0;
            Some((*key, timer.clone(), time - time % STEP))
        });
        let Some((key, timer, created)) = found else {
            return Err(format!("{offset} of partition {partition} is the message of no timer"));
        };
        check!(
            timer.partition == partition && timer.due <= created,
            "{timer:?} fired at {created}"
        );
        let last = self.model.partitions[partition].messages.last();
        let shares_append = has_fired && last.is_some_and(|it| it.created == created);
        let bytes = self.write_of_timer(&timer).bytes - APPEND_BYTES * u64::from(shares_append);
        let message = Message { id: timer.id(), created, ..timer.message.clone() };
        self.model.append_all(partition, vec![message], bytes);
        self.timers.remove(&key);
        if timer.is_recurring {
            self.timers.insert(key, Timer { due: next_second(created), ..timer });
        }
        Ok(true)
    }
}
