//! Bounds the memory of all reads together.
//!
//! A record is verified and decompressed whole, however little of it a read wants. Reads of large
//! records therefore take their bytes from one budget, in the order of their arrival. The thread that
//! came first never waits, so a record that is larger than the budget is still read.
//!
//! A [`Reservation`] must end before its thread waits for a client, and must not begin under a lock.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::thread::{self, ThreadId};

use parking_lot::{Condvar, Mutex};
use queen_qlog::{ReadError, ReadLimit, StoredRecord};
use queen_record::ids::{LogId, Offset, PartitionId};

use crate::Reader;
use crate::claims::plain_len;

const BYTES_MAX: u64 = 256 << 20;
/// Smaller reads are bounded by the number of threads, and never wait.
const FREE_BYTES: u64 = 512 << 10;

pub(crate) struct Budget {
    books: Mutex<Books>,
    has_changed: Condvar,
}

struct Books {
    bytes_max: u64,
    taken: u64,
    /// A thread for each reservation that has bytes or waits for some, oldest first.
    threads: Vec<ThreadId>,
    /// The threads that wait, in the order in which they began to.
    waiting: Vec<ThreadId>,
}

impl Budget {
    pub(crate) fn new() -> Self {
        let books =
            Books { bytes_max: BYTES_MAX, taken: 0, threads: Vec::new(), waiting: Vec::new() };
        Self { books: Mutex::new(books), has_changed: Condvar::new() }
    }

    fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, bytes: 0, stays_on_its_thread: PhantomData }
    }
}

/// The bytes of the budget that one read holds, until this is dropped.
pub struct Reservation<'a> {
    budget: &'a Budget,
    bytes: u64,
    stays_on_its_thread: PhantomData<*const ()>,
}

impl Reservation<'_> {
    fn grow_to(&mut self, bytes: u64) {
        if bytes <= self.bytes.max(FREE_BYTES) {
            return;
        }
        let (own, added) = (thread::current().id(), bytes - self.bytes);
        let mut books = self.budget.books.lock();
        if self.bytes == 0 {
            books.threads.push(own);
        }
        books.waiting.push(own);
        self.budget.has_changed.wait_while(&mut books, |books| {
            let fits =
                books.waiting.first() == Some(&own) && books.taken + added <= books.bytes_max;
            !fits && books.threads.first() != Some(&own)
        });
        books.waiting.retain(|thread| *thread != own);
        (books.taken, self.bytes) = (books.taken + added, bytes);
        self.budget.has_changed.notify_all();
    }

    /// Makes room for these records, and for decompressing one of them at a time.
    pub(crate) fn cover(&mut self, records: &[StoredRecord]) {
        let stored = records.iter().map(|it| (it.hashes.len() + it.payload.len()) as u64);
        let plain = records.iter().filter(|it| it.compressed).map(plain_len).max();
        self.grow_to(stored.sum::<u64>() + plain.unwrap_or(0));
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        let (mut books, own) = (self.budget.books.lock(), thread::current().id());
        books.taken -= self.bytes;
        if let Some(position) = books.threads.iter().rposition(|thread| *thread == own) {
            books.threads.remove(position);
        }
        self.budget.has_changed.notify_all();
    }
}

/// Records, and the reservation that covers them.
pub(crate) type Reserved<'a> = (Vec<StoredRecord>, Reservation<'a>);

impl Reader {
    /// Lowers the bytes that all reads together may hold.
    pub fn limit_reads(&self, bytes_max: u64) {
        self.budget.books.lock().bytes_max = bytes_max.min(BYTES_MAX);
    }

    /// The reservation of records that come from memory.
    pub fn empty_reservation(&self) -> Reservation<'_> {
        self.budget.reservation()
    }

    /// [`queen_qlog::Qlog::read`] within the budget, for which it may wait.
    ///
    /// # Errors
    /// Damage or I/O.
    pub fn read(
        &self,
        (log, partition): (LogId, PartitionId),
        from: Offset,
        limit: ReadLimit,
    ) -> Result<Reserved<'_>, ReadError> {
        self.read_reserving((log, partition), from, limit, false)
    }

    /// The same for [`queen_qlog::Qlog::read_sparse`].
    ///
    /// # Errors
    /// Damage or I/O.
    pub fn read_sparse(
        &self,
        (log, partition): (LogId, PartitionId),
        from: Offset,
        limit: ReadLimit,
    ) -> Result<Reserved<'_>, ReadError> {
        self.read_reserving((log, partition), from, limit, true)
    }

    fn read_reserving(
        &self,
        place: (LogId, PartitionId),
        from: Offset,
        limit: ReadLimit,
        is_sparse: bool,
    ) -> Result<Reserved<'_>, ReadError> {
        let state = RefCell::new((self.empty_reservation(), 0));
        let records = self.qlog.read_admitted(place, from, limit, is_sparse, &|bytes| {
            let (reservation, total) = &mut *state.borrow_mut();
            *total += bytes;
            reservation.grow_to(*total);
        })?;
        let (mut reservation, _) = state.into_inner();
        reservation.cover(&records);
        Ok((records, reservation))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn budget(mib: u64) -> Budget {
        let budget = Budget::new();
        budget.books.lock().bytes_max = mib * MIB;
        budget
    }

    fn take(budget: &Budget, bytes: u64) -> Reservation<'_> {
        let mut reservation = budget.reservation();
        reservation.grow_to(bytes);
        reservation
    }

    #[test]
    fn the_first_read_and_small_reads_never_wait() {
        let budget = budget(4);
        let (first, nested) = (take(&budget, 9 * MIB), take(&budget, 9 * MIB));
        thread::scope(|scope| {
            let large = scope.spawn(|| drop(take(&budget, MIB)));
            while budget.books.lock().waiting.is_empty() {
                thread::yield_now();
            }
            scope.spawn(|| drop(take(&budget, FREE_BYTES))).join().unwrap();
            drop(first);
            assert!(!large.is_finished());
            drop(nested);
        });
        assert_eq!(budget.books.lock().taken, 0);
    }

    #[test]
    fn growing_reads_exceed_the_budget_by_at_most_one_read() {
        let (budget, peak) = (budget(8), AtomicU64::new(0));
        thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let mut reservation = take(&budget, 2 * MIB);
                        thread::yield_now();
                        reservation.grow_to(6 * MIB);
                        peak.fetch_max(budget.books.lock().taken, Ordering::Relaxed);
                    }
                });
            }
        });
        assert!((6 * MIB..=14 * MIB).contains(&peak.into_inner()));
    }
}
