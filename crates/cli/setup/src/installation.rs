//! Which files each run writes.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::authority::{self, Authority, CA_CERTIFICATE, DAY_S, YEAR_S};
use crate::callers::{APPLICATION, BACKUP, OPERATOR};
use crate::directory::Directory;
use crate::edits::{self, Edits};
use crate::name::HostName;
use crate::plan::{Host, PLAN, Plan};
use crate::report::{date, root};
use crate::secrets::{AUTHORITY, REVOKED};
use crate::settings::{self, Entry};
use crate::written::{Written, checksum, checksum_of_template};

pub(crate) struct Installation {
    pub(crate) directory: Directory,
    pub(crate) plan: Plan,
    pub(crate) authority: Authority,
    pub(crate) written: Written,
    /// Whether this run also replaces the tokens that are still good.
    pub(crate) is_renewal: bool,
    /// The files that have got a new token.
    pub(crate) issued: Vec<String>,
    /// What this run has left to the operator.
    pub(crate) notes: Vec<String>,
}

impl Installation {
    fn new(directory: Directory, plan: Plan, authority: Authority) -> Result<Self> {
        let written = Written::read(&directory)?;
        let (issued, notes) = (Vec::new(), Vec::new());
        Ok(Self { directory, plan, authority, written, is_renewal: false, issued, notes })
    }

    pub(crate) fn create(root: &Path, plan: Plan, common: &str, now_s: u64) -> Result<Self> {
        let mut directory = Directory::create(root)?;
        directory.put(".gitignore", "# This directory holds keys and tokens.\n*\n");
        let authority = Authority::create(&mut directory, now_s)?;
        let raft_token = authority::secret();
        for host in &plan.hosts {
            let file = |name: &str| format!("{}/{name}", host.name.folder());
            let settings = settings::of_host(common, &plan, host, Entry::Founds)?;
            directory.put(&file("queen.toml"), settings);
            directory.put(&file("raft.token"), format!("{raft_token}\n"));
        }
        directory.put("prometheus/prometheus.yml", include_str!("../templates/prometheus.yml"));
        let mut installation = Self::new(directory, plan, authority)?;
        installation.put_release()?;
        installation.renew().context("delete the incomplete directory before you try again")?;
        Ok(installation)
    }

    pub(crate) fn open(root: &Path, now_s: u64) -> Result<Self> {
        let directory = Directory::open(root)?;
        let mut plan = Plan::read(&directory)?;
        ensure!(
            plan.expires_s <= now_s + YEAR_S + DAY_S,
            "this machine's clock is earlier than the last run that {PLAN} records"
        );
        let mut authority = Authority::open(&directory, &plan.hosts, now_s)?;
        let mut common = None;
        for Host { name, .. } in &plan.hosts {
            let settings = directory.path(&name.folder()).join("queen.toml");
            let edits = Edits::read(&settings).with_context(|| settings.display().to_string())?;
            ensure!(
                *common.get_or_insert_with(|| edits.clone()) == edits,
                "{} has another port, issuer, audience, tenant claim or grants claim than the \
                 first host",
                settings.display()
            );
        }
        authority.edits = common.with_context(|| format!("{PLAN} lists no host"))?;
        edits::follow_ports(&directory, &mut plan)?;
        Self::new(directory, plan, authority)
    }

    /// Issues all certificates and tokens for a year. The earlier ones stay valid.
    pub(crate) fn renew(&mut self) -> Result<()> {
        self.is_renewal = true;
        self.plan.expires_s = self.authority.now_s + YEAR_S;
        self.put_ca()?;
        for host in &self.plan.hosts.clone() {
            self.put_certificate(host)?;
        }
        self.put_expiry_rules()?;
        self.finish()
    }

    /// Puts this program and its scripts, units and alert rules into the folders.
    pub(crate) fn put_release(&mut self) -> Result<()> {
        let plan = self.plan.clone();
        for Host { name: host, .. } in &plan.hosts {
            let (folder, host) = (host.folder(), host.to_string());
            for (name, text) in crate::host::files(&plan, &host) {
                let sum = |text: &str| checksum_of_template(text, &plan, &host);
                self.refresh(&format!("{folder}/{name}"), &text, sum)?;
            }
            if plan.image.is_none() {
                self.directory.copy(&format!("{folder}/queen"), std::env::current_exe()?);
            }
        }
        let rules = include_str!("../../../../deploy/prometheus/queen.rules.yml");
        self.refresh("prometheus/queen.rules.yml", rules, checksum)
    }

    fn refresh(&mut self, name: &str, text: &str, sum: impl Fn(&str) -> String) -> Result<()> {
        self.written.add(&mut self.directory, sum(text));
        let found = self.directory.read_or_empty(name)?;
        if found.is_empty() || self.written.has(&sum(&found)) {
            self.directory.put(name, text);
        } else {
            // Not beside it, because a host installs every file of its folder.
            self.directory.put(&format!("new/{name}"), text);
            self.notes.push(format!("Kept {name}, which was edited. Merge new/{name} into it."));
        }
        Ok(())
    }

    /// The installer and the node of 0.5.0 would ignore the list and the second secret.
    pub(crate) fn require_reloading(&self) -> Result<()> {
        for host in &self.plan.hosts {
            let name = format!("{}/install.sh", host.name.folder());
            ensure!(
                self.directory.read(&name)?.contains(REVOKED),
                "{name} is from a version that cannot end a token: first run `queen init --out {} \
                 --upgrade`. If that keeps the file because it was edited, merge new/{name} into it",
                root(self)
            );
        }
        Ok(())
    }

    /// The new folder starts as a copy of the first host's, to get the same program and edits.
    pub(crate) fn add_host(&mut self, name: &HostName) -> Result<Host> {
        let first = self.plan.hosts.first().context("the plan has no host")?.clone();
        let was_cluster = self.plan.is_cluster;
        let host = self.plan.add(name)?;
        for entry in std::fs::read_dir(self.directory.path(&first.name.folder()))? {
            let entry = entry?;
            ensure!(entry.path().is_file(), "{} is not a file", entry.path().display());
            if entry.file_name() != "node.pem" {
                let copy = format!("{}/{}", name.folder(), entry.file_name().display());
                self.directory.copy(&copy, entry.path());
            }
        }
        let (from, to) = (first.name.to_string(), name.to_string());
        for (file, _) in crate::host::files(&self.plan, &to) {
            let text = self.directory.read(&format!("{}/{file}", first.name.folder()))?;
            let text = crate::host::renamed(&text, &self.plan, &from, &to);
            self.directory.put(&format!("{}/{file}", name.folder()), text);
        }
        let source = format!("{}/queen.toml", first.name.folder());
        let settings = self.directory.read(&source)?;
        // A former single node must not found a second cluster if it loses its data.
        for member in [&host].into_iter().chain((!was_cluster).then_some(&first)) {
            let own = if member.id == first.id {
                Ok(settings.clone())
            } else {
                settings::readdressed(&settings, &first, member)
            };
            let text =
                own.and_then(|own| settings::of_host(&own, &self.plan, member, Entry::Joins));
            let text = text.with_context(|| source.clone())?;
            self.directory.put(&format!("{}/queen.toml", member.name.folder()), text);
        }
        self.put_certificate(&host)?;
        self.finish()?;
        Ok(host)
    }

    /// Writes the secrets, the tokens and the lists of hosts, and commits the run.
    ///
    /// The order lets an interrupted run be repeated: a secret is stored before its tokens, a token
    /// is replaced before a folder revokes it, and the plan is last.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.authority.secrets.put(&mut self.directory, AUTHORITY)?;
        let urls = self.plan.urls();
        let ca = self.directory.root.canonicalize()?.join(CA_CERTIFICATE);
        let ca = ca.to_str().filter(|path| !path.contains(char::is_control));
        let ca = queen_shell::for_script(ca.context("the directory's path is not printable text")?);
        self.put_environment("operator.env", &OPERATOR, &urls, &ca)?;
        self.put_environment("app.env", &APPLICATION, &urls, &ca)?;
        self.put_prometheus_token()?;
        for host in &self.plan.hosts.clone() {
            let (name, url) = (format!("{}/backup.env", host.name.folder()), self.plan.url(host));
            self.put_environment(&name, &BACKUP, &url, "/etc/queen/ca.crt")?;
        }
        let secrets = &self.authority.secrets;
        for host in &self.plan.hosts {
            secrets.put(&mut self.directory, &host.name.folder())?;
            secrets.forget_retired(&mut self.directory, &host.name.folder())?;
        }
        secrets.forget_retired(&mut self.directory, AUTHORITY)?;
        self.put_targets(&urls)?;
        self.plan.written_urls = urls;
        self.plan.written_ca_file = ca.into_owned();
        let plan = toml::to_string(&self.plan)?;
        self.directory.put(PLAN, format!("# Later runs of `queen init` read this file.\n{plan}"));
        self.directory.commit()
    }

    /// Replaces only the list, so that labels and further targets stay.
    fn put_targets(&mut self, urls: &str) -> Result<()> {
        const NAME: &str = "prometheus/targets.yml";
        let list =
            |urls: &str| format!("[\"{}\"]", urls.replace("https://", "").replace(',', "\",\""));
        let (old, new) = (list(&self.plan.written_urls), list(urls));
        let found = self.directory.read_or_empty(NAME)?;
        if found.is_empty() {
            self.directory.put(NAME, format!("- targets: {new}\n"));
        } else if found.contains(&old) {
            self.directory.put(NAME, found.replace(&old, &new));
        } else if old != new && !found.contains(&new) {
            self.notes.push(format!("Kept {NAME}, which was edited. The nodes are now {new}."));
        }
        Ok(())
    }

    /// Replaces only the time and the date, so that labels and thresholds stay.
    fn put_expiry_rules(&mut self) -> Result<()> {
        const NAME: &str = "prometheus/expiry.rules.yml";
        let (time, day) = (self.plan.expires_s.to_string(), date(self.plan.expires_s));
        let found = self.directory.read_or_empty(NAME)?;
        let old_s = found.split("vector(").skip(1).find_map(|rest| {
            rest.split_once("- time()")?.0.trim().parse::<u32>().ok().map(u64::from)
        });
        if found.is_empty() {
            let rules = include_str!("../templates/expiry.rules.yml");
            self.directory
                .put(NAME, rules.replace("{expires_s}", &time).replace("{expires}", &day));
        } else if let Some(old_s) = old_s {
            let rules = found.replace(&old_s.to_string(), &time).replace(&date(old_s), &day);
            self.directory.put(NAME, rules);
        } else {
            self.notes.push(format!("Kept {NAME}, which was edited. Set its expiry to {time}."));
        }
        Ok(())
    }
}
