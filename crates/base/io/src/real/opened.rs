//! Counts the handles of each file that this process has opened through the disk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A device and an inode.
type Identity = (u64, u64);

/// One handle's place in the count.
pub(super) struct Opened(Identity);

impl Opened {
    pub(super) fn new(file: &Metadata) -> Self {
        let identity = (file.dev(), file.ino());
        *counts().entry(identity).or_default() += 1;
        Self(identity)
    }

    pub(super) fn is_alone(&self) -> bool {
        counts().get(&self.0) == Some(&1)
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = counts().entry(self.0) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

fn counts() -> MutexGuard<'static, BTreeMap<Identity, usize>> {
    static COUNTS: Mutex<BTreeMap<Identity, usize>> = Mutex::new(BTreeMap::new());
    COUNTS.lock().unwrap_or_else(PoisonError::into_inner)
}
