//! Reads `.ci/subjects`, which names the files that each check is about, and explains its format.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::{checks, workspace};
use crate::shell;

pub(super) const FILE: &str = ".ci/subjects";

/// The patterns of the paths whose change makes a check run.
pub(super) struct Subject(BTreeSet<String>);

impl Subject {
    pub(super) fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|pattern| match pattern.strip_prefix('*') {
            Some(suffix) => path.ends_with(suffix),
            None => path.starts_with(pattern),
        })
    }
}

pub(super) struct Subjects {
    /// The name or name pattern of each entry, and its words with the groups expanded.
    checks: Vec<(String, Vec<String>)>,
    /// Every path prefix in the file.
    listed: Subject,
}

impl Subjects {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let text = text.trim_start_matches('\u{feff}').replace('\t', " ");
        let lines: Vec<_> = text
            .lines()
            .filter_map(|line| line.split('#').next())
            .filter(|line| !line.trim().is_empty())
            .collect();
        let mut groups = BTreeMap::<String, Vec<String>>::new();
        let mut subjects = Self { checks: Vec::new(), listed: Subject(BTreeSet::new()) };
        for entry in lines.join("\n").replace("\n ", " ").lines() {
            let (name, list) =
                entry.split_once(':').with_context(|| format!("no colon in {entry:?}"))?;
            let mut words = Vec::new();
            for word in list.split_whitespace() {
                match groups.get(word) {
                    Some(group) => words.extend_from_slice(group),
                    None if word.starts_with('@') => bail!("{word} is not defined above {name:?}"),
                    None => words.push(word.to_owned()),
                }
            }
            ensure!(!words.is_empty(), "{name:?} has no files");
            let paths = words.iter().filter(|word| !word.starts_with(['*', '+']));
            subjects.listed.0.extend(paths.cloned());
            if name.starts_with('@') {
                ensure!(groups.insert(name.to_owned(), words).is_none(), "{name} is defined twice");
            } else {
                subjects.checks.push((name.to_owned(), words));
            }
        }
        Ok(subjects)
    }

    pub(super) fn check(&self, root: &Path) -> Result<()> {
        let table = checks::table(false)?;
        for (name, _) in &self.checks {
            let check = table.iter().find(|check| is_match(name, &check.name));
            self.of(&check.with_context(|| format!("there is no check {name:?}"))?.name)?;
        }
        for prefix in &self.listed.0 {
            let (directory, start) = prefix.rsplit_once('/').unwrap_or(("", prefix));
            let mut entries = fs::read_dir(root.join(directory)).into_iter().flatten().flatten();
            let exists = entries.any(|it| it.file_name().to_string_lossy().starts_with(start));
            ensure!(exists, "no path starts with {prefix}");
        }
        Ok(())
    }

    /// Whether an entry lists the file. Suffixes and dependencies do not count, because they would
    /// also match a new crate.
    pub(super) fn lists(&self, path: &str) -> bool {
        self.listed.contains(path)
    }

    /// The union of the entries that match the check's name. `None` if there is none.
    pub(super) fn of(&self, check: &str) -> Result<Option<Subject>> {
        let mut patterns = BTreeSet::new();
        for word in
            self.checks.iter().filter(|(name, _)| is_match(name, check)).flat_map(|it| &it.1)
        {
            match word.strip_prefix('+') {
                Some(name) => patterns.extend(workspace::with_dependencies(name)?),
                None => patterns.extend([word.clone()]),
            }
        }
        Ok((!patterns.is_empty()).then_some(Subject(patterns)))
    }
}

/// Fails if the file names a path or a check that does not exist. After a rename, such an entry
/// would select too little.
pub(crate) fn check() -> Result<()> {
    let subjects = Subjects::parse(&fs::read_to_string(shell::root().join(FILE))?).context(FILE)?;
    subjects.check(&shell::root()).context(FILE)
}

fn is_match(name: &str, check: &str) -> bool {
    name.strip_suffix('*').map_or(name == check, |prefix| check.starts_with(prefix))
}
