//! `queen backup`: everything that a running node holds, into a file, a directory or a pipe.
//!
//! What is not whole never has the name that was asked for: it is written beside, verified to its last byte while it
//! comes, synced, and renamed.

mod rotation;

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use queen_archive::{
    ArchiveError, Manifest, Place, Progress, Verify, read_archive, remove_unpacked,
};
use queen_io::{Disk, RealDisk};

use super::failure::Failure;
use super::node::{Call, Connection, Node};
use super::{counted, note};
use crate::interrupt::OnSignal;
use crate::output::print_line;
use crate::watch::{copying, watched};

/// A node with very many logs takes a while to stage them.
const STAGING_MAX: Duration = Duration::from_mins(10);

/// The arguments of `queen backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen backup --to queen.tar
  queen backup --to /mnt/backups/monday
  queen backup --to /mnt/backups --keep 7
  set -o pipefail; queen backup --to - | zstd > queen.tar.zst

The node keeps serving during the backup. The backup contains every write that was acknowledged before the command
started. Use `queen restore` to restore it. If authentication is enabled, an admin token is required. Encrypted payloads
stay encrypted: store the key separately. Without pipefail, a shell hides the failure of a backup in a pipe.

Exit codes:
  0  The backup is complete.
  1  The backup failed.
  3  The backup is complete, but contains log damage that is not listed in QUEEN_DAMAGE_ACCEPTED.
     With --keep, any damage counts: no backup is deleted, and no success is recorded.
  4  With --keep: the backup is complete, but there are backups of another history, and the node cannot raise the alert.")]
pub struct Args {
    /// Destination: a file if the name ends in .tar, `-` for standard output, otherwise a directory. It must not exist,
    /// unless it is an empty directory.
    #[arg(long, value_name = "FILE.tar|DIR|-")]
    to: PathBuf,
    /// Add a backup to the directory --to, and check it with `queen doctor`. If it is sound, delete all but the newest N, and
    /// record the success in the node's metrics. Backups of another history are never deleted.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    #[command(flatten)]
    connection: Connection,
}

/// Ends of names that promise a packed file.
const PACKED: [&str; 8] = ["tgz", "gz", "zst", "tzst", "xz", "bz2", "zip", "lz4"];

/// The backup is whole, but the node has met damage in its logs, and the backup has it too. As of `queen restore`.
const EXIT_DAMAGE: u8 = 3;

pub(super) fn run(args: &Args) -> Result<ExitCode, Failure> {
    let node = Node::of_any_release(&args.connection)?;
    if let Some(count) = args.keep {
        return rotation::run(&node, &args.to, count.into());
    }
    let manifest = back_up(Source { node: &node, must_be_current: false }, &args.to)?;
    if args.to == Path::new("-") {
        note(&told(&manifest, &args.to));
    } else {
        print_line(&told(&manifest, &args.to))?;
    }
    let health = match node.health() {
        Ok(health) => health,
        Err(Failure::Said(text)) => {
            note(&format!(
                "the backup is complete, but the node could not be checked for damage: {text}"
            ));
            return Ok(ExitCode::SUCCESS);
        }
        Err(gone) => return Err(gone),
    };
    let Some(damage) = &health.damage else { return Ok(ExitCode::SUCCESS) };
    note(&format!(
        "the node has found damage in its logs, and the backup contains it: {damage}; keep older backups, and see docs/recovery.md"
    ));
    // An operator who accepted it need not hear of a failure every night.
    let is_accepted = health.reason.as_ref() != Some(damage);
    Ok(if is_accepted { ExitCode::SUCCESS } else { ExitCode::from(EXIT_DAMAGE) })
}

/// The node to back up.
#[derive(Clone, Copy)]
struct Source<'a> {
    node: &'a Node,
    /// Whether a member that may lack acknowledged writes refuses.
    must_be_current: bool,
}

fn back_up(node: Source<'_>, to: &Path) -> Result<Manifest, Failure> {
    if to == Path::new("-") {
        return tee(take(node)?, &mut io::stdout());
    }
    let is_file = to.extension().is_some_and(|extension| extension == "tar");
    if let Some(kind) = to.extension().filter(|kind| PACKED.iter().any(|packed| packed == kind)) {
        return Err(Failure::said(format!(
            "cannot write a backup as .{}: pipe it to a compressor, for example `set -o pipefail; queen backup --to - | zstd > queen.tar.zst`",
            kind.display()
        )));
    }
    check_free(to, is_file)?;
    let partial = beside(to, "partial")?;
    // Each guard is dropped before the rename, so a signal cannot damage what gets the name.
    let guarded = |take: fn(&Path) -> Result<File, Failure>| {
        OnSignal::remove(|| Ok((partial.clone(), take(&partial)?)))
    };
    // Held until it has its name: two commands for one name would take it from each other.
    let (manifest, _growing) = if is_file {
        let (_on_signal, mut growing) = guarded(take_file)?;
        let written = into_file(node, &mut growing, &partial);
        if written.is_err() {
            std::fs::remove_file(&partial).map_err(said(&partial, "cannot be removed"))?;
        }
        (written?, growing)
    } else {
        {
            let _left = take_dir(&partial)?;
            remove_unpacked(&RealDisk, &partial).map_err(of_archive)?;
        }
        let (_on_signal, growing) = guarded(take_dir)?;
        let place = Place::new(&RealDisk, &partial).keeping_sums();
        let mut place = place.with_sync_threads().map_err(of_archive)?;
        let mut input = take(node)?;
        let progress = Progress::new();
        let manifest = watched(
            |elapsed| copying(&progress, elapsed),
            || read_archive(&mut input, &mut place, &progress),
        );
        (manifest.map_err(of_archive)?, growing)
    };
    put_in_place(&partial, to)?;
    Ok(manifest)
}

fn take(source: Source<'_>) -> Result<impl Read + Send + use<>, Failure> {
    let call = Call::bare_post(&["api", "v1", "backup"]).waiting(STAGING_MAX);
    let call = call.query_some("current", source.must_be_current.then_some(true));
    source.node.stream(&call).map_err(Failure::from)
}

/// Takes the growing file for this process.
fn take_file(partial: &Path) -> Result<File, Failure> {
    take_open(create(partial)?, partial)
}

fn create(path: &Path) -> Result<File, Failure> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(path);
    file.map_err(said(path, "cannot be created"))
}

/// Takes a growing directory for this process, until what is returned goes.
///
/// # Errors
/// Another process has it, or the system refuses.
pub fn take_dir(growing: &Path) -> Result<File, Failure> {
    RealDisk.create_dir(growing).map_err(said(growing, "cannot be created"))?;
    take_open(open(growing)?, growing)
}

fn take_open(file: File, path: &Path) -> Result<File, Failure> {
    try_take(file, path)?.ok_or_else(|| {
        let path = path.display();
        Failure::said(format!(
            "another command is writing {path}: wait for it to finish, or choose another path"
        ))
    })
}

/// `None` if another process has it.
fn try_take(file: File, path: &Path) -> Result<Option<File>, Failure> {
    match file.try_lock() {
        Ok(()) => {}
        Err(std::fs::TryLockError::WouldBlock) => return Ok(None),
        Err(std::fs::TryLockError::Error(error)) => {
            return Err(said(path, "cannot be locked")(error));
        }
    }
    // Whoever had it may have given it its name meanwhile.
    let own = file.metadata().map_err(said(path, "cannot be accessed"))?;
    let is_named = std::fs::metadata(path).is_ok_and(|found| found.ino() == own.ino());
    Ok(is_named.then_some(file))
}

fn into_file(node: Source<'_>, file: &mut File, partial: &Path) -> Result<Manifest, Failure> {
    file.set_len(0).map_err(said(partial, "cannot be truncated"))?;
    let manifest = tee(take(node)?, file)?;
    file.sync_all().map_err(said(partial, "cannot be synced"))?;
    Ok(manifest)
}

/// Verifies what comes and writes it as it is.
fn tee(input: impl Read + Send, output: &mut (impl Write + Send)) -> Result<Manifest, Failure> {
    struct Tee<'o, R, W> {
        input: R,
        output: &'o mut W,
        /// Of the output: reading then fails too.
        failed: Option<io::Error>,
    }

    impl<R: Read, W: Write> Read for Tee<'_, R, W> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            let count = self.input.read(buf)?;
            let bytes = buf.get(..count).unwrap_or_default();
            if let Err(error) = self.output.write_all(bytes) {
                self.failed = Some(error);
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            Ok(count)
        }
    }

    let progress = Progress::new();
    let mut tee = Tee { input, output, failed: None };
    let read = watched(
        |elapsed| copying(&progress, elapsed),
        || read_archive(&mut tee, &mut Verify, &progress),
    );
    let Tee { output, failed, .. } = tee;
    match failed {
        Some(error) => {
            return Err(Failure::said(format!(
                "cannot write the backup: {error}; the output is incomplete"
            )));
        }
        None => output.flush().map_err(|error| Failure::of_output(&error))?,
    }
    read.map_err(of_archive)
}

/// Whether the name can be given.
fn check_free(to: &Path, is_file: bool) -> Result<(), Failure> {
    let taken = || {
        Failure::said(format!(
            "{} already exists: choose another path, or move it away",
            to.display()
        ))
    };
    match std::fs::symlink_metadata(to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(said(to, "cannot be accessed")(error)),
        Ok(found) if found.is_dir() && !is_file => {
            let mut names = std::fs::read_dir(to).map_err(said(to, "cannot be listed"))?;
            if names.next().is_none() { Ok(()) } else { Err(taken()) }
        }
        Ok(_) => Err(taken()),
    }
}

/// A name beside another one: `DIR.partial` of `DIR`. What grows there gets the other name in the end, so whatever would
/// keep it from that is found here, before any work.
///
/// # Errors
/// The name cannot be given.
pub fn beside(path: &Path, end: &str) -> Result<PathBuf, Failure> {
    let shown = path.display();
    let name = path.file_name().ok_or_else(|| {
        Failure::said(format!(
            "{shown} does not end in a file or directory name: give the full path"
        ))
    })?;
    let parent = parent_of(path);
    let around = match std::fs::metadata(parent) {
        Ok(found) if found.is_dir() => found,
        Ok(_) => {
            let line = format!("{} is a file, so {shown} cannot be created", parent.display());
            return Err(Failure::said(line));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let line =
                format!("the directory {} does not exist: create it first", parent.display());
            return Err(Failure::said(line));
        }
        Err(error) => return Err(said(parent, "cannot be accessed")(error)),
    };
    if let Ok(found) = std::fs::symlink_metadata(path) {
        if found.is_symlink() {
            let line = format!("{shown} is a symbolic link: use the directory that it points to");
            return Err(Failure::said(line));
        }
        if found.dev() != around.dev() {
            let line =
                format!("{shown} is a mount point and cannot be replaced: use a subdirectory");
            return Err(Failure::said(line));
        }
    }
    let mut name = name.to_os_string();
    name.push(".");
    name.push(end);
    Ok(path.with_file_name(name))
}

/// Gives what is whole and synced its name, durably.
///
/// # Errors
/// The system's.
pub fn put_in_place(from: &Path, to: &Path) -> Result<(), Failure> {
    RealDisk.rename(from, to).map_err(said(to, "cannot be renamed"))?;
    let parent = parent_of(to);
    RealDisk.sync_dir(parent).map_err(said(parent, "cannot be synced"))
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// A failed call on a file as a line.
pub fn said(path: &Path, what: &str) -> impl FnOnce(io::Error) -> Failure {
    let line = format!("{} {what}", path.display());
    move |error| Failure::said(format!("{line}: {error}"))
}

/// A refused backup as a line.
#[expect(clippy::needless_pass_by_value, reason = "it is what map_err hands over")]
pub fn of_archive(error: ArchiveError) -> Failure {
    Failure::said(error.to_string())
}

/// What a backup covers, for a message.
pub fn scope(manifest: &Manifest) -> String {
    match manifest.members.iter().filter(|member| member.name.ends_with("/GROUP")).count() {
        0 => format!("everything up to entry {}", manifest.index),
        others => format!("everything in {} Raft groups", others + 1),
    }
}

fn told(manifest: &Manifest, to: &Path) -> String {
    let files = counted(manifest.members.len() as u64, "file");
    let (scope, bytes) = (scope(manifest), manifest.bytes());
    let place =
        if to == Path::new("-") { "standard output".to_owned() } else { to.display().to_string() };
    format!("{scope}: {files}, {bytes} bytes, in {place}")
}

/// Opens a file to be read.
///
/// # Errors
/// The system's.
pub fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(said(path, "cannot be opened"))
}
