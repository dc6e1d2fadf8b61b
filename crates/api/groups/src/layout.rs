//! The groups in a data directory.
//!
//! ```text
//! GROUPS             the number of groups; absent if there is one
//! qlog/ store/ ...   group 0
//! groups/gN/GROUP    the number N, so that swapped directories are noticed
//! groups/gN/...      group N
//! ```

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use queen_io::pinned_path;

use crate::GROUPS_MAX;

/// The file in the root that records the number of groups.
pub const COUNT_FILE: &str = "GROUPS";
/// The file in a group's directory that records its number.
pub const NUMBER_FILE: &str = "GROUP";
/// The parent of the directories of groups 1 and above.
pub const DIR: &str = "groups";

/// Why the groups of a data directory cannot be used. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LayoutError(String);

/// The path of a group's directory below the root, with a final slash. Empty for group 0.
pub fn prefix(group: usize) -> String {
    if group == 0 { String::new() } else { format!("{DIR}/g{group}/") }
}

/// The directory of a group.
pub fn group_dir(root: &Path, group: usize) -> PathBuf {
    if group == 0 { root.to_owned() } else { root.join(DIR).join(format!("g{group}")) }
}

/// The names and contents of the files that record `count` groups, with the root's file last.
pub fn files(count: usize) -> Vec<(String, String)> {
    let numbers = (1..count).map(|group| (prefix(group) + NUMBER_FILE, format!("{group}\n")));
    numbers.chain((count > 1).then(|| (COUNT_FILE.to_owned(), format!("{count}\n")))).collect()
}

/// The number of groups in a data directory.
///
/// # Errors
/// A group's directory is missing, belongs to another group, or is not recorded.
pub fn count(root: &Path) -> Result<usize, LayoutError> {
    let shown = root.display();
    if let Some(group) = read_number(&root.join(NUMBER_FILE))? {
        return Err(LayoutError(format!(
            "{shown} holds Raft group {group} of a data directory: it belongs in {} below that directory",
            prefix(group)
        )));
    }
    let count = read_number(&root.join(COUNT_FILE))?.unwrap_or(1);
    for group in 1..count {
        let dir = group_dir(root, group);
        let problem = match read_number(&dir.join(NUMBER_FILE))? {
            Some(found) if found == group => continue,
            Some(found) => format!("holds Raft group {found}, not group {group}: move it back"),
            None => format!(
                "is missing or has no {NUMBER_FILE} file, but {shown} has {count} Raft groups: put the directory \
                 back, restore a backup, or replace this node"
            ),
        };
        return Err(LayoutError(format!("{} {problem}", dir.display())));
    }
    if let Some(group) = (count..GROUPS_MAX).find(|group| has_data(&group_dir(root, *group))) {
        return Err(LayoutError(format!(
            "{} contains data, but {} is missing or does not count that group: write the number of groups into it",
            group_dir(root, group).display(),
            root.join(COUNT_FILE).display()
        )));
    }
    Ok(count)
}

/// The number of the group in a directory.
///
/// # Errors
/// The file with the number is damaged.
pub fn number(dir: &Path) -> Result<usize, LayoutError> {
    Ok(read_number(&dir.join(NUMBER_FILE))?.unwrap_or(0))
}

/// Whether a node has ever stored anything in a group's directory.
pub fn has_data(dir: &Path) -> bool {
    ["store", "qlog"].iter().any(|name| dir.join(name).exists())
}

/// Creates the missing directories of `count` groups and records the count, durably. It can be repeated after a crash.
///
/// # Errors
/// A file cannot be written.
pub fn record(root: &Path, count: usize) -> Result<(), LayoutError> {
    for (name, text) in files(count) {
        let path = root.join(name);
        write(root, &path, &text)
            .map_err(|error| LayoutError(format!("cannot write {}: {error}", path.display())))?;
    }
    Ok(())
}

fn write(root: &Path, path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(root);
    DirBuilder::new().recursive(true).mode(0o700).create(pinned_path(dir)?)?;
    let path = pinned_path(path)?;
    let temporary = path.with_extension("tmp");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    let mut below_root = dir.ancestors().take_while(|dir| dir.starts_with(root));
    below_root.try_for_each(|dir| File::open(pinned_path(dir)?)?.sync_all())
}

fn read_number(path: &Path) -> Result<Option<usize>, LayoutError> {
    let failed = |what: String| LayoutError(format!("{} {what}", path.display()));
    let unreadable = |error: io::Error| failed(format!("cannot be read: {error}"));
    match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error)),
        Ok(found) if !found.is_file() => return Err(failed("is not a regular file".to_owned())),
        Ok(_) => {}
    }
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(16).read_to_end(&mut bytes)).map_err(unreadable)?;
    let number = String::from_utf8_lossy(&bytes).trim().parse().ok();
    let number = number.filter(|number| (1..=GROUPS_MAX).contains(number));
    number.map(Some).ok_or_else(|| {
        failed(format!("is damaged: it must contain a number from 1 to {GROUPS_MAX}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(root: &Path) -> String {
        count(root).unwrap_err().to_string()
    }

    #[test]
    fn one_group_leaves_no_file() {
        let root = tempfile::tempdir().unwrap();
        record(root.path(), 1).unwrap();
        assert_eq!(count(root.path()).unwrap(), 1);
        assert_eq!(root.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn missing_swapped_and_unrecorded_directories_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        record(root, 3).unwrap();
        assert_eq!(count(root).unwrap(), 3);
        let (first, second, aside) = (group_dir(root, 1), group_dir(root, 2), root.join("aside"));
        assert!(refusal(&first).contains("holds Raft group 1 of a data directory"));
        std::fs::rename(&first, &aside).unwrap();
        assert!(refusal(root).contains("g1 is missing"));
        std::fs::rename(&second, &first).unwrap();
        std::fs::rename(&aside, &second).unwrap();
        assert!(refusal(root).contains("g1 holds Raft group 2, not group 1"));
        std::fs::write(root.join(COUNT_FILE), "65").unwrap();
        assert!(refusal(root).contains("GROUPS is damaged"));
        std::fs::remove_file(root.join(COUNT_FILE)).unwrap();
        std::fs::create_dir(first.join("store")).unwrap();
        assert!(refusal(root).contains("g1 contains data"));
    }
}
