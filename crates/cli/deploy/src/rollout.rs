//! The steps of a deployment: credentials for all hosts, then the other files that need no restart,
//! then the restarts. All progress is kept on the hosts, so a second run finds what is left.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use queen_setup::Site;

use crate::installer::{Installer, Step};
use crate::rules::{self, GRACE, STEADY, Verdict};
use crate::ssh::Unreachable;
use crate::status::{Baseline, Changes, Condition, Status};
use crate::{Deploy, floor, losses, pause, require_unexpired, say};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A host that has reported its changes.
struct Target<'a> {
    installer: Installer<'a>,
    /// The status at the start of this run.
    found: Status,
    changes: Changes,
}

impl Target<'_> {
    fn name(&self) -> &str {
        &self.installer.host.name
    }

    fn status(&self) -> Status {
        let unknown = |error| Status::unknown(self.found.id, format!("{error:#}"));
        self.installer.status().unwrap_or_else(unknown)
    }

    fn needs_start(&self) -> bool {
        self.changes.needs_restart || self.found.condition == Condition::Stopped
    }

    fn show(&self) {
        let Self { found, changes, .. } = self;
        if !found.is_installed {
            return say(&format!("{} is new\n  install all files, and start", self.name()));
        }
        say(&format!("{} {}", self.name(), found.condition));
        if found.unconfirmed.is_some() {
            say("  continue an interrupted change");
        }
        if !changes.files.is_empty() {
            say(&format!("  install {}", changes.files.join(", ")));
        }
        for line in &changes.settings {
            say(&format!("    {line}"));
        }
        say(match found.condition {
            Condition::Stopped => "  start",
            _ if changes.needs_restart => "  restart",
            _ if changes.files.is_empty() => "  no file changes",
            _ => "  keep running",
        });
    }
}

struct Rollout<'a> {
    targets: Vec<Target<'a>>,
    /// The hosts that have not reported their changes. They are not contacted again.
    absent: Vec<Status>,
    /// Why the command fails in the end.
    failures: Vec<String>,
    /// Whether a reachable host has refused its folder. Only credentials are installed then.
    is_refused: bool,
    timeout: Duration,
}

pub(crate) fn run(site: &Site, args: &Deploy) -> Result<()> {
    let mut rollout = Rollout::survey(site, args)?;
    rollout.targets.iter().for_each(Target::show);
    let found = rollout.found();
    if !args.start_empty
        && let Err(error) = losses::check_empty_hosts(site, &found)
    {
        rollout.refuse(&error);
    }
    let mut upgraded = rollout.targets.iter().filter(|target| target.changes.has_program());
    if let Err(error) = upgraded.try_for_each(|it| floor::check(site, it.installer.host, &found)) {
        rollout.refuse(&error);
    }
    if args.dry_run {
        rollout.show_blocked_restarts();
    } else {
        rollout.deliver_credentials();
        if !rollout.is_refused
            && let Err(error) = rollout.install().and_then(|()| rollout.await_members())
        {
            rollout.failures.push(format!("{error:#}"));
        }
        rollout.confirm_credentials();
    }
    rollout.report_cluster();
    if let Some((last, others)) = rollout.failures.split_last() {
        for failure in others {
            say(failure);
        }
        bail!("{last}");
    }
    say(if args.dry_run { "Nothing was changed." } else { "Every host has its folder's files." });
    Ok(())
}

/// Repeats `attempt` until it returns true, or the time is over. Returns its last result.
fn within(patience: Duration, mut attempt: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !attempt() {
        if started.elapsed() >= patience {
            return false;
        }
        pause(POLL_INTERVAL);
    }
    true
}

impl<'a> Rollout<'a> {
    fn survey(site: &'a Site, args: &Deploy) -> Result<Self> {
        let mut rollout = Self {
            targets: Vec::new(),
            absent: Vec::new(),
            failures: Vec::new(),
            is_refused: false,
            timeout: *args.timeout,
        };
        let installers = site.hosts.iter().map(|host| Installer::new(site, host, args));
        for installer in installers.collect::<Result<Vec<_>>>()? {
            let host = installer.host;
            let name = &host.name;
            match installer.plan() {
                Ok((found, changes)) => {
                    for file in &changes.conflicts {
                        rollout.is_refused = true;
                        rollout.failures.push(format!(
                            "{file} was changed on {name}, and differs from the folder's: make \
                             them equal, or overwrite it with --force"
                        ));
                    }
                    if let Err(error) = require_unexpired(site, host, |it| changes.has_any(&[it])) {
                        rollout.refuse(&error);
                    }
                    rollout.targets.push(Target { installer, found, changes });
                }
                Err(error) => {
                    say(&format!("{error:#}"));
                    rollout.is_refused |= !error.is::<Unreachable>();
                    rollout.absent.push(Status::unknown(host.id, error.to_string()));
                    rollout.failures.push(format!(
                        "{name} has received nothing, not even revocations: correct the cause \
                         above, and run this again"
                    ));
                }
            }
        }
        rollout.targets.sort_by_key(|target| rules::order(&target.found));
        Ok(rollout)
    }

    fn refuse(&mut self, error: &anyhow::Error) {
        self.is_refused = true;
        self.failures.push(format!("{error:#}"));
    }

    /// The status of every host at the start of this run.
    fn found(&self) -> Vec<Status> {
        self.targets.iter().map(|target| target.found.clone()).chain(self.absent.clone()).collect()
    }

    /// Reports members that the plan lacks, and a lost majority.
    fn report_cluster(&mut self) {
        let all = self.statuses();
        let revoked = all.iter().map(|host| host.revoked.len()).max().unwrap_or(0);
        let has_new_secret = self.targets.iter().any(|it| it.changes.has_any(&["jwt.secret"]));
        for member in losses::unplanned_members(&all) {
            let text = format!("{}, so it has received nothing", losses::describe(member));
            let refuses_token = member.error.is_some() && member.unreachable != Some(true);
            if has_new_secret || refuses_token || member.revocations.unwrap_or(0) < revoked {
                self.failures
                    .push(format!("{text}, and may accept revoked tokens: {}", losses::UNPLANNED));
            } else {
                say(&format!("warning: {text}"));
            }
        }
        if let Some(advice) = losses::majority_advice(&all) {
            self.failures.push(advice.to_owned());
        }
    }

    /// The status of every host, with the targets first and in their order.
    fn statuses(&self) -> Vec<Status> {
        self.targets.iter().map(Target::status).chain(self.absent.clone()).collect()
    }

    fn show_blocked_restarts(&self) {
        let all = self.statuses();
        for (target, status) in self.targets.iter().zip(&all) {
            if target.changes.needs_restart && !rules::may_stop(status, &all) {
                say(&format!("{} cannot restart while the majority needs it", target.name()));
            }
        }
    }

    fn deliver_credentials(&mut self) {
        // With an older directory, an empty host would otherwise accept revoked tokens.
        let revoked: BTreeSet<_> =
            self.targets.iter().flat_map(|target| target.found.revoked.clone()).collect();
        for target in &self.targets {
            let is_due = target.changes.has_credentials() || target.found.revoked != revoked;
            let mut result = target.installer.add_revocations(&revoked);
            if target.found.is_installed && is_due {
                result = result.and(target.installer.install_credentials());
            }
            if let Err(error) = result {
                self.is_refused = true;
                self.failures.push(format!("{} may lack credentials: {error:#}", target.name()));
            }
        }
        // A node forwards requests, so all must know a new secret before any host uses its tokens.
        let mut keeps_token = false;
        for target in self.targets.iter().filter(|target| !target.found.accepts_token) {
            if target.found.ignores_credentials() {
                keeps_token = true;
            } else if target.found.own().is_some() && target.changes.has_credentials() {
                keeps_token |= !within(GRACE, || target.status().accepts_token);
            }
        }
        for target in &mut self.targets {
            target.installer.keeps_token = keeps_token;
        }
    }

    fn confirm_credentials(&mut self) {
        for target in self.targets.iter().filter(|target| target.found.is_installed) {
            let has_new_secret = target.changes.has_any(&["jwt.secret"]);
            let is_loaded = || {
                let status = target.installer.status();
                status.is_ok_and(|status| rules::has_loaded_credentials(&status, has_new_secret))
            };
            let has_revocations = self.targets.iter().any(|it| !it.found.revoked.is_empty());
            if (has_revocations || target.changes.has_credentials()) && !within(GRACE, is_loaded) {
                self.failures.push(format!(
                    "the node of {} has not confirmed the credentials, and may accept revoked \
                     tokens: read its log, or finish its upgrade, and run this again",
                    target.name()
                ));
            }
        }
    }

    fn install(&mut self) -> Result<()> {
        // Certificates come first, because with expired ones no restart is safe.
        for target in &self.targets {
            let is_running = target.found.condition != Condition::Stopped;
            let is_due = target.changes.needs_reload() || target.found.unconfirmed.is_some();
            if is_running && is_due && !target.found.has_restarted {
                self.change(target, Step::Reload)?;
            }
        }
        let (mut patience, mut is_checked) = (GRACE, false);
        for (position, target) in self.targets.iter().enumerate() {
            if target.needs_start() {
                // A broken host must not keep a stopped node from restoring the majority.
                if target.found.condition != Condition::Stopped && !is_checked {
                    is_checked = true;
                    // This host is checked by its own installation.
                    let later = self.targets.iter().skip(position + 1);
                    for other in later.filter(|other| other.needs_start()) {
                        other.installer.check().context("no node was stopped")?;
                    }
                }
                self.await_safe_stop(target, patience)?;
                self.change(target, Step::Restart)?;
                if target.found.is_installed {
                    // The next host may have to wait until this one has caught up.
                    patience = self.timeout;
                }
            } else if target.found.has_restarted {
                self.change(target, Step::Reload)?;
            }
        }
        if self.targets.iter().any(|target| target.installer.keeps_token) {
            self.targets.iter_mut().for_each(|target| target.installer.keeps_token = false);
            self.targets.iter().try_for_each(|target| self.change(target, Step::Reload))?;
        }
        Ok(())
    }

    fn await_safe_stop(&self, target: &Target<'_>, patience: Duration) -> Result<()> {
        if target.installer.status()?.condition == Condition::Stopped {
            return Ok(());
        }
        let name = target.name();
        let mut last_served = Instant::now();
        let mut has_waited = false;
        let is_safe = within(patience, || {
            let all = self.statuses();
            let is_working = all.iter().any(|host| host.condition.serves());
            if is_working {
                last_served = Instant::now();
            }
            // During an election, a working cluster looks like a broken one.
            let is_safe = (is_working || last_served.elapsed() >= STEADY)
                && all.iter().any(|it| it.id == target.found.id && rules::may_stop(it, &all));
            if !is_safe && !std::mem::replace(&mut has_waited, true) {
                say(&format!("{name}: waiting until the majority does not need this node"));
            }
            is_safe
        });
        ensure!(
            is_safe,
            "{name} was not restarted, because the majority needs it: repair or add another voter \
             (see `queen cluster status`), and run this again. To accept an outage instead, stop \
             its node first"
        );
        Ok(())
    }

    /// Installs one host, and either confirms the change or puts it back.
    fn change(&self, target: &Target<'_>, step: Step) -> Result<()> {
        let name = target.name();
        let mut before = target.installer.status()?.baseline();
        // An election at this moment must not exempt a good node from the check.
        if rules::is_worse(&target.found.condition, &before.condition) {
            before = target.found.baseline();
        }
        let installed = target.installer.install(step, &before);
        let Err(error) = installed.and_then(|()| self.observe(target, &before)) else {
            return target.installer.confirm();
        };
        ensure!(
            !error.is::<Unreachable>(),
            "{error:#}. Its installation may still be running. Run this again to continue, with a \
             longer --timeout if the host is only slow"
        );
        let outcome = self.put_back(target, &before).with_context(|| format!("{error:#}"))?;
        bail!("{error:#}. {name} {outcome}, and no further host was changed")
    }

    /// Fails if the node stays worse than it was.
    fn observe(&self, target: &Target<'_>, before: &Baseline) -> Result<()> {
        let name = target.name();
        let started = Instant::now();
        let mut since = started;
        let mut rank = None;
        loop {
            let now = target.installer.status()?.condition;
            if rank.replace(now.rank()) != Some(now.rank()) {
                since = Instant::now();
                say(&format!("{name}: the node {now}"));
            }
            match rules::verdict(&before.condition, &now, since.elapsed()) {
                Verdict::Keep => return Ok(()),
                Verdict::Wait if started.elapsed() < self.timeout.max(GRACE) => {
                    pause(POLL_INTERVAL);
                }
                Verdict::Wait if !rules::is_worse(&before.condition, &now) => {
                    bail!("after the change, {name} does not stay healthy")
                }
                Verdict::Wait | Verdict::PutBack => bail!("after the change, {name} {now}"),
            }
        }
    }

    /// Returns the end of a sentence about the host.
    fn put_back(&self, target: &Target<'_>, before: &Baseline) -> Result<String> {
        let status = target.installer.status()?;
        if status.unconfirmed.is_none() {
            return Ok("keeps its settings".to_owned());
        }
        if !target.found.is_installed {
            target.installer.confirm()?;
            return Ok("has no previous settings".to_owned());
        }
        if status.has_restarted {
            self.await_safe_stop(target, GRACE).context("the new settings are still in place")?;
        }
        let with_program = rules::may_put_program_back(before, &status, &self.statuses());
        target.installer.put_back(with_program)?;
        self.observe(target, before)
            .map_err(|error| anyhow!("the previous settings are back, but {error:#}"))?;
        Ok("has its previous settings again".to_owned())
    }

    /// Waits for the nodes that were started without a wait, and names those that need a command.
    fn await_members(&self) -> Result<()> {
        let was_working = self.targets.iter().any(|target| target.found.condition.serves());
        let is_replacement = |target: &Target<'_>| was_working && !target.found.is_installed;
        let started = Instant::now();
        let mut all = Vec::new();
        within(self.timeout, || {
            all = self.statuses();
            self.targets.iter().zip(&all).all(|(target, status)| {
                let is_expected =
                    target.needs_start() && !is_replacement(target) && self.absent.is_empty();
                let is_given_up = !is_expected && started.elapsed() >= GRACE;
                status.condition.serves() || rules::is_outsider(status, &all) || is_given_up
            })
        });
        let mut unhealthy = Vec::new();
        for (target, status) in self.targets.iter().zip(&all) {
            let host = target.installer.host;
            let name = target.name();
            let Status { id, condition, .. } = status;
            if rules::is_outsider(status, &all) {
                say(&format!(
                    "{name} is not a member. To add it: queen cluster add {id} --raft {} --http {}",
                    host.raft_address, host.http_address
                ));
            } else if condition.serves() {
                if *condition != Condition::Admitting {
                    say(&format!("warning: {name} {condition}"));
                } else if !target.found.condition.serves() {
                    say(&format!("{name} {condition}"));
                }
            } else if is_replacement(target) {
                say(&format!(
                    "{name} {condition}. If it has lost its data: queen cluster replace {id}"
                ));
            } else {
                unhealthy.push(format!("{name} {condition}"));
            }
        }
        ensure!(unhealthy.is_empty(), "the files are installed, but {}", unhealthy.join(", and "));
        Ok(())
    }
}
