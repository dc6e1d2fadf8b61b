//! What lies in a data directory, as tests look at it from outside.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::cluster::trio::eventually;

/// 64 MiB of reserved space in every data directory. Reading or copying its zeros would be most of the work of a test.
const BALLAST: &str = "ballast";

/// Every file below a directory, without following links. Whatever a running node removes meanwhile is left out.
pub(crate) fn paths(dir: &Path) -> Vec<PathBuf> {
    match queen_testkit::files::paths(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        found => found.unwrap(),
    }
}

/// Every file below a directory, with its bytes. The ballast is represented by its length and modification time.
pub(crate) fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: &Path| {
        if !path.ends_with(BALLAST) {
            return std::fs::read(path).unwrap();
        }
        let file = path.metadata().unwrap();
        format!("{} bytes, {:?}", file.len(), file.modified().unwrap()).into_bytes()
    };
    paths(dir).into_iter().map(|path| (path.clone(), read(&path))).collect()
}

/// The files below a directory that contain an ASCII text.
pub(crate) fn holders(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut all = paths(dir);
    assert!(all.len() > 3, "{} is not a data directory", dir.display());
    all.retain(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(text));
    all
}

/// Copies a directory's files into another one. The copy of the ballast is sparse.
pub(crate) fn copy(from: &Path, to: &Path) {
    for path in paths(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        copy_file(&path, &target).unwrap();
    }
}

pub(crate) fn copy_file(from: &Path, to: &Path) -> std::io::Result<()> {
    if from.ends_with(BALLAST) {
        return std::fs::File::create(to)?.set_len(from.metadata()?.len());
    }
    std::fs::write(to, std::fs::read(from)?)
}

/// Inverts these bits of a file's byte.
pub(crate) fn flip(path: &Path, at: usize, bits: u8) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] ^= bits;
    std::fs::write(path, bytes).unwrap();
}

/// Record files that a later one with records follows.
pub(crate) fn sealed(dir: &Path) -> Vec<PathBuf> {
    let mut logs = paths(&dir.join("qlog"));
    logs.retain(|path| {
        path.extension().is_some_and(|ext| ext == "qlog")
            && path.metadata().is_ok_and(|file| file.len() > 32)
    });
    let next =
        |path: &PathBuf| logs.iter().any(|other| other > path && other.parent() == path.parent());
    logs.iter().filter(|path| next(path)).cloned().collect()
}

/// Waits until a file of a node at work is sealed and each that is has its side files: a thread of their own makes them, and a
/// node that stops does not wait for it.
pub(crate) fn settle(dir: &Path) {
    let has_sides =
        |path: &PathBuf| ["qidx", "qhsh"].iter().all(|side| path.with_extension(side).exists());
    eventually(|| !sealed(dir).is_empty() && sealed(dir).iter().all(has_sides));
}
