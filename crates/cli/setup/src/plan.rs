//! What an installation consists of. It is stored in `authority/plan.toml` for later runs.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use queen_config::Flags;
use serde::{Deserialize, Serialize};

use crate::Choices;
use crate::directory::Directory;
use crate::name::HostName;

pub(crate) const PLAN: &str = "authority/plan.toml";
/// The units' sandbox hides these directories, or a reboot empties them.
const UNUSABLE: [&str; 8] = ["/home", "/root", "/tmp", "/var/tmp", "/run", "/dev", "/proc", "/sys"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Supervisor {
    Systemd,
    Compose,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    pub(crate) supervisor: Supervisor,
    pub(crate) image: Option<String>,
    pub(crate) data_dir: String,
    pub(crate) backup_dir: String,
    pub(crate) port: u16,
    pub(crate) raft_port: u16,
    /// Further names in every node's certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) names: Vec<HostName>,
    /// Whether the nodes are Raft members. A cluster that has shrunk to one host still is.
    pub(crate) is_cluster: bool,
    /// The highest node ID so far. The ID of a removed host is not used again.
    last_id: u32,
    /// The `QUEEN_URL` that was last written. A file with another value was edited, and keeps it.
    pub(crate) written_urls: String,
    /// The same for `QUEEN_CA_FILE`, which changes when the directory is moved.
    pub(crate) written_ca_file: String,
    /// When the CA's certificate expires, as Unix time.
    pub(crate) ca_expires_s: u64,
    /// When the current tokens and node certificates expire, as Unix time.
    pub(crate) expires_s: u64,
    pub(crate) hosts: Vec<Host>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Host {
    pub(crate) id: u32,
    pub(crate) name: HostName,
}

impl Plan {
    pub(crate) fn new(names: &[HostName], choices: &Choices, flags: &Flags) -> Result<Self> {
        let data_dir = flags.data_dir.as_deref().unwrap_or("/var/lib/queen/raft");
        let mut plan = Self {
            supervisor: if choices.compose { Supervisor::Compose } else { Supervisor::Systemd },
            image: None,
            data_dir: host_path(data_dir).context("--data-dir")?,
            backup_dir: host_path(&choices.backup_dir).context("--backup-dir")?,
            port: flags.port.unwrap_or(6632),
            raft_port: choices.raft_port,
            names: Vec::new(),
            is_cluster: false,
            last_id: 0,
            written_urls: String::new(),
            written_ca_file: String::new(),
            ca_expires_s: 0,
            expires_s: 0,
            hosts: Vec::new(),
        };
        let (data, backups) = (Path::new(&plan.data_dir), Path::new(&plan.backup_dir));
        ensure!(
            !data.starts_with(backups) && !backups.starts_with(data),
            "--data-dir and --backup-dir must not contain each other"
        );
        ensure!(
            plan.port.min(plan.raft_port) >= 1024,
            "--port and --raft-port must be at least 1024, because the service is not root"
        );
        ensure!(plan.port != plan.raft_port, "--port must not be the Raft port {}", plan.raft_port);
        for name in names {
            plan.add(name)?;
        }
        ensure!(
            names.len() != 2,
            "a cluster of two hosts stops when either fails: give one host, or three"
        );
        Ok(plan)
    }

    pub(crate) fn read(directory: &Directory) -> Result<Self> {
        let text = directory.read(PLAN).context("expected a directory from `queen init`")?;
        let plan: Self =
            toml::from_str(&text).map_err(|error| anyhow!("{PLAN}: {}", error.message()))?;
        ensure!(!plan.hosts.is_empty(), "{PLAN} lists no host");
        for host in &plan.hosts {
            let folder = directory.path(&host.name.folder());
            ensure!(
                folder.is_dir(),
                "{} is missing. Restore it, or delete the host from {PLAN} if it has left the \
                 cluster",
                folder.display()
            );
        }
        Ok(plan)
    }

    /// Hosts can share the storage but not a directory, because their user IDs can differ.
    pub(crate) fn backup_dir_of(&self, host: &str) -> String {
        // Compose would split a path at the colons of an IPv6 address.
        format!("{}/{}", self.backup_dir, host.replace(':', "_"))
    }

    /// Takes `--image` and `--name`.
    pub(crate) fn choose(&mut self, image: Option<&str>, names: &[HostName]) -> Result<()> {
        if let Some(image) = image {
            ensure!(consists_of(image, "._/-:@"), "--image is not the name of an image");
            self.image = Some(image.to_owned());
        }
        for name in names {
            if !self.names.contains(name) {
                self.names.push(name.clone());
            }
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, name: &HostName) -> Result<Host> {
        for Host { name: other, .. } in &self.hosts {
            ensure!(other != name, "{name} is already one of the hosts");
            ensure!(
                other.is_loopback() == name.is_loopback(),
                "{other} and {name} cannot reach each other, because one is a loopback address"
            );
        }
        self.last_id = self.last_id.checked_add(1).context("there is no further node ID")?;
        self.is_cluster = !self.hosts.is_empty();
        let host = Host { id: self.last_id, name: name.clone() };
        self.hosts.push(host.clone());
        Ok(host)
    }

    pub(crate) fn url(&self, host: &Host) -> String {
        format!("https://{}", host.name.address(self.port))
    }

    pub(crate) fn urls(&self) -> String {
        self.hosts.iter().map(|host| self.url(host)).collect::<Vec<_>>().join(",")
    }
}

/// Checks a directory on the hosts. It is written into units and scripts without quoting.
fn host_path(path: &str) -> Result<String> {
    let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    ensure!(
        path.starts_with('/')
            && consists_of(path, "._/-")
            && !parts.is_empty()
            && !parts.iter().any(|part| matches!(*part, "." | "..")),
        "expected an absolute path of letters, digits and . _ -, such as /srv/queen"
    );
    for dir in UNUSABLE {
        ensure!(!Path::new(path).starts_with(dir), "a service cannot keep data below {dir}");
    }
    Ok(format!("/{}", parts.join("/")))
}

/// Whether a text is not empty, and has only letters, digits and this punctuation.
pub(crate) fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}
