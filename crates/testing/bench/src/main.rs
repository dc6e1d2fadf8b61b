//! Workloads against a real node over HTTP: one JSON line for each scenario.
//!
//! Every scenario starts the broker on a fresh directory over loopback, loads it from one thread, and stops it. Counts
//! (syncs, bytes, memory, processor time) hold on a busy machine; rates and latencies hold only where `other_cores` is
//! near zero, and compare only with the floor of the same run. `docs/benchmarks.md` describes the method.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "lines for whoever called the program")]
#![expect(clippy::unwrap_used, reason = "a development tool: a broken invariant ends it")]
#![expect(clippy::indexing_slicing, reason = "a development tool: a broken invariant ends it")]
#![expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "figures for people: counts far below 2^52"
)]

mod batches;
mod budget;
mod drain;
mod files;
mod flood;
mod floor;
mod http;
mod kafka;
mod link;
mod load;
mod measure;
mod node;
mod options;
mod profile;
mod redis;
mod scenarios;
mod site;
mod slow_sync;
mod soak;
mod standby;
mod table;
mod usage;
mod wire;

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Parser;
use serde_json::{Map, Value};

use crate::measure::Line;
use crate::options::Options;

#[derive(Parser)]
#[command(bin_name = "cargo xtask bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    task: Option<Task>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Task {
    /// Print a table of the lines in FILE: median, minimum, maximum and bottleneck
    Table {
        file: PathBuf,
    },
    #[command(bin_name = "cargo xtask soak")]
    Soak(soak::Plan),
    #[command(bin_name = "cargo xtask profile")]
    Profile(profile::Args),
    #[command(bin_name = "cargo xtask budget")]
    Budget(budget::Args),
    /// Compare the memory of a large batch of jobs with that of the same jobs alone
    BatchMemory(batches::Args),
    Standby(standby::Options),
    #[command(hide = true)]
    Floor {
        port: u16,
        file: PathBuf,
    },
}

fn main() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let is_right = runtime.block_on(run(Cli::parse()))?;
    Ok(if is_right { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns false if a check of a workload failed.
async fn run(Cli { task, options }: Cli) -> anyhow::Result<bool> {
    match task {
        None => return run_scenarios(&options.resolve()?).await,
        Some(Task::Soak(plan)) => return Ok(report("soak", &[], soak::run(&plan).await?)),
        Some(Task::Standby(options)) => {
            return Ok(report("standby", &[], standby::run(&options).await?));
        }
        Some(Task::BatchMemory(args)) => return batches::run(args).await.map(|()| true),
        Some(Task::Budget(args)) => return budget::run(args).await,
        Some(Task::Profile(args)) => profile::run(args).await?,
        Some(Task::Table { file }) => print!("{}", table::of_file(&file)?),
        Some(Task::Floor { port, file }) => floor::serve(port, &file).await?,
    }
    Ok(true)
}

async fn run_scenarios(options: &Options) -> anyhow::Result<bool> {
    let mut is_right = true;
    let _library =
        options.sync_delay_ms.map(|ms| slow_sync::enable(&options.dir, ms)).transpose()?;
    // All of them, and then again: what the machine does meanwhile is not in one scenario alone.
    for run in 1..=options.runs {
        for scenario in &options.scenarios {
            let lines = scenarios::run(scenario, options).await?;
            for (at, mut line) in lines.into_iter().enumerate() {
                line.add("run", run);
                line.add("line", at);
                if let Some(delay_ms) = options.sync_delay_ms {
                    line.number("sync_delay_ms", delay_ms);
                }
                is_right &= report(scenario, &options.settings, line);
            }
        }
    }
    Ok(is_right)
}

/// Prints a line's figures after what ran where. Returns whether its checks passed.
fn report(scenario: &str, settings: &[(String, String)], figures: Line) -> bool {
    let is_right = !figures.is_wrong;
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let settings = settings.iter().map(|(name, value)| (name.clone(), value.clone().into()));
    let mut line = Line::default();
    line.add("commit", commit());
    line.add("scenario", scenario);
    line.add("kernel", read("/proc/sys/kernel/osrelease"));
    line.add("cpus", std::thread::available_parallelism().map_or(0, std::num::NonZero::get));
    line.add("settings", Value::Object(settings.collect::<Map<_, _>>()));
    line.adopt("", figures);
    println!("{}", line.text());
    is_right
}

/// The checkout's commit, marked when files differ from it.
fn commit() -> String {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok()?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let Some(mut commit) = git(&["rev-parse", "--short=12", "HEAD"]) else {
        return "unknown".to_owned();
    };
    if git(&["status", "--porcelain", "--untracked-files=no"]).is_some_and(|text| !text.is_empty())
    {
        commit.push('+');
    }
    commit
}
