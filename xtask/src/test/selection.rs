//! Decides which checks `.ci/run` may skip, and records the results that allow it.
//!
//! A check is skipped only if it has passed with the same files in its subject: in a recent run in
//! this target directory, or at the *base*, the commit in `.ci/passed`. A file that no subject lists
//! counts as part of every subject.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::checks::{Check, Suite};
use super::process::Outcome;
use super::subjects::{self, Subject, Subjects};
use crate::shell::Scratch;

const BASE_FILE: &str = ".ci/passed";
/// These and the standard suite run even if nothing has changed.
const ALWAYS: [&str; 3] = ["format", "tidy", "clippy"];
/// More than one, so that a full run can resume after runs on other files.
const PASSES_MAX: usize = 32;

/// The mode and the Git object ID of each file, by its path.
type Files = BTreeMap<String, String>;

/// A run in which a check passed: the hash of its subject, the hash of all files, and the commit.
type Pass = (u64, u64, String);

/// What happens to a check, and why.
#[derive(Debug)]
pub(super) enum Decision {
    Run(String),
    Skip(String),
}

pub(super) struct Selection {
    subjects: Subjects,
    /// The work tree, with its uncommitted changes.
    files: Files,
    /// `None` if the work tree differs from `HEAD`.
    commit: Option<String>,
    /// `None` if the repository does not have that commit.
    base: Option<(String, Files)>,
    /// Has a file for each check, with a line for each recent pass.
    records: PathBuf,
    is_full: bool,
}

impl Selection {
    /// With `is_full`, a check is skipped only if it has passed here on exactly these files.
    pub(super) fn new(root: &Path, records: PathBuf, is_full: bool) -> Result<Self> {
        let text = fs::read_to_string(root.join(subjects::FILE)).context(subjects::FILE)?;
        let git = Git { root, index: Scratch::new("index")? };
        let head = git.run(&["rev-parse", "HEAD"])?;
        git.run(&["read-tree", "HEAD"])?;
        git.run(&["add", "--all"])?;
        let files = git.files(&git.run(&["write-tree"])?)?;
        let base = fs::read_to_string(root.join(BASE_FILE)).unwrap_or_default().trim().to_owned();
        // A name such as `HEAD` would move with the changes.
        let is_id = base.len() == head.len() && base.bytes().all(|byte| byte.is_ascii_hexdigit());
        let base_files = is_id.then(|| git.files(&base).ok()).flatten();
        fs::create_dir_all(&records)?;
        Ok(Self {
            subjects: Subjects::parse(&text).context(subjects::FILE)?,
            commit: (git.files(&head)? == files).then_some(head),
            files,
            base: base_files.map(|files| (base, files)),
            records,
            is_full,
        })
    }

    pub(super) fn decide(&self, check: &Check) -> Result<Decision> {
        let run = |reason: &str| Ok(Decision::Run(reason.to_owned()));
        if check.suite == Suite::Standard || ALWAYS.contains(&&*check.name) {
            return run("it always runs");
        }
        let Some(subject) = self.subjects.of(&check.name)? else { return run("it has no subject") };
        if let Some(passes) = self.passes(check) {
            if passes.is_empty() {
                return run("its last run did not pass");
            }
            let (own, all) = (self.hash(Some(&subject)), self.hash(None));
            let is_same = |pass: &&Pass| if self.is_full { pass.1 == all } else { pass.0 == own };
            if let Some((.., at)) = passes.iter().find(is_same) {
                return Ok(Decision::Skip(format!("it passed here with the same files, {at}")));
            }
        }
        if self.is_full {
            return run("this is a full run");
        }
        let Some((base, old)) = &self.base else {
            return run(&format!("{BASE_FILE} is not the full ID of a commit in this repository"));
        };
        let paths = self.files.keys().chain(old.keys());
        let mut changed = paths.filter(|path| self.files.get(*path) != old.get(*path));
        match changed.find(|path| self.is_input(&subject, path)) {
            Some(path) if subject.contains(path) => run(&format!("{path} has changed")),
            Some(path) => run(&format!("{path} has changed, and is in no subject")),
            None => Ok(Decision::Skip(format!("its subject is unchanged since {base:.8}"))),
        }
    }

    /// Runs a check. Unless it passes, its record stays empty, and the next run selects it again.
    pub(super) fn record(
        &self,
        check: &Check,
        run: impl FnOnce() -> Result<Outcome>,
    ) -> Result<Outcome> {
        let path = self.record_path(check);
        let earlier = self.passes(check).unwrap_or_default();
        fs::write(&path, "")?;
        let outcome = run()?;
        if outcome.tally.failed == 0 {
            let at =
                self.commit.as_ref().map_or("uncommitted".to_owned(), |id| format!("at {id:.8}"));
            let subject = self.subjects.of(&check.name)?;
            let pass: Pass = (self.hash(subject.as_ref()), self.hash(None), at);
            let passes = [&pass].into_iter().chain(earlier.iter().filter(|it| it.1 != pass.1));
            let lines = passes.take(PASSES_MAX).map(|it| format!("{}\n", serde_json::json!(it)));
            fs::write(path, lines.collect::<String>())?;
        }
        Ok(outcome)
    }

    /// Says how to make these files the base. Call it only if no check has failed or was filtered out.
    pub(super) fn advice(&self) -> Option<String> {
        let is_new = self.base.as_ref().is_none_or(|(_, old)| *old != self.files);
        let commit = self.commit.as_ref().filter(|_| is_new)?;
        Some(format!(
            "to let new clones skip these checks, commit this: echo {commit} > {BASE_FILE}"
        ))
    }

    fn is_input(&self, subject: &Subject, path: &str) -> bool {
        subject.contains(path) || !self.subjects.lists(path)
    }

    /// Hashes the inputs of a subject, or all files.
    fn hash(&self, subject: Option<&Subject>) -> u64 {
        let mut hasher = DefaultHasher::new();
        let is_wanted = |path: &str| subject.is_none_or(|subject| self.is_input(subject, path));
        self.files
            .iter()
            .filter(|(path, _)| is_wanted(path))
            .for_each(|file| file.hash(&mut hasher));
        hasher.finish()
    }

    /// The passes since the check last failed, newest first. `None` if it has not run here.
    fn passes(&self, check: &Check) -> Option<Vec<Pass>> {
        let record = fs::read_to_string(self.record_path(check)).ok()?;
        Some(record.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
    }

    fn record_path(&self, check: &Check) -> PathBuf {
        self.records.join(check.name.replace('/', "%"))
    }
}

/// Runs Git with a temporary index, so that the user's index stays as it is.
struct Git<'a> {
    root: &'a Path,
    index: Scratch,
}

impl Git<'_> {
    fn files(&self, tree: &str) -> Result<Files> {
        let listing = self.run(&["ls-tree", "-r", "-z", tree])?;
        let entries = listing.split('\0').filter_map(|entry| entry.split_once('\t'));
        let entries = entries.filter(|(_, path)| *path != BASE_FILE);
        Ok(entries.map(|(object, path)| (path.to_owned(), object.to_owned())).collect())
    }

    fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut git = Command::new("git");
        git.current_dir(self.root).env("GIT_INDEX_FILE", self.index.path().join("index"));
        let output = git.args(arguments).stdin(Stdio::null()).output().context("cannot run git")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "git {arguments:?} failed: {errors}");
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

#[cfg(test)]
mod tests;
