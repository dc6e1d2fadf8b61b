//! The outages and the bounds of a line, and the entries that its jobs take, in virtual time.

use queen_broker::api::{Ack, AckStatus, Acks, NewJob, PopRequest};
use queen_broker::cycle::{Command, PopGranted};
use queen_model::OptionValue::Number;
use queen_sim_node::jobs::{BuiltJob, HeaderTerms};
use queen_state::Cursor;

use super::client::{QUEUE, TENANT, configure, pop_request};
use super::model::SECOND;
use super::trials::{offset, run};
use super::workers::{CYCLE, GROUP, LINE, TICK, Workers};
use crate::delivery::node::Pending;

/// The failures at which a line stops, and the trials that it then runs at once.
const STOP: usize = 512;
const TRIALS: usize = 4;

/// A line with so many jobs. Checking the engine would visit every span in every round.
fn with_jobs(slots: usize, jobs: usize) -> Workers {
    let mut workers = Workers::idle(slots);
    workers.node.checks_engine = false;
    workers.enqueue(0..jobs);
    workers.take_jobs();
    workers
}

/// A line whose first jobs have failed and wait for long, and whose later ones have begun as trials.
fn stopped(slots: usize, jobs: usize) -> Workers {
    let mut workers = with_jobs(slots, jobs);
    configure(&mut workers.node, &[("retryDelay", Number(300_000))]).unwrap();
    while workers.started.len() < STOP + TRIALS || workers.running.len() > TRIALS {
        workers.tick(100);
    }
    workers
}

/// A pop that waits for up to so many separate jobs.
fn separate_pop(workers: &mut Workers, token: u64, slots: u32) -> Pending<PopGranted> {
    let request = pop_request(GROUP, |it| (it.batch, it.partitions) = (Some(slots), Some(slots)));
    let request = PopRequest { separates_jobs: true, wait: true, ..request };
    workers.node.start(|reply| Command::Pop(token, request, reply)).unwrap()
}

fn offsets(granted: &PopGranted) -> Vec<u64> {
    granted.claims.iter().flat_map(|claim| (claim.first.0..).take(claim.count)).collect()
}

fn count_spans(workers: &Workers, is_counted: impl Fn(&Cursor) -> bool) -> usize {
    let (id, state) = (workers.id_of(LINE), workers.node.state());
    let group = state.queue(TENANT, QUEUE).unwrap().group(GROUP).unwrap().number;
    state.progress().spans(id, group).unwrap().open().filter(|(_, span)| is_counted(span)).count()
}

fn entries(workers: &Workers) -> u64 {
    workers.node.state().applied().0
}

fn enqueue(workers: &mut Workers, ids: &[String], terms: &HeaderTerms) {
    let features = workers.node.state().features();
    let build = |id: &String| {
        let job = NewJob { queue: QUEUE, kind: "k", id, key: Some("key"), ..NewJob::default() };
        BuiltJob::new(job, terms, id.clone(), features).unwrap()
    };
    let jobs: Vec<_> = ids.iter().map(build).collect();
    let messages: Vec<_> = jobs.iter().map(BuiltJob::message).collect();
    let parts = workers.node.prepare(TENANT, &messages).parts;
    workers.node.ask(|reply| Command::Push(parts, reply)).unwrap();
}

#[test]
fn a_total_outage_costs_a_line_512_jobs_and_its_running_ones_in_each_cycle() {
    const JOBS: usize = 2000;
    for slots in [16, 700] {
        let mut workers = with_jobs(slots, JOBS);
        for _ in 0..2 * CYCLE / TICK {
            workers.tick(100);
        }
        let (most, dead) = (workers.dead_in_one_cycle(), workers.dead.len());
        assert!(most <= STOP + slots && dead >= STOP, "{most} of {dead} in one cycle");
        let deadline = workers.node.now().0 + 450 * SECOND;
        while workers.completed.len() + dead < JOBS {
            assert!(workers.node.now().0 < deadline, "only {} completed", workers.completed.len());
            workers.tick(0);
        }
        assert!(!workers.node.state().progress().has_spans());
    }
}

#[test]
fn a_stopped_line_runs_four_trials_at_a_time_without_a_pause() {
    let mut workers = stopped(64, 1000);
    for _ in 0..20 {
        workers.tick(100);
        assert_eq!(workers.running.len(), TRIALS);
    }
}

#[test]
fn a_success_makes_room_for_eight_more_failures() {
    let mut workers = stopped(64, 1000);
    let at_risk = |workers: &Workers| count_spans(workers, |it| it.retry_state().trial.is_none());
    let (before, (_, trial)) = (at_risk(&workers), workers.running.remove(0));
    workers.acknowledge(trial);
    (0..40).for_each(|_| workers.tick(100));
    assert_eq!((at_risk(&workers) - before, workers.running.len()), (8, TRIALS));
}

#[test]
fn the_place_of_a_job_that_succeeds_is_one_of_those_eight() {
    let mut workers = with_jobs(16, 1000);
    configure(&mut workers.node, &[("retryDelay", Number(300_000))]).unwrap();
    // This job outlasts the failures of all others.
    let (_, slow) = workers.running.pop().unwrap();
    (0..200).for_each(|_| workers.tick(100));
    let at_risk = |workers: &Workers| count_spans(workers, |it| it.retry_state().trial.is_none());
    assert_eq!(at_risk(&workers), STOP);
    workers.acknowledge(slow);
    (0..40).for_each(|_| workers.tick(100));
    // The first trial has failed as the last of the 512, so the line was one job over its bound.
    assert_eq!(at_risk(&workers) - (STOP - 1), 8 - 1);
}

#[test]
fn a_healthy_job_starts_behind_failing_ones_also_after_restarts() {
    let mut workers = with_jobs(16, 1500);
    let fails = |ack: &Ack| offset(ack) != 1200;
    workers.tick_failing_at_once(fails);
    assert_eq!(workers.started, (0..1500).collect::<Vec<_>>());
    for checkpoints in [false, true] {
        workers.restart(checkpoints);
        workers.node.checks_engine = false;
        (0..4).for_each(|_| workers.tick_failing_at_once(fails));
    }
    assert_eq!((workers.completed.len(), workers.dead.len()), (1, 0));
    // The success has released eight trials. All others are parked after their first attempt.
    let retried = count_spans(&workers, |span| span.retries() > 1);
    assert!((STOP..=STOP + 16 + 2 * 8).contains(&retried), "{retried} jobs were retried");
    workers.node.checks_engine = true;
    workers.take_jobs();
}

#[test]
fn a_line_makes_no_trial_that_its_first_failure_would_give_up() {
    let mut workers = with_jobs(16, 600);
    let options = [("retryDelay", Number(300_000)), ("maxDeliveries", Number(2))];
    configure(&mut workers.node, &options).unwrap();
    run(&mut workers, 5, 600);
    assert_eq!((workers.started.len(), workers.dead.len()), (STOP, 0));
}

/// 64 spread partitions cost 1,894 with 16 slots, and 13,279 with 128 `OUTAGE_SLOTS`.
#[test]
fn a_partial_outage_costs_a_line_no_more_than_the_manual_says() {
    let slots = std::env::var("OUTAGE_SLOTS").map_or(16, |it| it.parse().unwrap());
    let mut workers = with_jobs(slots, 64_000);
    for _ in 0..2 * CYCLE / TICK {
        workers.tick(99);
    }
    println!("{} dead letters", workers.dead.len());
    assert!(workers.dead.len() <= if slots <= 16 { 2075 } else { 4500 });
}

#[test]
fn jobs_go_to_the_waiting_pops_in_the_entry_that_stores_them() {
    let mut workers = Workers::idle(0);
    workers.enqueue(0..1);
    let mut pops = [1, 2, 3].map(|token| separate_pop(&mut workers, token, 4));
    let before = entries(&workers);
    workers.enqueue(1..7);
    assert_eq!(entries(&workers), before + 1);
    let granted = pops.each_mut().map(|pop| pop.try_recv().unwrap().unwrap());
    assert_eq!(granted.each_ref().map(offsets), [vec![0], vec![1, 2, 3, 4], vec![5, 6]]);
    assert!(granted.iter().all(|it| it.claims.len() == 1), "adjacent jobs share a read");
}

#[test]
fn a_large_enqueue_is_stored_in_records_that_one_job_can_afford_to_read() {
    let mut workers = Workers::idle(0);
    // The last job is a duplicate, so that its record is built again.
    let ids: Vec<_> = (0..2000).chain([7]).map(|id| id.to_string()).collect();
    enqueue(&mut workers, &ids, &HeaderTerms::default());
    let granted = separate_pop(&mut workers, 1, 2000).try_recv().unwrap().unwrap();
    assert_eq!(offsets(&granted), (0..2000).collect::<Vec<_>>());
    let counts: Vec<_> =
        granted.claims.iter().flat_map(|it| &it.records).map(|it| it.count).collect();
    assert!(counts.len() > 1 && counts.iter().all(|count| *count < 1000), "{counts:?}");
}

#[test]
fn a_lease_has_no_id_twice_in_a_line() {
    let mut workers = Workers::idle(0);
    configure(&mut workers.node, &[("dedupWindowSeconds", Number(0))]).unwrap();
    enqueue(&mut workers, &["a", "b", "a", "c"].map(str::to_owned), &HeaderTerms::default());
    let granted = [1, 2].map(|it| separate_pop(&mut workers, it, 4).try_recv().unwrap().unwrap());
    assert_eq!(granted.each_ref().map(offsets), [vec![0, 1], vec![2, 3]]);
    // A new leader finds the jobs in the log. Neither ack may reach the other lease's job.
    workers.node.change_leader().unwrap();
    let (id, lease) = (workers.id_of(LINE), granted[1].lease.map(|it| it.to_string()));
    for _ in 0..2 {
        let ack = Ack::new("a".to_owned(), Some(id), lease.clone(), AckStatus::Completed);
        let acks = Acks::new(TENANT, GROUP.into(), vec![ack]);
        workers.node.ask(|reply| Command::Ack(acks, reply)).unwrap();
        let state = workers.node.state();
        let group = state.queue(TENANT, QUEUE).unwrap().group(GROUP).unwrap().number;
        let open = state.progress().spans(id, group).unwrap().open();
        assert_eq!(open.map(|(_, span)| span.wanted().0).collect::<Vec<_>>(), [0, 1, 3]);
    }
}

#[test]
fn expired_jobs_become_dead_letters_in_runs() {
    for slots in [1, 16] {
        let mut workers = Workers::idle(0);
        workers.node.checks_engine = false;
        let ids: Vec<_> = (0..3000).map(|id| id.to_string()).collect();
        enqueue(
            &mut workers,
            &ids,
            &HeaderTerms { expiry_ms: Some(100), ..HeaderTerms::default() },
        );
        workers.node.begin_step(workers.node.now().0 + SECOND);
        enqueue(&mut workers, &["fresh".to_owned()], &HeaderTerms::default());
        let before = entries(&workers);
        let granted = separate_pop(&mut workers, 1, slots).try_recv().unwrap().unwrap();
        assert_eq!(offsets(&granted), [3000]);
        assert!(entries(&workers) - before <= 100, "{} entries", entries(&workers) - before);
        let state = workers.node.state();
        assert_eq!(state.queue(TENANT, QUEUE).unwrap().letters().all().count(), 3000);
    }
}
