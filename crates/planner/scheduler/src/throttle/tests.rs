//! The bound on the idle keys of all groups.

use queen_model::{DeliveryLimits, KeyLimits, Limit, Share};
use queen_record::hash::tx_hash;
use queen_state::NO_END;

use super::*;

const SECOND: i64 = 1_000_000;

#[test]
fn the_bound_on_idle_keys_spares_delays_buckets_and_small_groups() {
    let mut throttles = Throttles::default();
    throttles.set_raft_groups(100);
    let groups = [0, 1, 2].map(EngineGroup::new);
    let [limited, delayed] = ["0", "1"].map(tx_hash);
    let (mut limits, slow) = (DeliveryLimits::default(), Limit::new(Some(0.001), None, None));
    limits.share = Share::Time;
    limits.keys.insert("0".to_owned(), KeyLimits::new(slow, None, None));
    for group in groups {
        let scheduler = throttles.groups.get_mut(group).scheduler.insert(Box::default());
        scheduler.set_limits(limits.clone(), Micros(0));
        scheduler.delay(delayed, Micros(1000 * SECOND), Micros(0));
    }
    for round in 0..30 {
        throttles.fire(Micros((round + 1) * SECOND));
        assert!(throttles.idle_keys <= 2000);
        for (group, count) in groups.into_iter().zip([2, 300, 300]) {
            for name in round * count..(round + 1) * count {
                let part = (PartitionId(1), group, NO_END);
                throttles.admit(part, &name.to_string(), PartitionTraits::default(), 1);
                throttles.count_delivered(part, 1);
                throttles.release(part, Ended::After { lease_us: 3000 });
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
