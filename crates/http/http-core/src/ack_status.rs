//! Reads the result that an ack reports, in the same way on every route.
//!
//! A completed message is gone, while a failed one is delivered again. So an ack completes its message only if it reports
//! success, or nothing at all.

use queen_access::Scoped;
use queen_api::{Ack, AckStatus, PartitionRef};
use queen_record::ids::Tenant;
use serde::de::{Error, MapAccess};

use crate::read::{Raw, Text};
use crate::warning::{self, quoted, warn};

const DOCUMENTED: [(&str, AckStatus); 9] = [
    ("completed", AckStatus::Completed),
    ("success", AckStatus::Completed),
    ("acked", AckStatus::Completed),
    ("ok", AckStatus::Completed),
    ("failed", AckStatus::Failed),
    ("nack", AckStatus::Failed),
    ("error", AckStatus::Failed),
    ("retry", AckStatus::Retry),
    ("dlq", AckStatus::DeadLetter),
];
/// Words that are not documented, but can only mean success.
#[rustfmt::skip]
const SUCCESS_WORDS: [&str; 29] = [
    "accept", "accepted", "ack", "acknowledge", "acknowledged", "commit", "committed", "complete", "confirm", "confirmed",
    "consumed", "delivered", "done", "finish", "finished", "fulfilled", "handled", "okay", "pass", "passed", "processed",
    "resolved", "sent", "succeed", "succeeded", "successful", "true", "yes", "1",
];
/// Fields that a client may have meant as the status. They can also hold a job's own result, so only a clear failure counts.
const STATUS_LIKE: [&str; 8] =
    ["status", "success", "state", "result", "outcome", "ok", "ack", "completed"];
/// Fields that report a failure when they are `true`.
const FAILURE_FLAGS: [&str; 5] = ["failed", "nack", "retry", "requeue", "dlq"];
/// Characters of an unknown word that are kept: a batch's status is copied to each of its items.
const WORD_CHARS_MAX: usize = 32;
/// Partitions of one request whose queues are checked for a retry delay.
const BACKOFF_CHECKS_MAX: usize = 16;
const ADVICE: &str = "use completed, failed, retry or dlq";

/// What the fields of one ack say about its result.
#[derive(Clone, Debug, Default)]
pub struct Report {
    status: Option<AckStatus>,
    unknown_word: Option<Box<str>>,
    success: Option<bool>,
    /// Another field that reports a failure. It counts only without `status` and `success`.
    failure_field: Option<&'static str>,
}

impl Report {
    /// Whether [`Report::field`] reads this field.
    pub fn reads(name: &str) -> bool {
        find(&STATUS_LIKE, name).or_else(|| find(&FAILURE_FLAGS, name)).is_some()
    }

    pub fn field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        map: &mut A,
    ) -> Result<(), A::Error> {
        let Some(Raw(raw)) = map.next_value::<Option<Raw<'de>>>()? else { return Ok(()) };
        let text = if raw.starts_with('"') {
            Some(serde_json::from_str::<Text<'_>>(raw).map_err(Error::custom)?.0)
        } else {
            None
        };
        let word = text.as_deref().unwrap_or(raw).trim();
        match name {
            "status" if text.is_some() => self.set_status(word),
            "status" => return Err(Error::custom(format!("status must be a string: {ADVICE}"))),
            "success" => self.success = Some(is_success(word)),
            _ => {
                let is_failure = word == "false"
                    || documented(word).is_some_and(|status| status != AckStatus::Completed);
                let status_like = find(&STATUS_LIKE, name).filter(|_| is_failure);
                match status_like.or_else(|| find(&FAILURE_FLAGS, name).filter(|_| raw == "true")) {
                    Some(name) => self.failure_field = Some(name),
                    None => warning::ignored(format_args!("unknown field {}", quoted(name)))
                        .map_err(Error::custom)?,
                }
            }
        }
        Ok(())
    }

    fn set_status(&mut self, word: &str) {
        // Some languages send an empty string for a field that is not set.
        (self.status, self.unknown_word) = (documented(word), None);
        if self.status.is_none() && !word.is_empty() {
            self.status = Some(of_success(is_success(word)));
            self.unknown_word = Some(word.chars().take(WORD_CHARS_MAX).collect::<String>().into());
        }
    }

    /// Takes note of the ack's `error` field.
    pub fn note_error(&mut self, error: Option<Raw<'_>>) {
        if error.is_some_and(|raw| !matches!(raw.0, "null" | "false" | "0" | "\"\"" | "{}" | "[]"))
        {
            self.failure_field = Some("error");
        }
    }

    /// The report of an item in a batch that has its own report.
    pub fn or_batch(self, batch: &Self) -> Self {
        let batch_fails = batch.stated().is_some_and(|status| status != AckStatus::Completed);
        let is_own = self.stated().is_some() || (self.failure_field.is_some() && !batch_fails);
        if is_own { self } else { batch.clone() }
    }

    /// The result by `status` and `success` alone.
    pub fn stated(&self) -> Option<AckStatus> {
        match (self.status, self.success) {
            (Some(AckStatus::Completed), Some(false)) => Some(AckStatus::Failed),
            (status, success) => status.or(success.map(of_success)),
        }
    }

    /// The result, with a warning if fields contradict each other or the status is missing. [`check`] reports an unknown word.
    pub fn status(&self) -> AckStatus {
        let Some(status) = self.stated() else {
            let Some(field) = self.failure_field else { return AckStatus::Completed };
            warn(format!(
                "an ack with {field} but without status is treated as failed: set status"
            ));
            return AckStatus::Failed;
        };
        let stated = self.status.zip(self.success);
        if stated.is_some_and(|(status, success)| success != (status == AckStatus::Completed)) {
            warn(format!("status and success contradict each other: using {}", name(status)));
        }
        status
    }

    /// The start of the status, if it is not a documented word.
    pub fn unknown_word(&self) -> Option<&str> {
        self.unknown_word.as_deref()
    }
}

/// Whether a word reports success.
pub fn is_success(word: &str) -> bool {
    documented(word) == Some(AckStatus::Completed) || find(&SUCCESS_WORDS, word).is_some()
}

fn documented(word: &str) -> Option<AckStatus> {
    DOCUMENTED.iter().find(|(known, _)| known.eq_ignore_ascii_case(word)).map(|(_, status)| *status)
}

fn find(words: &[&'static str], word: &str) -> Option<&'static str> {
    words.iter().copied().find(|known| known.eq_ignore_ascii_case(word))
}

fn of_success(is_success: bool) -> AckStatus {
    if is_success { AckStatus::Completed } else { AckStatus::Failed }
}

fn name(status: AckStatus) -> &'static str {
    match status {
        AckStatus::Completed => "completed",
        AckStatus::Failed => "failed",
        AckStatus::Retry => "retry",
        AckStatus::DeadLetter => "dlq",
    }
}

/// Warns how each unknown status is read, and about failures that are retried without a delay.
///
/// # Errors
/// The text that refuses the whole request, if one of them is for a queue that does not accept it.
pub fn check<'a>(
    api: Scoped<'_>,
    tenant: Tenant,
    acks: impl Iterator<Item = &'a Ack>,
) -> Result<(), String> {
    let (mut words, mut failed) = (Vec::new(), Vec::new());
    for ack in acks {
        let number = ack.partition_id.map(PartitionRef::Number);
        let Some(partition) = number.or(ack.partition_uuid.map(PartitionRef::Uuid)) else {
            continue;
        };
        if let Some(word) = &ack.unknown_status {
            words.push((&**word, ack.status, partition));
        } else if ack.status == AckStatus::Failed && ack.delay_ms.is_none() {
            failed.push(partition);
        }
    }
    check_words(api, tenant, &words)?;
    if !failed.is_empty() {
        warn_without_backoff(api, tenant, failed);
    }
    Ok(())
}

fn warn_without_backoff(api: Scoped<'_>, tenant: Tenant, mut failed: Vec<PartitionRef>) {
    failed.dedup();
    failed.truncate(BACKOFF_CHECKS_MAX);
    let partitions = api.partition_numbers(tenant, &failed).into_iter().flatten();
    for queue in partitions.filter_map(|id| api.queue_without_backoff(tenant, id)) {
        warn(format!(
            "queue {} retries without a delay, so a short outage uses up all retries: set \
             retryDelay, or the preset \"recommended\"",
            quoted(&queue)
        ));
    }
}

/// Like [`check`], for unknown words with their readings and partitions.
pub fn check_words(
    api: Scoped<'_>,
    tenant: Tenant,
    words: &[(&str, AckStatus, PartitionRef)],
) -> Result<(), String> {
    if words.is_empty() {
        return Ok(());
    }
    let partitions: Vec<_> = words.iter().map(|(.., partition)| *partition).collect();
    let mut last = None;
    for ((word, ..), partition) in words.iter().zip(api.partition_numbers(tenant, &partitions)) {
        let unchecked = partition.filter(|id| last.replace(*id) != Some(*id));
        if unchecked.is_some_and(|id| api.refuses_unknown_status(tenant, id)) {
            let word = quoted(word);
            return Err(format!(
                "unknown status {word} is refused in a queue with the recommended preset, and nothing was changed: {ADVICE}"
            ));
        }
    }
    for (word, status, _) in words {
        warn(format!("unknown status {} is treated as {}: {ADVICE}", quoted(word), name(*status)));
    }
    Ok(())
}
