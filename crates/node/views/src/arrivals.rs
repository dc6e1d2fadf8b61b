//! Who waits for messages by offset: nobody is asked again before something arrived for it.
//!
//! The core shows every applied entry here. While nobody waits that is one load of a counter; else one look-up per
//! append, and only those who wait for its partition wake.
//!
//! A1. Whoever registers and then reads the state misses nothing: the counter goes up before the read, and the core
//!     looks at it after it gave the state's write lock back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use queen_model::{DeliveryEffect, Effect, Entry, ExtensionEffect, TransactionEffect};
use queen_record::hash::queue_id;
use queen_record::ids::{PartitionId, QueueId};
use queen_state::State;
use tokio::sync::Notify;

/// What somebody waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watched {
    /// A message in this partition.
    Partition(PartitionId),
    /// A partition of this name.
    Name(QueueId, Arc<str>),
    /// A message in any partition of this queue.
    Queue(QueueId),
    /// Anything that can end a job of this partition.
    Jobs(PartitionId),
    /// The end of a timer of this queue.
    Timers(QueueId),
}

#[derive(Default)]
struct Signal {
    wake: Notify,
    is_queue_written: AtomicBool,
}

/// Registrations at most, over all who wait; one that does not fit is answered at once.
const WATCHED_MAX: usize = 1 << 20;

/// Everybody who waits.
#[derive(Default)]
pub struct Arrivals {
    waiting: AtomicUsize,
    stopped: AtomicBool,
    topic_wake_ms: AtomicU64,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    next: u64,
    /// By what is waited for and by who waits.
    waiters: BTreeMap<(Watched, u64), Arc<Signal>>,
}

/// One registration; ends when it is dropped.
pub struct Waiter {
    arrivals: Arc<Arrivals>,
    number: u64,
    watched: Vec<Watched>,
    notify: Arc<Signal>,
}

impl Arrivals {
    /// Registers for all of `watched`. `None`: do not wait, the node stops or too many wait.
    pub fn wait_for(self: &Arc<Self>, watched: Vec<Watched>) -> Option<Waiter> {
        let _fatal = queen_api::panic::fatal();
        let mut table = self.table.lock();
        let room = WATCHED_MAX.saturating_sub(table.waiters.len());
        if self.stopped.load(Ordering::SeqCst) || watched.len() > room {
            return None;
        }
        table.next += 1;
        let (number, notify) = (table.next, Arc::<Signal>::default());
        for key in &watched {
            table.waiters.insert((key.clone(), number), notify.clone());
        }
        self.waiting.fetch_add(1, Ordering::SeqCst);
        Some(Waiter { arrivals: self.clone(), number, watched, notify })
    }

    /// Wakes whom an applied entry concerns.
    pub fn applied(&self, state: &State, entry: &Entry) {
        if self.waiting.load(Ordering::SeqCst) == 0 {
            return;
        }
        let table = self.table.lock();
        // Those two come last in the order of the table.
        if let Some(((Watched::Jobs(_) | Watched::Timers(_), _), _)) =
            table.waiters.last_key_value()
        {
            for watched in entry.effects.iter().filter_map(jobs_changed_by) {
                table.wake(&watched);
            }
        }
        for effect in &entry.effects {
            match effect {
                Effect::Append(append) => {
                    let row = state.partition(append.id);
                    if let Some(queue) = row.and_then(|row| state.queue_by_number(row.queue)) {
                        table.wake(&Watched::Queue(queue.route));
                    }
                    table.wake(&Watched::Partition(append.id));
                }
                Effect::PartitionCreate(create) => {
                    let queue = queue_id(create.tenant, &create.queue);
                    table.wake(&Watched::Name(queue, (&*create.partition).into()));
                }
                Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Transaction(
                    _,
                    TransactionEffect::End { partitions, .. },
                ))) => {
                    for id in partitions {
                        table.wake(&Watched::Partition(*id));
                    }
                }
                // What was waited for may never come.
                Effect::QueueDelete { .. } | Effect::PartitionDelete { .. } => table.wake_all(),
                _ => {}
            }
        }
    }

    /// Sets how long an empty fetch waits before a write to another partition of its queue ends it; 0 is never.
    pub fn set_topic_wake(&self, after_ms: u64) {
        self.topic_wake_ms.store(after_ms, Ordering::Relaxed);
    }

    /// The shortest wait of a fetch that a write to another partition ends; `None` if such writes end none.
    pub fn topic_wake(&self) -> Option<Duration> {
        let after_ms = self.topic_wake_ms.load(Ordering::Relaxed);
        (after_ms > 0).then(|| Duration::from_millis(after_ms))
    }

    /// How many wait.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether nobody may wait any more.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::SeqCst)
    }

    /// Wakes everybody, and lets nobody wait any more.
    pub fn stop(&self) {
        let table = self.table.lock();
        self.stopped.store(true, Ordering::SeqCst);
        table.wake_all();
    }
}

fn jobs_changed_by(effect: &Effect) -> Option<Watched> {
    match effect {
        Effect::Append(append) => Some(Watched::Jobs(append.id)),
        Effect::CursorSet(set) => Some(Watched::Jobs(set.id)),
        Effect::Watermark(mark) => Some(Watched::Jobs(mark.id)),
        Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Cancelled { id, .. })) => {
            Some(Watched::Jobs(*id))
        }
        Effect::TimerSet(timer) => Some(Watched::Timers(queue_id(timer.tenant, &timer.queue))),
        Effect::TimerDelete { tenant, queue, .. } => {
            Some(Watched::Timers(queue_id(*tenant, queue)))
        }
        _ => None,
    }
}

impl Table {
    fn wake(&self, key: &Watched) {
        let all = (key.clone(), 0)..=(key.clone(), u64::MAX);
        for waiter in self.waiters.range(all) {
            waiter.1.is_queue_written.fetch_or(matches!(key, Watched::Queue(_)), Ordering::SeqCst);
            waiter.1.wake.notify_one();
        }
    }

    fn wake_all(&self) {
        self.waiters.values().for_each(|waiter| waiter.wake.notify_one());
    }
}

impl Waiter {
    /// Completes once something arrived since the registration or the last call.
    pub async fn woken(&self) {
        self.notify.wake.notified().await;
    }

    /// Whether a [`Watched::Queue`] was written since the registration.
    pub fn is_queue_written(&self) -> bool {
        self.notify.is_queue_written.load(Ordering::SeqCst)
    }

    /// What it waits for.
    pub fn watched(&self) -> &[Watched] {
        &self.watched
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let _fatal = queen_api::panic::fatal();
        let mut table = self.arrivals.table.lock();
        for key in self.watched.drain(..) {
            table.waiters.remove(&(key, self.number));
        }
        self.arrivals.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use queen_record::ids::{Micros, Tenant, Uuid};
    use queen_state::fixtures::{self, first_entry};

    use super::*;

    fn made(queue: &str, partition: &str) -> Effect {
        fixtures::partition(PartitionId(1), Uuid([0; 16]), queue, partition, Micros(1))
    }

    fn is_woken(waiter: &Waiter) -> bool {
        let mut woken = pin!(waiter.woken());
        woken.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn only_whom_it_concerns_wakes_and_once() {
        let arrivals = Arc::new(Arrivals::default());
        let queue = queue_id(Tenant::DEFAULT, "q");
        let waits = |key| arrivals.wait_for(vec![key]).unwrap();
        let named = waits(Watched::Name(queue, "p".into()));
        let other = waits(Watched::Name(queue, "other".into()));
        let apply = |effects| arrivals.applied(&State::new(), &first_entry(Micros(1), effects));
        apply(vec![made("q", "p"), made("elsewhere", "other")]);
        assert!(is_woken(&named) && !is_woken(&named) && !is_woken(&other));
        let gone = Effect::QueueDelete { tenant: Tenant::DEFAULT, queue: "x".to_owned() };
        apply(vec![gone]);
        assert!(is_woken(&named) && is_woken(&other));
    }

    #[test]
    fn what_is_dropped_leaves_nothing() {
        let arrivals = Arc::new(Arrivals::default());
        let keys: Vec<Watched> = (1..9).map(|id| Watched::Partition(PartitionId(id))).collect();
        let first = arrivals.wait_for(keys.clone()).unwrap();
        let second = arrivals.wait_for(keys).unwrap();
        drop(first);
        assert_eq!(arrivals.table.lock().waiters.len(), 8);
        drop(second);
        assert!(arrivals.table.lock().waiters.is_empty());
        assert_eq!(arrivals.waiting.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn a_stop_wakes_everybody_and_nobody_waits_after_it() {
        let arrivals = Arc::new(Arrivals::default());
        let waiter = arrivals.wait_for(vec![Watched::Partition(PartitionId(1))]).unwrap();
        arrivals.stop();
        assert!(is_woken(&waiter));
        assert!(arrivals.wait_for(Vec::new()).is_none());
    }
}
