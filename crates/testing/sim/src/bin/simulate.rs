//! `cargo xtask simulate`: whole clusters under faults, one seed after the other, and the figures.
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Parser};
use queen_sim::cluster::{
    Faults, Plan, Report, happenings, linked_happenings, run, run_alone, run_linked, run_uneven,
    uneven_happenings,
};

/// A run is thousands of small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Threads, each with runs of its own.
const THREADS: usize = 2;

/// Run deterministic cluster simulations with all fault classes, one per seed
#[derive(Parser)]
#[command(bin_name = "cargo xtask simulate")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
struct Options {
    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 40)]
    seeds: u64,
    /// Simulated time of each seed
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Nodes of the cluster
    #[arg(long, default_value_t = 3)]
    nodes: u64,
    /// Run only the first seed, and write every event to this file
    #[arg(long, value_name = "FILE")]
    trace: Option<String>,
    /// Also fail if a fault class never occurred
    #[arg(long = "gate", value_name = "yes", num_args = 0..=1, default_missing_value = "yes")]
    #[arg(action = ArgAction::Set, default_value = "no", value_parser = BoolishValueParser::new())]
    is_gate: bool,
    /// Run two linked clusters, with switchovers and a promotion
    #[arg(long = "linked", value_name = "yes", num_args = 0..=1, default_missing_value = "yes")]
    #[arg(action = ArgAction::Set, default_value = "no", value_parser = BoolishValueParser::new())]
    is_linked: bool,
    /// Run a whole node without a cluster, on LMDB; every fourth seed fills its volume
    #[arg(long = "alone", conflicts_with_all = ["nodes", "is_gate", "is_linked"])]
    is_alone: bool,
    /// Fill three volumes of different sizes, slow down snapshots, and step one clock by up to a year
    #[arg(long = "uneven")]
    #[arg(conflicts_with_all = ["seconds", "nodes", "is_linked", "is_alone", "single"])]
    is_uneven: bool,
    /// Add a worker whose pops are lost, delayed and duplicated
    #[arg(long = "lost-pops", conflicts_with_all = ["is_linked", "is_alone", "is_uneven", "single"])]
    loses_pops: bool,
    /// Run a single node with its log thread and LMDB store instead, through this many power cuts
    #[arg(long, value_name = "CUTS")]
    #[arg(conflicts_with_all = ["seconds", "nodes", "trace", "is_gate", "is_linked", "is_alone", "only", "dropped"])]
    single: Option<u64>,
    /// Inject only the fault classes whose name contains WORD
    #[arg(long, value_name = "WORD")]
    only: Option<String>,
    /// Leave out the syncs of a site, which must cause violations
    #[arg(long = "drop-sync", value_name = "SITE")]
    dropped: Vec<String>,
}

fn main() -> ExitCode {
    let mut options = Options::parse();
    if options.trace.is_some() {
        options.seeds = 1;
    }
    let passed = options.single.map_or_else(|| simulate(&options), |cuts| single(&options, cuts));
    queen_sim::exit_code("simulate", passed)
}

fn single(options: &Options, cuts: u64) -> Result<bool, String> {
    let mut entries = 0;
    for seed in (options.seed..).take(usize::try_from(options.seeds).unwrap_or(usize::MAX)) {
        entries += queen_sim::single::run(seed, cuts).map_err(|reason| {
            format!("{reason} | cargo xtask simulate --single {cuts} --seed {seed} --seeds 1")
        })?;
    }
    println!(
        "{} runs of {cuts} power cuts: {entries} entries recovered, violations 0",
        options.seeds
    );
    Ok(true)
}

fn simulate(options: &Options) -> Result<bool, String> {
    let started = Instant::now();
    let (next, sum) = (AtomicU64::new(0), Mutex::new(Sum::default()));
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= options.seeds {
                        return;
                    }
                    let run = match options {
                        Options { is_alone: true, .. } => run_alone,
                        Options { is_linked: true, .. } => run_linked,
                        Options { is_uneven: true, .. } => run_uneven,
                        Options { loses_pops: true, .. } => queen_sim::cluster::run_losing_pops,
                        _ => run,
                    };
                    let report = run(&plan(options, options.seed + at));
                    if let Ok(mut sum) = sum.lock() {
                        sum.add(options, report);
                    }
                }
            });
        }
    });
    let sum = sum.into_inner().map_err(|_| "a run has panicked".to_owned())?;
    if let (Some(path), Some(trace)) = (&options.trace, &sum.trace) {
        std::fs::write(path, trace).map_err(|error| format!("{path}: {error}"))?;
    }
    sum.print(started.elapsed().as_secs_f64());
    let mut missing = if options.is_gate { sum.missing(options) } else { Vec::new() };
    if let Some(word) = &options.only
        && !sum.counts.keys().any(|what| what.starts_with("fault ") && what.contains(word))
    {
        missing.push(format!("a fault whose name contains {word:?}"));
    }
    for what in [
        "lost pops released",
        "spare leases allowed",
        "acks that may wait",
        "acks that share a request",
    ] {
        if options.loses_pops && !sum.counts.contains_key(what) {
            missing.push(what.to_owned());
        }
    }
    for what in &missing {
        println!("never: {what}");
    }
    Ok(sum.violations == 0 && missing.is_empty())
}

fn plan(options: &Options, seed: u64) -> Plan {
    Plan {
        seed,
        seconds: options.seconds,
        nodes: options.nodes,
        faults: options.only.clone().map_or(Faults::Drawn, Faults::Only),
        dropped: options.dropped.clone(),
        keeps_trace: options.trace.is_some(),
    }
}

/// What all runs came to.
#[derive(Default)]
struct Sum {
    runs: u64,
    counts: BTreeMap<&'static str, u64>,
    pushed: usize,
    acknowledged: usize,
    violations: usize,
    /// Runs in which hardly anything was answered.
    idle: Vec<u64>,
    trace: Option<String>,
}

impl Sum {
    fn add(&mut self, options: &Options, report: Report) {
        self.runs += 1;
        for (what, count) in &report.counts {
            *self.counts.entry(what).or_default() += count;
        }
        self.pushed += report.pushes.0;
        self.acknowledged += report.pushes.1;
        if report.is_idle() {
            self.idle.push(report.seed);
        }
        let Options { seconds, nodes, .. } = options;
        if !report.violations.is_empty() {
            let seed = report.seed;
            let mut others = match options {
                Options { is_uneven: true, .. } => " --uneven".to_owned(),
                Options { loses_pops: true, seconds, nodes, .. } => {
                    format!(" --lost-pops --seconds {seconds} --nodes {nodes}")
                }
                Options { is_alone: true, .. } => format!(" --seconds {seconds} --alone"),
                _ => format!(" --seconds {seconds} --nodes {nodes}"),
            };
            let words = |name, of: &str| format!(" {name} '{of}'");
            others.extend(options.is_linked.then(|| words("--linked", "yes")));
            others.extend(options.only.iter().map(|word| words("--only", word)));
            others.extend(options.dropped.iter().map(|site| words("--drop-sync", site)));
            println!("seed {seed}: cargo xtask simulate --seed {seed} --seeds 1{others}");
            for violation in &report.violations {
                println!("  {violation}");
            }
        }
        self.violations += report.violations.len();
        if options.seeds == 1 {
            let (digest, lines) = report.digest;
            println!("seed {}: trace {digest:016x} of {lines} lines", report.seed);
        }
        self.trace = report.trace;
    }

    /// What must have happened, so that the runs show something, and did not; half of all operations must be answered.
    fn missing(&self, options: &Options) -> Vec<String> {
        let count = |what: &str| self.counts.get(what).copied().unwrap_or_default();
        let mut missing: Vec<String> = if options.is_uneven {
            uneven_happenings().filter(|what| count(what) == 0).map(str::to_owned).collect()
        } else if options.is_linked {
            linked_happenings().filter(|what| count(what) == 0).map(str::to_owned).collect()
        } else {
            happenings().filter(|what| count(what) == 0).map(str::to_owned).collect()
        };
        // Clients of linked clusters also call the standby, and wait during switchovers.
        if !options.is_linked && count("answered") * 2 < count("operations") {
            missing.push("half of the operations answered".to_owned());
        }
        missing
    }

    fn print(&self, took_s: f64) {
        for (what, count) in &self.counts {
            println!("{count:>10}  {what}");
        }
        if !self.idle.is_empty() {
            println!(
                "not judged, less than a tenth of the operations was answered: {:?}",
                self.idle
            );
        }
        println!(
            "{} runs in {took_s:.0} s: {} messages pushed, {} acknowledged, violations {}",
            self.runs, self.pushed, self.acknowledged, self.violations
        );
    }
}
