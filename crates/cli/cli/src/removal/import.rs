//! `queen import`. Its position is the number of items that are stored and a checksum of their lines, so that it resumes only
//! the same file.

mod batch;
mod file;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use queen_record::hash::Checksum;
use queen_transfer::{ConsumedRuns, Kind};
use serde::Deserialize;

use self::batch::{Line, Sender};
use self::file::ExportFile;
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::interrupt::OnSignal;
use crate::node::{Call, Connection, Node};
use crate::output::print_line;
use crate::watch::watched;
use crate::{counted, escape, note, retry};

/// A batch ends at the first message after so many lines or bytes, and in any case at eight times as many.
const BATCH_LINES: u64 = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// It also ends after so many group names. A node takes twice as many.
const BATCH_NAMES: usize = 1 << 16;

/// The arguments of `queen import`.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Import {
    /// The file that `queen export` wrote, or `-` for standard input.
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
    /// Import into this queue instead of the exported one.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Where a partition has unconsumed messages already, let its groups also receive the imported ones that they had consumed.
    #[arg(long)]
    redeliver: bool,
    /// Give a queue that exists the options of the export. Their retention then applies to the messages that it has.
    #[arg(long)]
    replace_options: bool,
    /// Also set the export's timers, such as delayed jobs. Those that are overdue fire at once.
    #[arg(long)]
    timers: bool,
    /// Start from the first line although this export was imported before, as after a purge. To
    /// resume an interrupted run, leave it out.
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// The response to one request, or the sum of all.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    position: String,
    #[serde(default)]
    created_groups: BTreeSet<String>,
    #[serde(default)]
    skipped_groups: BTreeSet<String>,
    #[serde(default)]
    known_dead_letters: u64,
}

impl Report {
    fn add(&mut self, other: Self) {
        self.position = other.position;
        self.created_groups.extend(other.created_groups);
        self.skipped_groups.extend(other.skipped_groups);
        self.known_dead_letters += other.known_dead_letters;
    }

    /// What the import has done besides storing lines. Each remark starts with a semicolon.
    fn remarks(&self) -> String {
        let mut text = String::new();
        if self.known_dead_letters > 0 {
            text = format!("; it had {} already", counted(self.known_dead_letters, "dead letter"));
        }
        for (verb, groups, reason) in [
            ("created", &self.created_groups, ""),
            ("skipped", &self.skipped_groups, ", which the queue does not have"),
        ] {
            if !groups.is_empty() {
                let names: Vec<_> = groups.iter().map(|name| escape::text(name)).collect();
                let noun = if names.len() == 1 { "group" } else { "groups" };
                write!(text, "; {verb} {noun} {}{reason}", names.join(", ")).unwrap_or_default();
            }
        }
        text
    }
}

/// How to go on once the import has begun, without storing a line twice.
fn resume_advice(has_restarted: bool, is_piped: bool) -> String {
    // Another --again would forget the position, and a new export has no position.
    let how = if has_restarted { "without --again" } else { "again" };
    let input = if is_piped { ", with the same export and not a new one" } else { "" };
    format!("run the import {how} to resume{input}")
}

pub(super) fn run(args: &Import) -> Result<(), Failure> {
    let (mut file, mut header, end) = ExportFile::open(&args.file)?;
    let (id, _) = header.scope().map_err(|problem| file.invalid(&problem))?;
    header.queue = args.queue.clone().unwrap_or(header.queue);
    let node = Node::for_tenant_routes(&args.connection)?;
    let what = end.as_ref().map_or_else(
        || "the input".to_owned(),
        |end| {
            format!(
                "{} and {}",
                counted(end.messages, "message"),
                counted(end.dead_letters, "dead letter")
            )
        },
    );
    let options = if args.replace_options {
        format!(", and replaces its options with {}", serde_json::json!(header.options))
    } else {
        String::new()
    };
    let timers = if args.timers { ", sets the export's timers" } else { "" };
    let queue = &header.queue;
    args.confirmation.ask(&format!("this imports {what} into queue {queue}{timers}{options}"))?;
    let resume = Call::post(&["api", "v1", "imports"], &header)?.repeatable();
    // The node may not have restarted the import yet, so `--again` is still needed.
    let starting =
        OnSignal::say("interrupted before the first line: run the same command again".into())?;
    let begin = resume
        .clone()
        .query_some("again", args.again.then_some(true))
        .query_some("replaceOptions", args.replace_options.then_some(true));
    let mut report: Report = retry::patiently(|| node.call(&begin))?.read()?;
    let advice = resume_advice(args.again, end.is_none());
    drop(starting);
    let on_signal = OnSignal::say(format!("interrupted: {advice}{}", report.remarks()))?;
    let call = Call::bare_post(&["api", "v1", "imports", &id.to_string(), "lines"])
        .query("queue", &header.queue);
    let call = call.query_some("redeliver", args.redeliver.then_some(true));
    let call = call.query_some("timers", args.timers.then_some(true));
    let stored = AtomicU64::new(0);
    let progress = |elapsed: std::time::Duration| {
        format!(
            "{} s: imported {}",
            elapsed.as_secs(),
            counted(stored.load(Ordering::Relaxed), "line")
        )
    };
    let mut sender = Sender {
        node: &node,
        resume,
        lines: call.repeatable(),
        stored: &stored,
        report: &mut report,
    };
    let copied = watched(progress, || copy(&mut file, &mut sender, args.timers));
    drop(on_signal);
    let remarks = report.remarks();
    let Copied { before, messages, letters, timers } =
        copied.map_err(|failure| match (failure, stored.load(Ordering::Relaxed)) {
            // The first batch may be stored although its request has failed.
            (Failure::Said(text), count) if count > 0 || args.again => {
                let count = counted(count, "line");
                Failure::said(format!("{text} ({count} stored: {advice}){remarks}"))
            }
            (Failure::Said(text), _) => Failure::said(text + &remarks),
            (failure, _) => failure,
        })?;
    let resumed = if before > 0 {
        format!("; {} had been imported before", counted(before, "line"))
    } else {
        String::new()
    };
    let timers = match counted(timers, "timer") {
        _ if timers == 0 => String::new(),
        timers if args.timers => format!("; set {timers}"),
        timers => format!("; skipped {timers}: to set them, import the same export with --timers"),
    };
    print_line(&format!(
        "imported {} and {} into queue {}{resumed}{remarks}{timers}",
        counted(messages, "message"),
        counted(letters, "dead letter"),
        header.queue
    ))
}

fn position_at(count: u64, sum: &Checksum) -> String {
    format!("{count}:{:016x}", sum.value())
}

/// The number of items that an earlier run has stored, and of each kind that this one has read.
#[derive(Default)]
struct Copied {
    before: u64,
    messages: u64,
    letters: u64,
    timers: u64,
}

fn copy(
    file: &mut ExportFile,
    sender: &mut Sender<'_>,
    sets_timers: bool,
) -> Result<Copied, Failure> {
    let position = sender.report.position.clone();
    let stored = sender.stored;
    let other = || {
        Failure::said(
            "this export was imported before with other lines: use the same file, or purge what was imported and start over with --again",
        )
    };
    let before: u64 = if position.is_empty() {
        0
    } else {
        position.split(':').next().and_then(|count| count.parse().ok()).ok_or_else(other)?
    };
    let (mut sum, mut count, mut batch) = (Checksum::new(), 0, Vec::new());
    let mut copied = Copied { before, ..Copied::default() };
    let mut runs = ConsumedRuns::default();
    let (mut warned, mut names) = (BTreeSet::new(), 0);
    let mut bytes = 0;
    let mut last_message = None;
    loop {
        let item = file.item()?;
        let kind = item.as_ref().map(|item| item.kind);
        if count == before && before > 0 && position_at(count, &sum) != position
            || count < before && kind.is_none()
        {
            return Err(other());
        }
        if count == before {
            stored.store(count, Ordering::Relaxed);
        }
        // A dead letter stays with its message.
        let times = if kind == Some(Kind::DeadLetter) { 8_u8 } else { 1 };
        let is_full = count - stored.load(Ordering::Relaxed) >= u64::from(times) * BATCH_LINES
            || bytes >= usize::from(times) * BATCH_BYTES
            || names >= usize::from(times) * BATCH_NAMES;
        if !batch.is_empty() && (is_full || kind.is_none()) {
            sender.send(&std::mem::take(&mut batch))?;
            (bytes, names) = (0, 0);
        }
        let Some(mut item) = item else { break };
        sum.update(file.text().as_bytes());
        count += 1;
        // The node does the same, but sees only one batch.
        let behind = runs.correct(&mut item);
        if count <= before {
            continue;
        }
        *match item.kind {
            Kind::Message => &mut copied.messages,
            Kind::Timer => &mut copied.timers,
            _ => &mut copied.letters,
        } += 1;
        // The position stays before them, so that a later run can set them.
        if item.kind == Kind::Timer && !sets_timers {
            continue;
        }
        let mut text = if behind.is_empty() {
            file.text().as_bytes().to_vec()
        } else {
            serde_json::to_vec(&item).map_err(|error| file.invalid(&error))?
        };
        text.push(b'\n');
        bytes += text.len();
        let message = Some((item.partition.clone(), item.transaction_id.clone()));
        let follows_its_message = item.kind == Kind::DeadLetter && message == last_message;
        if item.kind == Kind::Message {
            last_message = message;
        }
        batch.push(Line { text, follows_its_message, position: position_at(count, &sum) });
        names += item.readers().count();
        for group in behind.into_iter().filter(|group| warned.insert(group.clone())) {
            note(&format!(
                "warning: line {}: group {group:?} receives this message and others like it again, because an earlier line of the \
                 partition lacks the group in consumedBy",
                file.line.number
            ));
        }
    }
    file.finish()?;
    Ok(copied)
}
