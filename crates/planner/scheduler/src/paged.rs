//! A vector in pages. It has little spare capacity, and growing it copies at most one page.

use std::ops::{Index, IndexMut};

/// A size that the allocator does not round up.
const PAGE_BYTES: usize = 16 << 10;
/// An empty vector keeps room for so many items, so that a busy key allocates nothing.
const KEPT_MAX: usize = 16;

pub(super) struct Paged<T> {
    pages: Vec<Vec<T>>,
    len: u32,
}

impl<T> Default for Paged<T> {
    fn default() -> Self {
        Self { pages: Vec::new(), len: 0 }
    }
}

impl<T> Paged<T> {
    const PAGE: usize = PAGE_BYTES / size_of::<T>();

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    #[expect(clippy::indexing_slicing, reason = "the page has just been added")]
    pub(super) fn push(&mut self, item: T) {
        let number = self.len as usize / Self::PAGE;
        if number == self.pages.len() {
            self.pages.push(Vec::with_capacity(if number == 0 { 1 } else { Self::PAGE }));
        }
        let page = &mut self.pages[number];
        if page.len() == page.capacity() {
            page.reserve_exact(page.len().min(Self::PAGE - page.len()));
        }
        page.push(item);
        self.len += 1;
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let len = self.len as usize;
        // An empty page stays until half of the one before it is free.
        self.pages.truncate((len + Self::PAGE / 2) / Self::PAGE + 1);
        let page = self.pages.get_mut(len / Self::PAGE)?;
        let item = page.pop();
        if len == 0 && page.capacity() > KEPT_MAX {
            self.pages = Vec::new();
        }
        item
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.pages.iter_mut().flatten()
    }

    pub(super) fn bytes(&self) -> usize {
        let items: usize = self.pages.iter().map(Vec::capacity).sum();
        items * size_of::<T>() + self.pages.capacity() * size_of::<Vec<T>>()
    }
}

#[expect(clippy::indexing_slicing, reason = "it panics like the index of a slice")]
impl<T> Index<u32> for Paged<T> {
    type Output = T;

    fn index(&self, at: u32) -> &T {
        &self.pages[at as usize / Self::PAGE][at as usize % Self::PAGE]
    }
}

#[expect(clippy::indexing_slicing, reason = "it panics like the index of a slice")]
impl<T> IndexMut<u32> for Paged<T> {
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.pages[at as usize / Self::PAGE][at as usize % Self::PAGE]
    }
}
