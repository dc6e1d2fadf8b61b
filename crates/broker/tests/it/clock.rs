//! Clock steps while the node runs, and while it is down.

use queen_broker::api::{Api, Expiry, KvAction, KvOp, KvOutcome, KvResult, PopRequest};
use queen_io::Clock;
use queen_model::LOCK_NAMESPACE;
use queen_record::ids::Uuid;

use crate::support::{DEADLINE, REQUEST, Rig, T, pop};

const HOUR_US: i64 = 3_600_000_000;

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
    rig.clock.step_wall_us(2 * HOUR_US);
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
        assert!(is_delivered(&rig).await);
        rig.clock.step_wall_us(step_us);
        assert!(!is_delivered(&rig).await);
        rig.restart();
        for second in 1..60 {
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
    let token = put(&rig, LOCK_NAMESPACE, 60, 0).await.unwrap();
    rig.clock.step_wall_us(2 * HOUR_US);
    assert_eq!(put(&rig, LOCK_NAMESPACE, 60, 0).await, None);
    rig.restart();
    rig.advance_seconds(59);
    assert!(put(&rig, LOCK_NAMESPACE, 60, token).await.is_some());
    rig.clock.step_wall_us(HOUR_US);
    rig.advance_seconds(61);
    assert!(put(&rig, LOCK_NAMESPACE, 60, 0).await.is_some());
}

#[tokio::test]
async fn a_step_does_not_end_a_parked_pop() {
    let rig = Rig::new();
    let api = rig.api();
    let step_and_push = async {
        rig.push("other", "p", &["1"]).await;
        rig.clock.step_wall_us(2 * HOUR_US);
        rig.push("other", "p", &["2"]).await;
        rig.push("q", "p", &["3"]).await;
    };
    let parked = api.consume(PopRequest { wait: true, ..pop("q", "g", 1) }.into());
    let (answer, ()) = tokio::join!(biased; parked, step_and_push);
    assert_eq!(answer.unwrap().claims.len(), 1);
}
