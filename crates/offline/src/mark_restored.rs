//! `queen mark-restored`: makes key versions jump in a data directory that was restored without `queen restore`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use queen_cli::backup::said;
use queen_cli::ended;
use queen_cli::failure::Failure;
use queen_cli::output::Output;
use queen_groups::layout;
use queen_io::RealDisk;

use crate::examine::lock;
use crate::groups;

/// The arguments of `queen mark-restored`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  queen mark-restored /var/lib/queen/raft

Run it before you start a node on a copy of its directory, such as a volume snapshot. In a cluster, run it for every
node. New key versions and fencing tokens then exceed those that were issued after the copy was taken. `queen restore`
and QUEEN_RAFT_FORCE_RECOVER do this themselves.")]
pub struct Args {
    /// The data directory of a stopped node.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Runs the command.
pub fn run(args: &Args) -> ExitCode {
    ended(mark_stopped(&lock::resolved(&args.dir)))
}

fn mark_stopped(dir: &Path) -> Result<ExitCode, Failure> {
    let _lock = lock::take(dir)?;
    if !dir.join("qlog").is_dir() {
        return Err(Failure::said(format!("{} contains no node data", dir.display())));
    }
    mark(dir)?;
    let mut output = Output::new();
    output.line(&format!(
        "{} is marked as restored: key versions and fencing tokens jump before its first write",
        dir.display()
    ))?;
    output.flush()?;
    Ok(ExitCode::SUCCESS)
}

/// Marks every Raft group of a data directory.
pub(crate) fn mark(root: &Path) -> Result<(), Failure> {
    (0..groups::count(root)?).try_for_each(|group| {
        let dir = layout::group_dir(root, group);
        queen_broker::restored::mark(&RealDisk, &dir)
            .map_err(said(&dir, "cannot be marked as restored"))
    })
}

/// Removes the marks from a directory that may be incomplete.
pub(crate) fn unmark(root: &Path) -> Result<(), Failure> {
    let dirs = (0..).map(|group| layout::group_dir(root, group)).take_while(|dir| dir.is_dir());
    let mut marks = dirs.map(|dir| dir.join(queen_broker::restored::NAME)).filter(|it| it.exists());
    marks.try_for_each(|mark| std::fs::remove_file(&mark).map_err(said(&mark, "cannot be removed")))
}
