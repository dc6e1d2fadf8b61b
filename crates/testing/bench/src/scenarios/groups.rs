//! `groups-neighbor`: how well a Raft group isolates tenants.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;
use tokio::task::JoinSet;

use super::Bed;
use crate::http::Client;
use crate::measure::Line;

const QUIET: &str = "aaaaaaaa-0000-4000-8000-000000000000";
const BUSY: &str = "bbbbbbbb-0000-4000-8000-000000000000";
const BUSY_CONNECTIONS: usize = 32;
const BUSY_BATCH: u64 = 1000;
const QUIET_PAUSE: Duration = Duration::from_millis(5);

/// The push latency of a quiet tenant or queue, alone and beside a tenant that saturates its group.
pub(super) async fn neighbor(bed: &Bed<'_>) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for (case, tenant, groups) in
        [("another tenant", QUIET, 1), ("another queue", BUSY, 1), ("another group", QUIET, 2)]
    {
        let (scratch, count) = (bed.scratch()?, groups.to_string());
        let pins = format!("{QUIET}=0,{BUSY}={}", groups - 1);
        let own = [
            ("QUEEN_RAFT_GROUPS", &*count),
            ("QUEEN_TENANT_GROUPS", &*pins),
            ("QUEEN_TENANCY_HEADER", "true"),
            ("QUEEN_KV_TRUSTED_PROXY", "true"),
        ];
        let node = bed.start_with(&own, &scratch).await?;
        let (mut line, time) = (Line::default(), bed.options.time);
        line.add("groups", groups);
        let mut quiet = node.connect().await?.with_tenant(tenant);
        line.latency("alone", paced(&mut quiet, Instant::now() + time).await?);
        let (mut busy, started) = (JoinSet::new(), Instant::now());
        for _ in 0..BUSY_CONNECTIONS {
            busy.spawn(saturate(node.connect().await?.with_tenant(BUSY), started + time));
        }
        line.latency("beside", paced(&mut quiet, started + time).await?);
        let pushed = busy.join_all().await.into_iter().sum::<anyhow::Result<u64>>()?;
        line.number("busy_msg_s", (pushed as f64 / started.elapsed().as_secs_f64()).round());
        let ratio = line.value("beside_p50_ms") / line.value("alone_p50_ms");
        line.case(case, &format!("p50 {ratio:.1} x that on an idle node"));
        line.require("at most 5 x", ratio <= 5.0);
        node.stop()?;
        lines.push(line);
    }
    Ok(lines)
}

/// Pushes single messages with pauses, and returns their latencies in microseconds.
async fn paced(client: &mut Client, until: Instant) -> anyhow::Result<Vec<u32>> {
    let body = json!({"items": [{"queue": "receipts", "payload": 1}]}).to_string();
    let mut latencies = Vec::new();
    while Instant::now() < until {
        let sent = Instant::now();
        client.post("/api/v1/push", body.as_bytes()).await?.require(201, "the quiet tenant")?;
        latencies.push(sent.elapsed().as_micros() as u32);
        tokio::time::sleep(QUIET_PAUSE).await;
    }
    Ok(latencies)
}

/// Pushes one message to each of many partitions, which is the most work for the planner. Returns the accepted messages.
async fn saturate(mut client: Client, until: Instant) -> anyhow::Result<u64> {
    let item = |at: u64| json!({"queue": "orders", "partition": at.to_string(), "payload": at});
    let body = json!({"items": (0..BUSY_BATCH).map(item).collect::<Vec<_>>()}).to_string();
    let mut pushed = 0;
    while Instant::now() < until {
        let answer = client.post("/api/v1/push", body.as_bytes()).await?;
        match answer.status {
            201 => pushed += BUSY_BATCH,
            status => ensure!(
                matches!(status, 429 | 503),
                "the busy tenant: {status} {}",
                answer.excerpt()
            ),
        }
    }
    Ok(pushed)
}
