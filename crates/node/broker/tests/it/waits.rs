//! How long jobs have waited for a worker, on a manual clock.

use queen_broker::api::prelude::*;
use queen_broker::api::{Ack, AckStatus, Acks, PauseChange, WorkQuery};
use queen_model::{OptionChanges, PauseScope};

use crate::support::{DEADLINE, Rig, T};

/// The longest wait of a job that could start, and that of any job that is not running.
async fn waits(rig: &Rig) -> (u64, u64) {
    let query = WorkQuery { tenant: Some(T), queue: Some("q".into()), ..WorkQuery::default() };
    let report = rig.api().work(query).await.unwrap();
    let group = &report.queues[0].groups[0];
    (group.ready_seconds, group.wait_seconds)
}

/// The group `g` has completed a job, and `jobs` wait in the partition `p`.
async fn with_jobs(jobs: &[&str]) -> Rig {
    let rig = Rig::new();
    rig.configure("q", OptionChanges::default().lease_time(3600)).await;
    rig.push("q", "p", &["done"]).await;
    let popped = rig.pop("q", "g", 1).await;
    rig.ack("g", &popped, &[("done", AckStatus::Completed)]).await;
    rig.push("q", "p", jobs).await;
    rig
}

async fn set_paused(rig: &Rig, partition: Option<&str>, is_paused: bool) {
    let scope = PauseScope::new(None, partition.map(str::to_owned));
    rig.api().pause(PauseChange::new(T, "q".into(), scope, is_paused), DEADLINE).await.unwrap();
}

#[tokio::test]
async fn a_wait_counts_from_the_end_of_a_requested_retry() {
    for delays_key in [false, true] {
        let rig = with_jobs(&["a", "b"]).await;
        let popped = rig.pop("q", "g", 1).await;
        let (partition, lease) = (popped.claims[0].partition_id, popped.lease.unwrap());
        let ack = Ack::new("a".into(), Some(partition), Some(lease.to_string()), AckStatus::Retry);
        let ack = Ack { delays_key, ..ack.with_delay_ms(Some(900_000)) };
        rig.api().ack(Acks::new(T, "g".into(), vec![ack]), DEADLINE).await.unwrap();
        rig.advance_seconds(910);
        let (ready, queued) = waits(&rig).await;
        assert!((9..=10).contains(&ready) && queued == ready, "{delays_key}: {ready}, {queued}");
        assert_eq!(rig.pop("q", "g", 1).await.claims.len(), 1);
        assert!(waits(&rig).await.1 <= 10, "{delays_key}: the job behind it");
    }
}

#[tokio::test]
async fn a_wait_counts_from_the_end_of_its_own_pause() {
    let rig = with_jobs(&["a"]).await;
    set_paused(&rig, None, true).await;
    rig.advance_seconds(900);
    set_paused(&rig, None, false).await;
    rig.advance_seconds(40);
    set_paused(&rig, None, false).await;
    set_paused(&rig, Some("other"), true).await;
    set_paused(&rig, Some("other"), false).await;
    let (ready, queued) = waits(&rig).await;
    assert!((39..=40).contains(&ready) && queued == ready, "{ready}, {queued}");
}

#[tokio::test]
async fn a_running_job_does_not_wait() {
    let rig = with_jobs(&["a"]).await;
    rig.pop("q", "g", 1).await;
    rig.advance_seconds(600);
    assert_eq!(waits(&rig).await, (0, 0));
    rig.push("q", "p", &["b"]).await;
    rig.advance_seconds(20);
    assert!((19..=20).contains(&waits(&rig).await.1));
}
