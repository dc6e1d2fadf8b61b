//! `cargo xtask flush`: whatever a node has confirmed survives the loss of the device's cache.
//!
//! Each case gets newly formatted [devices](crate::device), and cuts their power as soon as it has a confirmation.

mod cluster;
mod errors;
mod load;
mod merges;
mod single;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::device::{Device, FileSystem};
use crate::node;
use crate::rng::Rng;
use crate::shell::{self, Scratch};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(2);

/// A case returns what it measured.
type Case = fn(&Rig<'_>) -> Result<String>;

const CASES: [(&str, Case); 12] = [
    ("device", single::device),
    ("logs", single::logs),
    ("new-logs", single::new_logs),
    ("overlap", single::overlap),
    ("checkpoints", single::checkpoints),
    ("merges", merges::run),
    ("backups", single::backups),
    ("votes", cluster::votes),
    ("snapshots", cluster::snapshots),
    ("old-error", errors::old),
    ("foreign-error", errors::foreign),
    ("own-error", errors::own),
];

/// What a case works with.
struct Rig<'a> {
    binary: &'a Path,
    base: &'a Path,
    kind: FileSystem,
    seed: u64,
}

impl Rig<'_> {
    fn device(&self) -> Result<Device> {
        Device::new(self.base, self.kind)
    }

    fn tool(&self, words: &[&str]) -> Command {
        let mut command = Command::new(self.binary);
        command.env_clear().args(words);
        command
    }

    /// Requires that `queen doctor` finds no problem in the directory of a stopped node, except side files to rebuild. Those
    /// are not synced.
    fn doctor(&self, directory: &Path) -> Result<()> {
        let done = shell::capture(self.tool(&["doctor"]).arg(directory), LIMIT)?;
        let mut findings = done.text.lines().skip(1).take_while(|line| !line.is_empty());
        let is_harmless = |line: &str| {
            let is_side_file = line.contains(".qidx ") || line.contains(".qhsh ");
            line.starts_with("note ") || line.starts_with("repaired ") && is_side_file
        };
        let is_sound =
            done.status.success() || done.status.code() == Some(3) && findings.all(is_harmless);
        ensure!(is_sound, "queen doctor {}: {}\n{}", directory.display(), done.status, done.text);
        Ok(())
    }
}

/// Check that logs, checkpoints, votes, snapshots and backups survive the loss of the disk's cache
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test only this file system: xfs, ext4 or ext4-nojournal
    #[arg(long, value_name = "NAME")]
    fs: Option<FileSystem>,
    /// Run only these cases
    #[arg(long, value_name = "CASE", value_delimiter = ',', value_parser = CASES.map(|(name, _)| name))]
    only: Vec<String>,
    /// Seed of the random choices [default: random]
    #[arg(long, default_value_t = Rng::fresh_seed(), hide_default_value = true)]
    seed: u64,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn flush(args: Args) -> Result<()> {
    let Args { fs: kind, only, seed, binary: given } = args;
    let mut cases = CASES.map(|(name, _)| name).to_vec();
    cases.retain(|name| only.is_empty() || only.iter().any(|it| it == name));
    shell::need_devices()?;
    let binary = given.map_or_else(|| node::tested("queen"), Ok)?;
    let kinds = kind.map_or(FileSystem::ALL.to_vec(), |kind| vec![kind]);
    let Tally { passed, failed } = run_cases(&binary, &kinds, &cases, seed)?;
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0, "the flush test failed");
    Ok(())
}

/// Runs every case on every file system.
pub(crate) fn run(binary: &Path) -> Result<Tally> {
    shell::need_devices()?;
    run_cases(binary, &FileSystem::ALL, &CASES.map(|(name, _)| name), Rng::fresh_seed())
}

fn run_cases(binary: &Path, kinds: &[FileSystem], cases: &[&str], seed: u64) -> Result<Tally> {
    let mut tally = Tally::default();
    for &kind in kinds {
        for (name, case) in CASES.into_iter().filter(|(name, _)| cases.contains(name)) {
            let (mut scratch, started) = (Scratch::new("flush")?, Instant::now());
            let result = case(&Rig { binary, base: scratch.path(), kind, seed });
            tally.add(Tally::one(result.is_ok()));
            let text = result.unwrap_or_else(|error| {
                scratch.keep();
                format!("FAILED: {error:#} (seed {seed}, data in {})", scratch.path().display())
            });
            println!("{:<14} {name:<13} {:>7}  {text}", kind.name(), shell::seconds(started));
        }
    }
    Ok(tally)
}
