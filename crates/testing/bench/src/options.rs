//! What the caller asked for.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};

use crate::link::Link;
use crate::scenarios::compare::RATES;
use crate::scenarios::peers::works::WORKS;

/// All scenarios, in the order in which they run.
pub(crate) const SCENARIOS: &[&str] = &[
    "push-1",
    "push-100",
    "push-100-tls",
    "kafka",
    "push-pop-ack",
    "ack-and-pop",
    "paced",
    "lanes",
    "lanes-wide",
    "queues-100",
    "queues-10k",
    "dedup",
    "restart",
    "push-binary",
    "pop-framed",
    "txn-3q",
    "txn-and-pop",
    "txn-full",
    "fanout-5g",
    "parked-10k",
    "overload",
    "restart-1m",
    "reads-1m",
    "cold-read",
    "deep-backlog",
    "kv-put",
    "locks",
    "timers-1m",
    "ephemeral",
    "backoff-100k",
    "limits",
    "limits-1m",
    "filters",
    "groups-neighbor",
];

/// Scenarios that run with three nodes too, and those that need them.
const CLUSTERED: &[&str] = &[
    "push-1",
    "push-100",
    "push-pop-ack",
    "ack-and-pop",
    "txn-3q",
    "txn-and-pop",
    "kv-put",
    "failover",
];

/// The comparison with other servers. It needs Redis, so it runs only when it is named.
pub(crate) const PEERS: &str = "peers";

const SCENARIO_NOTES: &str = "\
Scenarios:
  ack-and-pop, txn-and-pop  push-pop-ack and txn-3q with requests that also pop the next batch
  push-100-tls              push-100 with TLS and a token against plain HTTP, in alternating pairs
  kafka                     Kafka produce and fetch against HTTP push and fetch, and the cost of an idle consumer
  groups-neighbor           a quiet tenant beside a busy one
  failover                  with --nodes 3: the time without writes after the leader is lost
  peers                     this build against the released one, the floor and Redis, interleaved

`cargo xtask bench java` compares the Kafka listener with Apache Kafka, and takes only --bin.";

/// Benchmark a broker over HTTP; prints one JSON line for each scenario
#[derive(Clone, clap::Parser)]
#[command(after_help = SCENARIO_NOTES)]
pub(crate) struct Options {
    /// Scenarios to run [default: all but peers]
    #[arg(value_name = "SCENARIO", value_parser = scenario_names())]
    pub(crate) scenarios: Vec<String>,
    /// Add the large sizes: 1,000,000 lanes, IDs, keys and timers, five times the backlogs, and an overload of 60 s
    #[arg(long = "full")]
    pub(crate) is_full: bool,
    /// With 3, also measure through the leader and a follower of three nodes
    #[arg(long = "nodes", value_name = "N", default_value = "1", action = clap::ArgAction::Set)]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3"]).map(|nodes| nodes == "3"))]
    pub(crate) has_three: bool,
    /// Round-trip time between the three nodes, added by a proxy in front of each
    #[arg(long, value_name = "MS", value_parser = number(0.0..=10_000.0))]
    pub(crate) rtt_ms: Option<f64>,
    /// Bandwidth of each node's link in Mbit/s, in each direction [default: unlimited]
    #[arg(long, value_name = "N", value_parser = number(0.1..=1e6))]
    pub(crate) bandwidth_mbit: Option<f64>,
    /// Time that a new connection between nodes takes [default: one round trip]
    #[arg(long, value_name = "MS", value_parser = number(0.0..=10_000.0))]
    pub(crate) connect_ms: Option<f64>,
    /// Compare the throughput with that of this broker binary
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// The Redis server for peers
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    pub(crate) redis: PathBuf,
    /// Loads of peers [default: all]
    #[arg(long, value_name = "LOAD", value_delimiter = ',', value_parser = PossibleValuesParser::new(WORKS.iter().map(|work| work.name)))]
    pub(crate) works: Vec<String>,
    /// Delay every fsync and fdatasync of the servers, as a cloud disk does; needs a C compiler
    #[arg(long, value_name = "MS", value_parser = number(0.0..=999.0))]
    pub(crate) sync_delay_ms: Option<f64>,
    /// Runs of each side in a comparison
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = RangedU64ValueParser::<usize>::from(1..=1000))]
    pub(crate) pairs: usize,
    /// Repeat everything this often, for a table
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) runs: u32,
    /// Duration of one timed load
    #[arg(long = "seconds", value_name = "S", default_value = "4", value_parser = seconds(0.0))]
    pub(crate) time: Duration,
    /// Partitions of restart-1m and reads-1m [default: 1000000]
    #[arg(long, value_name = "N")]
    pub(crate) partitions: Option<u32>,
    /// The broker [default: next to this program]
    #[arg(long = "bin", value_name = "PATH", default_value_os_t = beside("queen"), hide_default_value = true)]
    pub(crate) binary: PathBuf,
    /// Where data directories are created
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(crate) dir: PathBuf,
    /// A setting or environment variable of the broker; it overrides the workload's own
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    pub(crate) settings: Vec<(String, String)>,
    /// Has no effect: the broker preallocates by default
    #[arg(long = "prealloc", hide = true)]
    pub(crate) _prealloc: bool,
}

impl Options {
    /// The link between the three nodes; `None` is plain loopback.
    pub(crate) fn link(&self) -> Option<Link> {
        let time = |millis: f64| Duration::from_secs_f64(millis / 1e3);
        let round_trip = self.rtt_ms.map(time).unwrap_or_default();
        let link =
            Link { round_trip, mbit_s: self.bandwidth_mbit, connect: self.connect_ms.map(time) };
        self.rtt_ms.or(self.bandwidth_mbit).or(self.connect_ms).map(|_| link)
    }

    /// Checks the options against each other, and fills in the scenarios.
    pub(crate) fn resolve(mut self) -> anyhow::Result<Self> {
        ensure!(
            self.has_three || self.link().is_none(),
            "--rtt-ms, --bandwidth-mbit and --connect-ms need --nodes 3"
        );
        if self.scenarios.iter().any(|name| name == PEERS) {
            ensure!(self.scenarios.len() == 1 && !self.has_three, "peers runs alone, on one node");
            return Ok(self);
        }
        ensure!(self.works.is_empty(), "--works needs the scenario peers");
        self.select_compared()?;
        let allowed = if self.has_three { CLUSTERED } else { SCENARIOS };
        if self.scenarios.is_empty() {
            self.scenarios = allowed.iter().map(ToString::to_string).collect();
        }
        if let Some(other) = self.scenarios.iter().find(|name| !allowed.contains(&name.as_str())) {
            bail!("{other} does not run with {} nodes", if self.has_three { 3 } else { 1 });
        }
        Ok(self)
    }

    /// Restricts a run with `--baseline` to the scenarios that measure a throughput.
    fn select_compared(&mut self) -> anyhow::Result<()> {
        if self.baseline.is_none() {
            return Ok(());
        }
        let compared = RATES.map(|(name, _)| name.to_owned());
        if let Some(other) = self.scenarios.iter().find(|name| !compared.contains(name)) {
            bail!("--baseline cannot compare {other}: use {}", compared.join(", "));
        }
        if self.scenarios.is_empty() {
            self.scenarios = compared.into();
        }
        Ok(())
    }
}

fn scenario_names() -> PossibleValuesParser {
    let only_clustered = CLUSTERED.iter().filter(|name| !SCENARIOS.contains(name));
    PossibleValuesParser::new(SCENARIOS.iter().chain(only_clustered).chain(&[PEERS]).copied())
}

/// The path of a program in this program's directory.
pub(crate) fn beside(name: &str) -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name(name)
}

pub(crate) fn setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("use NAME=VALUE")
}

pub(crate) fn number(range: RangeInclusive<f64>) -> impl TypedValueParser<Value = f64> {
    move |text: &str| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("use a number from {} to {}", range.start(), range.end()))
    }
}

pub(crate) fn seconds(least: f64) -> impl TypedValueParser<Value = Duration> {
    number(least..=1e8).map(Duration::from_secs_f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &str) -> anyhow::Result<Options> {
        <Options as clap::Parser>::try_parse_from(format!("bench {args}").split(' '))?.resolve()
    }

    #[test]
    fn link_options_are_read() {
        let options = parse("--nodes 3 --rtt-ms 20 --bandwidth-mbit 100").unwrap();
        let link =
            Link { mbit_s: Some(100.0), round_trip: Duration::from_millis(20), connect: None };
        assert_eq!(options.link(), Some(link));
    }

    #[test]
    fn invalid_options_are_named() {
        for (args, expected) in [
            ("--rtt-ms 20", "need --nodes 3"),
            ("--nodes 3 --rtt-ms NaN", "'NaN' for '--rtt-ms"),
            ("--nodes 3 --bandwidth-mbit 0", "'0' for '--bandwidth-mbit"),
            ("--baseline old restart", "cannot compare restart"),
        ] {
            let error = parse(args).err().unwrap().to_string();
            assert!(error.contains(expected), "{args}: {error}");
        }
    }
}
