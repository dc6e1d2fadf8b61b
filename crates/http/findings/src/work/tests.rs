//! The waits that are too long for a test with a real node.

use std::time::Duration;

use queen_api::{
    Demand, GroupWork, GroupWorkers, LastPoll, RunningJob, TroubledKey, WholeQueue, Worker,
};
use queen_model::Failure;
use queen_record::ids::Offset;

use super::*;

const NOW: Micros = Micros(1_000_000_000_000);

/// Ten jobs in ten partitions, which have waited so long.
fn backlog(seconds: u64) -> GroupWork {
    GroupWork {
        workers: GroupWorkers { group: "g".into(), is_whole: true, ..GroupWorkers::default() },
        lag: 10,
        demand: Demand { ready: 10, ..Demand::default() },
        wait_seconds: seconds,
        ready_seconds: seconds,
        ..GroupWork::default()
    }
}

fn seen(mut group: GroupWork, seconds_ago: i64) -> GroupWork {
    group.last_poll = LastPoll { at: Some(NOW.plus_seconds(-seconds_ago)), ..LastPoll::default() };
    group
}

fn running(mut group: GroupWork, seconds: i64) -> GroupWork {
    let job = RunningJob {
        partition: "acme/1".into(),
        started: NOW.plus_seconds(-seconds),
        ..RunningJob::default()
    };
    group.workers.workers.push(Worker {
        is_live: true,
        running: 1,
        jobs: vec![job],
        ..Worker::default()
    });
    group.workers.has_leases = true;
    group
}

fn queue(group: GroupWork) -> QueueWork {
    QueueWork {
        name: "q".into(),
        separator: Some("/".into()),
        whole: Some(WholeQueue::default()),
        groups: vec![group],
        ..QueueWork::default()
    }
}

fn known() -> Evidence<'static> {
    Evidence { now: NOW, are_workers_known: true, ..Evidence::default() }
}

/// The ranked findings, such as `no_worker Warning!` for one that fires.
fn judged(queue: &QueueWork, evidence: &Evidence<'_>) -> String {
    let mut found = of_queue(queue, evidence);
    found.sort_by_key(Finding::rank);
    let shown =
        |it: &Finding| format!("{} {:?}{}", it.code, it.severity, if it.firing { "!" } else { "" });
    found.iter().map(shown).collect::<Vec<_>>().join(", ")
}

fn failing(key: &str) -> TroubledKey {
    TroubledKey {
        key: key.into(),
        partition: format!("{key}/1"),
        is_failing: true,
        ..TroubledKey::default()
    }
}

#[test]
fn a_wait_fires_only_after_15_minutes() {
    let mut slow = running(backlog(0), 1200);
    slow.results.longest_lease = Duration::from_mins(10);
    for (group, expected) in [
        (seen(backlog(5), 29), ""),
        (seen(backlog(5), 86_400), "no_worker Warning"),
        (backlog(899), "no_worker Warning"),
        (backlog(900), "no_worker Warning!"),
        (seen(backlog(3600), 600), "no_worker Warning"),
        (running(backlog(29), 1), ""),
        (running(backlog(30), 1), "too_few_workers Info"),
        (running(backlog(300), 1), "too_few_workers Warning"),
        (running(backlog(900), 1), "too_few_workers Warning!"),
        (running(backlog(900), 900), "long_job Warning!"),
        (slow, ""),
    ] {
        assert_eq!(judged(&queue(group), &known()), expected);
    }
}

#[test]
fn a_lease_of_celery_is_a_long_job_also_if_its_worker_does_not_report() {
    let mut group = running(seen(backlog(0), 1), 60);
    group.workers.group = "celery".into();
    assert_eq!(judged(&queue(group.clone()), &known()), "long_job Info");
    group.workers.workers[0].is_reporting = true;
    assert_eq!(judged(&queue(group), &known()), "long_job Info");
}

#[test]
fn a_worker_that_reports_and_does_not_poll_is_not_missing() {
    let mut group = seen(backlog(600), 600);
    group.workers.workers.push(Worker { is_live: true, is_reporting: true, ..Worker::default() });
    assert_eq!(judged(&queue(group), &known()), "too_few_workers Warning");
}

#[test]
fn an_unknown_kind_is_named_after_a_minute() {
    for (seconds, expected) in [(59, ""), (60, "unknown_kind Warning!")] {
        let since = NOW.plus_seconds(-seconds);
        let job = queen_api::PostponedJob { partition: "acme/1".into(), offset: Offset(7), since };
        let unhandled = Some((job, "no handler".to_owned()));
        let group = GroupWork { unhandled, ..seen(backlog(0), 1) };
        assert_eq!(judged(&queue(group), &known()), expected);
    }
}

#[test]
fn a_job_is_named_after_an_hour_of_requested_waits() {
    for (seconds, expected) in [(3599, ""), (3600, "postponed_job Info")] {
        let since = NOW.plus_seconds(-seconds);
        let job = queen_api::PostponedJob { partition: "acme/1".into(), offset: Offset(7), since };
        let group = GroupWork { postponed: Some(job), ..seen(backlog(0), 1) };
        assert_eq!(judged(&queue(group), &known()), expected);
    }
}

#[test]
fn no_worker_is_missing_where_none_is_expected() {
    let unread = WholeQueue { pending: 1, unread_seconds: Some(5000), ..WholeQueue::default() };
    let unread = QueueWork { whole: Some(unread), ..QueueWork::default() };
    let by_offset = Evidence { is_read_by_offset: true, ..known() };
    assert_eq!(judged(&unread, &known()), "no_group Info");
    assert_eq!(judged(&unread, &by_offset), "");
    assert_eq!(judged(&queue(backlog(60)), &by_offset), "");
    assert_eq!(judged(&queue(backlog(400)), &by_offset), "lagging Warning");
    assert_eq!(judged(&queue(seen(backlog(60), 60)), &by_offset), "no_worker Warning");
    assert_eq!(judged(&queue(backlog(60)), &Evidence { are_workers_known: false, ..known() }), "");
}

#[test]
fn a_cause_is_reported_once() {
    let mut group = seen(backlog(0), 0);
    (group.wait_seconds, group.troubled) = (5000, vec![failing("acme")]);
    let mut queue = queue(group);
    queue.refused = vec!["acme/2".into(), "acme/3".into()];
    let mut held = HeldGroup::new(queue.tenant, "q".into(), "g".into(), 1);
    held.partitions.push(("acme/2".into(), Failure::new(Offset(0), 4, NOW, "boom".into())));
    let evidence = Evidence { held: vec![held], ..known() };
    assert_eq!(judged(&queue, &evidence), "held_partition Warning!");
    assert_eq!(of_queue(&queue, &evidence)[0].effect.matches("Pushes are refused").count(), 1);

    queue.whole = Some(WholeQueue { dead_letters: 3, ..WholeQueue::default() });
    assert_eq!(judged(&queue, &known()), "failing_key Warning!");
    queue.groups[0].troubled = (0..50).map(|key| failing(&key.to_string())).collect();
    assert_eq!(of_queue(&queue, &known()).len(), NAMED_MAX + 1, "with the cap of acme");
    queue.groups[0].results.recent.failed = 200;
    assert_eq!(judged(&queue, &known()), "jobs_failing Warning!");
}

#[test]
fn a_missing_worker_comes_before_the_other_warnings() {
    let mut queue = queue(backlog(40));
    queue.groups[0].troubled = vec![failing("acme")];
    assert_eq!(judged(&queue, &known()), "no_worker Warning, failing_key Warning!");
}

#[test]
fn the_workers_of_a_queue_with_kafka_members_are_unknown() {
    let queues = vec![queue(backlog(0))];
    let report = queen_api::WorkReport { are_workers_known: true, queues, ..Default::default() };
    let workers = |has_members| crate::queues::states(&report, &[], |_| has_members)[0].workers;
    assert_eq!([workers(false), workers(true)], [Some(0), None]);
}
