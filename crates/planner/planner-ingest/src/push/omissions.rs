//! The items of a part that are not appended.

use crate::overlay::Original;

/// Why an item is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// It repeats this stored message.
    Duplicate(Original),
    /// It is a job that becomes a timer, repeats another job, or is dropped by its batch. The planner
    /// of jobs has its verdict.
    Job,
}

/// The omissions of one part. Most parts have none, and then nothing is allocated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Omissions(Vec<Option<Omission>>);

impl Omissions {
    /// Every item is appended.
    pub const NONE: &Self = &Self(Vec::new());

    /// Why an item is not appended. `None` if it is.
    #[inline]
    pub fn get(&self, item: usize) -> Option<Omission> {
        self.0.get(item).copied().flatten()
    }

    /// The stored message that an item repeats.
    pub fn original(&self, item: usize) -> Option<Original> {
        match self.get(item)? {
            Omission::Duplicate(original) => Some(original),
            Omission::Job => None,
        }
    }

    /// The items that repeat stored messages, in order, each with its original.
    pub fn duplicates(&self) -> impl Iterator<Item = (usize, Original)> {
        (0..self.0.len()).filter_map(|item| Some((item, self.original(item)?)))
    }

    /// Omits an item.
    pub fn set(&mut self, item: usize, omission: Omission) {
        if self.0.len() <= item {
            self.0.resize(item + 1, None);
        }
        if let Some(slot) = self.0.get_mut(item) {
            *slot = Some(omission);
        }
    }

    /// Keeps only what concerns the first `items` items.
    pub fn truncate(&mut self, items: usize) {
        self.0.truncate(items);
    }
}
