//! The names that this library shares with the broker: the header of a job's kind, and the
//! partitions that the broker chooses. No other file of this crate spells them.

use std::num::NonZeroU32;

use crate::error::Error;

pub(crate) const KIND_HEADER: &str = "kind";

const SPREAD_PARTITIONS: u32 = 1024;
const KEY_PARTITIONS: u32 = 64;

/// FNV-1a, as in the other libraries, so that every push of an ID reaches the partition that deduplicates it.
/// It is public only for `queen push`.
#[doc(hidden)]
pub fn spread_partition(id: &str, key: Option<&str>, partitions: Option<NonZeroU32>) -> String {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = id.bytes().fold(0x811C_9DC5, step);
    let among = |default| (hash ^ (hash >> 16)) % partitions.map_or(default, NonZeroU32::get);
    match key {
        Some(key) => format!("{key}/spread-{}", among(KEY_PARTITIONS)),
        None => format!("spread-{}", among(SPREAD_PARTITIONS)),
    }
}

/// Refuses the partition that a kind gives to a job, if the broker keeps that name for itself.
pub(crate) fn check_partition(partition: &str, kind: &str, has_key: bool) -> Result<(), Error> {
    if is_named_by_broker(partition, has_key) {
        return Err(Error::invalid(format!(
            "the kind {kind:?} gives a partition whose name the broker keeps for itself, such as \
             spread-1: add text to the end of the name, or remove the kind's partition if its \
             jobs need no order"
        )));
    }
    Ok(())
}

/// Whether the broker gives this name to partitions of its own. From a kind without a key,
/// `KEY/spread-N` is not such a name, but asks for no order.
fn is_named_by_broker(partition: &str, has_key: bool) -> bool {
    let Some((before, name)) = partition.rsplit_once("spread-") else { return false };
    let Some((purpose, hash)) = name.rsplit_once('-') else {
        let is_number = !name.is_empty() && name.bytes().all(|it| it.is_ascii_digit());
        return is_number && (before.is_empty() || has_key && before.ends_with('/'));
    };
    matches!(purpose, "one" | "schedule" | "schedule-high" | "schedule-low")
        && hash.len() == 32
        && hash.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

/// The customer key of a job whose partition the broker has chosen. It is empty if the job has no
/// key, and `None` if the application has chosen the partition.
pub(crate) fn customer_of(partition: &str) -> Option<&str> {
    let (key, last) = partition.rsplit_once('/').unwrap_or(("", partition));
    last.starts_with("spread-").then_some(key)
}
