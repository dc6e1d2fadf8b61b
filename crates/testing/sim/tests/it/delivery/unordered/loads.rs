//! Outages, bounds and order, in virtual time.

use queen_broker::api::AckStatus;

use super::client::{QUEUE, TENANT};
use super::model::SECOND;
use super::workers::{CYCLE, GROUP, TICK, Workers};

/// A stopped partition tries one more job.
const TRIAL: usize = 1;

fn check_outage(slots: usize) {
    const JOBS: usize = 64 * 48;
    let mut workers = Workers::new(slots, 64, JOBS / 64);
    while workers.completed.len() < 200 {
        workers.tick(0);
    }
    for _ in 0..2 * CYCLE / TICK {
        workers.tick(100);
    }
    let dead = workers.dead.clone();
    let most = workers.dead_in_one_cycle();
    assert!(most <= 512 + slots, "{most} dead letters in one cycle");
    assert!((513..=2 * 512 + slots).contains(&dead.len()), "{} in two cycles", dead.len());

    let deadline = workers.node.now().0 + 450 * SECOND;
    while workers.completed.len() + dead.len() < JOBS {
        assert!(workers.node.now().0 < deadline, "only {} jobs completed", workers.completed.len());
        workers.tick(0);
    }
    assert!(!workers.node.state().progress().has_spans());
}

#[test]
fn an_outage_with_few_slots_spares_the_backlog() {
    check_outage(16);
}

#[test]
fn an_outage_with_many_slots_spares_the_backlog() {
    check_outage(200);
}

#[test]
fn a_delay_stops_new_jobs_only_if_it_has_an_error() {
    for (error, started) in [(Some("refused"), 8 + TRIAL), (None, 20)] {
        let mut workers = Workers::new(1, 1, 20);
        while let Some((_, mut acks)) = workers.running.pop() {
            (acks[0].status, acks[0].delay_ms) = (AckStatus::Retry, Some(60_000));
            acks[0].error = error.map(str::to_owned);
            workers.acknowledge(acks);
            workers.take_jobs();
        }
        assert_eq!(workers.started.len(), started);
    }
}

#[test]
fn new_jobs_start_after_one_crash_but_not_after_two() {
    let mut workers = Workers::new(20, 1, 100);
    for (slots, running) in [(30, 30), (40, 30 + TRIAL)] {
        workers.running.clear();
        // The leases expire, and then their backoff ends.
        for _ in 0..2 {
            workers.node.begin_step(workers.node.now().0 + 400 * SECOND);
            workers.node.settle().unwrap();
        }
        workers.slots = slots;
        workers.take_jobs();
        assert_eq!(workers.running.len(), running);
    }
}

#[test]
fn random_failures_leave_no_slot_idle() {
    for (slots, partitions) in [(16, 1), (16, 64), (150, 1), (200, 64)] {
        let mut workers = Workers::new(slots, partitions, 2560 / partitions);
        while workers.started.len() < 2560 {
            assert_eq!(workers.running.len(), slots, "with {partitions} partitions");
            workers.tick(10);
        }
    }
}

#[test]
fn a_partition_runs_256_jobs_at_once() {
    let mut workers = Workers::new(300, 1, 400);
    assert_eq!(workers.running.len(), 256);
    let acks = workers.running.drain(..3).flat_map(|(_, acks)| acks).collect();
    workers.acknowledge(acks);
    // The pops that already wait must get the room.
    workers.slots = 0;
    workers.take_jobs();
    assert_eq!((workers.running.len(), workers.started.len()), (256, 259));
}

/// One of the 64 partitions of a key with 100,000 jobs, and its share of 1,024 slots.
#[test]
fn healthy_jobs_do_not_wait_for_the_retries_of_a_fifth_that_always_fail() {
    let mut workers = Workers::new(16, 1, 1560);
    workers.node.checks_engine = false;
    for _ in 0..90 * SECOND / TICK {
        workers.tick_failing_at_once(|ack| ack.transaction_id.ends_with(['0', '5']));
    }
    assert_eq!((workers.completed.len(), workers.dead.len()), (1248, 0));
}

#[test]
fn batches_that_fail_at_the_bound_lose_no_job() {
    let mut workers = Workers::with_batches(4, 300, 1, 1500);
    let id = workers.id_of("key/spread-0");
    for tick in 0..400 {
        workers.tick(if tick < 12 { 30 } else { 0 });
        let state = workers.node.state();
        let group = state.queue(TENANT, QUEUE).unwrap().group(GROUP).unwrap();
        // Completed jobs may separate the failed ones of each of 256 batches.
        assert!(
            state.progress().spans(id, group.number).is_none_or(|spans| spans.count() <= 4 * 256)
        );
    }
    assert_eq!((workers.completed.len(), workers.dead.len()), (1500, 0));
    assert!(!workers.node.state().progress().has_spans());
}

#[test]
fn one_partition_starts_its_jobs_oldest_first() {
    let mut workers = Workers::new(16, 1, 500);
    for _ in 0..200 {
        workers.tick(10);
    }
    assert_eq!(workers.started, (0..500).collect::<Vec<_>>());
}
