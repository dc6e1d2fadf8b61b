//! `queen-bench standby`: the lag of a standby cluster and the write pause of a switchover, over a link with delay.
//!
//! 1. The source's `push-100` ceiling is measured while the standby follows.
//! 2. At half of it, probes are pushed. The lag of one is the time from its confirmation until the standby serves it.
//! 3. Under the same load `queen standby switchover` runs. The pause is the longest time between two confirmed pushes of the
//!    published client, which knows both clusters.

mod pair;
mod probe;

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use crate::load::{End, Load, Shape};
use crate::measure::Line;
use crate::node::{Node, Scratch};
use crate::proxy::Link;
use crate::wire::{Form, Lane, Pad};
use pair::Pair;
use probe::PublishedClient;

const LAG_P99_MS_MAX: f64 = 1000.0;
const PAUSE_MS_MAX: f64 = 2000.0;
/// The load runs this long before the switchover, and the client this long after it.
const SETTLE: Duration = Duration::from_secs(2);

struct Options {
    binary: PathBuf,
    /// The interpreter and the script that runs the published client.
    client: Vec<String>,
    nodes: usize,
    seconds: u64,
    rtt_ms: u64,
}

impl Options {
    /// `cargo xtask standby` supplies `--binary`, and the client's command after `--`.
    fn parse(mut args: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let mut options =
            Self { binary: PathBuf::new(), client: Vec::new(), nodes: 3, seconds: 20, rtt_ms: 50 };
        while let Some(flag) = args.next().filter(|flag| flag != "--") {
            let value = args.next().with_context(|| format!("{flag} needs a value"))?;
            let invalid = || format!("invalid value {value:?} for {flag}");
            match &*flag {
                "--binary" => options.binary = PathBuf::from(&value),
                "--nodes" => options.nodes = value.parse().with_context(invalid)?,
                "--seconds" => options.seconds = value.parse().with_context(invalid)?,
                "--rtt-ms" => options.rtt_ms = value.parse().with_context(invalid)?,
                _ => bail!("unknown option {flag}: see `cargo xtask standby --help`"),
            }
        }
        options.client = args.collect();
        ensure!((1..=5).contains(&options.nodes), "--nodes must be 1 to 5");
        ensure!((1..=3600).contains(&options.seconds), "--seconds must be 1 to 3600");
        Ok(options)
    }
}

fn push_100(queue: &str, end: End) -> Load {
    Load {
        queue: queue.to_owned(),
        lane: Lane::Partition,
        connections: 8,
        lanes: 64,
        shape: Shape::OneLane(100),
        form: Form::Json,
        end,
        first_seq: 0,
        may_fail: false,
        pad: Arc::new(Pad::new()),
    }
}

/// The line is wrong if a goal is missed.
pub(crate) async fn run(args: impl Iterator<Item = String>) -> anyhow::Result<Line> {
    let options = Options::parse(args)?;
    let time = Duration::from_secs(options.seconds);
    let scratch = Scratch::new(&std::env::temp_dir())?;
    let link = Link::with_round_trip_ms(options.rtt_ms);
    let pair = Pair::start(&options.binary, scratch.path(), options.nodes, link).await?;
    let (source, standby) = (pair.source.leader().await?, pair.standby.leader().await?);
    let mut line = Line::default();
    line.add("nodes", options.nodes);
    link.report(&mut line);

    push_100("warm", End::After(time / 20)).run(source).await?;
    let ceiling = push_100("ceiling", End::After(time / 4)).run(source).await?;
    line.number("ceiling_msg_s", ceiling.messages as f64 / ceiling.seconds);
    line.number("catch_up_s", probe::catch_up(source, standby).await?.as_secs_f64());

    let rate = ceiling.requests as f64 / ceiling.seconds / 2.0;
    let load = push_100("lag", End::Paced(rate, time));
    let (pushed, lags) = tokio::try_join!(load.run(source), probe::lags(source, standby, time))?;
    let achieved = pushed.requests as f64 / pushed.seconds;
    line.number("load_msg_s", achieved * 100.0);
    line.add("probes", lags.len());
    line.latency("lag", lags);

    let urls = [&pair.source, &pair.standby].map(pair::Cluster::urls).concat();
    let mut client = PublishedClient::start(&options.client, &urls)?;
    // The producers end when the source refuses them.
    let load = Load { may_fail: true, ..push_100("switch", End::Paced(rate, 10 * SETTLE)) };
    let (switched, printed) =
        tokio::try_join!(load.run(source), switch(&options, source, standby))?;
    tokio::time::sleep(SETTLE).await;
    let report = client.finish()?;
    line.add("switchover", printed);
    let number =
        |name: &str| report[name].as_f64().with_context(|| format!("no {name} in {report}"));
    line.number("pause_ms", number("pauseMs")?);
    line.number("client_confirmed", number("confirmed")?);
    let mut lost = number("lost")? as u64;
    for (queue, pushed) in [("ceiling", &ceiling), ("lag", &pushed), ("switch", &switched)] {
        lost += missing(standby, queue, &pushed.confirmed).await?;
    }
    line.add("lost", lost);
    let is_met = lost == 0
        && achieved >= 0.95 * rate
        && line.value("lag_p99_ms") < LAG_P99_MS_MAX
        && line.value("pause_ms") < PAUSE_MS_MAX;
    line.require("at half the ceiling: lag p99 under 1 s, pause under 2 s, nothing lost", is_met);
    line.is_wrong = !is_met;
    Ok(line)
}

/// Returns what the command printed.
async fn switch(options: &Options, source: &Node, standby: &Node) -> anyhow::Result<String> {
    tokio::time::sleep(SETTLE).await;
    let mut command = Command::new(&options.binary);
    command.env_clear().stdin(Stdio::null()).args(["standby", "switchover", "--yes"]);
    command.args(["--url", &pair::url(source), "--to", &pair::url(standby)]);
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Confirmed messages of a load that the node does not have.
async fn missing(node: &Node, queue: &str, confirmed: &[u64]) -> anyhow::Result<u64> {
    let (mut client, mut missing) = (node.connect().await?, 0);
    for (lane, count) in confirmed.iter().enumerate().filter(|(_, count)| **count > 0) {
        let entry = json!({"queue": queue, "partition": format!("p{lane}"), "offset": count - 1});
        let response = client
            .post("/api/v1/fetch", json!({"entries": [entry]}).to_string().as_bytes())
            .await?;
        ensure!(response.status == 200, "fetch: {} {}", response.status, response.excerpt());
        let page: Value = serde_json::from_slice(response.body)?;
        missing += count.saturating_sub(page["entries"][0]["highWatermark"].as_u64().unwrap_or(0));
    }
    Ok(missing)
}
