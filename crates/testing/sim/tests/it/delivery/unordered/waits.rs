//! Jobs that wait for room, or that ask for waits, in virtual time.

use queen_broker::api::{Ack, AckStatus};

use super::model::SECOND;
use super::workers::Workers;

/// Lets a second pass, and ends the running jobs as `change` says. Returns their number.
fn run_second(workers: &mut Workers, mut change: impl FnMut(&mut Ack)) -> usize {
    let mut runs = 0;
    workers.node.begin_step(workers.node.now().0 + SECOND);
    workers.take_jobs();
    while !workers.running.is_empty() {
        let mut acks: Vec<_> = workers.running.drain(..).flat_map(|(_, acks)| acks).collect();
        acks.iter_mut().for_each(&mut change);
        runs += acks.len();
        workers.acknowledge(acks);
        workers.take_jobs();
    }
    runs
}

#[test]
fn while_jobs_wait_for_room_their_partition_starts_only_trials() {
    let mut workers = Workers::new(4, 1, 300);
    let (mut room, mut runs) = (5_u32, 0);
    for _ in 0..15 {
        runs += run_second(&mut workers, |ack| {
            if room == 0 {
                (ack.status, ack.delay_ms, ack.waits_for_room) =
                    (AckStatus::Retry, Some(4000), true);
                ack.error = Some("backlog_full".into());
            }
            room = room.saturating_sub(1);
        });
    }
    println!("{} jobs ran {runs} times", workers.started.len());
    assert!(workers.started.len() <= 5 + 12 + 15 && runs < 80, "{runs} runs");
    for _ in 0..10 {
        run_second(&mut workers, |_| {});
    }
    assert_eq!((workers.completed.len(), workers.dead.len()), (300, 0));
}

#[test]
fn requested_waits_count_only_after_a_day_also_across_restarts() {
    let mut workers = Workers::new(1, 1, 1);
    let began = workers.node.now().0;
    for hour in 0..60 {
        run_second(&mut workers, |ack| {
            (ack.status, ack.delay_ms) = (AckStatus::Retry, Some(60_000));
        });
        workers.restart(hour % 2 == 0);
        workers.node.begin_step(began + (hour + 1) * 3600 * SECOND);
        let state = workers.node.state();
        let letters = state.queue(super::client::TENANT, super::client::QUEUE).unwrap();
        // From hour 24 on, it has its 20 deliveries.
        let expected = if hour < 43 { 0..=0 } else { u64::from(hour > 43)..=1 };
        assert!(expected.contains(&letters.letters().count()), "after hour {hour}");
    }
}
