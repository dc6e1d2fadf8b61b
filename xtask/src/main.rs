//! All automation of the workspace. One command, one file; nothing here is part of the product.
//!
//! `cargo xtask` without a command lists what there is.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

mod api;
mod baseline;
mod bench;
mod ci;
mod clients;
mod coverage;
mod cross;
mod dashboard;
mod decode;
mod demo;
mod deny;
mod deploy;
mod dist;
mod docs;
mod examples;
mod faults;
mod fixtures;
mod fuzz;
mod generated;
mod healthcheck;
mod kafka;
mod libraries;
mod monitoring;
mod node;
mod npm;
mod operator;
mod outbox;
mod panics;
mod pgo;
mod procedures;
mod python;
mod readme;
mod restart;
mod schema;
mod scripts;
mod shell;
mod sim;
mod standby;
mod suite;
mod test;
mod tidy;
mod tutorial;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use queen_device as device;
use queen_testkit::{cluster, http, json, rng};

/// Build, test and release automation for Queen
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

// A command's description is the comment of its `Args`, in its own file.
#[derive(Subcommand)]
enum Command {
    Ci(ci::Args),
    /// Lint and type-check the Python and JavaScript files; part of ci
    Scripts,
    /// Format the code and apply clippy's fixes
    Fix,
    Tidy(tidy::Args),
    Test(test::Args),
    /// Run one row of the table of checks, without its needs
    #[command(hide = true)]
    RunCheck {
        name: String,
        #[command(flatten)]
        run: test::Run,
    },
    /// Check the Rust dependencies for known vulnerabilities and yanked versions
    Advisories,
    /// Check that programs written against the last release of queen-client still compile
    Api,
    Docs(docs::Args),
    /// Compile the program for macOS and the client library for Windows, without linking
    Platforms,
    Demo(demo::Args),
    Chaos(faults::ChaosArgs),
    Flush(faults::FlushArgs),
    Volumes(faults::VolumesArgs),
    Clocks(faults::ClocksArgs),
    Upgrade(faults::UpgradeArgs),
    Fixtures(fixtures::Args),
    Clients(clients::ClientsOptions),
    Libraries(libraries::Args),
    Restart(restart::Args),
    Operator(operator::Args),
    Deploy(deploy::Args),
    Schema(schema::Args),
    /// Simulate a power failure at the disk calls of a workload, and check recovery
    Crash(Forwarded),
    /// Simulate six months of steady traffic, and compare disk usage with the live data
    Age(Forwarded),
    /// Run deterministic cluster simulations with all fault classes, one per seed
    Simulate(Forwarded),
    /// List the functions of service, broker, cycle and reclaim that no simulator runs
    Coverage,
    /// Corrupt each bit, sector, length and file of a small data directory, and check the result
    Damage(Forwarded),
    Fuzz(fuzz::Args),
    /// Benchmark the shipped build; `bench apps`, `fleet` and `isolation` compare it with other queues, and `bench features` its features with each other
    Bench(Forwarded),
    /// Profile the instructions, allocations and system calls per message
    Profile(Forwarded),
    /// Count the instructions and allocations of a push, a pop and an ack, and check their budgets
    Budget(Forwarded),
    /// Run one node under mixed load for 30 minutes, and check that its resource usage stays flat
    Soak(Forwarded),
    Standby(standby::Args),
    Panics(panics::Args),
    Pgo(pgo::Args),
    Dist(dist::Args),
    Release(dist::ReleaseArgs),
    #[cfg(target_os = "linux")]
    /// Serve a simulated disk; started by the other commands
    #[command(name = device::SERVER_COMMAND, hide = true)]
    ServeDevice {
        base: std::path::PathBuf,
    },
}

// The arguments of another program, which also answers `--help`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct Forwarded {
    /// Passed to the program; --help lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

fn main() -> ExitCode {
    match Cli::parse().command.map_or_else(|| Ok(Cli::command().print_help()?), run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            println!("xtask: {reason:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Ci(args) => ci::ci(&args),
        Command::Scripts => scripts::check(),
        Command::Fix => ci::fix(),
        Command::Tidy(args) => tidy::tidy(&args),
        Command::Test(args) => test::test(args),
        Command::RunCheck { name, run } => run.execute(&name),
        Command::Advisories => deny::advisories(),
        Command::Api => api::api(),
        Command::Docs(args) => docs::docs(&args),
        Command::Platforms => cross::check_platforms().map(drop),
        Command::Demo(args) => demo::demo(&args),
        Command::Chaos(args) => faults::chaos(args),
        Command::Flush(args) => faults::flush(args),
        Command::Volumes(args) => faults::volumes(args),
        Command::Clocks(args) => faults::clocks(args),
        Command::Upgrade(args) => faults::upgrade(args),
        Command::Fixtures(args) => fixtures::fixtures(args),
        Command::Clients(args) => clients::clients(&args),
        Command::Libraries(args) => libraries::libraries(args),
        Command::Restart(args) => restart::restart(args),
        Command::Operator(args) => operator::operator(args),
        Command::Deploy(args) => deploy::deploy(args),
        Command::Schema(args) => schema::schema(&args),
        Command::Crash(args) => sim::run("crash", &args.arguments),
        Command::Age(args) => sim::run("age", &args.arguments),
        Command::Simulate(args) => sim::run("simulate", &args.arguments),
        Command::Coverage => coverage::coverage(),
        Command::Damage(args) => sim::run("damage", &args.arguments),
        Command::Fuzz(args) => fuzz::fuzz(args),
        Command::Bench(args) => bench::run(&args.arguments),
        Command::Profile(args) => bench::forward("profile", args.arguments),
        Command::Budget(args) => bench::budget(args.arguments),
        Command::Soak(args) => bench::forward("soak", args.arguments),
        Command::Standby(args) => standby::standby(args),
        Command::Panics(args) => panics::panics(&args),
        Command::Pgo(args) => pgo::run(args),
        Command::Dist(args) => dist::dist(args),
        Command::Release(args) => dist::release(args),
        #[cfg(target_os = "linux")]
        Command::ServeDevice { base } => device::server::serve(&base),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<Command>, clap::Error> {
        Cli::try_parse_from(line.split(' ')).map(|cli| cli.command)
    }

    #[test]
    fn each_command_has_its_own_help() {
        Cli::command().debug_assert();
        assert!(Cli::command().get_subcommands().all(|command| command.get_about().is_some()));
        let chaos = parse("xtask chaos --help").err().unwrap().to_string();
        assert!(chaos.contains("--kill") && !chaos.contains("Python client"), "{chaos}");
    }

    #[test]
    fn unknown_flags_and_invalid_values_are_refused_unless_forwarded() {
        assert!(parse("xtask chaos --seconds 9 --kill").is_ok());
        for line in ["xtask chaos --x", "xtask chaos --seed many", "xtask fixtures --generate"] {
            assert!(parse(line).is_err(), "{line}");
        }
        let Ok(Some(Command::Bench(args))) = parse("xtask bench --help push-1 --full") else {
            panic!("not forwarded")
        };
        assert_eq!(args.arguments, ["--help", "push-1", "--full"]);
    }
}
