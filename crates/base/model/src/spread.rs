//! The names of the partitions over which the client libraries spread jobs.

use crate::Priority;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_last_segment_counts() {
        assert_eq!(["spread-0", "a/b/spread-63"].map(spread_prefix), [Some(""), Some("a/b/")]);
        for name in ["spread-", "widespread-1", "spread-1/a", "a/spread-x", "spread--1", "7"] {
            assert_eq!(spread_prefix(name), None, "{name}");
        }
    }
}
