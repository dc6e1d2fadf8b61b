//! `queen backup --keep`: a directory of verified backups.
//!
//! Only a backup that `queen doctor` has found sound gets a name with a time, and only such names are counted and deleted.
//! A backup is *foreign*, and stays, unless its data shows that the new one continues its history.

use std::fs::File;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant, SystemTime};

use queen_archive::remove_unpacked;
use queen_io::{Disk, RealDisk};

use super::{
    EXIT_DAMAGE, Source, back_up, beside, create, of_archive, put_in_place, said, take_dir, told,
    try_take,
};
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::output::print_line;
use crate::{counted, note, retry};

/// The form of a verified backup's name, in which 0 stands for any digit.
const VERIFIED: &str = "queen-00000000T000000.000Z";
const UNVERIFIED: &str = "queen-unverified";
/// Only the latest is kept, so that damage does not fill the volume.
const DAMAGED: &str = "queen-damaged";
/// NFS shares the lock of a file between hosts, but not that of a directory.
const LOCK: &str = ".queen-backup.lock";
const LOCK_WAIT_MAX: Duration = Duration::from_hours(6);
const LOCK_POLL: Duration = Duration::from_millis(200);
/// The earlier backups that a report names. The newest ones may have failed to report.
const REPLACED_MAX: usize = 8;
/// There are foreign backups, and the node's metric does not show them.
const EXIT_FOREIGN: u8 = 4;

pub(super) fn run(node: &Node, dir: &Path, keep: usize) -> Result<ExitCode, Failure> {
    if dir == Path::new("-") || dir.extension().is_some_and(|it| it == "tar") {
        return Err(Failure::said("with --keep, --to names the directory that holds the backups"));
    }
    if dir.join(queen_archive::SUMS).exists() {
        return Err(Failure::said(format!(
            "{} is a backup: with --keep, --to names the directory that holds the backups",
            dir.display()
        )));
    }
    RealDisk.create_dir(dir).map_err(said(dir, "cannot be created"))?;
    let lock = dir.join(LOCK);
    let _turn = await_turn(&lock)?;
    let ended = rotate(node, dir, keep);
    let removed = std::fs::remove_file(&lock).map_err(said(&lock, "cannot be removed"));
    ended.and_then(|code| removed.map(|()| code))
}

/// The timers of several hosts may share a directory.
fn await_turn(lock: &Path) -> Result<File, Failure> {
    let started = Instant::now();
    let mut waiting = Some(format!("waiting for another backup, which holds {}", lock.display()));
    while started.elapsed() < LOCK_WAIT_MAX {
        if let Some(file) = try_take(create(lock)?, lock)? {
            return Ok(file);
        }
        waiting.take().inspect(|text| note(text));
        retry::pause(LOCK_POLL);
    }
    super::take_file(lock)
}

fn rotate(node: &Node, dir: &Path, keep: usize) -> Result<ExitCode, Failure> {
    // Earlier releases take only this lock.
    let _lock = take_dir(dir)?;
    // A standby or an earlier release may refuse. A backup is worth taking without an ID too.
    let assigned = node.call(&Call::bare_post(&["api", "v1", "backup", "history"]).repeatable());
    let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    let (name, new) = (format!("queen-{}", time.replace(['-', ':'], "")), dir.join(UNVERIFIED));
    remove(&new)?;
    let manifest = match back_up(Source { node, must_be_current: true }, &new) {
        Ok(manifest) => manifest,
        Err(failure) => return remove(&beside(&new, "partial")?).and(Err(failure)),
    };
    if !is_sound(&new)? {
        let damaged = dir.join(DAMAGED);
        remove(&damaged)?;
        put_in_place(&new, &damaged)?;
        note(&format!(
            "the backup did not pass `queen doctor`, and is in {}; no older backup was deleted: see docs/recovery.md",
            damaged.display()
        ));
        return Ok(ExitCode::from(EXIT_DAMAGE));
    }
    put_in_place(&new, &dir.join(&name))?;
    let mut foreign = others(dir, &name)?;
    let own = of_same_history(&dir.join(&name), &foreign)?;
    foreign.retain(|name| !own.contains(name));
    let mut report = Call::bare_post(&["api", "v1", "backup", "verified"]).repeatable();
    if assigned.is_ok() {
        let replaced: Vec<_> = own.iter().rev().take(REPLACED_MAX).map(String::as_str).collect();
        report = report
            .query("unrelated", foreign.len())
            .query("name", &name)
            .query("replaces", replaced.join(","));
    }
    let is_recorded = record(node, &report)?;
    if !foreign.is_empty() {
        note(&format!(
            "kept {} of another history in {}: {}; check that this node has not lost its data, and see docs/recovery.md",
            counted(foreign.len() as u64, "backup"),
            dir.display(),
            foreign.join(", ")
        ));
        // A scheduler may repeat a failed run, and that must not replace the older backups.
        if !is_recorded || assigned.is_err() {
            let reason =
                assigned.err().map_or_else(|| "it is a standby".to_owned(), |it| it.reason);
            note(&format!(
                "{name} is complete and verified, but the node cannot raise the alert, so no older backup was deleted: {reason}"
            ));
            return Ok(ExitCode::from(EXIT_FOREIGN));
        }
    }
    for old in own.iter().rev().skip(keep - 1) {
        remove(&dir.join(old))?;
    }
    print_line(&told(&manifest, &dir.join(name))).map(|()| ExitCode::SUCCESS)
}

/// Those of `names` whose history `backup` continues, in the same order.
fn of_same_history(backup: &Path, names: &[String]) -> Result<Vec<String>, Failure> {
    let program = std::env::current_exe().map_err(said(Path::new("queen"), "cannot be found"))?;
    let mut compare = Command::new(&program);
    compare.args(["store", "same-history", "--"]).arg(backup).args(names).stderr(Stdio::inherit());
    let ended = compare.output().map_err(said(&program, "cannot be started"))?;
    if !ended.status.success() {
        return Err(Failure::said(format!(
            "the backup is complete and verified, but no older backup was deleted: their comparison ended with {}",
            ended.status
        )));
    }
    let same = String::from_utf8_lossy(&ended.stdout);
    Ok(names.iter().filter(|name| same.lines().any(|line| line == *name)).cloned().collect())
}

/// The doctor is in a crate above this one, so it runs as a process.
fn is_sound(backup: &Path) -> Result<bool, Failure> {
    let program = std::env::current_exe().map_err(said(Path::new("queen"), "cannot be found"))?;
    let mut doctor = Command::new(&program);
    doctor.args(["doctor", "--"]).arg(backup).env_remove("QUEEN_DAMAGE_ACCEPTED");
    let ended =
        doctor.stdin(Stdio::null()).output().map_err(said(&program, "cannot be started"))?;
    if !ended.status.success() {
        String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).lines().for_each(note);
    }
    match ended.status.code() {
        Some(code) => Ok(code == 0),
        None => Err(Failure::said(format!(
            "the backup could not be checked, because `queen doctor` ended with {}",
            ended.status
        ))),
    }
}

/// Returns false for a standby.
fn record(node: &Node, call: &Call) -> Result<bool, Failure> {
    match retry::patiently(|| node.call(call)) {
        Ok(_) => Ok(true),
        Err(error) if error.is_standby() => {
            note("a standby does not record backups, so its metric does not show this one");
            Ok(false)
        }
        Err(error) => Err(Failure::said(format!(
            "the backup is complete and verified, but its success was not recorded, and no older backup was deleted: {}",
            error.text
        ))),
    }
}

/// The other verified backups, oldest first. The new one is left out, because the clock may have gone back.
fn others(dir: &Path, new: &str) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(said(dir, "cannot be listed"))? {
        let entry = entry.map_err(said(dir, "cannot be listed"))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_dir = entry.file_type().map_err(said(&entry.path(), "cannot be accessed"))?.is_dir();
        if is_dir && name != new && name.replace(|it: char| it.is_ascii_digit(), "0") == VERIFIED {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Refuses a directory that holds anything but a backup's files.
fn remove(backup: &Path) -> Result<(), Failure> {
    remove_unpacked(&RealDisk, backup).map_err(of_archive)
}
