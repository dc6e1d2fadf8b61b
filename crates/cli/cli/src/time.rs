//! Times and queue positions as command-line arguments.
//!
//! A relative time is resolved once, with this machine's clock, so that every request of a command uses the same instant.

use std::fmt::{self, Display};
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use queen_input::durations::{as_millis, duration, millis};

use crate::failure::Failure;

/// A time of a response, without its fraction.
pub(crate) fn whole_seconds(time: &str) -> String {
    time.split_once('.').map_or_else(|| time.to_owned(), |(seconds, _)| format!("{seconds}Z"))
}

/// Parses a future time, absolute or relative, into the milliseconds from now until then.
pub(crate) fn millis_until(text: &str) -> Result<u64, String> {
    let Some(time) = queen_time::parse(text) else {
        return millis(text).map_err(|_| {
            "use a time such as 2026-10-02T09:14:00Z, or a delay such as 10m".to_owned()
        });
    };
    let time = UNIX_EPOCH + Duration::from_micros(u64::try_from(time.0).unwrap_or(0));
    let delay = time.duration_since(SystemTime::now());
    delay
        .map(as_millis)
        .map_err(|_| "this time is in the past (UTC unless it has an offset)".into())
}

/// A point in time, given as an absolute time or as a duration before now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Time {
    /// A form that the node accepts.
    text: String,
    micros: i64,
}

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let absolute = |text: String| Some(Self { micros: queen_time::parse(&text)?.0, text });
        let relative = || {
            let age = duration(text.strip_suffix("ago").unwrap_or(text)).ok()?;
            let time = SystemTime::now().checked_sub(age)?.max(UNIX_EPOCH);
            absolute(humantime::format_rfc3339_micros(time).to_string())
        };
        absolute(text.to_owned())
            .or_else(relative)
            .ok_or("use a time such as 2026-10-02T09:14:00Z, or an age such as 10m, 2h or 7d")
    }
}

impl Time {
    pub(crate) fn is_future(&self) -> bool {
        UNIX_EPOCH + Duration::from_micros(u64::try_from(self.micros).unwrap_or(0))
            > SystemTime::now()
    }

    pub(crate) fn of_response(text: &str) -> Result<Self, Failure> {
        text.parse()
            .map_err(|_| Failure::said(format!("the node returned an invalid time {text:?}")))
    }
}

impl Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The `--since` and `--until` filters.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct RangeArgs {
    /// Only at or after this time: 2026-10-02T09:14:00Z, or an age such as 10m.
    #[arg(long, visible_alias = "from", value_name = "TIME")]
    since: Option<String>,
    /// Only before this time.
    #[arg(long, visible_alias = "to", value_name = "TIME")]
    until: Option<String>,
}

/// A time filter. Displays as a phrase with a leading space, or as nothing.
#[derive(Debug)]
pub(crate) struct Range {
    pub(crate) since: Option<Time>,
    pub(crate) until: Option<Time>,
}

impl RangeArgs {
    pub(crate) fn is_set(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    /// Parses both times. Not left to clap, because `dlq redrive` exits with 1 for an invalid time.
    pub(crate) fn resolve(&self) -> Result<Range, Failure> {
        let parse = |text: &str| {
            text.parse::<Time>()
                .map_err(|advice| Failure::said(format!("invalid time {text:?}: {advice}")))
        };
        let since = self.since.as_deref().map(parse).transpose()?;
        let until = self.until.as_deref().map(parse).transpose()?;
        if let (Some(since), Some(until)) = (&since, &until)
            && since.micros >= until.micros
        {
            crate::note(&format!(
                "warning: nothing can match, because --since ({since}) is not before --until ({until})"
            ));
        }
        Ok(Range { since, until })
    }
}

impl Range {
    /// Narrows the range so that it ends with the millisecond of a time in a response.
    pub(crate) fn end_after(&mut self, time: &str) -> Result<(), Failure> {
        let micros = Time::of_response(time)?.micros.saturating_add(1000);
        if self.until.as_ref().is_none_or(|until| micros < until.micros) {
            // The node reads 16 digits as microseconds of Unix time.
            self.until = Some(Time { text: micros.to_string(), micros });
        }
        Ok(())
    }
}

impl Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.since, &self.until) {
            (Some(since), Some(until)) => write!(f, " from {since} to {until}"),
            (Some(since), None) => write!(f, " since {since}"),
            (None, Some(until)) => write!(f, " before {until}"),
            (None, None) => Ok(()),
        }
    }
}

/// A position in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Start,
    End,
    Time(Time),
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "start" | "earliest" => Ok(Self::Start),
            "end" | "latest" => Ok(Self::End),
            _ => text.parse().map(Self::Time).map_err(
                |_| "use start, end, a time such as 2026-10-02T09:14:00Z, or an age such as 10m",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_or_an_age() {
        let micros = |text: &str| text.parse::<Time>().unwrap().micros;
        assert_eq!(micros("1970-01-02"), 86_400_000_000);
        let difference = micros("10m") - micros("1h 10m ago");
        assert!((3_590_000_000..=3_600_000_000).contains(&difference), "{difference}");
        for text in ["", "10", "-5m", "5M", "tomorow", "01/02/2026", "9999years"] {
            assert!(text.parse::<Time>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_due_time_must_be_in_the_future() {
        assert!(millis_until("2001-01-01").unwrap_err().contains("in the past"));
    }
}
