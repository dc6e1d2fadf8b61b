//! What the network tasks hand to the core thread: source entries, and orders to change the role.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use queen_cluster_types::LinkError;
use queen_model::LogPosition;
use tokio::sync::{Notify, oneshot, watch};

use crate::order::Order;
use crate::protocol::{Fetched, Problem};

/// The follower reads no further while this much waits.
const BYTES_MAX: usize = 16 << 20;

pub(crate) type Reply = oneshot::Sender<Result<(), LinkError>>;

/// What the core wants from the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    #[default]
    Nothing,
    /// The entries after this one.
    After(LogPosition),
    /// The position at which the other cluster has this demotion.
    Resume(LogPosition),
}

#[derive(Default)]
struct Inner {
    wanted: Wanted,
    entries: VecDeque<Fetched>,
    bytes: usize,
    orders: VecDeque<(Order, Reply)>,
    /// Why the core dropped the last entry that it was given.
    rejected: Option<Problem>,
    /// The last entry that asked for a digest: its index here and at the source.
    digest: Option<(u64, u64)>,
}

pub(crate) struct Queue {
    inner: Mutex<Inner>,
    /// Rises when the core starts over. Entries that were fetched for an earlier epoch are not accepted.
    epoch: watch::Sender<u64>,
    has_room: Notify,
    /// Lets a cluster without a link skip the lock.
    has_orders: AtomicBool,
    is_leading: AtomicBool,
    refuses_writes: AtomicBool,
    is_asking: AtomicBool,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Queue {
    pub(crate) fn new(wake: Box<dyn Fn() + Send + Sync>) -> Self {
        Self {
            inner: Mutex::default(),
            epoch: watch::Sender::new(0),
            has_room: Notify::new(),
            has_orders: AtomicBool::new(false),
            is_leading: AtomicBool::new(false),
            refuses_writes: AtomicBool::new(false),
            is_asking: AtomicBool::new(false),
            wake,
        }
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.is_leading.load(Ordering::Acquire)
    }

    pub(crate) fn refuses_writes(&self) -> bool {
        self.refuses_writes.load(Ordering::Acquire)
    }

    /// Whether this node leads a cluster that accepts writes, and plans none until it has heard from the other cluster.
    pub(crate) fn is_asking(&self) -> bool {
        self.is_asking.load(Ordering::Acquire)
    }

    /// Makes the core thread run a round.
    pub(crate) fn wake(&self) {
        (self.wake)();
    }

    pub(crate) fn set_role(&self, is_leading: bool, refuses_writes: bool, is_asking: bool) {
        self.is_asking.store(is_asking, Ordering::Release);
        self.is_leading.store(is_leading, Ordering::Release);
        self.refuses_writes.store(is_leading && refuses_writes, Ordering::Release);
    }

    /// Drops the waiting entries, and makes the follower start over.
    pub(crate) fn restart(&self, wanted: Wanted, rejected: Option<Problem>) {
        let mut inner = self.inner.lock();
        inner.entries.clear();
        (inner.wanted, inner.bytes, inner.rejected) = (wanted, 0, rejected);
        self.epoch.send_modify(|epoch| *epoch += 1);
    }

    pub(crate) fn epochs(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }

    /// The current epoch, and what to fetch in it.
    pub(crate) fn wanted(&self) -> (u64, Wanted) {
        let inner = self.inner.lock();
        (*self.epoch.borrow(), inner.wanted)
    }

    pub(crate) fn rejected(&self) -> Option<Problem> {
        self.inner.lock().rejected.clone()
    }

    /// Adds the entries that follow [`Queue::wanted`]. It waits for room, and for orders, which a steady stream must not delay.
    pub(crate) async fn add(&self, epoch: u64, entries: Vec<Fetched>) {
        let Some(last) = entries.last() else { return };
        let last = LogPosition { index: last.index, term: last.term, now: last.entry.now };
        loop {
            let has_room = self.has_room.notified();
            {
                let mut inner = self.inner.lock();
                if *self.epoch.borrow() != epoch {
                    return;
                }
                if inner.bytes < BYTES_MAX && inner.orders.is_empty() {
                    inner.bytes += entries.iter().map(|entry| entry.bytes).sum::<usize>();
                    inner.entries.extend(entries);
                    inner.wanted = Wanted::After(last);
                    break;
                }
            }
            has_room.await;
        }
        (self.wake)();
    }

    pub(crate) fn has_entries(&self) -> bool {
        !self.inner.lock().entries.is_empty()
    }

    pub(crate) fn take_entry(&self) -> Option<Fetched> {
        let mut inner = self.inner.lock();
        let entry = inner.entries.pop_front()?;
        inner.bytes -= entry.bytes;
        self.has_room.notify_waiters();
        Some(entry)
    }

    /// The core has proposed an entry, so what it rejected before no longer matters.
    pub(crate) fn accepted(&self) {
        self.inner.lock().rejected = None;
    }

    /// The sender is dropped if this node does not lead, or stops leading first.
    pub(crate) fn order(&self, order: Order) -> oneshot::Receiver<Result<(), LinkError>> {
        let (reply, response) = oneshot::channel();
        let mut inner = self.inner.lock();
        if self.is_leading() {
            inner.orders.push_back((order, reply));
            self.has_orders.store(true, Ordering::Release);
        }
        drop(inner);
        (self.wake)();
        response
    }

    pub(crate) fn has_orders(&self) -> bool {
        self.has_orders.load(Ordering::Acquire)
    }

    pub(crate) fn take_order(&self) -> Option<(Order, Reply)> {
        let mut inner = self.inner.lock();
        let order = inner.orders.pop_front();
        self.has_orders.store(!inner.orders.is_empty(), Ordering::Release);
        self.has_room.notify_waiters();
        order
    }

    pub(crate) fn set_digest(&self, own: u64, source: u64) {
        self.inner.lock().digest = Some((own, source));
    }

    pub(crate) fn digest(&self) -> Option<(u64, u64)> {
        self.inner.lock().digest
    }
}
