//! Sixteen workers under shared time. Each pops when its job ends, and they start at staggered times.

use std::collections::{BTreeMap, VecDeque};

use queen_model::Share;

use super::*;

const MS: i64 = 1000;
const FAST: i64 = 30 * MS;
const DEAD: i64 = 15 * SECOND;

enum Event {
    Free,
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
    fn new(weights: &[(u64, KeyLimits)]) -> Self {
        let mut limits = limits(Limit::default(), Limit::default(), weights);
        limits.share = Share::Time;
        let rig = Rig::new(limits.clone(), []);
        let (customers, events, leases) = Default::default();
        let mut pool =
            Self { rig, limits, customers, events, leases, free: 0, random: 1, jitter_percent: 10 };
        for _ in 0..16 {
            let start = pool.below(DEAD);
            pool.after(start, Event::Free);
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
        let (start, end) = (self.rig.now.0, self.rig.now.0 + seconds * SECOND);
        for it in self.customers.values_mut() {
            (it.waits, it.busy_us, it.last_start, it.longest_gap) = (Vec::new(), 0, start, 0);
        }
        while let Some(next) = self.events.first_entry().filter(|it| it.key().0 <= end) {
            let ((now, _), event) = next.remove_entry();
            self.rig.now = Micros(now);
            self.rig.scheduler.fire(self.rig.now);
            self.handle(&event);
            while self.free > 0
                && let Some((partition, _)) = self.rig.lease(1)
            {
                self.free -= 1;
                self.leases.insert(partition, now);
                let it = self.customers.get_mut(&(partition / 1000)).unwrap();
                it.waits.extend(it.jobs.front().map(|arrived| now - arrived));
                (it.longest_gap, it.last_start) = (it.longest_gap.max(now - it.last_start), now);
                let jitter_us = it.job_us * self.jitter_percent / 100;
                let job_us = it.job_us - jitter_us + self.below(2 * jitter_us + 1);
                self.after(job_us, Event::Done(partition));
            }
        }
        for it in self.customers.values_mut() {
            it.longest_gap = it.longest_gap.max(end - it.last_start);
            it.waits.extend(it.jobs.iter().map(|arrived| end - arrived));
            it.waits.sort_unstable();
        }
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

fn beside_dead(dead: u64, backoff_s: i64, every_ms: i64) -> Pool {
    let mut pool = Pool::new(&[]);
    (1..=dead).for_each(|key| pool.backlog(key, 1, DEAD, backoff_s * SECOND));
    pool.arrivals(HEALTHY, FAST, (0..4_000_000 / every_ms).map(|at| at * every_ms * MS));
    pool.run(600);
    pool
}

#[test]
fn short_and_long_jobs_get_the_same_time() {
    let mut pool = Pool::new(&[]);
    pool.backlog(1, 64, FAST, 0);
    pool.backlog(2, 64, 3 * SECOND, 0);
    pool.run(20);
    pool.run(60);
    assert_eq!(pool.percent(1), 50);
}

#[test]
fn a_healthy_key_waits_for_little_more_than_a_free_slot() {
    for (dead, backoff_s, every_ms, [median_ms, p99_ms]) in [
        (32, 1, 500, [1400, 6600]),
        (200, 1, 1000, [1500, 5400]),
        (200, 1, 60_000, [800, 5600]),
        (100, 60, 500, [1700, 7300]),
    ] {
        let mut pool = beside_dead(dead, backoff_s, every_ms);
        pool.run(3000);
        let found @ [median, p99] = pool.waits_ms(HEALTHY);
        assert!(median < median_ms * 3 / 2 && p99 < p99_ms * 3 / 2, "{dead}: {found:?}");
        // One turn of every key takes less than a second for each.
        assert!(pool.longest_gap_s() < 2 * dead.cast_signed(), "{dead}");
    }
}

/// The worker that ends a gap serves the waiting jobs, and so falls back towards the next worker.
#[test]
fn with_equal_timeouts_a_healthy_key_waits_for_at_most_one_of_them() {
    let mut pool = beside_dead(32, 1, 500);
    pool.jitter_percent = 0;
    pool.run(3000);
    assert!(pool.waits_ms(HEALTHY)[1] < DEAD / MS);
}

#[test]
fn a_weight_gives_its_share_among_more_keys_than_workers() {
    let mut pool = Pool::new(&[(1, weighted(10, 0))]);
    (1..=31).for_each(|key| pool.backlog(key, 64, SECOND, 0));
    pool.run(30);
    pool.run(300);
    assert_eq!(pool.percent(1), 25);
}

#[test]
fn a_key_that_turns_slow_does_not_take_every_worker() {
    let mut pool = Pool::new(&[]);
    (1..=2).for_each(|key| pool.backlog(key, 64, FAST, 0));
    pool.run(20);
    pool.customers.get_mut(&2).unwrap().job_us = DEAD;
    pool.run(40);
    assert!(pool.customers[&1].longest_gap <= 70 * MS);
}

#[test]
fn an_overload_of_new_keys_starves_no_slow_key() {
    let mut pool = Pool::new(&[]);
    pool.backlog(1, 1, 3 * SECOND, 0);
    // 17.6 jobs of a second arrive each second.
    for key in 2..5280 {
        pool.arrivals(key, SECOND, [key.cast_signed() * 10 * SECOND / 176]);
    }
    pool.run(300);
    assert!(pool.longest_gap_s() < 86 * 3 / 2, "{}", pool.longest_gap_s());
}

#[test]
fn a_new_leader_serves_every_key_and_learns_their_times_again() {
    let mut pool = beside_dead(32, 1, 500);
    for _ in 0..5 {
        pool.change_leader();
        pool.run(90);
        assert!(pool.longest_gap_s() < 64 && pool.waits_ms(HEALTHY)[1] < 32_000);
    }
    pool.run(300);
    assert!(pool.waits_ms(HEALTHY)[0] < 2100);
}

#[test]
fn one_timeout_does_not_put_a_healthy_key_behind_the_dead_ones() {
    let mut pool = beside_dead(200, 1, 4000);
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

#[test]
fn equal_weights_do_not_multiply_the_debt_for_idle_workers() {
    let mut pool = Pool::new(&[1, 2, 3].map(|key| (key, weighted(100, 0))));
    pool.backlog(1, 64, SECOND, 0);
    pool.backlog(2, 1, 10 * SECOND, 0);
    pool.run(100);
    pool.backlog(3, 64, SECOND, 0);
    pool.run(60);
    assert!(pool.customers[&1].longest_gap < 3 * SECOND);
}
