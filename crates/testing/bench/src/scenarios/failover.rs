//! The leader goes: how long no write is confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use queen_testkit::proxy::Proxy;

use crate::drain::{Ask, Drain, Goal};
use crate::http::Client;
use crate::load::{End, Load, Shape, micros};
use crate::measure::Line;
use crate::node::Node;
use crate::scenarios::{Bed, WARM_UP};
use crate::site::{Site, Through};
use crate::wire::{self, Item, Pusher};

/// Clusters that lose their leader in each way.
const ROUNDS: u32 = 5;
const CONNECTIONS: u32 = 8;
const LIMIT: Duration = Duration::from_mins(1);
/// Watched for this long after the leader has ended and a push was confirmed.
const AFTER: Duration = Duration::from_millis(500);

/// Under a load through a follower the leader ends, by SIGKILL and by SIGTERM, each in clusters of its own.
///
/// Shape: `kill_` and `term_p50_ms` and `_max_ms` are the longest time from the signal, or a confirmed push after it, to
/// the next confirmed push, of a client that sends one after the other through the follower. What other clients had
/// confirmed before is drained and compared.
pub(super) async fn failover(bed: &Bed<'_>) -> anyhow::Result<Line> {
    let mut line = Line::default();
    line.add("rounds", ROUNDS);
    for (name, fault) in [("kill", Fault::Kill), ("term", Fault::Terminate)] {
        let mut took = Vec::new();
        for _ in 0..ROUNDS {
            took.push(round(bed, fault, &mut line).await?);
        }
        took.sort_unstable();
        line.number(&format!("{name}_p50_ms"), f64::from(took[took.len() / 2]) / 1e3);
        line.number(&format!("{name}_max_ms"), f64::from(took[took.len() - 1]) / 1e3);
    }
    Ok(line)
}

/// How the leader is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// SIGKILL. Its proxy closes too, so that connections are refused.
    Kill,
    /// SIGTERM.
    Terminate,
}

/// Starts a cluster, loses its leader under load, and checks every confirmed message.
/// Returns the longest wait for a confirmed push, in microseconds.
async fn round(bed: &Bed<'_>, fault: Fault, line: &mut Line) -> anyhow::Result<u32> {
    let scratch = bed.scratch()?;
    let mut site = Site::three(&bed.broker(), scratch.path(), Through::Follower, bed.link).await?;
    site.configure("work").await?;
    let load = bed.load("work", CONNECTIONS, Shape::OneLane(1));
    // A request that the leader took with it ends its producer.
    let load = Load { may_fail: true, end: End::After(WARM_UP * 3), ..load };
    let (leader, proxy) = site.take_leader()?;
    let pushing = load.run(&site);
    let ending = async {
        tokio::time::sleep(WARM_UP).await;
        let (sent, is_ended) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let told = is_ended.clone();
        let ended = tokio::task::spawn_blocking(move || {
            let ended = end(leader, proxy, fault);
            told.store(true, Ordering::SeqCst);
            ended
        });
        (longest_gap(bed, site.port, sent, &is_ended).await, ended)
    };
    let (pushed, (gap_us, ended)) = tokio::join!(pushing, ending);
    ended.await??;
    let pushed = pushed?;
    let gap_us = gap_us?;
    ensure!(pushed.messages > 0, "nothing was pushed before the leader went");
    let drain = Drain::new(&load.queue, CONNECTIONS, load.lanes, Ask::fixed(100, 10), LIMIT);
    let drained = drain.run(site.port, Goal::of(pushed.confirmed.iter().sum())).await?;
    line.verdict(drained.check.verdict(&pushed.confirmed));
    ensure!(!line.is_wrong, "what was confirmed is missing, doubled or out of order");
    site.stop()?;
    Ok(gap_us)
}

fn end(mut leader: Node, proxy: Option<Proxy>, fault: Fault) -> anyhow::Result<()> {
    match fault {
        Fault::Kill => {
            drop(proxy);
            leader.kill();
            Ok(())
        }
        Fault::Terminate => leader.stop(),
    }
}

/// Sends one push after the other, also for a while after the leader has ended; the longest wait for a confirmed one.
async fn longest_gap(
    bed: &Bed<'_>,
    port: u16,
    sent: Instant,
    is_ended: &AtomicBool,
) -> anyhow::Result<u32> {
    let prefix = format!("{:x}-gap", wire::now_us());
    let mut pusher = Pusher::json("gap", &bed.pad, prefix)?;
    let (mut body, mut seq) = (Vec::new(), 0);
    let (mut last, mut longest, mut until) = (sent, Duration::ZERO, None);
    let mut client = None;
    while until.is_none_or(|until| Instant::now() < until) {
        ensure!(last.elapsed() < LIMIT, "no push is confirmed after the leader went");
        pusher.body(&mut body, &[Item { lane: 0, seq }])?;
        let is_after = is_ended.load(Ordering::SeqCst);
        if push(&mut client, port, &body).await {
            let now = Instant::now();
            longest = longest.max(now - last);
            (last, seq) = (now, seq + 1);
            if is_after && until.is_none() {
                until = Some(now + AFTER);
            }
        } else {
            client = None;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    Ok(micros(longest))
}

/// Whether a push is confirmed.
async fn push(client: &mut Option<Client>, port: u16, body: &[u8]) -> bool {
    if client.is_none() {
        *client = Client::connect(port).await.ok();
    }
    let Some(client) = client else { return false };
    client.post("/api/v1/push", body).await.is_ok_and(|answer| answer.status == 201)
}
