//! The names of the partitions over which the client libraries spread jobs.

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
