//! Keys, locks and timers.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::drain::{Ask, Drain, Goal};
use crate::http::Client;
use crate::load::{gather, micros};
use crate::measure::{Line, Window};
use crate::node::Node;
use crate::scenarios::{Bed, anon_bytes_at_rest, drain_limit};
use crate::wire::{self, Item, Pad, now_us};

const WORKERS: u32 = 64;
/// Operations of a call that fills the store.
const FILLED: u64 = 256;
const LANES: u32 = 64;
/// Timers that are due in a second where they are not all due at once.
const TIMERS_PER_S: u32 = 50_000;

/// Writes the body of a worker's next call.
type Body = fn(out: &mut Vec<u8>, worker: u32, number: u64);

/// What workers did.
struct Called {
    latency: Vec<u32>,
    seconds: f64,
}

/// Calls of many workers, each with one under way; every answer must hold `good`.
async fn calls(
    node: &Node,
    time: Duration,
    path: &'static str,
    (ask, good): (Body, &'static [u8]),
) -> Result<Called> {
    let started = Instant::now();
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        let mut client = Client::connect(node.port).await?;
        workers.spawn(async move {
            let (mut latency, mut body) = (Vec::new(), Vec::new());
            for number in 0.. {
                if started.elapsed() >= time {
                    break;
                }
                body.clear();
                ask(&mut body, worker, number);
                let asked = Instant::now();
                let answer = client.post(path, &body).await?;
                if answer.status != 200 || wire::count(answer.body, good) == 0 {
                    bail!("{path}: {} {}", answer.status, answer.excerpt());
                }
                latency.push(micros(asked.elapsed()));
            }
            Ok(latency)
        });
    }
    let latency = gather(workers).await?;
    Ok(Called { latency, seconds: started.elapsed().as_secs_f64() })
}

fn report(line: &mut Line, called: Called) -> u64 {
    let count = called.latency.len() as u64;
    line.add("workers", WORKERS);
    line.number("calls_s", (count as f64 / called.seconds).round());
    line.latency("call", called.latency);
    count
}

async fn timed(bed: &Bed<'_>, path: &'static str, call: (Body, &'static [u8])) -> Result<Line> {
    let scratch = bed.scratch()?;
    let node = bed.start(&scratch).await?;
    let (window, watch) = (Window::open(&node).await?, node.watch().await?);
    let called = calls(&node, bed.options.time, path, call).await?;
    let mut line = Line::default();
    let count = report(&mut line, called);
    window.close(&node, count, count, &mut line).await?;
    node.report(watch, count, &mut line).await?;
    node.stop()?;
    Ok(line)
}

/// One write of a key a call, each of a key of its own.
pub(super) async fn put(bed: &Bed<'_>) -> Result<Line> {
    let ask: Body = |out, worker, number| {
        out.push(b'[');
        one_put(out, &format!("{worker:04}{number:016}"));
        out.push(b']');
    };
    timed(bed, "/api/v1/kv", (ask, b"\"applied\":true")).await
}

/// A put of 20 bytes of key and 50 of value.
fn one_put(out: &mut Vec<u8>, key: &str) {
    let value = "v".repeat(48);
    let text = format!(
        "{{\"op\":\"put\",\"ns\":\"bench\",\"key\":\"{key}\",\"value\":\"{value}\",\"forever\":true}}"
    );
    out.extend_from_slice(text.as_bytes());
}

/// Every worker acquires a lock of its own and, with the next call, renews it as its owner.
pub(super) async fn locks(bed: &Bed<'_>) -> Result<Line> {
    let ask: Body = |out, worker, number| {
        let name = number / 2;
        let text = format!(
            "[{{\"op\":\"acquire\",\"name\":\"l{worker}-{name}\",\"ttlSeconds\":60,\"owner\":\"w{worker}\"}}]"
        );
        out.extend_from_slice(text.as_bytes());
    };
    timed(bed, "/api/v1/locks", (ask, b"\"acquired\":true")).await
}

/// Memory of keys: what so many of them add to an empty node.
pub(super) async fn memory(bed: &Bed<'_>, rows: u64) -> Result<Line> {
    let scratch = bed.scratch()?;
    let node = Node::start(&bed.broker(), scratch.path()).await?;
    let empty = anon_bytes_at_rest(&node).await;
    let (started, mut client, mut body) =
        (Instant::now(), Client::connect(node.port).await?, Vec::new());
    let rows = rows / FILLED * FILLED;
    for first in (0..rows).step_by(FILLED as usize) {
        body.clear();
        for key in first..first + FILLED {
            body.push(if key == first { b'[' } else { b',' });
            // In no order, as the keys of users are.
            one_put(&mut body, &format!("{:020}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        }
        body.push(b']');
        client.post("/api/v1/kv", &body).await?.require(200, "keys")?;
    }
    let seconds = started.elapsed().as_secs_f64();
    let full = anon_bytes_at_rest(&node).await;
    let mut line = Line::default();
    line.add("rows", rows);
    line.number("rows_s", (rows as f64 / seconds).round());
    line.number("anon_bytes_per_row", (full - empty) / rows as f64);
    node.stop()?;
    Ok(line)
}

/// Timers that are all due at one instant, and as many that are due one after the other.
pub(super) async fn timers(bed: &Bed<'_>, count: u64) -> Result<Line> {
    let mut line = timers_over(bed, count, Duration::ZERO).await?;
    let each = Duration::from_secs(1) / TIMERS_PER_S;
    let spread = each * u32::try_from(count)?;
    line.adopt("spread_", timers_over(bed, count, spread).await?);
    Ok(line)
}

/// How fast timers are set that are due within `spread`, how late their messages are, and when all are there.
async fn timers_over(bed: &Bed<'_>, count: u64, spread: Duration) -> Result<Line> {
    let (_scratch, node) = bed.start_with_queue("due").await?;
    let per_lane = count / u64::from(LANES);
    let count = per_lane * u64::from(LANES);
    // Far enough away that all of them are set before.
    let due_us = now_us() + 5_000_000 + count * 40;
    let spread_us = u64::try_from(spread.as_micros())?;
    let each_us = spread_us as f64 / per_lane as f64;
    let started = Instant::now();
    let mut workers = JoinSet::new();
    for first in 0..8 {
        let (client, pad) = (Client::connect(node.port).await?, bed.pad.clone());
        workers.spawn(set(client, pad, (due_us, each_us), (first, per_lane)));
    }
    while let Some(done) = workers.join_next().await {
        done??;
    }
    let set_s = started.elapsed().as_secs_f64();
    let mut line = Line::default();
    line.add("timers", count);
    line.number("set_s", (count as f64 / set_s).round());
    line.add("is_early", now_us() < due_us);
    let left = Duration::from_micros(due_us.saturating_sub(now_us()));
    tokio::time::sleep(left).await;
    let mut client = Client::connect(node.port).await?;
    let mut late_s: f64 = 0.0;
    while now_us() < due_us + spread_us {
        // Those of one lane speak for all.
        let answer = client.get("/api/v1/timers/due?mode=count&prefix=00-").await?;
        let left: Value = serde_json::from_slice(answer.body)?;
        let fired = per_lane.saturating_sub(left["count"].as_u64().unwrap_or(per_lane));
        let due = now_us().saturating_sub(due_us) as f64;
        late_s = late_s.max((due - fired as f64 * each_us) / 1e6);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    if !spread.is_zero() {
        line.number("over_s", spread.as_secs_f64());
        line.number("late_max_s", late_s);
    }
    let (due, until) = (Instant::now(), Instant::now() + drain_limit(count));
    while wire::count(client.get("/api/v1/timers/due?limit=1").await?.body, b"timerKey") > 0 {
        if Instant::now() > until {
            bail!("timers are left {} s after they were due", due.elapsed().as_secs());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let fired_s = due.elapsed().as_secs_f64();
    line.number("all_pushed_after_s", fired_s);
    line.number("pushed_s", (count as f64 / fired_s).round());
    let drain = Drain::new("due", 8, LANES, Ask::fixed(1000, 10), drain_limit(count));
    let drained = drain.run(node.port, Goal::of(count)).await?;
    // They were not due in the order of their numbers, so that their order says nothing.
    let verdict = drained.check.verdict(&vec![per_lane; LANES as usize]);
    line.add("missing", verdict.missing);
    line.add("duplicates", verdict.duplicates);
    line.is_wrong |= verdict.missing + verdict.duplicates > 0;
    node.stop()?;
    Ok(line)
}

/// Sets the timers of every eighth lane from `first` on.
async fn set(
    mut client: Client,
    pad: Arc<Pad>,
    (due_us, each_us): (u64, f64),
    (first, per_lane): (u32, u64),
) -> Result<()> {
    let (mut body, mut payload) = (Vec::new(), Vec::new());
    let lanes = (first..LANES).step_by(8);
    let mut items =
        lanes.flat_map(|lane| (0..per_lane).map(move |seq| Item { lane, seq })).peekable();
    while items.peek().is_some() {
        body.clear();
        let now = now_us();
        for item in items.by_ref().take(FILLED as usize) {
            body.push(if body.is_empty() { b'[' } else { b',' });
            payload.clear();
            pad.payload(&mut payload, item);
            let (Item { lane, seq }, payload) = (item, STANDARD.encode(&payload));
            let due = due_us + (seq as f64 * each_us) as u64;
            let delay_ms = due.saturating_sub(now) / 1000;
            write!(
                body,
                "{{\"op\":\"schedule\",\"queue\":\"due\",\"partition\":\"p{lane}\",\"timerKey\":\"{lane:02}-{seq:09}\",\
                 \"delayMs\":{delay_ms},\"txn\":\"{lane}-{seq}\",\"payload\":\"{payload}\"}}"
            )?;
        }
        body.push(b']');
        client.post("/api/v1/timers", &body).await?.require(200, "timers")?;
    }
    Ok(())
}
