//! The scheduler alone, with a clock that the tests move.

mod kinds;
mod loads;
mod memory;
mod time_share;

use queen_model::{DeliveryLimits, KeyLimits, Limit};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::NO_END;

use super::{Ended, Lane, Offer, Scheduler};

const SECOND: i64 = 1_000_000;
/// Factors for all weights, which must not change a result.
const SCALES: [u32; 2] = [1, 50];

/// Partition `n` belongs to the key `n / 1000`.
struct Rig {
    scheduler: Scheduler,
    now: Micros,
}

fn key(partition: PartitionId) -> (super::key::KeyId, PartitionId) {
    (tx_hash(&(partition.0 / 1000).to_string()), partition)
}

fn whole(key: (super::key::KeyId, PartitionId)) -> (Offer, Offset) {
    (key.into(), NO_END)
}

fn limits(total: Limit, per_key: Limit, keys: &[(u64, KeyLimits)]) -> DeliveryLimits {
    let mut limits = DeliveryLimits::default();
    (limits.total, limits.per_key) = (total, per_key);
    limits.keys = keys.iter().map(|(key, terms)| (key.to_string(), *terms)).collect();
    limits
}

fn rate(per_second: f64) -> Limit {
    Limit::new(Some(per_second), None, None)
}

fn weighted(weight: u32, priority: i32) -> KeyLimits {
    KeyLimits::new(Limit::default(), Some(weight), Some(priority))
}

/// Multiplies the weight of every key that a test uses.
fn scaled(scale: u32, mut limits: DeliveryLimits) -> DeliveryLimits {
    for key in (0..6000).filter(|_| scale > 1) {
        let terms = limits.keys.entry(key.to_string()).or_default();
        terms.weight = Some(terms.weight.unwrap_or(1) * scale);
    }
    limits
}

impl Rig {
    fn new(limits: DeliveryLimits, partitions: impl IntoIterator<Item = u64>) -> Self {
        let mut rig = Self { scheduler: Scheduler::default(), now: Micros(SECOND) };
        rig.scheduler.set_limits(limits, rig.now);
        partitions.into_iter().for_each(|partition| rig.offer(partition));
        rig
    }

    fn offer(&mut self, partition: u64) {
        self.scheduler.offer(Lane::Any, key(PartitionId(partition)), self.now);
    }

    /// Leases the next partition, and returns it with the number of its messages.
    fn lease(&mut self, batch: u32) -> Option<(u64, u32)> {
        let key = key(self.scheduler.take(Lane::Any, self.now)?);
        let messages = self.scheduler.allowance(key.0, self.now).min(batch);
        self.scheduler.charge(whole(key), messages, self.now);
        self.scheduler.delivered((key.1, NO_END), messages, self.now);
        Some((key.1.0, messages))
    }

    /// Completes a lease on a partition that has more messages.
    fn complete(&mut self, partition: u64) {
        assert!(self.scheduler.release(
            (PartitionId(partition), NO_END),
            Ended::Unmeasured,
            self.now
        ));
        self.offer(partition);
    }

    /// Moves to the scheduler's next wake-up.
    fn sleep(&mut self) {
        self.now = self.scheduler.next_due(self.now).unwrap();
        self.scheduler.fire(self.now);
    }

    /// The messages of keys 1 to 3 in so many leases of one worker.
    fn shares(&mut self, leases: usize, batch: impl Fn(u64) -> u32) -> [u32; 3] {
        let mut shares = [0; 3];
        for _ in 0..leases {
            let key = key(self.scheduler.take(Lane::Any, self.now).unwrap());
            let number = key.1.0 / 1000;
            self.scheduler.charge(whole(key), batch(number), self.now);
            self.scheduler.delivered((key.1, NO_END), batch(number), self.now);
            shares[usize::try_from(number).unwrap() - 1] += batch(number);
            self.complete(key.1.0);
        }
        shares
    }
}

#[test]
fn keys_share_messages_by_weight_whatever_their_partitions_and_batches() {
    for scale in SCALES {
        let none = Limit::default();
        let mut rig = Rig::new(
            scaled(scale, limits(none, none, &[(1, weighted(3, 0))])),
            (2000..2900).chain([1000, 3000]),
        );
        let [one, two, three] = rig.shares(4100, |key| if key == 2 { 10 } else { 1 });
        assert!(one.abs_diff(3000) <= 30 && two.abs_diff(1000) <= 10 && three.abs_diff(1000) <= 10);
    }
}

#[test]
fn a_higher_priority_goes_first_and_a_key_brings_no_debt_from_another() {
    for scale in SCALES {
        let none = Limit::default();
        let mut rig =
            Rig::new(scaled(scale, limits(none, none, &[(2, weighted(1, 5))])), [1000, 2000, 3000]);
        assert_eq!(rig.shares(100, |_| 1), [0, 100, 0]);
        rig.scheduler
            .set_limits(scaled(scale, limits(none, none, &[(3, weighted(1, -1))])), rig.now);
        let [one, two, three] = rig.shares(100, |_| 1);
        assert!(one.abs_diff(two) <= 2 && three == 0, "{one} {two} {three}");
    }
}

#[test]
fn raising_all_weights_does_not_multiply_the_debt_for_a_batch() {
    let mut rig = Rig::new(DeliveryLimits::default(), [1000, 2000]);
    assert_eq!(rig.shares(2, |key| if key == 1 { 10 } else { 1 }), [10, 1, 0]);
    rig.scheduler.set_limits(scaled(50, DeliveryLimits::default()), rig.now);
    assert_eq!(rig.shares(29, |_| 1), [10, 19, 0]);
}

#[test]
fn a_lower_rate_does_not_charge_for_tokens_that_were_refilled() {
    let mut rig = Rig::new(limits(rate(1000.0), Limit::default(), &[]), [1000]);
    assert_eq!(rig.lease(1000), Some((1000, 1000)));
    rig.complete(1000);
    rig.now.0 += SECOND;
    rig.scheduler.set_limits(limits(rate(0.1), Limit::default(), &[]), rig.now);
    assert_eq!(rig.lease(1000), Some((1000, 1)));
}

#[test]
fn an_endless_supply_of_new_keys_starves_no_old_one() {
    for scale in SCALES {
        let mut rig = Rig::new(scaled(scale, DeliveryLimits::default()), [1000]);
        let mut served = 0;
        for new in 2..102 {
            rig.offer(new * 1000);
            let (partition, _) = rig.lease(1).unwrap();
            if partition == 1000 {
                served += 1;
                rig.complete(partition);
            }
        }
        assert!(served >= 10, "{served}");
    }
}

#[test]
fn a_rate_is_reached_and_exceeded_by_no_more_than_its_burst() {
    for per_second in [0.25, 1.0, 7.5, 5000.0] {
        for is_total in [false, true] {
            let (own, none) = (rate(per_second), Limit::default());
            let limits = if is_total { limits(own, none, &[]) } else { limits(none, own, &[]) };
            let mut rig = Rig::new(limits, 1000..1003);
            let (start, mut delivered, mut wakes) = (rig.now, 0, 0);
            while rig.now.0 < start.0 + 100 * SECOND {
                while let Some((partition, messages)) = rig.lease(7) {
                    delivered += messages;
                    rig.complete(partition);
                }
                let seconds = f64::from(i32::try_from(rig.now.0 - start.0).unwrap()) / 1e6;
                let allowed = per_second * seconds + own.capacity().unwrap();
                assert!((allowed - 1.0..allowed + 0.001).contains(&f64::from(delivered)));
                rig.sleep();
                wakes += 1;
            }
            assert!(wakes <= delivered.min(10_000) + 1, "{wakes} wake-ups for {delivered}");
        }
    }
}

#[test]
fn changed_limits_apply_at_once_and_grant_no_burst() {
    let none = Limit::default();
    let mut rig = Rig::new(limits(none, rate(0.001), &[]), [1000, 1001]);
    assert_eq!((rig.lease(9), rig.lease(9)), (Some((1000, 1)), None));
    rig.scheduler.release((PartitionId(1000), NO_END), Ended::Unmeasured, rig.now);
    rig.scheduler.set_limits(limits(none, rate(0.002), &[]), rig.now);
    rig.sleep();
    assert_eq!(rig.lease(9), None);
    rig.scheduler.set_limits(limits(none, none, &[]), rig.now);
    rig.sleep();
    assert_eq!((rig.now, rig.lease(9)), (Micros(SECOND), Some((1001, 9))));
}

#[test]
fn idle_keys_are_forgotten_in_bounded_steps_once_their_buckets_are_full() {
    let mut rig =
        Rig::new(limits(Limit::default(), rate(0.1), &[]), (1..=10_000).map(|it| it * 1000));
    while let Some((partition, _)) = rig.lease(1) {
        rig.scheduler.release((PartitionId(partition), NO_END), Ended::Unmeasured, rig.now);
    }
    let mut counts = vec![rig.scheduler.key_count()];
    while rig.scheduler.next_due(rig.now).is_some() {
        rig.sleep();
        counts.push(rig.scheduler.key_count());
        assert!(rig.now.0 >= 11 * SECOND || counts.last() == Some(&10_000));
    }
    counts.dedup();
    assert_eq!(counts, [10_000, 5904, 1808, 0]);
}
