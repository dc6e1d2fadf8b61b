//! What the commands that contact the hosts need to know about a directory of `queen init`.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use queen_tls::PemFile;

use crate::directory::Directory;
use crate::plan::{Host, Plan, Supervisor};
use crate::secrets::SECRET;
use crate::token;

/// An installation. While it is open, no other command can change or deploy its directory.
#[derive(Debug)]
pub struct Site {
    /// The directory, as the user gave it.
    pub root: PathBuf,
    /// At least one.
    pub hosts: Vec<SiteHost>,
    /// Whether Compose runs the nodes, and not systemd.
    pub is_compose: bool,
    /// Whether the nodes are Raft members. A cluster that has shrunk to one host still is.
    pub is_cluster: bool,
    /// The image of `--image`. With it, the folders have no program.
    pub image: Option<String>,
    /// The HTTPS port in the first host's settings.
    pub port: u16,
    /// The port on which members reach each other.
    pub raft_port: u16,
    /// The data directory on each host.
    pub data_dir: String,
    /// The parent of each host's backup directory.
    pub backup_dir: String,
    directory: Directory,
}

/// A host of a [`Site`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteHost {
    /// Its node ID.
    pub id: u32,
    /// A DNS name or an IP address, without brackets. It needs no quotes in a shell.
    pub name: String,
    /// Its folder on this machine.
    pub folder: PathBuf,
    /// `HOST:PORT` for HTTPS.
    pub http_address: String,
    /// `HOST:PORT` for Raft.
    pub raft_address: String,
    /// Where it keeps its own backups.
    pub backup_dir: String,
}

impl Site {
    /// Reads and locks the directory.
    ///
    /// # Errors
    /// It is not from `queen init`, is incomplete, or is in use.
    pub fn open(root: &Path) -> Result<Self> {
        let directory = Directory::open(root)?;
        let mut plan = Plan::read(&directory)?;
        ensure!(!directory.is_unfinished()?, "the last `queen init` was interrupted: repeat it");
        let secret =
            |host: &Host| directory.read_secret(&format!("{}/{SECRET}", host.name.folder()));
        for (host, next) in plan.hosts.iter().zip(plan.hosts.iter().skip(1)) {
            ensure!(
                secret(host)? == secret(next)?,
                "the folders of {} and {} differ in {SECRET}. If one is an older copy, `queen init \
                 --renew` gives it the current secret",
                host.name,
                next.name
            );
        }
        crate::edits::follow_ports(&directory, &mut plan)?;
        let port = plan.port;
        let hosts = plan.hosts.iter().map(|host| SiteHost {
            id: host.id,
            name: host.name.to_string(),
            folder: directory.path(&host.name.folder()),
            http_address: host.name.address(port),
            raft_address: host.name.address(plan.raft_port),
            backup_dir: plan.backup_dir_of(&host.name.to_string()),
        });
        Ok(Self {
            root: root.into(),
            hosts: hosts.collect(),
            is_compose: plan.supervisor == Supervisor::Compose,
            is_cluster: plan.is_cluster,
            image: plan.image,
            port,
            raft_port: plan.raft_port,
            data_dir: plan.data_dir,
            backup_dir: plan.backup_dir,
            directory,
        })
    }

    /// The text of a new `raft.token`.
    pub fn new_raft_token() -> String {
        crate::authority::secret() + "\n"
    }

    /// Writes `raft.token` into every folder. After an interruption, call it again.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn put_raft_token(&self, text: &str) -> Result<()> {
        self.hosts.iter().try_for_each(|host| {
            self.directory.write(&format!("hosts/{}/raft.token", host.name), text)
        })
    }
}

impl SiteHost {
    /// The files of its folder whose certificates or token have expired. One that cannot be read is
    /// not among them, because `install.sh` reports it.
    pub fn expired_files(&self) -> Vec<&'static str> {
        let now_s = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs());
        let ends =
            |name| PemFile::new(name, self.folder.join(name)).expiry_times_s().unwrap_or_default();
        let env = queen_config::read_text(&self.folder.join("backup.env")).unwrap_or_default();
        let token = env.lines().rfind(|line| line.starts_with("QUEEN_TOKEN="));
        let claims = token.and_then(|line| token::claims(token::find(line).next()?));
        let ends_s = [
            ("node.pem", ends("node.pem").first().copied()),
            ("ca.crt", ends("ca.crt").into_iter().max()),
            ("backup.env", claims.and_then(|claims| claims.get("exp")?.as_u64())),
        ];
        let expired = ends_s.into_iter().filter(|(_, end_s)| end_s.is_some_and(|it| it <= now_s));
        expired.map(|(name, _)| name).collect()
    }
}
