//! Whatever a node has confirmed survives the loss of the device's cache.
//!
//! Each case gets newly formatted [devices](queen_device), and cuts their power as soon as it has a confirmation.

mod cluster;
mod errors;
mod load;
mod merges;
mod single;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use queen_device::{Device, FileSystem};
use queen_testkit::process::capture;
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;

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
        let done = capture(self.tool(&["doctor"]).arg(directory), LIMIT)?;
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

/// The names of the cases.
pub fn case_names() -> Vec<&'static str> {
    CASES.map(|(name, _)| name).to_vec()
}

/// Runs the cases named in `only`, or all if it is empty, on each file system.
pub fn run(binary: &Path, kinds: &[FileSystem], only: &[String], seed: u64) -> Result<Tally> {
    let is_selected = |name: &str| only.is_empty() || only.iter().any(|it| it == name);
    let mut tally = Tally::default();
    for &kind in kinds {
        for (name, case) in CASES.into_iter().filter(|(name, _)| is_selected(name)) {
            let (mut scratch, started) = (Scratch::new("flush")?, Instant::now());
            let result = case(&Rig { binary, base: scratch.path(), kind, seed });
            tally.add(Tally::one(result.is_ok()));
            let text = result.unwrap_or_else(|error| {
                scratch.keep();
                format!("FAILED: {error:#} (seed {seed}, data in {})", scratch.path().display())
            });
            let seconds = started.elapsed().as_secs_f64();
            println!("{:<14} {name:<13} {seconds:>5.1} s  {text}", kind.name());
        }
    }
    Ok(tally)
}
