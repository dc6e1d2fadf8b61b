//! What clients see of a standby: the delay of single messages, and the published client across a switchover.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use queen_testkit::process::Running;
use serde_json::{Value, json};

use crate::http::Client;
use crate::load::micros;
use crate::node::Node;

const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The resolution of a lag.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LAG_LIMIT: Duration = Duration::from_secs(30);

async fn push(client: &mut Client, queue: &str) -> Result<()> {
    let body = json!({"items": [{"queue": queue, "payload": 0}]}).to_string();
    client.post("/api/v1/push", body.as_bytes()).await?.require(201, "push")?;
    Ok(())
}

/// The number of messages that a fetch returns from this offset on.
async fn readable(client: &mut Client, queue: &str, offset: usize) -> Result<usize> {
    let body = json!({"entries": [{"queue": queue, "partition": "Default", "offset": offset}]});
    let response = client.post("/api/v1/fetch", body.to_string().as_bytes()).await?;
    response.require(200, "fetch")?;
    let page: Value = serde_json::from_slice(response.body)?;
    Ok(page["entries"][0]["records"].as_array().map_or(0, Vec::len))
}

/// Waits until the standby has everything that the source has now.
pub(super) async fn catch_up(source: &Node, standby: &Node) -> Result<Duration> {
    push(&mut source.connect().await?, "marker").await?;
    let (started, mut client) = (Instant::now(), standby.connect().await?);
    while readable(&mut client, "marker", 0).await? == 0 {
        ensure!(started.elapsed() < LAG_LIMIT, "the standby has not caught up after {LAG_LIMIT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(started.elapsed())
}

/// The lag of each probe in microseconds. Probes do not wait for the standby, so a stall counts in every one that it delays.
pub(super) async fn lags(source: &Node, standby: &Node, time: Duration) -> Result<Vec<u32>> {
    let count = time.div_duration_f64(PROBE_INTERVAL) as u32;
    let (started, confirmed) = (Instant::now(), RefCell::new(Vec::new()));
    let write = async {
        let mut client = source.connect().await?;
        for number in 0..count {
            tokio::time::sleep_until((started + number * PROBE_INTERVAL).into()).await;
            push(&mut client, "probe").await?;
            confirmed.borrow_mut().push(Instant::now());
        }
        anyhow::Ok(())
    };
    let read = async {
        let (mut client, mut seen) = (standby.connect().await?, Vec::new());
        while seen.len() < count as usize {
            let more = readable(&mut client, "probe", seen.len()).await?;
            seen.resize(seen.len() + more, Instant::now());
            let oldest = confirmed.borrow().get(seen.len()).map(Instant::elapsed);
            ensure!(
                oldest.is_none_or(|age| age < LAG_LIMIT),
                "the standby is more than {LAG_LIMIT:?} behind"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(seen)
    };
    let ((), seen) = tokio::try_join!(write, read)?;
    let pairs = seen.into_iter().zip(confirmed.take());
    Ok(pairs.map(|(seen, confirmed)| micros(seen.saturating_duration_since(confirmed))).collect())
}

/// `tests/python/standby.py`. It pushes and consumes until its input ends, and then prints its report.
pub(super) struct PublishedClient {
    process: Running,
    output: BufReader<ChildStdout>,
}

impl PublishedClient {
    /// Returns once its first push is confirmed.
    pub(super) fn start(command: &[String], urls: &[String]) -> Result<Self> {
        let (program, args) =
            command.split_first().context("run this through `cargo xtask standby`")?;
        let mut command = Command::new(program);
        command.args(args).args(urls).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Running::start(&mut command)?;
        let output = BufReader::new(process.child().stdout.take().unwrap());
        let mut client = Self { process, output };
        client.line()?;
        Ok(client)
    }

    pub(super) fn finish(&mut self) -> Result<Value> {
        drop(self.process.child().stdin.take());
        Ok(serde_json::from_str(&self.line()?)?)
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "the published client failed");
        Ok(line)
    }
}
