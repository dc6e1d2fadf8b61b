//! A healthy cluster on a slow link must keep its leader and serve reads and writes on every node.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{push_one, succeeds};
use crate::http::Client;
use crate::measure::Line;
use crate::scenarios::Bed;

const REQUEST_LIMIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    Health,
    Read,
    Members,
    Write,
}

const PROBES: [(Probe, &str); 4] = [
    (Probe::Read, "reads"),
    (Probe::Write, "writes"),
    (Probe::Health, "health checks"),
    (Probe::Members, "member lists"),
];

/// Watches the cluster for three times `--seconds`. Reads and writes are sent in the second half only, because their traffic
/// could hide heartbeats that do not arrive.
pub(super) async fn stability(bed: &Bed<'_>, case: &str) -> anyhow::Result<Line> {
    let scratch = bed.scratch()?;
    let site = bed.start(&scratch).await?;
    let (term, time) = (site.term().await?, 3 * bed.options.time);
    let (until, mut tasks) = (Instant::now() + time, JoinSet::new());
    for port in site.nodes().iter().map(|node| node.port) {
        for (probe, _) in PROBES {
            tasks.spawn(async move {
                if probe != Probe::Health {
                    tokio::time::sleep(time / 2).await;
                }
                let mut results = Vec::new();
                while results.is_empty() || Instant::now() < until {
                    let request = async move |client: &mut Client| probe.send(client).await;
                    results.push((probe, succeeds(port, REQUEST_LIMIT, request).await));
                    tokio::time::sleep(PAUSE).await;
                }
                results
            });
        }
    }
    let results = tasks.join_all().await.concat();
    let elections = site.term().await? - term;
    let mut line = Line::default();
    line.add("elections", elections);
    let failures = PROBES.map(|(probe, name)| {
        let count = |is_ok| results.iter().filter(|result| **result == (probe, is_ok)).count();
        let (failed, sent, field) =
            (count(false), count(false) + count(true), name.replace(' ', "_"));
        line.add(&field, sent);
        line.add(&format!("{field}_failed"), failed);
        format!("{failed} of {sent} {name}")
    });
    line.case(case, &format!("{elections} elections; failed: {}", failures.join(", ")));
    let is_met = elections == 0 && results.iter().all(|(_, is_ok)| *is_ok);
    line.require("no election, no failure", is_met);
    Ok(line)
}

impl Probe {
    async fn send(self, client: &mut Client) -> anyhow::Result<()> {
        let path = match self {
            Self::Write => return push_one(client, 0).await,
            Self::Health => "/health",
            Self::Read => "/api/v1/resources/queues",
            Self::Members => "/api/v1/raft/members",
        };
        let answer = client.get(path).await?;
        ensure!(answer.status == 200, "{path}: {}", answer.status);
        if self == Self::Members {
            let body: Value = serde_json::from_slice(answer.body)?;
            let is_complete = |rows: &Vec<Value>| rows.iter().all(|row| row["reachable"] == true);
            ensure!(body["members"].as_array().is_some_and(is_complete), "a member is unreachable");
        }
        Ok(())
    }
}
