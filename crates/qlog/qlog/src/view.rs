//! A reader's view of a log: its files at one moment, and which of them hold a partition. Finding them reads nothing.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLock;
use queen_record::ids::{LogId, Offset, PartitionId};

use crate::file::{FileIndex, LogFile};
use crate::locator::{Locator, Span};
use crate::read::{Maybe, Wait};
use crate::shared::Shared;

/// A *place* is a position in `files`.
pub(crate) struct View<'a> {
    pub(crate) files: &'a [Arc<LogFile>],
    /// The files before this place are found through the locator. The others, usually one, have their index in RAM.
    pub(crate) located: usize,
    locator: &'a RwLock<Locator>,
}

impl View<'_> {
    /// For a moment, a span may name a file that has been removed, or merged into the one before it.
    fn place_of(&self, span: Span) -> Option<usize> {
        let after = self.files.partition_point(|file| file.number <= span.file);
        after.checked_sub(1).filter(|place| *place < self.located)
    }

    fn file(&self, place: usize) -> Option<(usize, &LogFile)> {
        Some((place, self.files.get(place)?))
    }

    /// The first file that may have a record of the partition that ends after `from`.
    pub(crate) fn first(&self, partition: PartitionId, from: Offset) -> Option<(usize, &LogFile)> {
        let starts_here = |place: &usize| {
            matches!(self.files.get(*place).map(|file| &file.index),
                Some(FileIndex::Ram(index)) if index.read().floor(partition, from).is_some())
        };
        // Most reads are of recent messages.
        let recent = (self.located.max(1)..self.files.len()).rev().find(starts_here);
        self.next(partition, from, recent.unwrap_or(0))
    }

    /// The same among the files from `place` on.
    pub(crate) fn next(
        &self,
        partition: PartitionId,
        from: Offset,
        place: usize,
    ) -> Option<(usize, &LogFile)> {
        if place >= self.located {
            return self.file(place);
        }
        let locator = self.locator.read();
        let mut places = locator.after(partition, from).filter_map(|span| self.place_of(span));
        self.file(places.find(|found| *found >= place).unwrap_or(self.located))
    }

    /// The last file before `place` that may have a record of the partition in `offsets`.
    pub(crate) fn previous(
        &self,
        partition: PartitionId,
        offsets: &Range<Offset>,
        place: usize,
    ) -> Option<(usize, &LogFile)> {
        if place > self.located {
            return self.file(place - 1);
        }
        let locator = self.locator.read();
        let spans =
            locator.before(partition, offsets.end).take_while(|span| span.end > offsets.start);
        self.file(spans.filter_map(|span| self.place_of(span)).find(|found| *found < place)?)
    }

    /// Visits the places of the located files that may have records of the partition in `offsets`, ascending.
    pub(crate) fn each_located(
        &self,
        partition: PartitionId,
        offsets: &Range<Offset>,
        mut visit: impl FnMut(usize),
    ) {
        let mut last = None;
        for span in self.locator.read().after(partition, offsets.start) {
            if let Some(place) = self.place_of(span).filter(|place| Some(*place) > last) {
                last = Some(place);
                visit(place);
            }
            if span.end >= offsets.end {
                break;
            }
        }
    }

    /// The end of the partition's records in located files.
    pub(crate) fn located_end(&self, partition: PartitionId) -> Offset {
        let last = self.locator.read().before(partition, Offset(u64::MAX)).next();
        last.map_or(Offset(0), |span| span.end)
    }
}

impl Shared {
    /// What `f` finds in the files of a log; nothing without the log.
    ///
    /// Reclaim removes and replaces files while they are read. A reader that must open such a file meets none or another one,
    /// and fails. So an error counts only if the files are still those that were read, and a result only if no span has moved.
    pub(crate) fn with_view<T: Default>(
        &self,
        log: LogId,
        wait: Wait<'_>,
        f: impl Fn(&View<'_>) -> Maybe<T>,
    ) -> Maybe<T> {
        loop {
            let Some(found) = self.log(log) else { return Ok(Some(T::default())) };
            let relocations = found.relocations.load(Ordering::SeqCst);
            let files = found.files();
            let last = files.iter().rposition(|file| matches!(file.index, FileIndex::Side(_)));
            let located = last.map_or(0, |last| last + 1);
            match f(&View { files: &files, located, locator: &found.locator }) {
                Ok(done) if found.relocations.load(Ordering::SeqCst) == relocations => {
                    return Ok(done);
                }
                Ok(_) => {}
                Err(error) => {
                    // Whoever changes names has changed the files too when this is free.
                    match wait {
                        Wait::Yes | Wait::Admitted(_) => drop(found.swap.lock()),
                        Wait::No(_) if found.swap.try_lock().is_none() => return Ok(None),
                        Wait::No(_) => {}
                    }
                    if self.log(log).is_some_and(|now| Arc::ptr_eq(&now.files(), &files)) {
                        return Err(error);
                    }
                }
            }
            if let Wait::No(_) = wait {
                return Ok(None);
            }
        }
    }
}
