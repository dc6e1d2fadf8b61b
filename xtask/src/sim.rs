//! The programs of `crates/testing/sim`: `cargo xtask age`, `crash`, `damage` and `simulate` in release mode, and the clusters of the
//! tests.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::node;
use crate::shell::{capture, must, tail};
use crate::test::Tally;

/// A setup of the simulator: the number of its seeds, and its arguments.
pub(crate) struct Setup(u64, &'static [&'static str]);

/// Single nodes and clusters.
pub(crate) const COMMON: &[Setup] = &[
    Setup(20, &["--single", "5"]),
    Setup(4, &["--alone", "--seconds", "10"]),
    Setup(14, &["--gate", "yes", "--seconds", "40"]),
    Setup(2, &["--lost-pops", "--seconds", "20"]),
];
/// Volumes that fill, with one seed for each of their situations, and pairs of linked clusters.
pub(crate) const SPECIAL: &[Setup] = &[
    Setup(9, &["--gate", "yes", "--uneven"]),
    Setup(4, &["--gate", "yes", "--linked", "yes", "--seconds", "15"]),
];
/// Those counts reach every fault class from seed 1. From any other seed, that takes more runs.
const OTHER_SEED_FACTOR: u64 = 5;
/// The simulators get only the CPU time that the other checks leave.
const LIMIT: Duration = Duration::from_hours(6);

/// Runs one of them with the words after its name.
pub(crate) fn run(program: &str, args: &[String]) -> anyhow::Result<()> {
    let status = Command::new(node::released(program)?).args(args).status();
    let status = status.with_context(|| format!("{program} does not start"))?;
    ensure!(status.success(), "{program} ended with {status}");
    Ok(())
}

/// Runs the seeds of these setups. Each seed counts as one test.
pub(crate) fn simulations(setups: &[Setup], seed: u64) -> anyhow::Result<Tally> {
    let factor = if seed == 1 { 1 } else { OTHER_SEED_FACTOR };
    let mut passed = 0;
    for Setup(seeds, arguments) in setups {
        let seeds = seeds * factor;
        let mut command = Command::new(node::tested("simulate")?);
        command.args(["--seed", &seed.to_string(), "--seeds", &seeds.to_string()]).args(*arguments);
        let done = capture(&mut command, LIMIT)?;
        if !done.status.success() {
            println!("{}", tail(&done.text, 300));
            return Ok(Tally::one(false));
        }
        passed += seeds;
    }
    Ok(Tally { passed, failed: 0 })
}

/// Runs the whole crash enumeration in an optimized build.
pub(crate) fn crashes(seed: u64) -> anyhow::Result<Tally> {
    let mut command = Command::new(node::released("crash")?);
    println!("{}", tail(&must(command.args(["--seed", &seed.to_string()]), LIMIT)?, 12));
    Ok(Tally::one(true))
}
