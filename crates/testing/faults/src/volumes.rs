//! A node's background jobs on small, real and nearly full file systems.
//!
//! Each case mounts a volume of its own and runs a node on it with the default settings. The cases
//! mostly wait for checkpoints, so several run at once.

mod cluster;
mod late;
mod ledger;
mod mixed;
mod rig;
mod shared;
mod tight;

use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::Result;
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;

/// How full the volumes of one seed are, in percent.
const LEVELS: [u64; 6] = [50, 70, 78, 83, 90, 95];
/// The release that could fill a volume with an erasure's copies.
pub const FILLING_RELEASE: &str = "22effbb3";
const CASES_AT_ONCE: usize = 4;

/// Works in a scratch directory, and returns what it measured.
type Case<'a> = Box<dyn FnOnce(&Path) -> Result<String> + Send + 'a>;

/// Runs the three-node cases whose name contains `only`. `move_commands` are the shell commands of
/// the guide to moving a cluster to larger volumes.
pub fn run_clusters(binary: &Path, move_commands: &[&str], only: &str) -> Tally {
    let moved = |base: &Path| cluster::move_to_larger_volumes(base, binary, move_commands);
    let mut cases: Vec<(String, Case<'_>)> =
        vec![("move to larger volumes".to_owned(), Box::new(moved))];
    for (name, case) in cluster::SNAPSHOT_CASES {
        cases.push((name.to_owned(), Box::new(move |base| case(base, binary))));
    }
    run_all(cases, only)
}

/// Runs the cases whose name contains `only` in which a node takes over a volume that `old` has
/// filled. That is a build of [`FILLING_RELEASE`].
pub fn run_takeovers(binary: &Path, old: &Path, only: &str) -> Tally {
    let mut cases: Vec<(String, Case<'_>)> = Vec::new();
    for (name, content) in tight::CONTENTS {
        let left = move |base: &Path| tight::take_over(base, (old, binary), content);
        cases.push((format!("{name}, left by {FILLING_RELEASE}"), Box::new(left)));
    }
    run_all(cases, only)
}

/// Runs the other single-node cases whose name contains `only`.
pub fn run(binary: &Path, seeds: impl IntoIterator<Item = u64>, only: &str) -> Tally {
    let mut cases: Vec<(String, Case<'_>)> = Vec::new();
    for seed in seeds {
        for percent in LEVELS {
            let case = move |base: &Path| mixed::run(base, binary, percent, seed);
            cases.push((format!("mixed, {percent}% full, seed {seed}"), Box::new(case)));
        }
        let case = move |base: &Path| shared::run(base, binary, seed);
        cases.push((format!("shared log, seed {seed}"), Box::new(case)));
    }
    for (name, content) in tight::CONTENTS {
        let fresh = move |base: &Path| tight::erase(base, binary, content);
        cases.push((format!("erasure of {name}"), Box::new(fresh)));
    }
    cases.push(("late volume".to_owned(), Box::new(|base| late::run(base, binary))));
    run_all(cases, only)
}

fn run_all(cases: Vec<(String, Case<'_>)>, only: &str) -> Tally {
    let cases = Mutex::new(cases.into_iter().filter(|(name, _)| name.contains(only)));
    let next = || cases.lock().unwrap_or_else(std::sync::PoisonError::into_inner).next();
    let work = || {
        let mut tally = Tally::default();
        while let Some((name, case)) = next() {
            let started = Instant::now();
            let result = Scratch::keep_on_error("volumes", case);
            tally.add(Tally::one(result.is_ok()));
            let text = result.unwrap_or_else(|error| format!("FAILED: {error:#}"));
            println!("{name:<44} {:>5.1} s  {text}", started.elapsed().as_secs_f64());
        }
        tally
    };
    std::thread::scope(|scope| {
        let threads = [(); CASES_AT_ONCE].map(|()| scope.spawn(work));
        let mut sum = Tally::default();
        for thread in threads {
            sum.add(thread.join().unwrap_or(Tally::one(false)));
        }
        sum
    })
}
