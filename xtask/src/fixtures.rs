//! `cargo xtask fixtures`: the current build opens data that each released build wrote.
//!
//! A fixture is an archive in `tests/fixtures/<commit>/`. It holds data directories or a backup, and `checks.json`: requests
//! with the responses that the data must produce ([`checks`]). [`content`] describes the data.
//! The output of `queen init` has its own checks ([`installation`]).

mod checks;
mod content;
mod deliveries;
mod generate;
mod installation;
mod refused;
mod scheduled;
mod standby;
mod unfinished;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::{RangeBounds, RangeInclusive};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::wait::retry;
use serde_json::Value;

use self::checks::Checks;
use self::unfinished::Unfinished;
use crate::baseline::{self, LAST, RELEASES, Release};
use crate::cluster::{Cluster, MEMBERS};
use crate::node::{self, Node, NodeOptions};
use crate::shell::{self, Scratch};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(2);
const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const BACKUP: &str = "backup.tar";
const SETTINGS: [(&str, &str); 5] = [
    ("QUEEN_ENCRYPTION_KEY", KEY),
    ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
    ("QUEEN_TIMERS_MAX_HORIZON_S", "3153600000"),
    // Timelines expire with the traces.
    ("QUEEN_RAFT_TRACE_RETENTION_S", "2000000000"),
    // Old history is pruned when a row is written, which must not happen before it is checked.
    ("METRICS_FLUSH_MS", "3600000"),
];
const NO_CHECKPOINT: (&str, &str) = ("QUEEN_RAFT_DURABLE_EVERY_MS", "3600000");
/// Lets a cluster member reclaim a file as soon as the other members have its entries.
const NO_LOG_KEPT: (&str, &str) = ("QUEEN_RAFT_LOG_KEEP", "0");
/// An erasure takes several checkpoints.
const FAST_CHECKPOINTS: (&str, &str) = ("QUEEN_RAFT_DURABLE_EVERY_MS", "100");
/// The membership in the cluster's log names these addresses.
const MEMBER_IPS: [Ipv4Addr; MEMBERS] =
    [Ipv4Addr::new(127, 53, 0, 1), Ipv4Addr::new(127, 53, 0, 2), Ipv4Addr::new(127, 53, 0, 3)];
const LOCK_PORT: u16 = 7399;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fixture {
    Stopped,
    Killed,
    SharedLogs,
    Backup,
    Cluster,
    Groups,
    GroupsBackup,
    Standby,
    ShrunkFreeList,
    FailedMetaWrite,
    ScheduledBackups,
    Installation,
    DoubtedClock,
    AdoptedClock,
}

impl Fixture {
    fn is_backup(self) -> bool {
        matches!(self, Self::Backup | Self::GroupsBackup | Self::ScheduledBackups)
    }
}

/// Each with its name, and the versions that can write it.
const FIXTURES: [(Fixture, &str, RangeInclusive<u64>); 14] = [
    (Fixture::Stopped, "stopped", 6..=u64::MAX),
    (Fixture::Killed, "killed", 6..=u64::MAX),
    (Fixture::SharedLogs, "shared-logs", 6..=u64::MAX),
    (Fixture::Backup, "backup", 6..=u64::MAX),
    (Fixture::Cluster, "cluster", 6..=u64::MAX),
    (Fixture::Groups, "groups", 7..=u64::MAX),
    (Fixture::GroupsBackup, "groups-backup", 7..=u64::MAX),
    (Fixture::Standby, "standby", 7..=u64::MAX),
    (Fixture::ShrunkFreeList, "shrunk-free-list", 8..=8),
    (Fixture::FailedMetaWrite, "failed-meta-write", 8..=8),
    (Fixture::ScheduledBackups, "scheduled-backups", 10..=u64::MAX),
    (Fixture::Installation, "installation", 11..=u64::MAX),
    (Fixture::DoubtedClock, "doubted-clock", 12..=u64::MAX),
    (Fixture::AdoptedClock, "adopted-clock", 12..=u64::MAX),
];

/// Open and check the data directories and the backups written by each released commit
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
    /// Regenerate the fixtures of --release
    #[arg(long, requires = "release")]
    generate: bool,
    /// Released commit: a530ce5, 931a046, 1a8b42e, 22effbb3, 0d7ee4e2, cf84d292, a7c11b46, c87b7ede, 5c63a8f8 or 3acea3ec
    #[arg(long, value_name = "COMMIT", requires = "generate")]
    release: Option<Release>,
    /// Use this binary of the release instead of building it
    #[arg(long, value_name = "PATH", requires = "generate")]
    baseline: Option<PathBuf>,
}

/// The command.
pub(crate) fn fixtures(args: Args) -> anyhow::Result<()> {
    if let Some(release) = args.release.filter(|_| args.generate) {
        let released = baseline::binary(release, args.baseline)?;
        for (fixture, archive) in archives(release) {
            generate::generate(fixture, (release, &released), &archive)
                .with_context(|| archive.display().to_string())?;
        }
    }
    let binary = args.binary.map_or_else(|| node::tested("queen"), Ok)?;
    let Tally { passed, failed } = run(&binary);
    ensure!(failed == 0, "{failed} fixtures failed");
    println!("{passed} fixtures passed");
    Ok(())
}

/// Opens and checks a copy of every fixture.
pub(crate) fn run(binary: &Path) -> Tally {
    let mut tally = Tally::default();
    for release in RELEASES {
        for (fixture, archive) in archives(release) {
            let checked = check(fixture, release, binary, &archive);
            let checked = checked.inspect_err(|error| println!("{}: {error:#}", archive.display()));
            tally.add(Tally::one(checked.is_ok()));
        }
    }
    tally
}

fn archives(release: Release) -> impl Iterator<Item = (Fixture, PathBuf)> {
    let directory = shell::root().join("tests/fixtures").join(release.commit);
    let written = FIXTURES.into_iter().filter(move |(.., by)| by.contains(&release.version));
    written.map(move |(fixture, name, _)| (fixture, directory.join(format!("{name}.tar.gz"))))
}

fn unpack(archive: &Path) -> anyhow::Result<Scratch> {
    let scratch = Scratch::new("fixture")?;
    shell::must(Command::new("tar").arg("-xzf").arg(archive).current_dir(scratch.path()), LIMIT)?;
    Ok(scratch)
}

fn check(fixture: Fixture, release: Release, binary: &Path, archive: &Path) -> anyhow::Result<()> {
    let scratch = unpack(archive)?;
    let base = scratch.path();
    if fixture == Fixture::Installation {
        return installation::check(base, binary);
    }
    let checks = Checks::load(base)?;
    let unfinished = Unfinished::load(base)?;
    if fixture == Fixture::Standby {
        standby::check_without_source(unpack(archive)?.path(), release, binary, &checks)
            .context("without its source")?;
        return standby::check(base, binary, &checks, unfinished.as_ref());
    }
    if fixture == Fixture::Cluster {
        let (_lock, mut cluster) = new_cluster(base, binary, &[FAST_CHECKPOINTS])?;
        // A majority must raise the version and serve everything, while one member is absent.
        let majority: Vec<_> = cluster.addresses().into_iter().take(MEMBERS - 1).collect();
        (0..majority.len()).try_for_each(|at| cluster.launch(at))?;
        cluster.wait("two serving members", |cluster| {
            cluster.running().all(|at| cluster.health(at).is_ok_and(|health| health.is_serving))
        })?;
        majority.iter().try_for_each(|node| require_version(*node, LAST.version..))?;
        checks.verify(&majority)?;
        cluster.start_all()?;
        if let Some(unfinished) = &unfinished {
            unfinished.finish(cluster.members())?;
        }
        cluster.check_digests()?;
        cluster.kill_all();
        return (0..MEMBERS).try_for_each(|at| doctor(cluster.options(at)?));
    }
    let options = node_options(fixture, base, binary)?.with(&[FAST_CHECKPOINTS]);
    if fixture.is_backup() {
        let backup = match fixture {
            Fixture::ScheduledBackups => scheduled::kept(base).map(|[_, newer]| newer)?,
            _ => base.join(BACKUP),
        };
        let mut restore = tool(binary, "restore");
        restore.arg("--from").arg(backup).arg("--to").arg(&options.directory);
        shell::must(&mut restore, LIMIT)?;
    }
    if matches!(fixture, Fixture::ShrunkFreeList | Fixture::FailedMetaWrite) {
        doctor(&options)?;
    }
    let node = Node::start(&options)?;
    checks.verify(&[options.address])?;
    if let Some(unfinished) = &unfinished {
        unfinished.finish(std::slice::from_ref(&options))?;
    }
    if fixture == Fixture::ScheduledBackups {
        scheduled::check(base, &options)?;
    }
    require_version(options.address, LAST.version..)?;
    node.stop()?;
    doctor(&options)
}

fn require_version(node: SocketAddr, expected: impl RangeBounds<u64>) -> anyhow::Result<()> {
    let health = checks::request(node, "/health", &Value::Null)?;
    let version = health.pointer("/raft/clusterVersion").and_then(Value::as_u64);
    ensure!(version.is_some_and(|it| expected.contains(&it)), "wrong cluster version: {health}");
    Ok(())
}

/// The files below `directory` that contain `text`.
fn files_with(directory: &Path, text: &str) -> anyhow::Result<Vec<String>> {
    let mut grep = Command::new("grep");
    grep.args(["-rlF", "--exclude=ballast", text]).arg(directory);
    let found = shell::capture(&mut grep, LIMIT)?;
    // The exit code is 1 if no file matches.
    ensure!(matches!(found.status.code(), Some(0 | 1)), "grep failed: {}", found.text);
    Ok(found.text.lines().map(str::to_owned).collect())
}

/// Verifies every byte of a directory that both builds have written to.
fn doctor(options: &NodeOptions) -> anyhow::Result<()> {
    shell::must(tool(&options.binary, "doctor").arg(&options.directory), LIMIT).map(drop)
}

fn tool(binary: &Path, subcommand: &str) -> Command {
    let mut command = Command::new(binary);
    command.env_clear().env("QUEEN_ENCRYPTION_KEY", KEY).arg(subcommand);
    command
}

fn node_options(fixture: Fixture, base: &Path, binary: &Path) -> anyhow::Result<NodeOptions> {
    let layout = match fixture {
        Fixture::SharedLogs => Some(("QUEEN_QLOG_SHARDS", "2")),
        // The default tenant is in group 1.
        Fixture::Groups | Fixture::GroupsBackup => Some(("QUEEN_RAFT_GROUPS", "2")),
        _ => None,
    };
    Ok(NodeOptions::below(base, binary)?.with(&SETTINGS).with(layout.as_slice()))
}

/// The listener is a lock that keeps other test runs on this machine off the fixed addresses.
fn lock_addresses() -> anyhow::Result<TcpListener> {
    retry(|| {
        TcpListener::bind((MEMBER_IPS[0], LOCK_PORT))
            .context("cannot reserve the fixture's addresses")
    })
}

fn new_cluster(
    base: &Path,
    binary: &Path,
    settings: &[(&str, &str)],
) -> anyhow::Result<(TcpListener, Cluster)> {
    let lock = lock_addresses()?;
    let mut cluster = Cluster::on(base, binary, &MEMBER_IPS)?;
    cluster.set_all(&SETTINGS);
    cluster.set_all(settings);
    Ok((lock, cluster))
}
