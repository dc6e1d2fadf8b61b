//! Queues in memory.

use std::time::Instant;

use anyhow::bail;
use tokio::task::JoinSet;

use crate::http::Client;
use crate::load::micros;
use crate::measure::Line;
use crate::scenarios::Bed;
use crate::wire::{self, Item};

const WORKERS: u32 = 8;
const BATCH: u64 = 100;

/// Each worker pushes 100 messages to a partition of its own and takes them out again, one call after the other.
pub(super) async fn turns(bed: &Bed<'_>) -> anyhow::Result<Line> {
    let scratch = bed.scratch()?;
    // What a tenant may push by default is far below what a node can take.
    let node = bed.start_with(&[("QUEEN_EPHEMERAL_RATE", "0")], &scratch).await?;
    let (started, time) = (Instant::now(), bed.options.time);
    let mut workers = JoinSet::new();
    for lane in 0..WORKERS {
        let (mut client, pad) = (Client::connect(node.port).await?, bed.pad.clone());
        workers.spawn(async move {
            let (mut pushes, mut pops, mut body) = (Vec::new(), Vec::new(), Vec::new());
            let path = format!(
                "/api/v1/ephemeral/pop?queue=fast&partition=p{lane}&batch={BATCH}&autoAck=true"
            );
            let mut seqs = 0..;
            while started.elapsed() < time {
                body.clear();
                let head = format!("{{\"queue\":\"fast\",\"partition\":\"p{lane}\",\"messages\":[");
                body.extend_from_slice(head.as_bytes());
                for (at, seq) in (0..BATCH).zip(&mut seqs) {
                    body.extend_from_slice(if at == 0 {
                        b"{\"payload\":"
                    } else {
                        b",{\"payload\":"
                    });
                    pad.payload(&mut body, Item { lane, seq });
                    body.push(b'}');
                }
                body.extend_from_slice(b"]}");
                let asked = Instant::now();
                client.post("/api/v1/ephemeral/push", &body).await?.require(201, "push")?;
                pushes.push(micros(asked.elapsed()));
                let asked = Instant::now();
                let answer = client.get(&path).await?;
                let found = wire::count(answer.body, b"\"payload\":") as u64;
                if answer.status != 200 || found != BATCH {
                    bail!("{found} of {BATCH} popped: {} {}", answer.status, answer.excerpt());
                }
                pops.push(micros(asked.elapsed()));
            }
            Ok((pushes, pops))
        });
    }
    let (mut pushes, mut pops) = (Vec::new(), Vec::new());
    while let Some(done) = workers.join_next().await {
        let (own_pushes, own_pops) = done??;
        pushes.extend(own_pushes);
        pops.extend(own_pops);
    }
    let mut line = Line::default();
    line.add("workers", WORKERS);
    let messages = pops.len() as f64 * BATCH as f64;
    line.number("msg_s", (messages / started.elapsed().as_secs_f64()).round());
    line.latency("push", pushes);
    line.latency("pop", pops);
    node.stop()?;
    Ok(line)
}
