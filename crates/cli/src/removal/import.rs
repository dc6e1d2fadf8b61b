//! `queen import`. Its position is the number of items that are stored and a checksum of their lines, so that it resumes only
//! the same file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use queen_record::hash::Checksum;
use queen_transfer::{End, Header, Item, Kind};
use serde::Deserialize;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::print_line;
use crate::watch::watched;
use crate::{backup, counted, retry};

/// A batch ends at the first message after so many lines or bytes, and in any case at eight times as many.
const BATCH_LINES: u64 = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// More than any node accepts.
const LINE_BYTES_MAX: u64 = 1 << 30;
const CUT_OFF: &str = "the export has no last line, so it is incomplete";

/// The arguments of `queen import`.
#[derive(Debug, clap::Args)]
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
    /// Start from the first line although this export was imported before, as after a purge.
    #[arg(long)]
    again: bool,
    /// The tenant's ID; the default is that of the token, or the default tenant.
    #[arg(long)]
    tenant: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

struct Lines {
    input: Box<dyn BufRead + Send>,
    line: Vec<u8>,
    number: u64,
}

impl Lines {
    /// Reads the next line that is not blank. Returns whether there is one.
    fn advance(&mut self) -> Result<bool, Failure> {
        loop {
            self.line.clear();
            self.number += 1;
            let read = (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line);
            let is_end = read.map_err(|error| self.invalid(&error))? == 0;
            if is_end || !self.line.trim_ascii().is_empty() {
                return Ok(!is_end);
            }
        }
    }

    fn invalid(&self, problem: &dyn std::fmt::Display) -> Failure {
        Failure::said(format!("line {}: {problem}", self.number))
    }

    /// Reads and checks the next item, and returns its kind; `None` at the last line.
    fn item(&mut self) -> Result<Option<Kind>, Failure> {
        if !self.advance()? {
            return Err(Failure::said(CUT_OFF));
        }
        match serde_json::from_slice::<Item>(&self.line) {
            Ok(item) => {
                item.check().map(|_| Some(item.kind)).map_err(|problem| self.invalid(&problem))
            }
            Err(_) if Kind::of(&self.line).is_ok_and(|kind| kind == Kind::End) => Ok(None),
            Err(error) => Err(self.invalid(&error)),
        }
    }
}

/// The input, and its counts if it is a regular file.
fn open(path: &Path) -> Result<(Lines, Option<End>), Failure> {
    let lines = |input: Box<dyn Read + Send>| Lines {
        input: Box::new(BufReader::with_capacity(BATCH_BYTES, input)),
        line: Vec::new(),
        number: 0,
    };
    if path == Path::new("-") {
        return Ok((lines(Box::new(io::stdin())), None));
    }
    let file = backup::open(path)?;
    let end = last_line(&file).map_err(backup::said(path, "cannot be read"))?.map(|line| {
        serde_json::from_slice(&line)
            .ok()
            .filter(|end: &End| end.kind == Kind::End)
            .ok_or_else(|| Failure::said(CUT_OFF))
    });
    Ok((lines(Box::new(file)), end.transpose()?))
}

fn last_line(file: &File) -> io::Result<Option<Vec<u8>>> {
    let (metadata, mut tail) = (file.metadata()?, vec![0; 4096]);
    if !metadata.is_file() {
        return Ok(None);
    }
    let read = file.read_at(&mut tail, metadata.len().saturating_sub(4096))?;
    tail.truncate(read);
    Ok(tail.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().map(<[u8]>::to_vec))
}

#[derive(Deserialize)]
struct Position {
    position: String,
}

pub(super) fn run(args: &Import) -> Result<(), Failure> {
    let (mut lines, end) = open(&args.file)?;
    lines.advance()?;
    let mut header: Header = serde_json::from_slice(&lines.line)
        .map_err(|error| lines.invalid(&format_args!("this is not an export: {error}")))?;
    let (id, _) = header.scope().map_err(|problem| lines.invalid(&problem))?;
    header.queue = args.queue.clone().unwrap_or(header.queue);
    let node = Node::new(&args.connection)?;
    let what = end.map_or_else(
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
    args.confirmation.ask(&format!("this imports {what} into queue {}{options}", header.queue))?;
    let send = |call: Call| {
        let call = args
            .tenant
            .iter()
            .fold(call.repeatable(), |call, tenant| call.header("x-queen-tenant", tenant.clone()));
        Ok(retry::patiently(|| node.call(&call))?.read::<Position>()?.position)
    };
    let position = send(
        Call::post(&["api", "v1", "imports"], &header)?
            .query_some("again", args.again.then_some(true))
            .query_some("replaceOptions", args.replace_options.then_some(true)),
    )?;
    let call = Call::bare_post(&["api", "v1", "imports", &id.to_string(), "lines"])
        .query("queue", &header.queue);
    let call = call.query_some("redeliver", args.redeliver.then_some(true));
    let stored = AtomicU64::new(0);
    let progress = |elapsed: std::time::Duration| {
        format!(
            "{} s: imported {}",
            elapsed.as_secs(),
            counted(stored.load(Ordering::Relaxed), "line")
        )
    };
    let (before, counts) = watched(progress, || {
        copy(&mut lines, position, &stored, |(from, to), batch| {
            send(call.clone().query("from", from).query("to", to).body(batch)).map(drop)
        })
    })
    .map_err(|failure| match (failure, stored.load(Ordering::Relaxed)) {
        (Failure::Said(text), count @ 1..) => Failure::said(format!(
            "{text} ({} stored: run the import again to resume)",
            counted(count, "line")
        )),
        (failure, _) => failure,
    })?;
    let resumed = if before > 0 {
        format!("; {} had been imported before", counted(before, "line"))
    } else {
        String::new()
    };
    print_line(&format!(
        "imported {} and {} into queue {}{resumed}",
        counted(counts.0, "message"),
        counted(counts.1, "dead letter"),
        header.queue
    ))
}

/// Returns the items that were stored before, and the messages and dead letters that it has stored.
fn copy(
    lines: &mut Lines,
    mut position: String,
    stored: &AtomicU64,
    send: impl Fn((&str, &str), Vec<u8>) -> Result<(), Failure>,
) -> Result<(u64, (u64, u64)), Failure> {
    let other = || {
        Failure::said(
            "this export was imported before with other lines: use the same file, or start over with --again",
        )
    };
    let before: u64 = if position.is_empty() {
        0
    } else {
        position.split(':').next().and_then(|count| count.parse().ok()).ok_or_else(other)?
    };
    let (mut sum, mut count, mut counts, mut batch) = (Checksum::new(), 0, (0, 0), Vec::new());
    loop {
        let (kind, here) =
            (lines.item()?, |sum: &Checksum| format!("{count}:{:016x}", sum.value()));
        if count == before && before > 0 && here(&sum) != position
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
            || batch.len() >= usize::from(times) * BATCH_BYTES;
        if !batch.is_empty() && (is_full || kind.is_none()) {
            let to = here(&sum);
            send((&position, &to), std::mem::take(&mut batch))?;
            stored.store(count, Ordering::Relaxed);
            position = to;
        }
        let Some(kind) = kind else { break };
        let line = lines.line.trim_ascii();
        sum.update(line);
        count += 1;
        if count > before {
            batch.extend([line, b"\n"].into_iter().flatten());
            *if kind == Kind::Message { &mut counts.0 } else { &mut counts.1 } += 1;
        }
    }
    if lines.advance()? {
        return Err(lines.invalid(&"this follows the last line: import each export by itself"));
    }
    Ok((before, counts))
}
