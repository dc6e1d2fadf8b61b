//! Data that is written while a clock is doubted keeps its real age when that clock is adopted.

use std::time::{Duration, Instant};

use queen_broker::api::prelude::*;
use queen_broker::api::{Ack, AckStatus, Acks, PopRequest, SeekTo, Subscribe};
use queen_broker::cycle::CycleLimits;
use queen_model::OptionChanges;

use super::{HOUR_US, put};
use crate::support::{DEADLINE, REQUEST, Rig, T, entry, fetch, ids, pop, seek, statuses, timer};

const LIFETIME_S: u16 = 4 * 3600;
/// The queues of a sample whose message waits for the lifetime.
const WAITS: [&str; 5] = ["delay", "window", "backoff", "key delay", "timer"];

/// Stores one item of each kind that ends after the lifetime.
async fn store(rig: &Rig, sample: &str) {
    let queue = |kind| format!("{sample} {kind}");
    let seconds = i32::from(LIFETIME_S);
    let options = OptionChanges::default;
    for (kind, options) in [
        ("retention", options().retention_enabled(true).retention_seconds(seconds)),
        ("deduplication", options().dedup_window_seconds(seconds)),
        ("delay", options().delayed_processing(seconds)),
        ("window", options().window_buffer(seconds)),
        ("backoff", options()),
        ("key delay", options()),
    ] {
        rig.configure(&queue(kind), options).await;
        rig.push(&queue(kind), "p", &["1"]).await;
    }
    for (kind, delays_key) in [("backoff", false), ("key delay", true)] {
        let popped = rig.pop(&queue(kind), "g", 1).await;
        let partition = Some(popped.claims[0].partition_id);
        let lease = popped.lease.map(|lease| lease.to_string());
        let mut ack = Ack::new("1".to_owned(), partition, lease, AckStatus::Failed);
        ack.delay_ms = Some(u32::from(LIFETIME_S) * 1000);
        ack.delays_key = delays_key;
        if delays_key {
            // With the first message given up, only the key's delay keeps the second one back.
            rig.configure(&queue(kind), options().retry_limit(0)).await;
            rig.push(&queue(kind), "p", &["2"]).await;
        }
        rig.api().ack(Acks::new(T, "g".to_owned(), vec![ack]), DEADLINE).await.unwrap();
    }
    let mut change = timer("t", i64::from(seconds) * 1_000_000, "1");
    change.op.queue = queue("timer");
    rig.api().change_timers(T, vec![change], REQUEST, DEADLINE).await.unwrap();
    put(rig, sample, seconds.into(), 0).await.unwrap();
}

async fn assert_ended(rig: &Rig, sample: &str, has_ended: bool) {
    let queue = |kind| format!("{sample} {kind}");
    rig.settle().await;
    for kind in WAITS {
        let is_delivered = !rig.pop(&queue(kind), "g", 1).await.claims.is_empty();
        assert_eq!(is_delivered, has_ended, "{sample} {kind}");
    }
    let again = rig.push(&queue("deduplication"), "p", &["1"]).await;
    assert_eq!(statuses(&again)[0].0, has_ended, "{sample} deduplication");
    assert_eq!(put(rig, sample, 1, 0).await.is_some(), has_ended, "{sample} key");
    let is_removed = async || {
        let request = fetch(vec![entry(&queue("retention"), "p", 0)]);
        rig.api().fetch(request).await.unwrap()[0].bounds.log_start == 1
    };
    let until = Instant::now() + DEADLINE;
    while is_removed().await != has_ended {
        assert!(has_ended && Instant::now() < until, "{sample} retention");
        rig.clock.advance_us(1000);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn only_data_from_the_doubted_period_moves_and_only_once() {
    for (is_adopted, downtime_s) in [(true, 0), (true, 3600), (false, 0), (false, 3600)] {
        let mut rig = Rig::with_retention(3, CycleLimits::default());
        store(&rig, "old").await;
        let mut dated = timer("dated", 0, "1");
        dated.at = Some(rig.clock_now().plus_seconds(7 * 3600));
        rig.clock.step_wall_us(8 * HOUR_US);
        rig.settle().await;
        rig.advance_seconds(540);
        store(&rig, "new").await;
        rig.api().change_timers(T, vec![dated], REQUEST, DEADLINE).await.unwrap();
        if !is_adopted {
            rig.clock.step_wall_us(-8 * HOUR_US);
        }
        if downtime_s > 0 {
            rig.stop();
            rig.advance_seconds(downtime_s);
            rig.restart();
        }
        rig.advance_seconds(60);
        assert_ended(&rig, "old", is_adopted).await;
        assert_ended(&rig, "new", false).await;
        assert_eq!(ids(&rig.pop("q", "g", 1).await) == ["dated"], is_adopted);
        rig.restart();
        rig.advance_seconds(i64::from(LIFETIME_S) - downtime_s - 90);
        assert_ended(&rig, "new", false).await;
        rig.advance_seconds(32);
        assert_ended(&rig, "new", true).await;
    }
}

#[tokio::test]
async fn a_start_by_the_corrected_clock_gets_what_was_pushed_while_that_was_doubted() {
    let rig = Rig::new();
    let corrected = rig.clock_now().plus_seconds(8 * 3600 + 90);
    let from = |group, date| PopRequest { subscribe: Subscribe::At(date), ..pop("q", group, 9) };
    rig.push("q", "p", &["old"]).await;
    rig.clock.step_wall_us(8 * HOUR_US);
    for id in ["early", "1", "2", "3"] {
        rig.settle().await;
        rig.advance_seconds(60);
        rig.push("q", "p", &[id]).await;
    }
    assert_eq!(ids(&rig.consume(from("meanwhile", corrected)).await), ["1", "2", "3"]);
    rig.advance_seconds(600);
    rig.settle().await;
    rig.push("q", "p", &["4"]).await;
    let later = rig.consume(from("later", corrected)).await;
    assert_eq!(ids(&later), ["1", "2", "3", "4"]);

    let timestamp = later.claims[0].messages[2].created;
    assert_eq!(ids(&rig.consume(from("by timestamp", timestamp)).await), ["3", "4"]);
    assert!(rig.consume(from("g", rig.clock_now().plus_seconds(1))).await.claims.is_empty());
    rig.api().seek(seek(None, SeekTo::Time(corrected)), DEADLINE).await.unwrap();
    assert_eq!(ids(&rig.pop("q", "g", 9).await), ["1", "2", "3", "4"]);
}
