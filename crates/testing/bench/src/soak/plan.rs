//! What a soak was asked to do, and the periods and settings that follow from its length.

use std::path::PathBuf;
use std::time::Duration;

use queen_testkit::rng::Rng;

use crate::options::{beside, number, seconds, setting};

const MIB: u64 = 1 << 20;

/// Run one node under a steady mixed load, and check that it stays as it was
///
/// The load has pushes at a fixed rate, consumers, retention and a queue that is deleted and created again. Checkpoints,
/// rewrites and both scrubs run repeatedly. The run fails if resource usage grew, pushes waited for background work, a message
/// was lost, or the doctor finds a problem. docs/internals/system-tests.md gives the rules.
#[derive(clap::Parser)]
pub(crate) struct Plan {
    /// Duration, at least 20; a run below 300 only shows that the soak itself works
    #[arg(long = "seconds", value_name = "N", default_value = "1800", value_parser = seconds(20.0))]
    pub(super) time: Duration,
    /// Seed of the load [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    pub(super) seed: u64,
    /// Pushes per second, of four messages on average
    #[arg(long, default_value_t = 200.0, value_parser = number(1.0..=10_000.0))]
    pub(super) rate: f64,
    /// Write each second's figures to this file as JSON lines
    #[arg(long, value_name = "FILE")]
    pub(super) series: Option<PathBuf>,
    /// The broker [default: next to this program]
    #[arg(long = "bin", value_name = "PATH", default_value_os_t = beside("queen"), hide_default_value = true)]
    pub(super) binary: PathBuf,
    /// Where data directories are created
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(super) dir: PathBuf,
    /// A setting or environment variable of the broker; it overrides the workload's own
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
}

impl Plan {
    /// The beat of everything: a checkpoint in each, a message's life. Twelve are in a fifth of the time; from ten minutes
    /// on it is 10 s. Whole seconds, as a queue's retention has.
    pub(super) fn period(&self) -> Duration {
        Duration::from_secs((self.time / 60).as_secs().clamp(1, 10))
    }

    /// What the broker is started with.
    pub(super) fn settings(&self) -> Vec<(String, String)> {
        let period = self.period();
        let often_s = (period.as_secs() * 3 / 2).max(5);
        let segment = 4 * MIB * period.as_secs() / 10;
        let own = [
            // Each file of a shared log has messages that go beside some that stay.
            ("QUEEN_QLOG_SHARDS", "2".to_owned()),
            ("QUEEN_RAFT_SEGMENT_BYTES", segment.to_string()),
            ("QUEEN_QLOG_COMPACT_MIN_DEAD_PCT", "50".to_owned()),
            ("QUEEN_QLOG_SEAL_AGE_S", period.as_secs().to_string()),
            // Full soon, so that what it holds does not count as growth.
            ("QUEEN_RAFT_QLOG_FD_CACHE", "16".to_owned()),
            ("QUEEN_RAFT_DURABLE_EVERY_MS", period.as_millis().to_string()),
            // A round takes a part of the time from one to the next: there must be seconds without.
            ("QUEEN_QLOG_SCRUB_KB_PER_S", "65536".to_owned()),
            ("QUEEN_QLOG_SCRUB_EVERY_S", often_s.to_string()),
            ("QUEEN_STORE_SCRUB_ROWS_PER_S", "100000".to_owned()),
            ("QUEEN_STORE_SCRUB_EVERY_S", often_s.to_string()),
            ("QUEEN_RAFT_TXN_WINDOW_MIN_S", "1".to_owned()),
            ("RETENTION_INTERVAL", "500".to_owned()),
        ];
        let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
        // A later one of the same name wins.
        own.chain(self.settings.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Plan, clap::Error> {
        clap::Parser::try_parse_from(format!("soak {text}").split(' '))
    }

    #[test]
    fn the_period_follows_the_length() {
        for (seconds, period) in [(20, 1), (60, 1), (300, 5), (330, 5), (600, 10), (100_000, 10)] {
            let plan = parse(&format!("--seconds {seconds}")).unwrap();
            assert_eq!(plan.period(), Duration::from_secs(period), "{seconds}");
            let settings = plan.settings();
            let segment = settings.iter().find(|(name, _)| name == "QUEEN_RAFT_SEGMENT_BYTES");
            assert!(segment.unwrap().1.parse::<u64>().unwrap() >= 65_536);
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for text in ["--seconds 3", "--rate 0", "--rate NaN", "--set x", "--seed", "words"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
