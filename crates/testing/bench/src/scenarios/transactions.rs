//! Transactions: what came out of one queue goes into others, with keys and timers beside it, all or nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, bail};
use tokio::task::JoinSet;

use crate::drain::{Ask, Drain, Goal};
use crate::http::Client;
use crate::load::{End, Load, Shape, fill, micros};
use crate::measure::{Line, Window};
use crate::node::Node;
use crate::scenarios::{Bed, drain_limit};
use crate::wire::{self, Item, Message, Pad, Popped, Pusher, acks, now_us};

const LANES: usize = 256;
const INPUT: &str = "in";

/// What workers do.
#[derive(Clone, Copy)]
struct Plan {
    workers: u32,
    /// Messages of a transaction.
    batch: u32,
    outputs: &'static [&'static str],
    /// Writes what rides in the transaction of these messages, behind its operations.
    riders: fn(out: &mut Vec<u8>, items: &[Item]),
    /// Results beside those of acknowledgments and pushes, as they look when they are good.
    others: &'static [(&'static [u8], usize)],
    /// Whether each transaction also pops the next batch.
    is_combined: bool,
}

/// Workers lease 10 messages, and one transaction acknowledges them, pushes 10 to each of two queues and writes a key.
pub(super) async fn three_queues(
    bed: &Bed<'_>,
    messages: u64,
    workers: u32,
    is_combined: bool,
) -> anyhow::Result<Line> {
    transactions(bed, messages, Plan { is_combined, ..three(workers) }).await
}

/// The same by one worker, with messages of one partition; answers the number of requests.
pub(crate) async fn fixed(bed: &Bed<'_>, node: &Node, messages: u64) -> anyhow::Result<u64> {
    let plan = three(1);
    for queue in plan.outputs.iter().chain([&INPUT]) {
        node.configure(queue).await?;
    }
    fill(node, INPUT, &bed.pad, &[messages]).await?;
    let done = work(bed, node, messages, plan).await?;
    Ok((done.pop.len() + done.transaction.len()) as u64)
}

fn three(workers: u32) -> Plan {
    let riders = |out: &mut Vec<u8>, items: &[Item]| {
        let Some(Item { lane, seq }) = items.last() else { return };
        let text = format!(
            ",\"kv\":[{{\"op\":\"put\",\"ns\":\"bench\",\"key\":\"l{lane}\",\"value\":{seq},\"ttlSeconds\":600}}]"
        );
        out.extend_from_slice(text.as_bytes());
    };
    let others: &[(&[u8], usize)] = &[(b"\"applied\":true", 1)];
    Plan { workers, batch: 10, outputs: &["left", "right"], riders, others, is_combined: false }
}

/// Workers lease one message, and one transaction acknowledges it, pushes another one, writes two keys and sets a timer.
pub(super) async fn full(bed: &Bed<'_>, messages: u64) -> anyhow::Result<Line> {
    let riders = |out: &mut Vec<u8>, items: &[Item]| {
        for Item { lane, seq } in items {
            let put = |key: &str| {
                format!(
                    "{{\"op\":\"put\",\"ns\":\"bench\",\"key\":\"{key}\",\"value\":{seq},\"ttlSeconds\":600}}"
                )
            };
            let (of_lane, of_message) = (put(&format!("l{lane}")), put(&format!("m{lane}-{seq}")));
            let text = format!(
                ",\"kv\":[{of_lane},{of_message}],\"timers\":[{{\"op\":\"schedule\",\"queue\":\"late\",\
                 \"timerKey\":\"{lane}-{seq}\",\"txn\":\"{lane}-{seq}\",\"payload\":\"e30=\",\"delayMs\":3600000}}]"
            );
            out.extend_from_slice(text.as_bytes());
        }
    };
    let others: &[(&[u8], usize)] = &[(b"\"applied\":true", 2), (b"\"status\":\"scheduled\"", 1)];
    let plan =
        Plan { workers: 64, batch: 1, outputs: &["out"], riders, others, is_combined: false };
    transactions(bed, messages, plan).await
}

/// At the end the outputs are drained: each must hold every input message once, in its partition's order.
/// Shape: `syncs_per_txn` holds the claim of the pop before it too; `syncs_per_request` is over pops and transactions.
async fn transactions(bed: &Bed<'_>, messages: u64, plan: Plan) -> anyhow::Result<Line> {
    let scratch = bed.scratch()?;
    let node = bed.start(&scratch).await?;
    for queue in plan.outputs.iter().chain([&INPUT]) {
        node.configure(queue).await?;
    }
    let counts = [fill_input(bed, &node, messages, plan).await?; LANES];
    let messages = counts.iter().sum();
    let (window, watch) = (Window::open(&node).await?, node.watch().await?);
    let done = work(bed, &node, messages, plan).await?;
    let mut line = Line::default();
    let transactions = done.transaction.len() as u64;
    line.add("workers", plan.workers);
    line.add("messages", messages);
    line.add("transactions", transactions);
    line.number("txn_s", (transactions as f64 / done.seconds).round());
    let requests = transactions + done.pop.len() as u64;
    line.latency("txn", done.transaction);
    line.latency("pop", done.pop);
    window.close(&node, messages, requests, &mut line).await?;
    node.report(watch, plan.outputs.len() as u64 * messages, &mut line).await?;
    let requests_per_txn = requests as f64 / transactions as f64;
    line.number("syncs_per_txn", requests_per_txn * line.value("syncs_per_request"));
    line.number("core_cpu_us_per_txn", f64::from(plan.batch) * line.value("core_cpu_us_per_msg"));
    for queue in plan.outputs {
        let drain = Drain::new(queue, 8, LANES as u32, Ask::fixed(1000, 10), drain_limit(messages));
        let drained = drain.run(node.port, Goal::of(messages)).await?;
        let mut output = Line::default();
        output.verdict(drained.check.verdict(&counts));
        line.adopt(&format!("{queue}_"), output);
    }
    node.stop()?;
    Ok(line)
}

/// Fills the input queue and returns the number of messages in each partition.
async fn fill_input(bed: &Bed<'_>, node: &Node, messages: u64, plan: Plan) -> anyhow::Result<u64> {
    let Some(link) = bed.through.and(bed.link) else {
        let count = messages / LANES as u64;
        fill(node, INPUT, &bed.pad, &[count; LANES]).await?;
        return Ok(count);
    };
    // A pop and a transaction take a round trip each, so a delayed link limits the work that fits into `--seconds`.
    let turns = bed.options.time.div_duration_f64(2 * link.round_trip);
    let batches = ((turns * f64::from(plan.workers)) as u64).min(messages / u64::from(plan.batch));
    let count = batches.div_ceil(LANES as u64) * u64::from(plan.batch);
    let load = bed.load(INPUT, LANES as u32, Shape::OneLane(plan.batch));
    Load { lanes: LANES as u32, end: End::PerLane(count), ..load }.run(node).await?;
    Ok(count)
}

/// What workers did.
struct Done {
    pop: Vec<u32>,
    transaction: Vec<u32>,
    /// Until the last commit.
    seconds: f64,
}

async fn work(bed: &Bed<'_>, node: &Node, messages: u64, plan: Plan) -> anyhow::Result<Done> {
    let started = Instant::now();
    let until = started + drain_limit(messages);
    let moved = Arc::new(AtomicU64::new(0));
    let mut workers = JoinSet::new();
    for number in 0..plan.workers {
        let (client, pad) = (Client::connect(node.port).await?, bed.pad.clone());
        let prefix = format!("{:x}-{number}", now_us());
        let worker = Worker { client, moved: moved.clone(), messages, until, plan };
        workers.spawn(worker.run(pad, prefix));
    }
    let (mut pop, mut transaction, mut seconds) = (Vec::new(), Vec::new(), 0.0_f64);
    while let Some(done) = workers.join_next().await {
        let own = done??;
        pop.extend(own.pop);
        transaction.extend(own.transaction);
        seconds = seconds.max((own.ended - started).as_secs_f64());
    }
    Ok(Done { pop, transaction, seconds })
}

struct Worker {
    client: Client,
    moved: Arc<AtomicU64>,
    messages: u64,
    until: Instant,
    plan: Plan,
}

struct Own {
    pop: Vec<u32>,
    transaction: Vec<u32>,
    ended: Instant,
}

impl Worker {
    async fn run(mut self, pad: Arc<Pad>, prefix: String) -> anyhow::Result<Own> {
        let mut pusher = Pusher::json(INPUT, &pad, prefix)?;
        let (pop, transaction) = (Vec::new(), Vec::new());
        let mut own = Own { pop, transaction, ended: Instant::now() };
        let (mut body, plan) = (Vec::new(), self.plan);
        let path = format!("/api/v1/pop/queue/{INPUT}?batch={}&wait=true&timeout=200", plan.batch);
        let commit_path = if plan.is_combined {
            format!("/api/v1/transaction/pop/{INPUT}?batch={}", plan.batch)
        } else {
            "/api/v1/transaction".to_owned()
        };
        // The size of the batch that `body` moves.
        let mut count = 0;
        while self.moved.load(Ordering::SeqCst) < self.messages && Instant::now() < self.until {
            let asked = Instant::now();
            if count == 0 {
                let answer = self.client.get(&path).await?;
                let took = micros(asked.elapsed());
                let popped = match answer.status {
                    200 => serde_json::from_slice::<Popped<'_>>(answer.body)
                        .with_context(|| answer.excerpt())?,
                    204 => continue,
                    status => bail!("pop: {status} {}", answer.excerpt()),
                };
                own.pop.push(took);
                count = bundle(&mut body, &popped.messages, (&mut pusher, &plan));
                continue;
            }
            let answer = self.client.post(&commit_path, &body).await?;
            own.transaction.push(micros(asked.elapsed()));
            let (result, next) = if plan.is_combined {
                wire::with_next(&answer)?
            } else {
                (answer.body, Vec::new())
            };
            // One for the whole, one for each acknowledgment and each pushed message.
            let results = wire::count(result, b"\"success\":true");
            let due = 1 + (1 + plan.outputs.len()) * count;
            let is_good = |(text, count): &(&[u8], usize)| wire::count(result, text) == *count;
            if answer.status != 200 || results != due || !plan.others.iter().all(is_good) {
                bail!("transaction: {} {}", answer.status, answer.excerpt());
            }
            self.moved.fetch_add(count as u64, Ordering::SeqCst);
            own.ended = Instant::now();
            count = bundle(&mut body, &next, (&mut pusher, &plan));
        }
        Ok(own)
    }
}

/// Writes the body of the transaction that moves these messages, and returns their number.
fn bundle(
    out: &mut Vec<u8>,
    messages: &[Message<'_>],
    (pusher, plan): (&mut Pusher<'_>, &Plan),
) -> usize {
    let item = |message: &Message<'_>| Item { lane: message.data.lane, seq: message.data.seq };
    let items: &[Item] = &messages.iter().map(item).collect::<Vec<_>>();
    out.clear();
    out.extend_from_slice(b"{\"operations\":[");
    acks(out, messages, "\"type\":\"ack\",");
    for queue in plan.outputs {
        out.extend_from_slice(b",{\"type\":\"push\",\"items\":");
        pusher.items(out, queue, items);
        out.push(b'}');
    }
    out.push(b']');
    (plan.riders)(out, items);
    out.push(b'}');
    items.len()
}
