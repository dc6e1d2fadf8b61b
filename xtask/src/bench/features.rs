//! `cargo xtask bench features`: what each feature costs over a plain job, through each library.
//!
//! It runs the drivers of the conformance suite. A cost is the node's CPU time, which depends less on
//! a busy host than a rate does.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use queen_conformance::driver::{Driver, Library, is};
use queen_testkit::wait::pause;
use serde_json::{Value, json};

use crate::libraries;
use crate::node::{self, Node, NodeOptions};
use crate::shell::Scratch;

/// The calls, and the handlers, that run at once.
const CALLERS: usize = 64;
const PARTITIONS: usize = 640;
const LIMIT: Duration = Duration::from_mins(2);

/// Measure the node's CPU time for each feature, over that of a plain job or push
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench features")]
struct Args {
    /// Measure only this library
    #[arg(long, value_parser = ["rust", "typescript", "python", "go"])]
    library: Option<String>,
    /// The numbers of calls or jobs in a measurement
    #[arg(long, value_delimiter = ',', default_value = "1280,12800")]
    sizes: Vec<usize>,
    /// Measure only the features whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// Measure this broker instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    bin: Option<PathBuf>,
    /// Use the Rust driver of the tests, which needs no optimized build
    #[arg(long)]
    test_driver: bool,
}

/// A call of a library, as the driver's command for a number.
type Command = fn(usize) -> Value;

fn partition(n: usize) -> String {
    format!("customer-{}/spread-0", n % PARTITIONS)
}

/// The first is the one that the others are compared with.
const CALLS: [(&str, Command); 6] = [
    ("a push", |n| json!({"op": "push", "partition": partition(n)})),
    ("a delayed push", |n| json!({"op": "later", "partition": partition(n)})),
    ("a debounced push", |n| json!({"op": "later", "partition": partition(n), "debounce": "d"})),
    ("a KV increment", |n| json!({"op": "incr", "key": partition(n)})),
    (
        "an enqueue",
        |n| json!({"op": "enqueue", "kind": "k", "alone": true, "key": (n % PARTITIONS).to_string()}),
    ),
    (
        "a delayed enqueue",
        |_| json!({"op": "enqueue", "kind": "k", "alone": true, "delayMs": 3_600_000}),
    ),
];

/// A way to handle jobs.
struct Job {
    name: &'static str,
    /// Options of the queue and of the driver, and the payload, each as JSON.
    queue: &'static str,
    worker: &'static str,
    data: &'static str,
    /// How often the handler runs for each job.
    runs: usize,
}

const PLAIN: Job = Job { name: "a plain job", queue: "{}", worker: "{}", data: "{}", runs: 1 };

const JOBS: [Job; 8] = [
    PLAIN,
    Job { name: "an unordered job", queue: r#"{"preset": "jobs"}"#, ..PLAIN },
    Job { name: "a job of a kind", worker: r#"{"kinds": ["k"]}"#, ..PLAIN },
    Job { name: "a job that is retried once", data: r#"{"do": "fail"}"#, runs: 2, ..PLAIN },
    Job { name: "a job with a result", worker: r#"{"resultTtlSeconds": 600}"#, ..PLAIN },
    Job { name: "a job with a push", data: r#"{"do": "commit"}"#, ..PLAIN },
    Job { name: "a job with progress", data: r#"{"progress": 1, "sleepMs": 5}"#, ..PLAIN },
    Job { name: "a job with a checkpoint", data: r#"{"steps": 1}"#, ..PLAIN },
];

pub(super) fn run(words: &[String]) -> Result<()> {
    let args = Args::parse_from(words);
    let binary = args.bin.clone().map_or_else(node::build, Ok)?;
    let libraries = libraries::install(args.library.as_deref(), !args.test_driver)?;
    println!("| library | feature | size | node CPU | over a push or a plain job |");
    println!("| --- | --- | --- | --- | --- |");
    for library in &libraries {
        for &size in &args.sizes {
            let bench = Bench { binary: &binary, library, size };
            let row = |name: &str, cost_us: f64, base_us: f64| {
                let (library, ratio) = (library.name, cost_us / base_us);
                println!("| {library} | {name} | {size} | {cost_us:.0} µs | {ratio:.1} |");
            };
            let (mut push_us, mut job_us) = (None, None);
            let is_wanted = |at: usize, name: &str| at == 0 || name.contains(&args.only);
            for (_, (name, command)) in (0..).zip(CALLS).filter(|(at, it)| is_wanted(*at, it.0)) {
                let cost_us = bench.calls(command).context(name)?;
                row(name, cost_us, *push_us.get_or_insert(cost_us));
            }
            for (_, job) in (0..).zip(&JOBS).filter(|(at, it)| is_wanted(*at, it.name)) {
                // A job's cost includes its push.
                let cost_us = bench.jobs(job).context(job.name)? + push_us.unwrap_or_default();
                row(job.name, cost_us, *job_us.get_or_insert(cost_us));
            }
        }
    }
    Ok(())
}

struct Bench<'a> {
    binary: &'a Path,
    library: &'a Library,
    size: usize,
}

/// A new node with the queue `q`.
struct Site {
    node: Node,
    scratch: Scratch,
}

impl Bench<'_> {
    /// The microseconds for each call. The first calls create the partitions, and are not measured.
    fn calls(&self, command: Command) -> Result<f64> {
        let site = Site::start(self.binary, json!({"preset": "jobs"}))?;
        let mut driver = site.driver(self.library, json!({"concurrency": 0}))?;
        let mut call = |numbers: std::ops::Range<usize>| {
            numbers.step_by(CALLERS).try_for_each(|first| {
                (first..first + CALLERS).try_for_each(|n| driver.ask(command(n)).map(drop))?;
                await_events(&mut driver, "done", CALLERS)
            })
        };
        call(0..PARTITIONS)?;
        let (before, count) = (site.cpu_us()?, self.size.next_multiple_of(CALLERS));
        call(PARTITIONS..PARTITIONS + count)?;
        site.finish(driver, before, count)
    }

    /// The microseconds for handling each job of a backlog.
    fn jobs(&self, job: &Job) -> Result<f64> {
        let options = with(serde_json::from_str(job.queue)?, "retryDelay", 0);
        let site = Site::start(self.binary, options)?;
        let data: Value = serde_json::from_str(job.data)?;
        let item = |n: usize| {
            json!({"queue": "q", "partition": partition(n), "payload": with(data.clone(), "n", n),
                "headers": {"kind": "k"}})
        };
        for first in (0..self.size).step_by(PARTITIONS) {
            let items: Vec<_> = (first..self.size.min(first + PARTITIONS)).map(item).collect();
            site.post("push", &json!({"items": items}))?;
        }
        let options = with(serde_json::from_str(job.worker)?, "concurrency", CALLERS);
        let before = site.cpu_us()?;
        let mut driver = site.driver(self.library, options)?;
        await_events(&mut driver, "end", job.runs * self.size)?;
        site.finish(driver, before, self.size)
    }
}

impl Site {
    fn start(binary: &Path, queue_options: Value) -> Result<Self> {
        let scratch = Scratch::new("features")?;
        let site =
            Self { node: Node::start(&NodeOptions::below(scratch.path(), binary)?)?, scratch };
        let body = Value::from_iter([("queue", json!("q")), ("options", queue_options)]);
        site.post("configure", &body).map(|()| site)
    }

    fn post(&self, route: &str, body: &Value) -> Result<()> {
        let answer = self.node.options().ask("POST", &format!("/api/v1/{route}"), body, LIMIT)?;
        ensure!(answer.status < 300, "{route}: {}", answer.text());
        Ok(())
    }

    fn driver(&self, library: &Library, options: Value) -> Result<Driver> {
        let options = with(with(options, "urls", vec![self.node.options().url()]), "queue", "q");
        Driver::start(library, &options, &self.scratch.path().join("driver"))
    }

    /// The CPU time of the node's threads so far.
    fn cpu_us(&self) -> Result<f64> {
        let mut nanoseconds = 0.0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.node.id()))? {
            let text = fs::read_to_string(thread?.path().join("schedstat"))?;
            nanoseconds += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
        Ok(nanoseconds / 1000.0)
    }

    /// Stops the driver and the node. Returns the CPU time since `before` for each of `count`.
    fn finish(self, mut driver: Driver, before: f64, count: usize) -> Result<f64> {
        driver.stop()?;
        let used_us = self.cpu_us()? - before;
        self.node.stop()?;
        Ok(used_us / f64::from(u32::try_from(count)?))
    }
}

/// An object with one more field.
fn with(mut object: Value, name: &str, value: impl Into<Value>) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value.into());
    }
    object
}

/// Waits for so many further events of a kind.
fn await_events(driver: &mut Driver, kind: &str, mut count: usize) -> Result<()> {
    let began = Instant::now();
    while count > 0 {
        ensure!(began.elapsed() < LIMIT, "{count} events are missing\n{}", driver.log_tail());
        // A longer pause would leave the node idle between two waves.
        pause(Duration::from_micros(500));
        driver.read()?;
        for event in driver.events.drain(..) {
            ensure!(!is(&event, "event", "failed"), "a call failed: {event}");
            count = count.saturating_sub(is(&event, "event", kind).into());
        }
    }
    Ok(())
}
