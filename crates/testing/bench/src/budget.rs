//! What a push, a pop and an ack cost in each thread and layer, counted by callgrind, and the limits that CI checks.

mod enqueue;
mod keys;
mod parts;
mod syncs;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::http::Client;
use crate::node::{Node, Program};
use crate::options::beside;
use crate::profile::{Counted, allocations, read, require_valgrind, wrapper};
use crate::wire::{Item, Pad, Popped, Pusher, ack_body};

/// Count the instructions and allocations of a push, an enqueue, a pop and an ack, and the syncs of an ack with its pop
///
/// Without --bin it measures the build that the tests use, and fails if a count is over its budget.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Measure this broker, which needs its symbols, and check nothing
    #[arg(long = "bin", value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Also list this many functions of each thread
    #[arg(long, value_name = "N", default_value_t = 0)]
    functions: usize,
    /// Set a cap on the queue, a cap on each key and a quota, none of which is reached; check nothing
    #[arg(long = "limits")]
    has_limits: bool,
    #[command(flatten)]
    keyed: keys::KeyArgs,
}

/// The messages of a request, each for another partition, and the number of requests.
const SHAPES: [(u32, u32); 2] = [(1, 30), (50, 4)];
/// The lowest count of so many passes is used, because periodic tasks add to some of them.
const PASSES: usize = 4;
const STEPS: [&str; 3] = ["push", "pop", "ack"];

/// The histograms of the metrics are drained on the HTTP thread, at times that do not depend on the requests.
const FLAGS: &str = "--separate-threads=yes '--toggle-collect=*::drain_histograms_to_distributions' --collect-atstart=yes \
                     --dump-instr=yes --dump-line=no --compress-pos=no";

/// The threads that serve requests, each with a function that only it runs. Background threads do not count.
const THREADS: [(&str, &str); 3] =
    [("HTTP", "hyper::proto"), ("core", "queen_cycle::"), ("lookup", "Reader::look_up")];

/// A function belongs to the first layer that has a part of its name.
const LAYERS: [(&str, &[&str]); 6] = [
    ("JSON", &["serde", "queen_http_core::read", "queen_http_core::json"]),
    ("front end", &["queen_http", "axum", "queen_access", "queen_traffic", "queen_history"]),
    ("broker", &["queen_"]),
    ("hyper", &["hyper", "httparse", "http::"]),
    ("tokio", &["tokio", "mio::"]),
    ("libraries", &[""]),
];

/// Instructions and allocations per message of the `checked` profile on x86-64, for the HTTP and the core thread. They are about
/// 10% above the counts with `CARGO_INCREMENTAL=0`; an incremental build, as in CI, has fewer. A change that needs more raises them, and says why.
const BUDGETS: [(&str, [[u64; 2]; 2]); 9] = [
    ("push of 1", [[175_000, 31], [70_000, 21]]),
    ("pop of 1", [[266_000, 32], [116_000, 37]]),
    ("ack of 1", [[165_000, 22], [88_000, 27]]),
    ("push of 50", [[43_000, 2], [16_500, 4]]),
    ("pop of 50", [[23_800, 2], [31_500, 9]]),
    ("ack of 50", [[33_600, 4], [26_000, 7]]),
    ("enqueue of 16", [[68_000, 7], [27_000, 5]]),
    ("whole job", [[120_000, 18], [131_000, 28]]),
    ("whole part", [[126_000, 22], [160_000, 32]]),
];

/// Prints the counts, and returns whether they are within their budgets.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    require_valgrind()?;
    let is_checked = args.binary.is_none() && !args.has_limits && cfg!(target_arch = "x86_64");
    let scratch = crate::node::scratch(&std::env::temp_dir())?;
    let (dir, broker) = (scratch.path(), args.binary.unwrap_or_else(|| beside("queen")));
    let dumps = dir.join("dumps");
    fs::create_dir(&dumps)?;
    // Filling the keys is several times faster without instrumentation.
    let at_start = if args.keyed.keys.is_some() { "no" } else { "yes" };
    let flags = format!("{FLAGS} --instr-atstart={at_start}");
    let binary = &wrapper(dir, &dumps.join("out"), &broker, &flags)?;
    let settings = &[("QUEEN_HTTP_THREADS", "1"), ("QUEEN_DEFAULT_TIMELINE", "true")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let node = Node::start(&Program::Broker { binary, settings }, dir).await?;
    let layers = LAYERS.map(|(name, _)| name).join(" | ");
    println!("| per message | thread | instructions | allocations | {layers} |");
    println!("{}|", "| --- ".repeat(4 + LAYERS.len()));
    if let Some(count) = args.keyed.keys {
        let backlog = keys::Backlog::fill(&node, count, &args.keyed).await?;
        backlog.measure(&node, &dumps, args.functions).await?;
        return node.stop().map(|()| true);
    }
    let (pad, mut client) = (Pad::new(), node.connect().await?);
    let mut is_within = true;
    for (width, requests) in SHAPES {
        let queue = format!("budget-{width}");
        let pusher = Pusher::json(&queue, &pad, "id".to_owned())?;
        let mut work = Work { queue: &queue, pusher, width, requests, acks: Vec::new() };
        // The first pass creates the partitions and their cursors.
        for step in STEPS {
            work.run(&mut client, step).await?;
        }
        if args.has_limits {
            set_limits(&mut client, &queue).await?;
        }
        take_counts(&node, &dumps)?;
        let mut passes = STEPS.map(|_| Vec::new());
        for _ in 0..PASSES {
            for (step, counts) in STEPS.iter().zip(&mut passes) {
                work.run(&mut client, step).await?;
                counts.push(take_counts(&node, &dumps)?);
            }
        }
        for (step, counts) in STEPS.iter().zip(&passes) {
            let threads: [Lowest; THREADS.len()] = std::array::from_fn(|thread| {
                Lowest::of(counts.iter().map(|threads| &threads[thread]))
            });
            let name = format!("{step} of {width}");
            let messages = u64::from(width * requests);
            for ((thread, _), lowest) in THREADS.iter().zip(&threads) {
                show((&name, thread), lowest, messages, args.functions);
            }
            is_within &= !is_checked || check(&name, &threads, messages);
        }
    }
    is_within &= enqueue::measure(&node, &dumps, args.functions, is_checked).await?;
    is_within &= parts::measure(&node, &dumps, args.functions, is_checked).await?;
    node.stop()?;
    Ok(is_within & (syncs::run(&broker).await? || !is_checked))
}

async fn set_limits(client: &mut Client, queue: &str) -> anyhow::Result<()> {
    let caps = br#"{"maxBacklog":1000000,"perKey":{"maxBacklog":1000}}"#;
    client.put(&format!("/api/v1/limits/{queue}"), caps).await?.require(200, "caps")?;
    let quota = br#"{"maxBytes":1000000000,"maxPartitions":1000000}"#;
    client.put("/api/v1/quota", quota).await?.require(200, "quota")
}

/// Requests over one connection, so that each is a round of its own.
struct Work<'a> {
    queue: &'a str,
    pusher: Pusher<'a>,
    width: u32,
    requests: u32,
    /// The bodies that acknowledge what was popped.
    acks: Vec<Vec<u8>>,
}

impl Work<'_> {
    async fn run(&mut self, client: &mut Client, step: &str) -> anyhow::Result<()> {
        let (queue, width, count) = (self.queue, self.width, self.width as usize);
        let pop = pop_path(queue, width);
        for request in 0..self.requests {
            let mut body = Vec::new();
            match step {
                "push" => {
                    let lanes = request * width..(request + 1) * width;
                    let items: Vec<Item> = lanes.map(|lane| Item { lane, seq: 0 }).collect();
                    self.pusher.body(&mut body, &items)?;
                    client.post("/api/v1/push", &body).await?.require_queued(count)?;
                }
                "pop" => {
                    let answer = client.get(&pop).await?;
                    let Popped { messages, .. } = serde_json::from_slice(answer.body)?;
                    ensure!(messages.len() == count, "pop: {}", answer.excerpt());
                    ack_body(&mut body, &messages, Some("g"));
                    self.acks.push(body);
                }
                _ => client.ack(&self.acks.pop().context("nothing is leased")?, count).await?,
            }
        }
        Ok(())
    }
}

fn pop_path(queue: &str, width: u32) -> String {
    format!(
        "/api/v1/pop/queue/{queue}?consumerGroup=g&subscriptionMode=all&wait=true&timeout=30000\
         &batch={width}&partitions={width}"
    )
}

/// Sends a command to the node's callgrind.
fn vgdb(node: &Node, command: &[&str]) -> anyhow::Result<()> {
    let mut vgdb = Command::new("vgdb");
    let done = vgdb.arg(format!("--pid={}", node.pid())).args(command).output().context("vgdb")?;
    ensure!(done.status.success(), "vgdb: {}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}

/// The counts of each of [`THREADS`] since the last call.
fn take_counts(node: &Node, dumps: &Path) -> anyhow::Result<[Counted; THREADS.len()]> {
    vgdb(node, &["dump"])?;
    let mut threads = THREADS.map(|_| Counted::new());
    for file in fs::read_dir(dumps)? {
        let path = file?.path();
        let counted = read(&fs::read_to_string(&path)?);
        fs::remove_file(path)?;
        // With v0 mangling a method is `<Type>::name`, and symbols include their type arguments.
        // Those give a lookup thread the core's mark too, so its own is tried first.
        let names: Vec<String> = counted.keys().map(|name| name.replace(">::", "::")).collect();
        let runs = |(_, mark): &(&str, &str)| names.iter().any(|name| name.contains(mark));
        let Some(at) = [2, 0, 1].into_iter().find(|at| runs(&THREADS[*at])) else { continue };
        for (name, [cost, calls]) in counted {
            let sum = threads[at].entry(name).or_default();
            *sum = [sum[0] + cost, sum[1] + calls];
        }
    }
    let is_counted = threads.iter().take(2).all(|counted| allocations(counted) > 0);
    ensure!(is_counted, "callgrind found no HTTP or core thread: the broker needs its symbols");
    Ok(threads)
}

fn instructions(counted: &Counted) -> u64 {
    counted.values().map(|[cost, _]| cost).sum()
}

/// A thread's lowest counts. They may be of different passes.
struct Lowest {
    /// The pass with the fewest instructions.
    counted: Counted,
    allocations: u64,
}

impl Lowest {
    fn of<'a>(passes: impl Iterator<Item = &'a Counted> + Clone) -> Self {
        Self {
            allocations: passes.clone().map(allocations).min().unwrap_or(0),
            counted: passes
                .min_by_key(|counted| instructions(counted))
                .cloned()
                .unwrap_or_default(),
        }
    }
}

fn show((name, thread): (&str, &str), lowest: &Lowest, messages: u64, functions: usize) {
    let counted = &lowest.counted;
    if counted.is_empty() {
        return;
    }
    let mut layers = BTreeMap::<usize, u64>::new();
    for (function, [cost, _]) in counted {
        let has = |(_, parts): &(&str, &[&str])| parts.iter().any(|part| function.contains(part));
        *layers.entry(LAYERS.iter().position(has).unwrap_or_default()).or_default() += cost;
    }
    let layers = (0..LAYERS.len()).map(|at| (layers.get(&at).unwrap_or(&0) / messages).to_string());
    println!(
        "| {name} | {thread} | {} | {:.1} | {} |",
        instructions(counted) / messages,
        lowest.allocations as f64 / messages as f64,
        layers.collect::<Vec<_>>().join(" | ")
    );
    let mut costs: Vec<_> = counted.iter().map(|(name, counts)| (counts, name)).collect();
    costs.sort_by(|a, b| b.cmp(a));
    for ([cost, calls], name) in costs.into_iter().take(functions) {
        println!("{:>8}{:>8.1}  {name:.140}", cost / messages, *calls as f64 / messages as f64);
    }
}

/// Prints what is over its budget, and returns whether nothing is.
fn check(name: &str, threads: &[Lowest], messages: u64) -> bool {
    let budgets = BUDGETS.iter().filter(|(known, _)| *known == name).flat_map(|(_, all)| all);
    let mut is_within = true;
    for ((budget, lowest), (thread, _)) in budgets.zip(threads).zip(THREADS) {
        let counts =
            [("instructions", instructions(&lowest.counted)), ("allocations", lowest.allocations)];
        for ((what, count), most) in counts.into_iter().zip(budget) {
            if count > most * messages {
                let count = count.div_ceil(messages);
                println!(
                    "{name}: {count} {what} on the {thread} thread, over the budget of {most}"
                );
                is_within = false;
            }
        }
    }
    is_within
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lowest(passes: &[[u64; 2]]) -> Lowest {
        let counted = |counts: &[u64; 2]| [("mi_malloc_aligned".to_owned(), *counts)].into();
        Lowest::of(passes.iter().map(counted).collect::<Vec<Counted>>().iter())
    }

    #[test]
    fn each_count_is_the_lowest_of_any_pass() {
        let found = lowest(&[[100, 32], [101, 24]]);
        assert_eq!((instructions(&found.counted), found.allocations), (100, 24));
    }

    #[test]
    fn a_count_over_its_budget_fails() {
        let (name, [[most_instructions, most_allocations], _]) = BUDGETS[0];
        let passes = |cost, calls| check(name, &[lowest(&[[cost, calls]])], 1);
        assert!(passes(most_instructions, most_allocations));
        assert!(!passes(most_instructions + 1, 0) && !passes(0, most_allocations + 1));
    }
}
