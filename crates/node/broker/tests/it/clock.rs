//! Clock steps while the node runs, and while it is down.

mod doubted;

use queen_broker::api::prelude::*;
use queen_broker::api::{Expiry, KvAction, KvOp, KvOutcome, KvResult, PopRequest};
use queen_io::Clock;
use queen_model::{LOCK_NAMESPACE, TimerSchedule};
use queen_record::ids::Uuid;

use crate::support::{DEADLINE, REQUEST, Rig, T, ids, pop, timer};

const HOUR_US: i64 = 3_600_000_000;

const YEAR_US: i64 = 365 * 24 * HOUR_US;

/// Steps the clock, and waits until the node adopts the step with its next second.
async fn step_and_wait(rig: &Rig, step_us: i64) {
    rig.clock.step_wall_us(step_us);
    rig.settle().await;
    rig.advance_seconds(599);
}

fn set_back(rig: &mut Rig) {
    rig.stop();
    rig.clock.set_us(rig.clock.wall_us() - HOUR_US);
    rig.restart();
}

#[tokio::test]
async fn ids_ascend_over_starts_and_jumps_of_the_clock() {
    let mut rig = Rig::new();
    for round in 0..4 {
        rig.push("q", "p", &[&format!("{round}a"), &format!("{round}b")]).await;
        match round {
            0 | 1 => set_back(&mut rig),
            2 => rig.clock.advance_us(5 * HOUR_US),
            _ => rig.restart(),
        }
    }
    rig.push("q", "p", &["last"]).await;
    let taken = rig.pop("q", "g", 99).await;
    let messages = &taken.claims[0].messages;
    let all: Vec<(Uuid, _)> =
        messages.iter().map(|message| (message.id, message.created)).collect();
    assert_eq!(all.len(), 9);
    for pair in all.windows(2) {
        assert!(pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1, "{pair:?}");
    }
}

#[tokio::test]
async fn leases_end_although_the_clock_is_behind() {
    let mut rig = Rig::new();
    rig.push("q", "p", &["1"]).await;
    set_back(&mut rig);
    let request = || PopRequest { lease_seconds: Some(10), ..pop("q", "g", 1) };
    assert_eq!(rig.consume(request()).await.claims.len(), 1);
    rig.clock.advance_us(9_000_000);
    assert_eq!(rig.consume(request()).await.claims.len(), 0);
    rig.clock.advance_us(4_000_000);
    assert_eq!(rig.consume(request()).await.claims.len(), 1);
}

/// Whether a pop for a lease of 60 s gets the message.
async fn is_delivered(rig: &Rig) -> bool {
    let request = PopRequest { lease_seconds: Some(60), ..pop("q", "g", 1) };
    !rig.consume(request).await.claims.is_empty()
}

/// Writes a key if it has version `expect`, and returns its new version.
async fn put(rig: &Rig, namespace: &str, ttl_s: i64, expect: u64) -> Option<u64> {
    let (key, expires) = ("k".to_owned(), Expiry::After(ttl_s));
    let action = KvAction::Put { key, value: "1".into(), expires, expect: Some(expect) };
    let op = KvOp { namespace: namespace.to_owned(), action, is_required: false };
    let outcome = rig.api().kv(T, vec![op], REQUEST, DEADLINE).await.unwrap();
    let KvOutcome::Done(results) = outcome else { panic!("{outcome:?}") };
    match results[0] {
        KvResult::Judged { done: Ok(()), version, .. } => Some(version),
        _ => None,
    }
}

#[tokio::test]
async fn stored_times_follow_a_corrected_clock() {
    let mut rig = Rig::new();
    step_and_wait(&rig, 2 * HOUR_US).await;
    rig.advance_seconds(1);
    rig.push("q", "p", &["1"]).await;
    let version = put(&rig, "plain", 3600, 0).await.unwrap();
    rig.restart();
    let created = rig.pop("q", "g", 1).await.claims[0].messages[0].created;
    assert!((created.0 - rig.clock.wall_us()).abs() < 10_000, "{created}");
    assert!(put(&rig, "plain", 3600, version).await.is_some());
}

#[tokio::test]
async fn a_lease_keeps_its_real_duration_across_a_step_and_a_restart() {
    for step_us in [2 * HOUR_US, -2 * HOUR_US] {
        let mut rig = Rig::new();
        rig.push("q", "p", &["1"]).await;
        step_and_wait(&rig, step_us.max(0)).await;
        assert!(is_delivered(&rig).await);
        rig.advance_seconds(1);
        rig.clock.step_wall_us(step_us.min(0));
        assert!(!is_delivered(&rig).await);
        rig.restart();
        for second in 2..60 {
            rig.advance_seconds(1);
            assert!(!is_delivered(&rig).await, "after {second} s");
        }
        rig.advance_seconds(3);
        assert!(is_delivered(&rig).await, "step of {step_us}");
    }
}

#[tokio::test]
async fn a_lock_keeps_its_token_and_its_duration_across_a_step() {
    let mut rig = Rig::new();
    step_and_wait(&rig, 2 * HOUR_US).await;
    let token = put(&rig, LOCK_NAMESPACE, 60, 0).await.unwrap();
    rig.advance_seconds(1);
    assert_eq!(put(&rig, LOCK_NAMESPACE, 60, 0).await, None);
    rig.restart();
    rig.advance_seconds(58);
    assert!(put(&rig, LOCK_NAMESPACE, 60, token).await.is_some());
    rig.clock.step_wall_us(HOUR_US);
    rig.advance_seconds(61);
    assert!(put(&rig, LOCK_NAMESPACE, 60, 0).await.is_some());
}

#[tokio::test]
async fn a_step_does_not_end_a_parked_pop() {
    let rig = Rig::new();
    let api = rig.api();
    step_and_wait(&rig, 2 * HOUR_US).await;
    let step_and_push = async {
        rig.push("other", "p", &["1"]).await;
        rig.advance_seconds(1);
        rig.push("other", "p", &["2"]).await;
        rig.push("q", "p", &["3"]).await;
    };
    let parked = api.pop(PopRequest { wait: true, ..pop("q", "g", 1) });
    let (answer, ()) = tokio::join!(biased; parked, step_and_push);
    assert_eq!(answer.unwrap().claims.len(), 1);
}

#[tokio::test]
async fn a_step_that_is_corrected_within_ten_minutes_leaves_no_trace() {
    let rig = Rig::new();
    put(&rig, "plain", 3600, 0).await.unwrap();
    rig.push("q", "p", &["1"]).await;
    step_and_wait(&rig, YEAR_US).await;
    assert_eq!(put(&rig, "plain", 3600, 0).await, None);
    rig.clock.step_wall_us(-YEAR_US);
    rig.advance_seconds(2);
    rig.push("q", "p", &["1", "2"]).await;
    let taken = rig.pop("q", "g", 9).await;
    assert_eq!(ids(&taken), ["1", "2"]);
    assert!((taken.claims[0].messages[1].created.0 - rig.clock.wall_us()).abs() < 10_000);
}

/// The rig's clock starts at 08:00 on 2027-01-15.
async fn set_daily_at_nine(rig: &Rig) {
    let mut change = timer("k", 0, "1");
    change.options.schedule = Some(TimerSchedule::new("0 9 * * *".to_owned(), "UTC".to_owned()));
    rig.api().change_timers(T, vec![change], REQUEST, DEADLINE).await.unwrap();
}

/// All occurrences so far, as a new group reads them.
async fn occurrences(rig: &Rig) -> Vec<String> {
    rig.settle().await;
    ids(&rig.pop("q", &format!("g{}", rig.clock.monotonic_us()), 99).await)
}

/// Checks that one occurrence is pushed within a second of this wait, which ends a second late.
async fn assert_fires_in(rig: &Rig, seconds: i64, date: &str) {
    rig.advance_seconds(1);
    let mut expected = occurrences(rig).await;
    rig.advance_seconds(seconds - 2);
    assert_eq!(occurrences(rig).await, expected);
    rig.advance_seconds(2);
    expected.push(format!("k@{date}T09:00:00Z"));
    assert_eq!(occurrences(rig).await, expected);
}

/// Starts the node with a wrong clock, and corrects it.
async fn carry_stored_time_ahead(rig: &mut Rig, by_us: i64) {
    rig.stop();
    rig.clock.step_wall_us(by_us);
    rig.restart();
    rig.push("other", "p", &["1"]).await;
    rig.clock.step_wall_us(-by_us);
    rig.settle().await;
}

#[tokio::test]
async fn cron_follows_the_system_clock_while_stored_time_is_ahead() {
    // The downtime uses up the smaller lead.
    for ahead_us in [YEAR_US + 5 * HOUR_US, 5 * HOUR_US] {
        let mut rig = Rig::new();
        carry_stored_time_ahead(&mut rig, ahead_us).await;
        set_daily_at_nine(&rig).await;
        assert_fires_in(&rig, 3600, "2027-01-15").await;
        set_daily_at_nine(&rig).await;
        rig.stop();
        rig.advance_seconds(10 * 3600);
        rig.restart();
        assert_fires_in(&rig, 14 * 3600 - 1, "2027-01-16").await;
    }
}

#[tokio::test]
async fn a_step_back_repeats_no_occurrence() {
    let rig = Rig::new();
    // These are due sooner, so the walk takes several plans to reach the daily timer.
    let mut others: Vec<_> = (0..300).map(|n| timer(&n.to_string(), 2 * HOUR_US, "1")).collect();
    for other in &mut others {
        "other".clone_into(&mut other.op.queue);
    }
    rig.api().change_timers(T, others, REQUEST, DEADLINE).await.unwrap();
    set_daily_at_nine(&rig).await;
    assert_fires_in(&rig, 3600, "2027-01-15").await;
    rig.clock.step_wall_us(-12 * HOUR_US);
    set_daily_at_nine(&rig).await;
    assert_fires_in(&rig, 36 * 3600 - 1, "2027-01-16").await;
}

#[tokio::test]
async fn a_timer_that_was_carried_a_year_ahead_keeps_its_hour() {
    let mut rig = Rig::new();
    set_daily_at_nine(&rig).await;
    carry_stored_time_ahead(&mut rig, YEAR_US + 5 * HOUR_US).await;
    assert_fires_in(&rig, 3600, "2028-01-16").await;
    assert_fires_in(&rig, 24 * 3600 - 1, "2028-01-17").await;
}
