//! The phrases of findings.

use queen_api::QUEUE_MODE;
use queen_http_core::warning::quoted;
use queen_model::Failure;

/// The characters of an error that a finding shows.
const ERROR_CHARS_MAX: usize = 200;

/// Such as `1 job` or `2 jobs`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Such as `1 job waits` or `2 jobs wait`.
pub(super) fn waiting(jobs: u64) -> String {
    format!("{} {}", counted(jobs, "job"), if jobs == 1 { "waits" } else { "wait" })
}

/// Consumers without a group know only their queue.
pub(super) fn group_of(queue: &str, group: &str) -> String {
    if group == QUEUE_MODE {
        return format!("queue {}", quoted(queue));
    }
    format!("group {} of queue {}", quoted(group), quoted(queue))
}

pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// A sentence to append; empty without an error.
pub(super) fn last_error(failure: Option<&Failure>) -> String {
    error_sentence(failure.map(|it| &*it.error))
}

pub(super) fn error_sentence(error: Option<&str>) -> String {
    let Some(error) = error.filter(|it| !it.is_empty()) else { return String::new() };
    let line = error.lines().next().unwrap_or_default();
    let shown: String = line.chars().take(ERROR_CHARS_MAX).collect();
    format!(" The last error was {shown:?}{}.", if shown.len() < line.len() { "..." } else { "" })
}
