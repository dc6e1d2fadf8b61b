//! The order and size of rounds, on a clock that the tests set.

use proptest::prelude::*;
use queen_record::ids::Uuid;

use super::*;

/// A request is its tenant, its queue and its number.
type Request = (u8, u64, usize);

const WIDE_NS: u64 = 2_000_000;
const SMALL_NS: u64 = 5000;

struct Rig {
    queue: FairQueue<Request>,
    now: Instant,
    sent: usize,
}

impl Rig {
    fn new(max: usize) -> Self {
        let queue = FairQueue::new(max, RoundSize { requests: 100, bytes: 1 << 20 });
        Self { queue, now: Instant::now(), sent: 0 }
    }

    /// Returns how many were accepted.
    fn send(&mut self, count: usize, (tenant, queue): (u8, u64), cost_ns: u64) -> usize {
        let owner = Some(Tenant(Uuid([tenant; 16])));
        let load = Load { tenant: owner, queue: Some(queue), cost_ns, bytes: 100 };
        let before = self.sent;
        while self.sent < before + count && self.queue.has_room(&load) {
            self.queue.push((tenant, queue, self.sent), load, self.now);
            self.sent += 1;
        }
        self.sent - before
    }

    fn round(&mut self) -> Vec<Request> {
        let mut taken = Vec::new();
        self.queue.take(&mut taken, self.now, false);
        taken
    }
}

#[test]
fn equal_neighbors_get_full_rounds() {
    let mut rig = Rig::new(1000);
    for _ in 0..50 {
        for owner in [(1, 1), (1, 2), (2, 1)] {
            rig.send(1, owner, WIDE_NS);
        }
    }
    assert_eq!([rig.round().len(), rig.round().len()], [100, 50]);
}

#[test]
fn a_quiet_tenant_or_queue_gets_the_next_round_and_keeps_rounds_small_for_a_while() {
    for quiet in [(2, 1), (1, 2)] {
        let mut rig = Rig::new(1000);
        rig.send(300, (1, 1), WIDE_NS);
        assert_eq!(rig.round().len(), 100);
        rig.send(1, quiet, SMALL_NS);
        assert_eq!(rig.round(), [(quiet.0, quiet.1, 300)]);
        assert_eq!(rig.round(), [(1, 1, 100)]);
        rig.now += CONTENTION;
        assert_eq!(rig.round().len(), 100);
    }
}

#[test]
fn on_a_slow_disk_rounds_stay_large_and_short_ones_alternate_with_them() {
    let mut rig = Rig::new(1000);
    for _ in 0..100 {
        rig.queue.committed(Duration::from_secs(1));
    }
    rig.send(300, (1, 1), WIDE_NS);
    let sizes = [(); 4].map(|()| {
        rig.send(1, (2, 1), SMALL_NS);
        rig.round().iter().filter(|request| request.0 == 1).count()
    });
    assert_eq!(sizes, [9, 39, 9, 39]);
}

#[test]
fn tenants_share_by_cost_however_many_queues_they_use() {
    let mut rig = Rig::new(1000);
    for queue in 0..20 {
        rig.send(10, (1, queue), 4 * SMALL_NS);
    }
    rig.send(200, (2, 1), SMALL_NS);
    assert_eq!(rig.round().iter().filter(|request| request.0 == 1).count(), 20);
}

#[test]
fn the_one_that_fills_the_queue_is_refused() {
    let mut rig = Rig::new(100);
    assert_eq!(rig.send(1000, (1, 1), SMALL_NS), 100);
    assert_eq!(rig.send(1, (1, 2), SMALL_NS), 1, "another queue of the same tenant");
    let spread: usize = (3..1000).map(|queue| rig.send(1, (1, queue), SMALL_NS)).sum();
    assert_eq!(spread, 49);
    assert_eq!(rig.send(10, (2, 1), SMALL_NS), 10, "another tenant");
    for tenant in 3..=255 {
        rig.send(1, (tenant, 1), SMALL_NS);
    }
    assert_eq!(rig.queue.len(), 200);
}

#[test]
fn idle_tenants_and_queues_are_forgotten() {
    let mut rig = Rig::new(1000);
    for other in 0..50 {
        rig.send(1, (other, 1), SMALL_NS);
        rig.send(1, (1, other.into()), SMALL_NS);
    }
    for _ in 0..2 {
        rig.round();
        rig.now += DECAY;
        rig.send(1, (1, 1), SMALL_NS);
    }
    let tenants = &rig.queue.tenants;
    let queues = &tenants.get(Some(Tenant(Uuid([1; 16])))).unwrap().inner;
    assert_eq!((tenants.len(), queues.len()), (1, 1));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(64)
    })]

    #[test]
    fn every_request_is_taken_once_and_in_the_order_of_its_queue(
        steps in prop::collection::vec((0..3u8, 0..3u64, 1..9usize, 0..12u32, 0..4u32), 0..80),
    ) {
        let (mut rig, mut taken) = (Rig::new(50), Vec::new());
        for (tenant, queue, count, scale, pause) in steps {
            rig.send(count, (tenant, queue), SMALL_NS << scale);
            rig.now += DECAY * pause / 4;
            if pause == 0 {
                taken.extend(rig.round());
            }
        }
        while rig.queue.len() > 0 {
            let round = rig.round();
            prop_assert!(!round.is_empty());
            taken.extend(round);
        }
        prop_assert_eq!((taken.len(), rig.queue.quiet), (rig.sent, 0));
        taken.sort_by_key(|(tenant, queue, _)| (*tenant, *queue));
        prop_assert!(taken.is_sorted_by(|a, b| a < b));
    }
}
