//! The times from which an expiry and a longest wait count, and the expiries of a lease's jobs.

use queen_broker::api::{JobStart, NewJob};
use queen_broker::cycle::{Command, PopGranted, PreparedTransaction};
use queen_model::TimerSchedule;
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::Micros;
use queen_sim_node::jobs::{BuiltJob, GROUP, HeaderTerms};
use queen_sim_node::node::EPOCH;

use crate::delivery::acks::verdicts_of;
use crate::delivery::model::SECOND;
use crate::delivery::node::Node;
use crate::delivery::unordered::client::{TENANT, configure, pop_request};
use crate::delivery::world::{QUEUE, TENTH};

const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

fn node() -> Node {
    let mut node = Node::new(false, EPOCH);
    configure(&mut node, &[("preset", queen_model::OptionValue::Text("recommended".into()))])
        .unwrap();
    node
}

fn job(id: &str, start: JobStart) -> NewJob<'_> {
    NewJob { queue: QUEUE, kind: "work", id, partition: Some("p"), start, ..NewJob::default() }
}

fn enqueue(node: &mut Node, job: NewJob<'_>, expiry_us: Option<i64>) -> PushVerdict {
    let terms = HeaderTerms { expiry_ms: expiry_us.map(|us| us / 1000), ..HeaderTerms::default() };
    let job = BuiltJob::new(job, &terms, "1".to_owned(), node.state().features()).unwrap();
    let transaction =
        PreparedTransaction::new(TENANT, node.prepare(TENANT, &[job.message()]).parts);
    let outcome = node.ask(|reply| Command::Transaction(Box::new(transaction), reply)).unwrap();
    verdicts_of(outcome).unwrap().unwrap().remove(0).remove(0)
}

/// Lets time pass without a plan, as an outage does.
fn resume_at(node: &mut Node, time: i64) {
    node.begin_step(time);
    node.restart(false, false).unwrap();
    node.begin_step(time + TENTH);
    node.settle().unwrap();
}

fn pop(node: &mut Node) -> PopGranted {
    let request = pop_request(GROUP, |it| it.batch = Some(10));
    node.ask(|reply| Command::Pop(1, request, reply)).unwrap()
}

/// The number of jobs that a pop gets, and the whole seconds within which they must start.
fn popped(node: &mut Node) -> (usize, Option<i64>) {
    let granted = pop(node);
    let count = granted.claims.iter().map(|claim| claim.count).sum();
    (count, granted.start_within_us.map(|us| (us + SECOND / 2) / SECOND))
}

#[test]
fn an_outage_uses_up_the_expiry_of_a_delayed_job() {
    for (outage, expected) in [(3 * HOUR, (0, None)), (9 * MINUTE, (1, Some(360)))] {
        let mut node = node();
        enqueue(&mut node, job("1", JobStart::After(5 * MINUTE)), Some(10 * MINUTE));
        resume_at(&mut node, EPOCH + outage);
        node.change_leader().unwrap();
        assert_eq!(popped(&mut node), expected);
    }
}

#[test]
fn the_run_that_makes_up_for_an_outage_counts_from_the_newest_occurrence() {
    for (after_the_hour, expected) in [(11 * MINUTE, (0, None)), (4 * MINUTE, (1, Some(360)))] {
        let mut node = node();
        let hourly = JobStart::Recurring(TimerSchedule::new("@hourly".into(), "UTC".into()));
        enqueue(&mut node, job("report", hourly), Some(10 * MINUTE));
        resume_at(&mut node, (EPOCH / HOUR + 30) * HOUR + after_the_hour);
        assert_eq!(popped(&mut node), expected);
    }
}

#[test]
fn the_jobs_of_a_lease_must_start_within_the_shortest_expiry() {
    let cases = [
        ([None, None, None], (3, None)),
        ([Some(HOUR), Some(MINUTE), None], (3, Some(60))),
        ([Some(5 * SECOND), None, Some(5 * SECOND)], (3, Some(5))),
        ([None, Some(29 * SECOND), None], (3, Some(29))),
        ([Some(TENTH), Some(TENTH), None], (3, Some(1))),
    ];
    for (expiries, expected) in cases {
        let mut node = node();
        for (id, expiry) in ["1", "2", "3"].into_iter().zip(expiries) {
            enqueue(&mut node, job(id, JobStart::Now), expiry);
        }
        assert_eq!(popped(&mut node), expected, "{expiries:?}");
    }
}

#[test]
fn the_longest_wait_is_the_same_with_a_time_and_with_a_delay() {
    for has_time in [false, true] {
        let mut node = node();
        // Each has the minute of an enqueue, its delay, and the minute at which it is then due.
        for (minute, delay, expected) in [(0, 30, 30), (1, 4, 5), (4, 4, 8), (7, 4, 10)] {
            let now = EPOCH + minute * MINUTE;
            node.begin_step(now);
            let start = match delay * MINUTE {
                delay if has_time => JobStart::At(Micros(now + delay)),
                delay => JobStart::After(delay),
            };
            let edit = NewJob {
                debounce: Some("page"),
                max_wait_us: Some(10 * MINUTE),
                ..job("1", start)
            };
            let PushVerdict::Timer(timer) = enqueue(&mut node, edit, None) else {
                panic!("a debounced job has no timer")
            };
            assert_eq!((timer.due.0 - EPOCH + SECOND) / MINUTE, expected, "{has_time} {minute}");
        }
    }
}
