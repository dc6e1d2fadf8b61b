//! The options and steps of one seed. A step stays valid when others are removed.

use queen_sim_node::rng::Rng;

use super::model::Key;
use crate::delivery::script::index;

/// The queue's options. Only `unorderedSpread` changes during a script.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    pub(super) retry_limit: u32,
    pub(super) retry_ms: u32,
    pub(super) max_deliveries: u32,
    pub(super) holds: bool,
    pub(super) drops: bool,
    pub(super) delay_s: u32,
    pub(super) window_s: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) leases: Option<u32>,
    pub(super) key_leases: Option<u32>,
    pub(super) has_rate: bool,
    pub(super) shares_time: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pop {
    pub(super) group: usize,
    pub(super) pinned: Option<usize>,
    pub(super) batch: u32,
    pub(super) partitions: u32,
    /// Without a lease, it commits on delivery.
    pub(super) lease_s: Option<i32>,
    pub(super) shares: bool,
    pub(super) separates: bool,
    pub(super) waits: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    Complete,
    Fail,
    Dead,
    /// A plain `retry`.
    Return,
    /// A `retry` with a delay.
    Delay,
    /// The same for the whole key.
    DelayKey,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Route {
    /// For jobs of the chosen live lease.
    Lease(u64),
    /// For any open jobs.
    WithoutLease(Key),
    /// For a job of the chosen lease that is over.
    Stale(u64),
    /// For a separate job of the chosen live lease, and one that the same lease no longer holds.
    Mixed(u64),
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Unordered(bool),
    /// A partition, and a number of jobs.
    Push(usize, usize),
    Pop(Pop),
    Ack(Route, Vec<(u64, Verdict)>),
    Transaction(Route, Vec<(u64, Verdict)>),
    /// These are all planned before the first is committed.
    Race(Vec<Step>),
    /// These share plans. Each is followed by so many rounds. With `true`, commits are held.
    Storm(bool, Vec<(Step, u8)>),
    /// Tenths of a second.
    Advance(i64),
    AbandonPolls,
    Extend(u64),
    Release(u64),
    /// Releases one partition of a lease, or one of its separate jobs.
    ReleasePartition(u64),
    /// Releases a lease whose first open job had started.
    Interrupt(u64),
    Retry(Key),
    /// An unblock that makes a dead letter, of the chosen job if any.
    GiveUp(Key, Option<u64>),
    Seek(Key, u64),
    Position(Key, u64),
    Cancel(usize, u64),
    /// Purges a partition up to the push of the chosen job.
    Purge(usize, u64),
    Erase(usize),
    DeleteCursors(usize),
    /// Pauses or resumes a partition, or else the queue.
    TogglePause(Option<usize>),
    Limits(Limits),
    Retention {
        reclaims: bool,
    },
    Restart {
        checkpoints: bool,
    },
    LeaderChange,
    /// Ends all waits, and completes every job that is left.
    Drain,
}

/// In the order of [`Dice::step`]. The first four are in every script.
const WEIGHTS: [u64; 18] = [10, 26, 20, 8, 8, 6, 1, 4, 5, 2, 4, 2, 1, 2, 3, 6, 3, 3];
const STORM_WEIGHTS: [u64; 16] = [4, 14, 12, 0, 3, 0, 1, 2, 4, 4, 3, 1, 1, 1, 1, 1];

struct Dice {
    rng: Rng,
    has_lines: bool,
    groups: &'static [usize],
    partitions: &'static [usize],
    shares: &'static [bool],
    verdicts: Vec<Verdict>,
    weights: Vec<u64>,
}

pub(super) fn generate(seed: u64, has_lines: bool) -> (Options, Vec<Step>) {
    use Verdict::{Complete, Dead, Delay, DelayKey, Fail, Return};
    let mut rng = Rng::new(seed);
    let verdicts = [Complete, Complete, Complete, Fail, Dead, Return, Delay].into_iter();
    let weights = (0..).zip(WEIGHTS);
    let partitions = if has_lines {
        [&[4][..], &[5], &[4, 5], &[4, 0, 3], &[5, 4, 0, 2, 3]]
    } else {
        [&[0][..], &[2], &[0, 1], &[0, 3], &[0, 1, 2, 3]]
    };
    let mut dice = Dice {
        has_lines,
        groups: [&[0][..], &[0], &[1], &[0, 1]][index(rng.below(4))],
        partitions: partitions[index(rng.below(5))],
        shares: [&[true][..], &[false], &[true, false], &[true, true, false]][index(rng.below(4))],
        verdicts: verdicts.filter(|_| rng.below(3) > 0).chain([Fail]).collect(),
        weights: weights.map(|(at, it)| it * rng.below(2).max((at < 4).into())).collect(),
        rng,
    };
    let options = Options {
        retry_limit: dice.pick(&[0, 1, 2, 5]),
        retry_ms: dice.pick(&[0, 500, 2000, 9000]),
        max_deliveries: dice.pick(&[0, 0, 0, 1, 2, 3]),
        holds: dice.chance(3),
        delay_s: dice.chance(8).into(),
        window_s: dice.chance(8).into(),
        drops: dice.chance(5),
    };
    // The model cannot tell the last delivery from an attempt that key delays have raised.
    if options.max_deliveries == 0 && dice.chance(4) {
        dice.verdicts.push(DelayKey);
    }
    // With fewer than 100 steps, no deadline coincides with one.
    let mut steps: Vec<_> = (0..30 + dice.rng.below(60)).map(|_| dice.step()).collect();
    steps.insert(dice.pick(&[0, 0, 8, 20]), Step::Unordered(true));
    if seed.is_multiple_of(3) {
        let at = index(dice.rng.below(20)) + 8;
        steps.splice(at..at, dice.outage());
        steps.truncate(96);
    }
    if has_lines && seed % 4 == 1 {
        let at = index(dice.rng.below(20));
        steps.splice(at..at, dice.crowd());
        steps.truncate(96);
    }
    steps.extend(dice.chance(2).then(|| dice.storm()));
    steps.push(Step::Drain);
    (options, steps)
}

impl Dice {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[index(self.rng.below(values.len() as u64))]
    }

    fn chance(&mut self, times: u64) -> bool {
        self.rng.below(times) == 0
    }

    fn push(&mut self) -> Step {
        Step::Push(self.pick(self.partitions), self.pick(&[1, 2, 3, 5, 9]))
    }

    fn pop(&mut self) -> Pop {
        let mut pop = Pop {
            group: self.pick(self.groups),
            pinned: self.chance(4).then(|| self.pick(self.partitions)),
            batch: self.pick(&[1, 1, 1, 2, 3, 6]),
            partitions: self.pick(&[1, 1, 3]),
            lease_s: (!self.chance(12)).then(|| self.pick(&[1, 2, 20])),
            shares: self.pick(self.shares),
            waits: self.chance(3),
            separates: self.has_lines && !self.chance(3),
        };
        if pop.separates {
            (pop.batch, pop.partitions) = (self.pick(&[2, 3, 6, 6]), self.pick(&[1, 3, 5, 5]));
        }
        pop
    }

    /// Gives a line so many spans that they stay loaded, and sometimes so many that they are stored
    /// in blocks.
    fn crowd(&mut self) -> [Step; 3] {
        let (jobs, pinned) = (self.pick(&[20, 20, 70]), None);
        let pop = Pop {
            batch: jobs,
            partitions: jobs,
            separates: true,
            waits: false,
            pinned,
            ..self.pop()
        };
        let items = (0..12).map(|_| (self.rng.below(70), self.pick(&self.verdicts.clone())));
        let ack = Step::Ack(Route::Lease(0), items.collect());
        [Step::Push(self.partitions[0], jobs as usize + 3), Step::Pop(pop), ack]
    }

    fn ack(&mut self, route: Route) -> Step {
        let count = self.pick(&[1, 1, 2, 4]);
        let item = |_| (self.rng.below(60), self.pick(&self.verdicts.clone()));
        let items = (0..count).map(item).collect();
        if self.chance(5) { Step::Transaction(route, items) } else { Step::Ack(route, items) }
    }

    /// Stops a partition, and then fails the jobs that it tries.
    fn outage(&mut self) -> Vec<Step> {
        let (group, partition) = (self.groups[0], self.partitions[0]);
        let pop = Pop { group, batch: 1, lease_s: Some(2), waits: false, ..self.pop() };
        let first_eight = (0..8).map(|pick| (pick, Verdict::Fail)).collect();
        let mut steps = vec![
            Step::Unordered(true),
            Step::Push(partition, 30),
            Step::Pop(pop),
            Step::Ack(Route::WithoutLease((group, partition)), first_eight),
        ];
        for _ in 0..4 {
            let fails = Step::Ack(Route::Lease(self.rng.below(60)), vec![(0, Verdict::Fail)]);
            steps.extend([Step::Pop(pop), fails, Step::Advance(10), self.step()]);
        }
        steps
    }

    fn racer(&mut self) -> Step {
        match self.rng.below(12) {
            0..3 => self.push(),
            3..8 => Step::Pop(Pop { waits: true, ..self.pop() }),
            pick => self.ack(Route::Lease(pick)),
        }
    }

    fn storm(&mut self) -> Step {
        self.weights = STORM_WEIGHTS.into();
        let steps = (0..16).map(|_| (self.step(), self.pick(&[0, 0, 0, 1, 1, 2]))).collect();
        Step::Storm(self.chance(2), steps)
    }

    fn step(&mut self) -> Step {
        let mut left = self.rng.below(self.weights.iter().sum());
        let is_hit = |weight: &u64| left.checked_sub(*weight).map(|rest| left = rest).is_none();
        let key = (self.pick(self.groups), self.pick(self.partitions));
        let pick = self.rng.below(60);
        match self.weights.iter().position(is_hit).unwrap() {
            0 => self.push(),
            1 => Step::Pop(self.pop()),
            2 if self.chance(4) => self.ack(Route::WithoutLease(key)),
            2 if self.chance(8) => self.ack(Route::Stale(pick)),
            2 if self.has_lines && self.chance(5) => {
                let route = self.pick(&[Route::Stale(pick), Route::Mixed(pick)]);
                self.ack(route)
            }
            2 => self.ack(Route::Lease(pick)),
            3 => Step::Advance(self.pick(&[3, 5, 10, 20])),
            4 => Step::Unordered(self.chance(2)),
            5 => Step::Race((0..2 + pick % 4).map(|_| self.racer()).collect()),
            6 => Step::AbandonPolls,
            7 if self.chance(3) => Step::Extend(pick),
            7 if pick % 2 == 1 => Step::ReleasePartition(pick),
            7 if pick % 4 == 2 => Step::Interrupt(pick / 4),
            7 => Step::Release(pick),
            8 if self.chance(2) => Step::Retry(key),
            8 => Step::GiveUp(key, self.chance(2).then_some(pick)),
            9 if self.chance(3) => Step::Position(key, pick),
            9 => Step::Seek(key, pick),
            10 => Step::Cancel(key.1, pick),
            11 => Step::Purge(key.1, pick),
            12 if self.chance(2) => Step::Erase(key.1),
            12 => Step::DeleteCursors(key.0),
            13 => Step::TogglePause(self.chance(2).then_some(key.1)),
            14 => Step::Limits(Limits {
                leases: self.pick(&[None, None, Some(2), Some(4)]),
                key_leases: self.pick(&[None, None, Some(1), Some(3)]),
                has_rate: self.chance(4),
                shares_time: self.chance(3),
            }),
            15 => Step::Retention { reclaims: self.chance(4) },
            16 => Step::Restart { checkpoints: self.chance(2) },
            _ => Step::LeaderChange,
        }
    }
}
