//! `queen dlq redrive`: replays dead letters in bulk.

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;

use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::output::Output;
use crate::{counted, note};

/// Dead letters that one request replays.
const STEP: u64 = 1000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Queue name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Only dead letters of this consumer group.
    #[arg(long, visible_alias = "cg", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only dead letters of this partition.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Only dead letters that failed at or after this time.
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Only dead letters that failed before this time.
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Maximum number of dead letters to replay.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    max: u64,
    /// Deliver each message only to the consumer group that failed it.
    #[arg(long)]
    failed_group_only: bool,
    /// Count the dead letters without replaying them.
    #[arg(long)]
    dry_run: bool,
    /// Confirm the replay.
    #[arg(long)]
    yes: bool,
    /// Accepted for compatibility: the broker replays many partitions in each step.
    #[arg(long, value_name = "N")]
    parallel: Option<u32>,
}

#[derive(Debug, Deserialize)]
struct Progress {
    replayed: u64,
    remaining: u64,
    to: String,
}

pub(super) fn run(args: &Args, node: &Node) -> Result<(), Failure> {
    if args.parallel.is_some() {
        note("warning: --parallel has no effect");
    }
    let request = |to: Option<&str>| {
        Call::bare_post(&["api", "v1", "dlq", "replay"])
            .query("queue", &args.queue)
            .query_some("consumerGroup", args.group.as_ref())
            .query_some("partition", args.partition.as_ref())
            .query_some("from", args.from.as_ref())
            .query_some("to", to)
            .query("failedGroupOnly", args.failed_group_only)
    };
    let Progress { mut remaining, to, .. } =
        node.call(&request(args.to.as_deref()).query("dryRun", true))?.read()?;
    let mut line = format!(
        "would replay {} of {}",
        remaining.min(args.max),
        counted(remaining, "dead letter")
    );
    if !args.dry_run {
        if !args.yes {
            return Err(Failure::said(format!("{line}: confirm with --yes")));
        }
        let mut replayed = 0;
        while remaining > 0 && replayed < args.max {
            let response =
                node.call(&request(Some(&to)).query("max", STEP.min(args.max - replayed)));
            let step: Progress = response
                .inspect_err(|_| note(&format!("replayed {replayed} before the failed request")))?
                .read()?;
            (replayed, remaining) = (replayed + step.replayed, step.remaining);
        }
        line = format!("replayed {replayed}, remaining {remaining}");
    }
    let mut output = Output::new();
    output.line(&line)?;
    output.flush()
}
