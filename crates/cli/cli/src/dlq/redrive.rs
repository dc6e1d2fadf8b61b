//! `queen dlq redrive`: replays dead letters in bulk.

use clap::builder::NonEmptyStringValueParser;
use indicatif::{ProgressBar, ProgressFinish};
use serde::Deserialize;

use super::filter::{Filter, FilterArgs};
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, ENQUEUE_VERSION, Node};
use crate::output::print_line;
use crate::time::Time;
use crate::{counted, names, note};

/// Dead letters that one request replays.
const STEP: u64 = 1000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Queue name.
    #[arg(value_name = "QUEUE", required_unless_present = "queue", conflicts_with = "queue",
        value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Queue name, as an alternative to the argument.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Maximum number of dead letters to replay.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    max: u64,
    /// Replay every match, without the limit of --max.
    #[arg(long, conflicts_with = "max")]
    all: bool,
    #[command(flatten)]
    recipients: super::Recipients,
    /// Start each job without its checkpoint.
    #[arg(long)]
    fresh: bool,
    /// Count the dead letters without replaying them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Deserialize)]
struct Progress {
    replayed: u64,
    remaining: u64,
    to: String,
    #[serde(rename = "failedGroupOnly")]
    is_group_only: bool,
}

pub(super) fn run(args: &Args, node: &Node) -> Result<(), Failure> {
    if args.fresh {
        node.require_cluster(ENQUEUE_VERSION, "--fresh")?;
    }
    let queue = args.name.as_deref().or(args.queue.as_deref());
    let mut filter = args.filter.resolve(node, queue)?;
    names::require(node, queue, None)?;
    let max = if args.all { u64::MAX } else { args.max };
    let request = |filter: &Filter<'_>, is_group_only: Option<bool>| {
        let call = filter.apply(Call::bare_post(&["api", "v1", "dlq", "replay"]));
        let call = if args.fresh { call.query("fresh", true) } else { call };
        is_group_only.into_iter().fold(call, |call, value| call.query("failedGroupOnly", value))
    };
    let asked = args.recipients.is_group_only();
    let Progress { mut remaining, to, is_group_only, .. } =
        node.call(&request(&filter, asked).query("dryRun", true))?.read()?;
    // Every step uses what is confirmed below, even if the queue's preset changes.
    let is_group_only = asked.unwrap_or(is_group_only);
    if remaining == 0 {
        filter.require_names(node)?;
    }
    let planned = remaining.min(max);
    let plan = format!("would replay {planned} of {}", counted(remaining, "dead letter"));
    if args.dry_run {
        return print_line(&plan);
    }
    let receivers = if is_group_only { "only its failed group" } else { "every group" };
    args.confirmation
        .ask(&format!("{plan}{filter}; each message would be delivered to {receivers}"))?;
    // Excludes copies that fail again during the replay.
    filter.range.until = Some(Time::of_response(&to)?);
    let progress = ProgressBar::new(planned).with_finish(ProgressFinish::AndClear);
    let mut replayed = 0;
    while remaining > 0 && replayed < max {
        let response = node
            .call(&request(&filter, Some(is_group_only)).query("max", STEP.min(max - replayed)));
        let step: Progress = response
            .inspect_err(|_| {
                progress.finish_and_clear();
                note(&format!(
                    "replayed {replayed} before the failed request, which may have replayed more; \
                     run the command again to continue"
                ));
            })?
            .read()?;
        (replayed, remaining) = (replayed + step.replayed, step.remaining);
        progress.set_position(replayed);
    }
    progress.finish_and_clear();
    print_line(&format!("replayed {replayed}, remaining {remaining}"))?;
    if remaining > 0 {
        note(&format!("stopped at --max {max}: run the command again, or use --all"));
    }
    Ok(())
}
