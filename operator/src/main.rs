//! `queen-operator`: runs Queen clusters on Kubernetes. See `docs/operator.md`.
//!
//! `reconcile` observes a cluster, asks `queen-rollout` for the next step, and takes it.

mod broker;
mod crd;
mod hints;
mod install;
mod manifests;
mod metrics;
mod observe;
mod reconcile;
mod refusals;
mod report;
mod run;
mod steps;
mod table;
mod tls;

use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use kube::CustomResourceExt;

/// Runs Queen clusters on Kubernetes.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Manage the clusters in all namespaces
    Run(run::Options),
    /// Print the custom resource definition
    Crd,
    /// Print the manifests that install the operator
    Install {
        /// Image of the operator
        #[arg(long, default_value = install::IMAGE)]
        image: String,
    },
    /// Show clusters and their members; exits with 1 unless all are Ready
    Status(table::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    execute(Command::parse()).await.unwrap_or_else(|error| {
        #[expect(clippy::print_stderr, reason = "the program's last message")]
        {
            eprintln!("error: {error:#}");
        }
        ExitCode::FAILURE
    })
}

async fn execute(command: Command) -> anyhow::Result<ExitCode> {
    let (text, is_success) = match command {
        Command::Run(options) => return run::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::Crd => (install::yaml(&crd::QueenCluster::crd())?, true),
        Command::Install { image } => (install::manifests(&image)?, true),
        Command::Status(options) => table::status(options).await?,
    };
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
