//! `cargo xtask bench isolation`: how long healthy jobs wait beside failing, long or other
//! customers' jobs, and through a failover. The loads are in `tests/apps`.

mod failover;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use queen_testkit::ports::Ports;
use serde_json::{Map, Value, json};

use super::apps::{install_node_programs, start_redis};
use crate::node::{self, Node, NodeOptions};
use crate::shell::{self, Scratch};
use failover::Fault;

/// For the start of a program and its backlog, beside its run.
const SLACK: Duration = Duration::from_mins(2);

/// Measure the waits of healthy jobs beside other jobs' trouble, and fail if a goal is missed
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench isolation")]
struct Args {
    /// Measure this broker instead of a release build
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    bin: Option<PathBuf>,
    /// Use this Redis server instead of conda-forge's
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    redis: Option<PathBuf>,
    /// Leave out the job queues on Redis
    #[arg(long, conflicts_with = "redis")]
    no_peers: bool,
    /// Run only these cases
    #[arg(long, value_delimiter = ',', value_parser = CASES.map(|case| case.name))]
    cases: Vec<String>,
    /// The time during which jobs arrive, in the cases that have no fixed number of them
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// Also set the separator `/` and what the keys share, except in the failover cases
    #[arg(long, value_parser = ["time", "messages"])]
    share: Option<String>,
    /// The options of our queue
    #[arg(long, value_name = "JSON", default_value = r#"{"preset":"jobs"}"#, value_parser = object)]
    options: Map<String, Value>,
}

fn object(text: &str) -> serde_json::Result<Map<String, Value>> {
    serde_json::from_str(text)
}

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    trouble: Trouble,
    goal: Goal,
}

#[derive(Clone, Copy)]
enum Trouble {
    /// Other jobs, on one node and on this peer.
    Jobs(&'static str),
    /// So many faults of a cluster.
    Faults(Fault, u32),
}

/// The longest wait, in milliseconds.
#[derive(Clone, Copy)]
enum Goal {
    Median(f64),
    P99(f64),
    Longest(f64),
    /// No job may lose an attempt either.
    All(f64),
    /// The time during which calls fail, instead of a wait.
    Outage(f64),
}

const CASES: [Case; 13] = [
    Case { name: "failing", trouble: Trouble::Jobs("bullmq"), goal: Goal::P99(250.0) },
    Case { name: "poisoned", trouble: Trouble::Jobs("bullmq"), goal: Goal::Longest(3000.0) },
    Case { name: "buried", trouble: Trouble::Jobs("bullmq"), goal: Goal::Longest(15_000.0) },
    Case { name: "kinds", trouble: Trouble::Jobs("bullmq"), goal: Goal::Longest(4000.0) },
    Case { name: "expired", trouble: Trouble::Jobs("bullmq"), goal: Goal::Longest(5000.0) },
    Case { name: "long", trouble: Trouble::Jobs("bullmq"), goal: Goal::P99(250.0) },
    Case { name: "flood", trouble: Trouble::Jobs("bullmq"), goal: Goal::P99(250.0) },
    Case { name: "slow", trouble: Trouble::Jobs("bullmq"), goal: Goal::Median(500.0) },
    Case { name: "dead", trouble: Trouble::Jobs("groupmq"), goal: Goal::Median(1500.0) },
    Case {
        name: "killed",
        trouble: Trouble::Faults(Fault::KillLeader, 20),
        goal: Goal::All(2000.0),
    },
    Case {
        name: "dropped",
        trouble: Trouble::Faults(Fault::DropConnections, 20),
        goal: Goal::All(2000.0),
    },
    Case {
        name: "frozen",
        trouble: Trouble::Faults(Fault::FreezeLeader, 5),
        goal: Goal::All(5000.0),
    },
    Case {
        name: "unreachable",
        trouble: Trouble::Faults(Fault::CutOffLeader, 1),
        goal: Goal::Outage(7000.0),
    },
];

/// The waits of a run's healthy jobs.
struct Waits {
    median_ms: f64,
    p99_ms: f64,
    longest_ms: f64,
    /// Jobs that started twice, or with a later attempt. Only the failover cases count them.
    lost_attempts: Option<u64>,
    /// From the start of the first failed call to the end of the last, if calls may fail.
    outage_ms: Option<f64>,
    late_percent: f64,
    unstarted_percent: f64,
}

impl Waits {
    fn parse(line: &str) -> Option<Self> {
        let result = object(line).ok()?;
        let number = |name: &str| result.get(name)?.as_f64();
        Some(Self {
            median_ms: number("median")?,
            p99_ms: number("p99")?,
            longest_ms: number("longest")?,
            lost_attempts: result.get("lostAttempts").and_then(Value::as_u64),
            outage_ms: number("outage"),
            late_percent: number("late")? * 100.0,
            unstarted_percent: number("unstarted")? * 100.0,
        })
    }

    fn meet(&self, goal: Goal) -> bool {
        match goal {
            Goal::Median(most) => self.median_ms <= most,
            Goal::P99(most) => self.p99_ms <= most,
            Goal::Longest(most) => self.longest_ms <= most,
            Goal::All(most) => self.longest_ms <= most && self.lost_attempts == Some(0),
            Goal::Outage(most) => self.outage_ms.is_some_and(|outage| outage <= most),
        }
    }

    fn print(&self, case: Case, system: &str) {
        println!(
            "| {} | {system} | {:.0} ms | {:.0} ms | {:.0} ms | {:.1}% | {:.1}% | {} | {} |",
            case.name,
            self.median_ms,
            self.p99_ms,
            self.longest_ms,
            self.late_percent,
            self.unstarted_percent,
            self.lost_attempts.map(|count| count.to_string()).unwrap_or_default(),
            self.outage_ms.map(|outage| format!("{outage:.0} ms")).unwrap_or_default()
        );
    }
}

/// `words` begins with the name of the command.
pub(super) fn run(words: &[String]) -> Result<()> {
    let args = Args::parse_from(words);
    let broker = args.bin.clone().map_or_else(node::build, Ok)?;
    let redis = (!args.no_peers).then(|| args.redis.clone().map_or_else(super::redis, Ok));
    let redis = redis.transpose()?;
    let bench = Bench { args: &args, home: install_node_programs()? };
    let is_wanted =
        |case: &Case| args.cases.is_empty() || args.cases.iter().any(|name| name == case.name);
    let mut missed = Vec::new();
    println!(
        "| case | system | median | p99 | longest | over 1 s | not started | lost attempts | calls fail for |"
    );
    for case in CASES.into_iter().filter(is_wanted) {
        let waits = match case.trouble {
            Trouble::Jobs(_) => bench.on_queen(case, &broker)?,
            Trouble::Faults(fault, times) => bench.through(fault, times, &broker)?,
        };
        waits.print(case, "queen");
        if !waits.meet(case.goal) {
            missed.push(case.name);
        }
        if let (Some(redis), Trouble::Jobs(peer)) = (&redis, case.trouble) {
            bench.on_redis(case, peer, redis)?.print(case, peer);
        }
    }
    ensure!(missed.is_empty(), "these cases missed their goals: {}", missed.join(", "));
    Ok(())
}

struct Bench<'a> {
    args: &'a Args,
    /// Has the program and the npm packages.
    home: PathBuf,
}

impl Bench<'_> {
    fn on_queen(&self, case: Case, broker: &Path) -> Result<Waits> {
        let scratch = Scratch::new("isolation")?;
        let node = Node::start(&NodeOptions::below(scratch.path(), broker)?)?;
        self.application(case, "queen", &[node.options().address])
    }

    fn on_redis(&self, case: Case, peer: &str, redis: &Path) -> Result<Waits> {
        let scratch = Scratch::new("isolation")?;
        let ports = Ports::reserve()?;
        let _server =
            start_redis(&mut Command::new(redis), ports.http(), "always", scratch.path())?;
        self.application(case, peer, &[ports.http()])
    }

    fn application(&self, case: Case, library: &str, servers: &[SocketAddr]) -> Result<Waits> {
        let Args { seconds, share, options, .. } = self.args;
        let servers: Vec<_> =
            servers.iter().map(|it| json!({"host": it.ip(), "port": it.port()})).collect();
        let given = json!({"library": library, "servers": servers, "load": case.name,
            "seconds": seconds, "share": share, "options": options});
        let mut command = Command::new("node");
        command.arg("isolation.mjs").arg(given.to_string()).current_dir(&self.home);
        let output = shell::must(&mut command, SLACK + Duration::from_secs(u64::from(*seconds)))?;
        let waits = output.lines().rev().find_map(Waits::parse);
        waits.with_context(|| format!("{library} printed no result:\n{output}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_is_compared_with_its_own_figure() {
        let line = r#"{"median":500,"p99":900.5,"longest":950,"late":0,"unstarted":0}"#;
        let mut waits = Waits::parse(line).unwrap();
        for (lost, most, is_met) in [(0, 950.0, true), (0, 949.0, false), (1, 950.0, false)] {
            waits.lost_attempts = Some(lost);
            assert_eq!(waits.meet(Goal::All(most)), is_met);
        }
        assert!(waits.meet(Goal::Median(500.0)) && waits.meet(Goal::P99(901.0)));
        assert!(!waits.meet(Goal::Median(499.0)) && !waits.meet(Goal::P99(900.0)));
        assert!(waits.meet(Goal::Longest(950.0)) && !waits.meet(Goal::Longest(949.0)));
        for (outage, is_met) in [(None, false), (Some(7000.0), true), (Some(7001.0), false)] {
            waits.outage_ms = outage;
            assert_eq!(waits.meet(Goal::Outage(7000.0)), is_met);
        }
        assert!(Waits::parse(r#"{"late":null,"unstarted":null}"#).is_none());
    }
}
