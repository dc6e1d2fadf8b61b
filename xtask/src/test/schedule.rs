//! Runs the parts of the test suite concurrently, so that the parts that wait overlap with those that compute.

use std::num::NonZero;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Scope};
use std::time::Instant;

use super::Tally;
use crate::shell;

/// Lines of an error that the list of failures repeats.
const ERROR_LINES: usize = 15;

/// How a part uses the machine. Each lane runs its parts in the order in which they were added.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    /// Mostly waits for other processes or for timeouts. Two run per CPU.
    Waiting,
    /// Keeps a CPU busy, and has deadlines. One runs per CPU.
    Busy,
    /// Computes without any deadline, in processes that it starts with [`shell::nice`]. One runs at a time, and may use all CPUs.
    Background,
    /// One runs at a time.
    Serial,
}

/// The shared state of one run.
pub(crate) struct Schedule {
    /// A word that the name of a part must contain.
    only: Option<String>,
    lanes: [Queue; 4],
    sum: Mutex<Tally>,
    /// The names of the parts that failed, each with its error if it had one.
    failures: Mutex<Vec<String>>,
}

/// A first-come, first-served semaphore.
struct Queue {
    width: usize,
    counts: Mutex<Counts>,
    finished: Condvar,
}

#[derive(Default)]
struct Counts {
    added: usize,
    finished: usize,
}

/// Adds parts to a running schedule. A part can add further ones.
#[derive(Clone, Copy)]
pub(crate) struct Parts<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    schedule: &'env Schedule,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Schedule {
    pub(crate) fn new(only: Option<String>) -> Self {
        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        let queue = |width| Queue { width, counts: Mutex::default(), finished: Condvar::new() };
        let (sum, failures) = Default::default();
        Self { only, lanes: [2 * cpus, cpus, 1, 1].map(queue), sum, failures }
    }

    /// Whether a part of this name runs.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.only.as_deref().is_none_or(|word| name.contains(word))
    }

    /// Whether any part whose name starts with `prefix` can run.
    pub(crate) fn wants_below(&self, prefix: &str) -> bool {
        self.wants(prefix) || self.only.as_deref().is_some_and(|word| word.starts_with(prefix))
    }

    /// Returns when all parts that `add` has added, and those that they added, have finished.
    pub(crate) fn run<'env>(&'env self, add: impl for<'scope> FnOnce(Parts<'scope, 'env>)) {
        thread::scope(|scope| add(Parts { scope, schedule: self }));
    }

    /// Prints the result of a part and adds it to the sum. An error, or a part that tested nothing, counts as one failure.
    pub(crate) fn record(&self, name: &str, started: Instant, result: anyhow::Result<Tally>) {
        let (tally, reason) = match result {
            Ok(tally) if tally != Tally::default() => (tally, String::new()),
            Ok(_) => (Tally::one(false), format!("{name}: nothing was tested\n")),
            Err(reason) => (Tally::one(false), format!("{name}: {reason:#}\n")),
        };
        let (Tally { passed, failed }, took) = (tally, shell::seconds(started));
        println!("{reason}{name:<44} {passed:>5} ok {failed:>3} not ok {took:>9}");
        lock(&self.sum).add(tally);
        if failed > 0 {
            let error = shell::tail(&reason, ERROR_LINES);
            lock(&self.failures).push(format!("failed: {name}\n{error}").trim_end().to_owned());
        }
    }

    /// What failed, to be repeated at the end of a long output.
    pub(crate) fn failures(&self) -> Vec<String> {
        lock(&self.failures).clone()
    }

    pub(crate) fn sum(&self) -> Tally {
        *lock(&self.sum)
    }
}

impl<'scope> Parts<'scope, '_> {
    /// Adds a part, unless `--only` excludes it.
    pub(crate) fn add(
        self,
        lane: Lane,
        name: impl Into<String>,
        run: impl FnOnce() -> anyhow::Result<Tally> + Send + 'scope,
    ) {
        let name = name.into();
        if self.schedule.wants(&name) {
            self.task(lane, move || {
                let started = Instant::now();
                self.schedule.record(&name, started, run());
            });
        }
    }

    /// Adds work that records its own results, if it has any.
    pub(crate) fn task(self, lane: Lane, run: impl FnOnce() + Send + 'scope) {
        let [waiting, busy, background, serial] = &self.schedule.lanes;
        let queue = match lane {
            Lane::Waiting => waiting,
            Lane::Busy => busy,
            Lane::Background => background,
            Lane::Serial => serial,
        };
        let ticket = {
            let mut counts = lock(&queue.counts);
            counts.added += 1;
            counts.added
        };
        self.scope.spawn(move || {
            let is_early = |counts: &mut Counts| ticket > counts.finished + queue.width;
            drop(queue.finished.wait_while(lock(&queue.counts), is_early));
            let _turn = Turn(queue);
            run();
        });
    }

    pub(crate) fn schedule(self) -> &'scope Schedule {
        self.schedule
    }
}

/// Frees a place in a lane, also if its part panics.
struct Turn<'a>(&'a Queue);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        lock(&self.0.counts).finished += 1;
        self.0.finished.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_lane_keeps_its_order_and_overlaps_with_the_others() {
        let (schedule, order, both) =
            (Schedule::new(None), &Mutex::new(Vec::new()), &Barrier::new(2));
        let meet = move || {
            both.wait();
            Ok(Tally::one(true))
        };
        schedule.run(|parts| {
            parts.add(Lane::Serial, "first", meet);
            for number in 0..20 {
                parts.task(Lane::Serial, move || lock(order).push(number));
            }
            parts.task(Lane::Background, move || parts.add(Lane::Busy, "added later", meet));
        });
        assert_eq!(*lock(order), (0..20).collect::<Vec<_>>());
        assert_eq!(schedule.sum(), Tally { passed: 2, failed: 0 });
    }

    #[test]
    fn an_error_and_an_empty_part_fail_and_an_excluded_part_does_not_run() {
        let schedule = Schedule::new(Some("wanted".to_owned()));
        schedule.run(|parts| {
            parts.add(Lane::Busy, "wanted, empty", || Ok(Tally::default()));
            parts.add(Lane::Busy, "wanted, error", || anyhow::bail!("broken"));
            parts.add(Lane::Busy, "other", || Ok(Tally::one(true)));
        });
        assert_eq!(schedule.sum(), Tally { passed: 0, failed: 2 });
        assert!(
            schedule.failures().contains(&"failed: wanted, error\nwanted, error: broken".into())
        );
    }
}
