//! `queen deploy`: installs the folders of `queen init` on their hosts.
//!
//! A folder's `install.sh` makes the changes on its host. This crate runs it through ssh, and
//! decides the order of the hosts, which node may stop, and what is put back.

mod floor;
mod installer;
mod losses;
mod restore;
mod rollout;
mod rules;
mod ssh;
mod status;

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use queen_setup::{Site, SiteHost};

const EXAMPLES: &str = "\
It runs `ssh HOST`, so users, ports and keys come from ~/.ssh/config. The user must be root, or
have sudo without a password. After an interruption, run it again.

Examples:
  queen deploy prod --dry-run
  queen deploy prod
  queen deploy prod --restore";

/// The arguments of `queen deploy`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Deploy {
    /// The directory that `queen init` has written.
    dir: PathBuf,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Overwrite files that were edited on a host, and accept data that a new host already has.
    #[arg(long, conflicts_with = "restore")]
    force: bool,
    /// Start hosts without data, although there are backups or the cluster lacks its majority.
    #[arg(long, conflicts_with = "restore")]
    start_empty: bool,
    /// How long a host may take to install its folder, and then to become healthy.
    #[arg(long, value_name = "DURATION", default_value = "5m", conflicts_with = "restore")]
    timeout: humantime::Duration,
    #[command(flatten)]
    restoring: restore::Args,
}

impl Deploy {
    /// Installs the hosts, and reports each step on standard error.
    ///
    /// # Errors
    /// A host cannot be reached, has failed, or cannot be changed safely.
    pub fn run(&self) -> Result<()> {
        let site = Site::open(&self.dir)?;
        if self.restoring.restore {
            return restore::run(&site, &self.restoring, self.dry_run);
        }
        restore::require_finished(&site)?;
        rollout::run(&site, self)
    }
}

/// Fails if one of the folder's files that would be installed has expired.
fn require_unexpired(
    site: &Site,
    host: &SiteHost,
    is_installed: impl Fn(&str) -> bool,
) -> Result<()> {
    let mut expired = host.expired_files();
    expired.retain(|name| is_installed(name));
    ensure!(
        expired.is_empty(),
        "the folder of {} has expired credentials ({}), with which no client could connect: use \
         the newest copy of the directory, or run `queen init --out {} --renew`",
        host.name,
        expired.join(", "),
        queen_shell::quoted(&site.root.to_string_lossy()),
    );
    Ok(())
}

/// Prints a line of progress.
fn say(line: &str) {
    // A closed terminal must not interrupt a change halfway.
    writeln!(std::io::stderr(), "{line}").unwrap_or_default();
}

/// The time between two polls of a condition. It may end early, so callers keep their own clock.
fn pause(time: Duration) {
    std::thread::park_timeout(time);
}
