//! Acks that wait for another request's entry, and the queues on which workers may lease ahead.

use queen_broker::api::{Ack, AckStatus, Acks, LimitScope};
use queen_broker::cycle::{AckDoneItem, Command, PopGranted};
use queen_model::{DeliveryLimits, KeyLimits, Limit, OptionValue, Share};
use queen_sim_node::node::EPOCH;
use tokio::sync::oneshot::channel;

use super::client::{QUEUE, TENANT, configure, pop_request, push};
use crate::delivery::node::{Node, Pending};

struct Worker {
    node: Node,
    token: u64,
}

type Rider = (Pending<Vec<AckDoneItem>>, Pending<PopGranted>);

impl Worker {
    fn new() -> Self {
        let mut node = Node::new(false, EPOCH);
        let spread = ("unorderedSpread", OptionValue::Boolean(true));
        configure(&mut node, &[spread, ("leaseTime", OptionValue::Number(30))]).unwrap();
        Self { node, token: 0 }
    }

    /// Pushes one job and leases it. Returns its ack, and whether spares are allowed.
    fn lease(&mut self, partition: &str) -> (Ack, bool) {
        push(&mut self.node, partition, 0..1).unwrap();
        let request = pop_request("g", |request| request.takes_spares = true);
        self.token += 1;
        let granted = self.node.ask(|reply| Command::Pop(self.token, request, reply)).unwrap();
        let (id, lease) = (granted.claims[0].partition, granted.lease.map(|it| it.to_string()));
        let ack = Ack::new("0".into(), Some(id), lease, AckStatus::Completed);
        (ack, granted.allows_spares)
    }

    fn ride(&mut self, ack: Ack) -> Rider {
        let (mut request, (reply, acked)) = (pop_request("g", |_| {}), channel());
        (request.follows_write, request.may_wait) = (true, true);
        self.node.send(Command::Ack(Acks::new(TENANT, "g".into(), vec![ack]), reply));
        self.token += 1;
        (acked, self.node.start(|reply| Command::Pop(self.token, request, reply)).unwrap())
    }

    fn pass(&mut self, micros: i64) {
        self.node.begin_step(self.node.now().0 + micros);
        self.node.settle().unwrap();
    }

    fn entries(&self) -> u64 {
        self.node.state().applied().0
    }

    fn set_limits(&mut self, change: impl FnOnce(&mut DeliveryLimits)) {
        let mut limits = Box::<DeliveryLimits>::default();
        limits.separator = Some("/".into());
        change(&mut limits);
        let scope = LimitScope::new(TENANT, QUEUE.into(), None);
        self.node.ask(|reply| Command::SetLimits(scope, Some(limits), reply)).unwrap();
    }
}

#[test]
fn a_rider_shares_the_next_push_s_entry_and_takes_its_job() {
    for (first, next) in [("a", "b"), ("a", "a"), ("a/spread-0", "a/spread-0")] {
        let mut worker = Worker::new();
        worker.set_limits(|it| it.share = Share::Time);
        let ack = worker.lease(first).0;
        let before = worker.entries();
        let (mut acked, mut popped) = worker.ride(ack);
        assert!(acked.try_recv().is_err() && worker.entries() == before, "{first}");
        push(&mut worker.node, next, 1..2).unwrap();
        assert!(acked.try_recv().unwrap().unwrap()[0].is_ok());
        let claims = popped.try_recv().unwrap().unwrap().claims.len();
        assert_eq!((claims, worker.entries() - before), (1, 1), "{first} and {next}");
    }
}

#[test]
fn the_ack_of_an_unordered_job_that_was_handed_over_rides_too() {
    let mut worker = Worker::new();
    worker.set_limits(|it| it.share = Share::Time);
    let mut ack = worker.lease("a/spread-0").0;
    for partition in ["b/spread-1", "c/spread-2", "a/spread-3"] {
        let before = worker.entries();
        let mut popped = worker.ride(ack).1;
        push(&mut worker.node, partition, 0..1).unwrap();
        let granted = popped.try_recv().unwrap().unwrap();
        assert_eq!((granted.claims.len(), worker.entries() - before), (1, 1), "{partition}");
        let (id, lease) = (granted.claims[0].partition, granted.lease.map(|it| it.to_string()));
        ack = Ack::new("0".into(), Some(id), lease, AckStatus::Completed);
    }
}

#[test]
fn a_rider_waits_at_most_5_ms() {
    let mut worker = Worker::new();
    let ack = worker.lease("a").0;
    let (mut acked, mut popped) = worker.ride(ack);
    worker.pass(4900);
    assert!(acked.try_recv().is_err());
    worker.pass(101);
    assert!(acked.try_recv().unwrap().unwrap()[0].is_ok());
    assert!(popped.try_recv().unwrap().unwrap().claims.is_empty());
}

#[test]
fn an_ack_that_anything_waits_for_does_not_ride() {
    type Prepare = fn(&mut Worker, &mut Ack);
    let cases: [(&str, Prepare); 5] = [
        ("a failure", |_, ack| ack.status = AckStatus::Failed),
        ("a later job", |it, _| drop(push(&mut it.node, "a", 1..2).unwrap())),
        ("a ready job", |it, _| drop(push(&mut it.node, "b", 0..1).unwrap())),
        ("a lease that ends", |it, _| it.pass(29_500_000)),
        ("a limit", |it, _| it.set_limits(|it| it.total.max_in_flight = Some(9))),
    ];
    for (name, prepare) in cases {
        let mut worker = Worker::new();
        let mut ack = worker.lease("a").0;
        prepare(&mut worker, &mut ack);
        assert!(worker.ride(ack).0.try_recv().is_ok(), "{name}");
    }
}

#[test]
fn a_stop_plans_a_rider_and_a_leader_change_drops_it() {
    for stops in [true, false] {
        let mut worker = Worker::new();
        let ack = worker.lease("a").0;
        let mut acked = worker.ride(ack).0;
        if stops {
            worker.node.send(Command::Stop);
        } else {
            worker.node.change_leader().unwrap();
        }
        worker.pass(0);
        assert_eq!(acked.try_recv().is_ok(), stops);
        assert_eq!(worker.node.state().leased_cursors().is_empty(), stops);
    }
}

#[test]
fn spares_need_enough_deliveries_and_no_strict_limit() {
    type Change = fn(&mut DeliveryLimits);
    fn named(limit: Limit, priority: Option<i32>) -> [(String, KeyLimits); 1] {
        [("other".into(), KeyLimits::new(limit, Some(2), priority))]
    }
    for (max_deliveries, expected) in [(0, true), (1, false), (4, false), (5, true)] {
        let mut worker = Worker::new();
        let option = ("maxDeliveries", OptionValue::Number(max_deliveries));
        configure(&mut worker.node, &[option]).unwrap();
        assert_eq!(worker.lease("a").1, expected, "{max_deliveries}");
    }
    let cases: [(Change, bool); 7] = [
        (|it| it.total.rate_per_second = Some(1e6), false),
        (|it| it.share = Share::Time, true),
        (|it| it.per_key.max_in_flight = Some(99), false),
        (|it| it.keys = named(Limit::default(), None).into(), true),
        (|it| it.keys = named(Limit::default(), Some(1)).into(), false),
        (|it| it.keys = named(Limit::new(Some(5.0), None, None), None).into(), false),
        (|it| it.total.max_backlog = Some(99), true),
    ];
    let mut worker = Worker::new();
    for (at, (change, expected)) in cases.into_iter().enumerate() {
        worker.set_limits(change);
        assert_eq!(worker.lease(&format!("p{at}")).1, expected, "case {at}");
    }
}

#[test]
fn shared_time_does_not_charge_a_key_for_waiting_in_the_worker() {
    let mut worker = Worker::new();
    worker.set_limits(|it| it.share = Share::Time);
    for key in ["waits", "starts"] {
        push(&mut worker.node, key, 0..100).unwrap();
    }
    let mut waiting_jobs = 0;
    for token in 0..100 {
        let request = pop_request("g", |_| {});
        let granted = worker.node.ask(|reply| Command::Pop(token, request, reply)).unwrap();
        let (id, lease) = (granted.claims[0].partition, granted.lease.map(|it| it.to_string()));
        let waits = {
            let state = worker.node.state();
            state.partition_name(state.partition(id).unwrap()) == "waits"
        };
        let offset = if waits { waiting_jobs } else { token - waiting_jobs };
        let mut ack = Ack::new(offset.to_string(), Some(id), lease, AckStatus::Completed);
        ack.waited_us = if waits { 40_000 } else { 0 };
        worker.pass(10_000 + i64::from(ack.waited_us));
        let acks = Acks::new(TENANT, "g".into(), vec![ack]);
        assert!(worker.node.ask(|reply| Command::Ack(acks, reply)).unwrap()[0].is_ok());
        waiting_jobs += u64::from(waits);
    }
    assert!((48..=52).contains(&waiting_jobs), "{waiting_jobs}");
}
