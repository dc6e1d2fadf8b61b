//! `cargo xtask volumes`: a node's background jobs on small, real and nearly full file systems.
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

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::rng::Rng;
use crate::shell::{self, Scratch};
use crate::test::Tally;
use crate::{baseline, node};

/// How full the volumes of one seed are, in percent.
const LEVELS: [u64; 6] = [50, 70, 78, 83, 90, 95];
/// The release that could fill a volume with an erasure's copies.
pub(crate) const FILLING_RELEASE: &str = "22effbb3";
const CASES_AT_ONCE: usize = 4;

/// Works in a scratch directory, and returns what it measured.
type Case<'a> = Box<dyn FnOnce(&Path) -> Result<String> + Send + 'a>;

/// Run erasures, backups, reclaim and compaction on small volumes that are 50% to 95% full
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The first seed [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
    /// The number of seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Run only the cases whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "", hide_default_value = true)]
    only: String,
    /// Run the cases with three nodes instead: snapshots, and the move to larger volumes
    #[arg(long)]
    cluster: bool,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn volumes(args: Args) -> Result<()> {
    let Args { seed, seeds, only, cluster, binary } = args;
    let binary = binary.map_or_else(|| node::tested("queen"), Ok)?;
    let Tally { passed, failed } = if cluster {
        run_all(cluster_cases(&binary), &only)?
    } else {
        let old = baseline::binary_in(FILLING_RELEASE.parse()?, "dev", None)?;
        let seeds = (0..seeds).map(|count| seed.wrapping_add(count));
        run_cases((&binary, &old), seeds, &only)?
    };
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0 && passed > 0, "the volume test failed, or has no such case");
    Ok(())
}

/// Runs every case with one seed.
pub(crate) fn run(binary: &Path, old: &Path, seed: u64) -> Result<Tally> {
    run_cases((binary, old), std::iter::once(seed), "")
}

/// Runs the cases with three nodes.
pub(crate) fn run_clusters(binary: &Path) -> Result<Tally> {
    run_all(cluster_cases(binary), "")
}

fn cluster_cases(binary: &Path) -> Vec<(String, Case<'_>)> {
    let case = |run: cluster::Case| -> Case<'_> { Box::new(move |base| run(base, binary)) };
    cluster::CASES.into_iter().map(|(name, run)| (name.to_owned(), case(run))).collect()
}

fn run_cases(
    (binary, old): (&Path, &Path),
    seeds: impl Iterator<Item = u64>,
    only: &str,
) -> Result<Tally> {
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
        let left = move |base: &Path| tight::take_over(base, (old, binary), content);
        cases.push((format!("{name}, left by {FILLING_RELEASE}"), Box::new(left)));
    }
    cases.push(("late volume".to_owned(), Box::new(|base| late::run(base, binary))));
    run_all(cases, only)
}

fn run_all(cases: Vec<(String, Case<'_>)>, only: &str) -> Result<Tally> {
    shell::need_devices()?;
    let cases = Mutex::new(cases.into_iter().filter(|(name, _)| name.contains(only)));
    let next = || cases.lock().unwrap_or_else(std::sync::PoisonError::into_inner).next();
    let work = || {
        let mut tally = Tally::default();
        while let Some((name, case)) = next() {
            let started = Instant::now();
            let result = Scratch::keep_on_error("volumes", case);
            tally.add(Tally::one(result.is_ok()));
            let text = result.unwrap_or_else(|error| format!("FAILED: {error:#}"));
            println!("{name:<44} {:>7}  {text}", shell::seconds(started));
        }
        tally
    };
    Ok(std::thread::scope(|scope| {
        let threads = [(); CASES_AT_ONCE].map(|()| scope.spawn(work));
        let mut sum = Tally::default();
        for thread in threads {
            sum.add(thread.join().unwrap_or(Tally::one(false)));
        }
        sum
    }))
}
