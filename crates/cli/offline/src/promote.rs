//! `queen promote-dir`: the directory of a node alone becomes that of a cluster whose only member it is.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use queen_broker::recover::Kind;
use queen_cli::ended;
use queen_cli::fatal;
use queen_config::{Environment, is_address};
use queen_groups::{layout, raft_address};
use queen_io::{Disk, RealDisk, ScratchDisk};
use queen_raft::Member;
use queen_record::ids::EntryIndex;
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;

use crate::examine::{doctor, lock};
use crate::groups;

/// The arguments of `queen promote-dir`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  queen promote-dir /var/lib/queen/raft --node 1 --raft 10.0.0.11:7400 --http 10.0.0.11:6632

Stop the node and take a backup first: the conversion cannot be undone. If payloads are encrypted, set
QUEEN_ENCRYPTION_KEY. Afterwards, start the node with QUEEN_RAFT_REPLICATOR=openraft, QUEEN_RAFT_NODE_ID set to the same
ID, and QUEEN_RAFT_PEERS. Start the other nodes empty with QUEEN_RAFT_JOIN=true, and add them (docs/cluster-membership.md).

If the command is interrupted, run it again.

Exit codes:
  0  The directory was converted.
  1  The conversion failed, and the directory is unchanged.
  2  Invalid arguments.")]
pub struct Args {
    /// The data directory.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Node ID in the new cluster.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    /// Raft address that other members will connect to.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    raft: String,
    /// HTTP address that other members will connect to.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    http: String,
}

fn address(text: &str) -> Result<String, String> {
    if is_address(text) { Ok(text.to_owned()) } else { Err("is not host:port".to_owned()) }
}

/// Starts and stops a single node on a directory, so that its checkpoint covers its logs.
pub type Checkpoint = fn(&Path, &Environment) -> anyhow::Result<()>;

/// Does it.
pub fn run(args: &Args, environment: &Environment, checkpoint: Checkpoint) -> ExitCode {
    ended(promote(args, environment, checkpoint))
}

fn promote(
    args: &Args,
    environment: &Environment,
    checkpoint: Checkpoint,
) -> Result<ExitCode, Failure> {
    let dir = &*lock::resolved(&args.dir);
    let _pinned = lock::pin(dir)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    // A restored backup has a store and was never locked.
    if lock::take(dir)?.is_none() && !doctor::target(dir, environment)?.store_dir().is_dir() {
        let dir = dir.display();
        return Err(Failure::said(format!("{dir} contains no node data: nothing to promote")));
    }
    let kind = |dir: &Path| Kind::of(&*disk, dir).map_err(|error| Failure::said(error.to_string()));
    if kind(dir)? == Kind::Member {
        let dir = dir.display();
        return Err(Failure::said(format!(
            "{dir} already belongs to a cluster member: start it as it is"
        )));
    }
    let count = groups::count(dir)?;
    let member = |group| {
        let raft = raft_address(&args.raft, group).ok_or_else(|| {
            Failure::said(format!(
                "--raft {} is too high: group {group} needs that port plus {group}",
                args.raft
            ))
        })?;
        Ok::<_, Failure>((args.node, Member::at(raft, &*args.http)))
    };
    let root_lock = lock::take(dir)?;
    // Group 0 is last, so that an interrupted conversion can be run again.
    for group in (1..count).rev() {
        let dir = layout::group_dir(dir, group);
        if kind(&dir)? != Kind::Member {
            convert(&disk, &dir, member(group)?, environment, checkpoint)?;
        }
    }
    drop(root_lock);
    let applied = convert(&disk, dir, member(0)?, environment, checkpoint)?;
    report(args, dir, applied)
}

/// Converts the directory of one Raft group, and returns its last entry.
fn convert(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    member: (u64, Member),
    environment: &Environment,
    checkpoint: Checkpoint,
) -> Result<EntryIndex, Failure> {
    let said = |error: anyhow::Error| Failure::said(fatal::text(&error));
    let raft = dir.join(queen_raft::DIR);
    if raft.symlink_metadata().is_ok_and(|entry| !entry.is_dir()) {
        return Err(Failure::said(format!(
            "{} is a link or a file, but a cluster member needs a directory there: move it away and retry",
            raft.display()
        )));
    }
    checkpoint(dir, environment).map_err(said)?;
    let _lock = lock::take(dir)?;
    let applied = applied(disk, dir, environment)?;
    queen_raft::promote(disk, dir, member, applied)
        .map_err(|error| Failure::said(error.to_string()))?;
    Ok(applied.0)
}

fn report(args: &Args, dir: &Path, entry: EntryIndex) -> Result<ExitCode, Failure> {
    let mut output = Output::new();
    let node = args.node;
    output.line(&format!(
        "{} is now node {node} of a one-member cluster, at entry {entry}.",
        dir.display()
    ))?;
    output.line(&format!(
        "Start it with QUEEN_RAFT_REPLICATOR=openraft QUEEN_RAFT_NODE_ID={node}, then add the other nodes."
    ))?;
    output.flush()?;
    Ok(ExitCode::SUCCESS)
}

/// What the checkpoint covers, which must be all there is.
fn applied(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    environment: &Environment,
) -> Result<(EntryIndex, u64), Failure> {
    let over: Arc<dyn Disk> = Arc::new(ScratchDisk::new(disk.clone(), dir));
    let opened = queen_doctor::start(&over, &doctor::target(dir, environment)?)
        .map_err(|error| Failure::said(error.to_string()))?;
    let (applied, durable) = (opened.state.applied(), opened.durable);
    if applied != durable {
        return Err(Failure::said(format!(
            "the checkpoint of {} is at entry {durable}, but its logs are at {applied}: start and stop the node once, then retry",
            dir.display()
        )));
    }
    Ok((applied, opened.state.term()))
}
