//! A transactionId is stored once per partition within the window.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::usage::HeldBy;
use queen_broker::api::{AckStatus, QUEUE_MODE};
use queen_model::OptionChanges;

use crate::support::{DEADLINE, Rig, ids, statuses};

#[tokio::test]
async fn a_repeat_is_answered_with_the_original() {
    let mut rig = Rig::new();
    let first = rig.push("q", "p", &["1", "2", "1"]).await;
    assert_eq!(statuses(&first), [(true, 0), (true, 1), (false, 0)]);
    assert_eq!(first[2].message_id, first[0].message_id);
    for _ in 0..2 {
        let again = rig.push("q", "p", &["2", "3", "1"]).await;
        let stored = statuses(&again)[1].1;
        assert_eq!(stored, 2);
        assert_eq!(again[0].message_id, first[1].message_id);
        assert_eq!(again[2].message_id, first[0].message_id);
        assert_eq!(statuses(&again)[0], (false, 1));
        rig.restart();
    }
    assert_eq!(statuses(&rig.push("q", "other", &["1"]).await), [(true, 0)]);
    assert_eq!(ids(&rig.pop("q", QUEUE_MODE, 10).await), ["1", "2", "3"]);
}

#[tokio::test]
async fn many_ids_are_found_in_sealed_files_too() {
    let mut rig = Rig::new();
    let names: Vec<String> = (0..600).map(|n| format!("message-{n}")).collect();
    for chunk in names.chunks(7) {
        let chunk: Vec<&str> = chunk.iter().map(String::as_str).collect();
        rig.push("q", "p", &chunk).await;
    }
    for _ in 0..2 {
        for (at, name) in names.iter().enumerate().step_by(13) {
            let answer = rig.push("q", "p", &[name]).await;
            assert_eq!(statuses(&answer), [(false, at as u64)], "{name}");
        }
        rig.restart();
    }
}

/// A client that lost an answer sends everything again, and gives up on what it cannot use.
#[tokio::test]
async fn many_messages_of_one_record_cost_one_read_of_it() {
    let rig = Rig::new();
    let names: Vec<String> = (0..1000).map(|n| format!("message-{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    rig.push("q", "p", &names).await;
    let before = rig.disk.reads();
    let again = rig.push("q", "p", &names).await;
    assert!(statuses(&again).into_iter().eq((0..1000).map(|offset| (false, offset))));
    let reads = rig.disk.reads() - before;
    assert!(reads < 100, "{reads} reads for a push that is sent again");

    let taken = rig.pop("q", "g", 1000).await;
    let before = rig.disk.reads();
    let dead: Vec<_> = names.iter().map(|name| (*name, AckStatus::DeadLetter)).collect();
    let answers = rig.ack("g", &taken, &dead).await;
    assert!(
        answers.iter().all(|answer| answer.result.as_ref().is_ok_and(|done| done.dead_lettered))
    );
    let reads = rig.disk.reads() - before;
    assert!(reads < 100, "{reads} reads for dead letters");
}

#[tokio::test]
async fn the_window_ends_and_can_be_off() {
    let rig = Rig::new();
    rig.push("q", "p", &["1"]).await;
    rig.advance_seconds(3601);
    assert_eq!(statuses(&rig.push("q", "p", &["1"]).await), [(true, 1)]);
    assert_eq!(statuses(&rig.push("q", "p", &["1"]).await), [(false, 1)]);
    rig.configure("off", OptionChanges::default().dedup_window_seconds(0)).await;
    let twice = rig.push("off", "p", &["1", "1"]).await;
    assert_eq!(
        statuses(&twice),
        [(true, 0), (false, 0)],
        "a repeat inside one request is stored once"
    );
    assert_eq!(statuses(&rig.push("off", "p", &["1"]).await), [(true, 1)]);
}

#[tokio::test]
async fn of_racing_pushes_one_is_stored() {
    let rig = Rig::new();
    for round in 0..20 {
        let id = format!("race-{round}");
        let ids = [&*id];
        let push = || rig.push("q", "p", &ids);
        let (a, b, c, d) = tokio::join!(push(), push(), push(), push());
        let all = [a, b, c, d].map(|answers| (statuses(&answers)[0], answers[0].message_id));
        assert_eq!(all.iter().filter(|(status, _)| status.0).count(), 1, "{all:?}");
        assert!(all.iter().all(|(_, id)| *id == all[0].1), "{all:?}");
    }
}

#[tokio::test]
async fn an_idle_node_frees_its_filter_after_the_window() {
    let rig = Rig::new();
    // The report estimates a queue's hashes from its rate, which must not round to 0 before the
    // deadline.
    let names: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
    rig.push("q", "p", &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    for is_held in [true, false] {
        let waiting = async {
            loop {
                let usage = rig.api().usage().await.unwrap();
                let mut parts = usage.queues.iter().flat_map(|queue| &queue.parts);
                let has_filter = parts.any(|part| {
                    matches!(part.held_by, HeldBy::Deduplication(_)) && part.memory_bytes > 0
                });
                if has_filter == is_held {
                    return;
                }
                if !is_held {
                    rig.advance_seconds(3600);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(DEADLINE, waiting).await.unwrap();
    }
}
