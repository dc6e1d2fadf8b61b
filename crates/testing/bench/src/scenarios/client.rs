//! The Rust client library: many tasks that each push one message per call, and a worker that completes them.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use queen_client::{Client, Job, JobError, Push};
use queen_testkit::sequence::Sequences;
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::{Bed, WARM_UP, drain_limit};
use crate::measure::{Line, Window};
use crate::usage;
use crate::wire::{Data, Item, Pad};

pub(super) const TASKS: u32 = 256;
/// The field with the voluntary context switches of this process.
pub(super) const SLEEPS: &str = "client_sleeps_per_msg";
/// Messages that the worker takes of a partition at once.
const PREFETCH: u16 = 16;

pub(super) async fn tasks(bed: &Bed<'_>, is_pipelined: bool) -> anyhow::Result<Line> {
    let (_scratch, node) = bed.start_with_queue("work").await?;
    let client = Client::new([node.url()])?;
    produce(&client, "warm", &bed.pad, WARM_UP).await?;
    let check = Arc::new(Mutex::new(Sequences::new(TASKS)));
    let seen = check.clone();
    let worker = client.worker("work", "g", move |job: Job| {
        let data = job.data::<Data>().map_err(|error| JobError::Fault(error.to_string()));
        std::future::ready(data.map(|data| seen.lock().unwrap().receive(data.lane, data.seq)))
    });
    let worker = worker.concurrency(TASKS as u16).prefetch(PREFETCH);
    let worker = if is_pipelined { worker.pipeline_acks() } else { worker };
    let (control, window) = (worker.control(), Window::open(&node).await?);
    let sleeps = usage::sleeps(std::process::id());
    let (started, working) = (Instant::now(), tokio::spawn(worker.run()));
    let confirmed = produce(&client, "work", &bed.pad, bed.options.time).await?;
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
    control.stop();
    working.await?.context("the worker failed")?;
    line.verdict(check.lock().unwrap().verdict(&confirmed));
    node.stop()?;
    Ok(line)
}

/// Returns the number of confirmed messages of each task.
async fn produce(
    client: &Client,
    queue: &'static str,
    pad: &Arc<Pad>,
    time: Duration,
) -> anyhow::Result<Vec<u64>> {
    let (mut tasks, until) = (JoinSet::new(), Instant::now() + time);
    for lane in 0..TASKS {
        let (client, pad) = (client.clone(), pad.clone());
        tasks.spawn(async move {
            let (mut seq, mut payload, partition) = (0, Vec::new(), lane.to_string());
            while Instant::now() < until {
                payload.clear();
                pad.payload(&mut payload, Item { lane, seq });
                let data: &RawValue = serde_json::from_slice(&payload)?;
                client.push(Push::new(queue, data).partition(&partition)).await?;
                seq += 1;
            }
            anyhow::Ok((lane, seq))
        });
    }
    let mut confirmed = vec![0; TASKS as usize];
    for done in tasks.join_all().await {
        let (lane, count) = done?;
        confirmed[lane as usize] = count;
    }
    Ok(confirmed)
}
