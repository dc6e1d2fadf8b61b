//! The files below a directory. Whatever a running node removes meanwhile is left out.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Every file, in order, without following links.
pub fn paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir().then(|| paths(&entry.path())) {
            None => found.push(entry.path()),
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => {}
            Some(below) => found.extend(below?),
        }
    }
    found.sort();
    Ok(found)
}

/// The total length of the files.
pub fn bytes(dir: &Path) -> io::Result<u64> {
    Ok(paths(dir)?.iter().flat_map(fs::metadata).map(|file| file.len()).sum())
}
