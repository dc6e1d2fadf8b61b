//! Runs checks concurrently, in the order of their table, as their needs and the CPUs allow.

use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::mpsc;
use std::thread;

use super::checks::Check;

/// How a check uses the machine. A weight is its usual use of one CPU, in percent.
///
/// Each kind has all CPUs to divide among its checks, and a lower priority than the kind before
/// it. Builds and batch work therefore get the time that checks with deadlines leave unused.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// Has leases, elections or timeouts, and can fail if it is starved.
    Deadlines(usize),
    /// Runs Cargo, which uses all CPUs and locks its directory.
    Build,
    /// Only computes.
    Batch(usize),
    /// Measures pauses or needs much memory, so nothing runs beside it.
    Alone,
}

impl Load {
    pub(super) fn niceness(self) -> u8 {
        match self {
            Self::Deadlines(_) | Self::Alone => 0,
            Self::Build => 8,
            Self::Batch(_) => 15,
        }
    }

    fn fits_beside(self, running: impl Iterator<Item = Self>, cpus: usize) -> bool {
        let mut used = 0;
        for other in running {
            match (self, other) {
                (Self::Alone, _) | (_, Self::Alone) | (Self::Build, Self::Build) => return false,
                (Self::Deadlines(own), Self::Deadlines(weight))
                | (Self::Batch(own), Self::Batch(weight)) => {
                    used += weight;
                    if used + own > 100 * cpus {
                        return false;
                    }
                }
                _ => {}
            }
        }
        true
    }
}

/// Calls `execute` for each check whose needs have passed, and returns whether each one passed.
/// A check that could not start is missing from the result.
pub(super) fn run(
    checks: &[Check],
    cpus: usize,
    execute: impl Fn(&Check) -> bool + Sync,
) -> BTreeMap<&str, bool> {
    let mut running = BTreeMap::new();
    let mut results = BTreeMap::new();
    let (sender, finished) = mpsc::channel();
    thread::scope(|scope| {
        loop {
            while let Some((row, check)) = next(checks, &running, &results, cpus) {
                running.insert(row, check.load);
                let sender = &sender;
                let execute = &execute;
                scope.spawn(move || {
                    let passed = panic::catch_unwind(AssertUnwindSafe(|| execute(check)));
                    sender.send((row, &*check.name, passed.unwrap_or(false)))
                });
            }
            let ended = (!running.is_empty()).then(|| finished.recv());
            let Some(Ok((row, name, passed))) = ended else { break };
            running.remove(&row);
            results.insert(name, passed);
        }
    });
    results
}

/// The first check that can start, and its row. `running` has the load of each running row.
fn next<'a>(
    checks: &'a [Check],
    running: &BTreeMap<usize, Load>,
    results: &BTreeMap<&str, bool>,
    cpus: usize,
) -> Option<(usize, &'a Check)> {
    // Later rows leave room for the first waiting one, or light checks would keep a heavy one out.
    let mut reserved = Vec::new();
    checks.iter().enumerate().find(|(row, Check { name, load, needs, .. })| {
        let is_ready = needs.iter().all(|need| results.get(&**need) == Some(&true));
        if !is_ready || running.contains_key(row) || results.contains_key(&**name) {
            return false;
        }
        let fits = load.fits_beside(running.values().copied(), cpus);
        if !fits && reserved.is_empty() && matches!(load, Load::Deadlines(_)) {
            reserved.extend(running.range(row..).map(|(_, later)| later).chain([load]));
        }
        fits && load.fits_beside(reserved.iter().copied(), cpus)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, Mutex};

    use super::super::checks::Suite;
    use super::Load::{Alone, Batch, Build, Deadlines};
    use super::*;

    fn check(name: &str, load: Load, needs: &[&str]) -> Check {
        Check::new(Suite::Standard, name, load, needs, |_| Ok(()))
    }

    #[test]
    fn checks_with_deadlines_never_ask_for_more_than_the_cpus() {
        let fits = |load: Load, running: &[Load]| load.fits_beside(running.iter().copied(), 2);
        assert!(fits(Deadlines(50), &[Deadlines(100), Deadlines(50), Build, Batch(200)]));
        assert!(!fits(Deadlines(60), &[Deadlines(100), Deadlines(50)]));
        assert!(fits(Deadlines(900), &[Build]), "a check that is too heavy must still run");
        assert!(!fits(Alone, &[Batch(1)]) && !fits(Batch(1), &[Alone]));
    }

    #[test]
    fn light_checks_leave_room_for_an_earlier_heavy_one() {
        let checks = [150, 150, 40, 40].map(|weight| check("", Deadlines(weight), &[]));
        let beside = |row: usize| {
            let running = [(row, checks[row].load), (0, Deadlines(100))].into();
            next(&checks, &running, &BTreeMap::new(), 2).map(|(row, _)| row)
        };
        assert_eq!(beside(0), Some(2));
        assert_eq!(beside(2), None);
    }

    #[test]
    fn builds_keep_their_order_and_overlap_with_tests() {
        let checks = [
            check("a", Build, &[]),
            check("test", Deadlines(100), &["a"]),
            check("b", Build, &[]),
            check("c", Build, &[]),
        ];
        let order = Mutex::new(String::new());
        let both = Barrier::new(2);
        run(&checks, 1, |check| {
            if matches!(&*check.name, "test" | "b") {
                both.wait();
            }
            order.lock().unwrap().push_str(check.name.trim_start_matches("test"));
            true
        });
        assert_eq!(*order.lock().unwrap(), "abc");
    }

    #[test]
    fn a_failure_stops_only_the_checks_that_need_it() {
        let checks = [check("a", Build, &[]), check("b", Build, &["a"]), check("c", Build, &[])];
        let results = run(&checks, 2, |check| check.name != "a");
        assert_eq!(results, [("a", false), ("c", true)].into());
    }
}
