//! Calls the steps of `host.sh`, and reads what they print.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use queen_setup::{Site, SiteHost};
use queen_shell::for_script;

use super::rules::{Contents, Journal, Survey, Volume};
use crate::require_unexpired;
use crate::ssh::{Change, QUERY_TIMEOUT, Script, Unreachable};
use crate::status::Status;

/// The limit for a step whose time depends on the amount of data.
const COPY_TIMEOUT: Duration = Duration::from_hours(24);

/// A host that ssh can reach.
pub(super) struct Host<'a> {
    site: &'a Site,
    pub(super) plan: &'a SiteHost,
    pub(super) survey: Survey,
}

impl<'a> Host<'a> {
    /// `None` if the host is unreachable.
    pub(super) fn reach(site: &'a Site, plan: &'a SiteHost) -> Result<Option<Self>> {
        match Script::new(script(site, &["survey"])).run(&plan.name) {
            Ok(output) => Ok(Some(Self { site, plan, survey: Survey::parse(&output) })),
            Err(error) if error.is::<Unreachable>() => {
                crate::say(&error.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn name(&self) -> &'a str {
        &self.plan.name
    }

    /// The backups in every host's directory that this host sees, as `HOST/NAME`.
    pub(super) fn backups(&self) -> Result<Vec<String>> {
        let paths = self.step(&["list_backups"]).timeout(QUERY_TIMEOUT).run(self.name())?;
        let root = self.path("");
        Ok(paths.lines().filter_map(|path| path.strip_prefix(&root)).map(str::to_owned).collect())
    }

    pub(super) fn status(&self) -> Result<Status> {
        let script = Script::in_text_files(&self.plan.folder, "sh install.sh --status")?;
        Ok(Status::parse(self.plan.id, &script.run(self.name())?))
    }

    /// A line for each backup.
    pub(super) fn histories(&self, backups: &[String]) -> Result<String> {
        let paths: Vec<_> = backups.iter().map(|backup| self.path(backup)).collect();
        let mut words = vec!["histories"];
        words.extend(paths.iter().map(String::as_str));
        self.step_in_folder(&words)?.shown().run(self.name())
    }

    pub(super) fn describe(&self, backup: &str) -> Result<Contents> {
        let output = self.step(&["describe", &self.path(backup)]).run(self.name())?;
        let (sizes, fingerprint) = output.split_once('\n').context("the backup has no size")?;
        let [bytes, store_bytes, groups] = numbers(sizes)?;
        Ok(Contents { bytes, store_bytes, groups, fingerprint: fingerprint.to_owned() })
    }

    /// Checks the settings, the key and the identity, with the folder's coming `changes`.
    pub(super) fn check(&self, journal: &Journal, changes: &[Change]) -> Result<Volume> {
        let Contents { fingerprint, groups, .. } = &journal.contents;
        let words = ["check", fingerprint, &groups.to_string(), &former_tokens(journal)];
        let output = self.step_in_changed_folder(changes, &words)?.run(self.name())?;
        let (volume, kept) = output.split_once('\n').unwrap_or((&output, ""));
        require_unexpired(self.site, self.plan, |name| kept.lines().all(|line| line != name))?;
        let [used, free, limit_percent] = numbers(volume)?;
        Ok(Volume { used, free, limit_percent })
    }

    pub(super) fn examine(&self, backup: &str) -> Result<()> {
        self.finish(self.step_in_folder(&["examine", &self.path(backup)])?.shown())
    }

    pub(super) fn prepare(&self, journal: &Journal, changes: &[Change]) -> Result<()> {
        self.finish(self.step_in_changed_folder(changes, &["prepare", &former_tokens(journal)])?)
    }

    /// Restores and verifies the backup beside the data directory, while the node may still run.
    pub(super) fn stage(&self, id: &str, backup: &str) -> Result<()> {
        let path = self.path(backup);
        let node = self.plan.id.to_string();
        let mut words = vec!["stage", id, &path];
        if self.site.is_cluster {
            words.extend(["--node", &node]);
            words.extend(addresses(self.plan));
        }
        self.finish(self.step_in_folder(&words)?.shown())
    }

    pub(super) fn require_copy(&self, id: &str) -> Result<()> {
        self.finish(self.step(&["has_copy", id]))
    }

    pub(super) fn stop(&self, id: &str) -> Result<()> {
        self.finish(self.step(&["stop", id]))
    }

    /// Returns the place of the old data, if there was any.
    pub(super) fn replace_data(&self, id: &str) -> Result<Option<String>> {
        let output = self.step(&["replace_data", id]).run(self.name())?;
        Ok(output.lines().next().map(str::to_owned))
    }

    pub(super) fn install(&self) -> Result<()> {
        self.finish(self.step_in_folder(&["install_node"])?)
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.survey.is_running
            && (!self.site.is_cluster || self.finish(self.step(&["cluster", "status"])).is_ok())
    }

    pub(super) fn wait_for_cluster(&self) -> Result<()> {
        self.finish(self.step(&["cluster", "wait", "--healthy-for", "1s"]))
    }

    pub(super) fn add_member(&self, member: &SiteHost) -> Result<()> {
        let id = member.id.to_string();
        let mut words = vec!["cluster", "add", &id];
        words.extend(addresses(member));
        self.finish(self.step(&words))
    }

    fn path(&self, backup: &str) -> String {
        format!("{}/{backup}", self.site.backup_dir)
    }

    fn step(&self, words: &[&str]) -> Script {
        Script::new(script(self.site, words)).timeout(COPY_TIMEOUT)
    }

    fn step_in_folder(&self, words: &[&str]) -> Result<Script> {
        self.step_in_changed_folder(&[], words)
    }

    fn step_in_changed_folder(&self, changes: &[Change], words: &[&str]) -> Result<Script> {
        let text = script(self.site, words);
        Ok(Script::in_changed_folder(&self.plan.folder, changes, &text)?.timeout(COPY_TIMEOUT))
    }

    fn finish(&self, step: Script) -> Result<()> {
        step.run(self.name()).map(drop)
    }
}

/// What a host has stored.
pub(crate) struct Disk {
    /// Whether its data directory is.
    pub(crate) is_empty: bool,
    /// Whether its own directory of the backup storage has any.
    pub(crate) has_backups: bool,
}

pub(crate) fn inspect(site: &Site, host: &SiteHost) -> Result<Disk> {
    let output = Script::new(script(site, &["inspect", &host.backup_dir])).run(&host.name)?;
    let has = |word| output.lines().any(|line| line == word);
    Ok(Disk { is_empty: has("empty"), has_backups: has("backups") })
}

fn former_tokens(journal: &Journal) -> String {
    journal.former_tokens.iter().map(String::as_str).collect::<Vec<_>>().join(" ")
}

fn addresses(member: &SiteHost) -> [&str; 4] {
    ["--raft", &member.raft_address, "--http", &member.http_address]
}

fn script(site: &Site, words: &[&str]) -> String {
    format!(
        "data_dir={} backup_root={} is_compose={} image={}\n{}{}",
        for_script(&site.data_dir),
        for_script(&site.backup_dir),
        site.is_compose,
        for_script(site.image.as_deref().unwrap_or_default()),
        // Git may have checked the file out with CRLF.
        include_str!("host.sh").replace('\r', ""),
        words.iter().map(|word| for_script(word)).collect::<Vec<_>>().join(" ")
    )
}

fn numbers(line: &str) -> Result<[u64; 3]> {
    match line.split_whitespace().map(str::parse).collect::<Vec<_>>()[..] {
        [Ok(first), Ok(second), Ok(third)] => Ok([first, second, third]),
        _ => bail!("expected three numbers from the host, but got {line:?}"),
    }
}
