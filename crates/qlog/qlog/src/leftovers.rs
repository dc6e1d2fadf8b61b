//! Files and directories that belong to no log any more, and whose removal has failed.
//!
//! They may hold erased data, so each [`Qlog::carry_out`] tries again. A start removes them by
//! their names.

use std::path::PathBuf;

use crate::error::Fault;
use crate::retired::remove_dir;
use crate::shared::{Qlog, Shared};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Leftover {
    /// A copy or a side file that was not finished.
    File(PathBuf),
    /// A retired log.
    Directory(PathBuf),
}

impl Qlog {
    /// Whether a retired log or an unfinished copy is still on disk, because its removal failed.
    pub fn has_leftovers(&self) -> bool {
        !self.shared.leftovers.lock().is_empty()
    }
}

impl Shared {
    /// Removes it, or else remembers it.
    pub(crate) fn discard(&self, leftover: Leftover) -> Result<(), Fault> {
        self.remove_leftover(&leftover).inspect_err(|_| {
            self.leftovers.lock().insert(leftover);
        })
    }

    /// The same for a file, in a caller that has another result to report.
    pub(crate) fn discard_file(&self, path: PathBuf) {
        if let Err(fault) = self.discard(Leftover::File(path)) {
            tracing::warn!("cannot remove an unfinished file, will retry: {fault}");
        }
    }

    /// Must be called before a file is created under a name that a leftover may have.
    pub(crate) fn reuse_name(&self, path: PathBuf) {
        self.leftovers.lock().remove(&Leftover::File(path));
    }

    /// Tries all removals again, and returns the first failure.
    pub(crate) fn retry_leftovers(&self) -> Option<Fault> {
        let mut failed = None;
        // The lock is held throughout, so that no name is reused in between.
        self.leftovers.lock().retain(|leftover| match self.remove_leftover(leftover) {
            Ok(()) => false,
            Err(fault) => {
                failed.get_or_insert(fault);
                true
            }
        });
        failed
    }

    fn remove_leftover(&self, leftover: &Leftover) -> Result<(), Fault> {
        let (Leftover::File(path) | Leftover::Directory(path)) = leftover;
        if !self.disk.exists(path).map_err(Fault::io(path, "check for"))? {
            return Ok(());
        }
        match leftover {
            Leftover::File(_) => self.disk.remove_file(path).map_err(Fault::io(path, "remove")),
            Leftover::Directory(_) => remove_dir(&*self.disk, path),
        }
    }
}
