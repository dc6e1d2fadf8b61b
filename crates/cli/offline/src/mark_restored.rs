//! `queen mark-restored`: makes key versions jump in a data directory that was restored without `queen restore`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use queen_cli::backup::said;
use queen_cli::{counted, ended, note};
use queen_config::{Environment, Settings};
use queen_groups::layout;
use queen_io::{Disk, RealDisk, ScratchDisk};
use queen_record::ids::Tenant;
use queen_terminal::escape;
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;

use crate::examine::{doctor, lock};
use crate::groups;

/// The arguments of `queen mark-restored`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  queen mark-restored /var/lib/queen/raft

Run it before you start a node on a copy of its directory, such as a volume snapshot. In a cluster, run it for every
node. New key versions and fencing tokens then exceed those that were issued after the copy was taken. `queen restore`
and QUEEN_RAFT_FORCE_RECOVER do this themselves. Unconsumed messages that have expired since are listed, and kept until
`queen resume-expiry`.")]
pub struct Args {
    /// The data directory of a stopped node.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Runs the command with the settings that the node will have.
pub fn run(args: &Args, environment: &Environment) -> ExitCode {
    ended(mark_stopped(&lock::resolved(&args.dir), environment))
}

fn mark_stopped(dir: &Path, environment: &Environment) -> Result<ExitCode, Failure> {
    let _pinned = lock::pin(dir)?;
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
    print_overdue(dir, environment, &mut output)?;
    output.flush()?;
    Ok(ExitCode::SUCCESS)
}

/// Says what has expired since the copy was taken. The node finds the same when it starts.
pub(crate) fn print_overdue(
    root: &Path,
    environment: &Environment,
    output: &mut Output,
) -> Result<(), Failure> {
    let (mut lines, mut jobs) = (Vec::new(), Vec::new());
    for group in 0..groups::count(root)? {
        match overdue_lines(
            &doctor::target(&layout::group_dir(root, group), environment)?,
            environment,
        ) {
            Ok([overdue, expired]) => {
                lines.extend(overdue);
                jobs.extend(expired);
            }
            Err(error) => {
                note(&format!("cannot tell what has expired since the copy was taken: {error}"));
            }
        }
    }
    if !lines.is_empty() {
        output.line("this data is past its age limit, and would expire at the start:")?;
        lines.iter().try_for_each(|line| output.line(line))?;
        output.line(
            "expiry by age is suspended for these queues until you run `queen resume-expiry`: consume it first",
        )?;
    }
    if !jobs.is_empty() {
        output.line("these jobs are past the expiry of their kinds, and become dead letters when a worker polls:")?;
        jobs.iter().try_for_each(|line| output.line(line))?;
    }
    Ok(())
}

/// The lines about data that is past its age limit, and those about expired jobs.
fn overdue_lines(
    target: &queen_doctor::Target,
    environment: &Environment,
) -> anyhow::Result<[Vec<String>; 2]> {
    let disk: Arc<dyn Disk> = Arc::new(ScratchDisk::new(Arc::new(RealDisk), &target.dir));
    let opened = queen_doctor::start(&disk, target)?;
    let letter_age_s = Settings::read(environment)?.dlq_max_age_s;
    let found = queen_lookup::overdue(&opened.state, &opened.qlog, target.now, letter_age_s)?;
    let named = |tenant: Tenant, queue: &str| {
        let tenant =
            if tenant == Tenant::DEFAULT { String::new() } else { format!(" of tenant {tenant}") };
        format!("  queue {}{tenant}", escape::text(queue))
    };
    let line = |it: &queen_lookup::Overdue<'_>| {
        let (messages, letters) =
            (counted(it.messages, "unconsumed message"), counted(it.dead_letters, "dead letter"));
        format!("{}: {messages}, {letters}", named(it.queue.tenant, &it.queue.name))
    };
    let mut jobs = Vec::new();
    for queue in opened.state.catalog().all_queues() {
        let count = queen_lookup::expired_jobs(&opened.state, &opened.qlog, queue, target.now)?;
        jobs.extend(
            (count > 0).then(|| {
                format!("{}: {}", named(queue.tenant, &queue.name), counted(count, "job"))
            }),
        );
    }
    Ok([found.iter().map(line).collect(), jobs])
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
    marks.try_for_each(|mark| RealDisk.remove_file(&mark).map_err(said(&mark, "cannot be removed")))
}
