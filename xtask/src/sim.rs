//! The programs of `crates/testing/sim`: `cargo xtask age`, `crash`, `damage` and `simulate` in release mode, and the clusters of the
//! tests.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::node;
use crate::shell::{capture, must, tail};
use crate::test::Tally;

/// Clusters that the gate runs, and their simulated time.
const GATE_SEEDS: u64 = 14;
const GATE_SECONDS: &str = "40";
/// The same for pairs of linked clusters.
const LINKED_SEEDS: u64 = 4;
const LINKED_SECONDS: &str = "15";
/// The same for a whole node without a cluster.
const ALONE_SEEDS: u64 = 4;
const ALONE_SECONDS: &str = "10";
/// One for each situation of the volumes. They also reach each kind of clock step.
const UNEVEN_SEEDS: u64 = 9;
/// Seeds of a single node, and the power cuts of each.
const SINGLE_SEEDS: u64 = 20;
const SINGLE_CUTS: &str = "5";
/// Those counts reach every fault class from seed 1. From any other seed, that takes more runs.
const OTHER_SEED_FACTOR: u64 = 5;
/// The images that `cargo xtask test --faults` samples, besides those of all changes of names.
const SHORT_CRASH_IMAGES: &str = "8000";
/// The simulators get only the CPU time that the other checks leave.
const LIMIT: Duration = Duration::from_hours(6);

/// Runs one of them with the words after its name.
pub(crate) fn run(program: &str, args: &[String]) -> anyhow::Result<()> {
    let status = Command::new(node::released(program)?).args(args).status();
    let status = status.with_context(|| format!("{program} does not start"))?;
    ensure!(status.success(), "{program} ended with {status}");
    Ok(())
}

/// Runs the single nodes and the clusters of the gate: each counts as one.
pub(crate) fn simulations(seed: u64) -> anyhow::Result<Tally> {
    let runs: [(u64, &[&str]); 6] = [
        (SINGLE_SEEDS, &["--single", SINGLE_CUTS]),
        (ALONE_SEEDS, &["--alone", "--seconds", ALONE_SECONDS]),
        (GATE_SEEDS, &["--gate", "yes", "--seconds", GATE_SECONDS]),
        (UNEVEN_SEEDS, &["--gate", "yes", "--uneven"]),
        (LINKED_SEEDS, &["--gate", "yes", "--linked", "yes", "--seconds", LINKED_SECONDS]),
        (2, &["--lost-pops", "--seconds", "20"]),
    ];
    let factor = if seed == 1 { 1 } else { OTHER_SEED_FACTOR };
    let runs = runs.map(|(seeds, arguments)| (seeds * factor, arguments));
    for (seeds, arguments) in runs {
        let mut command = Command::new(node::tested("simulate")?);
        command.args(["--seed", &seed.to_string(), "--seeds", &seeds.to_string()]).args(arguments);
        let done = capture(&mut command, LIMIT)?;
        if !done.status.success() {
            println!("{}", tail(&done.text, 300));
            return Ok(Tally::one(false));
        }
    }
    Ok(Tally { passed: runs.iter().map(|(seeds, _)| seeds).sum(), failed: 0 })
}

/// Runs the crash enumeration: all of it in an optimized build, or a part.
pub(crate) fn crashes(is_long: bool, seed: u64) -> anyhow::Result<Tally> {
    let program = if is_long { node::released("crash") } else { node::tested("crash") };
    let mut command = Command::new(program?);
    command.args(["--seed", &seed.to_string()]);
    if !is_long {
        command.args(["--images", SHORT_CRASH_IMAGES]);
    }
    println!("{}", tail(&must(&mut command, LIMIT)?, 12));
    Ok(Tally::one(true))
}
