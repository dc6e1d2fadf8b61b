//! `kafka`: produce and fetch against HTTP push and fetch, in alternating runs, and the cost of an idle consumer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use queen_kafka_wire::batch::Sequence;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::measure::Line;
use crate::node::{Node, Scratch};
use crate::scenarios::{Bed, REST, compare};
use crate::wire::{self, Item, PAYLOAD_BYTES, Pad, Pusher};
use crate::{http, kafka, usage};

const TOPIC: &str = "records";
/// The HTTP side has a plain queue with the same deduplication window. On a topic, each of its pushes would get a warning.
const QUEUE: &str = "messages";
const CONNECTIONS: u32 = 8;
const BATCH: u64 = 100;
const RATIO_MIN: f64 = 0.8;
/// The byte limits of a fetch over HTTP and over Kafka: the clients' default, and those that return 100 records.
const FETCHES: [(&str, [i32; 2]); 2] =
    [("fetch of 1 MiB", [1 << 20; 2]), ("fetch of 100", [25_700, 28_500])];
pub(super) const RATES: [&str; 3] = ["produce", FETCHES[0].0, FETCHES[1].0];
const IDLE_PARTITIONS: i32 = 1024;
/// CPU time is counted in steps of 10 ms, so a short run could not show 1%.
const IDLE_TIME_FACTOR: u32 = 5;

enum Client {
    Http(http::Client),
    Kafka(kafka::Client),
}

pub(super) async fn against_http(bed: &Bed<'_>) -> Result<Vec<Line>> {
    let mut runs = [Vec::new(), Vec::new()];
    for side in compare::alternating(bed.options.pairs) {
        runs[side].push(run(bed, side).await?);
    }
    let [http, kafka] = runs.each_ref().map(|runs| runs.iter().collect::<Vec<_>>());
    let summary = |name| {
        compare::summary((&format!("Kafka {name}"), "HTTP"), (name, RATIO_MIN), &http, &kafka)
    };
    let mut lines = Vec::from(RATES.map(summary));
    lines.push(idle(bed).await?);
    Ok(lines)
}

/// Only the Kafka side, for a comparison of two binaries.
pub(super) async fn alone(bed: &Bed<'_>) -> Result<Line> {
    run(bed, 1).await
}

async fn start(bed: &Bed<'_>, scratch: &Scratch) -> Result<(Node, u16)> {
    let port = queen_testkit::ports::free_address()?.port();
    let address = format!("127.0.0.1:{port}");
    let own = [
        ("QUEEN_KAFKA_EMBEDDED", "true"),
        ("QUEEN_KAFKA_ADDR", &address),
        ("QUEEN_KAFKA_ADVERTISED_ADDR", &address),
    ];
    Ok((bed.start_with(&own, scratch).await?, port))
}

/// Each connection fills one partition, and then reads it back. Side 0 is HTTP.
async fn run(bed: &Bed<'_>, side: usize) -> Result<Line> {
    let scratch = bed.scratch()?;
    let (node, port) = start(bed, &scratch).await?;
    let (mut line, mut tasks, mut clients) = (Line::default(), JoinSet::new(), Vec::new());
    node.configure_with(QUEUE, r#"{"dedupWindowSeconds":900}"#).await?;
    for _ in 0..CONNECTIONS {
        clients.push(if side == 0 {
            Client::Http(node.connect().await?)
        } else {
            Client::Kafka(kafka::Client::connect(port, TOPIC).await?)
        });
    }
    let started = Instant::now();
    for (lane, client) in (0..).zip(clients) {
        tasks.spawn(produce(client, lane, bed.pad.clone(), started + bed.options.time));
    }
    let mut filled: Vec<_> = tasks.join_all().await.into_iter().collect::<Result<_, _>>()?;
    let total = filled.iter().map(|(.., count)| count).sum::<u64>() as f64;
    line.number("produce", total / started.elapsed().as_secs_f64());
    for (name, limits) in FETCHES {
        let started = Instant::now();
        let tasks: JoinSet<_> =
            filled.into_iter().map(|partition| fetch(partition, limits[side])).collect();
        filled = tasks.join_all().await.into_iter().collect::<Result<_, _>>()?;
        line.number(name, total / started.elapsed().as_secs_f64());
    }
    drop(filled);
    node.stop()?;
    Ok(line)
}

/// A connection, its partition, and the number of records in it.
type Filled = (Client, u32, u64);

async fn produce(mut client: Client, lane: u32, pad: Arc<Pad>, until: Instant) -> Result<Filled> {
    let mut pusher = Pusher::json(QUEUE, &pad, format!("{:x}-{lane}", wire::now_us()))?;
    let (mut body, mut count, producer) = (Vec::new(), 0, i64::MAX - i64::from(lane));
    while Instant::now() < until {
        let items: Vec<_> = (count..count + BATCH).map(|seq| Item { lane, seq }).collect();
        match &mut client {
            Client::Http(client) => {
                pusher.body(&mut body, &items)?;
                let response = client.post("/api/v1/push", &body).await?;
                ensure!(
                    wire::count(response.body, b"\"queued\"") == items.len(),
                    "a push failed: {}",
                    response.excerpt()
                );
            }
            Client::Kafka(client) => {
                body.clear();
                for item in items {
                    pad.payload(&mut body, item);
                }
                let sequence = Sequence { producer, epoch: 0, first: count.try_into()? };
                let offset =
                    client.produce(lane.try_into()?, sequence, body.chunks(PAYLOAD_BYTES)).await?;
                ensure!(offset.unsigned_abs() == count, "batch {count} was stored at {offset}");
            }
        }
        count += BATCH;
    }
    Ok((client, lane, count))
}

async fn fetch((mut client, lane, count): Filled, bytes: i32) -> Result<Filled> {
    let mut offset = 0;
    while offset < count {
        let records = match &mut client {
            Client::Http(client) => {
                let entry = json!({"queue": QUEUE, "partition": format!("p{lane}"), "offset": offset, "maxBytes": bytes});
                let response = client
                    .post("/api/v1/fetch", json!({"entries": [entry]}).to_string().as_bytes())
                    .await?;
                // Only the last record is looked at, so that the driver's parsing does not slow this side.
                let tail = String::from_utf8_lossy(
                    &response.body[response.body.len().saturating_sub(1024)..],
                );
                let last = tail
                    .rsplit_once("\"offset\":")
                    .and_then(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok());
                last.map_or(0, |last| last + 1 - offset)
            }
            Client::Kafka(client) => {
                client.fetch(&[(lane.try_into()?, offset.try_into()?)], bytes, 0).await?.into()
            }
        };
        ensure!(records > 0, "partition {lane} ends at {offset} of {count}");
        offset += records;
    }
    ensure!(offset == count, "partition {lane} has {offset} records instead of {count}");
    Ok((client, lane, count))
}

/// The CPU time that one consumer adds to an idle node. It waits at the end of every partition, with the clients' default of 500 ms.
async fn idle(bed: &Bed<'_>) -> Result<Line> {
    let scratch = bed.scratch()?;
    let (node, port) = start(bed, &scratch).await?;
    let mut client = kafka::Client::connect(port, TOPIC).await?;
    let offsets: Vec<_> = (0..IDLE_PARTITIONS).map(|partition| (partition, 1)).collect();
    for (partition, _) in &offsets {
        client
            .produce(
                *partition,
                Sequence { producer: 1, epoch: 0, first: 0 },
                [&b"x"[..]].into_iter(),
            )
            .await?;
    }
    let time: Duration = IDLE_TIME_FACTOR * bed.options.time;
    // The checkpoint of these writes belongs to neither measurement.
    sleep(REST).await;
    let mut percents = [0.0; 2];
    for (percent, is_consuming) in percents.iter_mut().zip([false, true]) {
        let (started, before) = (Instant::now(), usage::usage(node.pid()).cpu_s);
        while started.elapsed() < time {
            if is_consuming {
                ensure!(
                    client.fetch(&offsets, 1 << 20, 500).await? == 0,
                    "an idle fetch returned records"
                );
            } else {
                sleep(time).await;
            }
        }
        *percent =
            100.0 * (usage::usage(node.pid()).cpu_s - before) / started.elapsed().as_secs_f64();
    }
    let [without, with] = percents;
    let (mut line, percent) = (Line::default(), with - without);
    let measured = format!("{percent:.2}% of a core: {with:.2}% with it, {without:.2}% without");
    line.case("an idle Kafka consumer of 1,024 partitions", &measured);
    line.require("below 1%", percent < 1.0);
    line.number("idle_cpu_percent", percent);
    drop(client);
    node.stop()?;
    Ok(line)
}
