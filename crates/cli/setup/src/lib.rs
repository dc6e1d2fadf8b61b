//! `queen init`: writes the files of an installation, and contacts no host.
//!
//! The first run makes the CA and the secrets. Later runs read them back, and replace only
//! credentials and addresses, so that the operator's edits stay.

mod authority;
mod callers;
mod certificates;
mod directory;
mod edits;
mod host;
mod installation;
mod name;
mod plan;
mod report;
mod secrets;
mod settings;
mod site;
#[cfg(test)]
mod tests;
mod token;
mod written;

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail, ensure};
use queen_config::Flags;

use installation::Installation;
use name::HostName;
use plan::Plan;
pub use site::{Site, SiteHost};

const EXAMPLES: &str = "\
--port and --data-dir apply to every host. Their defaults are 6632 and /var/lib/queen/raft.

Examples:
  queen init --hosts a,b,c --out prod
  queen init --hosts mq.example.com --out prod --compose --memory 8GiB
  queen init --out prod --renew
  queen init --out prod --add-host d
  queen init --out prod --upgrade
  queen init --out prod --revoke leaked.env";

/// The arguments of `queen init`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("action").required(true))]
#[command(group = clap::ArgGroup::new("takes_image").args(["compose", "upgrade"]))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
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
    /// Put this program into the folders, and refresh the unedited scripts, units and alert rules.
    #[arg(long, group = "action", conflicts_with = "Choices")]
    upgrade: bool,
    /// Revoke the tokens in this file, or in standard input for -. Those in DIR are replaced.
    #[arg(long, group = "action", conflicts_with = "Choices", value_name = "FILE")]
    revoke: Option<PathBuf>,
    /// Make a new secret, and issue tokens with it. Those of the old secret stay valid.
    #[arg(long, group = "action", conflicts_with = "Choices")]
    rotate_secret: bool,
    /// End all tokens of the old secret, once the applications have the new ones.
    #[arg(long, group = "action", conflicts_with = "Choices")]
    retire_secret: bool,
    /// Add names to every node's certificate, such as a load balancer's. With --hosts or --renew.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...")]
    #[arg(conflicts_with_all = ["add_host", "upgrade", "revoke", "rotate_secret", "retire_secret"])]
    name: Vec<HostName>,
    /// Use this image, instead of building one around this program. With --compose or --upgrade.
    #[arg(long, requires = "takes_image", value_name = "NAME")]
    image: Option<String>,
    #[command(flatten)]
    choices: Choices,
}

#[derive(Debug, clap::Args)]
struct Choices {
    /// Run the nodes with Compose instead of systemd.
    #[arg(long)]
    compose: bool,
    /// The port on which the hosts replicate to each other.
    #[arg(long, default_value_t = 7400, value_name = "PORT")]
    raft_port: u16,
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
            let mut plan = Plan::new(&self.hosts, &self.choices, flags)?;
            plan.choose(self.image.as_deref(), &self.name)?;
            let common = settings::common(&plan, &self.choices.memory)?;
            let created = Installation::create(&self.out, plan, &common, now_s)?;
            return Ok(report::created(&created, &self.choices.memory));
        }
        ensure!(
            flags.port.is_none() && flags.data_dir.is_none(),
            "--port and --data-dir apply only to a new installation"
        );
        let mut installation = Installation::open(&self.out, now_s)?;
        let steps = self.change(&mut installation)?;
        Ok(report::with_notes(&installation, steps))
    }

    fn change(&self, installation: &mut Installation) -> Result<String> {
        let before = installation.plan.clone();
        installation.plan.choose(self.image.as_deref(), &self.name)?;
        if let Some(name) = &self.add_host {
            let host = installation.add_host(name)?;
            return Ok(report::added(installation, &before, &host));
        }
        if self.renew {
            installation.renew()?;
            return Ok(report::renewed(installation, &before));
        }
        if self.upgrade {
            match (&before.image, &self.image) {
                (Some(image), None) => {
                    bail!("the hosts run {image}: name the new one with --image")
                }
                (None, Some(_)) => bail!("the hosts run the folders' program: leave out --image"),
                _ => installation.put_release()?,
            }
            installation.finish()?;
            return Ok(report::upgraded(installation));
        }
        installation.require_reloading()?;
        let secrets = &mut installation.authority.secrets;
        if let Some(path) = &self.revoke {
            let tokens = token::read_all(path)?;
            for token in &tokens {
                secrets.revoke(token);
            }
            installation.finish()?;
            return Ok(report::revoked(installation, &tokens));
        }
        let is_new = if self.rotate_secret { secrets.rotate() } else { secrets.retire()? };
        installation.finish()?;
        let report = if self.retire_secret { report::retired } else { report::rotated };
        Ok(report(installation, is_new))
    }
}
