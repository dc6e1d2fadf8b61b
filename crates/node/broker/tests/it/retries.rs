//! Retry delays and `maxDeliveries`, on a manual clock.

use std::collections::BTreeMap;
use std::convert::identity;

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, PopAnswer, PopRequest, SeekTo};
use queen_model::OptionChanges;
use queen_record::ids::Micros;

use crate::support::{DEADLINE, Rig, T, ids, pinned, pop, seek};

async fn configure(rig: &Rig, delay_ms: i32, change: impl FnOnce(OptionChanges) -> OptionChanges) {
    let changes = OptionChanges::default().retry_delay(delay_ms).retry_limit(4).lease_time(1);
    rig.configure("q", change(changes)).await;
}

async fn ack_all(rig: &Rig, popped: &PopAnswer, status: AckStatus) {
    assert!(!popped.claims.is_empty());
    for claim in &popped.claims {
        let items: Vec<_> = claim
            .messages
            .iter()
            .map(|message| (str::from_utf8(&message.transaction_id).unwrap(), status))
            .collect();
        let results = rig.ack_in("g", popped.lease, claim.partition_id, &items).await;
        assert!(results.iter().all(|item| item.result.is_ok()), "{results:?}");
    }
}

fn dead_letters(rig: &Rig) -> u64 {
    rig.api().dead_letter_counts().iter().map(|(.., count)| count).sum()
}

#[tokio::test]
async fn waits_grow_to_the_cap_survive_restarts_and_hold_one_partition_of_one_group() {
    let mut rig = Rig::new();
    configure(&rig, 60_000, |retry| retry.retry_backoff(2000).retry_delay_max(200_000)).await;
    rig.push("q", "p", &["bad", "next"]).await;
    for wait_s in [60, 120, 200, 200] {
        ack_all(&rig, &rig.pop("q", "g", 1).await, AckStatus::Failed).await;
        rig.restart();
        rig.advance_seconds(wait_s - 1);
        assert_eq!(rig.consume(pinned("q", "p", "g", 1)).await.claims, []);
        assert_eq!(ids(&rig.pop("q", "other", 1).await), ["bad"]);
        rig.advance_seconds(2);
    }
    ack_all(&rig, &rig.pop("q", "g", 1).await, AckStatus::Failed).await;
    assert_eq!(dead_letters(&rig), 1);
    // Neither a dead letter, nor `retry`, nor an expired lease starts a wait.
    ack_all(&rig, &rig.pop("q", "g", 1).await, AckStatus::Retry).await;
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["next"]);
    rig.advance_seconds(2);
    ack_all(&rig, &rig.pop("q", "g", 1).await, AckStatus::Failed).await;
    rig.push("q", "healthy", &["h"]).await;
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["h"]);
}

#[tokio::test]
async fn an_ack_or_a_seek_ends_a_wait() {
    let rig = Rig::new();
    configure(&rig, 60_000, identity).await;
    rig.push("q", "p", &["1", "2"]).await;
    let popped = rig.pop("q", "g", 1).await;
    ack_all(&rig, &popped, AckStatus::Failed).await;
    ack_all(&rig, &PopAnswer { lease: None, ..popped }, AckStatus::Completed).await;
    ack_all(&rig, &rig.pop("q", "g", 1).await, AckStatus::Failed).await;
    rig.api().seek(seek(None, SeekTo::Time(Micros(0))), DEADLINE).await.unwrap();
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["1", "2"]);
}

#[tokio::test]
async fn only_the_message_that_fails_its_consumer_is_dead_lettered() {
    for (max, failure) in
        [(3, None), (1, None), (3, Some(AckStatus::Failed)), (2, Some(AckStatus::Retry))]
    {
        let mut rig = Rig::new();
        configure(&rig, 0, |retry| retry.max_deliveries(max)).await;
        rig.push("q", "a", &["a1"]).await;
        rig.push("q", "b", &["b1", "poison", "b3"]).await;
        rig.push("q", "c", &["c1"]).await;
        let (mut deliveries, mut completed) = (BTreeMap::<String, u32>::new(), 0);
        while completed < 4 {
            let request = PopRequest { partitions: Some(8), wait: true, ..pop("q", "g", 10) };
            let popped = rig.consume(request).await;
            for id in ids(&popped) {
                *deliveries.entry(id).or_default() += 1;
            }
            assert!(deliveries["poison"] <= max.max(2), "{max} {failure:?}");
            if !ids(&popped).contains(&"poison".to_owned()) {
                ack_all(&rig, &popped, AckStatus::Completed).await;
                completed += ids(&popped).len();
            } else if let Some(status) = failure {
                ack_all(&rig, &popped, status).await;
            } else {
                rig.restart();
                rig.advance_seconds(2);
            }
        }
        // A rejected batch is split only for its last delivery, and an expired one at once.
        let others = if failure.is_some() { max } else { 2 };
        assert_eq!(
            deliveries.into_values().collect::<Vec<_>>(),
            [others, others, others, others, max.max(2)],
            "{failure:?}"
        );
        assert_eq!(dead_letters(&rig), 1);
        rig.push("q", "b", &["b4", "b5"]).await;
        assert_eq!(ids(&rig.pop("q", "g", 10).await), ["b4", "b5"]);
    }
}

#[tokio::test]
async fn a_stuck_partition_is_reported_until_a_limit_frees_it() {
    let mut rig = Rig::new();
    configure(&rig, 0, identity).await;
    rig.push("q", "p", &["poison", "next"]).await;
    for _ in 0..4 {
        assert_eq!(rig.api().stuck_partitions(None, 9).total, 0);
        assert_eq!(ids(&rig.pop("q", "g", 9).await), ["poison", "next"]);
        rig.advance_seconds(2);
    }
    rig.restart();
    assert_eq!(rig.api().stuck_partitions(Some(T), 9).rows[0].partition, "p");
    configure(&rig, 0, |retry| retry.max_deliveries(3)).await;
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["poison"]);
    rig.advance_seconds(2);
    let next = rig.consume(PopRequest { wait: true, ..pop("q", "g", 9) }).await;
    assert_eq!(ids(&next), ["next"]);
    assert_eq!((dead_letters(&rig), rig.api().stuck_partitions(None, 9).total), (1, 0));
}
