//! `queen restore`: a data directory made of a backup.
//!
//! It grows beside its place, is verified against the backup's sums and examined by the doctor, and only then gets its
//! name. An interrupted restore is begun again with the same command; what is there is compared and not written twice.

mod destination;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use queen_archive::{ArchiveError, Manifest, Place, Progress, read_archive, read_directory};
use queen_cli::backup::{of_archive, open, said, scope, take_dir};
use queen_cli::watch::{copying, watched};
use queen_cli::{counted, ended};
use queen_config::Environment;
use queen_doctor::Verdict;
use queen_io::{Disk, RealDisk};
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;

use crate::examine::doctor;
use crate::groups;
use destination::Destination;
pub(crate) use destination::is_unfinished;

/// Exit code 0: restored, and no problems were found. 1: nothing was restored. 3: restored, with problems that do not
/// prevent a node from starting.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen restore --from queen.tar --to /var/lib/queen/raft
  zstd -dc queen.tar.zst | queen restore --from - --to ./queen-data

If the restore is interrupted, run the same command to resume. If payloads are encrypted, set QUEEN_ENCRYPTION_KEY.")]
pub struct Args {
    /// The backup: a file, a directory, or `-` for standard input.
    #[arg(long, value_name = "FILE.tar|DIR|-")]
    from: PathBuf,
    /// Destination data directory; must not exist, or be empty except for `lost+found`. It may be a mount point.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

/// Does it.
pub fn run(args: &Args, environment: &Environment) -> ExitCode {
    ended(restore(args, environment))
}

fn restore(args: &Args, environment: &Environment) -> Result<ExitCode, Failure> {
    let to = &*args.to;
    let destination = Destination::prepare(to)?;
    let growing = destination.staging.clone();
    // The settings first: a wrong key costs no copy.
    doctor::target(&growing, environment)?;
    let _lock = take_dir(&growing)?;
    // An interrupted restore may have marked the files already, and the mark is no part of the backup.
    crate::mark_restored::unmark(&growing)?;
    let manifest = unpack(&args.from, &growing).inspect_err(|_| {
        // What was unpacked is gone on with; of what was no backup nothing is left. This fails where there is something.
        drop(RealDisk.remove_dir(&growing));
    })?;
    let reports = groups::examine(&growing, &growing, environment)?;
    let mut output = Output::new();
    let refusing = reports.iter().find(|report| !report.starts());
    if let Some(Verdict::Refuses(text)) = refusing.map(|report| &report.verdict) {
        let growing = growing.display();
        return Err(Failure::said(format!(
            "the backup is complete, but a node would not start from it ({text}); the restored files are in {growing}"
        )));
    }
    crate::mark_restored::mark(&growing)?;
    destination.commit()?;
    let files = counted(manifest.members.len() as u64, "file");
    let (scope, bytes) = (scope(&manifest), manifest.bytes());
    output.line(&format!("restored {scope}: {files}, {bytes} bytes, in {}", to.display()))?;
    groups::print(&reports, &growing, &mut output)?;
    crate::mark_restored::print_overdue(to, environment, &mut output)?;
    output.flush()?;
    Ok(groups::exit_code(&reports))
}

pub(crate) fn unpack(from: &Path, growing: &Path) -> Result<Manifest, Failure> {
    let progress = Progress::new();
    let mut place = Place::new(&RealDisk, growing).with_sync_threads().map_err(of_archive)?;
    let archive = match from {
        from if from == Path::new("-") => None,
        from if from.is_dir() => {
            let read = || read_directory(&RealDisk, from, &mut place, &progress);
            return watched(|elapsed| copying(&progress, elapsed), read).map_err(of_archive);
        }
        from => Some(archive_file(from)?),
    };
    let read = || -> Result<Manifest, ArchiveError> {
        match archive {
            Some(mut file) => read_archive(&mut file, &mut place, &progress),
            None => read_archive(&mut io::stdin().lock(), &mut place, &progress),
        }
    };
    watched(|elapsed| copying(&progress, elapsed), read).map_err(of_archive)
}

/// Opens the file of a backup, which is not packed.
fn archive_file(from: &Path) -> Result<File, Failure> {
    use std::os::unix::fs::FileExt;
    let file = open(from)?;
    let mut head = [0; 4];
    let read = file.read_at(&mut head, 0).map_err(said(from, "cannot be read"))?;
    let unpack = match head.get(..read).unwrap_or_default() {
        [0x1f, 0x8b, ..] => "gzip -dc",
        [0x28, 0xb5, 0x2f, 0xfd] => "zstd -dc",
        [0xfd, b'7', b'z', b'X'] => "xz -dc",
        [b'B', b'Z', b'h', _] => "bzip2 -dc",
        _ => return Ok(file),
    };
    let from = from.display();
    Err(Failure::said(format!(
        "{from} is compressed: decompress it in a pipe, for example `{unpack} {from} | queen restore --from - --to DIR`"
    )))
}
