//! A partition whose jobs keep failing tries new ones, and an outage still spares its backlog.

use std::collections::BTreeSet;

use queen_broker::api::{Ack, AckStatus, CursorName, LimitScope, Unblock, UnblockAction};
use queen_broker::cycle::Command;
use queen_model::OptionValue::Number;
use queen_model::{DeliveryLimits, Share};
use queen_sim_node::node::EPOCH;

use super::client::{QUEUE, TENANT, configure};
use super::model::SECOND;
use super::workers::{CYCLE, GROUP, TICK, Workers};

pub(super) fn offset(ack: &Ack) -> usize {
    ack.transaction_id.parse().unwrap()
}

/// Runs for so many seconds, in which the jobs below `bad` fail at once.
pub(super) fn run(workers: &mut Workers, seconds: i64, bad: usize) {
    for _ in 0..seconds * SECOND / TICK {
        workers.tick_failing_at_once(|ack| offset(ack) < bad);
    }
}

/// One partition, whose first 8 jobs have failed. It has no others yet.
fn stopped() -> Workers {
    let mut workers = Workers::idle(16);
    workers.push("key", 1, 0..8);
    run(&mut workers, 3, 8);
    workers
}

/// The `failed` acks of each open job of the first partition.
fn failures(workers: &Workers) -> Vec<u32> {
    let (id, state) = (workers.id_of("key/spread-0"), workers.node.state());
    let group = state.queue(TENANT, QUEUE).unwrap().group(GROUP).unwrap().number;
    let spans = state.progress().spans(id, group).unwrap().open();
    spans.map(|(_, span)| span.failures().map_or(0, |it| it.counts.of(span.wanted()))).collect()
}

/// The same after 20 more jobs have failed as trials, and the first 8 have a long backoff.
fn with_parked_trials() -> Workers {
    let mut workers = stopped();
    workers.push("key", 1, 8..28);
    run(&mut workers, 130, 28);
    assert_eq!(failures(&workers)[8..], [1; 20]);
    workers
}

#[test]
fn a_healthy_job_starts_behind_eight_that_fail() {
    let mut workers = stopped();
    workers.push("key", 1, 8..9);
    run(&mut workers, 5, 8);
    assert_eq!(workers.completed.len(), 1);
}

#[test]
fn a_job_that_hangs_does_not_prevent_a_trial() {
    let mut workers = Workers::new(16, 1, 9);
    let hangs = workers.running.iter_mut().find(|it| offset(&it.1[0]) == 8).unwrap();
    hangs.0 = i64::MAX;
    run(&mut workers, 3, 8);
    workers.push("key", 1, 9..10);
    run(&mut workers, 5, 8);
    assert_eq!(workers.completed.len(), 1);
}

#[test]
fn healthy_jobs_start_behind_a_thousand_that_fail() {
    let mut workers = Workers::idle(64);
    workers.push("key", 64, 0..16);
    run(&mut workers, 1, 16);
    workers.push("key", 50, 16..18);
    run(&mut workers, 60, 16);
    assert_eq!((workers.completed.len(), workers.dead.len()), (100, 0));
}

#[test]
fn a_partition_tries_one_job_at_a_time_and_one_a_second() {
    let mut workers = stopped();
    workers.push("key", 1, 8..100);
    run(&mut workers, 20, 100);
    assert!((8 + 15..=8 + 21).contains(&workers.started.len()), "{:?}", workers.started);

    let is_trial = |it: &(i64, Vec<Ack>)| offset(&it.1[0]) >= 8;
    while !workers.running.iter().any(is_trial) {
        workers.tick(100);
    }
    workers.running.iter_mut().find(|it| is_trial(it)).unwrap().0 = i64::MAX;
    let started = workers.started.len();
    run(&mut workers, 20, 100);
    assert_eq!(workers.started.len(), started);
}

#[test]
fn no_job_is_tried_that_its_first_failure_would_give_up() {
    for option in [("retryLimit", Number(0)), ("maxDeliveries", Number(2))] {
        let mut workers = Workers::idle(1);
        configure(&mut workers.node, &[option]).unwrap();
        workers.push("key", 1, 0..20);
        workers.take_jobs();
        while let Some((_, mut acks)) = workers.running.pop() {
            (acks[0].status, acks[0].delay_ms) = (AckStatus::Retry, Some(60_000));
            acks[0].error = Some("refused".to_owned());
            workers.acknowledge(acks);
            workers.take_jobs();
        }
        assert_eq!(workers.started.len(), 8);
    }
}

#[test]
fn failed_trials_stay_parked_after_a_restart() {
    let mut workers = with_parked_trials();
    for checkpoints in [false, true] {
        workers.restart(checkpoints);
        run(&mut workers, 5, 28);
    }
    assert_eq!(failures(&workers)[8..], [1; 20]);
}

#[test]
fn each_success_gives_one_attempt_to_the_8_trials_that_have_had_the_fewest() {
    let mut workers = with_parked_trials();
    for (job, retried) in [(28, 8), (29, 16)] {
        workers.push("key", 1, job..job + 1);
        run(&mut workers, 20, 28);
        let expected: Vec<_> = (0..20).map(|at| if at < retried { 2 } else { 1 }).collect();
        assert_eq!(failures(&workers)[8..], expected);
    }
}

#[test]
fn trials_that_fail_slowly_leave_the_slots_to_other_jobs() {
    let mut workers = Workers::idle(16);
    configure(&mut workers.node, &[("retryDelay", Number(300_000))]).unwrap();
    workers.push("key", 64, 0..100);
    for _ in 0..60 * SECOND / TICK {
        workers.tick(100);
    }
    let mut running = 0;
    for _ in 0..100 {
        workers.tick(100);
        running += workers.running.len();
    }
    assert!((100..=400).contains(&running), "{running} in 100 ticks");
}

#[test]
fn an_outage_uses_up_the_deliveries_of_only_8_jobs_of_a_delayed_batch() {
    let mut workers = Workers::with_batches(100, 1, 1, 100);
    while workers.node.now().0 < EPOCH + 40 * SECOND {
        while let Some((_, mut acks)) = workers.running.pop() {
            for ack in &mut acks {
                (ack.status, ack.delay_ms) = (AckStatus::Retry, Some(1500));
                ack.error = Some("refused".to_owned());
            }
            workers.node.begin_step(workers.node.now().0);
            workers.acknowledge(acks);
            workers.take_jobs();
        }
        workers.tick(0);
    }
    for _ in 0..60 * SECOND / TICK {
        workers.tick(0);
    }
    assert_eq!(workers.completed.len(), 92);
}

#[test]
fn a_stopped_partition_notices_that_it_may_make_trials() {
    let mut workers = Workers::idle(16);
    let options = [("retryDelay", Number(300_000)), ("maxDeliveries", Number(2))];
    configure(&mut workers.node, &options).unwrap();
    workers.push("key", 1, 0..8);
    run(&mut workers, 1, 8);
    workers.push("key", 1, 8..9);
    run(&mut workers, 10, 8);
    assert!(workers.completed.is_empty());
    configure(&mut workers.node, &[("maxDeliveries", Number(20))]).unwrap();
    run(&mut workers, 10, 8);
    assert_eq!(workers.completed.len(), 1);
}

#[test]
fn a_job_that_starts_after_the_stop_has_ended_keeps_its_schedule() {
    let mut workers = with_parked_trials();
    workers.push("key", 1, 28..29);
    run(&mut workers, 3, 28);
    workers.push("key", 1, 29..30);
    run(&mut workers, 15, 30);
    assert!(failures(&workers)[28] >= 3, "{:?}", failures(&workers));
}

#[test]
fn the_success_of_a_failed_job_releases_the_trials() {
    let mut workers = with_parked_trials();
    while workers.completed.is_empty() {
        workers.tick_failing_at_once(|ack| (1..8).contains(&offset(ack)));
    }
    for _ in 0..5 * SECOND / TICK {
        workers.tick_failing_at_once(|ack| (1..8).contains(&offset(ack)));
    }
    assert_eq!(workers.completed.len(), 21);
}

#[test]
fn trials_are_retried_when_the_older_jobs_have_been_given_up() {
    let mut workers = with_parked_trials();
    run(&mut workers, CYCLE / SECOND, 8);
    assert_eq!((workers.dead.len(), workers.completed.len()), (8, 20));
}

#[test]
fn an_unblock_during_the_outage_costs_each_trial_one_attempt() {
    let mut workers = with_parked_trials();
    let name = CursorName::new(TENANT, QUEUE, "key/spread-0", GROUP);
    let request = Unblock::new(name, UnblockAction::Retry, None);
    workers.node.ask(|reply| Command::Unblock(request, reply)).unwrap().unwrap();
    run(&mut workers, 60, 28);
    assert_eq!(failures(&workers)[8..], [2; 20]);
}

/// The dead letters of one key in two cycles of retries, while 1% of the attempts succeed.
fn dead_in_partial_outage(partitions: usize, slots: usize) -> usize {
    let mut workers = Workers::idle(slots);
    workers.node.checks_engine = false;
    workers.push("key", partitions, 0..1000);
    for _ in 0..2 * CYCLE / TICK {
        workers.tick(99);
    }
    workers.dead.len()
}

/// `OUTAGE_PARTITIONS` and `OUTAGE_SLOTS` select the larger loads of the manual.
#[test]
fn an_outage_in_which_some_jobs_succeed_does_not_use_up_the_retries_of_all_trials() {
    let size = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (partitions, slots) = (size("OUTAGE_PARTITIONS", 4), size("OUTAGE_SLOTS", 8));
    let dead = dead_in_partial_outage(partitions, slots);
    println!("{dead} dead letters");
    assert!(dead <= 128 * partitions);
}

#[test]
fn a_healthy_key_keeps_its_share_and_its_spans_beside_ten_keys_in_an_outage() {
    const SLOTS: usize = 440;
    let mut workers = Workers::idle(SLOTS);
    workers.node.checks_engine = false;
    let mut limits = Box::<DeliveryLimits>::default();
    (limits.separator, limits.share) = (Some("/".into()), Share::Time);
    let scope = LimitScope::new(TENANT, QUEUE.into(), None);
    workers.node.ask(|reply| Command::SetLimits(scope, Some(limits), reply)).unwrap();
    for key in 0..10 {
        workers.push(&format!("dead-{key}"), 64, 0..100);
    }
    let spans = |workers: &Workers| {
        let state = workers.node.state();
        let queue = state.queue(TENANT, QUEUE).unwrap();
        let group = queue.group(GROUP).map(|group| group.number);
        let of = |id| state.progress().spans(id, group?).map(queen_state::Spans::count);
        state.partitions().filter_map(|(id, _)| of(id)).sum::<usize>()
    };
    while spans(&workers) < 50_000 {
        workers.tick_failing_at_once(|_| true);
    }
    for _ in 0..10 * SECOND / TICK {
        workers.tick_failing_at_once(|_| true);
    }
    assert!(spans(&workers) <= 50_000 + SLOTS, "{} spans", spans(&workers));

    workers.push("healthy", 1, 0..2000);
    let healthy = Some(workers.id_of("healthy/spread-0"));
    let mut running = BTreeSet::new();
    for tick in 0..5 * SECOND / TICK {
        workers.tick_with(|ack, _| ack.partition_id != healthy);
        let own = workers.running.iter().filter(|it| it.1[0].partition_id == healthy);
        running.extend((tick >= 4).then(|| own.count()));
    }
    assert!(running.first() >= Some(&(SLOTS / 11)), "{running:?}");
}
