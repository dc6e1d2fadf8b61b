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
mod device;
mod dist;
mod examples;
mod fixtures;
mod flush;
mod fuzz;
mod http;
mod kafka;
mod monitoring;
mod network;
mod node;
mod npm;
mod operator;
mod panics;
mod pgo;
mod procedures;
mod python;
mod readme;
mod restart;
mod rng;
mod schema;
mod scripts;
mod shell;
mod sim;
mod standby;
mod suite;
mod test;
mod tidy;
mod tls;

use std::process::ExitCode;

use anyhow::bail;

use crate::args::Args;

const HELP: &str = "\
cargo xtask COMMAND

  ci [--no-test]   check formatting, lints, tidy and docs, then run the tests; changes no files
  scripts          lint and type-check the Python and JavaScript files; part of ci
  fix              format the code and apply clippy's fixes
  tidy [--docs]    check layers, dependencies and file rules; --docs also checks the generated docs
  test [--slow] [--only WORD] [--binary PATH]
                   run the workspace tests, the published client's tests, the dashboard browser tests, the
                   independent decoder and a short demo; --slow adds fuzzing, the full demo, chaos and schema tests;
                   --only runs the parts whose name contains WORD; --binary tests that build of the broker
  demo [--lines N] send a month of flight departures through the published client, killing the node midway
  chaos [--kill] [--power] [--fs NAME] [--seconds N] [--seed N] [--binary PATH]
                   kill a node under load and cut its power at random; --binary tests another build, for example
                   one without fsync to confirm that the checks detect data loss
  chaos --nodes 3 [--groups N] [--power] [--fs NAME] [--only FAULT,..] [--seconds N] [--seed N] [--binary PATH]
                   run three nodes in network namespaces, and kill, stop, pause, partition, slow or replace them;
                   --power uses ext4, or the file system of --fs: xfs, ext4 or ext4-nojournal
  flush [--fs NAME] [--only CASE,..] [--seed N] [--binary PATH]
                   check that logs, checkpoints, votes, snapshots and backups survive the loss of the disk's cache
  upgrade [--release COMMIT] [--baseline PATH] [--binary PATH] [--seed N]
                   test a rolling upgrade under load from each released commit, which is built, or from the binary of --baseline
  fixtures [--binary PATH]
                   open and check the data directories and the backups written by each released commit
  fixtures --generate --release COMMIT [--baseline PATH]
                   regenerate the fixtures of that release
  clients [--seconds N] [--every N] [--seed N]
                   run two workloads through the published client, killing the leader of three nodes every 20 s
  restart [--rounds N] [--groups N] [--binary PATH]
                   restart three nodes in turn under the published Python client; no call may fail
  operator [--groups N] [--binary PATH]
                   test the Kubernetes operator under load against a real control plane, with processes as pods
  schema [--seconds N]
                   send requests generated from the OpenAPI document to a real node
  crash [--long] [--seed N] [--drop-sync N|all]
                   simulate a power failure at every disk call of a workload, and check recovery
  age [--days N] [--seed N]
                   simulate three months of steady traffic, and compare disk usage with the live data
  simulate [--seeds N] [--seconds N] [--seed N] [--nodes N] [--trace FILE]
                   run deterministic cluster simulations with all fault classes, one per seed
  damage [--seed N] [--every N] [--only WORD] [--one TEXT]
                   corrupt each bit, sector, length and file of a small data directory, and check the result
  fuzz [TARGET ...] [--seconds N] [--jobs N]
                   run the targets in `fuzz/` for 15 s each; a failure prints the path of its input
  bench [SCENARIO ...] [--full] [--nodes 3] [--rtt-ms MS] [--bandwidth-mbit N] [--baseline PATH]
                   benchmark the shipped build; prints one JSON line per scenario, with the hardware baseline
  bench peers      compare it with the released version, the hardware baseline and Redis; installs and builds them
  profile [push-1|push-100|push-pop-ack|txn-3q]
                   profile the instructions, allocations and system calls per message
  soak [--seconds N] [--seed N] [--series FILE]
                   run one node under mixed load for 30 minutes, and check that memory, open files, threads and disk
                   usage stay flat, that background work does not stall pushes, and that no message is lost
  standby [--nodes N] [--seconds N] [--rtt-ms MS] [--binary PATH]
                   measure a standby's lag and a switchover's write pause, with two clusters of 3 nodes and a 50 ms link
  panics [--dev]   check in the shipped profile that a panic fails one request in a handler, and aborts the node elsewhere
  pgo [--profile-data FILE]
                   build the shipped binary, `target/pgo/queen`, with a profile from the benchmarks or from FILE
  dist [--profile-data FILE]
                   build the release archive with that binary, manual pages, completions, docs, checksum and SBOM
  release VERSION [--dry-run]
                   update the changelog and the versions of the broker and operator, commit and tag; --dry-run builds the packages and changes nothing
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
        Some("panics") => panics::panics(args),
        Some("demo") => demo::demo(args),
        Some("chaos") => chaos::chaos(args),
        Some("flush") => flush::flush(args),
        #[cfg(target_os = "linux")]
        Some(device::SERVER_COMMAND) => device::server::serve(args),
        Some("upgrade") => chaos::upgrade::upgrade(args),
        Some("fixtures") => fixtures::fixtures(args),
        Some("clients") => clients::clients(args),
        Some("restart") => restart::restart(args),
        Some("operator") => operator::operator(args),
        Some("schema") => schema::schema(args),
        Some("crash") => sim::run("crash", &args.rest()),
        Some("age") => sim::run("age", &args.rest()),
        Some("simulate") => sim::run("simulate", &args.rest()),
        Some("damage") => sim::run("damage", &args.rest()),
        Some("fuzz") => fuzz::fuzz(args),
        Some("bench") => bench::run(&args.rest()),
        Some("profile") => bench::profile(args.rest()),
        Some("soak") => bench::soak(args.rest()),
        Some("standby") => standby::standby(args),
        Some("pgo") => pgo::run(args),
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
        assert!(
            chaos.contains("--kill") && chaos.contains("three nodes in network namespaces"),
            "{chaos}"
        );
        assert!(!chaos.contains("published client"), "{chaos}");
        assert!(help_of("release").ends_with("changes nothing\n"));
        assert_eq!(help_of("no-such-command"), "");
    }
}
