//! `queen-bench standby`: the lag of a standby cluster and the write pause of a switchover, over a link with delay.
//!
//! 1. The source's `push-100` ceiling is measured while the standby follows.
//! 2. At half of it, probes are pushed. The lag of one is the time from its confirmation until the standby serves it.
//! 3. Under the same load `queen standby switchover` runs. The pause is the longest time between two confirmed pushes of the
//!    published client, which knows both clusters.

mod probe;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::proxy::Proxy;
use serde_json::{Value, json};

use crate::link::Link;
use crate::load::{End, Load, Shape};
use crate::measure::Line;
use crate::node::{self, Node, Program};
use crate::site::Site;
use crate::wire::Pad;
use probe::PublishedClient;

const LAG_P99_MS_MAX: f64 = 1000.0;
const PAUSE_MS_MAX: f64 = 2000.0;
/// The load runs this long before the switchover, and the client this long after it.
const SETTLE: Duration = Duration::from_secs(2);

/// Measure a standby's lag and a switchover's write pause; run it through `cargo xtask standby`
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The broker
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// Nodes of each cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Duration of the lag measurement
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Round-trip time of the link
    #[arg(long, value_name = "MS", default_value_t = 50)]
    rtt_ms: u64,
    /// The interpreter and the script that runs the published client
    #[arg(last = true, required = true)]
    client: Vec<String>,
}

/// Starts a source and a standby that reach each other through `proxy`. The nodes of one cluster connect directly.
async fn start(options: &Options, scratch: &Path, proxy: &mut Proxy) -> anyhow::Result<[Site; 2]> {
    let mut site = |name| {
        let cluster = Cluster::of_size(&scratch.join(name), &options.binary, options.nodes.into())?;
        let delayed = cluster.raft_addresses().iter().map(|raft| proxy.listen(*raft));
        anyhow::Ok((delayed.collect::<Result<Vec<_>, _>>()?, cluster))
    };
    let ((to_source, mut source), (to_standby, mut standby)) = (site("source")?, site("standby")?);
    source.link_to(&to_standby, false);
    standby.link_to(&to_source, true);
    // As in `tests/python/standby.py`.
    let settings = [("QUEEN_LINK_CLIENT_RETRY_MS".to_owned(), "1000".to_owned())];
    let program = Program::Broker { binary: &options.binary, settings: &settings };
    Ok([Site::start(&program, &mut source).await?, Site::start(&program, &mut standby).await?])
}

fn push_100(queue: &str, end: End) -> Load {
    Load::new(queue, 8, Shape::OneLane(100), end, Arc::new(Pad::new()))
}

/// The line is wrong if a goal is missed.
pub(crate) async fn run(options: &Options) -> anyhow::Result<Line> {
    let time = Duration::from_secs(options.seconds);
    let scratch = node::scratch(&std::env::temp_dir())?;
    let link = Link::with_round_trip_ms(options.rtt_ms);
    let mut proxy = link.proxy();
    let sites = start(options, scratch.path(), &mut proxy).await?;
    let (source, standby) = (&*sites[0], &*sites[1]);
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

    let urls: Vec<_> = sites.iter().flat_map(Site::nodes).map(Node::url).collect();
    let mut client = PublishedClient::start(&options.client, &urls)?;
    // The producers end when the source refuses them.
    let load = Load { may_fail: true, ..push_100("switch", End::Paced(rate, 10 * SETTLE)) };
    let (switched, printed) = tokio::try_join!(load.run(source), switch(options, source, standby))?;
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
    command.args(["--url", &source.url(), "--to", &standby.url()]);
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
        response.require(200, "fetch")?;
        let page: Value = serde_json::from_slice(response.body)?;
        missing += count.saturating_sub(page["entries"][0]["highWatermark"].as_u64().unwrap_or(0));
    }
    Ok(missing)
}
