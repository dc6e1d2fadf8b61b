//! Messages of timers among others.

use queen_broker::api::prelude::*;
use queen_broker::api::{PopRequest, QUEUE_MODE};
use queen_broker::cipher::EncryptionKey;
use queen_model::OptionChanges;
use queen_record::ids::Uuid;

use crate::support::{DEADLINE, REQUEST, Rig, T, pop, text, timer};

/// Everything in the queue: transactionId, millisecond and id of each message, in the order of delivery.
async fn all(rig: &Rig, count: usize) -> Vec<(String, i64, Uuid)> {
    let mut found = Vec::new();
    while found.len() < count {
        rig.clock.advance_us(1000);
        let request = PopRequest { commit_on_delivery: true, ..pop("q", QUEUE_MODE, 100) };
        let answer = rig.consume(request).await;
        let now = rig.clock_now();
        for message in answer.claims.iter().flat_map(|claim| &claim.messages) {
            // Leases end by the clock that these times carry ahead.
            assert!(message.created.0 < now.0 + 1000, "{message:?} at {now:?}");
            let id = text(&message.transaction_id);
            found.push((id, message.created.0.div_euclid(1000), message.id));
        }
    }
    found
}

#[tokio::test]
async fn who_sorts_by_millisecond_and_id_has_the_order_of_the_partition() {
    let rig = Rig::new();
    // Due in another order than they were set in; some, and very many at once.
    for (name, count) in [("some", 40), ("many", 400)] {
        let timers =
            (0..count).map(|n| timer(&format!("{name}{n}"), (count - n) * 10 + 500_000, "1"));
        rig.api().change_timers(T, timers.collect(), REQUEST, DEADLINE).await.unwrap();
        rig.push("q", "p", &[&format!("{name} before")]).await;
        rig.advance_seconds(1);
        while rig.api().timer_count(T, "q".into(), name.into()).await.unwrap() > 0 {
            rig.clock.advance_us(1000);
        }
        rig.push("q", "p", &[&format!("{name} after")]).await;
    }
    let found = all(&rig, 444).await;
    let mut sorted = found.clone();
    sorted.sort_by_key(|(_, millis, id)| (*millis, id.to_string()));
    assert_eq!(found, sorted);
    let some = found.iter().filter_map(|(id, ..)| id.strip_prefix("some")?.parse::<u32>().ok());
    assert!(some.eq((0..40).rev()), "they come as they are due");
}

#[tokio::test]
async fn timers_of_one_partition_do_not_fall_behind_whatever_their_order() {
    let rig = Rig::new();
    let count = 2000;
    // Scattered: hardly three in a row are due in the order in which they were set.
    let timers = (0..count).map(|n| timer(&format!("t{n}"), n * 7919 % 1000 * 100, "1"));
    rig.api().change_timers(T, timers.collect(), REQUEST, DEADLINE).await.unwrap();
    rig.advance_seconds(1);
    while rig.api().timer_count(T, "q".into(), "t".into()).await.unwrap() > 0 {
        rig.clock.advance_us(1000);
    }
    let mut appends: Vec<i64> =
        all(&rig, 2000).await.iter().map(|(_, millis, _)| *millis).collect();
    appends.dedup();
    assert!(appends.len() <= 10, "{} entries for {count} timers", appends.len());
}

#[tokio::test]
async fn timers_set_for_one_instant_come_as_they_were_set() {
    let rig = Rig::new();
    let timers = (0..30).map(|n| timer(&format!("t{n}"), 500_000, "1"));
    rig.api().change_timers(T, timers.collect(), REQUEST, DEADLINE).await.unwrap();
    rig.advance_seconds(1);
    let found = all(&rig, 30).await;
    assert!(found.iter().map(|(id, ..)| &**id).eq((0..30).map(|n| format!("t{n}"))), "{found:?}");
    assert!(found.iter().all(|(_, millis, _)| *millis == found[0].1), "in one append: {found:?}");
}

#[tokio::test]
async fn timers_that_are_sealed_when_they_are_due_still_fit() {
    let mut rig = Rig::with_key(EncryptionKey::parse(&"7".repeat(64)).unwrap());
    rig.cycle.planning.command_bytes_max = 1 << 20;
    rig.restart();
    let payload = format!("\"{}\"", "x".repeat(16 << 10));
    for n in 0..60 {
        let timers = vec![timer(&format!("t{n}"), 1_000_000, &payload)];
        rig.api().change_timers(T, timers, REQUEST, DEADLINE).await.unwrap();
    }
    rig.configure("q", OptionChanges::default().encryption_enabled(true)).await;
    rig.advance_seconds(2);
    assert_eq!(all(&rig, 60).await.len(), 60);
}
