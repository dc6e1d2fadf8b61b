//! Jobs that no worker has a handler for, on a manual clock.

use queen_broker::api::prelude::*;
use queen_broker::api::{Ack, AckStatus, Acks, WorkQuery};
use queen_model::{OnRetriesExhausted, OptionChanges};

use crate::support::{DEADLINE, Rig, T};

/// Returns the job every `pause_s` seconds, at most `tries` times. The result is the number of the
/// try that has made it a dead letter.
async fn dead_at(rig: &Rig, tries: u32, pause_s: i64) -> Option<u32> {
    for number in 1..=tries {
        let popped = rig.pop("q", "g", 1).await;
        let (partition, lease) = (popped.claims[0].partition_id, popped.lease.unwrap());
        let ack =
            Ack::new("new".into(), Some(partition), Some(lease.to_string()), AckStatus::Retry);
        let ack = ack.with_delay_ms(Some(4900)).with_error(Some("no handler".into()));
        let acks = Acks::new(T, "g".into(), vec![Ack { lacks_handler: true, ..ack }]);
        let answer = rig.api().ack(acks, DEADLINE).await.unwrap().remove(0);
        if answer.result.unwrap().dead_lettered {
            return Some(number);
        }
        rig.advance_seconds(pause_s);
    }
    None
}

async fn with_job(partition: &str, options: OptionChanges) -> Rig {
    let rig = Rig::new();
    rig.configure("q", options.max_deliveries(3).unordered_spread(true)).await;
    rig.push("q", partition, &["new"]).await;
    rig
}

#[tokio::test]
async fn the_job_is_named_and_then_becomes_a_dead_letter_after_15_minutes() {
    for partition in ["p", "spread-0"] {
        let rig = with_job(partition, OptionChanges::default()).await;
        assert_eq!(dead_at(&rig, 20, 5).await, None);
        let query = WorkQuery { tenant: Some(T), queue: Some("q".into()), ..WorkQuery::default() };
        let report = rig.api().work(query).await.unwrap();
        let group = &report.queues[0].groups[0];
        assert_eq!(group.unhandled.as_ref().unwrap().1, "no handler");
        assert!(group.troubled.is_empty() && group.results.total.failed == 0, "{group:?}");
        // Try 181 is 15 minutes after the first, or a moment less.
        let tries = 20 + dead_at(&rig, 200, 5).await.unwrap();
        assert!((181..=182).contains(&tries), "{partition}: {tries}");
    }
}

#[tokio::test]
async fn time_without_tries_does_not_give_the_job_up() {
    let rig = with_job("p", OptionChanges::default()).await;
    assert_eq!(dead_at(&rig, 200, 3600).await, Some(101));
}

#[tokio::test]
async fn a_queue_that_holds_failed_jobs_keeps_trying() {
    let holds = OptionChanges::default().on_retries_exhausted(OnRetriesExhausted::Hold);
    assert_eq!(dead_at(&with_job("p", holds).await, 120, 3600).await, None);
}
