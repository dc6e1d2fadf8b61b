//! Erasures whose copies would fill the volume if they were all made at once, or made carelessly.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::rng::Rng;
use queen_testkit::wait::{poll, until};

use super::rig::{ERASED, Erased, Kind, MIB, Session, Volume, noise, under_load};

/// What a volume is filled with.
#[derive(Clone, Copy)]
pub(super) struct Content {
    mib: u64,
    percent: u64,
    /// The queues of small messages; with none, another program's file fills the volume.
    queues: u64,
    /// Keys with values of 1,500 bytes, of which two fit in a page.
    keys: u64,
}

pub(super) const CONTENTS: [(&str, Content); 2] = [
    ("small messages", Content { mib: 32, percent: 72, queues: 12, keys: 0 }),
    ("large keys", Content { mib: 128, percent: 67, queues: 0, keys: 12_000 }),
];

impl Content {
    /// Returns the running node, with an erasure that has just begun.
    fn prepare(self, volume: &Volume, options: &NodeOptions) -> Result<(Node, String)> {
        let rng = &mut Rng::new(1);
        let node = Node::start(options)?;
        let mut session = Session::new(options);
        let messages = [ERASED, "kept"].map(|name| (name.to_owned(), "text".to_owned()));
        ensure!(session.push("q0", messages.into_iter())?, "507 on an empty volume");
        session.put_keys(rng, self.keys, 1500)?;
        node.stop()?;
        // The keys' log file must not free space in the middle of the erasure.
        let node = Node::start(&options.clone().set("QUEEN_QLOG_SEAL_AGE_S", "1"))?;
        until("the keys leave the log", || Ok(self.keys == 0 || node.log().contains("reclaimed")))?;
        node.stop()?;
        let node = Node::start(options)?;
        let mut session = Session::new(options);
        while self.queues > 0 && volume.percent()? < self.percent {
            let queue = format!("q{}", rng.below(self.queues));
            let message = |_| (format!("c{}", rng.below(100)), noise(rng, 100));
            ensure!(session.push(&queue, (0..100).map(message))?, "507 while filling");
        }
        volume.fill_to(self.percent)?;
        let id = session.begin_erasure("q0", ERASED)?;
        Ok((node, id))
    }
}

/// Pushes go on during an erasure.
pub(super) fn erase(base: &Path, binary: &Path, content: Content) -> Result<String> {
    let volume = Volume::mount(base, Kind::Tmpfs, content.mib * MIB)?;
    let options = volume.node(base, binary)?;
    let (node, id) = content.prepare(&volume, &options)?;
    serves_through(&volume, node, &id)
}

/// A directory in which an erasure has put the old release out of service serves again.
pub(super) fn take_over(
    base: &Path,
    (old, new): (&Path, &Path),
    content: Content,
) -> Result<String> {
    // The old release fails only if a checkpoint meets its copy, so it gets several attempts.
    let stuck = (0..3).find_map(|it| jam(&base.join(it.to_string()), old, content).transpose());
    let Some((volume, options, id)) = stuck.transpose()? else {
        anyhow::bail!("the old release still serves");
    };
    let left_percent = volume.percent()?;
    let options = NodeOptions { binary: new.to_owned(), ..options };
    let node = Node::start(&options)?;
    let message = || std::iter::once(("kept".to_owned(), "text".to_owned()));
    until("a push is accepted", || Session::new(&options).push("q0", message()))?;
    Ok(format!("left at {left_percent}%; {}", serves_through(&volume, node, &id)?))
}

/// Runs an erasure on the old release. If that stops its checkpoints, kills it and returns the
/// volume, the node's options and the erasure's ID.
fn jam(base: &Path, old: &Path, content: Content) -> Result<Option<(Volume, NodeOptions, String)>> {
    std::fs::create_dir_all(base)?;
    let volume = Volume::mount(base, Kind::Tmpfs, content.mib * MIB)?;
    let options = volume.node(base, old)?;
    // Copies of log files stay until the next checkpoint. A busy host needs several seconds to
    // fill the volume with them.
    let every_ms = if content.queues > 0 { "8000" } else { "1000" };
    let paced = options.clone().set("QUEEN_RAFT_DURABLE_EVERY_MS", every_ms);
    let (node, id) = content.prepare(&volume, &paced)?;
    let signs = ["cannot write a checkpoint", "the checkpoint failed"];
    let is_stuck = || signs.iter().any(|sign| node.log().contains(sign)).then_some(());
    let stuck = poll(Duration::from_mins(1), is_stuck);
    node.kill();
    Ok(stuck.map(|()| (volume, options, id)))
}

fn serves_through(volume: &Volume, node: Node, erasure: &str) -> Result<String> {
    let options = node.options().clone();
    let (erased, seen) =
        under_load((volume, &options), "q0", || Session::new(&options).await_erasure(erasure))?;
    ensure!(seen.refused == 0, "{} of {} pushes got 507", seen.refused, seen.pushes);
    ensure!(erased == Erased::Done, "{erased:?}");
    node.stop()?;
    let found = volume.find(ERASED)?;
    ensure!(found.is_none(), "the erased name is still in {found:?}");
    let node = Node::start(&options)?;
    let message = std::iter::once(("kept".to_owned(), "text".to_owned()));
    ensure!(Session::new(&options).push("q0", message)?, "507 after a restart");
    node.stop()?;
    Ok(format!("at most {}% used; {} pushes", seen.highest_percent, seen.pushes))
}
