//! The `network` scenario: a cluster behind delaying proxies, each case beside its requirement.

mod capacity;
mod latency;
mod stability;

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use serde_json::json;

use crate::http::Client;
use crate::link::Link;
use crate::measure::Line;
use crate::scenarios::failover::{self, Fault};
use crate::scenarios::{Bed, consume, transactions};
use crate::site::Through;
use crate::table::{median, requirement_row};

/// The names that `--rows` accepts, in the order in which they run.
pub(crate) const ROWS: &[&str] = &[
    "latency",
    "kill",
    "kill-proxied",
    "silent",
    "rtt-45",
    "rtt-200",
    "connect-120",
    "large-push",
    "volumes",
    "work-2",
    "work-20",
];

/// A row is abandoned after this time plus six times `--seconds`.
const ROW_LIMIT: Duration = Duration::from_secs(75);

/// Runs the selected rows. A row that fails is reported, and the others still run.
#[expect(clippy::print_stderr, reason = "progress; standard output carries the JSON lines")]
pub(super) async fn network(bed: &Bed<'_>) -> Vec<Line> {
    let limit = ROW_LIMIT + 6 * bed.options.time;
    let mut lines = Vec::new();
    for row in &bed.options.rows {
        let link = link_of(row, bed.options.link());
        let bed = Bed { through: Some(Through::Leader), link: Some(link), ..bed.clone() };
        let result = tokio::time::timeout(limit, Box::pin(run(&bed, row, link))).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("timed out after {limit:?}")));
        for mut line in result.unwrap_or_else(|error| vec![failed(row, &error)]) {
            line.add("row", row.as_str());
            link.report(&mut line);
            eprintln!("{}", requirement_row(&line));
            lines.push(line);
        }
    }
    lines
}

/// Rows that are named after their link keep it; the others use the link from the command line, if any.
fn link_of(row: &str, given: Option<Link>) -> Link {
    let link = given.unwrap_or(Link::with_round_trip_ms(20));
    match row {
        "rtt-45" => Link::with_round_trip_ms(45),
        "rtt-200" => Link::with_round_trip_ms(200),
        "connect-120" => {
            Link { connect: Some(Duration::from_millis(120)), ..Link::with_round_trip_ms(2) }
        }
        "work-2" => Link::with_round_trip_ms(2),
        "work-20" => Link::with_round_trip_ms(20),
        "large-push" => Link { mbit_s: link.mbit_s.or(Some(100.0)), ..link },
        _ => link,
    }
}

async fn run(bed: &Bed<'_>, row: &str, link: Link) -> anyhow::Result<Vec<Line>> {
    let line = match row {
        "latency" => return latency::latency(bed, link).await,
        "kill" => killed(bed, Fault::Kill, "leader killed").await?,
        "kill-proxied" => {
            killed(bed, Fault::KillBehindProxy, "leader killed, its proxy still accepts").await?
        }
        "silent" => silent(bed).await?,
        "rtt-45" => stability::stability(bed, "45 ms round trip").await?,
        "rtt-200" => stability::stability(bed, "200 ms round trip").await?,
        "connect-120" => stability::stability(bed, "a connect takes 120 ms").await?,
        "large-push" => capacity::large_push(bed, link).await?,
        "volumes" => capacity::volumes(bed).await?,
        "work-2" | "work-20" => return work(bed, link).await,
        other => bail!("unknown row {other}"),
    };
    Ok(vec![line])
}

fn failed(row: &str, error: &anyhow::Error) -> Line {
    let (mut line, text) = (Line::default(), format!("{error:#}"));
    line.case(row, text.lines().next().unwrap_or_default());
    line.require("completes", false);
    line.add("error", text);
    line.is_wrong = true;
    line
}

async fn killed(bed: &Bed<'_>, fault: Fault, case: &str) -> anyhow::Result<Line> {
    let mut line = outages(bed, fault, 5).await?;
    let (p50, max) = (line.value("write_p50_s"), line.value("write_max_s"));
    line.case(case, &format!("next confirmed write after {p50:.2} s (median), {max:.2} s (worst)"));
    line.require("median at most 0.7 s", p50 <= 0.7);
    Ok(line)
}

async fn silent(bed: &Bed<'_>) -> anyhow::Result<Line> {
    let mut line = outages(bed, Fault::Freeze, 3).await?;
    let (leader, write) = (line.value("leader_max_s"), line.value("write_max_s"));
    line.case(
        "leader silent (SIGSTOP)",
        &format!("replaced after {leader:.2} s, next confirmed write after {write:.2} s (worst)"),
    );
    line.require("replaced within 2.5 s", leader <= 2.5);
    Ok(line)
}

async fn outages(bed: &Bed<'_>, fault: Fault, rounds: u32) -> anyhow::Result<Line> {
    let (mut line, mut writes, mut leaders) = (Line::default(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let outage = failover::round(bed, fault, &mut line).await?;
        writes.push(f64::from(outage.write_us) / 1e6);
        leaders.push(f64::from(outage.leader_us) / 1e6);
    }
    line.add("rounds", rounds);
    for (name, mut seconds) in [("write", writes), ("leader", leaders)] {
        seconds.sort_by(f64::total_cmp);
        line.number(&format!("{name}_p50_s"), median(&seconds));
        line.number(&format!("{name}_max_s"), *seconds.last().context("no rounds")?);
    }
    Ok(line)
}

/// Push-pop-ack of single messages, and transactions, each with 64 clients.
async fn work(bed: &Bed<'_>, link: Link) -> anyhow::Result<Vec<Line>> {
    let describe = |mut line: Line, name: &str, rate: &str, call: &str| {
        let (rate, p50) = (line.value(rate), line.value(&format!("{call}_p50_ms")));
        let case = format!("{name}, {} ms round trip", link.round_trip_ms());
        line.case(&case, &format!("{rate} per second, {call} p50 {p50:.1} ms"));
        line.require("every message once and in order", !line.is_wrong);
        line
    };
    let consumed = consume::push_pop_ack(bed, (64, 1), false).await?;
    let moved = transactions::three_queues(bed, 50_000, 64, false).await?;
    Ok(vec![
        describe(consumed, "push-pop-ack", "msg_s", "push"),
        describe(moved, "transactions", "txn_s", "txn"),
    ])
}

/// Pushes one small message and requires its confirmation.
async fn push_one(client: &mut Client, partition: u64) -> anyhow::Result<()> {
    let item = json!({"queue": "probe", "partition": partition.to_string(), "payload": 1});
    let body = json!({"items": [item]}).to_string();
    client.post("/api/v1/push", body.as_bytes()).await?.require(201, "push")?;
    Ok(())
}

/// Whether `request` succeeds within `limit` on a new connection.
async fn succeeds(
    port: u16,
    limit: Duration,
    request: impl AsyncFnOnce(&mut Client) -> anyhow::Result<()>,
) -> bool {
    let attempt = async { request(&mut Client::connect(port).await?).await };
    matches!(tokio::time::timeout(limit, attempt).await, Ok(Ok(())))
}
