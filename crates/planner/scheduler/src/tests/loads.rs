//! Workers under shared time. Each pops when its job ends. Most tests have sixteen, which start at
//! staggered times.

use std::collections::{BTreeMap, VecDeque};

use queen_model::Share;

use super::*;

const MS: i64 = 1000;
const FAST: i64 = 30 * MS;
const DEAD: i64 = 15 * SECOND;
const HANGS: i64 = 100_000 * SECOND;

enum Event {
    Free,
    /// The free workers pop.
    Pop,
    /// A job arrives in the first partition of this key.
    Push(u64),
    /// The backoff of this partition ends.
    Ready(u64),
    /// The lease of this partition ends.
    Done(u64),
}

#[derive(Default)]
struct Customer {
    job_us: i64,
    /// Its backoffs take half of this to all of it.
    backoff_us: i64,
    has_backlog: bool,
    /// The arrival times of its unfinished jobs, unless it has a backlog.
    jobs: VecDeque<i64>,
    waits: Vec<i64>,
    busy_us: i64,
    last_start: i64,
    longest_gap: i64,
}

struct Pool {
    rig: Rig,
    limits: DeliveryLimits,
    customers: BTreeMap<u64, Customer>,
    events: BTreeMap<(i64, i64), Event>,
    /// The start of each lease.
    leases: BTreeMap<u64, i64>,
    free: usize,
    random: i64,
    /// By how much a job may be shorter or longer than its key's time.
    jitter_percent: i64,
}

impl Pool {
    fn new(scale: u32, weights: &[(u64, KeyLimits)]) -> Self {
        let mut pool = Self::with_workers(0, scale, weights);
        for _ in 0..16 {
            let start = pool.below(DEAD);
            pool.after(start, Event::Free);
        }
        pool
    }

    /// These workers are all free at the start.
    fn with_workers(free: usize, scale: u32, weights: &[(u64, KeyLimits)]) -> Self {
        let mut limits = scaled(scale, limits(Limit::default(), Limit::default(), weights));
        limits.share = Share::Time;
        let rig = Rig::new(limits.clone(), []);
        let (customers, events, leases) = Default::default();
        let mut pool =
            Self { rig, limits, customers, events, leases, free, random: 1, jitter_percent: 10 };
        if free > 0 {
            pool.after(0, Event::Pop);
        }
        pool
    }

    fn below(&mut self, end: i64) -> i64 {
        self.random = self.random * 48_271 % 0x7fff_ffff;
        self.random % end
    }

    fn after(&mut self, delay_us: i64, event: Event) {
        let unique = self.below(i64::MAX);
        self.events.insert((self.rig.now.0 + delay_us, unique), event);
    }

    fn backlog(&mut self, key: u64, partitions: u64, job_us: i64, backoff_us: i64) {
        let customer = Customer { job_us, backoff_us, has_backlog: true, ..Customer::default() };
        self.customers.insert(key, customer);
        (0..partitions).for_each(|at| self.rig.offer(key * 1000 + at));
    }

    fn arrivals(&mut self, key: u64, job_us: i64, times: impl IntoIterator<Item = i64>) {
        self.customers.insert(key, Customer { job_us, ..Customer::default() });
        times.into_iter().for_each(|time| self.after(time, Event::Push(key)));
    }

    fn handle(&mut self, event: &Event) {
        let now = self.rig.now;
        match *event {
            Event::Free => self.free += 1,
            Event::Pop => {}
            Event::Ready(partition) => self.rig.offer(partition),
            Event::Push(key) => {
                self.customers.get_mut(&key).unwrap().jobs.push_back(now.0);
                if !self.leases.contains_key(&(key * 1000)) {
                    self.rig.offer(key * 1000);
                }
            }
            Event::Done(partition) => {
                let lease_us = now.0 - self.leases.remove(&partition).unwrap();
                self.rig.scheduler.release(
                    (PartitionId(partition), NO_END),
                    Ended::After { lease_us },
                    now,
                );
                self.free += 1;
                let customer = self.customers.get_mut(&(partition / 1000)).unwrap();
                customer.busy_us += lease_us;
                customer.jobs.pop_front();
                if let half @ 1.. = customer.backoff_us / 2 {
                    let backoff_us = half + self.below(half);
                    self.after(backoff_us, Event::Ready(partition));
                } else if customer.has_backlog || !customer.jobs.is_empty() {
                    self.rig.offer(partition);
                }
            }
        }
    }

    /// The figures of the customers are those of the last run.
    fn run(&mut self, seconds: i64) {
        self.run_until(self.rig.now.0 + seconds * SECOND);
    }

    fn run_until(&mut self, end: i64) {
        let start = self.rig.now.0;
        for it in self.customers.values_mut() {
            (it.waits, it.busy_us, it.last_start, it.longest_gap) = (Vec::new(), 0, start, 0);
        }
        while let Some(next) = self.events.first_entry().filter(|it| it.key().0 <= end) {
            let ((now, _), event) = next.remove_entry();
            self.rig.now = Micros(now);
            self.rig.scheduler.fire(self.rig.now);
            self.handle(&event);
            while self.free > 0
                && let Some((partition, _)) = self.pop()
            {
                self.leases.insert(partition, now);
                let it = self.customers.get_mut(&(partition / 1000)).unwrap();
                it.waits.extend(it.jobs.front().map(|arrived| now - arrived));
                (it.longest_gap, it.last_start) = (it.longest_gap.max(now - it.last_start), now);
                let jitter_us = it.job_us * self.jitter_percent / 100;
                let job_us = it.job_us - jitter_us + self.below(2 * jitter_us + 1);
                self.after(job_us, Event::Done(partition));
            }
            if self.limits.total.rate_per_second.is_some()
                && let Some(due) = self.rig.scheduler.next_due(self.rig.now)
            {
                self.events.entry((due.0, 0)).or_insert(Event::Pop);
            }
        }
        for it in self.customers.values_mut() {
            it.longest_gap = it.longest_gap.max(end - it.last_start);
            it.waits.extend(it.jobs.iter().map(|arrived| end - arrived));
            it.waits.sort_unstable();
        }
    }

    fn pop(&mut self) -> Option<(u64, u32)> {
        let leased = self.rig.lease(1);
        self.free -= usize::from(leased.is_some());
        self.rig.scheduler.note_free_slots(u32::try_from(self.free).unwrap(), self.rig.now);
        leased
    }

    fn set_rate(&mut self, per_second: f64) {
        self.limits.total = rate(per_second);
        self.rig.scheduler.set_limits(self.limits.clone(), self.rig.now);
    }

    fn change_leader(&mut self) {
        let ready = self.rig.scheduler.take_partitions();
        let Rig { scheduler, now } = &mut self.rig;
        *scheduler = Scheduler::default();
        scheduler.set_limits(self.limits.clone(), *now);
        for partition in self.leases.keys().copied().map(PartitionId) {
            scheduler.charge(whole(key(partition)), 0, *now);
            scheduler.delivered((partition, NO_END), 1, *now);
        }
        for partition in ready {
            self.rig.offer(partition.0);
        }
    }

    fn leases_of(&self, key: u64) -> usize {
        self.leases.range(key * 1000..(key + 1) * 1000).count()
    }

    fn percent(&self, key: u64) -> i64 {
        let all: i64 = self.customers.values().map(|it| it.busy_us).sum();
        (self.customers[&key].busy_us * 100 + all / 2) / all
    }

    /// The median and the 99th percentile.
    fn waits_ms(&self, key: u64) -> [i64; 2] {
        let waits = &self.customers[&key].waits;
        [50, 99].map(|rank| waits[waits.len() * rank / 100] / MS)
    }

    fn longest_gap_s(&self) -> i64 {
        let backlogs = self.customers.values().filter(|it| it.has_backlog);
        backlogs.map(|it| it.longest_gap).max().unwrap() / SECOND
    }
}

/// The healthy key is the last that a new leader finds.
const HEALTHY: u64 = 999;

fn beside_dead(scale: u32, dead: u64, backoff_s: i64, every_ms: i64) -> Pool {
    let mut pool = Pool::new(scale, &[]);
    (1..=dead).for_each(|key| pool.backlog(key, 1, DEAD, backoff_s * SECOND));
    pool.arrivals(HEALTHY, FAST, (0..4_000_000 / every_ms).map(|at| at * every_ms * MS));
    pool.run(600);
    pool
}

#[test]
fn short_and_long_jobs_get_the_same_time() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[]);
        pool.backlog(1, 64, FAST, 0);
        pool.backlog(2, 64, 3 * SECOND, 0);
        pool.run(20);
        pool.run(60);
        assert_eq!(pool.percent(1), 50);
    }
}

#[test]
fn a_healthy_key_waits_for_little_more_than_a_free_slot() {
    for scale in SCALES {
        for (dead, backoff_s, every_ms, [median_ms, p99_ms]) in [
            (32, 1, 500, [1400, 6600]),
            (200, 1, 1000, [1500, 5400]),
            (200, 1, 60_000, [800, 5600]),
            (100, 60, 500, [1700, 7300]),
        ] {
            let mut pool = beside_dead(scale, dead, backoff_s, every_ms);
            pool.run(3000);
            let found @ [median, p99] = pool.waits_ms(HEALTHY);
            assert!(median < median_ms * 3 / 2 && p99 < p99_ms * 3 / 2, "{dead}: {found:?}");
            // One turn of every key takes less than a second for each.
            assert!(pool.longest_gap_s() < 2 * dead.cast_signed(), "{dead}");
        }
    }
}

/// The worker that ends a gap serves the waiting jobs, and so falls back towards the next worker.
#[test]
fn with_equal_timeouts_a_healthy_key_waits_for_at_most_one_of_them() {
    for scale in SCALES {
        let mut pool = beside_dead(scale, 32, 1, 500);
        pool.jitter_percent = 0;
        pool.run(3000);
        assert!(pool.waits_ms(HEALTHY)[1] < DEAD / MS);
    }
}

#[test]
fn a_weight_gives_its_share_among_more_keys_than_workers() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[(1, weighted(10, 0))]);
        (1..=31).for_each(|key| pool.backlog(key, 64, SECOND, 0));
        pool.run(30);
        pool.run(300);
        assert_eq!(pool.percent(1), 25);
    }
}

#[test]
fn a_key_that_turns_slow_does_not_take_every_worker() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[]);
        (1..=2).for_each(|key| pool.backlog(key, 64, FAST, 0));
        pool.run(20);
        pool.customers.get_mut(&2).unwrap().job_us = DEAD;
        pool.run(40);
        assert!(pool.customers[&1].longest_gap <= 70 * MS);
    }
}

#[test]
fn an_overload_of_new_keys_starves_no_slow_key() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[]);
        pool.backlog(1, 1, 3 * SECOND, 0);
        // 17.6 jobs of a second arrive each second.
        for key in 2..5280 {
            pool.arrivals(key, SECOND, [key.cast_signed() * 10 * SECOND / 176]);
        }
        pool.run(300);
        assert!(pool.longest_gap_s() < 86 * 3 / 2, "{}", pool.longest_gap_s());
    }
}

#[test]
fn a_new_leader_serves_every_key_and_learns_their_times_again() {
    for scale in SCALES {
        let mut pool = beside_dead(scale, 32, 1, 500);
        for _ in 0..5 {
            pool.change_leader();
            pool.run(90);
            assert!(pool.longest_gap_s() < 64 && pool.waits_ms(HEALTHY)[1] < 32_000);
        }
        pool.run(300);
        assert!(pool.waits_ms(HEALTHY)[0] < 2100);
    }
}

#[test]
fn one_timeout_does_not_put_a_healthy_key_behind_the_dead_ones() {
    for scale in SCALES {
        let mut pool = beside_dead(scale, 200, 1, 4000);
        for _ in 0..4 {
            pool.customers.get_mut(&HEALTHY).unwrap().job_us = DEAD;
            while !pool.leases.contains_key(&(HEALTHY * 1000)) {
                pool.run(4);
            }
            pool.customers.get_mut(&HEALTHY).unwrap().job_us = FAST;
            pool.run(500);
            assert!(pool.customers[&HEALTHY].longest_gap < DEAD + 10 * SECOND);
        }
    }
}

#[test]
fn equal_weights_do_not_multiply_the_debt_for_idle_workers() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[1, 2, 3].map(|key| (key, weighted(100, 0))));
        pool.backlog(1, 64, SECOND, 0);
        pool.backlog(2, 1, 10 * SECOND, 0);
        pool.run(100);
        pool.backlog(3, 64, SECOND, 0);
        pool.run(60);
        assert!(pool.customers[&1].longest_gap < 3 * SECOND);
    }
}

/// Keys from 1 on have so many partitions with jobs of 2 s. Just before the jobs of one round end,
/// 20 keys with short jobs arrive. Returns the wait of key 1 for its next job, in milliseconds.
fn wait_after_a_crowd_arrives(mut pool: Pool, partitions: &[u64], rounds: i64) -> i64 {
    pool.jitter_percent = 0;
    (1..).zip(partitions).for_each(|(key, count)| pool.backlog(key, *count, 2 * SECOND, 0));
    let end = pool.rig.now.0 + rounds * 2 * SECOND;
    pool.run_until(end - 10 * MS);
    pool.rig.now = Micros(end - 10 * MS);
    (101..=120).for_each(|key| pool.backlog(key, 64, 80 * MS, 0));
    let next_start = (0..).find_map(|step| {
        pool.run_until(end + step * 100 * MS);
        pool.leases.range(1000..2000).map(|(_, start)| *start).find(|start| *start >= end)
    });
    // After that job, it has about its share, a 21st.
    pool.run(60);
    assert!(pool.percent(1) <= 6, "{}%", pool.percent(1));
    (next_start.unwrap() - end) / MS
}

#[test]
fn time_that_no_other_key_wanted_is_free() {
    for (scale, rounds) in SCALES.into_iter().flat_map(|scale| [(scale, 1), (scale, 30)]) {
        let loads: [(_, &[u64]); 5] =
            [(4, &[4]), (4, &[64]), (16, &[4]), (16, &[12, 1, 1]), (16, &[64])];
        let waits = loads.map(|(workers, partitions)| {
            wait_after_a_crowd_arrives(Pool::with_workers(workers, scale, &[]), partitions, rounds)
        });
        // One turn of each new key takes 400 ms on four workers.
        assert!(waits.iter().all(|wait| *wait <= 500), "{waits:?} after {rounds} rounds");
    }
}

#[test]
fn new_keys_are_not_repaid_for_the_waits_of_others() {
    for scale in SCALES {
        // Key 2 waits, with the same priority or with a lower one.
        let waits = [0, -1].map(|priority| {
            let pool = Pool::with_workers(8, scale, &[(2, weighted(1, priority))]);
            wait_after_a_crowd_arrives(pool, &[64, 64], 1)
        });
        assert!(waits.iter().all(|wait| *wait <= 1000), "{waits:?}");
    }
}

/// The broker finds new keys at a pop, which can follow the acks of all running jobs.
#[test]
fn free_time_does_not_delay_a_key_that_ends_its_jobs_before_new_keys_are_found() {
    for scale in SCALES {
        let mut pool = Pool::with_workers(4, scale, &[]);
        // This gives new keys a shorter estimate than that of key 1.
        pool.arrivals(2, FAST, [0]);
        pool.run(1);
        pool.backlog(1, 4, 2 * SECOND, 10 * MS);
        pool.after(0, Event::Pop);
        pool.jitter_percent = 0;
        pool.run(2);
        (101..=120).for_each(|key| pool.backlog(key, 64, 80 * MS, 0));
        pool.run(1);
        assert_eq!(pool.leases_of(1), 1);
    }
}

#[test]
fn free_time_does_not_put_slow_keys_before_a_new_one() {
    for (scale, workers) in SCALES.into_iter().flat_map(|scale| [(scale, 1), (scale, 16)]) {
        let mut pool = Pool::with_workers(workers, scale, &[]);
        (1..=workers as u64).for_each(|key| pool.backlog(key, 1, DEAD, 0));
        for key in 101..=120 {
            pool.run(97);
            let ends = pool.events.iter().filter(|(_, event)| matches!(event, Event::Done(_)));
            let next_end = ends.map(|((at, _), _)| *at).min().unwrap();
            pool.arrivals(key, FAST, [0]);
            pool.run_until(next_end);
            assert_eq!(pool.leases_of(key), 1, "key {key} on {workers} workers");
        }
    }
}

/// Keys from 1 on have these weights, and backlogs of short jobs.
fn with_weights(workers: usize, scale: u32, weights: &[u32]) -> Pool {
    let terms: Vec<_> = (1..).zip(weights).map(|(key, it)| (key, weighted(*it, 0))).collect();
    let mut pool = Pool::with_workers(workers, scale, &terms);
    (1..=weights.len() as u64).for_each(|key| pool.backlog(key, 64, 200 * MS, 0));
    pool
}

#[test]
fn a_key_that_hangs_holds_its_share_of_the_slots_and_at_most_one_more() {
    let loads: [(&[u32], _); 10] = [
        (&[1, 1], 8),
        (&[50, 50], 8),
        (&[50, 51], 8),
        (&[51, 50], 8),
        (&[2, 3], 7),
        (&[3, 2], 10),
        (&[1, 100], 1),
        (&[100, 1], 16),
        (&[50, 50, 1], 9),
        (&[50, 50, 1, 1, 1, 1], 9),
    ];
    for (weights, most) in loads {
        let held = SCALES.map(|scale| {
            let mut pool = with_weights(16, scale, weights);
            pool.run(10);
            pool.customers.get_mut(&1).unwrap().job_us = HANGS;
            pool.run(60);
            pool.leases_of(1)
        });
        assert!(
            held[0] == held[1] && (most - 1..=most).contains(&held[0]),
            "{weights:?}: {held:?}"
        );
    }
}

#[test]
fn a_small_weight_does_not_count_once_its_key_is_idle() {
    let mut pool = with_weights(16, 1, &[50, 50]);
    pool.arrivals(3, FAST, [0]);
    pool.run(10);
    pool.customers.get_mut(&1).unwrap().job_us = HANGS;
    pool.run(60);
    assert_eq!(pool.leases_of(1), 8);
}

#[test]
fn shares_follow_the_ratio_of_the_weights_with_few_workers_and_with_many() {
    let loads: [&[u32]; 5] = [&[51, 50], &[3, 2], &[9, 1], &[100, 1], &[50, 50, 1]];
    for (weights, workers) in loads.into_iter().flat_map(|it| [1, 3, 16].map(|count| (it, count))) {
        let due = i64::from(weights[0] * 100 / weights.iter().sum::<u32>());
        for scale in SCALES {
            let mut pool = with_weights(workers, scale, weights);
            pool.run(100);
            let found = pool.percent(1);
            assert!(found.abs_diff(due) <= 1, "{weights:?} on {workers}: {found}%");
        }
    }
}

#[test]
fn a_large_weight_that_uses_one_slot_does_not_change_the_shares_of_the_others() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[(1, weighted(10, 0)), (32, weighted(200, 0))]);
        (1..=31).for_each(|key| pool.backlog(key, 64, SECOND, 0));
        pool.backlog(32, 1, SECOND, 0);
        pool.run(30);
        pool.run(300);
        // A quarter of 15 slots.
        assert_eq!(pool.percent(1), 23);
    }
}

#[test]
fn multiplying_all_weights_while_jobs_run_changes_nothing() {
    for (before, after) in [(1, 50), (50, 1)] {
        let mut pool = beside_dead(before, 32, 1, 500);
        pool.limits.keys.clear();
        pool.rig.scheduler.set_limits(scaled(after, pool.limits.clone()), pool.rig.now);
        pool.run(600);
        let mut unchanged = beside_dead(before, 32, 1, 500);
        unchanged.run(600);
        let [found, expected] =
            [pool, unchanged].map(|it| (it.longest_gap_s(), it.waits_ms(HEALTHY)));
        assert_eq!(found, expected);
    }
}

/// Sixteen workers with a rate of 5, and ten keys with backlogs of short jobs.
fn under_a_rate(scale: u32, weights: &[(u64, KeyLimits)]) -> Pool {
    let mut pool = Pool::with_workers(16, scale, weights);
    pool.set_rate(5.0);
    (1..=10).for_each(|key| pool.backlog(key, 64, 100 * MS, 0));
    pool
}

#[test]
fn under_a_rate_a_long_job_does_not_delay_the_next_one_of_its_key() {
    for (scale, job_s) in SCALES.into_iter().flat_map(|scale| [(scale, 3), (scale, 300)]) {
        let mut pool = under_a_rate(scale, &[]);
        pool.arrivals(HEALTHY, job_s * SECOND, [5 * SECOND, (job_s * 2 + 10) * SECOND]);
        pool.run(job_s * 4 + 300);
        // One turn of each key takes 2.2 s.
        assert!(pool.waits_ms(HEALTHY)[1] <= 2500, "{:?}", pool.customers[&HEALTHY].waits);
    }
}

#[test]
fn under_a_rate_a_running_job_does_not_delay_the_next_one_of_its_key() {
    for scale in SCALES {
        let mut pool = under_a_rate(scale, &[]);
        pool.backlog(11, 3, HANGS, 0);
        pool.run(10);
        assert_eq!(pool.leases_of(11), 3);
    }
}

#[test]
fn under_a_rate_keys_that_hang_leave_slots_to_a_healthy_one() {
    for (workers, hanging, apart_s) in [(4, 3, 3), (8, 4, 3), (8, 7, 0), (16, 10, 4)] {
        let mut pool = Pool::with_workers(workers, 1, &[]);
        pool.set_rate(5.0);
        pool.backlog(HEALTHY, 64, 50 * MS, 0);
        pool.run(3);
        for key in 1..=hanging {
            pool.backlog(key, 20, HANGS, 0);
            pool.run(apart_s);
        }
        pool.run(10);
        pool.run(60);
        assert!(pool.customers[&HEALTHY].longest_gap < SECOND, "{hanging} on {workers} workers");
    }
}

#[test]
fn a_rate_is_shared_by_weight() {
    for (scale, workers) in SCALES.into_iter().flat_map(|scale| [(scale, 1), (scale, 16)]) {
        let mut pool = under_a_rate(scale, &[(1, weighted(3, 0))]);
        pool.free = workers;
        pool.run(600);
        assert_eq!(pool.percent(1), 25, "{workers} workers");
    }
}

#[test]
fn a_rate_does_not_prolong_a_debt_of_time() {
    for scale in SCALES {
        let gaps = [None, Some(5.0)].map(|rate| {
            let mut pool = Pool::with_workers(4, scale, &[]);
            (1..=10).for_each(|key| pool.backlog(key, 64, 100 * MS, 0));
            pool.backlog(11, 1, 20 * SECOND, 0);
            pool.run(25);
            rate.inspect(|rate| pool.set_rate(*rate));
            pool.run(300);
            pool.customers[&11].longest_gap
        });
        assert!(gaps[1] <= gaps[0], "{gaps:?}");
    }
}

#[test]
fn a_slow_key_has_only_its_share_of_one_worker_under_a_rate() {
    for scale in SCALES {
        let mut pool = Pool::with_workers(1, scale, &[]);
        pool.set_rate(5.0);
        (1..=10).for_each(|key| pool.backlog(key, 64, 100 * MS, 0));
        pool.backlog(11, 1, 10 * SECOND, 0);
        pool.run(2000);
        let percent = pool.customers[&11].busy_us * 100 / (2000 * SECOND);
        assert!((6..=12).contains(&percent), "{percent}%");
    }
}

#[test]
fn time_is_shared_under_a_rate_that_the_workers_cannot_reach() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[]);
        pool.set_rate(1000.0);
        pool.backlog(1, 64, FAST, 0);
        pool.backlog(2, 64, 3 * SECOND, 0);
        pool.run(20);
        pool.run(60);
        assert_eq!(pool.percent(1), 50);
    }
}

#[test]
fn a_key_with_short_jobs_keeps_most_of_a_rate_beside_one_that_would_fill_the_workers() {
    for scale in SCALES {
        let mut pool = Pool::new(scale, &[]);
        pool.set_rate(100.0);
        pool.backlog(1, 64, FAST, 0);
        pool.backlog(2, 64, 3 * SECOND, 0);
        pool.run(20);
        pool.run(60);
        let short = &pool.customers[&1];
        assert!(short.longest_gap < 100 * MS && short.busy_us / FAST > 90 * 60);
    }
}
