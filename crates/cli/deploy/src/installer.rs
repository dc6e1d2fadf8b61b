//! The modes of a folder's `install.sh`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_setup::{Site, SiteHost};
use sha2::{Digest, Sha256};

use crate::Deploy;
use crate::ssh::Script;
use crate::status::{Baseline, Changes, Status};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Installs the files that need no restart.
    Reload,
    /// Installs all files, and starts or restarts the node if necessary.
    Restart,
}

pub(crate) struct Installer<'a> {
    pub(crate) host: &'a SiteHost,
    /// Leaves the host's `backup.env` in place, while a node cannot know the new secret.
    pub(crate) keeps_token: bool,
    /// Empty if the folder has no program.
    program_sum: String,
    force: bool,
    /// Whether its `install.sh` has `--check`, which that of 0.6.0 lacks.
    has_check: bool,
    timeout: Duration,
}

/// The folder's `install.sh`. Fails if that lacks the modes of this command.
fn read_script(site: &Site, host: &SiteHost) -> Result<String> {
    let path = host.folder.join("install.sh");
    let script = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let script = String::from_utf8_lossy(&script).into_owned();
    ensure!(
        script.contains("--put-back"),
        "{} is older than this command: run `queen init --out {} --upgrade`, which also upgrades \
         the program. If you have edited the script, move it out of the folder first",
        path.display(),
        queen_shell::quoted(&site.root.to_string_lossy()),
    );
    Ok(script)
}

impl<'a> Installer<'a> {
    pub(crate) fn new(site: &Site, host: &'a SiteHost, args: &Deploy) -> Result<Self> {
        let has_check = read_script(site, host)?.contains("alone,--check");
        let mut program_sum = String::new();
        if site.image.is_none() {
            let path = host.folder.join("queen");
            let program =
                fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            program_sum = hex::encode(Sha256::digest(program));
        }
        Ok(Self {
            host,
            keeps_token: false,
            program_sum,
            force: args.force,
            has_check,
            timeout: *args.timeout,
        })
    }

    fn command(&self, variables: &str, mode: &str) -> String {
        let token = if self.keeps_token { "KEEP_TOKEN=true" } else { "" };
        let force = if self.force { "--force" } else { "" };
        format!("{variables} {token} sh install.sh {mode} {force}")
    }

    fn without_program(&self, variables: &str, mode: &str) -> Result<Script> {
        let variables = format!("PROGRAM_SUM={} {variables}", self.program_sum);
        Script::in_text_files(&self.host.folder, &self.command(&variables, mode))
    }

    pub(crate) fn status(&self) -> Result<Status> {
        let report = self.without_program("", "--status")?.run(&self.host.name)?;
        Ok(Status::parse(self.host.id, &report))
    }

    pub(crate) fn plan(&self) -> Result<(Status, Changes)> {
        let report = self.without_program("", "--plan")?.run(&self.host.name)?;
        Ok((Status::parse(self.host.id, &report), Changes::parse(&report)))
    }

    pub(crate) fn install_credentials(&self) -> Result<()> {
        self.without_program("", "--credentials")?.shown().run(&self.host.name).map(drop)
    }

    /// Runs every check of an installation, with the program.
    pub(crate) fn check(&self) -> Result<()> {
        let mode = match (self.has_check, self.force) {
            (true, _) => "--check",
            (false, false) => "--prepare",
            // With `--force`, that mode would accept a missing volume for good.
            (false, true) => return Ok(()),
        };
        let script = Script::in_folder(&self.host.folder, &self.command("", mode))?;
        script.timeout(self.timeout).run(&self.host.name).map(drop)
    }

    /// The host keeps `before` and its previous files until [`Self::confirm`] or [`Self::put_back`].
    pub(crate) fn install(&self, step: Step, before: &Baseline) -> Result<()> {
        let note = format!("NOTE={}", queen_shell::for_script(&serde_json::to_string(before)?));
        let mode = if step == Step::Reload { "--reload" } else { "--restart" };
        let script = Script::in_folder(&self.host.folder, &self.command(&note, mode))?;
        script.shown().timeout(self.timeout).run(&self.host.name).map(drop)
    }

    pub(crate) fn confirm(&self) -> Result<()> {
        self.without_program("", "--confirm")?.run(&self.host.name).map(drop)
    }

    pub(crate) fn put_back(&self, with_program: bool) -> Result<()> {
        let variables = if with_program { "" } else { "KEEP_PROGRAM=true" };
        let script = self.without_program(variables, "--put-back")?;
        script.shown().timeout(self.timeout).run(&self.host.name).map(drop)
    }

    /// Adds the entries that the folder's list of revocations lacks.
    pub(crate) fn add_revocations(&self, entries: &BTreeSet<String>) -> Result<()> {
        let path = self.host.folder.join("jwt.secret.revoked");
        let list = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            list => list.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let known: BTreeSet<_> =
            list.lines().filter_map(|line| line.split('#').next()).map(str::trim).collect();
        let missing: Vec<_> =
            entries.iter().map(String::as_str).filter(|entry| !known.contains(entry)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let file = fs::File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(format!("\n{}\n", missing.join("\n")).as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}
