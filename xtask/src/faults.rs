//! `cargo xtask chaos`, `upgrade`, `flush`, `volumes` and `clocks`: the command lines
//! of `queen-faults`, with the builds and packages that its tests need.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use queen_faults::chaos::{self, ChaosOptions};
use queen_faults::{clocks, flush, volumes};
use queen_testkit::ports::RAFT_PORTS;

use crate::device::FileSystem;
use crate::rng::Rng;
use crate::test::Tally;
use crate::{baseline, node, procedures, shell};

/// Kill nodes under load and cut their power at random
///
/// One node needs --kill, --power or both. Three nodes run in network namespaces, and are killed, stopped, paused, partitioned,
/// slowed and replaced.
#[derive(clap::Args)]
pub(crate) struct ChaosArgs {
    /// Kill the node (one node only; three are always killed)
    #[arg(long = "kill")]
    has_kills: bool,
    /// Cut the power of a simulated disk
    #[arg(long = "power")]
    has_power_cuts: bool,
    /// File system of that disk: xfs, ext4 or ext4-nojournal
    #[arg(long = "fs", value_name = "NAME", default_value = "ext4", requires = "has_power_cuts")]
    file_system: FileSystem,
    /// Nodes: 1 or 3
    #[arg(long, default_value_t = 1)]
    nodes: u32,
    /// Raft groups
    #[arg(long, default_value_t = 1)]
    groups: u16,
    /// With three nodes, inject only these faults
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    only: Vec<String>,
    /// Duration of the faults
    #[arg(long, default_value_t = ChaosOptions::default().seconds)]
    seconds: u64,
    /// Seed of the random choices [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

pub(crate) fn chaos(args: ChaosArgs) -> Result<()> {
    let options = ChaosOptions {
        has_kills: args.has_kills,
        has_power_cuts: args.has_power_cuts,
        file_system: args.file_system,
        nodes: args.nodes,
        groups: args.groups,
        only: args.only,
        seconds: args.seconds,
        seed: args.seed,
    };
    ensure!(matches!(options.nodes, 1 | 3), "--nodes is 1 or 3");
    ensure!((1..=RAFT_PORTS).contains(&options.groups), "--groups is 1 to {RAFT_PORTS}");
    if options.nodes == 1 {
        ensure!(options.groups == 1, "--groups goes with --nodes 3");
        ensure!(options.has_kills || options.has_power_cuts, "say --kill, --power or both");
        ensure!(options.only.is_empty(), "--only goes with --nodes 3");
    } else {
        ensure!(!options.has_kills, "three nodes are always killed");
    }
    let binary = args.binary.map_or_else(node::build, Ok)?;
    if options.has_power_cuts {
        shell::need_devices()?;
    }
    if options.nodes > 1 && options.only.is_empty() {
        need_cluster_tools()?;
    }
    let tally = chaos::run(&binary, &options)?;
    ensure!(tally.failed == 0, "chaos found something wrong");
    Ok(())
}

/// Installs the programs that cut the network and slow the disks of three nodes.
pub(crate) fn need_cluster_tools() -> Result<()> {
    shell::need(&[("ip", "iproute2"), ("iptables", "iptables"), ("strace", "strace")])
}

/// Test an upgrade under load: a rolling one from the last release, and a full stop from each older one
#[derive(clap::Args)]
pub(crate) struct UpgradeArgs {
    /// Released commit: a530ce5, 931a046, 1a8b42e, 22effbb3, 0d7ee4e2, cf84d292, a7c11b46, c87b7ede, 5c63a8f8 or 3acea3ec
    #[arg(long, value_name = "COMMIT")]
    release: Option<baseline::Release>,
    /// Use this binary of the release instead of building it
    #[arg(long, value_name = "PATH", requires = "release")]
    baseline: Option<PathBuf>,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
    /// Seed of the random choices [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
}

pub(crate) fn upgrade(args: UpgradeArgs) -> Result<()> {
    let UpgradeArgs { release, baseline: old, binary: new, seed } = args;
    let new = new.map_or_else(node::build, Ok)?;
    for release in release.map_or(baseline::RELEASES.to_vec(), |release| vec![release]) {
        println!("upgrade from {} (version {})", release.commit, release.version);
        chaos::upgrade::run(release.way(), &baseline::binary(release, old.clone())?, &new, seed)?;
    }
    Ok(())
}

/// Check that logs, checkpoints, votes, snapshots and backups survive the loss of the disk's cache
#[derive(clap::Args)]
pub(crate) struct FlushArgs {
    /// Test only this file system: xfs, ext4 or ext4-nojournal
    #[arg(long, value_name = "NAME")]
    fs: Option<FileSystem>,
    /// Run only these cases
    #[arg(long, value_name = "CASE", value_delimiter = ',', value_parser = flush::case_names())]
    only: Vec<String>,
    /// Seed of the random choices [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

pub(crate) fn flush(args: FlushArgs) -> Result<()> {
    let FlushArgs { fs: kind, only, seed, binary } = args;
    shell::need_devices()?;
    let binary = binary.map_or_else(|| node::tested("queen"), Ok)?;
    let kinds = kind.map_or(FileSystem::ALL.to_vec(), |kind| vec![kind]);
    let Tally { passed, failed } = flush::run(&binary, &kinds, &only, seed)?;
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0, "the flush test failed");
    Ok(())
}

/// Runs every case on every file system, with a new seed.
pub(crate) fn run_flush(binary: &Path) -> Result<Tally> {
    flush::run(binary, &FileSystem::ALL, &[], Rng::fresh_seed())
}

/// Run erasures, backups, reclaim and compaction on small volumes that are 50% to 95% full
#[derive(clap::Args)]
pub(crate) struct VolumesArgs {
    /// The first seed [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
    /// The number of seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Run only the cases whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "", hide_default_value = true)]
    only: String,
    /// Run the cases with three nodes instead: snapshots, and the move to larger volumes
    #[arg(long)]
    cluster: bool,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

pub(crate) fn volumes(args: VolumesArgs) -> Result<()> {
    let VolumesArgs { seed, seeds, only, cluster, binary } = args;
    shell::need_devices()?;
    let binary = binary.map_or_else(|| node::tested("queen"), Ok)?;
    let Tally { passed, failed } = if cluster {
        run_cluster_volumes(&binary, &only)?
    } else {
        let old = baseline::binary_in(volumes::FILLING_RELEASE.parse()?, "dev", None)?;
        let seeds = (0..seeds).map(|count| seed.wrapping_add(count));
        let mut tally = volumes::run(&binary, seeds, &only);
        tally.add(volumes::run_takeovers(&binary, &old, &only));
        tally
    };
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0 && passed > 0, "the volume test failed, or has no such case");
    Ok(())
}

/// Runs the cases with three nodes, one of them with the commands in the documentation.
pub(crate) fn run_cluster_volumes(binary: &Path, only: &str) -> Result<Tally> {
    let page = fs::read_to_string(shell::root().join("docs/cluster-membership.md"))?;
    let commands = procedures::blocks(&page, "Moving to larger volumes");
    Ok(volumes::run_clusters(binary, &commands, only))
}

/// Step the clocks of real nodes, and check that nothing fires or expires early
#[derive(clap::Args)]
pub(crate) struct ClocksArgs {
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
}

pub(crate) fn clocks(args: ClocksArgs) -> Result<()> {
    let binary = args.binary.map_or_else(|| node::tested("queen"), Ok)?;
    let Tally { passed, failed } = run_clocks(&binary)?;
    ensure!(failed == 0, "{failed} scenarios failed");
    println!("{passed} scenarios passed");
    Ok(())
}

pub(crate) fn run_clocks(binary: &Path) -> Result<Tally> {
    shell::need(&[("faketime", "faketime")])?;
    clocks::run(binary)
}
