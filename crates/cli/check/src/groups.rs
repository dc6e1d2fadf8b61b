//! Finds the groups that retention waits for only in the partitions that they have popped by name.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::report::Severity::Note;
use crate::{Observed, Report, parse};

const CHECK: &str = "group-undeclared";
/// It holds every partition without a subscription.
const QUEUE_MODE: &str = "__QUEUE_MODE__";
/// A queue can have a group for each device.
const NAMES_SHOWN: usize = 5;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    name: String,
    queue_name: String,
    subscription_mode: Option<String>,
    partition_cursors: u64,
}

/// `queues` are those that remove consumed messages.
pub(crate) fn check(observed: &Observed, queues: &BTreeSet<&str>, report: &mut Report) {
    if queues.is_empty() {
        return;
    }
    let mut groups = match parse::<Vec<Group>>(&observed.groups) {
        Ok(groups) => groups,
        Err(reason) => {
            report
                .add(Note, CHECK, format!("the consumer groups were not checked: {reason}"))
                .fix("check again with an admin's token, while the node is less busy");
            return;
        }
    };
    groups.retain(|it| {
        it.subscription_mode.is_none() && it.name != QUEUE_MODE && queues.contains(&*it.queue_name)
    });
    // A group with many partitions is the most likely to need all of them.
    groups.sort_by_key(|group| std::cmp::Reverse(group.partition_cursors));
    let mut by_queue = BTreeMap::<String, Vec<String>>::new();
    for group in groups {
        by_queue.entry(group.queue_name).or_default().push(group.name);
    }
    for (queue, mut names) in by_queue {
        if let more @ 1.. = names.len().saturating_sub(NAMES_SHOWN) {
            names.truncate(NAMES_SHOWN);
            names.push(format!("and {more} more"));
        }
        let problem = format!(
            "the retention of queue {queue} waits for these groups only in the partitions that \
             they have used: {}",
            names.join(", ")
        );
        report.add(Note, CHECK, problem).fix(
            "if a group needs every partition, give it start = \"all\" in the file of queen apply; \
             leave a group for a single device undeclared, or it holds the others' messages",
        );
    }
}
