//! Recurring timers, one plan at a time.

use queen_broker::api::{LimitScope, QueueChange, TimerChange};
use queen_broker::cycle::{Command, TimerChanges};
use queen_model::{DeliveryLimits, Effect, Entry, OptionChanges, TimerSchedule};
use queen_record::ids::Micros;
use tokio::sync::oneshot::channel;

use crate::member::{Member, SECOND};
use crate::support::{T, timer};

fn every_minute(payload: &str) -> TimerChange {
    let mut change = timer("k", 0, payload);
    change.options.schedule = Some(TimerSchedule::new("* * * * *".to_owned(), "UTC".to_owned()));
    change
}

fn register(payload: &str) -> Command {
    Command::Timers(TimerChanges::new(T, vec![every_minute(payload)], None), channel().0)
}

fn appends(entry: &Entry) -> usize {
    entry.effects.iter().filter(|effect| matches!(effect, Effect::Append(_))).count()
}

#[test]
fn registrations_in_flight_neither_delay_nor_repeat_an_occurrence() {
    let mut member = Member::new();
    let entry = member.plan(2, register("1")).0.unwrap();
    member.apply(&entry, true);
    // None of these is applied when the next is planned.
    let plans = [(59, "2"), (60, "3"), (61, "4")];
    let entries =
        plans.map(|(seconds, payload)| member.plan(seconds, register(payload)).0.unwrap());
    assert_eq!(entries.each_ref().map(appends), [0, 1, 0]);
    for entry in &entries {
        member.apply(entry, true);
    }
    let timer = member.state.timer(T, "q", "k").unwrap();
    assert_eq!((timer.due, timer.payload), (Micros(120 * SECOND), &b"4"[..]));
}

#[test]
fn after_a_day_without_a_leader_a_timer_fires_once() {
    let mut member = Member::new();
    let entry = member.plan(2, register("1")).0.unwrap();
    member.apply(&entry, true);
    let entry = member.plan(86_430, Command::Progress).0.unwrap();
    assert_eq!(appends(&entry), 1);
    member.apply(&entry, true);
    assert!(member.plan(86_459, Command::Progress).0.is_none());
    let timer = member.state.timer(T, "q", "k").unwrap();
    assert!(timer.transaction_id.ends_with("@1970-01-02T00:01:00Z"), "{timer:?}");
}

#[test]
fn a_timer_that_waited_for_a_cap_still_fires_after_a_slow_commit() {
    let cap = |queue: &str, max| {
        let mut limits = DeliveryLimits::default();
        limits.total.max_backlog = Some(max);
        let scope = LimitScope::new(T, queue.into(), None);
        Command::SetLimits(scope, Some(Box::new(limits)), channel().0)
    };
    let create = |queue: &str| {
        let change = QueueChange::new(T, queue.into(), OptionChanges::default());
        Command::ConfigureQueue(change, channel().0)
    };
    let mut other = timer("other", 128 * SECOND, "1");
    other.op.queue = "full".to_owned();
    let other = Command::Timers(TimerChanges::new(T, vec![other], None), channel().0);
    let mut member = Member::new();
    let commands = [other, create("q"), create("full"), cap("q", 0), cap("full", 0), register("1")];
    for (seconds, command) in (2..).zip(commands) {
        let entry = member.plan(seconds, command).0.unwrap();
        member.apply(&entry, true);
    }
    let entry = member.plan(60, cap("q", 10)).0.unwrap();
    assert_eq!(appends(&entry), 0);
    member.apply(&entry, true);
    // It advances the timer to 120, and is applied after the other one has fallen due at 130.
    let slow = member.plan(61, Command::Progress).0.unwrap();
    assert_eq!(appends(&slow), 1);
    assert!(member.plan(131, Command::Progress).0.is_none());
    member.apply(&slow, true);
    assert_eq!(member.plan(132, Command::Progress).0.as_ref().map(appends), Some(1));
}
