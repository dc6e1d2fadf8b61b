//! A bound on the work of a reader that must not stall.

use std::cell::Cell;

/// The bytes that reads from memory may still copy. A read that needs more is not made.
#[derive(Debug, Default)]
pub struct Allowance(Cell<u64>);

impl Allowance {
    /// Allows this many bytes.
    pub fn new(bytes: u64) -> Self {
        Self(Cell::new(bytes))
    }

    /// Uses up `bytes`, if that many are left.
    #[must_use]
    pub fn take(&self, bytes: u64) -> bool {
        self.0.get().checked_sub(bytes).map(|left| self.0.set(left)).is_some()
    }
}
