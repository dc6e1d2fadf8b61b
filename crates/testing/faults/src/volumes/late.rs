//! A volume that is mounted after its node has started, or unmounted while it runs.

use std::path::Path;

use anyhow::{Result, ensure};
use queen_testkit::node::{Node, NodeOptions};

use super::rig::{Kind, MIB, Session, Volume};

const MESSAGES: u64 = 100;

pub(super) fn run(base: &Path, binary: &Path) -> Result<String> {
    let volume = Volume::mount(base, Kind::Tmpfs, 64 * MIB)?;
    let direct = volume.node(base, binary)?;
    let node = Node::start(&direct)?;
    ensure!(push(&direct, MESSAGES)?, "the volume is full");
    node.stop()?;
    // First over the data directory itself, and then over its parent.
    for (name, source, below) in [("own", ".", "."), ("parent", "..", "data")] {
        let mount_point = base.join(name);
        let directory = mount_point.join(below).components().collect();
        let options = NodeOptions { directory, ..NodeOptions::below(base, binary)? };
        let early = Node::start(&options)?;
        let mounted = Volume::bind(&direct.directory.join(source), &mount_point)?;
        let refused = refuses_push(early);

        let node = Node::start(&options)?;
        let count = Session::new(&options).count("q")?;
        ensure!(count == MESSAGES, "the volume has {count} messages instead of {MESSAGES}");
        refused?;
        drop(mounted);
        stops(node)?;
    }
    Ok(format!("all {MESSAGES} messages remain"))
}

fn push(node: &NodeOptions, count: u64) -> Result<bool> {
    Session::new(node).push("q", (0..count).map(|number| ("p".to_owned(), number.to_string())))
}

fn refuses_push(node: Node) -> Result<()> {
    ensure!(push(node.options(), 1).is_err(), "a push into a hidden directory was confirmed");
    stops(node)
}

fn stops(mut node: Node) -> Result<()> {
    node.wait("the node stops", |node| {
        let is_stopped = node.options().health().is_ok_and(|health| !health.is_serving);
        (is_stopped && node.log().contains("no longer leads to")).then_some(())
    })
}
