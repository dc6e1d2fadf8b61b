//! Temporary directories.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result};

/// An empty directory that nobody else uses, removed when dropped.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    is_kept: bool,
}

impl Scratch {
    /// Creates one in the system's temporary directory.
    pub fn new(name: &str) -> Result<Self> {
        Self::below(&std::env::temp_dir(), name)
    }

    /// Creates one in `base`.
    pub fn below(base: &Path, name: &str) -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = base.join(format!("queen-{name}-{process}-{number}"));
        match fs::create_dir_all(base).and_then(|()| fs::create_dir(&path)) {
            // An earlier process with the same ID kept it.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && path.exists() => {
                Self::below(base, name)
            }
            created => {
                created.with_context(|| format!("cannot create {}", path.display()))?;
                Ok(Self { path, is_kept: false })
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory for inspection.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }

    /// Runs `work` in a new directory, which is kept and named in the error if it fails.
    pub fn keep_on_error<T>(name: &str, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let mut scratch = Self::new(name)?;
        let result = work(&scratch.path);
        scratch.is_kept = result.is_err();
        result.with_context(|| format!("the data and logs are in {}", scratch.path.display()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.is_kept {
            drop(fs::remove_dir_all(&self.path));
        }
    }
}
