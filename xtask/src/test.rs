//! `cargo xtask test`: selects checks, runs them, and prints a line for each and their sum.

mod checks;
mod long;
mod process;
mod schedule;
mod selection;
mod shard;
mod subjects;
mod workspace;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::ensure;
use queen_testkit::rng::Rng;
pub(crate) use queen_testkit::tally::Tally;

use crate::{node, shell};
use checks::Check;
pub(crate) use checks::Suite;
use process::Outcome;
pub(crate) use process::Run;
use selection::{Decision, Selection};
use shard::Shard;
pub(crate) use subjects::check as check_subjects;
pub(crate) use workspace::libtest;

/// Lines of a failed check's output that are repeated at the end.
const ERROR_LINES: usize = 15;
const CI_SUITES: [Suite; 5] =
    [Suite::Lints, Suite::Standard, Suite::Extended, Suite::Budget, Suite::Faults];

/// Run the tests that need only Rust, a C compiler and Python
#[derive(clap::Args, Default)]
#[command(group = clap::ArgGroup::new("tier").args(["all", "extended", "ci", "slow", "faults"]))]
#[expect(clippy::struct_excessive_bools, reason = "flags that exclude each other")]
pub(crate) struct Args {
    /// Add the long tests, and those that need Java, Node.js, a browser or other programs
    #[arg(long)]
    all: bool,
    /// Run only what --all adds
    #[arg(long)]
    extended: bool,
    /// Run --all, the lints, the request budget and the fault tests
    #[arg(long)]
    ci: bool,
    /// Skip each check whose subject is unchanged since it passed; .ci/run passes this
    #[arg(long, requires = "ci")]
    changed: bool,
    /// Skip only the checks that have passed here on exactly these files, to resume a run
    #[arg(long, requires = "changed")]
    full: bool,
    /// Run --all and the fault tests at full length, with fuzzing, the operator and schema tests
    #[arg(long)]
    slow: bool,
    /// The seed of the fault tests and simulations of --slow, to repeat a run; by default a new one
    #[arg(long, value_name = "N", requires = "slow")]
    seed: Option<u64>,
    /// Run only the fault tests, as root: chaos, wrong clocks and the rolling upgrade
    #[arg(long)]
    faults: bool,
    /// Run only the checks whose name contains WORD; can be repeated
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Run only the selected checks that are in this suite
    #[arg(long)]
    suite: Option<Suite>,
    /// Divide the selected checks into N parts, and run part K
    #[arg(long, value_name = "K/N")]
    shard: Option<Shard>,
    /// List the checks with their CPU weights and needs, or with their reasons, and run nothing
    #[arg(long)]
    list: bool,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn test(args: Args) -> anyhow::Result<()> {
    use Suite::{Extended, Faults, Slow, Standard};
    let suites: &[Suite] = match args {
        Args { all: true, .. } => &[Standard, Extended],
        Args { extended: true, .. } => &[Extended],
        Args { faults: true, .. } => &[Faults],
        Args { ci: true, .. } => &CI_SUITES,
        Args { slow: true, .. } => &[Standard, Extended, Faults, Slow],
        _ => &[Standard],
    };
    run_suites(suites, args)
}

/// Runs all checks of these suites, also after one has failed.
pub(crate) fn run_suites(suites: &[Suite], args: Args) -> anyhow::Result<()> {
    let Args { slow: is_slow, changed, full, seed, only, suite, shard, list, binary, .. } = args;
    let table = checks::table(is_slow)?;
    let matching = table.iter().filter(|check| {
        suites.contains(&check.suite)
            && suite.is_none_or(|suite| suite == check.suite)
            && (only.is_empty() || only.iter().any(|word| check.name.contains(word)))
    });
    // Another broker says nothing about these files.
    let selection = (changed && binary.is_none())
        .then(|| Selection::new(&shell::root(), shell::target()?.join("checks"), full))
        .transpose()?;
    let (mut reasons, mut skipped) = (BTreeMap::new(), 0);
    for check in shard.unwrap_or_default().take(matching) {
        let decision = match &selection {
            Some(selection) if only.is_empty() => selection.decide(check)?,
            _ => Decision::Run("it was requested".to_owned()),
        };
        match decision {
            Decision::Run(reason) => drop(reasons.insert(check.name.clone(), reason)),
            Decision::Skip(reason) => {
                println!("{:<44} skipped: {reason}", check.name);
                skipped += 1;
            }
        }
    }
    ensure!(
        reasons.len() + skipped > 0,
        "no check of {suites:?} matches these options: choose another suite, such as --all, or use --list"
    );
    let checks = checks::select(table, |check| reasons.contains_key(&check.name));
    if list {
        print_list(&checks, selection.is_some().then_some(&reasons));
        return Ok(());
    }
    let seed = seed.unwrap_or_else(|| if is_slow { Rng::fresh_seed() } else { 1 });
    if is_slow {
        println!("repeat this run with --seed {seed}");
    }
    // The other suites need the optimized build, and a run compiles everything only once.
    let is_light = matches!(suites, [Suite::Standard | Suite::Lints]);
    let profile = if is_light { "dev" } else { node::CHECKED };
    let is_given = binary.is_some();
    let built = node::directory(if is_slow { "release" } else { profile })?.join("queen");
    let binary = binary.unwrap_or(built);
    let run = Run { profile: profile.to_owned(), seed, binary, is_given, is_slow };
    let started = Instant::now();
    let Tally { passed, failed } = run_checks(&checks, &run, selection.as_ref())?;
    let is_whole = only.is_empty() && suite.is_none() && shard.is_none();
    if let Some(advice) = selection.and_then(|it| it.advice()).filter(|_| is_whole && failed == 0) {
        println!("{advice}");
    }
    let skipped = if skipped > 0 { format!(", {skipped} skipped") } else { String::new() };
    println!("finished in {}\n{passed} passed, {failed} failed{skipped}", shell::seconds(started));
    ensure!(failed == 0, "the tests failed");
    Ok(())
}

fn print_list(checks: &[Check], reasons: Option<&BTreeMap<String, String>>) {
    if let Some(reasons) = reasons {
        for Check { name, .. } in checks {
            println!("{name:<44} runs: {}", reasons.get(name).map_or("a check needs it", |it| it));
        }
        return;
    }
    println!("{:<44} {:<24} NEEDS", "CHECK", "SUITE, LOAD");
    for Check { suite, name, load, needs, .. } in checks {
        println!("{name:<44} {:<24} {}", format!("{suite:?}, {load:?}"), needs.join("; "));
    }
}

/// Runs the checks, repeats their failures, and returns the sum. One that cannot start has failed.
fn run_checks(checks: &[Check], run: &Run, selection: Option<&Selection>) -> anyhow::Result<Tally> {
    let outcomes = Mutex::new(Vec::new());
    let results = schedule::run(checks, std::thread::available_parallelism()?.get(), |check| {
        let outcome = run_check(check, run, selection);
        let has_passed = outcome.tally.failed == 0;
        outcomes.lock().unwrap_or_else(PoisonError::into_inner).push((check.name.clone(), outcome));
        has_passed
    });
    let outcomes = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
    let mut sum = Tally::default();
    for Check { name, suite, needs, .. } in checks {
        match outcomes.iter().find(|(finished, _)| finished == name) {
            Some((_, Outcome { tally, output, .. })) if tally.failed > 0 => {
                println!("failed: {name}\n{}", shell::tail(output, ERROR_LINES).trim_end());
                sum.add(*tally);
            }
            Some(_) if *suite == Suite::SetUp => {}
            Some((_, outcome)) => sum.add(outcome.tally),
            None => {
                let mut unmet = needs.clone();
                unmet.retain(|need| results.get(&**need) != Some(&true));
                println!("not run: {name}: could not {}", unmet.join(" or "));
                sum.failed += 1;
            }
        }
    }
    Ok(sum)
}

/// Runs a check and prints its result. An error counts as one failure.
fn run_check(check: &Check, run: &Run, selection: Option<&Selection>) -> Outcome {
    let started = Instant::now();
    let is_set_up = check.suite == Suite::SetUp;
    if is_set_up {
        println!("{} ...", check.name);
    }
    let outcome = match selection {
        Some(selection) => selection.record(check, || run.spawn(check)),
        None => run.spawn(check),
    };
    let outcome = outcome.unwrap_or_else(|error| Outcome {
        tally: Tally::one(false),
        cpu_seconds: None,
        output: format!("{error:#}\n"),
    });
    let Tally { passed, failed } = outcome.tally;
    let output = if is_set_up && failed == 0 { "" } else { &outcome.output };
    let cpu = outcome.cpu_seconds.map(|it| format!("{it:>8.1} s of CPU")).unwrap_or_default();
    let took = shell::seconds(started);
    println!("{output}{:<44} {passed:>5} ok {failed:>3} not ok {took:>9}{cpu}", check.name);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflow_has_a_job_for_every_suite_of_ci() {
        let workflow =
            std::fs::read_to_string(shell::root().join(".github/workflows/ci.yml")).unwrap();
        let matrix = format!("suite: {CI_SUITES:?}").to_lowercase();
        assert!(workflow.contains(&matrix), "ci.yml must have `{matrix}`");
    }
}
