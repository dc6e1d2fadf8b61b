//! The memory of a scheduler, and the indexes that keep it small.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use queen_model::Share;

use super::super::chains::Chains;
use super::super::key::{Key, LANES, Place, Turn};
use super::super::keys::Keys;
use super::super::scheduler::overflow::WINDOW;
use super::super::usage::Usage;
use super::*;

#[test]
fn a_waiting_key_retains_at_most_160_bytes_also_after_it_was_served() {
    // The hash tables have just grown.
    const KEYS: usize = 32_000;
    for (share, per_key) in [
        (Share::Messages, rate(100.0)),
        (Share::Messages, rate(0.01)),
        (Share::Time, Limit::default()),
    ] {
        let mut limits = limits(Limit::default(), per_key, &[]);
        (limits.share, limits.separator) = (share, Some("/".to_owned()));
        let mut rig = Rig::new(limits, (1..=KEYS as u64).map(|key| key * 1000));
        let mut served = BTreeSet::new();
        for _ in 0..10 {
            for _ in 0..KEYS / 10 {
                let (partition, _) = rig.lease(1).unwrap();
                let ended = Ended::After { lease_us: 5000 };
                rig.scheduler.release((PartitionId(partition), NO_END), ended, rig.now);
                rig.offer(partition);
                served.insert(partition);
            }
            let bytes = rig.scheduler.bytes() / KEYS;
            assert!((100..=160).contains(&bytes), "{bytes} bytes with {share:?} and {per_key:?}");
        }
        assert_eq!((served.len(), rig.scheduler.key_count()), (KEYS, KEYS));
        loop {
            while rig.scheduler.take(Lane::Any, rig.now).is_some() {}
            if rig.scheduler.next_due(rig.now).is_none() {
                break;
            }
            rig.sleep();
        }
        assert!(rig.scheduler.bytes() < 4096, "{} bytes are left", rig.scheduler.bytes());
    }
}

#[test]
fn without_memory_every_key_gets_its_turn_and_few_are_kept() {
    const KEYS: usize = 4 * WINDOW;
    let mut rig = Rig::new(DeliveryLimits::default(), []);
    for number in 1..=KEYS as u64 {
        rig.scheduler.offer_sparingly(key(PartitionId(number * 1000)), rig.now);
    }
    for number in (1..=KEYS as u64).cycle().take(2 * KEYS) {
        while rig.scheduler.lacks_keys() {
            let next = rig.scheduler.overflow.pop_front().unwrap();
            rig.offer(next.0);
        }
        let partition = PartitionId(rig.lease(1).unwrap().0);
        assert_eq!(partition.0, number * 1000);
        rig.scheduler.release((partition, NO_END), Ended::Unmeasured, rig.now);
        rig.scheduler.offer_sparingly(key(partition), rig.now);
        rig.now.0 += SECOND / 100;
        rig.scheduler.fire(rig.now);
        assert!(rig.scheduler.key_count() <= WINDOW + 100);
    }
}

#[test]
fn without_memory_keys_with_several_busy_partitions_make_room_for_the_others() {
    const KEYS: usize = 2 * WINDOW;
    let mut rig = Rig::new(DeliveryLimits::default(), []);
    for partition in (1..=KEYS as u64).flat_map(|key| [key * 1000, key * 1000 + 1]) {
        rig.scheduler.offer_sparingly(key(PartitionId(partition)), rig.now);
    }
    let mut served = BTreeSet::new();
    for _ in 0..4 * KEYS {
        while rig.scheduler.lacks_keys() {
            let next = rig.scheduler.overflow.pop_front().unwrap();
            rig.offer(next.0);
        }
        let partition = PartitionId(rig.lease(1).unwrap().0);
        served.insert(partition);
        rig.scheduler.release((partition, NO_END), Ended::Unmeasured, rig.now);
        rig.scheduler.offer_sparingly(key(partition), rig.now);
    }
    assert_eq!(served.len(), 2 * KEYS);
}

proptest! {
    #[test]
    fn the_indexes_follow_moves_and_removals(
        steps in prop::collection::vec((1..60_u64, 0..7_u8, 0..20_u8), 0..300),
    ) {
        let (mut keys, mut model) = (Keys::default(), BTreeMap::new());
        for (number, kind, order) in steps {
            let (id, partition) = key(PartitionId(number * 1000));
            let slot = keys.find(id).unwrap_or_else(|| {
                let mut key = Key::new(id, 0, Usage::default());
                Chains::default().push_back(key.chain_mut(Lane::Named, queen_model::Priority::Normal), partition);
                keys.insert(key)
            });
            let turn = Turn { priority: Reverse(0), leases: 0, tag: order.into(), arrival: 0 };
            let mut lanes = keys[slot].waiting();
            (lanes.any, lanes.named) = (kind != 0, kind != 1);
            let place = match kind {
                0..3 => Place::Turn(turn, lanes),
                3 => Place::Wake(Micros(order.into())),
                4 => Place::Expiry(Micros(order.into())),
                _ => Place::Nowhere,
            };
            if kind == 6 {
                keys.remove(slot);
                model.remove(&id);
            } else {
                keys.move_to(slot, place, Micros(0));
                model.insert(id, place);
            }
            prop_assert_eq!(keys.len(), model.len());
            for (id, place) in &model {
                prop_assert_eq!(keys.find(*id).map(|slot| keys.place_of(slot)), Some(*place));
            }
            for lane in LANES {
                let turns = model.iter().filter_map(|(id, place)| match place {
                    Place::Turn(turn, lanes) if lanes[lane] => Some((*turn, *id)),
                    _ => None,
                });
                let first = keys.first_turn(lane).map(|it| (it.order, keys[it.slot].id));
                prop_assert_eq!(first, turns.min());
            }
        }
    }

    #[test]
    fn a_change_of_one_key_equals_a_change_of_all_limits(
        shares_time: bool,
        steps in prop::collection::vec((1..5_u64, prop::option::of((1..4_u32, -1..2))), 0..20),
    ) {
        let mut all = limits(Limit::default(), rate(2.0), &[]);
        all.share = if shares_time { Share::Time } else { Share::Messages };
        let [mut one, mut whole] = [(); 2].map(|()| Rig::new(all.clone(), [1000, 2000, 3000]));
        for (number, terms) in steps {
            let own = terms.map(|(weight, priority)| {
                KeyLimits::new(rate(weight.into()), Some(weight), Some(priority))
            });
            all.keys.remove(&number.to_string());
            all.keys.extend(own.map(|own| (number.to_string(), own)));
            one.scheduler.set_key(tx_hash(&number.to_string()), own, one.now);
            whole.scheduler.set_limits(all.clone(), whole.now);
            let [found, expected] = [&mut one, &mut whole].map(|rig| {
                rig.scheduler.fire(rig.now);
                rig.now.0 += SECOND / 4;
                rig.scheduler.fire(rig.now);
                let leased = rig.lease(2).inspect(|(partition, _)| rig.complete(*partition));
                (leased, rig.scheduler.allows_overtaking())
            });
            prop_assert_eq!(found, expected);
        }
    }
}
