//! `queen relayout`: a data directory made of another one, with its queues spread over another number of logs.
//!
//! The work is in `queen_relayout`; here are the locks, the names, and what is printed.

use std::io;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use queen_cli::backup::{beside, put_in_place, said, take_dir};
use queen_cli::watch::watched;
use queen_cli::{counted, ended};
use queen_config::{Environment, Settings};
use queen_groups::layout;
use queen_io::{Disk, RealDisk};
use queen_record::layout::{LANES_MAX, Layout, SHARDS_MAX, Shards};
use queen_relayout::{Job, Outcome, Progress, Report, Stage, relayout};
use queen_store::{Checkpoint, LmdbOptions, LmdbStore, StoreError};
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;
use serde_json::{Value, json};

use crate::examine::{doctor, lock};
use crate::groups;

/// The arguments of `queen relayout`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen relayout --from /var/lib/queen/raft --to /var/lib/queen/raft.new --shards 4
  queen relayout --from ./queen-data --to ./queen-data.new --shards 0 --lanes 2

Stop the node first. DIR is not modified. The copy is written to NEWDIR.partial, which needs space for all live data, and
is renamed to NEWDIR after it is synced and verified. The commands to switch directories are printed at the end. If the
command is interrupted, run it again. If payloads are encrypted, set QUEEN_ENCRYPTION_KEY.

Shared logs need fewer syncs when writes span many queues. With one log per queue, disk space is reclaimed for each queue
separately. QUEEN_QLOG_SHARDS applies only to new data directories.

Exit codes:
  0  NEWDIR was created and verified against DIR.
  1  The copy failed.
  2  Invalid arguments.")]
pub struct Args {
    /// Source data directory. It is not modified.
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Destination directory; must be empty or not exist.
    #[arg(long, value_name = "NEWDIR")]
    to: PathBuf,
    /// Number of logs shared by all queues; 0 is one log per queue.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=i64::from(SHARDS_MAX)))]
    shards: u32,
    /// Number of logs per queue when logs are not shared; defaults to the current number.
    #[arg(long, value_name = "N", value_parser = lanes)]
    lanes: Option<NonZeroU32>,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

fn lanes(text: &str) -> Result<NonZeroU32, String> {
    let number = text.parse::<NonZeroU32>().ok().filter(|number| number.get() <= LANES_MAX);
    number.ok_or_else(|| format!("1 to {LANES_MAX}"))
}

/// Does it.
pub fn run(args: &Args, environment: &Environment) -> ExitCode {
    ended(make(args, environment))
}

fn make(args: &Args, environment: &Environment) -> Result<ExitCode, Failure> {
    let settings = Settings::read(environment);
    let settings = settings.map_err(|error| Failure::said(queen_cli::fatal::text(&error)))?;
    let from = doctor::target(&lock::resolved(&args.from), environment)?;
    let _pinned_old = lock::pin(&from.dir)?;
    let _old = lock::take(&from.dir)?;
    if !from.qlog_dir().is_dir() && !from.store_dir().is_dir() {
        let dir = args.from.display();
        return Err(Failure::said(format!(
            "{dir} contains no node data: use the directory that contains `qlog` and `store`"
        )));
    }
    let to = lock::resolved(&args.to);
    let partial = beside(&to, "partial")?;
    let to = partial.with_file_name(to.file_name().unwrap_or_default());
    check_apart(&args.from, &to)?;
    let _pinned_new = lock::pin_parent(&to)?;
    let _new = if to.is_dir() { lock::take(&to)? } else { None };
    let job = Job {
        from,
        to: to.clone(),
        shards: Shards::from_number(args.shards).unwrap_or(Shards::None),
        lanes: args.lanes.map(NonZeroU32::get),
        segment_bytes: settings.segment_bytes,
    };
    let count = groups::count(&job.from.dir)?;
    if count > 1 {
        return make_groups(args, job, count);
    }
    let done = {
        let _growing = take_dir(&partial)?;
        let done = relayout_watched(&job);
        remove_if_empty(&partial)?;
        done
    };
    let report = done.map_err(|error| Failure::said(error.to_string()))?;
    match show(&report, &to, args) {
        // The directory is there, whoever has stopped reading.
        Ok(()) | Err(Failure::ReaderGone) => Ok(ExitCode::SUCCESS),
        Err(failure) => Err(failure),
    }
}

/// Copies every Raft group into `NEWDIR.groups`, which gets its name when all are verified.
fn make_groups(args: &Args, mut job: Job, count: usize) -> Result<ExitCode, Failure> {
    let (from, to) = (job.from.dir.clone(), job.to.clone());
    let is_taken = to.read_dir().is_ok_and(|mut entries| entries.next().is_some());
    // A finished copy is compared again. Anything else there is refused with group 0.
    let root = if is_taken { to.clone() } else { beside(&to, "groups")? };
    let mut reports = Vec::new();
    for group in 0..count {
        (job.from.dir, job.to) = (layout::group_dir(&from, group), layout::group_dir(&root, group));
        if let Some(parent) = job.to.parent().filter(|_| group > 0) {
            RealDisk.create_dir(parent).map_err(said(parent, "cannot be created"))?;
        }
        let partial = with_end(&job.to, ".partial");
        let _growing = take_dir(&partial)?;
        let done = relayout_watched(&job);
        remove_if_empty(&partial)?;
        reports.push(done.map_err(|error| Failure::said(format!("Raft group {group}: {error}")))?);
    }
    layout::record(&root, count).map_err(groups::refused)?;
    if !is_taken {
        put_in_place(&root, &to)?;
    }
    match show_groups(&reports, &to, args) {
        Ok(()) | Err(Failure::ReaderGone) => Ok(ExitCode::SUCCESS),
        Err(failure) => Err(failure),
    }
}

fn show_groups(reports: &[Report], to: &Path, args: &Args) -> Result<(), Failure> {
    let (mut output, mut documents) = (Output::new(), Vec::new());
    for (group, report) in reports.iter().enumerate() {
        if args.json {
            documents.push(document(report, to, &args.from));
        } else {
            let (to, from) = (layout::group_dir(to, group), layout::group_dir(&args.from, group));
            print(report, &to, &from, &mut output)?;
        }
    }
    if args.json {
        output.json_of(&json!({"groups": documents}))?;
    } else {
        print_switch(to, &args.from, &mut output)?;
    }
    output.flush()
}

/// The new directory must not lie in the old one, which stays as it is.
fn check_apart(from: &Path, to: &Path) -> Result<(), Failure> {
    let old = from.canonicalize().map_err(said(from, "cannot be accessed"))?;
    let around = to.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let around = around.canonicalize().map_err(said(around, "cannot be accessed"))?;
    if around.join(to.file_name().unwrap_or_default()).starts_with(&old) {
        let (to, from) = (to.display(), from.display());
        return Err(Failure::said(format!(
            "{to} is inside {from}, which must not be modified: choose another path"
        )));
    }
    Ok(())
}

/// What was refused leaves no empty directory behind.
fn remove_if_empty(partial: &Path) -> Result<(), Failure> {
    use io::ErrorKind::{DirectoryNotEmpty, NotFound};
    match RealDisk.remove_dir(partial) {
        Err(error) if matches!(error.kind(), NotFound | DirectoryNotEmpty) => Ok(()),
        removed => removed.map_err(said(partial, "cannot be removed")),
    }
}

fn relayout_watched(job: &Job) -> Result<Report, queen_relayout::RelayoutError> {
    queen_memory::bound();
    let progress = Progress::new();
    let shown = progress.clone();
    watched(
        |elapsed| state_of(&shown, elapsed),
        move || {
            let disk: Arc<dyn Disk> = Arc::new(RealDisk);
            relayout(&disk, &open_store, job, &progress)
        },
    )
}

fn open_store(dir: &Path) -> Result<Box<dyn Checkpoint>, StoreError> {
    let options = LmdbOptions::for_disk(dir.parent().unwrap_or(dir))?;
    Ok(Box::new(LmdbStore::open(dir, options)?))
}

fn state_of(progress: &Progress, elapsed: Duration) -> String {
    let (done, total, seconds) = (progress.done(), progress.total() >> 20, elapsed.as_secs());
    match progress.stage() {
        Stage::Start => format!("{seconds} s: simulating startup"),
        Stage::Copy => format!("{seconds} s: copying, {} of {total} MiB read", done >> 20),
        Stage::Store => format!("{seconds} s: writing the store, {done} rows"),
        Stage::Compare => format!("{seconds} s: comparing, {} of {total} MiB read", done >> 20),
        Stage::Examine => doctor::state_of(progress.doctor(), elapsed),
    }
}

fn show(report: &Report, to: &Path, args: &Args) -> Result<(), Failure> {
    let mut output = Output::new();
    if args.json {
        output.json_of(&document(report, to, &args.from))?;
        return output.flush();
    }
    print(report, to, &args.from, &mut output)?;
    print_switch(to, &args.from, &mut output)?;
    output.flush()
}

fn print(report: &Report, to: &Path, from: &Path, output: &mut Output) -> Result<(), Failure> {
    let (old, new) = report.layouts;
    let (old_logs, new_logs) = report.logs;
    let done = match report.outcome {
        Outcome::Made => "complete",
        Outcome::WasThere => "already complete",
    };
    output.line(&format!(
        "{} is {done}: {} ({new_logs} in use); {} had {} ({old_logs} in use)",
        to.display(),
        of_layout(new),
        from.display(),
        of_layout(old),
    ))?;
    let Report { queues, partitions, records, messages, bytes, dead_bytes, .. } = *report;
    output.line(&format!(
        "{queues} queues, {partitions} partitions, {messages} messages in {records} records of {bytes} bytes; \
         {dead_bytes} bytes of dead data were skipped"
    ))?;
    if report.cut_entries > 0 {
        output.line(&format!(
            "skipped {} after entry {}: not complete in every log, so startup would truncate the same data",
            match report.cut_entries {
                1 => "1 entry".to_owned(),
                count => format!("{count} entries"),
            },
            report.applied
        ))?;
    }
    output.line(&format!(
        "verified: both directories end at entry {}, and all rows (digest {:016x}) and partition records are equal",
        report.applied, report.digest
    ))?;
    doctor::print(&report.doctor, &report_dir(report, to), output)?;
    output.line("")
}

fn print_switch(to: &Path, from: &Path, output: &mut Output) -> Result<(), Failure> {
    let (from_text, to_text) = (quoted(from), quoted(to));
    let kept = quoted(&with_end(from, ".old"));
    output.line(&format!("{} is unchanged. To switch, with the node stopped:", from.display()))?;
    output.line(&format!("  mv {from_text} {kept}"))?;
    output.line(&format!("  mv {to_text} {from_text}"))?;
    output.line(&format!("After you have checked the result:\n  rm -r {kept}"))?;
    output.line("If a node runs on the old directory again, the new one becomes out of date: repeat the relayout.")
}

/// Where the directory was when the doctor looked.
fn report_dir(report: &Report, to: &Path) -> PathBuf {
    match report.outcome {
        Outcome::Made => with_end(to, ".partial"),
        Outcome::WasThere => to.to_path_buf(),
    }
}

fn with_end(path: &Path, end: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(end);
    path.with_file_name(name)
}

fn of_layout(layout: Layout) -> String {
    match (layout.shards(), layout.lanes()) {
        (Shards::Count(count), _) => counted(u64::from(count), "shared log"),
        (Shards::None, 1) => "a log per queue".to_owned(),
        (Shards::None, lanes) => format!("{lanes} logs per queue"),
    }
}

/// A path as a word that no command takes for an option.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let prefix = if text.starts_with('-') { "./" } else { "" };
    queen_shell::quoted(&format!("{prefix}{text}")).into_owned()
}

fn document(report: &Report, to: &Path, from: &Path) -> Value {
    let layout =
        |layout: Layout| json!({ "lanes": layout.lanes(), "shards": layout.shards().number() });
    json!({
        "from": from.display().to_string(),
        "to": to.display().to_string(),
        "made": report.outcome == Outcome::Made,
        "oldLayout": layout(report.layouts.0),
        "newLayout": layout(report.layouts.1),
        "oldLogs": report.logs.0,
        "newLogs": report.logs.1,
        "applied": report.applied,
        "cutEntries": report.cut_entries,
        "queues": report.queues,
        "partitions": report.partitions,
        "records": report.records,
        "messages": report.messages,
        "bytes": report.bytes,
        "deadBytes": report.dead_bytes,
        "digest": format!("{:016x}", report.digest),
        "doctor": doctor::document(&report.doctor),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_what_a_shell_takes() {
        for (path, text) in [
            ("/var/lib/queen", "/var/lib/queen"),
            ("/a b", "'/a b'"),
            ("it's", "\"it's\""),
            ("-x", "./-x"),
        ] {
            assert_eq!(quoted(Path::new(path)), text);
        }
    }
}
