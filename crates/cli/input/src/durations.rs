//! Parses the durations in arguments. An error says what is accepted.

use std::time::Duration;

/// The API stores durations in seconds as 32-bit integers.
const DURATION_MAX: Duration = Duration::from_secs((1 << 31) - 1);

/// Parses a duration with a unit, such as `90s` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text.trim()) {
        // The library reads `5M` as months.
        Ok(_) if text.contains('M') => {
            Err("M is ambiguous: use m for minutes, or d for days".to_owned())
        }
        Ok(duration) if duration <= DURATION_MAX => Ok(duration),
        Ok(_) => Err("the longest duration is 68 years".to_owned()),
        Err(_) => Err("use a number with a unit, such as 500ms, 30s, 10m, 2h or 7d".to_owned()),
    }
}

/// Parses a duration of whole seconds.
pub fn seconds(text: &str) -> Result<u64, String> {
    match duration(text)? {
        duration if duration.subsec_nanos() == 0 => Ok(duration.as_secs()),
        _ => Err("use a whole number of seconds".to_owned()),
    }
}

/// Parses a duration of at least one whole second.
pub fn positive_seconds(text: &str) -> Result<u64, String> {
    Some(seconds(text)?).filter(|seconds| *seconds > 0).ok_or_else(|| "use at least 1s".to_owned())
}

/// Parses a duration of whole milliseconds.
pub fn millis(text: &str) -> Result<u64, String> {
    match duration(text)? {
        duration if duration.subsec_nanos() % 1_000_000 == 0 => Ok(as_millis(duration)),
        _ => Err("use a whole number of milliseconds".to_owned()),
    }
}

pub fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_never_rounded() {
        assert_eq!(seconds("1h30m"), Ok(5400));
        assert_eq!(millis("2s"), Ok(2000));
        assert!(seconds("1500ms").is_err() && millis("1500us").is_err());
        assert!(seconds("30").is_err() && positive_seconds("0s").is_err());
    }
}
