//! Groups, waiting, delays, subscriptions.

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, LeaseExtension, PopRequest, QUEUE_MODE, Subscribe};
use queen_model::OptionChanges;

use crate::support::{DEADLINE, Rig, T, ids, pinned, pop};

#[tokio::test]
async fn a_parked_pop_wakes_for_a_push() {
    let rig = Rig::new();
    for (queue, request) in
        [("q", pop("q", QUEUE_MODE, 5)), ("q2", pinned("q2", "p", QUEUE_MODE, 5))]
    {
        let waiting = rig.waiting(request);
        // Parked or not yet: either way the message must arrive.
        rig.push(queue, "p", &["1"]).await;
        assert_eq!(ids(&waiting.await.unwrap()), ["1"]);
    }
}

/// An acknowledgment of what the group never had must not take it back to the first message.
#[tokio::test]
async fn a_group_that_starts_with_what_is_new_stays_there() {
    for later in [0, 1] {
        let rig = Rig::new();
        rig.push("q", "p", &["1", "2", "3"]).await;
        let partition = rig.pop("q", "other", 1).await.claims[0].partition_id;
        rig.advance_seconds(1);
        let request = PopRequest { subscribe: Subscribe::New, ..pop("q", "late", 9) };
        assert!(ids(&rig.consume(request).await).is_empty());
        rig.advance_seconds(1);
        let new = &["4"][..later];
        if !new.is_empty() {
            rig.push("q", "p", new).await;
        }
        for status in [AckStatus::Failed, AckStatus::Retry] {
            rig.ack_in("late", None, partition, &[("2", status)]).await;
        }
        assert_eq!(ids(&rig.pop("q", "late", 9).await), new, "{later} came later");
    }
}

#[tokio::test]
async fn an_ack_wakes_the_next_in_line() {
    let rig = Rig::new();
    rig.push("q", "p", &["1", "2"]).await;
    let first = rig.pop("q", "g", 1).await;
    let waiting = rig.waiting(pop("q", "g", 1));
    rig.ack("g", &first, &[("1", AckStatus::Completed)]).await;
    assert_eq!(ids(&waiting.await.unwrap()), ["2"]);
}

#[tokio::test]
async fn the_budget_is_shared_by_partitions_and_groups_are_apart() {
    let rig = Rig::new();
    for partition in ["a", "b", "c"] {
        rig.push("q", partition, &["1", "2", "3", "4"]).await;
    }
    let request = PopRequest { partitions: Some(3), ..pop("q", "g", 10) };
    let popped = rig.consume(request).await;
    assert_eq!(popped.claims.iter().map(|claim| claim.messages.len()).sum::<usize>(), 10);
    assert_eq!(popped.claims.len(), 3);
    assert_eq!(rig.pop("q", "other", 4).await.claims.len(), 1);
}

#[tokio::test]
async fn a_new_group_skips_the_backlog_and_sees_later_partitions() {
    let mut rig = Rig::new();
    rig.push("q", "a", &["old"]).await;
    rig.advance_seconds(1);
    let request = PopRequest { subscribe: Subscribe::New, ..pop("q", "g", 10) };
    assert!(rig.consume(request).await.claims.is_empty());
    rig.push("q", "a", &["new"]).await;
    rig.push("q", "b", &["later"]).await;
    rig.restart();
    let mut all = Vec::new();
    for _ in 0..2 {
        all.extend(ids(&rig.pop("q", "g", 10).await));
    }
    all.sort();
    assert_eq!(all, ["later", "new"]);
    assert_eq!(ids(&rig.pop("q", "h", 10).await), ["old", "new"]);
}

#[tokio::test]
async fn a_delayed_message_comes_after_its_time() {
    let rig = Rig::new();
    rig.configure("q", OptionChanges::default().delayed_processing(2)).await;
    rig.push("q", "p", &["1"]).await;
    assert!(rig.pop("q", QUEUE_MODE, 10).await.claims.is_empty());
    rig.advance_seconds(1);
    rig.push("q", "p", &["2"]).await;
    assert!(rig.pop("q", QUEUE_MODE, 10).await.claims.is_empty());
    // Entries of a clock that stands are a microsecond apart.
    rig.clock.advance_us(1_000_100);
    assert_eq!(ids(&rig.pop("q", QUEUE_MODE, 10).await), ["1"]);
}

#[tokio::test]
async fn a_window_counts_from_the_oldest_message_under_steady_writes() {
    let rig = Rig::new();
    rig.configure("q", OptionChanges::default().window_buffer(1)).await;
    let mut sizes = Vec::new();
    for step in 0..15 {
        rig.push("q", "p", &[&step.to_string()]).await;
        let request = PopRequest { commit_on_delivery: true, ..pop("q", "g", 100) };
        sizes.push(ids(&rig.consume(request).await).len());
        rig.clock.advance_us(300_000);
    }
    assert_eq!(sizes, [0, 0, 0, 0, 5].repeat(3));
}

#[tokio::test]
async fn a_delayed_partition_does_not_hide_a_ready_one() {
    let rig = Rig::new();
    rig.configure("q", OptionChanges::default().delayed_processing(5)).await;
    rig.push("q", "a", &["a1"]).await;
    rig.advance_seconds(6);
    let popped = rig.pop("q", "g", 1).await;
    rig.push("q", "b", &["b1"]).await;
    rig.advance_seconds(6);
    rig.push("q", "a", &["a2"]).await;
    rig.ack("g", &popped, &[("a1", AckStatus::Completed)]).await;
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["b1"]);
}

#[tokio::test]
async fn a_lease_can_be_extended_while_it_lives() {
    let rig = Rig::new();
    rig.push("q", "p", &["1"]).await;
    let request = PopRequest { lease_seconds: Some(10), ..pop("q", "g", 1) };
    let popped = rig.consume(request).await;
    let lease = popped.lease.unwrap().to_string();
    let extension = LeaseExtension::new(T, lease.clone(), 60);
    let extended = rig.api().renew_lease(extension, DEADLINE).await.unwrap().extended;
    assert_eq!(extended.renewed, 1);
    rig.advance_seconds(30);
    assert!(rig.pop("q", "g", 1).await.claims.is_empty());
    rig.ack("g", &popped, &[("1", AckStatus::Completed)]).await;
    let extension = LeaseExtension::new(T, lease, 60);
    let gone = rig.api().renew_lease(extension, DEADLINE).await.unwrap().extended;
    assert_eq!((gone.renewed, gone.expires), (0, None));
}

#[tokio::test]
async fn a_deleted_group_registers_again() {
    let rig = Rig::new();
    rig.push("q", "p", &["1"]).await;
    let popped = rig.pop("q", "g", 1).await;
    rig.ack("g", &popped, &[("1", AckStatus::Completed)]).await;
    let deleted = rig.api().delete_group(T, "g".into(), None, true, DEADLINE).await.unwrap();
    assert_eq!((deleted.partitions, deleted.metadata), (1, true));
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["1"]);
    let nothing = rig.api().delete_group(T, "never".into(), None, true, DEADLINE).await.unwrap();
    assert_eq!((nothing.partitions, nothing.queues.len()), (0, 0));
}

#[tokio::test]
async fn a_deleted_group_wakes_those_who_waited_for_its_leases() {
    for request in [pop("q", "g", 5), pinned("q", "p", "g", 5)] {
        for queue in [None, Some("q".to_owned())] {
            let rig = Rig::new();
            rig.push("q", "p", &["1"]).await;
            assert_eq!(ids(&rig.pop("q", "g", 1).await), ["1"]);
            let waiting = rig.waiting(request.clone());
            // Parked or not yet: either way the deletion must reach it.
            rig.api().delete_group(T, "g".into(), queue, true, DEADLINE).await.unwrap();
            assert_eq!(ids(&waiting.await.unwrap()), ["1"]);
        }
    }
}

#[tokio::test]
async fn a_dropped_pop_leaves_no_lease() {
    let rig = Rig::new();
    for round in 0..30 {
        let waiting = rig.waiting(pop("q", "g", 5));
        let id = format!("{round}");
        let pushed = [&*id];
        let push = rig.push("q", "p", &pushed);
        waiting.abort();
        push.await;
        // Whether the claim was made or not, the next pop gets the message.
        let request = PopRequest { wait: true, ..pop("q", "g", 5) };
        let popped = rig.consume(request).await;
        assert_eq!(ids(&popped), pushed);
        let claim = &popped.claims[0];
        assert_eq!(claim.attempt, 1, "round {round}");
        rig.ack("g", &popped, &[(&id, AckStatus::Completed)]).await;
    }
}

/// What arrives is noted once for all groups; each takes it over when it looks.
#[tokio::test]
async fn a_group_that_looks_seldom_gets_everything_in_order() {
    let rig = Rig::new();
    let names: Vec<String> = (0..40).map(|n| format!("p{n}")).collect();
    rig.push("q", "p0", &["first"]).await;
    for group in ["busy", "idle"] {
        assert_eq!(ids(&rig.pop("q", group, 9).await), ["first"]);
    }
    let mut busy = 0;
    for round in 0..5 {
        for name in &names {
            rig.push("q", name, &[&*round.to_string()]).await;
            if rig.pop("q", "busy", 9).await.lease.is_some() {
                busy += 1;
            }
        }
    }
    assert!(busy > 0);
    let mut met = Vec::new();
    loop {
        let taken = rig.pop("q", "idle", 9).await;
        if taken.claims.is_empty() {
            break;
        }
        let of = taken.claims[0].partition_id;
        assert_eq!(ids(&taken), ["0", "1", "2", "3", "4"]);
        met.push(of);
    }
    met.sort_unstable();
    met.dedup();
    assert_eq!(met.len(), 39, "p0 is leased");
}
