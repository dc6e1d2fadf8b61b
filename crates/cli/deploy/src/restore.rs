//! `queen deploy --restore`: rebuilds a cluster from a backup.
//!
//! One host restores the backup beside its data, while the old nodes may still run. Only then do
//! all nodes stop, and their data is moved aside. That host starts as the only member, with a new
//! Raft token, and the others join it empty.

mod catalog;
mod files;
mod host;
mod rules;

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use queen_setup::{Site, SiteHost};

use crate::ssh::Change;
use crate::status::Status;
use crate::{losses, say};
use catalog::{Backup, Catalog, History};
use host::Host;
pub(crate) use host::inspect;
use rules::{Course, Journal, Room};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[group(id = "restoring")]
#[command(next_help_heading = "Restore")]
pub(crate) struct Args {
    /// Rebuild the cluster from a backup, on the old hosts or on empty ones.
    #[arg(long)]
    pub(crate) restore: bool,
    /// The backup, as it is listed. The default is the newest, if all have the same history.
    #[arg(long, value_name = "HOST/NAME", requires = "restore")]
    backup: Option<String>,
    /// Confirm that running nodes are stopped, and lose the writes after the backup.
    #[arg(long, requires = "restore")]
    stop_running: bool,
    /// Confirm that these unreachable hosts are switched off.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', requires = "restore")]
    switched_off: Vec<String>,
    /// Begin a new restore, which replaces the earlier one with this ID.
    #[arg(long, value_name = "ID", requires = "restore")]
    again: Option<String>,
}

pub(crate) fn run(site: &Site, args: &Args, is_dry_run: bool) -> Result<()> {
    let restore = Restore::survey(site, args, is_dry_run)?;
    let last = files::load_journal(site)?;
    let on_hosts: BTreeSet<_> =
        restore.hosts.iter().filter_map(|host| host.survey.restore.clone()).collect();
    match rules::course(last.as_ref(), &on_hosts, args.again.as_deref()) {
        Course::Begin => {
            let mut tokens = files::token_checksums(site)?;
            tokens.extend(last.iter().flat_map(|it| it.former_tokens.clone()));
            let known = last.into_iter().flat_map(|it| it.replaces.into_iter().chain([it.id]));
            restore.begin(known.chain(on_hosts).collect(), tokens)
        }
        Course::Continue(journal) => restore.resume(journal.clone()),
        Course::Finished(id) => {
            let text = format!(
                "restore {id} has finished, so nothing was changed: to restore once more, add \
                 --again {id}"
            );
            // A script must not take this for the repair of a later disaster.
            let is_up = on_hosts.contains(id) && restore.hosts.iter().all(Host::is_healthy);
            let is_same = last.as_ref().is_some_and(|journal| restore.is_requested(journal));
            ensure!(is_up && restore.unreachable.is_empty() && is_same, text);
            say(&text);
            Ok(())
        }
        Course::Foreign(id) => bail!(
            "the hosts have restore {id}, from another copy of this directory: use that copy, \
             which has their Raft token, or restore once more with --again {id}"
        ),
    }
}

/// Refuses an ordinary deployment that would give the new Raft token to a host with old data.
pub(crate) fn require_finished(site: &Site) -> Result<()> {
    let Some(Journal { id, waiting, .. }) = files::load_journal(site)? else { return Ok(()) };
    for host in site.hosts.iter().filter(|host| waiting.contains(&host.name)) {
        ensure!(
            Host::reach(site, host)?.is_none(),
            "restore {id} has not finished on {}: run this command with --restore first",
            host.name
        );
    }
    Ok(())
}

struct Restore<'a> {
    site: &'a Site,
    args: &'a Args,
    is_dry_run: bool,
    hosts: Vec<Host<'a>>,
    unreachable: Vec<&'a SiteHost>,
    /// The Raft token that the folders get, unless an earlier run has given them one.
    token: String,
}

impl<'a> Restore<'a> {
    fn survey(site: &'a Site, args: &'a Args, is_dry_run: bool) -> Result<Self> {
        let mut hosts = Vec::new();
        let mut unreachable = Vec::new();
        for plan in &site.hosts {
            match Host::reach(site, plan)? {
                Some(host) => hosts.push(host),
                None => unreachable.push(plan),
            }
        }
        ensure!(!hosts.is_empty(), "no host can be reached");
        Ok(Self { site, args, is_dry_run, hosts, unreachable, token: Site::new_raft_token() })
    }

    fn begin(&self, replaces: BTreeSet<String>, former_tokens: BTreeSet<String>) -> Result<()> {
        let Backup { name, reader, .. } = self.choose_backup()?;
        let first = self.host(&reader)?;
        let unusable = format!(
            "{name} cannot be restored, and no node was stopped; --backup chooses another backup"
        );
        let now = humantime::format_rfc3339_seconds(SystemTime::now());
        let journal = Journal {
            id: now.to_string().replace(['-', ':'], ""),
            replaces,
            contents: first.describe(&name).context(unusable.clone())?,
            backup: name,
            first: reader,
            has_token: false,
            former_tokens,
            waiting: self.site.hosts.iter().map(|host| host.name.clone()).collect(),
        };
        say(&format!("{} will start from {}", journal.first, journal.backup));
        self.check(&journal, None)?;
        self.check_members()?;
        self.confirm(&journal)?;
        if self.is_dry_run {
            first.examine(&journal.backup).context(unusable)?;
            say("dry run: nothing was changed");
            return Ok(());
        }
        self.prepare(&journal)?;
        first.stage(&journal.id, &journal.backup).context(unusable)?;
        files::save_journal(self.site, &journal)?;
        self.finish(journal)
    }

    fn resume(&self, journal: Journal) -> Result<()> {
        let Journal { id, backup, first, .. } = &journal;
        let instead = format!("to begin another restore, add --again {id}");
        ensure!(self.is_requested(&journal), "the restore of {backup} is unfinished: {instead}");
        say(&format!("continuing restore {id} of {backup}"));
        let source = if journal.waiting.contains(first) {
            self.host(first).and_then(|host| host.require_copy(id))
        } else {
            self.member(&journal).map(drop)
        };
        source.with_context(|| format!("cannot continue ({instead})"))?;
        self.check(&journal, Some(first))?;
        self.confirm(&journal)?;
        if self.is_dry_run {
            say("dry run: nothing was changed");
            return Ok(());
        }
        self.prepare(&journal)?;
        self.finish(journal)
    }

    fn is_requested(&self, journal: &Journal) -> bool {
        self.args.backup.as_ref().is_none_or(|name| *name == journal.backup)
    }

    fn host(&self, name: &str) -> Result<&Host<'a>> {
        let found = self.hosts.iter().find(|host| host.name() == name);
        found.with_context(|| format!("{name} has the restored data, but cannot be reached"))
    }

    /// A member of the restored cluster that was running when this command began.
    fn member(&self, journal: &Journal) -> Result<&Host<'a>> {
        let mut members = self.hosts.iter().filter(|host| !journal.waiting.contains(host.name()));
        members.find(|host| host.survey.is_running).context("no restored node runs: start them")
    }

    /// The reachable hosts whose data has yet to be moved aside.
    fn untouched(&self, journal: &Journal) -> Vec<&Host<'a>> {
        let waiting = self.hosts.iter().filter(|host| journal.waiting.contains(host.name()));
        waiting.filter(|host| host.survey.restore.as_ref() != Some(&journal.id)).collect()
    }

    fn revocations(&self) -> BTreeSet<String> {
        self.hosts.iter().flat_map(|host| &host.survey.revocations).cloned().collect()
    }

    fn choose_backup(&self) -> Result<Backup> {
        let mut backups: Vec<Backup> = Vec::new();
        for host in &self.hosts {
            // On shared storage, every host sees the same backups.
            let mut names = host.backups()?;
            names.retain(|name| backups.iter().all(|known| known.name != *name));
            if names.is_empty() {
                continue;
            }
            say(&format!("{}: reading the backups", host.name()));
            let histories = host.histories(&names)?;
            for (name, history) in names.into_iter().zip(histories.lines().map(History::parse)) {
                match catalog::time_of(&name) {
                    Some(taken) => {
                        backups.push(Backup { name, taken, history, reader: host.name().into() });
                    }
                    None => say(&format!("ignoring {name}, whose name has no valid time")),
                }
            }
        }
        ensure!(
            !backups.is_empty(),
            "no reachable host has a backup in {}/HOST: mount the storage, or copy a backup there",
            self.site.backup_dir
        );
        let catalog = Catalog::new(backups);
        say(&catalog.lines(SystemTime::now()).join("\n"));
        let planned: Vec<_> = self.site.hosts.iter().map(|host| &*host.name).collect();
        match (&self.args.backup, catalog.obvious(SystemTime::now(), &planned)) {
            (Some(name), _) => catalog.named(name).cloned(),
            (None, Ok(newest)) => Ok(newest.clone()),
            (None, Err(reason)) => {
                let name = ask(&format!("{reason}. Type the name of the one to restore:"))?
                    .with_context(|| format!("{reason}: choose with --backup HOST/NAME"))?;
                catalog.named(&name).cloned()
            }
        }
    }

    /// How the host's folder will differ when it is installed.
    fn changes(&self, journal: &Journal, host: &Host<'_>) -> Result<Vec<Change>> {
        if !self.site.is_cluster || journal.has_token {
            return Ok(Vec::new());
        }
        files::changes(host.plan, &self.token)
    }

    /// Changes nothing. The host `with_copy` needs no further space.
    fn check(&self, journal: &Journal, with_copy: Option<&str>) -> Result<()> {
        files::check(self.site, &self.revocations())?;
        for host in self.untouched(journal) {
            let name = host.name();
            let volume = host.check(journal, &self.changes(journal, host)?)?;
            match rules::room(&volume, &journal.contents) {
                _ if with_copy == Some(name) => {}
                Room::Enough => {}
                Room::AboveLimit => say(&format!(
                    "{name}: warning: with the old data, the volume will be too full for pushes"
                )),
                Room::LacksBytes(bytes) => bail!(
                    "{name} needs {} MiB more free space for {}: enlarge the volume, or move files \
                     to another one",
                    bytes.div_ceil(1 << 20),
                    self.site.data_dir
                ),
            }
            say(&format!("{name}: can be restored; any old data will be moved aside"));
        }
        Ok(())
    }

    /// Refuses to leave a running member of the old cluster behind.
    fn check_members(&self) -> Result<()> {
        let unknown = |host: &SiteHost| Status::unknown(host.id, String::new());
        let mut all: Vec<_> = self.unreachable.iter().copied().map(unknown).collect();
        for host in &self.hosts {
            all.push(if host.survey.is_running { host.status()? } else { unknown(host.plan) });
        }
        for member in losses::unplanned_members(&all) {
            let text = losses::describe(member);
            ensure!(
                member.unreachable == Some(true),
                "{text}, and would keep running on the old data: stop it for good, or {}",
                losses::UNPLANNED
            );
            say(&format!("warning: {text}, so the restored cluster will lack it"));
        }
        Ok(())
    }

    fn confirm(&self, journal: &Journal) -> Result<()> {
        for host in self.unreachable.iter().filter(|host| journal.waiting.contains(&host.name)) {
            let SiteHost { name, http_address, .. } = host;
            ensure!(
                !accepts_connections(http_address),
                "ssh cannot reach {name}, but {http_address} accepts connections: repair the \
                 login, or switch the host off"
            );
            if !self.args.switched_off.contains(name) {
                let fact = format!("{name} cannot be reached, and must be switched off");
                self.require(&fact, &format!("--switched-off {name}"))?;
            }
        }
        // A failed request would not prove that a node serves nobody, so every running one counts.
        let running = self.untouched(journal).into_iter().filter(|host| host.survey.is_running);
        let names = running.map(Host::name).collect::<Vec<_>>().join(", ");
        if names.is_empty() || self.args.stop_running {
            return Ok(());
        }
        let fact = format!(
            "the old cluster still runs on {names}, and its writes after the backup will be lost"
        );
        self.require(&fact, "--stop-running")
    }

    fn require(&self, fact: &str, flag: &str) -> Result<()> {
        let remedy = format!("{fact}: confirm that with {flag}");
        if self.is_dry_run {
            say(&remedy);
        } else {
            let answer = ask(&format!("{fact}. Type yes to confirm:"))?.context(remedy)?;
            ensure!(answer == "yes", "not confirmed: nothing was changed");
        }
        Ok(())
    }

    fn prepare(&self, journal: &Journal) -> Result<()> {
        files::keep_revocations(self.site, &self.revocations())?;
        let mut hosts = self.untouched(journal).into_iter();
        hosts.try_for_each(|host| host.prepare(journal, &self.changes(journal, host)?))
    }

    fn finish(&self, mut journal: Journal) -> Result<()> {
        self.rebuild(&mut journal)
            .context("the restore is unfinished, and the same command continues it")?;
        say(&format!("restored {} as restore {}", journal.backup, journal.id));
        for name in &journal.waiting {
            say(&format!(
                "warning: {name} is not a member yet. When it is back, keep clients away from it \
                 until this command has run again"
            ));
        }
        say(&format!("{} has changed: update your copy of it", self.site.root.display()));
        Ok(())
    }

    fn rebuild(&self, journal: &mut Journal) -> Result<()> {
        if self.site.is_cluster && !journal.has_token {
            files::forbid_founding(self.site)?;
            self.site.put_raft_token(&self.token)?;
            journal.has_token = true;
            files::save_journal(self.site, journal)?;
        }
        let mut hosts: Vec<_> =
            self.hosts.iter().filter(|host| journal.waiting.contains(host.name())).collect();
        hosts.sort_by_key(|host| host.name() != journal.first);
        let contact = if journal.waiting.contains(&journal.first) {
            self.host(&journal.first)?
        } else {
            self.member(journal)?
        };
        // No new node starts while an old one could still take a client's write.
        for host in &hosts {
            host.stop(&journal.id)?;
        }
        for host in &hosts {
            if let Some(place) = host.replace_data(&journal.id)? {
                say(&format!("{}: the old data is in {place}", host.name()));
            }
        }
        for host in hosts {
            say(&format!("{}: starting the node", host.name()));
            host.install()?;
            if host.name() != journal.first {
                say(&format!(
                    "{}: joining; `queen cluster status` shows the progress",
                    host.name()
                ));
                contact.add_member(host.plan)?;
            } else if self.site.is_cluster {
                host.wait_for_cluster()?;
            }
            journal.waiting.remove(host.name());
            files::save_journal(self.site, journal)?;
        }
        Ok(())
    }
}

/// `None` without a terminal.
fn ask(question: &str) -> Result<Option<String>> {
    if !stdin().is_terminal() {
        return Ok(None);
    }
    say(question);
    let mut answer = String::new();
    stdin().read_line(&mut answer).context("cannot read the answer")?;
    Ok(Some(answer.trim().to_owned()))
}

fn accepts_connections(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}
