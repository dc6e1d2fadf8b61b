//! The programs of `crates/sim`: `cargo xtask age`, `crash`, `damage` and `simulate` in release mode, and the clusters of the
//! tests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::node;
use crate::shell::{capture, must, nice, tail};
use crate::test::Tally;

/// Clusters that the gate runs, and their simulated time.
const GATE_SEEDS: u64 = 20;
const GATE_SECONDS: u64 = 60;
/// The same for pairs of linked clusters.
const LINKED_SEEDS: u64 = 6;
const LINKED_SECONDS: u64 = 30;
/// Seeds of a single node, and the power cuts of each.
const SINGLE_SEEDS: u64 = 20;
const SINGLE_CUTS: u64 = 5;
/// Distinct disk images that `cargo xtask test --faults` opens at least.
const SHORT_CRASH_IMAGES: &str = "50000";
/// How long that may take.
const GATE_LIMIT: Duration = Duration::from_mins(30);

/// Runs one of them with the words after its name.
pub(crate) fn run(program: &str, args: &[String]) -> anyhow::Result<()> {
    let status = Command::new(node::released(program)?).args(args).status();
    let status = status.with_context(|| format!("{program} does not start"))?;
    ensure!(status.success(), "{program} ended with {status}");
    Ok(())
}

/// Runs the single nodes and the clusters of the gate: each counts as one.
pub(crate) fn simulations(program: &Path) -> anyhow::Result<Tally> {
    let single = ["--single", &SINGLE_CUTS.to_string(), "--seeds", &SINGLE_SEEDS.to_string()];
    must(nice(&Command::new(program)).args(single), GATE_LIMIT)?;
    let linked: &[&str] = &["--linked", "yes"];
    for (seeds, seconds, more) in
        [(GATE_SEEDS, GATE_SECONDS, &[][..]), (LINKED_SEEDS, LINKED_SECONDS, linked)]
    {
        let (seeds, seconds) = (seeds.to_string(), seconds.to_string());
        let mut command = nice(&Command::new(program));
        command.args(["--seeds", &seeds, "--seconds", &seconds, "--gate", "yes"]).args(more);
        let done = capture(&mut command, GATE_LIMIT)?;
        if !done.status.success() {
            println!("{}", tail(&done.text, 300));
            return Ok(Tally::one(false));
        }
    }
    Ok(Tally { passed: SINGLE_SEEDS + GATE_SEEDS + LINKED_SEEDS, failed: 0 })
}

/// Runs the crash enumeration: all of it in an optimized build, or a part.
pub(crate) fn crashes(is_long: bool) -> anyhow::Result<Tally> {
    let program = if is_long { node::released("crash") } else { node::tested("crash") };
    let mut command = nice(&Command::new(program?));
    if !is_long {
        command.args(["--images", SHORT_CRASH_IMAGES]);
    }
    println!("{}", tail(&must(&mut command, GATE_LIMIT)?, 12));
    Ok(Tally::one(true))
}
