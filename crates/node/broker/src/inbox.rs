//! The way into the core thread: many senders, one receiver that sleeps when there is nothing to do.
//!
//! A request wakes an idle core at once. For [`LINGER`] after a round of a busy core, the wakeup is deferred until the HTTP thread is
//! idle, so that requests share a sync; under load they also accumulate while the disk is busy. After a round of
//! answers the core gives the threads that were just woken the time to hand in what their clients send next, but no longer
//! than its last round took: one larger group costs one sync, two smaller ones cost two.
//!
//! While the log thread of a single node syncs, the core wakes only for what is *urgent*: events, and work that is large enough
//! for a round of its own. No request is urgent beside a quiet neighbor, which would wait behind every entry in flight.

mod fair;
mod load;
mod shares;
mod step;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use queen_api::offload;
use queen_cycle::Command;

use fair::FairQueue;
pub(crate) use fair::RoundSize;
use load::Load;
pub(crate) use step::Step;

/// Requests that are handed over although the sender's thread is still busy.
const GATHER_COUNT: usize = 512;
/// So many small requests are as urgent as a large one.
const MANY: usize = 256;
/// When the oldest queued request is this old, a new request wakes the core even if the HTTP thread is still busy.
const GATHER_MAX: Duration = Duration::from_micros(300);
/// Timeout of the core's first sleep after a round. It bounds the latency of a lone request from a busy HTTP thread.
const LINGER: Duration = Duration::from_millis(1);

/// The inbox.
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    len: AtomicUsize,
    core: OnceLock<Waker>,
    sleeping: AtomicBool,
    /// Whether the core has taken inputs since its last sleep.
    has_taken: AtomicBool,
    /// Whether the core's last sleep was so long that the next one would probably outlast [`LINGER`] too.
    was_idle: AtomicBool,
    /// Whether the core's sleep may last longer than [`LINGER`].
    sleeps_long: AtomicBool,
    is_urgent: AtomicBool,
    /// Whether the core sleeps until something is urgent.
    awaits_urgent: AtomicBool,
    /// Whether the log thread has news.
    is_notified: AtomicBool,
    /// How often a serving thread ran out of ready work; 0 for ever when none reports it.
    idles: AtomicU64,
    /// How many push requests have arrived.
    pushes: AtomicU64,
}

struct Queue {
    requests: FairQueue<Command>,
    /// Results of lookups and the node's own commands. Every round takes all of them.
    events: Vec<Command>,
    oldest: Option<Instant>,
    has_large: bool,
    /// Requests are refused: why. Answers from the logs still come in.
    refusing: Option<String>,
    closed: bool,
}

impl Queue {
    fn len(&self) -> usize {
        self.requests.len() + self.events.len()
    }

    fn admit(&self, is_request: bool, load: Option<&Load>) -> Result<(), NotTaken> {
        match &self.refusing {
            Some(reason) if is_request || self.closed => Err(NotTaken::Closed(reason.clone())),
            _ if load.is_some_and(|load| !self.requests.has_room(load)) => Err(NotTaken::Full),
            _ => Ok(()),
        }
    }
}

/// What a round took.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Taken {
    /// Requests were left waiting for a quiet neighbor's sake.
    pub(crate) is_limited: bool,
    /// There is enough work to be planned during a sync.
    pub(crate) is_large: bool,
}

/// Why a request is not taken.
#[derive(Debug)]
pub(crate) enum NotTaken {
    /// The node takes nothing more.
    Closed(String),
    /// Too many requests wait, and its tenant or queue has its share of them.
    Full,
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.unpark();
    }
}

/// Tokio's time, which a simulation controls.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

pub(crate) fn is_push(input: &Command) -> bool {
    matches!(input, Command::Push(..) | Command::PushBatches(..))
}

impl Inbox {
    pub(crate) fn new(max: usize, size: RoundSize) -> Self {
        Self {
            queue: Mutex::new(Queue {
                requests: FairQueue::new(max, size),
                events: Vec::new(),
                oldest: None,
                has_large: false,
                refusing: None,
                closed: false,
            }),
            len: AtomicUsize::new(0),
            core: OnceLock::new(),
            sleeping: AtomicBool::new(false),
            has_taken: AtomicBool::new(false),
            was_idle: AtomicBool::new(false),
            sleeps_long: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
            awaits_urgent: AtomicBool::new(false),
            is_notified: AtomicBool::new(false),
            idles: AtomicU64::new(0),
            pushes: AtomicU64::new(0),
        }
    }

    /// Names the receiving thread: the caller's.
    pub(crate) fn receive_here(&self) {
        self.core.get_or_init(|| Arc::new(Unpark(std::thread::current())).into());
    }

    /// For a core without a thread: the next input wakes `waker`, which must stay the same.
    pub(crate) fn wake_on_input(&self, waker: &Waker) {
        self.core.get_or_init(|| waker.clone());
        self.sleeping.store(true, Ordering::SeqCst);
    }

    /// Hands in a request. From a serving thread it may wait for what else that thread hands in.
    pub(crate) fn send(&self, input: Command) -> Result<(), NotTaken> {
        // Pops that are given up must still be told: they only make room.
        let frees = matches!(input, Command::Abandon(_) | Command::GiveBack(_));
        let load = (!frees).then(|| Load::of(&input));
        let queue = self.queue.lock();
        queue.admit(true, load.as_ref())?;
        self.announce(self.put(queue, [(input, load)]));
        Ok(())
    }

    /// Hands in something from a thread that reports nothing.
    pub(crate) fn send_now(&self, input: Command) -> Result<(), NotTaken> {
        let queue = self.queue.lock();
        queue.admit(false, None)?;
        self.put(queue, [(input, None)]);
        self.wake();
        Ok(())
    }

    /// An input without a load is an event. Returns whether the inputs that wait are many or old.
    fn put(
        &self,
        mut queue: MutexGuard<'_, Queue>,
        inputs: impl IntoIterator<Item = (Command, Option<Load>)>,
    ) -> bool {
        let _fatal = queen_api::panic::fatal();
        let (now, mut is_large, mut has_event) = (now(), false, false);
        for (input, load) in inputs {
            is_large |= load.unwrap_or_else(|| Load::of_event(&input)).is_large();
            has_event |= load.is_none();
            if is_push(&input) {
                self.pushes.fetch_add(1, Ordering::SeqCst);
            }
            match load {
                Some(load) => queue.requests.push(input, load, now),
                None => queue.events.push(input),
            }
        }
        let oldest = *queue.oldest.get_or_insert(now);
        let len = queue.len();
        queue.has_large |= (is_large || len >= MANY) && !queue.requests.is_contended(now);
        if queue.has_large || has_event {
            self.is_urgent.store(true, Ordering::SeqCst);
        }
        self.len.store(len, Ordering::SeqCst);
        len >= GATHER_COUNT || now.duration_since(oldest) > GATHER_MAX
    }

    fn announce(&self, is_overdue: bool) {
        if is_overdue || !offload::is_serving() || self.sleeps_long.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    /// A serving thread has no more ready work.
    pub(crate) fn idle(&self) {
        offload::serves();
        self.idles.fetch_add(1, Ordering::Relaxed);
        if self.len.load(Ordering::Acquire) > 0 {
            self.wake();
        }
    }

    fn wake(&self) {
        if self.awaits_urgent.load(Ordering::SeqCst) && !self.is_urgent() {
            return;
        }
        if self.sleeping.swap(false, Ordering::SeqCst)
            && let Some(core) = self.core.get()
        {
            core.wake_by_ref();
        }
    }

    /// The log thread has committed entries, or has failed.
    pub(crate) fn notify(&self) {
        self.is_notified.store(true, Ordering::SeqCst);
        self.rouse();
    }

    /// Whether [`Inbox::notify`] was called since the last call.
    pub(crate) fn take_notice(&self) -> bool {
        self.is_notified.load(Ordering::SeqCst) && self.is_notified.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::SeqCst)
    }

    /// Takes the requests of one round, and all events. The rest is as in [`FairQueue::take`].
    pub(crate) fn take(&self, into: &mut Vec<Command>, is_behind: bool) -> Taken {
        if self.len.load(Ordering::Acquire) == 0 {
            return Taken::default();
        }
        self.has_taken.store(true, Ordering::Relaxed);
        let (mut queue, now) = (self.queue.lock(), now());
        let is_limited = queue.requests.take(into, now, is_behind);
        // Last, so that a pop is not abandoned before it is planned.
        into.append(&mut queue.events);
        let len = queue.len();
        queue.oldest = queue.oldest.filter(|_| len > 0);
        let is_large = queue.has_large && !queue.requests.is_contended(now);
        queue.has_large = is_large && len > 0;
        self.is_urgent.store(queue.has_large, Ordering::SeqCst);
        self.len.store(len, Ordering::Release);
        Taken { is_limited, is_large }
    }

    /// Reports the time from an entry's proposal to its commit.
    pub(crate) fn committed(&self, took: Duration) {
        self.queue.lock().requests.committed(took);
    }

    /// Sleeps until something arrives or `limit` is over. On a busy node, the first sleep after a round ends after [`LINGER`] at
    /// the latest.
    pub(crate) fn sleep(&self, limit: Option<Duration>) {
        let (has_taken, start) = (self.has_taken.swap(false, Ordering::Relaxed), Instant::now());
        let lingers = has_taken && !self.was_idle.load(Ordering::Relaxed);
        let limit = if lingers { Some(limit.map_or(LINGER, |it| it.min(LINGER))) } else { limit };
        self.sleeps_long.store(!lingers, Ordering::SeqCst);
        self.sleeping.store(true, Ordering::SeqCst);
        // What arrived before the flag was up may have woken nobody.
        if self.len.load(Ordering::SeqCst) == 0 {
            match limit {
                Some(limit) => std::thread::park_timeout(limit),
                None => std::thread::park(),
            }
        }
        self.sleeping.store(false, Ordering::SeqCst);
        self.sleeps_long.store(false, Ordering::SeqCst);
        self.was_idle.store(!has_taken || start.elapsed() >= LINGER, Ordering::Relaxed);
    }

    /// Sleeps until something is urgent, the log thread has news, or `limit` is over.
    pub(crate) fn sleep_until_urgent(&self, limit: Duration) {
        self.awaits_urgent.store(true, Ordering::SeqCst);
        self.sleeping.store(true, Ordering::SeqCst);
        if !self.is_urgent() && !self.is_notified.load(Ordering::SeqCst) {
            std::thread::park_timeout(limit);
        }
        self.sleeping.store(false, Ordering::SeqCst);
        self.awaits_urgent.store(false, Ordering::SeqCst);
    }

    /// Lets the threads that were just answered hand in what comes next.
    pub(crate) fn gather(&self, limit: Duration) {
        let before = self.idles.load(Ordering::SeqCst);
        if before == 0 || self.len.load(Ordering::Acquire) == 0 {
            return;
        }
        let until = Instant::now() + limit.min(GATHER_MAX);
        self.sleeping.store(true, Ordering::SeqCst);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let idled = self.idles.load(Ordering::SeqCst) != before;
            if left.is_zero() || idled || self.len.load(Ordering::Acquire) >= GATHER_COUNT {
                break;
            }
            std::thread::park_timeout(left);
        }
        self.sleeping.store(false, Ordering::SeqCst);
    }

    /// Sleeps until `count` more push requests have arrived or much work waits. Returns false if `limit` ends first.
    pub(crate) fn await_pushes(&self, count: u64, limit: Duration) -> bool {
        let (wanted, until) = (self.pushes.load(Ordering::SeqCst) + count, Instant::now() + limit);
        loop {
            self.sleeping.store(true, Ordering::SeqCst);
            let have_arrived =
                self.pushes.load(Ordering::SeqCst) >= wanted || self.depth() >= GATHER_COUNT;
            let left = until.saturating_duration_since(Instant::now());
            if have_arrived || left.is_zero() {
                self.sleeping.store(false, Ordering::SeqCst);
                return have_arrived;
            }
            std::thread::park_timeout(left);
        }
    }

    /// Refuses requests from now on; what is under way can still be finished.
    pub(crate) fn refuse(&self, reason: &str) {
        self.queue.lock().refusing.get_or_insert_with(|| reason.to_owned());
        self.rouse();
    }

    /// Wakes the core from this sleep or the next one: it may be about to begin one, and nothing will arrive.
    fn rouse(&self) {
        if let Some(core) = self.core.get() {
            core.wake_by_ref();
        }
    }

    /// Whether requests are refused.
    pub(crate) fn is_refusing(&self) -> bool {
        self.queue.lock().refusing.is_some()
    }

    /// Takes nothing more; what is waiting is dropped with its callers' answers.
    pub(crate) fn close(&self, reason: &str) {
        let mut queue = self.queue.lock();
        queue.refusing.get_or_insert_with(|| reason.to_owned());
        queue.closed = true;
        queue.requests.clear();
        queue.events.clear();
        self.is_urgent.store(false, Ordering::SeqCst);
        self.len.store(0, Ordering::Release);
        drop(queue);
        self.rouse();
    }

    pub(crate) fn depth(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const SIZE: RoundSize = RoundSize { requests: 10, bytes: 1000 };

    fn wakes(inbox: &Arc<Inbox>) -> bool {
        inbox.take(&mut Vec::new(), false);
        inbox.sleeping.store(true, Ordering::SeqCst);
        inbox.send(Command::Abandon(1)).unwrap();
        !inbox.sleeping.load(Ordering::SeqCst)
    }

    /// A thread that serves wakes the core when it has no more to do, with all that it has handed in. One that left for a
    /// long computation does not come to that, and one that belongs to something else never does.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_thread_that_does_not_serve_wakes_the_core_itself() {
        tokio::spawn(async {
            let inbox = Arc::new(Inbox::new(10, SIZE));
            inbox.idle();
            assert!(!wakes(&inbox));
            let other = inbox.clone();
            assert!(std::thread::spawn(move || wakes(&other)).join().unwrap());
            offload::offload(u64::MAX, || ());
            assert!(wakes(&inbox));
            inbox.idle();
            assert!(!wakes(&inbox));
        })
        .await
        .unwrap();
    }

    /// Another group, or another kind of work, can keep a serving thread busy for any length of time.
    #[test]
    fn a_request_reaches_the_core_although_its_thread_never_idles() {
        let inbox = Arc::new(Inbox::new(10, SIZE));
        let (taken, takes) = std::sync::mpsc::channel();
        let core = inbox.clone();
        std::thread::spawn(move || {
            core.receive_here();
            while !core.is_refusing() {
                core.sleep(None);
                let mut inputs = Vec::new();
                core.take(&mut inputs, false);
                for _ in inputs {
                    taken.send(()).unwrap();
                }
            }
        });
        offload::serves();
        // The first finds the core asleep from the start, and the others right after a round.
        for request in 0..3 {
            while !inbox.sleeping.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
            inbox.send(Command::Abandon(request)).unwrap();
            takes.recv_timeout(Duration::from_secs(20)).expect("the request is still waiting");
        }
        inbox.refuse("the test ends");
    }

    #[test]
    fn requests_that_are_submitted_together_are_not_taken_apart() {
        let (inbox, mut taken) = (Arc::new(Inbox::new(10, SIZE)), Vec::new());
        let mut step = Step::new(&inbox);
        for command in [Command::Progress, Command::Digest] {
            step.add(command).unwrap();
            inbox.take(&mut taken, false);
        }
        assert!(taken.is_empty());
        step.hand_in();
        inbox.take(&mut taken, false);
        assert!(matches!(taken[..], [Command::Progress, Command::Digest]));
    }

    /// The core looks whether requests are refused, and then goes to sleep: what happens between the two must wake it.
    #[test]
    fn a_refusal_between_a_look_and_a_sleep_is_not_slept_through() {
        for ends in [Inbox::refuse as fn(&Inbox, &str), Inbox::close] {
            let inbox = Inbox::new(1, SIZE);
            inbox.receive_here();
            assert!(!inbox.is_refusing());
            ends(&inbox, "it stops");
            // Without an end this waits for ever.
            inbox.sleep(None);
            assert!(inbox.is_refusing());
        }
    }
}
