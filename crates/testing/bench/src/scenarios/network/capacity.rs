//! A push that occupies the link for seconds, and volumes that fill up.

use std::time::{Duration, Instant};

use anyhow::bail;
use queen_testkit::rng::Rng;

use super::{push_one, succeeds};
use crate::http::Client;
use crate::link::Link;
use crate::measure::Line;
use crate::node::Program;
use crate::scenarios::Bed;
use crate::site::Site;

const LARGE_BYTES: usize = 48_000_000;
/// The broker's default deadline for a push.
const LARGE_LIMIT: Duration = Duration::from_secs(30);
/// Framing and heartbeats add far less than a tenth; more means that data was sent again.
const COPIES_MAX: f64 = 1.1;
const SMALL_LIMIT: Duration = Duration::from_secs(5);

const VOLUME_MIB: u32 = 128;
/// Space counts as reclaimed when every volume is less full than this.
const USED_PCT_MAX: f64 = 50.0;
const RECLAIM_REQUIRED: Duration = Duration::from_secs(15);
const RECLAIM_LIMIT: Duration = Duration::from_secs(25);

/// Pushes 48 MB in one request and counts the bytes that the followers are sent.
pub(super) async fn large_push(bed: &Bed<'_>, link: Link) -> anyhow::Result<Line> {
    let body = random_push(&mut Rng::stream(1, 0), LARGE_BYTES);
    // Even random JSON text compresses by a sixth. Without compression all 48 MB cross the link.
    let settings = bed.settings(&[("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0")]);
    let program = Program::Broker { binary: &bed.options.binary, settings: &settings };
    let scratch = bed.scratch()?;
    let mut site = bed.start_program(&program, &scratch).await?;
    let (term, before) = (site.term().await?, site.proxied_bytes());

    let (mut client, sent) = (Client::connect(site.port).await?, Instant::now());
    let answer = tokio::time::timeout(LARGE_LIMIT, client.post("/api/v1/push", &body)).await;
    let status = answer.ok().transpose()?.map(|answer| answer.status);
    let seconds = sent.elapsed().as_secs_f64();
    let is_writable = accepts_writes(&site).await;
    if is_writable {
        // The slower follower may still be receiving.
        site.equal().await?;
    }
    let (bytes, elections) = (site.proxied_bytes() - before, site.term().await? - term);
    let copies = bytes as f64 / (2 * LARGE_BYTES) as f64;

    let mut line = Line::default();
    line.add("status", status);
    line.number("push_s", seconds);
    line.add("sent_bytes", bytes);
    line.number("copies_per_follower", copies);
    line.add("elections", elections);
    line.case(
        &format!("one 48 MB push at {} Mbit/s", link.mbit_s.unwrap_or(f64::INFINITY)),
        &format!(
            "{} after {seconds:.1} s, {} MB sent ({copies:.2} x per follower), later writes {}",
            status.map_or("no response".to_owned(), |status| format!("status {status}")),
            bytes / 1_000_000,
            if is_writable { "commit" } else { "fail" },
        ),
    );
    line.require(
        "commits, is sent once",
        status == Some(201) && is_writable && copies <= COPIES_MAX,
    );
    Ok(line)
}

/// Fills three small volumes until pushes get 507, deletes the queue, and waits for the space.
pub(super) async fn volumes(bed: &Bed<'_>) -> anyhow::Result<Line> {
    // The broker's default, which other scenarios raise.
    let settings = bed.settings(&[("QUEEN_RAFT_DISK_HIGH_PCT", "85")]);
    let program =
        Program::OnVolume { binary: &bed.options.binary, settings: &settings, mib: VOLUME_MIB };
    let scratch = bed.scratch()?;
    let site = bed.start_program(&program, &scratch).await?;
    let mut client = Client::connect(site.port).await?;
    let pushes = fill(&mut client).await?;
    let full_pct = used_pct(&site)?;

    let deleted = Instant::now();
    client.delete("/api/v1/resources/queues/bulk").await?.require(200, "delete")?;
    let mut is_back = false;
    while !is_back && deleted.elapsed() < RECLAIM_LIMIT {
        tokio::time::sleep(Duration::from_millis(100)).await;
        is_back = used_pct(&site)? < USED_PCT_MAX && accepts_writes(&site).await;
    }
    let (took, end_pct) = (deleted.elapsed(), used_pct(&site)?);

    let mut line = Line::default();
    line.add("pushed", pushes);
    line.number("full_pct", full_pct);
    line.number("end_pct", end_pct);
    line.add("reclaim_s", is_back.then_some(took.as_secs_f64()));
    let outcome = if is_back { "back" } else { "not back" };
    line.case(
        "three 128 MiB volumes filled to 507, queue deleted",
        &format!("{outcome} after {took:.1?}: from {full_pct:.0}% to {end_pct:.0}% used"),
    );
    line.require("space is back within 15 s", is_back && took <= RECLAIM_REQUIRED);
    Ok(line)
}

/// Pushes 1 MiB at a time until the response is 507; returns the number of confirmed pushes.
async fn fill(client: &mut Client) -> anyhow::Result<u32> {
    let mut rng = Rng::stream(1, 0);
    for confirmed in 0..2 * VOLUME_MIB {
        let answer = client.post("/api/v1/push", &random_push(&mut rng, 1 << 20)).await?;
        match answer.status {
            201 => {}
            507 => return Ok(confirmed),
            status => bail!("push: {status} {}", answer.excerpt()),
        }
    }
    bail!("no 507 after pushing twice the size of a volume")
}

/// The usage of the fullest volume.
fn used_pct(site: &Site) -> anyhow::Result<f64> {
    site.nodes().iter().try_fold(0.0, |most, node| Ok(node.volume_used_pct()?.max(most)))
}

/// Whether every node confirms a small push.
async fn accepts_writes(site: &Site) -> bool {
    for node in site.nodes() {
        if !succeeds(node.port, SMALL_LIMIT, async |client| push_one(client, 0).await).await {
            return false;
        }
    }
    true
}

/// The body of a push of one message of random characters.
fn random_push(rng: &mut Rng, bytes: usize) -> Vec<u8> {
    let letters: Vec<u8> = (b'#'..=b'~').filter(|letter| *letter != b'\\').collect();
    let mut body = br#"{"items":[{"queue":"bulk","payload":""#.to_vec();
    body.extend((0..bytes).map(|_| letters[rng.below(letters.len() as u64) as usize]));
    body.extend_from_slice(br#""}]}"#);
    body
}
