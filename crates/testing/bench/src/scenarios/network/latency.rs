//! Push latency on a delayed link: a push should take one round trip, however many others are in flight.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Result;
use queen_testkit::rng::Rng;
use tokio::task::JoinSet;

use super::push_one;
use crate::http::Client;
use crate::link::Link;
use crate::load::{gather, micros};
use crate::measure::Line;
use crate::scenarios::{Bed, WARM_UP};

/// The time that an occasional push may take beyond the round trip.
const OVERHEAD_MS_MAX: f64 = 4.5;
const NO_PAUSE: Range<u64> = 0..0;

/// Measures an occasional push, then busier clients in relation to it.
pub(super) async fn latency(bed: &Bed<'_>, link: Link) -> Result<Vec<Line>> {
    let scratch = bed.scratch()?;
    let site = bed.start(&scratch).await?;
    let (time, rtt_ms) = (bed.options.time, link.round_trip_ms());
    measure(site.port, 32, NO_PAUSE, WARM_UP).await?;

    // After this pause the commit notice of the previous push has been answered too.
    let idle_ms = 20 + 2 * rtt_ms as u64;
    let mut occasional = measure(site.port, 1, idle_ms..2 * idle_ms, time).await?;
    let (base, limit) = (occasional.value("push_p50_ms"), rtt_ms + OVERHEAD_MS_MAX);
    let case = format!("one occasional push, {rtt_ms} ms round trip");
    occasional.case(&case, &format!("p50 {base:.1} ms"));
    occasional.require(&format!("at most {limit} ms"), base <= limit);

    let mut lines = vec![occasional];
    for (case, clients, pause_ms, ratio_max) in [
        ("one client, back to back", 1, NO_PAUSE, 1.1),
        ("16 clients, back to back", 16, NO_PAUSE, 1.2),
        ("32 clients, at random times", 32, 0..100, 1.2),
    ] {
        let mut line = measure(site.port, clients, pause_ms, time).await?;
        let p50 = line.value("push_p50_ms");
        let ratio = p50 / base;
        line.number("over_occasional", ratio);
        line.case(case, &format!("p50 {p50:.1} ms, {ratio:.2} x"));
        line.require(&format!("at most {ratio_max} x the occasional push"), ratio <= ratio_max);
        lines.push(line);
    }
    Ok(lines)
}

/// Each client pushes to its own partition, with a random pause before each push.
async fn measure(port: u16, clients: u64, pause_ms: Range<u64>, time: Duration) -> Result<Line> {
    let (until, mut tasks) = (Instant::now() + time, JoinSet::new());
    for number in 0..clients {
        let (mut client, pause_ms) = (Client::connect(port).await?, pause_ms.clone());
        tasks.spawn(async move {
            let (mut rng, mut latencies) = (Rng::stream(1, number), Vec::new());
            while latencies.is_empty() || Instant::now() < until {
                if !pause_ms.is_empty() {
                    let pause = pause_ms.start + rng.below(pause_ms.end - pause_ms.start);
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
                let sent = Instant::now();
                push_one(&mut client, number).await?;
                latencies.push(micros(sent.elapsed()));
            }
            anyhow::Ok(latencies)
        });
    }
    let latencies = gather(tasks).await?;
    let mut line = Line::default();
    line.add("connections", clients);
    line.add("pushed", latencies.len());
    line.latency("push", latencies);
    Ok(line)
}
