//! A service that registers one recurring timer again and again, alone or in a transaction. At times its queue is capped.
//!
//! - S1: on every node, each message is the first occurrence after the push of the one before, and the timer waits for the next.
//! - S2: no occurrence is pushed before its time.
//! - S3: an occurrence that a response promised is pushed, or is still the next.
//! - S4: after the faults end, the timer fires.
//! - S5: a leader that commits other entries does not pass over a due timer that has room, also
//!   while the timers of a full queue wait.

use std::collections::BTreeSet;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{
    LimitScope, Pushes, TimerAction, TimerChange, TimerResult, Transaction, TransactionAnswer,
};
use queen_model::{DeliveryLimits, TimerSchedule};
use queen_qlog::ReadLimit;
use queen_record::ids::{Micros, Offset, Tenant};
use tokio::time::{Instant, sleep};

use super::calls::new_request;
use super::control::DRAIN_WITHIN;
use super::{CALL_MAX, Client};
use crate::calls;
use crate::cluster::node::{FULL_ROUNDS, LiveNode};
use crate::oracle::messages_of;

pub(crate) const QUEUE: &str = "recurring";
/// A queue that never has room, with timers that fall due one after the other.
const FULL: &str = "recurring, full";
const REMINDERS: i64 = 100;
const REMINDERS_APART_US: i64 = 25_000;
const CRON: &str = "* * * * * *";
const PERIOD_US: i64 = 1_000_000;
/// The approximate commit latency.
const NEAR_US: u64 = 30_000;
/// The entries that a leader may apply after a timer is due, before it has pushed that.
const LATE_ENTRIES_MAX: u64 = 100;

/// The time at the end of a transactionId.
fn occurrence(transaction_id: &str) -> Option<Micros> {
    queen_time::parse(transaction_id.rsplit_once('@')?.1)
}

fn reminders() -> Vec<TimerChange> {
    let reminder = |number: i64| {
        let key = number.to_string();
        calls::timer(&key, number * REMINDERS_APART_US, calls::message(FULL, "lane", &key, b"1"))
    };
    (1..=REMINDERS).map(reminder).collect()
}

impl Client {
    /// Works until the run has ended and the timer is cancelled.
    pub(crate) async fn keep_schedule(mut self) {
        // Clients of an earlier phase of the run have used the same queue.
        let key = format!("job {}", self.rng.draw());
        let mut promised = BTreeSet::new();
        let has_neighbour = self.rng.below(2) == 0;
        while !self.world.is_over() {
            sleep(Duration::from_millis(20 + self.rng.below(900))).await;
            if self.world.leader().is_none() {
                continue;
            }
            promised.extend(self.register(&key).await);
            if self.rng.below(if has_neighbour { 2 } else { 8 }) == 0 {
                self.cap_for_a_while(&key, has_neighbour).await;
            }
            if let Some(node) = self.world.any() {
                self.check_occurrences(&node, &key);
            }
        }
        let (ended, mut first_count) = (Instant::now(), None);
        while ended.elapsed() < DRAIN_WITHIN + self.world.clocks_apart() {
            let leader = self.world.leader().filter(|leader| leader.plans());
            let found = leader.and_then(|leader| self.check_occurrences(&leader, &key));
            if let Some(found) = found {
                let has_fired = found.len() > *first_count.get_or_insert(found.len());
                if found.is_empty() || has_fired {
                    self.require(promised.is_subset(&found), "S3 an occurrence is lost", &key);
                    return self.cancel_schedule(&key).await;
                }
            }
            sleep(Duration::from_millis(300)).await;
        }
        self.require(false, "S4 the timer never fires", &key);
    }

    /// Makes an occurrence wait for room.
    async fn cap_for_a_while(&mut self, key: &str, has_neighbour: bool) {
        if has_neighbour && self.set_cap(FULL, true).await {
            self.change_timers(reminders()).await;
        }
        if self.set_cap(QUEUE, true).await {
            sleep(Duration::from_secs(1)).await;
            sleep(self.draw_wait()).await;
            self.judge().count("timers that waited for a cap");
        }
        let began = Instant::now();
        while !self.set_cap(QUEUE, false).await {
            if began.elapsed() > DRAIN_WITHIN {
                return;
            }
        }
        for _ in 0..2 {
            self.await_occurrence(key).await;
        }
    }

    /// A wait of up to one period. Most end shortly before an occurrence, which then falls due while
    /// the next entries are in flight.
    fn draw_wait(&mut self) -> Duration {
        let now = self.world.leader().and_then(|leader| self.world.wall_us(leader.node));
        let left = (PERIOD_US - now.unwrap_or_default().rem_euclid(PERIOD_US)).unsigned_abs();
        let early = if self.rng.below(4) == 0 { left } else { left.min(NEAR_US) };
        Duration::from_micros(left - self.rng.below(early))
    }

    /// Checks S5 until the timer has moved on, or the leader has changed.
    async fn await_occurrence(&self, key: &str) {
        let Some(leader) = self.world.leader() else { return };
        let due = || leader.state.read().timer(Tenant::DEFAULT, QUEUE, key).map(|timer| timer.due);
        let situation = || (due(), leader.tenure(), self.judge().counted(FULL_ROUNDS));
        let (first, mut due_at) = (situation(), None);
        let is_leading = || leader.is_well() && leader.plans();
        while !self.world.is_over() && is_leading() && situation() == first {
            let Some(due) = first.0 else { return };
            let applied = leader.applied().0;
            if leader.state.read().last_time() > due
                && applied > *due_at.get_or_insert(applied) + LATE_ENTRIES_MAX
            {
                return self.require(false, "S5 a due timer is passed over", key);
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn set_cap(&self, queue: &str, is_full: bool) -> bool {
        let scope = LimitScope::new(Tenant::DEFAULT, queue.to_owned(), None);
        let mut limits = DeliveryLimits::default();
        limits.total.max_backlog = Some(0);
        let limits = is_full.then_some(limits);
        self.call("a cap", |api| async move { api.set_limits(scope, limits, CALL_MAX).await })
            .await
            .is_some()
    }

    /// The next occurrence, if there is a response.
    async fn register(&mut self, key: &str) -> Option<Micros> {
        self.made += 1;
        // As clients do, it sends another transactionId each time.
        let id = format!("start {}", self.made);
        let mut change = calls::timer(key, 0, calls::message(QUEUE, key, &id, b"1"));
        change.options.schedule = Some(TimerSchedule::new(CRON.to_owned(), "UTC".to_owned()));
        let results = if self.rng.below(2) == 0 {
            self.change_timers(vec![change]).await?
        } else {
            let node = self.leader().await?;
            let mut request =
                Transaction::new(Tenant::DEFAULT, Pushes::Items(&[]), new_request(&node));
            request.timers.push(change);
            match self.wait(&node, "a transaction", node.api.transaction(request, CALL_MAX)).await?
            {
                TransactionAnswer::Committed { timers, .. } => timers,
                _ => Vec::new(),
            }
        };
        let [TimerResult::Set { due, .. }] = *results else {
            self.require(false, "S3 the timer is not set", key);
            return None;
        };
        Some(due)
    }

    pub(super) async fn change_timers(
        &self,
        changes: Vec<TimerChange>,
    ) -> Option<Vec<TimerResult>> {
        let node = self.leader().await?;
        let changed =
            node.api.change_timers(Tenant::DEFAULT, changes, new_request(&node), CALL_MAX);
        self.wait(&node, "a timer", changed).await
    }

    async fn cancel_schedule(&self, key: &str) {
        let mut changes = reminders();
        changes.push(calls::timer(key, 0, calls::message(QUEUE, key, key, b"1")));
        for change in &mut changes {
            change.op.action = TimerAction::Cancel;
        }
        let began = Instant::now();
        while self.change_timers(changes.clone()).await.is_none() && began.elapsed() < DRAIN_WITHIN
        {
        }
    }

    /// Checks S1 and S2, and returns the pushed occurrences with the next one. `None` if the node's disk cannot be read.
    fn check_occurrences(&self, node: &LiveNode, key: &str) -> Option<BTreeSet<Micros>> {
        // A schedule follows the clocks, which a step back leaves behind the stored time.
        let behind_us = i64::try_from(self.world.clocks_apart().as_micros()).ok()?;
        let after = |us: i64| Micros((us / PERIOD_US + 1) * PERIOD_US);
        let state = node.state.read();
        let (mut found, mut expected, mut is_late) = (BTreeSet::new(), None, false);
        let mut check = |due: Option<Micros>, expected: Option<(Micros, Micros)>| {
            let is_expected = |due| expected.is_none_or(|(from, to)| (from..=to).contains(&due));
            let is_next = due.is_some_and(|due| found.insert(due) && is_expected(due));
            self.require(is_next, "S1 an occurrence is skipped or repeated", key);
        };
        let queue = state.queue(Tenant::DEFAULT, QUEUE);
        let partitions =
            queue.iter().flat_map(|queue| queue.partitions().map(|id| (queue.route, id)));
        for (route, id) in partitions {
            let Some(row) = state.partition(id).filter(|row| state.partition_name(row) == key)
            else {
                continue;
            };
            let all = ReadLimit { messages: u32::MAX, bytes: u64::MAX };
            let records = node.qlog.read(node.qlog.log_of(route, Some(id)), id, Offset(0), all);
            for record in records.ok()?.iter().filter(|record| record.base < row.next_offset()) {
                for (_, message) in messages_of(std::slice::from_ref(record)).ok()? {
                    let due = occurrence(&message.transaction_id);
                    check(due, expected);
                    self.require(due <= Some(record.created), "S2 an occurrence is early", key);
                    let next = after(record.created.0);
                    is_late |= due.is_some_and(|due| next > after(due.0));
                    let clock_us = (record.created.0 - behind_us).max(due.unwrap_or_default().0);
                    expected = Some((after(clock_us), next));
                }
            }
        }
        let timer = state.timer(Tenant::DEFAULT, QUEUE, key);
        if timer.is_some() || expected.is_some() {
            check(timer.and_then(|timer| occurrence(timer.transaction_id)), expected);
        }
        if is_late {
            self.judge().count("missed occurrences fired once");
        }
        Some(found)
    }
}
