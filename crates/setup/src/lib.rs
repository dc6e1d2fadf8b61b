//! `queen init`: writes the files of an installation, and contacts no host.
//!
//! The first run makes the CA and the secrets. Later runs read them back, and replace only
//! credentials and addresses, so that the operator's edits stay.

mod authority;
mod directory;
mod edits;
mod host;
mod installation;
mod name;
mod plan;
mod report;
mod settings;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use queen_config::Flags;

use installation::Installation;
use name::HostName;
use plan::Plan;

const EXAMPLES: &str = "\
--port and --data-dir apply to every host. Their defaults are 6632 and /var/lib/queen/raft.

Examples:
  queen init --hosts a,b,c --out prod
  queen init --hosts mq.example.com --out prod --compose --memory 8GiB
  queen init --out prod --renew
  queen init --out prod --add-host d";

/// The arguments of `queen init`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("action").required(true))]
pub struct Init {
    /// The hosts' names or IP addresses, by which clients and the other hosts reach them.
    #[arg(long, group = "action", value_delimiter = ',', value_name = "HOST,...")]
    hosts: Vec<HostName>,
    /// The directory to write. For a new installation, it must be missing or empty.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Issue new certificates and tokens, with the CA and secrets in DIR.
    #[arg(long, group = "action", conflicts_with = "Choices")]
    renew: bool,
    /// Write the folder of one more host, with the CA and secrets in DIR.
    #[arg(long, group = "action", conflicts_with = "Choices", value_name = "HOST")]
    add_host: Option<HostName>,
    #[command(flatten)]
    choices: Choices,
}

#[derive(Debug, clap::Args)]
struct Choices {
    /// Run the nodes with Compose instead of systemd.
    #[arg(long)]
    compose: bool,
    /// Use this image, instead of building one around this program.
    #[arg(long, requires = "compose", value_name = "NAME")]
    image: Option<String>,
    /// The memory that each node may use. The smallest host must have that much to spare.
    #[arg(long, default_value = "2GiB", value_name = "SIZE")]
    memory: String,
    /// Where each host keeps its backups. Mount another machine's storage there.
    #[arg(long, default_value = "/var/backups/queen", value_name = "DIR")]
    backup_dir: String,
}

impl Init {
    /// Writes the files, and returns the text for the user.
    ///
    /// # Errors
    /// An argument is invalid, the directory is in use, or a file cannot be read or written.
    pub fn run(&self, flags: &Flags) -> Result<String> {
        self.run_at(flags, SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
    }

    fn run_at(&self, flags: &Flags, now_s: u64) -> Result<String> {
        if !self.hosts.is_empty() {
            let plan = Plan::new(&self.hosts, &self.choices, flags)?;
            let common = settings::common(&plan, &self.choices.memory)?;
            let created = Installation::create(&self.out, plan, &common, now_s)?;
            return Ok(report::created(&created, &self.choices.memory));
        }
        ensure!(
            flags.port.is_none() && flags.data_dir.is_none(),
            "--port and --data-dir apply only to a new installation"
        );
        let mut installation = Installation::open(&self.out, now_s)?;
        let before = installation.plan.clone();
        if let Some(name) = &self.add_host {
            let host = installation.add_host(name)?;
            return Ok(report::added(&installation, &before, &host));
        }
        installation.renew()?;
        Ok(report::renewed(&installation, &before))
    }
}
