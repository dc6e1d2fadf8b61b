//! The account: the open claims, the gate, and the measurements that correct them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use queen_io::{Disk, Space};

use crate::balance::{Balance, Marks, NoRoom, Purpose, Totals};
use crate::claim::Claim;

/// With less room than this, preallocation could take what acks need.
const TIGHT_BYTES: u64 = 64 << 20;

/// The free space of one volume. Clones share everything.
///
/// A volume that has no size, or cannot be measured, has room for everything.
#[derive(Clone)]
pub struct Account(Arc<Shared>);

struct Shared {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    marks: Marks,
    /// Held during a measurement, so that it matches the progress of the claims. Requests never
    /// take it.
    books: Mutex<Books>,
    is_full: AtomicBool,
    is_tight: AtomicBool,
    /// The bytes that pushes may add until the next measurement.
    push_room: AtomicU64,
    /// Once that has fallen to this, pushes have reached the disk limit.
    push_room_at_limit: AtomicU64,
    snapshot_room: AtomicU64,
    is_reserve_threatened: AtomicBool,
}

#[derive(Default)]
struct Books {
    next_id: u64,
    claims: BTreeMap<u64, OpenClaim>,
    checkpoints: BTreeMap<u64, NextCheckpoint>,
}

struct OpenClaim {
    purpose: Purpose,
    bytes: u64,
    written: u64,
}

#[derive(Default)]
struct NextCheckpoint {
    row_bytes: u64,
    overhead_bytes: u64,
}

impl Books {
    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for claim in self.claims.values() {
            let unwritten = claim.bytes.saturating_sub(claim.written);
            totals.unwritten += unwritten;
            totals.is_sending |= claim.purpose == Purpose::Snapshot;
            if claim.purpose.is_copy() {
                totals.copies += claim.bytes;
                totals.written_copies += claim.written;
            } else if claim.purpose == Purpose::Lasting {
                totals.unwritten_lasting += unwritten;
            } else {
                totals.unwritten_store += unwritten;
            }
        }
        for checkpoint in self.checkpoints.values() {
            totals.pending_rows += checkpoint.row_bytes;
            totals.checkpoint_overhead += checkpoint.overhead_bytes;
        }
        totals
    }
}

/// One measurement of the volume.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// What the file system reports.
    pub space: Space,
    /// The usage that the disk limit applies to: without copies, and with pending checkpoints.
    pub percent: u32,
    /// The bytes that pushes may add while the gate is open.
    pub push_bytes: u64,
    /// The bytes that are left below the disk limit.
    pub below_limit_bytes: u64,
    /// The bytes that the dead letters of one Raft group may add, also while the gate is closed.
    pub letter_bytes: u64,
    /// The same for the commits of its jobs and the renewals of its locks.
    pub commit_bytes: u64,
}

impl Account {
    /// The account of the volume that holds `dir`. Its gate is open until the first measurement.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, marks: Marks) -> Self {
        Self(Arc::new(Shared {
            disk,
            dir,
            marks,
            books: Mutex::default(),
            is_full: AtomicBool::new(false),
            is_tight: AtomicBool::new(false),
            push_room: AtomicU64::new(u64::MAX),
            push_room_at_limit: AtomicU64::new(0),
            snapshot_room: AtomicU64::new(u64::MAX),
            is_reserve_threatened: AtomicBool::new(false),
        }))
    }

    /// Measures the volume, and opens or closes the gate. `None` if the volume has no size.
    ///
    /// # Errors
    /// The volume cannot be measured. The gate stays as it is.
    pub fn measure(&self) -> io::Result<Option<Usage>> {
        let books = self.0.books.lock();
        let balance = self.read(&books)?;
        self.publish(balance, &books);
        let groups = books.checkpoints.len().max(1) as u64;
        Ok(balance.map(|balance| Usage {
            space: balance.space,
            percent: balance.percent(),
            push_bytes: balance.request_room(),
            below_limit_bytes: balance.room_below_limit(),
            letter_bytes: balance.letter_room() / groups,
            commit_bytes: balance.commit_room() / groups,
        }))
    }

    /// The volume's usage without the temporary copies; `None` if it cannot be determined.
    pub fn settled(&self) -> Option<Space> {
        self.balance(&self.0.books.lock()).map(|balance| balance.settled())
    }

    /// Takes room for a request that adds `bytes`, and returns whether there was any. No I/O.
    pub fn admit(&self, bytes: u64) -> bool {
        // One request may cross the limit, so that the gate closes. A burst would use up the
        // consumers' allowance before the next measurement.
        let at_limit = self.0.push_room_at_limit.load(Ordering::Relaxed);
        let take = |room: u64| room.checked_sub(bytes).filter(|_| room >= at_limit);
        !self.is_full()
            && self.0.push_room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// Whether the gate is closed, so that requests that add data are refused. No I/O.
    pub fn is_full(&self) -> bool {
        self.0.is_full.load(Ordering::Relaxed)
    }

    /// Whether so little is left that nothing may be written ahead of need. No I/O.
    pub fn is_tight(&self) -> bool {
        self.0.is_tight.load(Ordering::Relaxed)
    }

    /// The largest claim for [`Purpose::Snapshot`] that fits once other copies are done. No I/O.
    pub fn snapshot_room(&self) -> u64 {
        self.0.snapshot_room.load(Ordering::Relaxed)
    }

    /// Whether little more is left than the reserves for checkpoints and acks. No I/O.
    pub fn is_reserve_threatened(&self) -> bool {
        self.0.is_reserve_threatened.load(Ordering::Relaxed)
    }

    /// Takes `bytes` until the claim is dropped.
    ///
    /// # Errors
    /// Nothing is taken. The job tries again later.
    pub fn claim(&self, purpose: Purpose, bytes: u64) -> Result<Claim, NoRoom> {
        let mut books = self.0.books.lock();
        let balance = self.balance(&books);
        balance.map_or(Ok(()), |balance| balance.admits(purpose, bytes))?;
        let id = books.new_id();
        books.claims.insert(id, OpenClaim { purpose, bytes, written: 0 });
        self.publish(balance, &books);
        Ok(Claim::new(self.clone(), id, bytes))
    }

    /// Decides as [`Account::claim`] does, but takes nothing.
    ///
    /// # Errors
    /// The claim would be refused.
    pub fn check(&self, purpose: Purpose, bytes: u64) -> Result<(), NoRoom> {
        self.balance(&self.0.books.lock()).map_or(Ok(()), |it| it.admits(purpose, bytes))
    }

    /// Whether a job may add `bytes` without waiting for its earlier work to give space back.
    pub fn is_ample(&self, bytes: u64) -> bool {
        self.balance(&self.0.books.lock()).is_none_or(|balance| balance.is_ample(bytes))
    }

    /// The bytes that are neither claimed nor reserved.
    pub fn spare(&self) -> u64 {
        self.balance(&self.0.books.lock()).map_or(u64::MAX, |balance| balance.spare())
    }

    /// Starts to keep room for the checkpoints of one store.
    pub fn reserve_for_checkpoints(&self) -> CheckpointReserve {
        let id = self.0.books.lock().new_id();
        let reserve = CheckpointReserve { account: self.clone(), id };
        // From here on, its group has a share of the allowance.
        reserve.set(0, 0);
        reserve
    }

    pub(crate) fn grow(&self, id: u64, more: u64) -> Result<(), NoRoom> {
        let mut books = self.0.books.lock();
        let balance = self.balance(&books);
        if let Some(claim) = books.claims.get_mut(&id) {
            balance.map_or(Ok(()), |balance| balance.admits_more(claim.purpose, more))?;
            claim.bytes += more;
        }
        self.publish(balance, &books);
        Ok(())
    }

    pub(crate) fn record(&self, id: u64, bytes: u64, written: u64) {
        if let Some(claim) = self.0.books.lock().claims.get_mut(&id) {
            claim.bytes = bytes;
            claim.written = written;
        }
    }

    pub(crate) fn release(&self, id: u64) {
        let mut books = self.0.books.lock();
        books.claims.remove(&id);
        // Pushes get the room back at once.
        self.publish(self.balance(&books), &books);
    }

    fn balance(&self, books: &Books) -> Option<Balance> {
        self.read(books).unwrap_or_else(|error| {
            // The caller of `measure` warns about it.
            tracing::debug!("could not determine the free disk space: {error}");
            None
        })
    }

    fn read(&self, books: &Books) -> io::Result<Option<Balance>> {
        let Some(space) = self.0.disk.space(&self.0.dir)? else { return Ok(None) };
        let mut balance =
            Balance { space, marks: self.0.marks, totals: books.totals(), is_full: self.is_full() };
        balance.is_full = balance.closes_gate();
        Ok(Some(balance))
    }

    /// Hands a measurement to the requests. The books may have changed since it was taken.
    fn publish(&self, balance: Option<Balance>, books: &Books) {
        let Some(balance) = balance else { return };
        let balance = Balance { totals: books.totals(), ..balance };
        let room = balance.request_room();
        self.0
            .push_room_at_limit
            .store(room.saturating_sub(balance.room_below_limit()), Ordering::Relaxed);
        self.0.push_room.store(room, Ordering::Relaxed);
        self.0.snapshot_room.store(balance.snapshot_room(), Ordering::Relaxed);
        self.0.is_reserve_threatened.store(balance.is_reserve_threatened(), Ordering::Relaxed);
        self.0.is_full.store(balance.is_full, Ordering::Relaxed);
        let is_tight = balance.push_room() < TIGHT_BYTES && balance.is_above_low_mark();
        self.0.is_tight.store(is_tight, Ordering::Relaxed);
    }
}

/// The room that an account keeps for the next checkpoint of one store, until this is dropped.
pub struct CheckpointReserve {
    account: Account,
    id: u64,
}

impl CheckpointReserve {
    /// `row_bytes` count as used space. `overhead_bytes` are what any checkpoint may write besides.
    pub fn set(&self, row_bytes: u64, overhead_bytes: u64) {
        let next = NextCheckpoint { row_bytes, overhead_bytes };
        self.account.0.books.lock().checkpoints.insert(self.id, next);
    }
}

impl Drop for CheckpointReserve {
    fn drop(&mut self) {
        self.account.0.books.lock().checkpoints.remove(&self.id);
    }
}
