//! The names of the partitions over which jobs are spread.

use std::fmt::Display;

use crate::{Priority, Refusal};

/// What the number of each level adds to the number of a spread partition.
const LEVEL_STEP: u32 = 1_000_000;

/// The spread partition that has the same jobs at another level. `None` for any other partition.
pub fn spread_at(partition: &str, level: Priority) -> Option<String> {
    let stem = partition.trim_end_matches(|it: char| it.is_ascii_digit());
    let number: u32 =
        partition.get(stem.len()..).filter(|_| stem.ends_with("spread-"))?.parse().ok()?;
    Some(format!("{stem}{}", number % LEVEL_STEP + level as u32 * LEVEL_STEP))
}

/// For the name `spread-N`, an empty text. For `KEY/spread-N`, the key and its slash.
pub fn spread_prefix(partition: &str) -> Option<&str> {
    let stem = partition.trim_end_matches(|it: char| it.is_ascii_digit());
    let prefix = stem.strip_suffix("spread-").filter(|_| stem.len() < partition.len())?;
    (prefix.is_empty() || prefix.ends_with('/')).then_some(prefix)
}

/// For a partition that the broker keeps for a unique name, a debounce name or a schedule, the text
/// before the name that the broker has chosen. That is the customer key with its separator.
fn prefix_of_kept(partition: &str) -> Option<&str> {
    const STEMS: [&str; 4] =
        ["spread-one-", "spread-schedule-", "spread-schedule-high-", "spread-schedule-low-"];
    let (stem, hash) = partition.split_at_checked(partition.len().checked_sub(32)?)?;
    let prefix = STEMS.iter().find_map(|it| stem.strip_suffix(it))?;
    hash.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')).then_some(prefix)
}

/// Whether the broker keeps this partition for the jobs of one unique name, debounce name or
/// schedule. Any other message there would replace those jobs, or hold them up.
pub fn is_kept_for_name(partition: &str) -> bool {
    prefix_of_kept(partition).is_some()
}

impl Refusal {
    /// A push or an enqueue has named a partition for which [`is_kept_for_name`] holds.
    pub fn partition_kept_for_name(partition: &str) -> Self {
        Self::BadRequest(format!(
            "invalid partition {partition:?}: the broker keeps this name for a unique, debounced \
             or scheduled job, so choose another"
        ))
    }
}

/// What a person calls the place of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts<'a> {
    /// The application has chosen this partition.
    Partition(&'a str),
    /// The broker has chosen one of this customer's partitions.
    Customer(&'a str),
    /// The broker has chosen the partition, and the job has no customer.
    Anywhere,
}

impl<'a> Whereabouts<'a> {
    /// Reads the name of a partition.
    pub fn of(partition: &'a str) -> Self {
        let (key, last) = partition.rsplit_once('/').unwrap_or(("", partition));
        if spread_prefix(last).is_none() && prefix_of_kept(last) != Some("") {
            Self::Partition(partition)
        } else if key.is_empty() {
            Self::Anywhere
        } else {
            Self::Customer(key)
        }
    }

    /// Such as `customer acme` or `partition orders`, with the name in the form that `show` gives it.
    pub fn phrase<T: Display>(self, show: impl FnOnce(&'a str) -> T) -> Option<String> {
        match self {
            Self::Partition(name) => Some(format!("partition {}", show(name))),
            Self::Customer(key) => Some(format!("customer {}", show(key))),
            Self::Anywhere => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_the_broker_has_chosen_is_called_by_its_customer() {
        let phrase = |name: &str| Whereabouts::of(name).phrase(|it| it);
        let unique = format!("a/b/spread-one-{:032x}", 7);
        assert_eq!(phrase("acme/spread-62").as_deref(), Some("customer acme"));
        assert_eq!(phrase(&unique).as_deref(), Some("customer a/b"));
        assert_eq!(phrase("spread-62"), None);
        assert_eq!(phrase(&format!("spread-schedule-high-{:032x}", 7)), None);
        assert_eq!(phrase("acme/spread-one-x").as_deref(), Some("partition acme/spread-one-x"));
    }

    #[test]
    fn only_a_whole_last_segment_counts() {
        assert_eq!(["spread-0", "a/b/spread-63"].map(spread_prefix), [Some(""), Some("a/b/")]);
        for name in ["spread-", "widespread-1", "spread-1/a", "a/spread-x", "spread--1", "7"] {
            assert_eq!(spread_prefix(name), None, "{name}");
        }
    }
}
