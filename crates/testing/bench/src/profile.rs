//! What one message costs, counted and not timed: the same fixed work with and without callgrind.
//!
//! Instructions, allocations and copies are the difference of two runs, so that the start of the broker is no part of them.
//! A busy machine changes none of these figures.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::drain::{Ask, Drain, Goal};
use crate::load::{End, Load, Shape};
use crate::measure::{Line, Window};
use crate::node::{Node, Program};
use crate::options::{Options, beside, setting};
use crate::scenarios::{Bed, drain_limit, transactions};
use crate::usage::SyncCounter;

/// Count the instructions, allocations, copies, system calls, syncs and bytes per message
///
/// It needs valgrind, and perf for system calls and syncs.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// push-1 and push-100 push over one connection. push-pop-ack adds pops and acks of 10. txn-3q moves 10 messages to two
    /// queues in each transaction
    #[arg(default_value = "push-pop-ack", value_parser = ["push-1", "push-100", "push-pop-ack", "txn-3q"])]
    scenario: String,
    /// Messages in the smaller of the two compared runs [default: 500, or 10000 for push-100]
    #[arg(long, value_name = "N")]
    messages: Option<u64>,
    /// Functions shown
    #[arg(long, value_name = "N", default_value_t = 25)]
    functions: usize,
    /// The broker [default: next to this program]
    #[arg(long = "bin", value_name = "PATH", default_value_os_t = beside("queen"), hide_default_value = true)]
    binary: PathBuf,
    /// A setting or environment variable of the broker; it overrides the workload's own
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
}

/// The fixed work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Task {
    kind: Kind,
    messages: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// So many messages a push.
    Push(u32),
    /// Pushed by 1, popped and acknowledged.
    Drain,
    /// Moved by transactions.
    Move,
}

/// The functions whose calls are allocations.
const ALLOCATORS: [&str; 4] =
    ["mi_malloc", "mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned"];

/// Messages that a pop takes.
const POPPED: u32 = 10;

/// What callgrind counted, by function: instructions of its own, and calls of it.
pub(crate) type Counted = BTreeMap<String, [u64; 2]>;

/// Runs it and prints the table.
///
/// # Errors
/// The broker or valgrind does not run.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let Args { scenario: name, messages, functions: shown, binary, settings } = args;
    let (kind, usual) = match &*name {
        "push-1" => (Kind::Push(1), 500),
        "push-100" => (Kind::Push(100), 10_000),
        "txn-3q" => (Kind::Move, 500),
        _ => (Kind::Drain, 500),
    };
    let messages = messages.filter(|count| *count > 0).unwrap_or(usual).next_multiple_of(100);
    let task = Task { kind, messages };
    require_valgrind()?;
    let options = Options { binary, settings, ..clap::Parser::parse_from(["bench"]) };
    let bed = Bed::new(&options);
    let line = plain(&bed, task).await?;
    let few = counted(&bed, task).await?;
    let many = counted(&bed, Task { messages: task.messages * 2, ..task }).await?;
    println!("{name}: {} messages, each figure for one of them\n", task.messages);
    show(&line, &less(many, &few), task.messages as f64, shown);
    Ok(())
}

pub(crate) fn require_valgrind() -> anyhow::Result<()> {
    let found = Command::new("valgrind").arg("--version").stdout(Stdio::null()).status();
    ensure!(found.is_ok_and(|status| status.success()), "valgrind does not run: install it");
    Ok(())
}

/// The work without a tool that slows it, and all that the machine counts anyway.
async fn plain(bed: &Bed<'_>, task: Task) -> anyhow::Result<Line> {
    let (_scratch, node) = bed.start_with_queue("fixed").await?;
    let window = Window::open(&node).await?;
    let calls = SyncCounter::all_calls(node.pid(), node.scratch());
    tokio::time::sleep(SyncCounter::SETTLE).await;
    let requests = work(bed, &node, task).await?;
    let calls = calls.and_then(SyncCounter::stop);
    let mut line = Line::default();
    window.close(&node, task.messages, requests, &mut line).await?;
    line.number("requests", requests as f64 / task.messages as f64);
    if let Some(calls) = calls {
        line.number("system_calls", calls as f64 / task.messages as f64);
    }
    node.stop()?;
    Ok(line)
}

/// Does the work; answers the number of requests.
async fn work(bed: &Bed<'_>, node: &Node, task: Task) -> anyhow::Result<u64> {
    let batch = match task.kind {
        Kind::Push(batch) => batch,
        Kind::Drain => 1,
        Kind::Move => return transactions::fixed(bed, node, task.messages).await,
    };
    let load = bed.load("fixed", 1, Shape::OneLane(batch));
    let pushed = Load { lanes: 1, end: End::PerLane(task.messages), ..load }.run(node).await?;
    if task.kind != Kind::Drain {
        return Ok(pushed.requests);
    }
    let drain = Drain::new("fixed", 1, 1, Ask::fixed(POPPED, 1), drain_limit(task.messages));
    let drained = drain.run(node.port, Goal::of(task.messages)).await?;
    let verdict = drained.check.verdict(&pushed.confirmed);
    ensure!(verdict.is_clean(), "messages are missing, doubled or out of order");
    Ok(pushed.requests + 2 * drained.pops)
}

/// The work under callgrind.
async fn counted(bed: &Bed<'_>, task: Task) -> anyhow::Result<Counted> {
    let scratch = bed.scratch()?;
    let out = scratch.path().join("callgrind.out");
    let script = wrapper(scratch.path(), &out, &bed.options.binary, "")?;
    let broker = Program::Broker { binary: &script, settings: &bed.options.settings };
    let node = Node::start(&broker, scratch.path()).await?;
    node.configure("fixed").await?;
    work(bed, &node, task).await?;
    node.stop()?;
    Ok(read(&fs::read_to_string(&out).context("callgrind wrote nothing")?))
}

/// A program that is the broker under callgrind.
pub(crate) fn wrapper(
    dir: &Path,
    out: &Path,
    broker: &Path,
    flags: &str,
) -> anyhow::Result<PathBuf> {
    let script = dir.join("broker");
    let broker = fs::canonicalize(broker).with_context(|| broker.display().to_string())?;
    let (out, broker) = (out.display(), broker.display());
    let text = format!(
        "#!/bin/sh\nexec valgrind --tool=callgrind {flags} '--callgrind-out-file={out}' '{broker}' \"$@\"\n"
    );
    fs::write(&script, text)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700))?;
    Ok(script)
}

/// Reads callgrind's file: names are given once and then by number, and the line behind a call is what it cost the caller.
///
/// Callgrind counts the calls of code that `--toggle-collect` excludes, but not its instructions. So if
/// the file has absolute addresses, an allocator's calls are the executions of its first instruction.
pub(crate) fn read(text: &str) -> Counted {
    let (mut names, mut counted) = (BTreeMap::new(), Counted::new());
    let mut named = |text: &str| -> String {
        let (number, name) = text.split_once(' ').unwrap_or((text, ""));
        if !name.is_empty() {
            names.insert(number.to_owned(), name.to_owned());
        }
        names.get(number).cloned().unwrap_or_else(|| text.to_owned())
    };
    let (mut function, mut callee, mut is_call) = (String::new(), String::new(), false);
    let mut allocator_costs = BTreeMap::<&str, BTreeMap<u64, u64>>::new();
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            function = named(name);
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = named(name);
        } else if let Some(calls) = line.strip_prefix("calls=") {
            let calls = calls.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
            counted.entry(callee.clone()).or_default()[1] += calls;
            is_call = true;
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            if std::mem::take(&mut is_call) {
                continue;
            }
            let mut words = line.split(' ');
            let address = words.next().and_then(|word| word.strip_prefix("0x"));
            let cost = words.next().and_then(|cost| cost.parse::<u64>().ok()).unwrap_or(0);
            counted.entry(function.clone()).or_default()[0] += cost;
            if let Some(name) = ALLOCATORS.into_iter().find(|name| *name == function)
                && let Some(Ok(address)) = address.map(|hex| u64::from_str_radix(hex, 16))
            {
                *allocator_costs.entry(name).or_default().entry(address).or_default() += cost;
            }
        }
    }
    if text.contains("\npositions: instr\n") {
        for name in ALLOCATORS {
            let first = allocator_costs.get(name).and_then(|costs| costs.values().next());
            counted.entry(name.to_owned()).and_modify(|it| it[1] = first.copied().unwrap_or(0));
        }
    }
    counted
}

/// What the broker asks of the allocator, whatever that asks of itself.
pub(crate) fn allocations(counted: &Counted) -> u64 {
    ALLOCATORS.iter().filter_map(|name| counted.get(*name)).map(|[_, calls]| calls).sum()
}

fn less(mut many: Counted, few: &Counted) -> Counted {
    for (name, [cost, calls]) in few {
        let left = many.entry(name.clone()).or_default();
        *left = [left[0].saturating_sub(*cost), left[1].saturating_sub(*calls)];
    }
    many
}

fn show(line: &Line, counted: &Counted, messages: f64, shown: usize) {
    let of = |names: &[&str], which: usize| {
        let found = counted.iter().filter(|(name, _)| names.iter().any(|part| name.contains(part)));
        found.map(|(_, counts)| counts[which]).sum::<u64>() as f64 / messages
    };
    let all = counted.values().map(|counts| counts[0]).sum::<u64>() as f64 / messages;
    let allocations = allocations(counted) as f64 / messages;
    let copies = ["memcpy", "memmove"];
    let mut rows = vec![
        ("instructions".to_owned(), all),
        ("allocations".to_owned(), allocations),
        ("copies".to_owned(), of(&copies, 1)),
        ("  instructions of these".to_owned(), of(&copies, 0)),
    ];
    for (name, figure) in [
        ("requests", "requests"),
        ("system calls", "system_calls"),
        ("device bytes", "device_bytes_per_msg"),
        ("log bytes", "log_bytes_per_msg"),
    ] {
        rows.push((name.to_owned(), line.value(figure)));
    }
    let requests = line.value("requests");
    for (name, figure) in [
        ("syncs", "syncs_per_request"),
        ("rounds of the core", "rounds_per_request"),
        ("  planning, us", "plan_us_per_request"),
        ("  writing, us", "write_us_per_request"),
        ("  syncing, us", "sync_us_per_request"),
        ("  applying, us", "apply_us_per_request"),
    ] {
        rows.push((name.to_owned(), line.value(figure) * requests));
    }
    for (name, value) in rows {
        println!("{name:<26}{value:>12.1}");
    }
    let mut functions: Vec<_> = counted.iter().map(|(name, counts)| (counts, name)).collect();
    functions.sort_by(|a, b| b.cmp(a));
    println!("\n{:>12}{:>10}  function", "instructions", "calls");
    for ([cost, calls], name) in functions.into_iter().take(shown) {
        let name: String = name.chars().take(100).collect();
        println!("{:>12.0}{:>10.1}  {name}", *cost as f64 / messages, *calls as f64 / messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allocations_of_excluded_code_are_not_counted() {
        let text = "\npositions: instr\nfn=(1) main\n0x10 2\ncfn=(2) mi_malloc_aligned\ncalls=9 0x80\n\
                    0x10 5\ncfn=(3) mi_realloc_aligned\ncalls=4 0x200\n0x18\nfn=(2)\n0x100 3\n0x80 2\n";
        assert_eq!(allocations(&read(text)), 2);
    }

    #[test]
    fn costs_are_the_functions_own_and_calls_those_of_it() {
        let text = "events: Ir\nfn=(1) main\n10 5\ncfn=(2) copy\ncalls=3 20\n11 900\n+1 7\n\
                    fn=(2)\n20 300\ncfn=(1)\ncalls=1 10\n* 12\n- 1\n";
        let counted = read(text);
        assert_eq!(counted, [("copy".to_owned(), [301, 3]), ("main".to_owned(), [12, 1])].into());
        let doubled = counted.iter().map(|(name, [a, b])| (name.clone(), [a * 2, b * 2])).collect();
        assert_eq!(less(doubled, &counted), counted);
    }
}
