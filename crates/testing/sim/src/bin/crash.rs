//! `cargo xtask crash`: power cuts and failing calls in a scripted workload, until enough disk images have been opened.
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use clap::Parser;
use queen_sim::crash::{Depth, Exploration, Figures, parse_choice};
use queen_sim::faults::{self, FAULTS, FaultRun};
use queen_sim::sites;
use queen_sim::variant::Variant;

/// An image is thousands of small allocations: with the system's allocator they are half of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Distinct images that a run opens at least, by default.
const IMAGES_MIN: u64 = 100_000;
/// The same with `--long`.
const LONG_IMAGES_MIN: u64 = 1_000_000;
/// A round takes one call in this many from every layout, and opens several times [`IMAGES_MIN`] images. A smaller run has
/// smaller rounds.
const SLICES_MIN: u64 = 16;
/// The rounds crash the recoveries and the work after them. These images are only opened.
const NAMES: Depth = Depth { recovery: u64::MAX, second: u64::MAX, reopen: 16, ..Depth::GATE };
/// Threads.
const THREADS: usize = 2;
/// Violations of one job after which it ends.
const VIOLATIONS_MAX: usize = 20;

/// Simulate a power failure and an I/O error at the disk calls of a workload, and check recovery
#[derive(Parser)]
#[command(bin_name = "cargo xtask crash")]
struct Options {
    /// After every rename, removal and directory sync, sample at least this many more crash images
    #[arg(long, value_name = "N", default_value_t = IMAGES_MIN, conflicts_with = "long")]
    #[arg(value_parser = clap::value_parser!(u64).range(1000..))]
    images: u64,
    /// Open 1,000,000 crash images
    #[arg(long)]
    long: bool,
    /// Accepted and ignored
    #[arg(long = "gate")]
    _gate: bool,
    /// Seed of the workload
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Leave out a sync site, which must be detected: all, its number or its name
    #[arg(long, value_name = "SITE")]
    drop_sync: Option<String>,
    /// Test only this storage layout
    #[arg(long, value_name = "NAME")]
    variant: Option<String>,
    /// Repeat one case at this disk call; needs --variant, and --choice or --fault
    #[arg(long, value_name = "N")]
    call: Option<u64>,
    /// The crash image to repeat, as a violation prints it
    #[arg(long, requires = "call")]
    choice: Option<String>,
    /// The I/O error to repeat, as a violation prints it
    #[arg(long, requires = "call")]
    fault: Option<String>,
}

fn main() -> ExitCode {
    queen_sim::exit_code("crash", run(&Options::parse()))
}

fn run(options: &Options) -> Result<bool, String> {
    let seed = options.seed;
    if let Some(which) = &options.drop_sync {
        return drop_sync(which, seed);
    }
    let variant = match &options.variant {
        Some(name) => Some(Variant::named(name).ok_or(format!("no variant {name}"))?),
        None => None,
    };
    if let Some(call) = options.call {
        let variant = variant.ok_or("--call needs --variant")?;
        return one(variant, seed, call, options);
    }
    let started = Instant::now();
    let least = if options.long { LONG_IMAGES_MIN } else { options.images };
    let slices = (SLICES_MIN * IMAGES_MIN / least).max(SLICES_MIN);
    let mut total = Total::default();
    work(&name_jobs(variant, seed), &mut total);
    let least = least + total.figures.distinct.len() as u64;
    for (seed, slice) in (seed..).flat_map(|seed| (0..slices).map(move |slice| (seed, slice))) {
        work(&jobs(variant, seed, (slice, slices), options.long), &mut total);
        if total.figures.distinct.len() as u64 >= least || !total.figures.violations.is_empty() {
            break;
        }
    }
    report(&total, started);
    Ok(total.figures.violations.is_empty())
}

/// One image or one failing call again.
fn one(variant: Variant, seed: u64, call: u64, options: &Options) -> Result<bool, String> {
    let exploration = Exploration { repeating: true, ..exploration(variant, seed, Depth::ALL) };
    let result = if let Some(name) = &options.fault {
        let named = |fault: &queen_io::sim::SimFault| format!("{fault:?}") == *name;
        let fault = FAULTS.into_iter().find(named).ok_or(format!("no fault {name}"))?;
        let (_, clean) = exploration.run()?;
        let mut figures = Figures::default();
        FaultRun { variant, seed, dropped: &[], call, fault }
            .run(&clean, &mut figures)
            .map(|()| figures)
    } else {
        let text = options.choice.as_deref().ok_or("--call needs --choice or --fault")?;
        let choice = parse_choice(text).ok_or(format!("no choice {text}"))?;
        exploration.one(call, &choice)
    };
    match result {
        Ok(figures) => {
            println!("no violation; {} disks opened", figures.opened);
            Ok(true)
        }
        Err(reason) => {
            println!("VIOLATION {reason}");
            Ok(false)
        }
    }
}

/// A piece of work for one thread.
enum Job {
    /// Power cuts after the renames, removals and syncs of a directory.
    Names(Variant, u64),
    /// Power cuts after a part of all calls.
    Cuts(Variant, u64, Depth),
    Faults(Variant, u64, (u64, u64)),
}

impl Job {
    fn name(&self) -> String {
        match self {
            Self::Names(variant, seed) => format!("{}, seed {seed}, all names", variant.name),
            Self::Cuts(variant, seed, Depth { slice: (at, of), .. }) => {
                format!("{}, seed {seed}, power cuts {} of {of}", variant.name, at + 1)
            }
            Self::Faults(variant, seed, (at, of)) => {
                format!("{}, seed {seed}, failing calls {} of {of}", variant.name, at + 1)
            }
        }
    }
}

/// The last layouts take longest, so they come first.
fn variants(only: Option<Variant>) -> impl Iterator<Item = Variant> {
    Variant::all().rev().filter(move |variant| only.is_none_or(|only| only.name == variant.name))
}

/// Every rename, removal and sync of a directory, however few images are asked for.
fn name_jobs(only: Option<Variant>, seed: u64) -> Vec<Job> {
    variants(only).map(|variant| Job::Names(variant, seed)).collect()
}

/// One part of every layout, or of the one that is asked for.
fn jobs(only: Option<Variant>, seed: u64, slice: (u64, u64), long: bool) -> Vec<Job> {
    let mut jobs = Vec::new();
    for variant in variants(only) {
        let depth = if variant.grouped && !long { Depth::SPARSE } else { Depth::GATE };
        jobs.push(Job::Cuts(variant, seed, Depth { slice, ..depth }));
        if variant.takes_faults() {
            jobs.push(Job::Faults(variant, seed, slice));
        }
    }
    jobs
}

/// What all jobs so far have found.
#[derive(Default)]
struct Total {
    figures: Figures,
    /// Runs whose power cuts were walked, and their disk calls.
    runs: BTreeMap<(&'static str, u64), u64>,
}

/// Shares the jobs among the threads; a line for each that ends.
fn work(jobs: &[Job], total: &mut Total) {
    let next = AtomicUsize::new(0);
    let total = Mutex::new(total);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let started = Instant::now();
                    let figures = do_job(job);
                    for line in &figures.violations {
                        println!("VIOLATION {line}");
                    }
                    let seconds = started.elapsed().as_secs_f64();
                    println!("{:<44} {:>8} disks {seconds:>7.1} s", job.name(), figures.opened);
                    let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
                    if let Job::Cuts(variant, seed, _) = job {
                        total.runs.insert((variant.name, *seed), figures.calls);
                    }
                    total.figures.merge(figures);
                }
            });
        }
    });
}

fn exploration(variant: Variant, seed: u64, depth: Depth) -> Exploration<'static> {
    let violations_max = VIOLATIONS_MAX;
    Exploration { variant, seed, depth, dropped: &[], repeating: false, violations_max }
}

fn do_job(job: &Job) -> Figures {
    match *job {
        Job::Names(variant, seed) => exploration(variant, seed, NAMES).explore_names(),
        Job::Cuts(variant, seed, depth) => exploration(variant, seed, depth).explore(),
        Job::Faults(variant, seed, slice) => {
            faults::explore(variant, seed, &[], slice, VIOLATIONS_MAX)
        }
    }
}

fn report(Total { figures, runs }: &Total, started: Instant) {
    let variants = runs.keys().map(|(name, _)| *name).collect::<BTreeSet<_>>();
    println!("variants           {}", Vec::from_iter(variants).join(", "));
    println!("runs               {}", runs.len());
    println!("disk calls         {}", runs.values().sum::<u64>());
    println!("images opened      {}", figures.opened);
    println!("distinct of these  {}", figures.distinct.len());
    println!("started again      {}", figures.reopened);
    println!("recovery crashes   {}", figures.recovery);
    println!("second runs        {}, with {} crashes", figures.second_runs, figures.second);
    println!("I/O error runs     {}", figures.fault_runs);
    println!("violations         {}", figures.violations.len());
    println!("seconds            {:.1}", started.elapsed().as_secs_f64());
}

/// Leaves sync sites out, one at a time; true when each was caught.
fn drop_sync(which: &str, seed: u64) -> Result<bool, String> {
    let all = sites::all(seed)?;
    let chosen: Vec<(usize, &String)> = match (which, which.parse::<usize>()) {
        ("all", _) => all.iter().enumerate().collect(),
        (_, Ok(number)) => all.iter().enumerate().filter(|(at, _)| *at == number).collect(),
        (name, Err(_)) => all.iter().enumerate().filter(|(_, site)| *site == name).collect(),
    };
    if chosen.is_empty() {
        return Err(format!("no sync site {which}; there are {}: {}", all.len(), all.join("; ")));
    }
    let mut caught = 0;
    for (at, site) in &chosen {
        let verdict = sites::catch(site, seed);
        match &verdict.violation {
            Some(violation) => {
                caught += 1;
                println!("{at:>2} | {site} | {} images | {violation}", verdict.looked);
            }
            None => println!("{at:>2} | {site} | {} images | NOT CAUGHT", verdict.looked),
        }
    }
    println!("caught {caught} of {}", chosen.len());
    Ok(caught == chosen.len())
}
