//! The output directory. Changes are collected first, so that a refused run writes nothing.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

/// Exists while a run writes.
const UNFINISHED: &str = "authority/unfinished";

#[derive(Debug)]
pub(crate) struct Directory {
    /// As the user gave it.
    pub(crate) root: PathBuf,
    changes: Vec<(String, Content)>,
    /// Keeps other runs out.
    lock: File,
}

#[derive(Debug)]
enum Content {
    Text(String),
    CopyOf(PathBuf),
}

impl Directory {
    pub(crate) fn create(root: &Path) -> Result<Self> {
        create_private(root).with_context(|| format!("cannot create {}", root.display()))?;
        let directory = Self::open(root)?;
        ensure!(
            !directory.is_unfinished()? || directory.path(crate::plan::PLAN).try_exists()?,
            "the first `queen init` in {} was interrupted: move that directory away, and repeat it",
            root.display()
        );
        ensure!(
            fs::read_dir(root)?.next().is_none(),
            "{} is not empty. Choose another directory, or change the installation in this one \
             with --renew or --add-host",
            root.display()
        );
        Ok(directory)
    }

    pub(crate) fn open(root: &Path) -> Result<Self> {
        ensure!(root.is_dir(), "{} is not a directory", root.display());
        let lock = File::open(root).with_context(|| format!("cannot open {}", root.display()))?;
        lock.try_lock().with_context(|| format!("{} is in use", root.display()))?;
        Ok(Self { root: root.into(), changes: Vec::new(), lock })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// A file as it was before this run, with Unix line endings.
    pub(crate) fn read(&self, name: &str) -> Result<String> {
        let path = self.path(name);
        let text = queen_config::read_text(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
    }

    pub(crate) fn read_or_empty(&self, name: &str) -> Result<String> {
        if self.path(name).try_exists()? { self.read(name) } else { Ok(String::new()) }
    }

    pub(crate) fn is_unfinished(&self) -> Result<bool> {
        Ok(self.path(UNFINISHED).try_exists()?)
    }

    /// A secret as a node reads it.
    pub(crate) fn read_secret(&self, name: &str) -> Result<String> {
        Ok(self.read(name)?.trim_end_matches('\n').to_owned())
    }

    pub(crate) fn put(&mut self, name: &str, text: impl Into<String>) {
        self.change(name, Content::Text(text.into()));
    }

    pub(crate) fn copy(&mut self, name: &str, source: PathBuf) {
        self.change(name, Content::CopyOf(source));
    }

    fn change(&mut self, name: &str, content: Content) {
        self.changes.retain(|(other, _)| other != name);
        self.changes.push((name.to_owned(), content));
    }

    /// Replaces one file at once.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.path(name);
        replace(&path, &Content::Text(text.into()))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Writes the changes in order. Each file is replaced atomically.
    pub(crate) fn commit(&mut self) -> Result<()> {
        self.write(UNFINISHED, "A run of `queen init` was interrupted. Repeat it.\n")?;
        for (name, content) in std::mem::take(&mut self.changes) {
            let path = self.path(&name);
            replace(&path, &content).with_context(|| format!("cannot write {}", path.display()))?;
        }
        fs::remove_file(self.path(UNFINISHED)).context(UNFINISHED)
    }
}

impl Drop for Directory {
    /// Closing alone is not enough while a child process that is starting has the descriptor.
    fn drop(&mut self) {
        // If this fails, the lock still ends with the last descriptor.
        self.lock.unlock().unwrap_or_default();
    }
}

fn create_private(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn replace(path: &Path, content: &Content) -> io::Result<()> {
    let dir = path.parent().ok_or(ErrorKind::InvalidInput)?;
    create_private(dir)?;
    let partial = dir.join(".partial");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    match content {
        Content::Text(text) => file.write_all(text.as_bytes())?,
        Content::CopyOf(source) => {
            let mut source = File::open(source)?;
            io::copy(&mut source, &mut file)?;
            let mode = source.metadata()?.permissions().mode() & 0o700;
            file.set_permissions(fs::Permissions::from_mode(mode))?;
        }
    }
    keep_access(path, &file)?;
    file.sync_all()?;
    fs::rename(partial, path)?;
    File::open(dir)?.sync_all()
}

/// Gives `file` the owner and mode of the one that it replaces. The operator may have changed them
/// so that another program, such as Prometheus, can read it.
fn keep_access(replaced: &Path, file: &File) -> io::Result<()> {
    let old = match fs::metadata(replaced) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        old => old?,
    };
    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        std::os::unix::fs::fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    // A program stays executable, even if a copy of the directory has lost that.
    file.set_permissions(fs::Permissions::from_mode(old.mode() & 0o777 | new.mode() & 0o100))
}
