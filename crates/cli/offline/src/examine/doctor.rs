//! `queen doctor DIR`: the examination as a table or as JSON, with its progress and its exit code.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use queen_cli::watch::watched;
use queen_config::{Environment, Settings};
use queen_doctor::{
    Figures, Finding, Progress, RecoveryOptions, Report, Severity, Stage, StoreKind, Target,
    Verdict, examine,
};
use queen_io::{Clock, RealDisk, SystemClock};
use queen_record::ids::Micros;
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;
use queen_terminal::table::{Column, Table, or_dash};
use serde_json::{Value, json};

use super::lock;
use crate::{directory, groups};

/// A node would start, and something was found all the same. 2 says that the arguments are wrong.
const EXIT_FINDINGS: u8 = 3;

/// Exit code 0: a node would start, and no problems were found. 1: a node would not start, or the directory cannot be
/// checked. 3: a node would start, but data is damaged or needs repair, or the directory contains no node data.
///
/// If `QUEEN_ENCRYPTION_KEY` is set, it is checked against the directory. `QUEEN_QLOG_VERIFY_BYTES`,
/// `QUEEN_DAMAGE_ACCEPTED` and `QUEEN_RAFT_APPLY_SKIP` apply as they do at startup.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The data directory (`QUEEN_RAFT_DIR`). It is not modified.
    dir: PathBuf,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args, environment: &Environment) -> Result<ExitCode, Failure> {
    let target = target(&lock::resolved(&args.dir), environment)?;
    let _lock = lock::take(&target.dir)?;
    directory::check_finished(&target.dir)
        .map_err(|error| Failure::said(queen_cli::fatal::text(&error)))?;
    let reports = groups::examine(&target.dir, &args.dir, environment)?;
    match show(&reports, &target.dir, args.json) {
        // The verdict stands, whoever has stopped reading.
        Ok(()) | Err(Failure::ReaderGone) => {}
        Err(failure) => return Err(failure),
    }
    Ok(groups::exit_code(&reports))
}

/// What is examined, under the settings of a start.
///
/// # Errors
/// The settings are wrong.
pub(crate) fn target(dir: &Path, environment: &Environment) -> Result<Target, Failure> {
    let said = |error: anyhow::Error| Failure::said(queen_cli::fatal::text(&error));
    let settings = Settings::read(environment).map_err(said)?;
    Ok(Target {
        dir: dir.to_path_buf(),
        store: StoreKind::Lmdb,
        key: settings.encryption_key().map_err(said)?,
        now: Micros(SystemClock::new().wall_us()),
        hash_window_min_s: i64::try_from(settings.txn_window_min_s).unwrap_or(i64::MAX),
    })
}

/// The verdict as an exit code.
pub(crate) fn exit_code(report: &Report) -> ExitCode {
    match (report.starts(), report.is_clean()) {
        (false, _) => ExitCode::FAILURE,
        (true, true) => ExitCode::SUCCESS,
        (true, false) => ExitCode::from(EXIT_FINDINGS),
    }
}

fn show(reports: &[Report], dir: &Path, json: bool) -> Result<(), Failure> {
    let mut output = Output::new();
    match reports {
        _ if !json => groups::print(reports, dir, &mut output)?,
        [report] => output.json_of(&document(report))?,
        _ => output.json_of(&json!({
            "starts": reports.iter().all(Report::starts),
            "clean": reports.iter().all(Report::is_clean),
            "groups": reports.iter().map(document).collect::<Vec<_>>(),
        }))?,
    }
    output.flush()
}

/// Examines on another thread and shows on standard error how far it is.
pub(crate) fn examine_watched(
    target: &Target,
    environment: &Environment,
    group: usize,
) -> std::io::Result<Report> {
    let skips = environment.skips_in(group).map_err(std::io::Error::other)?;
    let settings = Settings::read(environment).map_err(std::io::Error::other)?;
    let progress = Progress::new();
    let shown = progress.clone();
    watched(
        |elapsed| state_of(&shown, elapsed),
        move || {
            let disk: Arc<dyn queen_io::Disk> = Arc::new(RealDisk);
            let options = RecoveryOptions {
                verify_bytes: settings.verify_bytes.0,
                damage_accepted: &settings.damage_accepted_in(group),
                skips: &skips,
            };
            examine(&disk, target, options, &progress)
        },
    )
}

/// How far an examination is, as a line.
pub(crate) fn state_of(progress: &Progress, elapsed: Duration) -> String {
    let (read, total) = (progress.read_bytes() >> 20, progress.total_bytes() >> 20);
    let seconds = elapsed.as_secs();
    match progress.stage() {
        Stage::Start => format!("{seconds} s: simulating startup, {read} MiB read"),
        Stage::Read => format!("{seconds} s: verifying all data, {read} of {total} MiB"),
        Stage::Done => format!("{seconds} s: done"),
    }
}

pub(crate) fn print(report: &Report, dir: &Path, output: &mut Output) -> Result<(), Failure> {
    if !report.findings.is_empty() {
        let mut table = Table::new(&[
            Column::Text("FINDING"),
            Column::Text("FILE"),
            Column::Number("BYTE"),
            Column::Text("WHAT"),
        ]);
        for found in &report.findings {
            let file = found.file.strip_prefix(dir).unwrap_or(&found.file).display().to_string();
            let what = without_place(found);
            table.row(&[&found.severity.name(), &file, &or_dash(found.offset), &what]);
        }
        output.table(&table, "")?;
        output.line("")?;
    }
    let Figures { files, bytes, rows, queues, partitions, records, messages, encrypted, entries } =
        report.figures;
    output.line(&format!(
        "read {files} files, {bytes} bytes: {rows} rows of the store, {records} records with {messages} messages \
         ({encrypted} encrypted) and {entries} entries"
    ))?;
    match &report.verdict {
        Verdict::Starts { applied, durable, cut_entries, cut_bytes } => {
            output.line(&format!(
                "a node would start: {queues} queues, {partitions} partitions, last entry {applied}, checkpoint at entry {durable}"
            ))?;
            if *cut_bytes > 0 {
                let what = match cut_entries {
                    0 => "of an incomplete record".to_owned(),
                    1 => "of 1 entry".to_owned(),
                    count => format!("of {count} entries"),
                };
                output.line(&format!(
                    "startup would truncate {cut_bytes} bytes {what}: either an unacknowledged write, or one that \
                     was damaged after it was acknowledged"
                ))?;
            }
        }
        Verdict::Refuses(_) => output.line("a node would NOT start")?,
    }
    // What a start that refuses would say of the rest helps nobody yet.
    let advised = if report.starts() { Severity::Damage } else { Severity::Refuses };
    if let Some(found) = report.findings.iter().find(|found| found.severity == advised) {
        output.line(&format!("{}: {}", advised.name(), found.advice))?;
    }
    Ok(())
}

/// The text of a finding; a refusal's own text is the FATAL line of the start.
fn without_place(found: &Finding) -> String {
    match found.severity {
        Severity::Refuses => format!("FATAL: {}", found.what),
        _ => found.what.clone(),
    }
}

/// A report as JSON.
pub(crate) fn document(report: &Report) -> Value {
    let finding = |found: &Finding| {
        json!({
            "severity": found.severity.name(),
            "file": found.file.display().to_string(),
            "offset": found.offset,
            "what": found.what,
            "advice": found.advice,
        })
    };
    let figures = report.figures;
    let mut document = json!({
        "starts": report.starts(),
        "clean": report.is_clean(),
        "findings": report.findings.iter().map(finding).collect::<Vec<_>>(),
        "figures": {
            "files": figures.files,
            "bytes": figures.bytes,
            "rows": figures.rows,
            "queues": figures.queues,
            "partitions": figures.partitions,
            "records": figures.records,
            "messages": figures.messages,
            "encrypted": figures.encrypted,
            "entries": figures.entries,
        },
    });
    let more = match &report.verdict {
        Verdict::Starts { applied, durable, cut_entries, cut_bytes } => json!({
            "applied": applied,
            "durable": durable,
            "cutEntries": cut_entries,
            "cutBytes": cut_bytes,
        }),
        Verdict::Refuses(text) => json!({ "fatal": text }),
    };
    if let (Some(document), Value::Object(more)) = (document.as_object_mut(), more) {
        document.extend(more);
    }
    document
}
