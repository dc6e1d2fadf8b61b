//! The secrets that sign tokens, and the list of revocations.
//!
//! `authority/` has the originals. Each run makes the folders agree with them, so a repeated run
//! completes an interrupted one. The list only grows.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use queen_auth::{Credentials, secret_revocation, token_revocation};

use crate::authority::secret;
use crate::directory::Directory;
use crate::plan::Host;

pub(crate) const AUTHORITY: &str = "authority";
pub(crate) const SECRET: &str = "jwt.secret";
pub(crate) const REVOKED: &str = "jwt.secret.revoked";
const ACCEPT: &str = "jwt.secret.accept";

pub(crate) struct Secrets {
    pub(crate) current: String,
    /// The old secret of a rotation. The run that retires it still recognizes its tokens.
    pub(crate) previous: Option<String>,
    revoked: BTreeSet<String>,
}

impl Secrets {
    pub(crate) fn new() -> Self {
        Self { current: secret(), previous: None, revoked: BTreeSet::new() }
    }

    pub(crate) fn read(directory: &Directory, hosts: &[Host]) -> Result<Self> {
        let current = directory.read_secret(&format!("{AUTHORITY}/{SECRET}"))?;
        // They are equal if a rotation was interrupted after its first file.
        let previous = accepted_in(directory, AUTHORITY)?.filter(|it| *it != current);
        let mut secrets = Self { current, previous, revoked: BTreeSet::new() };
        let folders = || hosts.iter().map(|host| host.name.folder());
        for folder in folders().chain([AUTHORITY.to_owned()]) {
            let name = format!("{folder}/{REVOKED}");
            let list =
                Credentials { revoked: directory.read_or_empty(&name)?, ..Credentials::default() };
            list.check().context(name)?;
            secrets.revoked.extend(entries(&list.revoked));
        }
        ensure!(
            !secrets.is_retired(&secrets.current),
            "{AUTHORITY}/{SECRET} is retired: use the newest copy of the directory"
        );
        for folder in folders() {
            let found = directory.read_secret(&format!("{folder}/{SECRET}"))?;
            ensure!(
                secrets.knows(&found),
                "{folder}/{SECRET} differs from {AUTHORITY}/{SECRET}, so that host would refuse \
                 new tokens"
            );
        }
        Ok(secrets)
    }

    /// The old secret, between the two steps of a rotation.
    pub(crate) fn accepted(&self) -> Option<&str> {
        self.previous.as_deref().filter(|it| !self.is_retired(it))
    }

    /// Returns `false` during a rotation, when a third secret would lock out the first one's users.
    pub(crate) fn rotate(&mut self) -> bool {
        let starts = self.accepted().is_none();
        if starts {
            self.previous = Some(std::mem::replace(&mut self.current, secret()));
        }
        starts
    }

    /// Returns `false` if an earlier run has done it.
    pub(crate) fn retire(&mut self) -> Result<bool> {
        let line = self.previous.as_deref().map(secret_revocation);
        let is_new = line.is_some_and(|line| self.revoked.insert(line));
        ensure!(
            self.revoked.iter().any(|line| line.starts_with("secret")),
            "there is no old secret to retire: start with --rotate-secret"
        );
        Ok(is_new)
    }

    pub(crate) fn revoke(&mut self, token: &str) {
        self.revoked.extend(token_revocation(token));
    }

    pub(crate) fn is_revoked(&self, token: &str) -> bool {
        token_revocation(token).is_some_and(|line| self.revoked.contains(&line))
    }

    /// Writes the three files of a folder, in the order in which no valid token is refused.
    pub(crate) fn put(&self, directory: &mut Directory, folder: &str) -> Result<()> {
        let accept = format!("{folder}/{ACCEPT}");
        let found = accepted_in(directory, folder)?;
        if let Some(old) = self.accepted() {
            ensure!(
                found.as_ref().is_none_or(|it| self.knows(it)),
                "{accept} has a secret of yours, and a rotation needs that file: empty it first"
            );
            directory.put(&accept, format!("{old}\n"));
        }
        directory.put(&format!("{folder}/{SECRET}"), format!("{}\n", self.current));
        let name = format!("{folder}/{REVOKED}");
        let text = directory.read_or_empty(&name)?;
        let listed = entries(&text);
        if !self.revoked.is_subset(&listed) {
            let added = self.revoked.difference(&listed).map(String::as_str);
            directory.put(&name, text.lines().chain(added).collect::<Vec<_>>().join("\n") + "\n");
        }
        Ok(())
    }

    /// Empties the file of a retired secret. A missing file would leave the host's copy in place.
    pub(crate) fn forget_retired(&self, directory: &mut Directory, folder: &str) -> Result<()> {
        let found = accepted_in(directory, folder)?;
        if self.accepted().is_none() && found.is_some_and(|it| self.is_retired(&it)) {
            directory.put(&format!("{folder}/{ACCEPT}"), "");
        }
        Ok(())
    }

    fn knows(&self, secret: &str) -> bool {
        secret == self.current || self.accepted() == Some(secret) || self.is_retired(secret)
    }

    fn is_retired(&self, secret: &str) -> bool {
        self.revoked.contains(&secret_revocation(secret))
    }
}

fn accepted_in(directory: &Directory, folder: &str) -> Result<Option<String>> {
    let text = directory.read_or_empty(&format!("{folder}/{ACCEPT}"))?;
    Ok((!text.trim().is_empty()).then(|| text.trim_end_matches('\n').to_owned()))
}

fn entries(list: &str) -> BTreeSet<String> {
    list.lines()
        .filter_map(|line| line.split('#').next())
        .map(|entry| entry.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase())
        .filter(|entry| !entry.is_empty())
        .collect()
}
