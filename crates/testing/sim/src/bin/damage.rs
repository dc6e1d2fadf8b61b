//! `cargo xtask damage`: everything that can be wrong with a small directory, and what became of each.
//!
//! A panic, or an image that takes longer than the limit, ends the run with the damage that was at work.
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use queen_doctor::StoreKind;
use queen_sim_node::damage::Directory;
use queen_sim_node::damage::judge::{COLUMNS, Judge, Judged, Verdict};
use queen_sim_node::damage::kinds::{self, Damage, KINDS};
use queen_sim_node::damage::make::{self, LAYOUTS};

/// An image is thousands of small allocations: with the system's allocator they are half of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Threads.
const THREADS: usize = 2;
/// Damage taken at once.
const BATCH: usize = 64;
/// Longest time for one image.
const HANG: Duration = Duration::from_secs(10);
/// Wrong verdicts that are printed.
const PRINTED_MAX: usize = 20;
/// Resident memory that the whole run may reach, KiB.
const MEMORY_MAX_KIB: u64 = 256 << 10;

/// Corrupt each bit, sector, length and file of a small data directory, and check the result
#[derive(Parser)]
#[command(bin_name = "cargo xtask damage")]
struct Options {
    /// Seed of the workload
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Try only every Nth corruption
    #[arg(long, value_name = "N", default_value = "1")]
    every: std::num::NonZeroUsize,
    /// Try only the corruptions whose description contains WORD
    #[arg(long, value_name = "WORD")]
    only: Option<String>,
    /// Try only the corruption with exactly this description
    #[arg(long, value_name = "TEXT")]
    one: Option<String>,
}

fn main() -> ExitCode {
    queen_sim::exit_code("damage", run(&Options::parse()))
}

/// What was counted.
#[derive(Default)]
struct Counts {
    table: [[u64; COLUMNS.len()]; KINDS.len()],
    /// Harmless, and nothing for the doctor to find either: how often, by file.
    silent: BTreeMap<String, u64>,
    /// Images that the doctor was asked about.
    asked: u64,
    wrong: Vec<String>,
}

impl Counts {
    fn add(&mut self, name: &str, damage: &Damage, judged: Judged) {
        let Judged { verdict, findings } = judged;
        let cell = self.table.get_mut(damage.kind()).and_then(|row| row.get_mut(verdict.column()));
        if let Some(cell) = cell {
            *cell += 1;
        }
        self.asked += u64::from(findings.is_some());
        if verdict == Verdict::Harmless && findings == Some(0) {
            *self.silent.entry(format!("{name} {}", damage.file().display())).or_default() += 1;
        }
        if let Verdict::Wrong(reason) = verdict {
            self.wrong.push(format!("{reason} | {name} {damage:?}"));
        }
    }

    fn merge(&mut self, other: Self) {
        for (row, more) in self.table.iter_mut().zip(other.table) {
            for (cell, more) in row.iter_mut().zip(more) {
                *cell += more;
            }
        }
        for (file, more) in other.silent {
            *self.silent.entry(file).or_default() += more;
        }
        self.asked += other.asked;
        self.wrong.extend(other.wrong);
    }
}

fn run(options: &Options) -> Result<bool, String> {
    let started = Instant::now();
    let mut counts = Counts::default();
    for (name, shards) in LAYOUTS {
        let plain = make::plain(shards, options.seed)?;
        describe(name, &plain);
        explore(name, &plain, options, &mut counts)?;
        if name == "queues" {
            let lmdb = make::lmdb(&plain)?;
            describe("lmdb", &lmdb);
            explore("lmdb", &lmdb, options, &mut counts)?;
        }
    }
    report(&counts, options, started);
    let memory = peak_kib();
    println!("peak memory        {} MiB", memory / 1024);
    if memory > MEMORY_MAX_KIB {
        println!("damage: more than {} MiB of memory", MEMORY_MAX_KIB / 1024);
    }
    Ok(counts.wrong.is_empty() && memory <= MEMORY_MAX_KIB)
}

fn describe(name: &str, directory: &Directory) {
    println!(
        "directory {name}: {} files, {} bytes, entries up to {}, durable up to {}",
        directory.files.len(),
        directory.bytes(),
        directory.last,
        directory.durable
    );
}

/// What each thread is at, and since when.
type Work = Mutex<Option<(Instant, String)>>;

fn explore(
    name: &str,
    directory: &Directory,
    options: &Options,
    counts: &mut Counts,
) -> Result<(), String> {
    let is_lmdb = directory.store == StoreKind::Lmdb;
    // With LMDB only the store's files differ from the directory before.
    let takes = |path: &std::path::Path| !is_lmdb || path.starts_with("/data/store");
    let mut list = kinds::all(directory, &takes);
    list.retain(|damage| {
        let text = || format!("{damage:?}");
        options.only.as_ref().is_none_or(|only| text().contains(only))
            && options.one.as_ref().is_none_or(|one| text() == *one)
    });
    let list: Vec<Damage> = list.into_iter().step_by(options.every.get()).collect();
    let next = AtomicUsize::new(0);
    let works: Vec<Work> = (0..THREADS).map(|_| Work::default()).collect();
    std::thread::scope(|scope| {
        let (next, list) = (&next, &list);
        let start = |work| scope.spawn(move || judge_some(name, directory, list, next, work));
        let working: Vec<_> = works.iter().map(start).collect();
        let (started, mut told) = (Instant::now(), 0);
        while working.iter().any(|thread| !thread.is_finished()) {
            std::thread::park_timeout(Duration::from_millis(50));
            works.iter().for_each(watch);
            let done = next.load(Ordering::Relaxed).min(list.len());
            let tenths = done * 10 / list.len().max(1);
            if tenths > told {
                let seconds = started.elapsed().as_secs_f64();
                println!("{name}: {done} of {} images, {seconds:.0} s", list.len());
                told = tenths;
            }
        }
        for thread in working {
            let found = thread.join().unwrap_or_else(|_| Err("a thread panicked".to_owned()));
            counts.merge(found.map_err(|reason| format!("{name}: {reason}"))?);
        }
        Ok(())
    })
}

#[expect(clippy::exit, reason = "a thread that hangs cannot be asked to end")]
fn watch(work: &Work) {
    let Ok(work) = work.lock() else { return };
    if let Some((since, what)) = work.as_ref().filter(|(since, _)| since.elapsed() > HANG) {
        println!("WRONG hangs for {:?} | {what}", since.elapsed());
        std::process::exit(1);
    }
}

fn judge_some(
    name: &str,
    directory: &Directory,
    list: &[Damage],
    next: &AtomicUsize,
    work: &Work,
) -> Result<Counts, String> {
    let judge = Judge::new(directory)?;
    let mut counts = Counts::default();
    loop {
        let from = next.fetch_add(BATCH, Ordering::Relaxed);
        let batch = list.get(from..list.len().min(from + BATCH)).unwrap_or_default();
        if batch.is_empty() {
            return Ok(counts);
        }
        for damage in batch {
            if let Ok(mut work) = work.lock() {
                *work = Some((Instant::now(), format!("{name} {damage:?}")));
            }
            // A panic ends the program in a release build: the damage at work is then the last line.
            let judged =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| judge.judge(damage)));
            let judged = judged.unwrap_or_else(|_| Judged {
                verdict: Verdict::Wrong("a panic".to_owned()),
                findings: None,
            });
            counts.add(name, damage, judged);
        }
        if let Ok(mut work) = work.lock() {
            *work = None;
        }
    }
}

fn report(counts: &Counts, options: &Options, started: Instant) {
    print_row("", &COLUMNS);
    let mut sums = [0u64; COLUMNS.len()];
    for (kind, row) in KINDS.iter().zip(&counts.table) {
        print_row(kind, row);
        for (cell, sum) in row.iter().zip(&mut sums) {
            *sum += cell;
        }
    }
    print_row("all", &sums);
    let all: u64 = sums.iter().sum();
    for line in counts.wrong.iter().take(PRINTED_MAX) {
        println!("WRONG {line}");
    }
    println!(
        "images             {all}, each by a whole start; the doctor was asked about {}",
        counts.asked
    );
    for (file, silent) in &counts.silent {
        println!("silent             {silent} in {file}");
    }
    println!("wrong              {}", counts.wrong.len());
    println!("seed               {}", options.seed);
    println!("seconds            {:.1}", started.elapsed().as_secs_f64());
}

fn print_row(title: &str, cells: &[impl std::fmt::Display]) {
    print!("{title:<18}");
    for cell in cells {
        print!("{cell:>10}");
    }
    println!();
}

/// The most memory that was resident, KiB; 0 where the system does not say.
fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}
