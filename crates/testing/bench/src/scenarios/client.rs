//! The Rust client library: tasks that each store one job per call, and a worker that completes them.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use queen_client::{Client, Job, JobError, JobKind, Push, Worker};
use queen_testkit::sequence::Sequences;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;

use super::{Bed, WARM_UP, drain_limit};
use crate::measure::{Line, Window};
use crate::usage;
use crate::wire::{Item, Pad};

/// The field with the voluntary context switches of this process.
pub(super) const SLEEPS: &str = "client_sleeps_per_msg";
/// The fields with the requests for each job, and their metrics.
pub(super) const REQUESTS: [(&str, &str); 3] = [
    ("push_requests_per_msg", "queen_process_push_requests_total"),
    ("pop_requests_per_msg", "queen_process_pop_requests_total"),
    ("ack_requests_per_msg", "queen_process_ack_requests_total"),
];
/// Messages that a pipelining worker takes of a partition at once.
const PREFETCH: u16 = 16;
const CUSTOMERS: u64 = 100;
/// The partitions of [`Calls::Plain`], as in the benchmarks of the other libraries.
const PARTITIONS: u64 = 10_000;
const QUEUE: &str = "work";

/// How the tasks and the worker use the library.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Calls {
    /// Unordered jobs of a kind, in a queue with the preset `jobs`.
    Kinds,
    /// Messages for ordered partitions in turn, in a queue with the preset `recommended`.
    Plain,
    /// The same with a partition for each task, and a worker that prefetches and pipelines its acks.
    Pipelined,
}

/// The declared type of what [`Pad::payload`] writes.
#[derive(Deserialize, Serialize)]
struct Payload {
    #[serde(rename = "l")]
    lane: u32,
    #[serde(rename = "s")]
    seq: u64,
    #[serde(rename = "t")]
    made_us: u64,
    #[serde(rename = "p")]
    pad: String,
}

fn kind(queue: &str) -> JobKind<Payload> {
    JobKind::new("work.do", queue)
        .key(|it: &Payload| format!("c{}", (u64::from(it.lane) + it.seq) % CUSTOMERS))
}

struct Load {
    client: Client,
    pad: Arc<Pad>,
    tasks: u16,
    calls: Calls,
}

pub(super) async fn tasks(bed: &Bed<'_>, tasks: u16, calls: Calls) -> anyhow::Result<Line> {
    let (_scratch, node) = bed.start_with_queue(QUEUE).await?;
    let load = Load { client: Client::new([node.url()])?, pad: bed.pad.clone(), tasks, calls };
    let preset = if calls == Calls::Kinds { "jobs" } else { "recommended" };
    load.client.configure(QUEUE, &json!({"preset": preset})).await?;
    load.produce("warm", WARM_UP).await?;
    let check = Arc::new(Mutex::new(Sequences::new(tasks.into())));
    let worker = load.worker(check.clone());
    let before = node.metrics().await?;
    let (control, window) = (worker.control(), Window::open(&node).await?);
    let sleeps = usage::sleeps(std::process::id());
    let (started, working) = (Instant::now(), tokio::spawn(worker.run()));
    let confirmed = load.produce(QUEUE, bed.options.time).await?;
    let messages = confirmed.iter().sum();
    while control.completed() < messages && !working.is_finished() {
        ensure!(started.elapsed() < drain_limit(messages), "the worker did not finish");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut line = Line::default();
    line.number("msg_s", (messages as f64 / started.elapsed().as_secs_f64()).round());
    let sleeps = usage::sleeps(std::process::id()).saturating_sub(sleeps);
    line.number(SLEEPS, sleeps as f64 / messages as f64);
    window.close(&node, messages, messages, &mut line).await?;
    let after = node.metrics().await?;
    for (field, metric) in REQUESTS {
        line.number(field, (after.value(metric) - before.value(metric)) / messages as f64);
    }
    control.stop();
    working.await?.context("the worker failed")?;
    let mut faults = check.lock().unwrap().verdict(&confirmed);
    // A task's jobs have an order only if they share a partition.
    if calls != Calls::Pipelined {
        faults.out_of_order = 0;
    }
    line.verdict(faults);
    node.stop()?;
    Ok(line)
}

impl Load {
    fn worker(&self, check: Arc<Mutex<Sequences>>) -> Worker {
        let receive = move |it: Payload| check.lock().unwrap().receive(it.lane, it.seq);
        let worker = if self.calls == Calls::Kinds {
            let handler = kind(QUEUE).handle(move |_, payload| {
                receive(payload);
                ready(Ok(()))
            });
            self.client.worker_for("g", [handler])
        } else {
            self.client.worker(QUEUE, "g", move |job: Job| {
                ready(job.data().map(&receive).map_err(|error| JobError::Fault(error.to_string())))
            })
        };
        let worker = worker.concurrency(self.tasks);
        match self.calls {
            Calls::Pipelined => worker.prefetch(PREFETCH).pipeline_acks(),
            Calls::Kinds | Calls::Plain => worker,
        }
    }

    /// Returns the number of confirmed messages of each task.
    async fn produce(&self, queue: &'static str, time: Duration) -> anyhow::Result<Vec<u64>> {
        let (mut tasks, until) = (JoinSet::new(), Instant::now() + time);
        for lane in 0..u32::from(self.tasks) {
            let (client, pad) = (self.client.clone(), self.pad.clone());
            let (calls, count, kind) = (self.calls, u64::from(self.tasks), kind(queue));
            tasks.spawn(async move {
                let (mut seq, mut text) = (0, Vec::new());
                while Instant::now() < until {
                    text.clear();
                    pad.payload(&mut text, Item { lane, seq });
                    let payload: Payload = serde_json::from_slice(&text)?;
                    if calls == Calls::Kinds {
                        client.enqueue_job(kind.job(&payload)).await?;
                    } else {
                        let turn = if calls == Calls::Plain { seq * count } else { 0 };
                        let partition = (turn + u64::from(lane)) % PARTITIONS;
                        client
                            .push(Push::new(queue, &payload).partition(partition.to_string()))
                            .await?;
                    }
                    seq += 1;
                }
                anyhow::Ok((lane, seq))
            });
        }
        let mut confirmed = vec![0; self.tasks.into()];
        for done in tasks.join_all().await {
            let (lane, count) = done?;
            confirmed[lane as usize] = count;
        }
        Ok(confirmed)
    }
}
