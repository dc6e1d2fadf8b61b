//! Which files each run writes.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};

use crate::authority::{self, Authority, CA_CERTIFICATE, DAY_S, JWT_SECRET};
use crate::directory::Directory;
use crate::edits::Edits;
use crate::name::HostName;
use crate::plan::{Host, Plan};
use crate::report::{date, quoted};
use crate::settings::{self, Entry};

const PLAN: &str = "authority/plan.toml";
const YEAR_S: u64 = 365 * DAY_S;

/// A program that connects with the variables of an environment file.
struct Caller {
    subject: &'static str,
    role: &'static str,
    /// The first line. A shell would run it after a byte-order mark, so it has only plain words.
    comment: &'static str,
}

const OPERATOR: Caller =
    Caller { subject: "operator", role: "admin", comment: "For operators. It has full access." };
const APPLICATION: Caller = Caller {
    subject: "app",
    role: "read-write",
    comment: "For applications. On another machine, set QUEEN_CA_FILE to a copy of ca.crt.",
};
const BACKUP: Caller =
    Caller { subject: "backup", role: "admin", comment: "For the scheduled backup of this node." };

pub(crate) struct Installation {
    pub(crate) directory: Directory,
    pub(crate) plan: Plan,
    pub(crate) authority: Authority,
}

impl Installation {
    pub(crate) fn create(root: &Path, plan: Plan, common: &str, now_s: u64) -> Result<Self> {
        let mut directory = Directory::create(root)?;
        directory.put(".gitignore", "# This directory holds keys and tokens.\n*\n");
        let authority = Authority::create(&mut directory, now_s)?;
        let raft_token = authority::secret();
        for host in &plan.hosts {
            let file = |name: &str| format!("{}/{name}", host.name.folder());
            let settings = settings::of_host(common, &plan, host, Entry::Founds)?;
            directory.put(&file("queen.toml"), settings);
            directory.put(&file("jwt.secret"), format!("{}\n", authority.jwt_secret));
            directory.put(&file("raft.token"), format!("{raft_token}\n"));
            for (name, text) in crate::host::files(&plan, &host.name.to_string()) {
                directory.put(&file(name), text);
            }
            if plan.image.is_none() {
                directory.copy(&file("queen"), std::env::current_exe()?);
            }
        }
        directory.put("prometheus/prometheus.yml", include_str!("../templates/prometheus.yml"));
        let rules = include_str!("../../../deploy/prometheus/queen.rules.yml");
        directory.put("prometheus/queen.rules.yml", rules);
        let mut installation = Self { directory, plan, authority };
        installation.renew().context("delete the incomplete directory before you try again")?;
        Ok(installation)
    }

    pub(crate) fn open(root: &Path, now_s: u64) -> Result<Self> {
        let directory = Directory::open(root)?;
        let text = directory.read(PLAN).context("--out must be a directory from `queen init`")?;
        let mut plan: Plan =
            toml::from_str(&text).map_err(|error| anyhow!("{PLAN}: {}", error.message()))?;
        ensure!(
            plan.expires_s <= now_s + YEAR_S + DAY_S,
            "this machine's clock is earlier than the last run that {PLAN} records"
        );
        let mut authority = Authority::open(&directory, now_s)?;
        let mut common = None;
        for Host { name, .. } in &plan.hosts {
            let folder = directory.path(&name.folder());
            ensure!(
                folder.is_dir(),
                "{} is missing. Restore it, or delete the host from {PLAN} if it has left the \
                 cluster",
                folder.display()
            );
            let secret = format!("{}/jwt.secret", name.folder());
            ensure!(
                directory.read_secret(&secret)? == authority.jwt_secret,
                "{secret} differs from {JWT_SECRET}, so that host would refuse new tokens"
            );
            let settings = folder.join("queen.toml");
            let edits = Edits::read(&settings).with_context(|| settings.display().to_string())?;
            ensure!(
                *common.get_or_insert_with(|| edits.clone()) == edits,
                "{} has another port, issuer, audience or tenant claim than the first host",
                settings.display()
            );
        }
        authority.edits = common.with_context(|| format!("{PLAN} lists no host"))?;
        plan.port = authority.edits.port;
        Ok(Self { directory, plan, authority })
    }

    /// Issues all certificates and tokens for a year. The earlier ones stay valid.
    pub(crate) fn renew(&mut self) -> Result<()> {
        let now_s = self.authority.now_s;
        self.plan.expires_s = now_s + YEAR_S;
        // The CA always outlives what it has issued, so one alert covers both.
        let ca = if self.plan.ca_expires_s < self.plan.expires_s + YEAR_S {
            self.plan.ca_expires_s = now_s + 10 * YEAR_S;
            self.authority.certificate(self.plan.ca_expires_s)?
        } else {
            self.directory.read(CA_CERTIFICATE)?
        };
        self.directory.put(CA_CERTIFICATE, &ca);
        self.directory.put("prometheus/ca.crt", &ca);
        for host in &self.plan.hosts.clone() {
            self.directory.put(&format!("{}/ca.crt", host.name.folder()), &ca);
            self.put_credentials(host)?;
        }
        // With tenants, only an operator may read the metrics.
        let role = if self.authority.edits.has_tenants() { "admin" } else { "read-only" };
        let token = self.authority.token("prometheus", role, self.plan.expires_s)?;
        self.directory.put("prometheus/token", token + "\n");
        let rules = include_str!("../templates/expiry.rules.yml")
            .replace("{expires_s}", &self.plan.expires_s.to_string())
            .replace("{expires}", &date(self.plan.expires_s));
        self.directory.put("prometheus/expiry.rules.yml", rules);
        self.finish()
    }

    /// The new folder starts as a copy of the first host's, to get the same program and edits.
    pub(crate) fn add_host(&mut self, name: &HostName) -> Result<Host> {
        let first = self.plan.hosts.first().context("the plan has no host")?.clone();
        let was_cluster = self.plan.is_cluster;
        let host = self.plan.add(name)?;
        for entry in std::fs::read_dir(self.directory.path(&first.name.folder()))? {
            let entry = entry?;
            ensure!(entry.path().is_file(), "{} is not a file", entry.path().display());
            let copy = format!("{}/{}", name.folder(), entry.file_name().display());
            self.directory.copy(&copy, entry.path());
        }
        for (file, text) in crate::host::files(&self.plan, &name.to_string()) {
            self.directory.put(&format!("{}/{file}", name.folder()), text);
        }
        let source = format!("{}/queen.toml", first.name.folder());
        let settings = self.directory.read(&source)?;
        // A former single node must not found a second cluster if it loses its data.
        for member in [&host].into_iter().chain((!was_cluster).then_some(&first)) {
            let text = settings::of_host(&settings, &self.plan, member, Entry::Joins);
            let text = text.with_context(|| source.clone())?;
            self.directory.put(&format!("{}/queen.toml", member.name.folder()), text);
        }
        self.put_credentials(&host)?;
        self.finish()?;
        Ok(host)
    }

    fn put_credentials(&mut self, host: &Host) -> Result<()> {
        let folder = host.name.folder();
        let pem = self.authority.node(&host.name, self.plan.expires_s)?;
        self.directory.put(&format!("{folder}/node.pem"), pem);
        let url = self.plan.url(host);
        self.put_environment(&format!("{folder}/backup.env"), &BACKUP, &url, "/etc/queen/ca.crt")
    }

    /// Writes the files that list all hosts. The plan is last, so an interrupted run can be repeated.
    fn finish(&mut self) -> Result<()> {
        let urls = self.plan.urls();
        let ca = self.directory.root.canonicalize()?.join(CA_CERTIFICATE);
        let ca = ca.to_str().filter(|path| !path.contains(char::is_control));
        let ca = quoted(ca.context("the directory's path is not printable text")?);
        self.put_environment("operator.env", &OPERATOR, &urls, &ca)?;
        self.put_environment("app.env", &APPLICATION, &urls, &ca)?;
        let targets: Vec<_> =
            self.plan.hosts.iter().map(|host| host.name.address(self.plan.port)).collect();
        let targets = format!("- targets: {}\n", serde_json::to_string(&targets)?);
        self.directory.put("prometheus/targets.yml", targets);
        self.plan.written_urls = urls;
        self.plan.written_ca_file = ca;
        let plan = toml::to_string(&self.plan)?;
        self.directory.put(PLAN, format!("# Later runs of `queen init` read this file.\n{plan}"));
        self.directory.commit()
    }

    /// In an existing file, replaces only the token, and the other values unless they were edited.
    fn put_environment(&mut self, name: &str, caller: &Caller, urls: &str, ca: &str) -> Result<()> {
        let before = if self.directory.path(name).try_exists()? {
            self.directory.read(name)?
        } else {
            format!("# {}\nQUEEN_URL={urls}\nQUEEN_CA_FILE={ca}\n", caller.comment)
        };
        let kept = before.lines().filter(|line| !line.starts_with("QUEEN_TOKEN="));
        let Plan { written_urls, written_ca_file, .. } = &self.plan;
        // A backup has the URL of one host.
        let is_ours = |old: &str| {
            old == written_urls
                || !urls.contains(',') && written_urls.split(',').any(|it| it == old)
        };
        let mut lines: Vec<_> = kept
            .map(|line| match line.split_once('=') {
                Some(("QUEEN_URL", old)) if is_ours(old) => format!("QUEEN_URL={urls}"),
                Some(("QUEEN_CA_FILE", old)) if old == written_ca_file => {
                    format!("QUEEN_CA_FILE={ca}")
                }
                _ => line.to_owned(),
            })
            .collect();
        let token = self.authority.token(caller.subject, caller.role, self.plan.expires_s)?;
        lines.push(format!("QUEEN_TOKEN={token}\n"));
        self.directory.put(name, lines.join("\n"));
        Ok(())
    }
}
