//! Queues of different retention in one shared log, so that every file has messages that stay.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::rng::Rng;
use queen_testkit::wait::until;
use serde_json::json;

use super::rig::{Kind, MIB, Session, Volume, noise};

const VOLUME_BYTES: u64 = 32 * MIB;
const PAYLOAD_BYTES: usize = 8000;
/// The messages of one round. The first two queues keep theirs, which are most of each file.
const ROUND: [(&str, u64); 4] = [("unread", 6), ("behind", 6), ("aged", 4), ("consumed", 4)];
/// The messages that stay then take two thirds of the volume, and all of them more than its size.
const ROUNDS: u64 = 290;

pub(super) fn run(base: &Path, binary: &Path, seed: u64) -> Result<String> {
    let rng = &mut Rng::stream(seed, 0);
    let kind = if rng.chance(50) { Kind::Tmpfs } else { Kind::Ext4 };
    let volume = Volume::mount(base, kind, VOLUME_BYTES)?;
    let options = volume
        .node(base, binary)?
        .with(&[("QUEEN_QLOG_SHARDS", "1"), ("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "1")]);
    let node = Node::start(&options)?;
    let mut session = Session::new(&options);
    let aged = json!({"retentionEnabled": true, "retentionSeconds": 1});
    session.must("POST", "configure", &json!({"queue": "aged", "options": aged}))?;
    session.consume("behind", "slow", 1)?;

    let (used, size) = volume.usage()?;
    let rounds = ROUNDS * (size - used) / VOLUME_BYTES;
    let mut refused = 0;
    for round in 0..rounds {
        for (queue, count) in ROUND {
            let mut was_refused = false;
            until("the space of expired messages is free", || {
                let messages = (0..count).map(|_| ("p".to_owned(), noise(rng, PAYLOAD_BYTES)));
                let is_stored = session.push(queue, messages)?;
                was_refused |= !is_stored;
                Ok(is_stored)
            })
            .with_context(|| format!("round {round} of {rounds} on {kind:?}"))?;
            refused += u64::from(was_refused);
        }
        session.consume("consumed", "fast", 100)?;
        session.consume("behind", "fast", 100)?;
    }
    until("messages expire", || Ok(session.count("aged")? + session.count("consumed")? == 0))?;
    node.stop()?;
    check_kept(&options, rounds)?;
    Ok(format!("{kind:?}: {rounds} rounds, {refused} pushes waited, {}% used", volume.percent()?))
}

/// Reads the messages that no retention may remove.
fn check_kept(options: &NodeOptions, rounds: u64) -> Result<()> {
    let node = Node::start(options)?;
    let mut session = Session::new(options);
    for (queue, count) in ROUND.into_iter().take(2) {
        let mut read = 0;
        while let acked @ 1.. = session.consume(queue, "slow", 100)? {
            read += acked as u64;
        }
        ensure!(read == rounds * count, "{queue} has {read} of {} messages", rounds * count);
    }
    node.stop()
}
