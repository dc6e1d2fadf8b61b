//! The leader goes: how long no write is confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use queen_testkit::proxy::Proxy;
use rustix::process::Signal;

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
            took.push(round(bed, fault, &mut line).await?.write_us);
        }
        took.sort_unstable();
        line.number(&format!("{name}_p50_ms"), f64::from(took[took.len() / 2]) / 1e3);
        line.number(&format!("{name}_max_ms"), f64::from(took[took.len() - 1]) / 1e3);
    }
    Ok(line)
}

/// How the leader is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL. Its proxy closes too, so that connections are refused.
    Kill,
    /// SIGKILL. Its proxy still accepts connections and then closes them, like a load balancer.
    KillBehindProxy,
    /// SIGTERM.
    Terminate,
    /// SIGSTOP: connections stay open and nothing responds.
    Freeze,
}

/// The effect of one lost leader.
pub(super) struct Outage {
    /// The longest wait for a confirmed push.
    pub(super) write_us: u32,
    /// From the signal until another node serves as the leader.
    pub(super) leader_us: u32,
}

/// Starts a cluster, loses its leader under load, and checks every confirmed message.
pub(super) async fn round(bed: &Bed<'_>, fault: Fault, line: &mut Line) -> anyhow::Result<Outage> {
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
        let elected = async { site.wait_for_leader().await.map(|()| micros(sent.elapsed())) };
        (tokio::try_join!(longest_gap(bed, site.port, sent, &is_ended), elected), ended)
    };
    let (pushed, (times, ended)) = tokio::join!(pushing, ending);
    ended.await??;
    let (pushed, (write_us, leader_us)) = (pushed?, times?);
    ensure!(pushed.messages > 0, "nothing was pushed before the leader went");
    let drain = Drain::new(&load.queue, CONNECTIONS, load.lanes, Ask::fixed(100, 10), LIMIT);
    let drained = drain.run(site.port, Goal::of(pushed.confirmed.iter().sum())).await?;
    line.verdict(drained.check.verdict(&pushed.confirmed));
    ensure!(!line.is_wrong, "what was confirmed is missing, doubled or out of order");
    site.stop()?;
    Ok(Outage { write_us, leader_us })
}

/// Applies the fault. Returns the process and the proxy if they must stay until the round is over.
fn end(
    mut leader: Node,
    proxy: Option<Proxy>,
    fault: Fault,
) -> anyhow::Result<Option<(Node, Option<Proxy>)>> {
    match fault {
        Fault::Kill => {
            drop(proxy);
            leader.kill();
            return Ok(None);
        }
        Fault::Terminate => return leader.stop().map(|()| None),
        Fault::KillBehindProxy => leader.kill(),
        Fault::Freeze => leader.signal(Signal::STOP)?,
    }
    Ok(Some((leader, proxy)))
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
