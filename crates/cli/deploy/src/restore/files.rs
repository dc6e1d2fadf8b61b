//! What a restore reads and writes in the directory of `queen init`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use queen_setup::{Site, SiteHost};
use toml_edit::{DocumentMut, TomlError, value};

use super::rules::{self, Journal};
use crate::ssh::Change;

const JOURNAL: &str = "authority/restore.json";

pub(super) fn load_journal(site: &Site) -> Result<Option<Journal>> {
    let path = site.root.join(JOURNAL);
    if !path.try_exists()? {
        return Ok(None);
    }
    let mut journal: Journal = serde_json::from_str(&read(&path)?)
        .with_context(|| format!("{} is invalid", path.display()))?;
    // A host that has left the plan is not awaited, unless it has the only restored copy.
    let is_planned = |name: &str| site.hosts.iter().any(|host| host.name == name);
    journal.waiting.retain(|name| is_planned(name) || *name == journal.first);
    Ok(Some(journal))
}

pub(super) fn save_journal(site: &Site, journal: &Journal) -> Result<()> {
    write(&site.root.join(JOURNAL), &serde_json::to_string_pretty(journal)?)
}

/// Refuses folders that would revive a secret, or would not use the new Raft token.
pub(super) fn check(site: &Site, revocations: &BTreeSet<String>) -> Result<()> {
    for host in &site.hosts {
        let secret = host.folder.join("jwt.secret");
        ensure!(
            !rules::is_retired(&read(&secret)?, revocations),
            "a host has retired {}: use the current copy of the directory, or see \"The \
             directory is lost\" in docs/service.md",
            secret.display()
        );
        if site.is_cluster {
            let path = host.folder.join("queen.toml");
            joining(&read(&path)?).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

/// Adds the hosts' revocations to every folder, so that an empty host gets them too.
pub(super) fn keep_revocations(site: &Site, revocations: &BTreeSet<String>) -> Result<()> {
    for host in &site.hosts {
        let path = host.folder.join("jwt.secret.revoked");
        let list = if path.try_exists()? { read(&path)? } else { String::new() };
        let missing = revocations - &rules::revocations(list.lines());
        if !missing.is_empty() {
            let lines: Vec<_> = list.lines().chain(missing.iter().map(String::as_str)).collect();
            write(&path, &(lines.join("\n") + "\n"))?;
        }
    }
    Ok(())
}

/// The checksums of the folders' Raft tokens, as `install.sh` records them.
pub(super) fn token_checksums(site: &Site) -> Result<BTreeSet<String>> {
    let checksum = |host: &SiteHost| {
        Ok(rules::checksum(&read(&host.folder.join("raft.token"))?.replace("\r\n", "\n")))
    };
    site.hosts.iter().filter(|_| site.is_cluster).map(checksum).collect()
}

/// What [`forbid_founding`] and a new Raft token will change in a host's folder.
pub(super) fn changes(host: &SiteHost, token: &str) -> Result<Vec<Change>> {
    let settings = joining(&read(&host.folder.join("queen.toml"))?)?;
    Ok(vec![("queen.toml", settings), ("raft.token", token.to_owned())])
}

/// Empty members whose peers do not include the restored host would found a second cluster.
pub(super) fn forbid_founding(site: &Site) -> Result<()> {
    site.hosts.iter().try_for_each(|host| {
        let path = host.folder.join("queen.toml");
        write(&path, &joining(&read(&path)?)?)
    })
}

fn joining(settings: &str) -> Result<String> {
    // The parser's full message quotes the line, which may hold a secret.
    let mut file: DocumentMut = settings
        .parse()
        .map_err(|error: TomlError| anyhow!("invalid TOML: {}", error.message()))?;
    let token_file = file.get("raft_token_file").and_then(|item| item.as_str());
    ensure!(
        matches!(token_file, Some("raft.token" | "/etc/queen/raft.token")),
        "a restore issues a new Raft token: set raft_token_file = \"raft.token\""
    );
    ensure!(!file.contains_key("raft_force_recover"), "remove raft_force_recover before a restore");
    *file.entry("raft_join").or_insert(value(true)) = value(true);
    Ok(file.to_string())
}

fn read(path: &Path) -> Result<String> {
    queen_config::read_text(path).with_context(|| format!("cannot read {}", path.display()))
}

/// A crash leaves either the old file or the new one.
fn write(path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_file_name(".restore.new");
    let replace = || {
        let mut options = File::options();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "# Ours.\nraft_token_file = \"raft.token\"\n";

    #[test]
    fn every_member_waits_to_be_added() {
        for before in ["", "raft_join = false\n", "raft_join = true\n"] {
            let after = joining(&format!("{SETTINGS}{before}")).unwrap();
            assert_eq!(after, format!("{SETTINGS}raft_join = true\n"));
        }
    }

    #[test]
    fn settings_that_keep_the_old_token_or_force_a_recovery_are_refused() {
        assert!(joining("raft_token = 'old'").is_err());
        assert!(joining(&format!("{SETTINGS}raft_force_recover = 1")).is_err());
    }
}
