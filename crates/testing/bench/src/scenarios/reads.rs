//! What a dashboard asks of a node with a million partitions, beside a load; and what the load notices of it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Map, Value};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::drain::{Ask, Drain, Goal};
use crate::http::Client;
use crate::load::{End, Load, Shape, micros};
use crate::measure::{Line, Window};
use crate::node::Node;
use crate::scenarios::{Bed, drain_limit, report, warm_up};

const CONNECTIONS: u32 = 8;
/// Partitions of one request.
const WIDE: u32 = 100;
const BATCH: u32 = 100;
/// What one pop may claim at most.
const CLAIMS: u32 = 64;
/// People who look.
const POLLERS: usize = 3;
/// How often an open page asks again.
const EVERY: Duration = Duration::from_secs(5);
/// What every page of the dashboard asks for.
const FRAME: [&str; 3] = ["/health", "/api/v1/resources/overview", "/metrics/prometheus"];
/// What the pages ask for beside it: overview, a queue, queues, consumers, messages, dead letters, traces, history, workload.
const PAGES: [&[&str]; 9] = [
    &["/api/v1/resources/queues", "/api/v1/consumer-groups", "/api/v1/resources/partitions"],
    &[
        "/api/v1/resources/queues",
        "/api/v1/resources/partitions?queue=wide&limit=610",
        "/api/v1/consumer-groups",
        "/api/v1/analytics/queue-ops?queue=wide",
    ],
    &["/api/v1/resources/queues"],
    &["/api/v1/consumer-groups"],
    &["/api/v1/messages?limit=50"],
    &["/api/v1/dlq?limit=50"],
    &["/api/v1/traces/names"],
    &["/api/v1/analytics/worker-metrics", "/api/v1/analytics/system-metrics"],
    &["/api/v1/analytics/workload?groupBy=queue"],
];
/// Everything that can be looked at.
const READS: [&str; 21] = [
    "/health",
    "/metrics/prometheus",
    "/api/v1/status",
    "/api/v1/status/queues?limit=100",
    "/api/v1/resources/overview",
    "/api/v1/resources/queues",
    "/api/v1/resources/queues/wide",
    "/api/v1/resources/partitions",
    "/api/v1/resources/partitions?queue=wide&limit=610",
    "/api/v1/consumer-groups",
    "/api/v1/messages?queue=wide&limit=50",
    "/api/v1/messages?limit=50",
    "/api/v1/dlq?limit=50",
    "/api/v1/traces/names",
    "/api/v1/analytics/queue-ops?queue=wide",
    "/api/v1/analytics/queue-lag",
    "/api/v1/analytics/workload?groupBy=queue",
    "/api/v1/analytics/retention",
    "/api/v1/analytics/partition-liveness",
    "/api/v1/analytics/worker-metrics",
    "/api/v1/analytics/system-metrics",
];

/// What the pollers do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Look {
    Nothing,
    /// Each has a dashboard open, and goes from page to page.
    Pages,
    /// Each asks for everything as often as a page asks again.
    Everything,
}

const PHASES: [Look; 9] = [
    Look::Nothing,
    Look::Pages,
    Look::Nothing,
    Look::Pages,
    Look::Nothing,
    Look::Pages,
    Look::Nothing,
    Look::Everything,
    Look::Nothing,
];

impl Look {
    /// What its figures begin with.
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "alone_",
            Self::Pages => "watched_",
            Self::Everything => "asked_",
        }
    }

    /// When a poller asks for what, from the start of a phase on.
    fn plan(
        self,
        poller: usize,
        phase: usize,
    ) -> Box<dyn Iterator<Item = (Duration, &'static str)> + Send> {
        let (number, first) = (poller as u32, EVERY * poller as u32 / POLLERS as u32);
        match self {
            Self::Nothing => Box::new(std::iter::empty()),
            Self::Pages => Box::new((0..).flat_map(move |turn| {
                // Each phase has another page too.
                let at = phase / 2 + (number * POLLERS as u32 + turn) as usize;
                let page = PAGES.iter().cycle().nth(at);
                let paths = FRAME.iter().chain(page.into_iter().copied().flatten());
                paths.map(move |path| (first + EVERY * turn, *path))
            })),
            Self::Everything => {
                let each = EVERY / READS.len() as u32;
                let paths = READS.iter().cycle().skip(poller * READS.len() / POLLERS);
                Box::new(
                    (0..)
                        .zip(paths)
                        .map(move |(turn, path)| (first / READS.len() as u32 + each * turn, *path)),
                )
            }
        }
    }
}

/// The same load alone and beside the pollers, over `count` partitions of another queue that one group has read.
pub(super) async fn reads(bed: &Bed<'_>, count: u32) -> anyhow::Result<Line> {
    let (_scratch, node) = bed.start_with_queue("wide").await?;
    let mut line = Line::default();
    line.add("partitions", count);
    fill(bed, &node, count, &mut line).await?;
    node.configure("load").await?;
    let time = bed.options.time.max(EVERY) * 2;
    let load = bed.load("load", CONNECTIONS, Shape::OneLane(BATCH));
    warm_up(&load, &node).await?;
    let mut first_seq = 0;
    let mut costs = Vec::new();
    for (phase, wanted) in PHASES.into_iter().enumerate() {
        let load = Load { end: End::After(time), first_seq, ..load.clone() };
        let (over, is_over) = watch::channel(false);
        let window = Window::open(&node).await?;
        let pushing = async {
            let pushed = load.run(&node).await;
            over.send_replace(true);
            pushed
        };
        let (pushed, looked) = tokio::join!(pushing, look(node.port, (wanted, phase), is_over));
        let (pushed, looked) = (pushed?, looked?);
        first_seq = pushed.confirmed.iter().copied().max().unwrap_or(0);
        let (messages, requests) = (pushed.messages, pushed.requests);
        let mut part = Line::default();
        report(&mut part, pushed);
        window.close(&node, messages, requests, &mut part).await?;
        if wanted == Look::Pages {
            part.add("reads", looked.values().map(Vec::len).sum::<usize>());
        }
        costs.push(part.value("server_cpu_us_per_msg"));
        // Of each kind the last phase is shown.
        line.adopt(wanted.name(), part);
        if wanted == Look::Everything {
            show(&mut line, looked);
        }
    }
    line.number("cpu_over_alone", over_neighbours(&costs, Look::Pages));
    line.number("asked_cpu_over_alone", over_neighbours(&costs, Look::Everything));
    node.stop()?;
    Ok(line)
}

/// What the phases of a kind cost over those before and after them, where nobody looks: the median. What a message costs
/// also grows with the messages, by the duplicate filter.
fn over_neighbours(costs: &[f64], kind: Look) -> f64 {
    let phases = PHASES.windows(3).zip(costs.windows(3)).filter(|(looks, _)| looks[1] == kind);
    let mut ratios: Vec<f64> =
        phases.map(|(_, costs)| costs[1] / f64::midpoint(costs[0], costs[2])).collect();
    ratios.sort_unstable_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

/// A message in each partition, and a group that has read them.
async fn fill(bed: &Bed<'_>, node: &Node, count: u32, line: &mut Line) -> anyhow::Result<()> {
    let load = bed.load("wide", CONNECTIONS, Shape::Spread(WIDE));
    let pushed = Load { lanes: count, end: End::PerLane(1), ..load }.run(node).await?;
    let drain =
        Drain::new("wide", CONNECTIONS, count, Ask::fixed(WIDE, CLAIMS), drain_limit(count.into()));
    let drained = drain.run(node.port, Goal::of(pushed.confirmed.iter().sum())).await?;
    line.verdict(drained.check.verdict(&pushed.confirmed));
    Ok(())
}

/// Times of each read, µs.
type Looked = BTreeMap<&'static str, Vec<u32>>;

/// Looks until the load is over, each poller with one connection.
async fn look(
    port: u16,
    (wanted, phase): (Look, usize),
    is_over: watch::Receiver<bool>,
) -> anyhow::Result<Looked> {
    let mut tasks = JoinSet::new();
    for number in 0..POLLERS {
        let mut is_over = is_over.clone();
        tasks.spawn(async move {
            let mut client = Client::connect(port).await?;
            let mut looked = Looked::new();
            let started = Instant::now();
            for (at, path) in wanted.plan(number, phase) {
                tokio::select! {
                    () = tokio::time::sleep_until((started + at).into()) => {}
                    _ = is_over.wait_for(|is_over| *is_over) => break,
                }
                let asked = Instant::now();
                let answer = client.get(path).await?;
                ensure!(answer.status == 200, "{path}: {} {}", answer.status, answer.excerpt());
                looked.entry(path).or_default().push(micros(asked.elapsed()));
            }
            anyhow::Ok(looked)
        });
    }
    let mut all = Looked::new();
    while let Some(looked) = tasks.join_next().await {
        for (path, times) in looked?? {
            all.entry(path).or_default().extend(times);
        }
    }
    Ok(all)
}

/// Routes that are named with the time that all of their reads took.
const DEAREST: usize = 5;

/// Adds the times of all reads together, the slowest route with its own, and where most of the time went.
fn show(line: &mut Line, looked: Looked) {
    let sum = |times: &[u32]| times.iter().map(|time| u64::from(*time)).sum::<u64>() / 1000;
    let mut dearest: Vec<_> = looked.iter().map(|(path, times)| (sum(times), *path)).collect();
    dearest.sort_unstable_by(|a, b| b.cmp(a));
    let named = dearest.into_iter().take(DEAREST);
    let named: Map<_, _> = named.map(|(ms, path)| (path.to_owned(), ms.into())).collect();
    let slowest = looked.iter().max_by_key(|(_, times)| times.iter().max().copied());
    let Some((path, times)) = slowest else { return };
    line.add("reads_took_ms", Value::Object(named));
    line.add("slowest_read", *path);
    line.number("slowest_read_ms", f64::from(times.iter().max().copied().unwrap_or(0)) / 1000.0);
    line.add("reads", looked.values().map(Vec::len).sum::<usize>());
    line.latency("read", looked.into_values().flatten().collect());
}
