//! The ephemeral queues of a node that leads: their engine under one lock, its clock, and who waits.
//!
//! - E1: there is an engine exactly while this node leads. Whoever leads next begins with empty queues, under another epoch.
//! - E2: the engine has every declaration that is applied: it begins with those of the state, and sees each entry.
//! - E3: nothing but memory is touched under the lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use queen_ephemeral::{Delivered, Engine, Limits, Pop, Popped, Refused, Wait};
use queen_io::Clock;
use queen_model::{Effect, Entry};
use queen_record::ids::Micros;
use queen_state::State;
use tokio::sync::Notify;

use crate::metrics::EphemeralMetrics;

/// The queues, while this node has them.
pub(crate) struct Ephemeral {
    clock: Arc<dyn Clock>,
    limits: Limits,
    metrics: EphemeralMetrics,
    table: Mutex<Table>,
    /// Tells the thread that tends the engine that something is due before it looks again, or that it is to end.
    sooner: Condvar,
}

#[derive(Default)]
struct Table {
    engine: Option<Engine>,
    /// By their tickets.
    waiting: BTreeMap<u64, Arc<Notify>>,
    /// Nobody waits any more.
    is_stopping: bool,
    /// The thread ends.
    is_over: bool,
    /// When it looks again; never without a time.
    looks_at: Option<Micros>,
}

/// This node does not have the queues, or not any more.
#[derive(Debug)]
pub(crate) struct NotHere;

impl Ephemeral {
    pub(crate) fn new(clock: Arc<dyn Clock>, limits: Limits, metrics: EphemeralMetrics) -> Self {
        let (table, sooner) = (Mutex::default(), Condvar::new());
        Self { clock, limits, metrics, table, sooner }
    }

    /// This node leads from here on: every declared queue is there, and empty.
    pub(crate) fn begin(&self, state: &State) {
        self.end();
        let (mut engine, now) = (Engine::new(rand::random(), self.limits), self.now());
        for (tenant, queue, options) in state.ephemerals() {
            engine.declare(now, tenant, queue, *options);
        }
        let mut table = self.table.lock();
        table.engine = Some(engine);
        self.settle(&mut table);
    }

    /// This node leads no more: what the queues hold is lost.
    pub(crate) fn end(&self) {
        let mut table = self.table.lock();
        let Some(engine) = table.engine.take() else { return };
        for waiter in std::mem::take(&mut table.waiting).into_values() {
            waiter.notify_one();
        }
        drop(table);
        self.metrics.bytes.set(0.0);
        self.metrics.queues.set(0.0);
        if !engine.is_empty() {
            self.metrics.wipes.increment(1);
            let (rings, lost) = engine.rings_and_messages();
            tracing::info!(
                queues = engine.queue_count(),
                rings,
                delivered = 0,
                lost,
                "ephemeral rings handed over without their messages: the next leader starts with empty queues"
            );
        }
    }

    /// Shows the declarations of an applied entry to the engine.
    pub(crate) fn applied(&self, entry: &Entry) {
        for effect in &entry.effects {
            match effect {
                // A node that does not lead begins with all of them when it does.
                Effect::EphemeralSet(set) => {
                    let declare = |engine: &mut Engine, now| {
                        engine.declare(now, set.tenant, &set.queue, set.options);
                    };
                    let _is_here = self.act(declare).is_ok();
                }
                Effect::EphemeralDelete { tenant, queue } => {
                    let _is_here = self.act(|engine, _| engine.remove(*tenant, queue)).is_ok();
                }
                _ => {}
            }
        }
    }

    /// Answers whoever waits with what there is, now and from now on.
    pub(crate) fn stop(&self) {
        let mut table = self.table.lock();
        table.is_stopping = true;
        table.waiting.values().for_each(|waiter| waiter.notify_one());
    }

    /// The node ends, and the thread with it.
    pub(crate) fn close(&self) {
        self.end();
        self.table.lock().is_over = true;
        self.sooner.notify_one();
    }

    /// Does something with the queues at this moment.
    pub(crate) fn act<T>(&self, act: impl FnOnce(&mut Engine, Micros) -> T) -> Result<T, NotHere> {
        let _fatal = queen_api::panic::fatal();
        let mut table = self.table.lock();
        let now = self.now();
        let result = act(table.engine.as_mut().ok_or(NotHere)?, now);
        self.settle(&mut table);
        Ok(result)
    }

    /// Takes messages, and waits for some no longer than `wait`.
    ///
    /// The inner error is a refusal of the engine.
    pub(crate) async fn pop(
        &self,
        (pop, is_confined): (&Pop, bool),
        wait: Option<Duration>,
    ) -> Result<Result<Vec<Delivered>, Refused>, NotHere> {
        let until = wait.map(|wait| tokio::time::Instant::now() + wait);
        let (wait, notify) = (Wait::default(), Arc::default());
        let mut waiter = Waiter { queues: self, pop, is_confined, wait, epoch: None, notify };
        loop {
            let asked_at = tokio::time::Instant::now();
            let until = until.filter(|until| asked_at < *until);
            let window = match waiter.ask(until.is_some())? {
                Ok(Asked::Messages(messages)) => return Ok(Ok(messages)),
                Ok(Asked::Parked(window)) => window.map(|window| asked_at + window),
                Err(refused) => return Ok(Err(refused)),
            };
            // Only who may wait is parked.
            let until = until.into_iter().chain(window).min().unwrap_or(asked_at);
            // Woken or late: either way it asks again.
            let _is_woken = tokio::time::timeout_at(until, waiter.notify.notified()).await.is_ok();
        }
    }

    fn now(&self) -> Micros {
        Micros(self.clock.monotonic_us())
    }

    /// Tells whom it concerns what the engine did.
    #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
    fn settle(&self, table: &mut Table) {
        let Some(engine) = &mut table.engine else { return };
        for ticket in engine.take_woken() {
            if let Some(waiter) = table.waiting.get(&ticket) {
                waiter.notify_one();
            }
        }
        self.metrics.count(&engine.take_totals());
        self.metrics.bytes.set(engine.bytes() as f64);
        self.metrics.queues.set(engine.queue_count() as f64);
        let due = engine.next_due();
        if due.is_some_and(|due| table.looks_at.is_none_or(|at| due < at)) {
            table.looks_at = due;
            self.sooner.notify_one();
        }
    }

    /// Does what time alone does, when it is due, until the node ends.
    pub(crate) fn tend(&self) {
        let mut table = self.table.lock();
        while !table.is_over {
            let now = self.now();
            while table.engine.as_mut().is_some_and(|engine| engine.tick(now)) {
                self.settle(&mut table);
                parking_lot::MutexGuard::bump(&mut table);
            }
            table.looks_at = table.engine.as_ref().and_then(Engine::next_due);
            match table.looks_at {
                Some(at) => {
                    let wait = u64::try_from(at.0 - now.0).unwrap_or(0).max(1);
                    self.sooner.wait_for(&mut table, Duration::from_micros(wait));
                }
                None => self.sooner.wait(&mut table),
            }
        }
    }
}

/// One pop that may wait; whoever comes after it is told when it is gone.
struct Waiter<'a> {
    queues: &'a Ephemeral,
    pop: &'a Pop,
    is_confined: bool,
    wait: Wait,
    /// Of the engine that it waits at.
    epoch: Option<u64>,
    notify: Arc<Notify>,
}

enum Asked {
    Messages(Vec<Delivered>),
    /// To be asked again when it is woken, or after this time.
    Parked(Option<Duration>),
}

impl Waiter<'_> {
    fn ask(&mut self, may_wait: bool) -> Result<Result<Asked, Refused>, NotHere> {
        let _fatal = queen_api::panic::fatal();
        let mut table = self.queues.table.lock();
        let may_wait = may_wait && !table.is_stopping;
        let engine = table.engine.as_mut().ok_or(NotHere)?;
        if *self.epoch.get_or_insert(engine.epoch()) != engine.epoch() {
            return Err(NotHere);
        }
        let now = self.queues.now();
        let pop = if self.is_confined { Engine::pop_confined } else { Engine::pop };
        let popped = pop(engine, now, self.pop, may_wait.then_some(&mut self.wait));
        if let (Ok(Popped::Parked(_)), Some(ticket)) = (&popped, self.wait.ticket()) {
            table.waiting.insert(ticket, self.notify.clone());
        }
        self.queues.settle(&mut table);
        Ok(popped.map(|popped| match popped {
            Popped::Messages(messages) => Asked::Messages(messages),
            Popped::Parked(until) => {
                Asked::Parked(until.map(|until| {
                    Duration::from_micros(u64::try_from(until.0 - now.0).unwrap_or(0))
                }))
            }
        }))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let _fatal = queen_api::panic::fatal();
        let Some(ticket) = self.wait.ticket() else { return };
        let mut table = self.queues.table.lock();
        let now = self.queues.now();
        // Tickets of another engine are somebody else's.
        let engine = table.engine.as_mut().filter(|engine| Some(engine.epoch()) == self.epoch);
        if let Some(engine) = engine {
            engine.leave(now, self.pop, &self.wait);
            table.waiting.remove(&ticket);
            self.queues.settle(&mut table);
        }
    }
}
