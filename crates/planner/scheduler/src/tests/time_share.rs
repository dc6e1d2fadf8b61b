//! Charges under shared time.

use queen_model::Share;

use super::*;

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
