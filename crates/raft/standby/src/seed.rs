//! Starts a standby from a snapshot of its source.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use queen_io::Disk;
use queen_raft::Member;
use queen_raft::remote::{self, Channel, Dialer, Seed};
use tokio::sync::mpsc;

use crate::LinkOptions;
use crate::protocol::{self, PIECE, Problem, Request, Response, SILENCE_MAX};

/// Taking a snapshot writes a checkpoint and copies the store.
const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_mins(10);
const PIECE_SILENCE_MAX: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Each attempt costs the source a copy of its store.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(30);
const PIECES_WAITING: usize = 4;

/// Downloads a snapshot into the empty directory `dir`, and stages it for the next open. It retries until it succeeds.
pub async fn seed(
    dialer: &Dialer,
    options: &LinkOptions,
    (disk, dir): (Arc<dyn Disk>, &Path),
    member: (u64, Member),
) {
    let (id, mut logged) = (remote::random(), None);
    loop {
        let mut pause = RETRY_PAUSE;
        let attempt = async {
            let (address, mut channel) = choose(dialer, options, id).await?;
            let place = (disk.clone(), dir);
            download(&mut channel, (id, &address), place, member.clone(), &mut pause)
                .await
                .map_err(|problem| problem.at(&address))
        };
        let Err(problem) = attempt.await else { return };
        if logged.as_ref() != Some(&problem) {
            tracing::warn!("cannot seed this standby yet, and will retry: {problem}");
        }
        logged = Some(problem);
        tokio::time::sleep(pause).await;
    }
}

/// Makes every source node that responds hold its log, and returns the one that is furthest.
async fn choose(
    dialer: &Dialer,
    options: &LinkOptions,
    id: u32,
) -> Result<(String, Channel), Problem> {
    let visit = async |address: &str| {
        let mut channel = protocol::connect(dialer, options, (id, address), None).await?;
        let status = protocol::ask_status(&mut channel, &Request::Hold, SILENCE_MAX).await?;
        status.check_floor()?;
        Ok::<_, Problem>(((status.applied, status.is_leader), channel))
    };
    let visits =
        futures_util::future::join_all(options.sources.iter().map(|address| visit(address))).await;
    let (mut found, mut problem) =
        (Vec::new(), Problem::Waiting("QUEEN_LINK_SOURCE is not set".to_owned()));
    for (address, visited) in options.sources.iter().zip(visits) {
        match visited {
            Ok((rank, channel)) => found.push((rank, address.clone(), channel)),
            Err(other) => problem = other.at(address),
        }
    }
    let best = found.into_iter().max_by_key(|(rank, ..)| *rank);
    best.map(|(_, address, channel)| (address, channel)).ok_or(problem)
}

async fn download(
    channel: &mut Channel,
    (id, address): (u32, &str),
    place: (Arc<dyn Disk>, &Path),
    member: (u64, Member),
    pause: &mut Duration,
) -> Result<(), Problem> {
    let response = protocol::ask(channel, &Request::Snapshot, SNAPSHOT_SILENCE_MAX).await?;
    let Response::Snapshot { index, term, bytes } = response else {
        return Err(Problem::unexpected());
    };
    tracing::info!(source = address, index, bytes, "seeding this standby");
    let (sender, pieces) = mpsc::channel(PIECES_WAITING);
    let receive = async move {
        let mut received = 0;
        while received < bytes {
            let piece = protocol::expect(channel, PIECE, PIECE_SILENCE_MAX).await;
            received = piece.as_ref().map_or(bytes, |piece| received + piece.len() as u64);
            if sender.send(piece.map_err(|problem| problem.to_string())).await.is_err() {
                // The unpacker has failed, and returns the reason.
                break;
            }
        }
    };
    let (disk, dir) = place.clone();
    let seed = Seed { id, source: address.to_owned(), index, term };
    let ((), staged): ((), io::Result<()>) =
        tokio::join!(biased; receive, seed.stage(place, member, pieces));
    if staged.is_err()
        && let Some(space) = disk.space(dir)?.filter(|space| space.available < bytes)
    {
        let mib = (bytes - space.available).div_ceil(1 << 20);
        tracing::warn!("the seed does not fit on this standby's volume: add at least {mib} MiB");
        *pause = NO_ROOM_PAUSE;
    }
    Ok(staged?)
}
