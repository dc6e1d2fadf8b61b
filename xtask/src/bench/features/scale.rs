//! What many customers, and many open jobs of one customer, cost a node.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use queen_conformance::driver::Library;
use queen_testkit::http::{Client, metric};
use queen_testkit::wait::pause;
use serde_json::{Value, json};

use super::{CALLERS, GROUP, LIMIT, Site, await_events, with};

/// The jobs of one request, and of one pop.
const WAVE: usize = 500;
const KINDS: [&str; 2] = ["mail.send", "report.render"];

/// A figure with the most that it may be.
struct Figure {
    name: &'static str,
    value: f64,
    goal: f64,
}

type Measure = fn(&Path) -> Result<Vec<Figure>>;

const MEASURES: [(&str, Measure); 3] = [
    ("many customers", many_customers),
    ("idle customers", idle_customers),
    ("many retrying jobs", beside_retries),
];

/// Runs the measurements whose names contain `only`, and fails if a goal is missed.
pub(super) fn run(binary: &Path, libraries: &[Library], only: &str) -> Result<()> {
    println!("\n| load | figure | value | goal |\n| --- | --- | --- | --- |");
    let mut missed = Vec::new();
    for (load, measure) in MEASURES.into_iter().filter(|it| it.0.contains(only)) {
        for Figure { name, value, goal } in measure(binary).context(load)? {
            println!("| {load} | {name} | {value:.2} | {goal} |");
            missed.extend((value > goal).then_some(name));
        }
    }
    for library in libraries.iter().filter(|_| "one busy customer".contains(only)) {
        let (name, syncs) = (library.name, syncs_of_one_customer(binary, library)?);
        println!("| one busy customer | syncs for 100 jobs, in {name} | {syncs:.2} | |");
    }
    ensure!(missed.is_empty(), "these figures missed their goals: {}", missed.join("; "));
    Ok(())
}

/// A producer and a worker on one connection.
struct Caller(Client);

impl Caller {
    fn of(site: &Site) -> Self {
        let client = Client::new(site.node.options().address, LIMIT);
        let client = client.with_header("x-queen-unordered", "true");
        Self(client.with_header("queen-separate-jobs", "true"))
    }

    fn post(&mut self, route: &str, body: &Value) -> Result<Value> {
        let answer = self.0.post(&format!("/api/v1/{route}"), body)?;
        ensure!(answer.status < 300, "{route}: {}", answer.text());
        Ok(answer.json())
    }

    /// Enqueues a job with each of these numbers as its ID.
    fn enqueue(&mut self, queue: &str, numbers: Range<usize>, names: Names) -> Result<()> {
        let job = |n: usize| {
            let (key, kind) = names(n);
            json!({"queue": queue, "kind": kind, "key": key, "transactionId": n.to_string(), "payload": {"n": n}})
        };
        numbers.clone().step_by(WAVE).try_for_each(|first| {
            let jobs: Value = (first..numbers.end.min(first + WAVE)).map(job).collect();
            self.post("jobs/enqueue", &json!({"jobs": jobs})).map(drop)
        })
    }

    /// Takes so many jobs, and completes each unless it `fails`. Those are retried in an hour.
    fn work(&mut self, queue: &str, mut count: usize, fails: fn(u64) -> bool) -> Result<()> {
        let query = format!(
            "consumerGroup={GROUP}&subscriptionMode=all&wait=true&batch={WAVE}&partitions={WAVE}"
        );
        while count > 0 {
            let popped = self.0.get(&format!("/api/v1/pop/queue/{queue}?{query}"))?;
            ensure!(popped.status == 200, "{count} jobs are missing: {}", popped.text());
            let popped = popped.json();
            let jobs = popped.get("messages").and_then(Value::as_array).context("no messages")?;
            let ack = |job: &Value| {
                let names = ["transactionId", "partitionId", "leaseId"];
                let ack = names
                    .map(|it| (it, job.get(it).cloned().unwrap_or_default()))
                    .into_iter()
                    .collect();
                if job.pointer("/data/n").and_then(Value::as_u64).is_some_and(fails) {
                    with(with(ack, "status", "failed"), "delayMs", 3_600_000)
                } else {
                    with(ack, "status", "completed")
                }
            };
            let acks: Value = jobs.iter().map(ack).collect();
            self.post("ack/batch", &json!({"consumerGroup": GROUP, "acknowledgments": acks}))?;
            count = count.saturating_sub(jobs.len());
        }
        Ok(())
    }

    /// Runs one job of each kind for each of these customers.
    fn serve(&mut self, queue: &str, customers: Range<usize>) -> Result<()> {
        let numbers = 2 * customers.start..2 * customers.end;
        self.enqueue(queue, numbers.clone(), of_customers)?;
        self.work(queue, numbers.len(), |_| false)
    }

    /// The median time of a lookup by ID and customer, in microseconds.
    fn lookup_us(&mut self) -> Result<f64> {
        let lookup = |n: usize| {
            let (key, began) = (of_customers(n).0, Instant::now());
            let found =
                self.0.get(&format!("/api/v1/jobs/resolve?queue=q&key={key}&transactionId={n}"))?;
            ensure!(found.status == 200, "job {n} is missing: {}", found.text());
            Ok(began.elapsed())
        };
        let mut times = (0..1000).map(lookup).collect::<Result<Vec<_>>>()?;
        Ok(times.select_nth_unstable(500).1.as_secs_f64() * 1e6)
    }

    fn metric(&mut self, series: &str) -> Result<f64> {
        metric(&self.0.get("/metrics/prometheus")?.text(), series)
            .with_context(|| format!("no {series}"))
    }
}

/// The customer and the kind of the job with a number.
type Names = fn(usize) -> (String, &'static str);

fn of_customers(n: usize) -> (String, &'static str) {
    let [first, second] = KINDS;
    (format!("customer-{}", n / 2), if n.is_multiple_of(2) { first } else { second })
}

fn of_one_customer(_: usize) -> (String, &'static str) {
    ("acme".to_owned(), "k")
}

fn start(binary: &Path) -> Result<(Site, Caller)> {
    let site = Site::start(binary, json!({"preset": "jobs"}))?;
    let caller = Caller::of(&site);
    Ok((site, caller))
}

/// 20,000 customers have had jobs of two kinds in each of four queues.
fn many_customers(binary: &Path) -> Result<Vec<Figure>> {
    let (site, mut caller) = start(binary)?;
    ["q", "r", "s", "t"].into_iter().try_for_each(|queue| caller.serve(queue, 0..20_000))?;
    // The schedulers forget their idle customers, and a checkpoint is written.
    pause(Duration::from_secs(15));
    let status = fs::read_to_string(format!("/proc/{}/status", site.node.id()))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
    let mib = kib.context("no RssAnon")?.trim().parse::<f64>()? / 1024.0;
    let queues = caller.0.get("/api/v1/resources/queues")?.json();
    let queues = queues.get("queues").and_then(Value::as_array).context("no queues")?;
    let partitions = queues.iter().filter_map(|queue| queue.get("partitions")?.as_f64()).sum();
    ensure!(partitions > 0.0, "no queue reports its partitions");
    site.node.stop()?;
    Ok(vec![
        Figure { name: "partitions", value: partitions, goal: 160_000.0 },
        Figure { name: "anonymous memory, in MiB", value: mib, goal: 150.0 },
    ])
}

/// 10,000 customers have had jobs of two kinds in one queue.
fn idle_customers(binary: &Path) -> Result<Vec<Figure>> {
    const IDLE_S: u8 = 30;
    let (site, mut caller) = start(binary)?;
    caller.serve("q", 0..1000)?;
    let few_us = caller.lookup_us()?;
    caller.serve("q", 1000..10_000)?;
    let many_us = caller.lookup_us()?;
    pause(Duration::from_secs(10));
    let before = site.cpu_us()?;
    pause(Duration::from_secs(IDLE_S.into()));
    let idle_ms = (site.cpu_us()? - before) / 1000.0 / f64::from(IDLE_S);
    site.node.stop()?;
    Ok(vec![
        Figure { name: "CPU time in each second, in ms", value: idle_ms, goal: 10.0 },
        Figure {
            name: "a lookup, over one among a tenth of the customers",
            value: many_us / few_us,
            goal: 1.5,
        },
    ])
}

/// Lone jobs of two lines take turns. One line has 50,000 jobs that wait for their retries.
fn beside_retries(binary: &Path) -> Result<Vec<Figure>> {
    // Each fifth job succeeds, so that the line does not stop.
    const BACKLOG: usize = 62_500;
    const TURN: usize = 200;
    let (site, mut caller) = start(binary)?;
    caller.enqueue("q", 0..BACKLOG, of_one_customer)?;
    caller.work("q", BACKLOG, |n| n % 5 < 4)?;
    let (mut beside_us, mut alone_us) = (0.0, 0.0);
    for first in (BACKLOG..).step_by(TURN).take(10) {
        for (queue, used_us) in [("q", &mut beside_us), ("alone", &mut alone_us)] {
            let before = site.cpu_us_of("queen-core")?;
            for n in first..first + TURN {
                caller.enqueue(queue, n..n + 1, of_one_customer)?;
                caller.work(queue, 1, |_| false)?;
            }
            *used_us += site.cpu_us_of("queen-core")? - before;
        }
    }
    site.node.stop()?;
    let name = "the core thread's time for a job, over that without them";
    Ok(vec![Figure { name, value: beside_us / alone_us, goal: 1.3 }])
}

/// The syncs for 100 jobs of one customer's backlog, while one worker drains that.
fn syncs_of_one_customer(binary: &Path, library: &Library) -> Result<f64> {
    const HUNDREDS: u8 = 128;
    const SYNCS: &str = "queen_raft_log_syncs_total";
    let ((site, mut caller), jobs) = (start(binary)?, 100 * usize::from(HUNDREDS));
    caller.enqueue("q", 0..jobs, of_one_customer)?;
    let before = caller.metric(SYNCS)?;
    let mut driver = site.driver(library, json!({"kinds": ["k"], "concurrency": CALLERS}))?;
    await_events(&mut driver, "end", jobs)?;
    driver.stop()?;
    let syncs = caller.metric(SYNCS)? - before;
    site.node.stop()?;
    Ok(syncs / f64::from(HUNDREDS))
}
