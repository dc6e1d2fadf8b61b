//! `cargo xtask bench features`: what each feature costs over a plain job, through each library.
//!
//! It runs the drivers of the conformance suite. A cost is the node's CPU time, which depends less on
//! a busy host than a rate does.

mod scale;

use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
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
const CUSTOMERS: usize = 10;
const PARTITIONS: usize = 640;
/// The group of a driver.
const GROUP: &str = "workers";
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
    format!("customer-{}/p", n % PARTITIONS)
}

fn customer(n: usize) -> String {
    format!("customer-{}", n % CUSTOMERS)
}

fn enqueue(n: usize) -> Value {
    json!({"op": "enqueue", "kind": "k", "alone": true, "key": customer(n)})
}

/// The first is the one that the others are compared with.
const CALLS: [(&str, Command); 7] = [
    ("a plain push", |n| json!({"op": "push", "partition": partition(n)})),
    ("an enqueue", enqueue),
    ("a delayed enqueue", |n| with(enqueue(n), "delayMs", 3_600_000)),
    ("a debounced enqueue", |n| with(enqueue(n), "debounce", partition(n))),
    ("a unique enqueue", |n| with(enqueue(n), "unique", partition(n))),
    ("an enqueue with a priority", |n| with(enqueue(n), "priority", "high")),
    ("a KV increment", |n| json!({"op": "incr", "key": partition(n)})),
];

/// How jobs are stored.
#[derive(Clone, Copy)]
enum Store {
    Push,
    /// With these further fields for a number.
    Enqueue(Command),
    Parts,
}

/// A way to store and handle jobs.
struct Job {
    name: &'static str,
    store: Store,
    /// Options of the driver, and the payload, each as JSON.
    worker: &'static str,
    data: &'static str,
    /// How often a handler runs for each job.
    runs: usize,
    /// Whether the driver enqueues the jobs itself, and waits for each result through its handle.
    is_awaited: bool,
}

const KIND: Job = Job {
    name: "a job of a kind",
    store: Store::Enqueue(|_| json!({})),
    worker: r#"{"kinds": ["k", "failed"]}"#,
    data: "{}",
    runs: 1,
    is_awaited: false,
};
const WITH_RESULT: Job = Job {
    name: "a job with a result",
    worker: r#"{"kinds": ["k"], "resultTtlSeconds": 600}"#,
    ..KIND
};

/// The first is the one that the others are compared with.
const JOBS: [Job; 12] = [
    Job { name: "a plain job", store: Store::Push, worker: "{}", ..KIND },
    KIND,
    Job {
        name: "a unique job",
        store: Store::Enqueue(|n| json!({"unique": n.to_string()})),
        ..KIND
    },
    Job {
        name: "a job with one of three priorities",
        store: Store::Enqueue(|n| json!({"priority": (["high", "normal", "low"].get(n % 3))})),
        ..KIND
    },
    Job { name: "a part of a batch", store: Store::Parts, ..KIND },
    Job { name: "a job that is retried once", data: r#"{"do": "fail"}"#, runs: 2, ..KIND },
    Job {
        name: "a dead letter, and its failure job",
        store: Store::Enqueue(|_| json!({"onFailure": "failed", "consumerGroup": GROUP})),
        data: r#"{"do": "dead"}"#,
        runs: 2,
        ..KIND
    },
    WITH_RESULT,
    Job { name: "a job whose result is awaited", is_awaited: true, ..WITH_RESULT },
    Job { name: "a job with a push", data: r#"{"do": "commit"}"#, ..KIND },
    Job { name: "a job with progress", data: r#"{"progress": 1, "sleepMs": 5}"#, ..KIND },
    Job { name: "a job with a checkpoint", data: r#"{"steps": 1}"#, ..KIND },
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
            if !CALLS
                .iter()
                .map(|it| it.0)
                .chain(JOBS.map(|it| it.name))
                .any(|it| it.contains(&args.only))
            {
                continue;
            }
            for (_, (name, command)) in (0..).zip(CALLS).filter(|(at, it)| is_wanted(*at, it.0)) {
                let cost_us = bench.calls(command).context(name)?;
                row(name, cost_us, *push_us.get_or_insert(cost_us));
            }
            for (_, job) in (0..).zip(&JOBS).filter(|(at, it)| is_wanted(*at, it.name)) {
                let cost_us = bench.jobs(job).context(job.name)?;
                row(job.name, cost_us, *job_us.get_or_insert(cost_us));
            }
        }
    }
    scale::run(&binary, &libraries, &args.only)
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
        let mut call = |numbers: Range<usize>| {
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

    /// The microseconds for storing each job of a backlog, as the callers of one client would, and for handling it.
    fn jobs(&self, job: &Job) -> Result<f64> {
        let preset = if matches!(job.store, Store::Push) { "recommended" } else { "jobs" };
        let site = Site::start(self.binary, json!({"preset": preset, "retryDelay": 0}))?;
        let data: Value = serde_json::from_str(job.data)?;
        let before = site.cpu_us()?;
        let options = with(serde_json::from_str(job.worker)?, "concurrency", CALLERS);
        let waves = (0..self.size).step_by(CALLERS).map(|it| it..self.size.min(it + CALLERS));
        if job.is_awaited {
            let mut driver = site.driver(self.library, options)?;
            for wave in waves {
                let asked = wave.map(|n| driver.ask(enqueue(n))).collect::<Result<Vec<_>>>()?;
                await_events(&mut driver, "done", asked.len())?;
                for enqueue in &asked {
                    driver.ask(json!({"op": "jobResult", "of": enqueue}))?;
                }
                await_events(&mut driver, "done", asked.len())?;
            }
            return site.finish(driver, before, self.size);
        }
        waves.into_iter().try_for_each(|wave| site.store(job.store, &data, wave))?;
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

    /// Stores the jobs with these numbers in one request.
    fn store(&self, store: Store, data: &Value, numbers: Range<usize>) -> Result<()> {
        let item = |n: usize, fields: Value| {
            let fields = with(with(fields, "queue", "q"), "transactionId", n.to_string());
            with(fields, "payload", with(data.clone(), "n", n))
        };
        let job = |n, fields| with(with(item(n, fields), "kind", "k"), "key", customer(n));
        match store {
            Store::Push => {
                let items = numbers.map(|n| item(n, json!({"partition": partition(n)})));
                self.post("push", &json!({"items": items.collect::<Value>()}))
            }
            Store::Enqueue(fields) => {
                let jobs: Value = numbers.map(|n| job(n, fields(n))).collect();
                self.post("jobs/enqueue", &json!({"jobs": jobs}))
            }
            Store::Parts => {
                let parts: Value =
                    numbers.map(|n| job(n, json!({"consumerGroup": GROUP}))).collect();
                let batch =
                    json!({"queue": "q", "kind": "done", "transactionId": "all", "payload": {}});
                self.post("jobs/batch", &with(batch, "batch", json!({"parts": parts})))
            }
        }
    }

    fn driver(&self, library: &Library, options: Value) -> Result<Driver> {
        let options = with(with(options, "urls", vec![self.node.options().url()]), "queue", "q");
        Driver::start(library, &options, &self.scratch.path().join("driver"))
    }

    /// The CPU time of the node's threads so far.
    fn cpu_us(&self) -> Result<f64> {
        self.cpu_us_of("")
    }

    /// The same for the threads whose names start with this text.
    fn cpu_us_of(&self, name: &str) -> Result<f64> {
        let mut nanoseconds = 0.0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.node.id()))? {
            let thread = thread?.path();
            let read = |file| fs::read_to_string(thread.join(file));
            let text = match read("comm").and_then(|own| Ok((own, read("schedstat")?))) {
                Ok((own, _)) if !own.starts_with(name) => continue,
                // The thread has just ended.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                read => read?.1,
            };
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
