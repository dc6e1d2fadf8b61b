//! The phrases of findings.

use std::collections::BTreeMap;

use queen_api::{GroupWorkers, QUEUE_MODE};
use queen_model::{Failure, Whereabouts};
pub(crate) use queen_shell::abridged as quoted;

/// The keys that a sentence names.
const NAMED_MAX: usize = 3;
/// The characters of an error that a finding shows.
const ERROR_CHARS_MAX: usize = 200;

/// Such as `1 job` or `2 jobs`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Such as `1 job waits` or `2 jobs wait`.
pub(crate) fn waiting(jobs: u64) -> String {
    format!("{} {}", counted(jobs, "job"), if jobs == 1 { "waits" } else { "wait" })
}

/// Consumers without a group know only their queue.
pub(crate) fn group_of(queue: &str, group: &str) -> String {
    if group == QUEUE_MODE {
        return format!("queue {}", quoted(queue));
    }
    format!("group {} of queue {}", quoted(group), quoted(queue))
}

/// Such as ` in partition "orders"` or ` of customer "acme"`. It is empty for a spread job without a customer.
pub(crate) fn located(partition: &str) -> String {
    match Whereabouts::of(partition) {
        Whereabouts::Partition(name) => format!(" in partition {}", quoted(name)),
        Whereabouts::Customer(key) => format!(" of customer {}", quoted(key)),
        Whereabouts::Anywhere => String::new(),
    }
}

/// The subject of a sentence about a partition that makes no progress. In a spread one, only a job is affected.
pub(crate) fn stalled(partition: &str) -> String {
    match Whereabouts::of(partition) {
        Whereabouts::Partition(name) => format!("Partition {}", quoted(name)),
        _ => format!("A job{}", located(partition)),
    }
}

pub(crate) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// A sentence to append; empty without an error.
pub(crate) fn last_error(failure: Option<&Failure>) -> String {
    error_sentence(failure.map(|it| &*it.error))
}

pub(crate) fn error_sentence(error: Option<&str>) -> String {
    let Some(error) = error.filter(|it| !it.is_empty()) else { return String::new() };
    let line = error.lines().next().unwrap_or_default();
    let shown: String = line.chars().take(ERROR_CHARS_MAX).collect();
    format!(" The last error was {shown:?}{}.", if shown.len() < line.len() { "..." } else { "" })
}

/// The keys with the most running jobs, such as `customer keys "acme", "globex" and 2 more`.
pub fn busy_keys(group: &GroupWorkers) -> Option<String> {
    let (_, first) = group.jobs().next()?;
    let mut counts = BTreeMap::<&str, usize>::new();
    for (_, job) in group.jobs() {
        *counts.entry(job.key.as_deref().unwrap_or(&job.partition)).or_default() += 1;
    }
    let mut keys: Vec<_> = counts.into_iter().collect();
    keys.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let named: Vec<_> = keys.iter().take(NAMED_MAX).map(|(key, _)| quoted(key)).collect();
    let noun = if first.key.is_some() { "customer key" } else { "partition" };
    let plural = if keys.len() > 1 { "s" } else { "" };
    let more = keys.len().checked_sub(NAMED_MAX).filter(|more| *more > 0);
    let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
    Some(format!("{noun}{plural} {}{more}", named.join(", ")))
}
