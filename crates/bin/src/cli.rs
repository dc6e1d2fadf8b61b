//! The command line: no argument starts the broker, everything else teaches.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use queen_cli as client;
use queen_config::{Environment, Flags, Settings, show};
use queen_offline::{examine, export, mark_restored, promote, relayout, restore};
use queen_telemetry::logging;

use crate::{help, mistyped, node, start, token};

/// A message broker with partitioned queues, consumer groups, leases and dead letters, served over HTTP.
#[derive(Debug, Parser)]
#[command(name = "queen", version, help_template = help::OVERVIEW, after_help = help::MANUAL)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// Read settings from a TOML file.
    #[arg(long, global = true, value_name = "FILE", help_heading = SETTINGS)]
    config: Option<PathBuf>,
    /// HTTP port to listen on.
    #[arg(long, global = true, help_heading = SETTINGS)]
    port: Option<u16>,
    /// Data directory.
    #[arg(long, global = true, value_name = "DIR", help_heading = SETTINGS)]
    data_dir: Option<String>,
}

const SETTINGS: &str = "Broker settings";

/// Why a command cannot use the given flags. If they were ignored, it would work on another node than the user named.
fn unused_flags(command: Option<&Command>, flags: &Flags) -> Option<&'static str> {
    let names_node = flags.port.is_some() || flags.data_dir.is_some();
    match command? {
        Command::Dev | Command::Config { markdown: false, markdown_dir: None, .. } => None,
        Command::Export(args) if args.backup().is_some() => {
            names_node.then_some("this command reads a backup, not --data-dir or --port")
        }
        Command::Init(_) => flags.config.is_some().then_some("this command does not use --config"),
        Command::Deploy(_) => (names_node || flags.config.is_some())
            .then_some("this command takes the settings from each host's folder"),
        Command::Token(_) => names_node.then_some("this command does not use --data-dir or --port"),
        Command::Restore(_)
        | Command::Relayout(_)
        | Command::PromoteDir(_)
        | Command::MarkRestored(_)
        | Command::Examine(_) => names_node
            .then_some("this command takes its directory as an argument, not --data-dir or --port"),
        _ => (names_node || flags.config.is_some()).then_some(
            "--config, --port and --data-dir configure a broker; client commands take --url",
        ),
    }
}

/// The settings of a command that has no log, with their warnings on standard error.
fn command_settings(flags: &Flags) -> anyhow::Result<Environment> {
    let environment = Environment::of_process(flags)?;
    for warning in environment.warnings() {
        client::note(&warning);
    }
    Ok(environment)
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node for trying and developing: for this machine only, with its data in ./queen-data.
    Dev,
    /// Write the settings, certificates, tokens and services of a production node or cluster.
    Init(queen_setup::Init),
    /// Install the files of `queen init` on their hosts through ssh, one host at a time.
    Deploy(queen_deploy::Deploy),
    /// Print every setting with its effective value, source, default, unit and description.
    Config {
        /// Also read the certificates and keys, and fail if a node would refuse to start.
        #[arg(long, conflicts_with_all = ["markdown", "markdown_dir"])]
        verify: bool,
        /// Print the documentation of all settings instead, without effective values.
        #[arg(long)]
        markdown: bool,
        /// Write that documentation to DIR/config.md and DIR/config-reference.md.
        #[arg(long, value_name = "DIR", conflicts_with = "markdown")]
        markdown_dir: Option<PathBuf>,
    },
    /// Print the OpenAPI document, as served at /api/v1/openapi.json.
    Api {
        /// Print the API reference as Markdown instead.
        #[arg(long)]
        markdown: bool,
        /// Write the API reference to DIR/http.md and DIR/api/, one page per subject.
        #[arg(long, value_name = "DIR", conflicts_with = "markdown")]
        markdown_dir: Option<PathBuf>,
    },
    /// Print a shell completion script.
    Completions {
        /// The shell to generate completions for.
        shell: Shell,
    },
    /// Write the manual pages into a directory.
    Man {
        /// Output directory; created if missing.
        dir: PathBuf,
    },
    #[command(flatten)]
    Status(client::StatusCommand),
    #[command(flatten)]
    Client(client::Command),
    #[command(flatten)]
    Delivery(client::DeliveryCommand),
    #[command(flatten)]
    Limits(client::LimitsCommand),
    #[command(flatten)]
    Usage(client::UsageCommand),
    #[command(flatten)]
    Job(client::JobCommand),
    #[command(flatten)]
    Removal(client::RemovalCommand),
    /// Write the messages and dead letters of some partitions as JSON Lines, from a node or from a backup.
    Export(client::Export),
    /// Run the production checklist against a node or a cluster.
    Check(client::Check),
    /// Create tokens, for installations without an identity provider.
    #[command(subcommand)]
    Token(token::Command),
    /// Restore a backup into a data directory, and verify it.
    Restore(restore::Args),
    /// Make fencing tokens jump in a data directory that was restored from a plain copy.
    MarkRestored(mark_restored::Args),
    /// Copy the data directory of a stopped node into a layout with a different number of logs.
    Relayout(relayout::Args),
    /// Convert a single-node data directory to a one-member cluster.
    PromoteDir(promote::Args),
    #[command(flatten)]
    Examine(examine::Command),
}

/// Does what the command line says; an error is the text of the FATAL line.
pub(crate) fn run() -> anyhow::Result<ExitCode> {
    let Cli { command, config, port, data_dir } =
        Cli::try_parse().unwrap_or_else(|error| mistyped::with_safe_suggestions(error).exit());
    let flags = Flags { config, port, data_dir };
    if let Some(reason) = unused_flags(command.as_ref(), &flags) {
        Cli::command().error(clap::error::ErrorKind::ArgumentConflict, reason).exit();
    }
    if command.is_some() {
        // The offline tools open as many files as a node does.
        queen_host::descriptors::raise();
    }
    match command {
        Some(Command::Client(command)) => return Ok(client::run(&command)),
        Some(Command::Delivery(command)) => return Ok(command.run()),
        Some(Command::Limits(command)) => return Ok(command.run()),
        Some(Command::Check(command)) => return Ok(command.run()),
        Some(Command::Status(command)) => return Ok(command.run()),
        Some(Command::Job(command)) => return Ok(command.run()),
        Some(Command::Usage(command)) => return Ok(command.run()),
        Some(Command::Removal(command)) => return Ok(command.run()),
        Some(Command::Export(args)) => {
            let done = match args.backup() {
                Some(backup) => export::run(&args, backup, &command_settings(&flags)?),
                None => args.run(),
            };
            return Ok(client::ended(done.map(|()| ExitCode::SUCCESS)));
        }
        Some(Command::Examine(command)) => {
            return Ok(examine::run(&command, &command_settings(&flags)?));
        }
        Some(Command::Restore(args)) => return Ok(restore::run(&args, &command_settings(&flags)?)),
        Some(Command::MarkRestored(args)) => {
            return Ok(mark_restored::run(&args, &command_settings(&flags)?));
        }
        Some(Command::PromoteDir(args)) => {
            return Ok(promote::run(&args, &command_settings(&flags)?, node::checkpoint));
        }
        Some(Command::Relayout(args)) => {
            return Ok(relayout::run(&args, &command_settings(&flags)?));
        }
        Some(Command::Token(command)) => {
            let settings = command_settings(&flags).and_then(|given| Settings::parse(&given));
            let token = settings.and_then(|settings| token::create(&command, &settings));
            return print_result(token.map(|token| token + "\n"));
        }
        Some(Command::Init(args)) => return print_result(args.run(&flags)),
        Some(Command::Deploy(args)) => return print_result(args.run().map(|()| String::new())),
        Some(Command::Dev) => return serve(&Environment::for_development(&flags)?),
        None => return serve(&Environment::of_process(&flags)?),
        Some(Command::Completions { shell }) => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "queen", &mut text);
            print(&String::from_utf8_lossy(&text))?;
        }
        Some(Command::Man { dir }) => {
            let made = std::fs::create_dir_all(&dir);
            let written = made.and_then(|()| clap_mangen::generate_to(Cli::command(), &dir));
            written
                .with_context(|| format!("cannot write the manual pages to {}", dir.display()))?;
        }
        Some(Command::Api { markdown_dir: Some(dir), .. }) => {
            write_pages(&dir, queen_http::api_pages())?;
        }
        Some(Command::Api { markdown: true, .. }) => print(&queen_http::api_markdown())?,
        Some(Command::Api { markdown: false, .. }) => print(&queen_http::api_document())?,
        Some(Command::Config { markdown_dir: Some(dir), .. }) => write_pages(&dir, show::pages())?,
        Some(Command::Config { markdown: true, .. }) => print(&show::markdown())?,
        Some(Command::Config { markdown: false, verify, .. }) => {
            let environment = command_settings(&flags)?;
            let settings = queen_host::memory::read_settings(&environment)?;
            crate::auth::access(&settings)?;
            if verify {
                queen_config::start::check(&settings, &environment)?;
                crate::tls::verify(&settings)?;
                crate::standby::check(&settings)?;
            }
            for warning in crate::warnings::ineffective(&settings, &environment) {
                client::note(&warning);
            }
            print(&show::effective(&settings, &environment))?;
            if flags.config.is_none() {
                crate::service::note_other_settings();
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn serve(environment: &Environment) -> anyhow::Result<ExitCode> {
    let settings = queen_host::memory::read_settings(environment)?;
    if environment.is_development() {
        crate::dev::check(&settings)?;
    }
    queen_config::start::check(&settings, environment)?;
    logging::init(&settings)?;
    queen_telemetry::panics::abort_on_panic();
    start::run(&settings, environment, node::open)
}

fn print_result(result: anyhow::Result<String>) -> anyhow::Result<ExitCode> {
    match result {
        Ok(text) => print(&text).map(|()| ExitCode::SUCCESS),
        Err(error) => {
            client::note(&format!("{error:#}"));
            Ok(ExitCode::FAILURE)
        }
    }
}

fn write_pages(
    dir: &Path,
    pages: impl IntoIterator<Item = (impl AsRef<Path>, String)>,
) -> anyhow::Result<()> {
    for (name, page) in pages {
        let file = dir.join(name);
        std::fs::create_dir_all(file.parent().unwrap_or(dir))
            .and_then(|()| std::fs::write(&file, page))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        // The reader has seen enough.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => Ok(result?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_names_every_command_once() {
        let mut cli = Cli::command();
        let help = cli.render_long_help().to_string();
        let (_, rest) = help.split_once("Commands:\n").unwrap();
        let rows = rest.lines().take_while(|line| !line.is_empty());
        let mut listed: Vec<_> =
            rows.flat_map(|row| row.rsplit("  ").next().unwrap().split(", ")).collect();
        let mut known: Vec<_> = cli.get_subcommands().map(clap::Command::get_name).collect();
        listed.sort_unstable();
        known.sort_unstable();
        assert_eq!(listed, known);
    }

    #[test]
    fn the_manual_pages_name_environment_variables() {
        let dir = tempfile::tempdir().unwrap();
        clap_mangen::generate_to(Cli::command(), &dir).unwrap();
        let page = std::fs::read_to_string(dir.path().join("queen-push.1")).unwrap();
        assert!(page.contains("QUEEN_URL") && page.contains("QUEEN_TOKEN"), "{page}");
    }

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
        assert!(Cli::try_parse_from(["queen"]).unwrap().command.is_none());
        assert!(Cli::try_parse_from(["queen", "config", "--markdown"]).is_ok());
        assert!(Cli::try_parse_from(["queen", "deploy", "prod", "--dry-run"]).is_ok());
        assert!(Cli::try_parse_from(["queen", "deploy", "prod", "--restore"]).is_ok());
        assert!(Cli::try_parse_from(["queen", "deploy", "prod", "--restore", "--force"]).is_err());
        assert!(Cli::try_parse_from(["queen", "start"]).is_err());
        assert!(Cli::try_parse_from(["queen", "push", "q", "-1", "--id", "x"]).is_ok());
        assert!(Cli::try_parse_from(["queen", "push", "q", "--id", "x"]).is_err());
        assert!(Cli::try_parse_from(["queen", "dlq", "--url", "x", "purge", "q"]).is_ok());
        assert!(Cli::try_parse_from(["queen", "pop", "q", "--from", "start"]).is_err());
        let relayout = |shards: &str| {
            Cli::try_parse_from([
                "queen", "relayout", "--from", "a", "--to", "b", "--shards", shards,
            ])
        };
        assert!(relayout("0").is_ok() && relayout("4096").is_ok() && relayout("4097").is_err());
    }
}
