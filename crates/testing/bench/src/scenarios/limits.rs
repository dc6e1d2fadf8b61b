//! `limits`: the accuracy of delivery limits, the fairness between keys, and what limits cost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use super::backoff::{self, post};
use crate::http::Client;
use crate::measure::Line;
use crate::node::Node;
use crate::scenarios::{Bed, REST, compare};
use crate::table::{median, sorted};
use crate::wire::now_us;

const QUEUE: &str = "limited";
const WORKERS: u32 = 64;
const KEYS: u32 = 100;
const RATE: u32 = 20;
const IN_FLIGHT: u32 = 2;
const MEASURED: Duration = Duration::from_secs(10);
/// How long a job takes.
const JOB: Duration = Duration::from_millis(2);

pub(super) async fn limits(bed: &Bed<'_>) -> Result<Vec<Line>> {
    let unreached = json!({"ratePerSecond": 1e9, "maxInFlight": 1_000_000,
        "perKey": {"separator": "/", "ratePerSecond": 1e6, "maxInFlight": 1000}});
    let set_up = async |node: &Node, is_limited| {
        if is_limited { set(node, backoff::QUEUE, &unreached).await } else { Ok(()) }
    };
    Ok(vec![
        accuracy(bed).await?,
        small_keys(bed).await?,
        backoff::against_plain(bed, ("limits set but not reached", 0.9), set_up).await?,
    ])
}

async fn set(node: &Node, queue: &str, limits: &Value) -> Result<()> {
    let (mut client, path) = (node.connect().await?, format!("/api/v1/limits/{queue}"));
    client.put(&path, limits.to_string().as_bytes()).await?.require(200, "setting limits")
}

/// Pushes one message for each partition and payload.
async fn fill(node: &Node, messages: impl Iterator<Item = (String, u64)>) -> Result<()> {
    let mut items = messages
        .map(|(name, n)| json!({"queue": QUEUE, "partition": name, "payload": n}))
        .peekable();
    let mut client = node.connect().await?;
    while items.peek().is_some() {
        post(&mut client, "push", json!({"items": items.by_ref().take(1000).collect::<Vec<_>>()}))
            .await?;
    }
    Ok(())
}

/// What the workers have seen.
#[derive(Default)]
struct Seen {
    /// By key: the time and the payload of each delivery, and the partitions that are being worked on.
    keys: BTreeMap<String, (Vec<(u64, u64)>, u32)>,
    in_flight_max: u32,
    /// The last payload of each partition.
    last: BTreeMap<String, u64>,
    out_of_order: u64,
}

/// Runs workers that take one message at a time.
async fn work(node: &Node, until: Instant) -> Result<Seen> {
    let (seen, mut workers) = (Arc::new(Mutex::new(Seen::default())), JoinSet::new());
    for _ in 0..WORKERS {
        workers.spawn(worker(node.connect().await?, seen.clone(), until));
    }
    workers.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(std::mem::take(&mut *seen.lock().unwrap_or_else(PoisonError::into_inner)))
}

async fn worker(mut client: Client, seen: Arc<Mutex<Seen>>, until: Instant) -> Result<()> {
    let path = format!("/api/v1/pop/queue/{QUEUE}?batch=1&wait=true&timeout=1000");
    while Instant::now() < until {
        let popped = client.get(&path).await?;
        if popped.status == 204 {
            continue;
        }
        popped.require(200, "a pop")?;
        let message = serde_json::from_slice::<Value>(popped.body)?["messages"][0].take();
        let (partition, payload) =
            message["partition"].as_str().zip(message["data"].as_u64()).context("no message")?;
        let key = partition.split('/').next().unwrap_or_default().to_owned();
        let change = |change: &dyn Fn(&mut Seen)| {
            change(&mut seen.lock().unwrap_or_else(PoisonError::into_inner));
        };
        change(&|seen| {
            let (deliveries, in_flight) = seen.keys.entry(key.clone()).or_default();
            deliveries.push((now_us(), payload));
            *in_flight += 1;
            seen.in_flight_max = seen.in_flight_max.max(*in_flight);
            seen.out_of_order +=
                u64::from(seen.last.insert(partition.to_owned(), payload) >= Some(payload));
        });
        sleep(JOB).await;
        change(&|seen| seen.keys.entry(key.clone()).or_default().1 -= 1);
        let ack = json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"], "leaseId": message["leaseId"]});
        client.ack(json!({"acknowledgments": [ack]}).to_string().as_bytes(), 1).await?;
    }
    Ok(())
}

fn per_key() -> Value {
    json!({"perKey": {"separator": "/", "ratePerSecond": RATE, "maxInFlight": IN_FLIGHT}})
}

/// Every key has a backlog. The first two seconds, in which the buckets are emptied, are not counted.
async fn accuracy(bed: &Bed<'_>) -> Result<Line> {
    let (_scratch, node) = bed.start_with_queue(QUEUE).await?;
    set(&node, QUEUE, &per_key()).await?;
    let messages = (0..u64::from(RATE) * 15)
        .flat_map(|n| (0..KEYS).map(move |key| (format!("{key}/{}", n % 5), n)));
    fill(&node, messages).await?;
    let (settling, from) = (Duration::from_secs(2), now_us() + 2_000_000);
    let seen = work(&node, Instant::now() + settling + MEASURED).await?;
    node.stop()?;
    let window = from..from + MEASURED.as_secs() * 1_000_000;
    let share = |(deliveries, _): &(Vec<(u64, u64)>, u32)| {
        deliveries.iter().filter(|(at, _)| window.contains(at)).count() as f64
            / MEASURED.as_secs_f64()
            / f64::from(RATE)
    };
    let (low, high) = seen
        .keys
        .values()
        .map(share)
        .fold((f64::MAX, 0.0), |(low, high), it| (it.min(low), it.max(high)));
    let mut line = Line::default();
    let Seen { in_flight_max, out_of_order, .. } = seen;
    line.case(
        &format!("{WORKERS} workers, {KEYS} keys"),
        &format!("{low:.3} to {high:.3} x the rate; at most {in_flight_max} in flight; {out_of_order} out of order"),
    );
    let is_exact = seen.keys.len() == KEYS as usize && low >= 0.95 && high <= 1.05;
    line.require(
        &format!("within 5%; at most {IN_FLIGHT}; none"),
        is_exact && in_flight_max <= IN_FLIGHT && out_of_order == 0,
    );
    Ok(line)
}

/// The time from a push to its delivery for small keys, with and without a key that has a large backlog.
async fn small_keys(bed: &Bed<'_>) -> Result<Line> {
    let (mut nodes, partitions) = (Vec::new(), 100_000);
    for backlog in [0, partitions] {
        let (scratch, node) = bed.start_with_queue(QUEUE).await?;
        set(&node, QUEUE, &per_key()).await?;
        fill(&node, (0..backlog).map(|at| (format!("big/{at}"), 0))).await?;
        nodes.push((node, scratch));
    }
    sleep(REST).await;
    let mut runs = [Vec::new(), Vec::new()];
    for side in compare::alternating(bed.options.pairs) {
        let (node, until) = (&nodes[side].0, Instant::now() + bed.options.time);
        let (seen, pushed) =
            tokio::join!(work(node, until + Duration::from_millis(100)), trickle(node, until));
        let (mut seen, pushed) = (seen?, pushed?);
        seen.keys.remove("big");
        let deliveries = seen.keys.values().flat_map(|(deliveries, _)| deliveries);
        let micros: Vec<_> =
            deliveries.map(|(at, sent)| u32::try_from(at - sent).unwrap_or(u32::MAX)).collect();
        let mut line = Line::default();
        line.is_wrong = micros.len() != pushed;
        line.latency("delivery", micros);
        runs[side].push(line);
    }
    for (node, _scratch) in nodes {
        node.stop()?;
    }
    let [without, with] =
        runs.each_ref().map(|runs| median(&sorted(&Vec::from_iter(runs), "delivery_p99_ms")));
    let mut line = Line::default();
    line.case(
        &format!("small keys beside {partitions} backlogged partitions"),
        &format!("p99 {with:.2} against {without:.2} ms, {:.2} x", with / without),
    );
    line.require("at most 2 x", with <= 2.0 * without);
    line.is_wrong = runs.iter().flatten().any(|run| run.is_wrong);
    Ok(line)
}

/// Pushes to the small keys in turn, 500 times a second. Each payload is its time. Returns their number.
async fn trickle(node: &Node, until: Instant) -> Result<usize> {
    let (mut client, mut next, mut count) = (node.connect().await?, Instant::now() + REST / 10, 0);
    while next < until {
        sleep_until(next.into()).await;
        let item = json!({"queue": QUEUE, "partition": format!("{}/0", count % KEYS as usize), "payload": now_us()});
        post(&mut client, "push", json!({"items": [item]})).await?;
        (next, count) = (Instant::now().max(next + Duration::from_millis(2)), count + 1);
    }
    Ok(count)
}

/// `limits-1m`: a pop and a change of the limits with many backlogged keys against few, and the keys that remain afterwards.
pub(super) async fn many_keys(bed: &Bed<'_>, keys: u32) -> Result<Line> {
    const POPS: usize = 2000;
    let (mut line, mut medians, mut left) = (Line::default(), Vec::new(), 0.0);
    for (name, keys) in [("few", keys / 100), ("many", keys)] {
        let (_scratch, node) = bed.start_with_queue(QUEUE).await?;
        set(&node, QUEUE, &per_key()).await?;
        fill(&node, (0..keys).map(|key| (format!("{key}/0"), 0))).await?;
        sleep(REST).await;
        let (mut client, mut pops, mut changes) = (node.connect().await?, Vec::new(), Vec::new());
        let path = |count| {
            format!("/api/v1/pop/queue/{QUEUE}?autoAck=true&batch={count}&partitions={count}")
        };
        let micros =
            |since: Instant| u32::try_from(since.elapsed().as_micros()).unwrap_or(u32::MAX);
        for round in 0..POPS.min(keys as usize) {
            let started = Instant::now();
            client.get(&path(1)).await?.require(200, "a pop")?;
            pops.push(micros(started));
            if round % 100 == 99 {
                let (mut limits, started) = (per_key(), Instant::now());
                limits["perKey"]["burst"] = round.into();
                set(&node, QUEUE, &limits).await?;
                changes.push(micros(started));
            }
        }
        line.number(&format!("{name}_first_pop_ms"), f64::from(pops[0]) / 1000.0);
        line.latency(&format!("{name}_pop"), pops);
        line.latency(&format!("{name}_change"), changes);
        medians.push(["pop", "change"].map(|step| line.value(&format!("{name}_{step}_p50_ms"))));
        loop {
            let status = client.get(&path(1000)).await?.status;
            ensure!(status < 300, "a pop got {status}");
            if status == 204 {
                break;
            }
        }
        sleep(REST * 2).await;
        left += node.metrics().await?.value("queen_limit_keys");
        node.stop()?;
    }
    let [pop, change] = [0, 1].map(|step| medians[1][step] / medians[0][step]);
    line.case(
        &format!("{keys} keys against a hundredth"),
        &format!(
            "a pop takes {pop:.2} x and a change {change:.2} x as long; {left} idle keys in memory"
        ),
    );
    line.require("at most 2 x; none", pop.max(change) <= 2.0 && left < 1.0);
    Ok(line)
}
