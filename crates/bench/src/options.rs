//! What the caller asked for.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::proxy::Link;
use crate::scenarios::compare::RATES;
use crate::scenarios::network::ROWS;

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
    "memory-limit",
    "autopilot",
    "checkpoint-1m",
    "restart-1m",
    "reads-1m",
    "cold-read",
    "reclaim-load",
    "kv-put",
    "kv-incr-hot",
    "locks",
    "timers-1m",
    "ephemeral",
    "backoff-100k",
    "groups-idle",
    "groups-neighbor",
    "push-p99",
    "ladder",
    "memory",
    "starts",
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
    "network",
];

/// The comparison with other servers. It needs Redis, so it runs only when it is named.
pub(crate) const PEERS: &str = "peers";

const HELP: &str = "\
cargo xtask bench [SCENARIO ...] [OPTION ...]
cargo xtask bench peers             this build against the released one, the floor and Redis, interleaved
cargo xtask bench plots FILE DIR    plots of the curves in FILE, which has the lines of an earlier run
cargo xtask bench table FILE        a table of the lines in FILE: median, least and most, and what was the limit

scenarios: push-1 push-100 push-pop-ack paced lanes lanes-wide queues-100 queues-10k dedup restart
           push-binary pop-framed txn-3q txn-full fanout-5g parked-10k overload autopilot
           checkpoint-1m restart-1m reads-1m cold-read reclaim-load memory-limit
           kv-put kv-incr-hot locks timers-1m ephemeral backoff-100k
           ack-and-pop txn-and-pop: push-pop-ack and txn-3q with requests that also pop the next batch
           push-100-tls: push-100 with TLS and a token against plain HTTP, in alternating pairs
           kafka: Kafka produce and fetch against HTTP push and fetch, and the cost of an idle consumer
           groups-idle groups-neighbor: memory of an idle Raft group; a quiet tenant beside a busy one
           push-p99: p99 latency at 80% of the peak throughput, relative to that at 30%
           ladder memory starts: curves, a line for each point
  --nodes 3       push-1 push-100 push-pop-ack txn-3q kv-put failover: on one node, then through the leader and through a
                  follower of three; and network: slow links, lost leaders and full volumes, each with its requirement
  --rtt-ms MS     round-trip time between the three nodes, added by a proxy in front of each
  --bandwidth-mbit N
                  bandwidth of each node's link in Mbit/s, in each direction (unlimited)
  --connect-ms MS time that a new connection between nodes takes (one round trip)
  --rows A,B      rows of the network scenario (all): latency kill kill-proxied silent rtt-45 rtt-200 connect-120
                  large-push volumes work-2 work-20
  --baseline PATH compare the throughput with that of another broker binary: push-1 push-100 push-pop-ack txn-3q kv-put
                  queues-10k
  --redis PATH    the Redis server for peers (redis-server)
  --pairs N       runs of each side in a comparison (7)
  --full          the large sizes too: lanes at 1,000,000, dedup of 1,000,000, backlogs five times as large,
                  an overload of 60 s in place of 6 s, 1,000,000 keys and timers in place of 100,000
  --partitions N  partitions of checkpoint-1m, restart-1m and reads-1m, in place of 1,000,000
  --runs N        all of it so many times, for a table (1)
  --seconds S     time of one timed load (4)
  --plots DIR     where plots of the curves are written
  --bin PATH      the broker (next to this program)
  --dir DIR       where data directories are made (the system's temporary directory)
  --set NAME=VALUE
                  a setting of the broker, or a variable of its environment
";

/// The options.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) scenarios: Vec<String>,
    pub(crate) is_full: bool,
    /// Whether three nodes are measured beside one.
    pub(crate) has_three: bool,
    /// The link between the three; `None` is plain loopback.
    pub(crate) link: Option<Link>,
    /// The selected rows of the `network` scenario.
    pub(crate) rows: Vec<String>,
    /// The broker binary to compare with.
    pub(crate) baseline: Option<PathBuf>,
    /// The Redis server to compare with.
    pub(crate) redis: PathBuf,
    /// Runs of each binary in a comparison.
    pub(crate) pairs: usize,
    /// How often all of it runs.
    pub(crate) runs: u32,
    pub(crate) time: Duration,
    /// In place of a scenario's own number.
    pub(crate) partitions: Option<u32>,
    pub(crate) binary: PathBuf,
    pub(crate) dir: PathBuf,
    /// Where plots are written.
    pub(crate) plots: Option<PathBuf>,
    pub(crate) settings: Vec<(String, String)>,
}

impl Options {
    /// Reads the arguments; `None` when help was asked for and given.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> anyhow::Result<Option<Self>> {
        let here = std::env::current_exe()?;
        let mut options = Self {
            scenarios: Vec::new(),
            is_full: false,
            has_three: false,
            link: None,
            rows: Vec::new(),
            baseline: None,
            redis: "redis-server".into(),
            pairs: 7,
            runs: 1,
            time: Duration::from_secs(4),
            partitions: None,
            binary: here.with_file_name("queen"),
            dir: std::env::temp_dir(),
            plots: None,
            settings: Vec::new(),
        };
        while let Some(arg) = args.next() {
            let mut value = || args.next().with_context(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--full" => options.is_full = true,
                // The broker's defaults apply without it.
                "--prealloc" => {}
                "--nodes" => match value()?.as_str() {
                    "1" => options.has_three = false,
                    "3" => options.has_three = true,
                    other => bail!("--nodes is 1 or 3, not {other}"),
                },
                "--seconds" => options.time = Duration::from_secs_f64(value()?.parse()?),
                "--rtt-ms" => options.link_mut().round_trip = delay(&arg, &value()?)?,
                "--connect-ms" => options.link_mut().connect = Some(delay(&arg, &value()?)?),
                "--bandwidth-mbit" => {
                    options.link_mut().mbit_s = Some(number(&arg, &value()?, 0.1..=1e6)?);
                }
                "--rows" => options.rows.extend(value()?.split(',').map(str::to_owned)),
                "--baseline" => options.baseline = Some(value()?.into()),
                "--redis" => options.redis = value()?.into(),
                "--pairs" => options.pairs = number(&arg, &value()?, 1.0..=1000.0)? as usize,
                "--runs" => options.runs = value()?.parse()?,
                "--partitions" => options.partitions = Some(value()?.parse()?),
                "--bin" => options.binary = value()?.into(),
                "--dir" => options.dir = value()?.into(),
                "--plots" => options.plots = Some(value()?.into()),
                "--set" => {
                    let text = value()?;
                    let (name, value) = text.split_once('=').context("--set NAME=VALUE")?;
                    options.settings.push((name.to_owned(), value.to_owned()));
                }
                "--help" | "-h" => {
                    print!("{HELP}");
                    return Ok(None);
                }
                name if SCENARIOS.contains(&name) || CLUSTERED.contains(&name) || name == PEERS => {
                    options.scenarios.push(arg);
                }
                other => bail!("no scenario or option {other:?}\n{HELP}"),
            }
        }
        ensure!(
            options.has_three || options.link.is_none(),
            "--rtt-ms, --bandwidth-mbit and --connect-ms need --nodes 3"
        );
        if options.scenarios.iter().any(|name| name == PEERS) {
            ensure!(
                options.scenarios.len() == 1 && !options.has_three,
                "peers runs alone, on one node"
            );
            return Ok(Some(options));
        }
        options.select_rows()?;
        options.select_compared()?;
        if options.scenarios.is_empty() {
            let all = if options.has_three { CLUSTERED } else { SCENARIOS };
            options.scenarios = all.iter().map(ToString::to_string).collect();
        }
        let allowed = if options.has_three { CLUSTERED } else { SCENARIOS };
        if let Some(other) = options.scenarios.iter().find(|name| !allowed.contains(&name.as_str()))
        {
            bail!("{other} does not run with {} nodes", if options.has_three { 3 } else { 1 });
        }
        Ok(Some(options))
    }

    fn link_mut(&mut self) -> &mut Link {
        self.link.get_or_insert_default()
    }

    /// Checks `--rows`, which implies the `network` scenario.
    fn select_rows(&mut self) -> anyhow::Result<()> {
        if let Some(row) = self.rows.iter().find(|row| !ROWS.contains(&row.as_str())) {
            bail!("unknown row {row:?}: use {}", ROWS.join(", "));
        }
        if self.rows.is_empty() {
            self.rows = ROWS.iter().map(ToString::to_string).collect();
        } else if !self.scenarios.iter().any(|name| name == "network") {
            self.scenarios.push("network".to_owned());
        }
        Ok(())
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

fn delay(option: &str, millis: &str) -> anyhow::Result<Duration> {
    Ok(Duration::from_secs_f64(number(option, millis, 0.0..=10_000.0)? / 1e3))
}

fn number(option: &str, text: &str, range: RangeInclusive<f64>) -> anyhow::Result<f64> {
    let (min, max) = (range.start(), range.end());
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.with_context(|| format!("invalid {option} {text:?}: use a number from {min} to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &str) -> anyhow::Result<Options> {
        Options::parse(args.split(' ').map(str::to_owned)).map(Option::unwrap)
    }

    #[test]
    fn link_and_row_options_are_read() {
        let options = parse("--nodes 3 --rtt-ms 20 --bandwidth-mbit 100 --rows kill").unwrap();
        let link = Link { mbit_s: Some(100.0), ..Link::with_round_trip_ms(20) };
        assert_eq!(options.link, Some(link));
        assert_eq!([options.scenarios, options.rows], [["network"], ["kill"]]);
    }

    #[test]
    fn invalid_options_are_named() {
        for (args, expected) in [
            ("--rtt-ms 20", "need --nodes 3"),
            ("--nodes 3 --rtt-ms NaN", "invalid --rtt-ms"),
            ("--nodes 3 --bandwidth-mbit 0", "invalid --bandwidth-mbit"),
            ("--nodes 3 --rows kil", "unknown row"),
            ("--baseline old restart", "cannot compare restart"),
        ] {
            let error = parse(args).err().unwrap().to_string();
            assert!(error.contains(expected), "{args}: {error}");
        }
    }
}
