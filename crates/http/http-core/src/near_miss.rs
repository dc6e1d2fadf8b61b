//! Refuses an unknown name that is another spelling of one whose loss would change the result.
//! Other unknown names are [warnings](crate::warning).

use crate::warning::quoted;

/// The fields and parameters that decide where a write goes, whether it happens, or what is read.
const DECISIVE: [&str; 22] = [
    "autoAck",
    "consumerGroup",
    "cron",
    "delayKey",
    "delayMs",
    "deliverAt",
    "expect",
    "headers",
    "idempotencyKey",
    "leaseId",
    "max",
    "min",
    "owner",
    "partition",
    "required",
    "requiredLeases",
    "subscriptionFrom",
    "subscriptionMode",
    "timers",
    "transactionId",
    "ttlSeconds",
    "where",
];
/// Other words for some of them, in lower case and without separators.
const SYNONYMS: [(&str, &str); 9] = [
    ("delay", "delayMs"),
    ("expected", "expect"),
    ("expectedversion", "expect"),
    ("filter", "where"),
    ("group", "consumerGroup"),
    ("groupid", "consumerGroup"),
    ("lease", "leaseId"),
    ("partitionkey", "partition"),
    ("ttl", "ttlSeconds"),
];
/// No known name is longer.
const NAME_BYTES_MAX: usize = 64;
/// In a shorter name, one letter can make another word.
const TYPO_LETTERS_MIN: usize = 6;

/// Checks an unknown name against the decisive ones among `known`.
///
/// # Errors
/// The text of the refusal.
pub fn check<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Result<(), String> {
    check_all(name, known.filter(|known| DECISIVE.contains(known)))
}

/// The same where every known name is decisive.
///
/// # Errors
/// The text of the refusal.
pub fn check_all<'k>(name: &str, mut known: impl Iterator<Item = &'k str>) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX {
        return Ok(());
    }
    let given = letters(name);
    let is_meant = |known: &&str| {
        let spelt = letters(known);
        let typos_max = usize::from(spelt.len() >= TYPO_LETTERS_MIN);
        SYNONYMS.contains(&(&given, known))
            || given.len().abs_diff(spelt.len()) <= typos_max
                && strsim::osa_distance(&given, &spelt) <= typos_max
    };
    known.find(is_meant).map_or(Ok(()), |meant| {
        Err(format!("{} is unknown: use {meant}. Nothing was changed", quoted(name)))
    })
}

/// A name without its case and separators.
pub(crate) fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect()
}
