//! All automation of the workspace. One command, one file; nothing here is part of the product.
//!
//! `cargo xtask` without a command lists what there is.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

mod args;
mod baseline;
mod bench;
mod chaos;
mod ci;
mod clients;
mod cluster;
mod dashboard;
mod decode;
mod demo;
mod dist;
mod fixtures;
mod fuzz;
mod http;
mod monitoring;
mod network;
mod node;
mod npm;
mod procedures;
mod python;
mod readme;
mod rng;
mod schema;
mod scripts;
mod shell;
mod sim;
mod suite;
mod test;
mod tidy;

use std::process::ExitCode;

use anyhow::bail;

use crate::args::Args;

const HELP: &str = "\
cargo xtask COMMAND

  ci [--no-test]   format, lints, tidy, documents, tests; writes nothing
  scripts          lint and type-check the Python and JavaScript files; part of ci
  fix              format and apply what clippy can apply
  tidy [--docs]    layers, dependencies, file rules; --docs also compares generated documents
  test [--slow] [--only WORD]
                   everything that can fail: workspace tests, the published client's own tests,
                   the dashboard in a browser, the independent decoder, a short demo; --slow adds the fuzz targets, the whole demo, chaos and
                   generated calls;
                   --only runs the parts whose name holds a word
  demo [--lines N] a month of departures through the published client, with a kill in the middle
  chaos [--kill] [--power] [--seconds N] [--seed N] [--binary PATH]
                   a real node under load, killed and power-cut at random moments; another program in its
                   place, such as one that does not sync, shows what the checks find
  chaos --nodes 3 [--power] [--only FAULT,..] [--seconds N] [--seed N] [--binary PATH]
                   three nodes in networks of their own: killed, stopped, paused, cut off, deaf, slow, replaced
  upgrade [--baseline PATH] [--binary PATH] [--seed N]
                   a rolling upgrade under load from the released commit, which is built unless --baseline names its binary
  fixtures [--binary PATH]
                   open and check the data directories and the backup that the released commit wrote
  fixtures --generate [--baseline PATH]
                   write those fixtures again
  clients [--seconds N] [--every N] [--seed N]
                   two workloads through the published client while the leader of three nodes is killed every 20 s
  schema [--seconds N]
                   calls made up from the description of the API, against a real node
  crash [--long] [--seed N] [--drop-sync N|all]
                   a node on a simulated disk: every disk call of a script, everything that a power cut may leave
  age [--days N] [--seed N]
                   three months of steady traffic in simulated time: what is on disk against what must be there
  simulate [--seeds N] [--seconds N] [--seed N] [--nodes N] [--trace FILE]
                   whole clusters on one thread under faults of every class, one seed after the other
  damage [--seed N] [--every N] [--only WORD] [--one TEXT]
                   a small directory at rest: every bit, sector, length, file and old version that can be wrong
  fuzz [TARGET ...] [--seconds N] [--jobs N]
                   the targets of `fuzz/`, 15 s each, one line each; a run that breaks one says where its input is
  bench [SCENARIO ...] [--full] [--nodes 3] [--rtt-ms MS] [--bandwidth-mbit N] [--baseline PATH]
                   workloads against the release build, one JSON line each, with the machine's floor beside them
  profile [push-1|push-100|push-pop-ack|txn-3q]
                     what a message costs: instructions, allocations, system calls, and where
  soak [--seconds N] [--seed N] [--series FILE]
                   one release node under a steady mixed load for half an hour: its memory, open files, threads and
                   disk stay flat, pushes do not wait for background work, every message is accounted for
  dist             an archive of the program with manual, completions and documents, its checksum and its parts list
  release VERSION [--dry-run]
                   changelog, version, commit and tag; --dry-run makes the packages and changes nothing
";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            println!("xtask: {reason:#}");
            ExitCode::FAILURE
        }
    }
}

/// What the list says of one command.
fn help_of(command: &str) -> String {
    let is_head = |line: &str| line.starts_with("  ") && !line.starts_with("   ");
    let mut text = String::new();
    let mut is_of_it = false;
    for line in HELP.lines() {
        if is_head(line) {
            is_of_it = line.split_whitespace().next() == Some(command);
        }
        if is_of_it {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

fn run() -> anyhow::Result<()> {
    let mut args = Args::new(std::env::args().skip(1));
    let asked = std::env::args().nth(1).map(|command| help_of(&command)).unwrap_or_default();
    // The benchmarks have a page of their own.
    if !asked.is_empty() && !asked.starts_with("  bench") && args.flag("--help") {
        print!("{asked}");
        return Ok(());
    }
    match args.word().as_deref() {
        Some("ci") => ci::ci(args),
        Some("scripts") => args.end().and_then(|()| scripts::check()),
        Some("fix") => ci::fix(args),
        Some("tidy") => tidy::tidy(args),
        Some("test") => test::test(args),
        Some("demo") => demo::demo(args),
        Some("chaos") => chaos::chaos(args),
        Some("upgrade") => chaos::upgrade::upgrade(args),
        Some("fixtures") => fixtures::fixtures(args),
        Some("clients") => clients::clients(args),
        Some("schema") => schema::schema(args),
        Some("crash") => sim::run("crash", &args.rest()),
        Some("age") => sim::run("age", &args.rest()),
        Some("simulate") => sim::run("simulate", &args.rest()),
        Some("damage") => sim::run("damage", &args.rest()),
        Some("fuzz") => fuzz::fuzz(args),
        Some("bench") => bench::run(&args.rest()),
        Some("profile") => bench::profile(args.rest()),
        Some("soak") => bench::soak(args.rest()),
        Some("dist") => dist::dist(args),
        Some("release") => dist::release(args),
        None | Some("help" | "--help" | "-h") => {
            print!("{HELP}");
            Ok(())
        }
        Some(other) => bail!("no command {other:?}; `cargo xtask` lists them"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_its_own_help() {
        let chaos = help_of("chaos");
        assert!(chaos.contains("--kill") && chaos.contains("three nodes in networks"), "{chaos}");
        assert!(!chaos.contains("published client"), "{chaos}");
        assert!(help_of("release").ends_with("changes nothing\n"));
        assert_eq!(help_of("no-such-command"), "");
    }
}
