//! Keeps a node in the directory that it has locked, and stops it when the path leads elsewhere.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::Context;
use queen_broker::Node;
use queen_io::PinnedDir;

/// Only an idle node depends on this: every sync checks the path too.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Pins a directory that may be a mount point of its own, if it exists.
pub(super) fn include(pinned: &PinnedDir, dir: &Path) -> anyhow::Result<()> {
    pinned.include(dir).with_context(|| format!("{} cannot be opened", dir.display()))
}

/// Pins the subdirectories of a Raft group. Loading a snapshot replaces them, so that comes first.
pub(super) fn include_parts(pinned: &PinnedDir, dir: &Path) -> anyhow::Result<()> {
    ["qlog", "store", queen_raft::DIR].iter().try_for_each(|name| include(pinned, &dir.join(name)))
}

/// Stops all groups once a path leads elsewhere. Watches until the result is dropped.
pub(super) fn watch(pinned: &'static PinnedDir, nodes: &[Node]) -> anyhow::Result<Sender<()>> {
    let hooks: Vec<_> = nodes.iter().map(Node::storage_failure_hook).collect();
    let (stop, stopped) = channel();
    let watch = move || {
        while stopped.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout) {
            if let Err(error) = pinned.check() {
                tracing::error!("the node stops: {error}");
                return hooks.iter().for_each(|fail| fail(&error));
            }
        }
    };
    let thread = std::thread::Builder::new().name("directory".to_owned()).spawn(watch);
    thread.context("cannot start the watch of the data directory")?;
    Ok(stop)
}
