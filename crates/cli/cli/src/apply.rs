//! `queen apply`: shows the changes that `queen_apply` plans, confirms the risky ones, and sends them.

use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use queen_apply::{Change, Document, Request};

use crate::backup::{open, said};
use crate::confirm::{Confirmation, is_interactive};
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::{counted, escape, input, note, retry};

const FILE_BYTES_MAX: u64 = 64 << 20;

/// The arguments of `queen apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen apply --print > queues.toml
  queen apply queues.toml
  queen apply --check queues.toml

The file is TOML:

  [queues.orders]
  options = { preset = "jobs", retryLimit = 5 }
  limits.perKey.maxInFlight = 4
  groups.billing.start = "all"
  groups.audit.where = "data.amount > 100"
  timers.nightly = { cron = "0 3 * * *", payload = '{"job":"settle"}' }

Whatever the file omits stays as it is. Nothing is deleted, and no cursor moves. A change that can lose or repeat
messages needs a confirmation."#)]
pub struct Args {
    /// The file, or `-` for standard input.
    #[arg(required_unless_present = "print")]
    file: Option<PathBuf>,
    /// Only show the differences, and exit with 1 if there are any.
    #[arg(long)]
    check: bool,
    /// Write the current state as such a file to standard output.
    #[arg(long, conflicts_with_all = ["file", "check"])]
    print: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let document = args.file.as_deref().map(read).transpose()?;
    let node = Node::new(&args.connection)?;
    let get = |request: &Request| match retry::patiently(|| node.call(&call_of(request))) {
        Err(error) if error.is_missing() => Ok(None),
        reply => reply.map(|reply| Some(reply.into_body())).map_err(|error| error.text),
    };
    let Some(document) = document else {
        return print(&Document::fetch(&get).map_err(Failure::said)?);
    };
    let changes = document.plan(&get).map_err(Failure::said)?;
    warn(&document.warnings(&get));
    let conflicts = document.conflicts(&get).map_err(Failure::said)?;
    warn(&conflicts);
    if changes.is_empty() {
        if conflicts.is_empty() {
            return print_line("nothing differs");
        }
        let text = format!("apply cannot remove {}", counted(conflicts.len() as u64, "difference"));
        return if args.check { Err(Failure::said(text)) } else { print_line(&text) };
    }
    show(&changes)?;
    let count = counted(changes.len() as u64, "change");
    if args.check {
        return Err(Failure::said(format!("the file needs {count}")));
    }
    // The answer applies only to the changes that were shown.
    if confirm(&args.confirmation, &changes)?
        && document.plan(&get).map_err(Failure::said)? != changes
    {
        return Err(Failure::said("the state has changed meanwhile: run the command again"));
    }
    for (done, change) in changes.iter().enumerate() {
        send(&node, change).map_err(|error| {
            Failure::said(format!(
                "{}: {}; applied {done} of {count}, and another run continues with the rest",
                change.subject, error.text
            ))
        })?;
    }
    for change in changes.iter().filter(|change| change.is_sent_again) {
        send(&node, change)
            .map_err(|error| Failure::said(format!("{}: {}", change.subject, error.text)))?;
    }
    print_line(&format!("applied {count}"))
}

/// Returns whether it has waited for an answer.
fn confirm(confirmation: &Confirmation, changes: &[Change]) -> Result<bool, Failure> {
    let is_risky = changes.iter().any(|change| !change.risks.is_empty());
    if is_risky {
        confirmation.ask("the changes that are marked with ! can lose or repeat messages")?;
    }
    let cautions: Vec<_> = changes
        .iter()
        .flat_map(|change| change.cautions.iter().map(|it| format!("{}: {it}", change.subject)))
        .collect();
    if !cautions.is_empty() {
        confirmation.ask_or_warn(&cautions.join("; "))?;
    }
    Ok((is_risky || !cautions.is_empty()) && !confirmation.yes && is_interactive())
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        note(&format!("warning: {warning}"));
    }
}

fn send(node: &Node, change: &Change) -> Result<(), CallError> {
    retry::patiently(|| node.call(&call_of(&change.request))).map(drop)
}

fn read(path: &Path) -> Result<Document, Failure> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(open(path)?) };
    let mut text = String::new();
    input::to_utf8(source)
        .and_then(|decoded| decoded.take(FILE_BYTES_MAX + 1).read_to_string(&mut text))
        .map_err(said(path, "cannot be read"))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(Failure::said(format!("{} is larger than 64 MiB", path.display())));
    }
    Document::parse(&text).map_err(|error| Failure::said(format!("{}: {error}", path.display())))
}

/// A closed pipe is a failure here: otherwise the command would succeed without having applied anything.
fn show(changes: &[Change]) -> Result<(), Failure> {
    let mut output = Output::new();
    let shown = changes.iter().try_for_each(|change| {
        output.line(&escape::text(&change.subject))?;
        let differences = change.differences.iter().map(|line| format!("    {line}"));
        let risks = change.risks.iter().chain(&change.cautions).map(|risk| format!("  ! {risk}"));
        differences.chain(risks).try_for_each(|line| output.line(&escape::text(&line)))
    });
    shown.and_then(|()| output.flush()).map_err(|failure| match failure {
        Failure::ReaderGone => Failure::said("standard output is closed: nothing was changed"),
        said @ Failure::Said(_) => said,
    })
}

fn print(document: &Document) -> Result<(), Failure> {
    let (mut output, is_terminal) = (Output::new(), io::stdout().is_terminal());
    for line in document.to_toml().map_err(Failure::said)?.lines() {
        output.line(&if is_terminal { escape::text(line) } else { line.into() })?;
    }
    output.flush()?;
    warn(document.omissions());
    for timer in document.timers_without_payload() {
        note(&format!("warning: the payload of {timer} is not JSON, so the file omits it"));
    }
    Ok(())
}

/// Every request of a plan is safe to repeat.
fn call_of(request: &Request) -> Call {
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
    let mut call = Call::new(request.method, &path).repeatable();
    if let Some(body) = &request.body {
        call = call.body(body.to_string().into_bytes());
    }
    request.query.iter().fold(call, |call, (name, value)| call.query(name, value))
}
