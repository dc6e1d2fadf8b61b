//! `cargo xtask bench apps`: jobs per second through our libraries, beside job queues on Redis.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use queen_testkit::cluster::Cluster;
use queen_testkit::ports::Ports;
use queen_testkit::wait::until;
use serde_json::{Value, json};

use crate::node::{self, Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Running, Scratch};
use crate::{libraries, npm};

/// For the start of a program, beside its run.
const SLACK: Duration = Duration::from_mins(1);
/// The node's counters that are reported for each job.
const COUNTERS: [(&str, &str); 4] = [
    ("pushes", "queen_process_push_requests_total"),
    ("pops", "queen_process_pop_requests_total"),
    ("acks", "queen_process_ack_requests_total"),
    ("syncs", "queen_raft_log_syncs_total"),
];

/// Compare our libraries with job queues on Redis, in one process that pushes and handles jobs
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench apps")]
struct Args {
    /// Measure this broker instead of a release build
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    bin: Option<PathBuf>,
    /// Use this Redis server instead of conda-forge's
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    redis: Option<PathBuf>,
    /// Run only these cases, such as node-16
    #[arg(long, value_delimiter = ',', value_parser = CASES.map(|case| case.name))]
    cases: Vec<String>,
    /// Runs of each system, in turn
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
    /// The measured time of a run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// Seconds before that, for Node's compiler. Python and Go get a quarter of them.
    #[arg(long, default_value_t = 8)]
    warm_up: u16,
}

#[derive(Clone, Copy)]
enum System {
    /// With this style of worker.
    Queen(&'static str),
    /// With one log for all queues.
    SharedLog,
    /// Three nodes, used through their leader.
    Cluster,
    /// A library, and the `appendfsync` of its server.
    Redis(&'static str, &'static str),
}

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    /// Concurrent pushes, and as many handlers.
    callers: u16,
    partitions: u32,
    /// They share the callers and the handlers.
    queues: u16,
    /// Jobs of 1 kB that are pushed to each partition before the worker starts; none follow.
    backlog: u16,
    /// Whether each server has a volume like [`SLOW_DISK`].
    is_slow: bool,
    systems: &'static [System],
}

/// Unordered kinds of job of 100 customers.
const KINDS: System = System::Queen("kinds");
/// Plain messages in ordered partitions.
const PLAIN: System = System::Queen("plain");
const NODE: [System; 6] = [
    KINDS,
    System::Redis("bullmq", "always"),
    PLAIN,
    System::Redis("groupmq", "always"),
    System::Redis("bullmq", "everysec"),
    System::Queen("forward"),
];
const ONE_PARTITION: [System; 5] = [
    System::Queen("ordered"),
    System::Queen("pipelined"),
    System::Queen("batch"),
    System::Redis("groupmq", "always"),
    System::Redis("groupmq", "everysec"),
];
const PYTHON: [System; 4] =
    [KINDS, System::Redis("dramatiq", "always"), PLAIN, System::Redis("dramatiq", "everysec")];
const SYNCING: &[System] = NODE.split_at(3).0;
const LAYOUTS: [System; 3] = [KINDS, System::SharedLog, System::Redis("bullmq", "always")];
const CELERY: [System; 2] = [System::Queen("celery"), System::Redis("celery", "always")];
const CASES: [Case; 18] = [
    Case::new("node-1", 1, NODE.split_at(5).0),
    Case::new("node-16", 16, &NODE),
    Case::new("node-256", 256, NODE.split_at(5).0),
    Case { partitions: 1, ..Case::new("node-one-partition", 16, &ONE_PARTITION) },
    Case { partitions: 200, backlog: 500, ..Case::new("node-backlog", 16, NODE.split_at(5).0) },
    Case::new("python-1", 1, &PYTHON),
    Case::new("python-16", 16, &PYTHON),
    Case::new("python-256", 256, &[KINDS, PLAIN]),
    Case::new("go-16", 16, &[KINDS, PLAIN]),
    Case::new("go-256", 256, &[KINDS, PLAIN]),
    Case { is_slow: true, ..Case::new("slow-1", 1, SYNCING) },
    Case { is_slow: true, ..Case::new("slow-16", 16, SYNCING) },
    Case { is_slow: true, queues: 20, ..Case::new("slow-20-queues", 20, &LAYOUTS) },
    Case::new("three-nodes", 16, &[KINDS, System::Cluster]),
    Case::new("celery-1", 1, &CELERY),
    Case::new("celery-16", 16, &CELERY),
    Case::new("celery-threads", 16, &CELERY),
    Case { is_slow: true, ..Case::new("celery-slow", 16, &CELERY) },
];
/// A cloud volume: 1.5 ms more for each sync, and 3,000 of them per second.
const SLOW_DISK: [&str; 2] = ["-DDELAY_NS=1500000", "-DGAP_NS=333333"];

impl Case {
    const fn new(name: &'static str, callers: u16, systems: &'static [System]) -> Self {
        Self { name, callers, partitions: 10_000, queues: 1, backlog: 0, is_slow: false, systems }
    }
}

struct Bench {
    args: Args,
    broker: PathBuf,
    redis: PathBuf,
    /// Has the programs and the npm packages.
    home: PathBuf,
    python: Python,
    /// The library that slows syncs.
    slow_disk: PathBuf,
}

struct Run {
    rate: f64,
    cpu_us: f64,
    /// [`COUNTERS`] per job, including the warm-up. Empty for Redis.
    counts: Vec<f64>,
}

/// `words` begins with the name of the command.
pub(super) fn run(words: &[String]) -> Result<()> {
    let bench = Bench::install(Args::parse_from(words))?;
    let is_wanted = |case: &Case| {
        bench.args.cases.is_empty() || bench.args.cases.iter().any(|name| name == case.name)
    };
    let names = COUNTERS.map(|(name, _)| name).join(", ");
    println!("| case | system | jobs per second | range | client CPU per job | {names} per job |");
    for case in CASES.into_iter().filter(is_wanted) {
        let mut all: Vec<Vec<Run>> = case.systems.iter().map(|_| Vec::new()).collect();
        for _ in 0..bench.args.runs {
            for (system, runs) in case.systems.iter().zip(&mut all) {
                runs.push(bench.measure(case, *system)?);
            }
        }
        for (system, runs) in case.systems.iter().zip(all) {
            println!("| {} | {} |", case.name, row(*system, runs).context("there was no run")?);
        }
    }
    Ok(())
}

/// The run with the median rate, and the range of all rates.
fn row(system: System, mut runs: Vec<Run>) -> Option<String> {
    runs.sort_by(|left, right| left.rate.total_cmp(&right.rate));
    let Run { rate, cpu_us, counts } = runs.get(runs.len() / 2)?;
    let (low, high) = (runs.first()?.rate, runs.last()?.rate);
    let name = match system {
        System::Queen(style) => format!("queen, {style}"),
        System::SharedLog => "queen, one shared log".to_owned(),
        System::Cluster => "queen, three nodes".to_owned(),
        System::Redis(library, sync) => format!("{library}, {sync}"),
    };
    let counts = counts.iter().map(|count| format!("{count:.3}")).collect::<Vec<_>>().join(", ");
    Some(format!("{name} | {rate:.0} | {low:.0} to {high:.0} | {cpu_us:.0} µs | {counts}"))
}

impl Bench {
    fn install(args: Args) -> Result<Self> {
        let broker = args.bin.clone().map_or_else(node::build, Ok)?;
        let redis = args.redis.clone().map_or_else(super::redis, Ok)?;
        let home = install_node_programs()?;
        let python = Python::from_list("../apps/requirements.txt", "apps-venv")?;
        let (slow_disk, mut cc) = (home.join("slow_sync.so"), Command::new("cc"));
        cc.args(["-shared", "-fPIC"]).args(SLOW_DISK).arg("-o").arg(&slow_disk);
        shell::must(cc.arg(shell::root().join("crates/testing/bench/src/slow_sync.c")), SLACK)?;
        Ok(Self { args, broker, redis, home, python, slow_disk })
    }

    fn measure(&self, case: Case, system: System) -> Result<Run> {
        let scratch = Scratch::new("apps")?;
        let library = self.slow_disk.display().to_string();
        let preload = case.is_slow.then_some(("LD_PRELOAD", &*library));
        let through = |node: &NodeOptions, style| -> Result<(Value, Vec<f64>)> {
            let result = self.application(case, ("queen", style), node.address)?;
            let counts = COUNTERS.iter().map(|(_, series)| node.metric(series));
            Ok((result, counts.collect::<Result<_>>()?))
        };
        let alone = |style, settings: &[(&str, &str)]| {
            let options = NodeOptions::below(scratch.path(), &self.broker)?;
            let node = Node::start(&options.with(preload.as_slice()).with(settings))?;
            through(node.options(), style)
        };
        let (result, counts) = match system {
            System::Queen(style) => alone(style, &[])?,
            System::SharedLog => alone("kinds", &[("QUEEN_QLOG_SHARDS", "1")])?,
            System::Cluster => {
                let mut cluster = Cluster::new(scratch.path(), &self.broker)?;
                cluster.set_all(preload.as_slice());
                cluster.start_all()?;
                let leader = cluster.leader()?;
                through(cluster.options(leader)?, "kinds")?
            }
            System::Redis(library, sync) => {
                let ports = Ports::reserve()?;
                let mut command = Command::new(&self.redis);
                let _server =
                    start_redis(command.envs(preload), ports.http(), sync, scratch.path())?;
                (self.application(case, (library, "plain"), ports.http())?, Vec::new())
            }
        };
        let number = |name: &str| {
            let found = result.get(name).and_then(Value::as_f64);
            found.with_context(|| format!("{} handled no job: {result}", case.name))
        };
        let jobs = number("jobs")?;
        let counts = counts.into_iter().map(|count| count / jobs).collect();
        Ok(Run { rate: number("rate")?, cpu_us: number("cpuUs")?, counts })
    }

    fn application(
        &self,
        case: Case,
        (library, style): (&str, &str),
        address: SocketAddr,
    ) -> Result<Value> {
        let Args { seconds, mut warm_up, .. } = self.args;
        let mut command = Command::new("node");
        command.arg("jobs.mjs").current_dir(&self.home);
        if case.name.starts_with("python") {
            command = self.python.command();
            // Unlike a script, `-c` puts the current directory on the path.
            command.current_dir(shell::root().join("clients/python/src"));
            command.args(["-c", "import runpy; runpy.run_path('../../../tests/apps/jobs.py')"]);
            warm_up /= 4;
        } else if case.name.starts_with("celery") {
            command = self.python.command();
            command.arg(shell::root().join("tests/apps/celery_jobs.py"));
            warm_up /= 4;
        } else if case.name.starts_with("go") {
            command = Command::new(libraries::go::built("bench")?);
            warm_up /= 4;
        }
        let given = json!({"library": library, "style": style, "host": address.ip(), "port": address.port(),
            "callers": case.callers, "partitions": case.partitions, "queues": case.queues, "backlog": case.backlog,
            "warmUp": warm_up, "seconds": seconds, "case": case.name, "binary": self.broker});
        let limit = SLACK + Duration::from_secs(u64::from(warm_up) + u64::from(seconds));
        let output = shell::must(command.arg(given.to_string()), limit)?;
        let result = output.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        result.with_context(|| format!("{library} printed no result:\n{output}"))
    }
}

/// Returns a copy of `tests/apps` that has its locked packages and our library.
pub(super) fn install_node_programs() -> Result<PathBuf> {
    let home = npm::install("apps")?;
    let mut install = Command::new("npm");
    install.args(["install", "--no-save", "--no-audit", "--no-fund"]).current_dir(&home);
    shell::must(install.arg(libraries::built_typescript()?), SLACK * 10)?;
    // Otherwise the kernel writes these files during the first case, and delays its syncs.
    rustix::fs::sync();
    Ok(home)
}

pub(super) fn start_redis(
    command: &mut Command,
    address: SocketAddr,
    sync: &str,
    directory: &Path,
) -> Result<Running> {
    command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
    command.args(["--appendonly", "yes", "--appendfsync", sync, "--save", ""]);
    command.args(["--auto-aof-rewrite-percentage", "0", "--dir"]).arg(directory);
    let server = Running::logged(command, &directory.join("redis.log"))?;
    until("Redis to start", || Ok(TcpStream::connect(address).is_ok()))?;
    Ok(server)
}
