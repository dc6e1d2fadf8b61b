//! `queen unblock --failing dlq`.
//!
//! It lists the jobs once, and names each by its offset. So it gives up no job that the user has not
//! confirmed, although in an outage each dead letter makes room for another job that fails.

use serde::Deserialize;

use super::{QUEUE_MODE, Unblock, request};
use crate::failure::Failure;
use crate::node::Node;
use crate::output::print_line;
use crate::scope::ScopeArgs;
use crate::{counted, lag, names, note};

/// The most rows that the broker lists.
const PARTITIONS_MAX: u32 = 10_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    consumer_group: String,
    partition: String,
    failing_offsets: Vec<u64>,
    unordered: Option<serde::de::IgnoredAny>,
}

struct Job {
    group: String,
    partition: String,
    offset: u64,
    is_ordered: bool,
}

/// Without a group, those of all groups.
fn failing_jobs(args: &Unblock, node: &Node, group: Option<&str>) -> Result<Vec<Job>, Failure> {
    #[derive(Deserialize)]
    struct Listed {
        partitions: Vec<Row>,
    }
    let call = lag::request(Some(&args.queue), group, PARTITIONS_MAX).query("failingOffsets", true);
    let listed: Listed = node.call(&args.partitions.in_query(call))?.read()?;
    let mut jobs = Vec::new();
    for row in listed.partitions {
        jobs.extend(row.failing_offsets.into_iter().map(|offset| Job {
            group: row.consumer_group.clone(),
            partition: row.partition.clone(),
            offset,
            is_ordered: row.unordered.is_none(),
        }));
    }
    Ok(jobs)
}

pub(super) fn give_up(args: &Unblock, node: &Node) -> Result<(), Failure> {
    if args.action != "dlq" {
        return Err(Failure::said(
            "--failing is for dlq: retry covers all failing jobs without it",
        ));
    }
    let group = args.group.as_deref().unwrap_or(QUEUE_MODE);
    let scope = args.partitions.describe(&args.queue, args.group.as_deref());
    let jobs = failing_jobs(args, node, Some(group))?;
    if jobs.is_empty() {
        if let Some(other) = failing_jobs(args, node, None)?.iter().find(|job| job.group != group) {
            return Err(Failure::said(format!(
                "no job is failing for group {group}, but some are for {}: select it with --group",
                other.group
            )));
        }
        names::warn_if_missing(node, Some(&args.queue), None);
        args.partitions.warn_if_unknown_key(node, &args.queue);
        return print_line(&format!("no job is failing in {scope}"));
    }
    let overtaken = match jobs.iter().filter(|job| job.is_ordered).count() {
        0 => String::new(),
        count => format!(
            ", and lets later jobs overtake them in {}",
            counted(count as u64, "ordered partition")
        ),
    };
    let count = counted(jobs.len() as u64, "failing job");
    args.confirmation.ask(&format!("this dead-letters {count} of {scope}{overtaken}"))?;

    let mut given_up = 0;
    let sent = jobs.iter().try_for_each(|job| {
        let partition = ScopeArgs::of_partition(&job.partition);
        match node.call(&request(args, &partition, Some(job.offset))?) {
            Ok(_) => given_up += 1,
            // It has ended since it was listed.
            Err(error) if error.status == Some(409) => {}
            Err(error) => return Err(error.into_write_failure()),
        }
        Ok(())
    });
    if given_up > 0 || sent.is_ok() {
        print_line(&format!("dead-lettered {} of {scope}", counted(given_up, "job")))?;
    }
    sent?;
    if !failing_jobs(args, node, Some(group))?.is_empty() {
        note(
            "other jobs are failing now: see their errors with queen lag, because in an outage they can still succeed",
        );
    }
    Ok(())
}
