//! Charges under shared time, and the bound on idle keys.

use queen_model::Share;
use queen_record::ids::Tenant;

use super::*;
use crate::consume::groups::Groups;
use crate::consume::throttle::Throttles;

fn timed(keys: &[(u64, KeyLimits)]) -> DeliveryLimits {
    let mut limits = limits(Limit::default(), Limit::default(), keys);
    limits.share = Share::Time;
    limits
}

/// How many of 100 claims key 1 gets if they end like this, beside a key with leases of 9 ms.
fn turns(rig: &mut Rig, messages: u32, ended: Ended) -> usize {
    let is_first = |_: &_| {
        let key @ (_, partition) = key(rig.scheduler.take(Lane::Any, rig.now).unwrap());
        let is_first = partition.0 == 1000;
        let (messages, ended) =
            if is_first { (messages, ended) } else { (1, Ended::After { lease_us: 9000 }) };
        rig.scheduler.charge(whole(key), 1, rig.now);
        rig.scheduler.delivered((partition, NO_END), messages, rig.now);
        rig.scheduler.release((partition, NO_END), ended, rig.now);
        rig.offer(partition.0);
        is_first
    };
    (0..100).filter(is_first).count()
}

const SHORT: Ended = Ended::After { lease_us: 3000 };

#[test]
fn only_a_measured_lease_changes_the_estimate() {
    for scale in SCALES {
        for (messages, ended, expected) in
            [(1, Ended::Unmeasured, 75), (1, Ended::WithoutLease, 90), (0, Ended::Unmeasured, 100)]
        {
            let mut rig = Rig::new(scaled(scale, timed(&[])), [1000, 2000]);
            turns(&mut rig, 1, SHORT);
            let found = [turns(&mut rig, messages, ended), turns(&mut rig, 1, Ended::Unmeasured)];
            assert!(found[0].abs_diff(expected) <= 3 && found[1].abs_diff(75) <= 3, "{found:?}");
        }
    }
}

#[test]
fn expired_leases_count_once_one_crash_cannot_explain_them() {
    for scale in SCALES {
        let (mut rig, expired) = (
            Rig::new(scaled(scale, timed(&[])), [1000, 2000]),
            Ended::Expired { lease_us: SECOND },
        );
        turns(&mut rig, 1, SHORT);
        assert!(turns(&mut rig, 1, expired).abs_diff(75) <= 3);
        rig.now.0 += SECOND;
        assert_eq!(turns(&mut rig, 1, expired), 1);
    }
}

#[test]
fn a_key_brings_no_debt_from_other_limits() {
    for scale in SCALES {
        let mut rig = Rig::new(DeliveryLimits::default(), [1000, 2000]);
        for (limits, expected) in [
            (timed(&[]), 75),
            (timed(&[(2, weighted(3, 0))]), 50),
            (timed(&[(2, weighted(3, 1))]), 0),
            (timed(&[]), 75),
            (DeliveryLimits::default(), 50),
            (timed(&[]), 75),
        ] {
            rig.scheduler.set_limits(scaled(scale, limits), rig.now);
            let found = turns(&mut rig, 1, SHORT);
            assert!(found.abs_diff(expected) <= 4, "{found}, expected {expected}");
        }
    }
}

#[test]
fn the_largest_weights_share_the_shortest_leases_exactly() {
    let limits = timed(&[(1, weighted(10_000, 0)), (2, weighted(10_000, 0))]);
    let mut rig = Rig::new(limits, [1000, 2000]);
    let found: usize = (0..10).map(|_| turns(&mut rig, 1, Ended::WithoutLease)).sum();
    assert!(found.abs_diff(900) <= 3, "{found}");
}

#[test]
fn the_bound_on_idle_keys_spares_delays_buckets_and_small_groups() {
    let (mut known, mut throttles) = (Groups::default(), Throttles::default());
    throttles.set_raft_groups(100);
    let groups = ["small", "a", "b"].map(|name| known.find_or_add(Tenant::DEFAULT, "q", name));
    let [limited, delayed] = ["0", "1"].map(tx_hash);
    for group in groups {
        let scheduler = throttles.groups.get_mut(group).scheduler.insert(Box::default());
        scheduler.set_limits(timed(&[(0, KeyLimits::new(rate(0.001), None, None))]), Micros(0));
        scheduler.delay(delayed, Micros(1000 * SECOND), Micros(0));
    }
    for round in 0..30 {
        throttles.fire(Micros((round + 1) * SECOND));
        assert!(throttles.idle_keys <= 2000);
        for (group, count) in groups.into_iter().zip([2, 300, 300]) {
            for name in round * count..(round + 1) * count {
                let part = (PartitionId(1), group, NO_END);
                throttles.admit(part, &name.to_string(), 1);
                throttles.count_delivered(part, 1);
                throttles.release(part, SHORT);
            }
        }
        assert_eq!(throttles.next_opened(), None);
    }
    assert_eq!(throttles.scheduler(groups[0]).unwrap().idle.len(), 2 * 29 - 2);
    for scheduler in groups.map(|group| throttles.scheduler(group).unwrap()) {
        assert_eq!([limited, delayed].map(|id| scheduler.allowance(id, throttles.now)), [0, 0]);
    }
    while let Some(due) = throttles.next_due() {
        throttles.fire(due);
        assert_eq!(throttles.next_opened(), None);
    }
    assert_eq!((throttles.keys, throttles.idle_keys), (0, 0));
}
