//! All queues of a node: their declarations, what they may hold together, and what time alone does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use queen_model::EphemeralOptions;
use queen_record::ids::{Micros, Tenant};

use crate::MessageId;
use crate::figures::{Depth, Drops, QueueFigures};
use crate::limits::{GivenOptions, Limits};
use crate::queue::{Ask, Outcome, Queue, Took, Verdict};
use crate::rate::Rates;
use crate::ring::{Appetite, Delivered};

/// Bytes of payloads in one answer at most, and one message beyond.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Why nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The queue holds all that it may.
    #[error("the queue is full: consume messages, raise its limits, or use dropOldest")]
    QueueFull,
    /// The node holds all that it may, over all queues.
    #[error("ephemeral queues have reached their memory limit (QUEEN_EPHEMERAL_MAX_BYTES)")]
    NodeFull,
    /// The tenant pushes more than it may.
    #[error("push rate limit exceeded (QUEEN_EPHEMERAL_RATE); retry after {retry_after_s} s")]
    RateLimited {
        /// Seconds until it may push this.
        retry_after_s: u32,
    },
}

/// Messages to be added, all or none.
#[derive(Clone, Copy, Debug)]
pub struct Push<'a> {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Partition name.
    pub partition: &'a str,
    /// In order. Each has a buffer of its own: what it were a slice of would not be counted.
    pub payloads: &'a [Bytes],
}

/// A pop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pop {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// From this partition only; without, from all in the order of their names.
    pub partition: Option<String>,
    /// Group name.
    pub group: String,
    /// Messages at most.
    pub batch: usize,
    /// What is delivered is done: no lease, nothing to settle.
    pub commits: bool,
}

/// The waiting of one pop, which its caller keeps.
#[derive(Debug, Default)]
pub struct Wait {
    ticket: Option<u64>,
    until: Option<Micros>,
}

impl Wait {
    /// What it is woken by, once it has been parked.
    pub fn ticket(&self) -> Option<u64> {
        self.ticket
    }
}

/// What a pop came to.
#[derive(Debug)]
pub enum Popped {
    /// These; none only when the pop does not wait.
    Messages(Vec<Delivered>),
    /// To be asked again when its ticket is woken, or at this time, when it waits for a fuller batch.
    Parked(Option<Micros>),
}

/// What was done since the last question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Messages added.
    pub pushed: u64,
    /// Messages delivered, again ones too.
    pub popped: u64,
    /// Messages that groups are done with by what their consumers said.
    pub acked: u64,
    /// Messages that went without being consumed.
    pub drops: Drops,
}

/// The queues of a node, for as long as it serves them.
#[derive(Debug)]
pub struct Engine {
    epoch: u64,
    limits: Limits,
    tenants: BTreeMap<Tenant, BTreeMap<Arc<str>, Queue>>,
    due: BTreeSet<(Micros, Tenant, Arc<str>)>,
    /// The last number that a message got.
    number: u64,
    tickets: u64,
    rates: Rates,
    queue_count: u64,
    bytes: u64,
    woken: Vec<u64>,
    totals: Totals,
}

impl Engine {
    /// An engine without queues. No other one has its epoch.
    pub fn new(epoch: u64, limits: Limits) -> Self {
        Self {
            epoch,
            limits,
            tenants: BTreeMap::new(),
            due: BTreeSet::new(),
            number: 0,
            tickets: 0,
            rates: Rates::new(limits.rate, limits.burst),
            queue_count: 0,
            bytes: 0,
            woken: Vec::new(),
            totals: Totals::default(),
        }
    }

    /// A queue is declared with these options, whether it is there or not.
    pub fn declare(&mut self, now: Micros, tenant: Tenant, name: &str, options: EphemeralOptions) {
        let options = self.limits.held_to(options);
        self.with_queue(now, (tenant, name), true, |queue, _| {
            queue.options = options;
            queue.is_declared = true;
        });
    }

    /// A queue is gone with all that it held; whether it was there. Whoever waits for its messages asks again.
    pub fn remove(&mut self, tenant: Tenant, name: &str) -> bool {
        let Some(queues) = self.tenants.get_mut(&tenant) else { return false };
        let Some((name, mut queue)) = queues.remove_entry(name) else { return false };
        if queues.is_empty() {
            self.tenants.remove(&tenant);
        }
        queue.waiters.wake_everybody();
        self.woken.append(&mut queue.waiters.woken);
        self.bytes -= queue.cost();
        self.queue_count -= 1;
        if let Some(scheduled) = queue.scheduled {
            self.due.remove(&(scheduled, tenant, name));
        }
        true
    }

    /// Adds messages.
    ///
    /// # Errors
    /// Any refusal; nothing was added.
    pub fn push(&mut self, now: Micros, push: Push<'_>) -> Result<(), Refused> {
        let Push { tenant, queue, partition, payloads } = push;
        let count = payloads.len();
        self.rates
            .check(now, tenant, count)
            .map_err(|retry_after_s| Refused::RateLimited { retry_after_s })?;
        let (held, bytes_max) = (self.bytes, self.limits.bytes_max);
        let is_new = !self.has(tenant, queue);
        let mut number = self.number;
        let pushed = self.with_queue(now, (tenant, queue), true, |queue, _| {
            if held.saturating_add(queue.growth(partition, payloads)) > bytes_max {
                return Err(Refused::NodeFull);
            }
            queue.push(now, partition, payloads, &mut number).map_err(|_| Refused::QueueFull)
        });
        self.number = number;
        if let Some(Err(refused)) = pushed {
            if is_new {
                self.remove(tenant, queue);
            }
            return Err(refused);
        }
        self.rates.spend(now, tenant, count);
        self.totals.pushed += count as u64;
        Ok(())
    }

    /// Takes messages. With `wait` it is parked when there is nothing, or less than its queue waits for.
    ///
    /// # Errors
    /// `NodeFull`, when something had to be kept for it.
    pub fn pop(
        &mut self,
        now: Micros,
        pop: &Pop,
        wait: Option<&mut Wait>,
    ) -> Result<Popped, Refused> {
        self.take(now, (pop, false), wait)
    }

    /// Like [`Engine::pop`], but the queue keeps no messages of other partitions for the group.
    ///
    /// # Errors
    /// As [`Engine::pop`].
    pub fn pop_confined(
        &mut self,
        now: Micros,
        pop: &Pop,
        wait: Option<&mut Wait>,
    ) -> Result<Popped, Refused> {
        self.take(now, (pop, true), wait)
    }

    fn take(
        &mut self,
        now: Micros,
        (pop, is_confined): (&Pop, bool),
        mut wait: Option<&mut Wait>,
    ) -> Result<Popped, Refused> {
        let Pop { tenant, queue, partition, group, batch, commits } = pop;
        self.check_pop(pop, is_confined)?;
        let epoch = self.epoch;
        let waits = wait.as_deref_mut().map(|wait| {
            let ticket = *wait.ticket.get_or_insert_with(|| {
                self.tickets += 1;
                self.tickets
            });
            (ticket, wait.until)
        });
        let ask = Ask {
            group,
            partition: partition.as_deref(),
            is_confined,
            appetite: Appetite { messages: *batch, bytes: ANSWER_BYTES_MAX },
            commits: *commits,
            waits,
        };
        let took = self.with_queue(now, (*tenant, queue), true, |queue, totals| {
            let took = queue.pop(now, epoch, ask);
            if let Took::Messages(messages) = &took {
                totals.popped += messages.len() as u64;
            }
            took
        });
        Ok(match took {
            Some(Took::Parked(until)) => {
                if let Some(wait) = wait {
                    wait.until = until;
                }
                Popped::Parked(until)
            }
            Some(Took::Messages(messages)) => Popped::Messages(messages),
            None => Popped::Messages(Vec::new()),
        })
    }

    /// A pop waits no more, whether it has taken something or not.
    pub fn leave(&mut self, now: Micros, pop: &Pop, wait: &Wait) {
        let Some(ticket) = wait.ticket else { return };
        self.with_queue(now, (pop.tenant, &pop.queue), false, |queue, _| {
            queue.leave(now, (&pop.group, pop.partition.as_deref()), ticket);
        });
    }

    /// Ends the lease under which `pop` received `message`, without counting an attempt. Does nothing if that lease has ended.
    pub fn give_back(&mut self, now: Micros, pop: &Pop, message: &Delivered) {
        if message.epoch == self.epoch {
            let revoke = |queue: &mut Queue, _: &mut Totals| queue.revoke(&pop.group, message);
            self.with_queue(now, (pop.tenant, &pop.queue), false, revoke);
        }
    }

    /// Settles a message by its id.
    pub fn settle(
        &mut self,
        now: Micros,
        (tenant, queue): (Tenant, &str),
        group: &str,
        id: &str,
        verdict: Verdict,
    ) -> Outcome {
        let Some(id) = MessageId::parse(id) else { return Outcome::Unknown };
        if id.epoch != self.epoch {
            return Outcome::Stale;
        }
        let outcome = self.with_queue(now, (tenant, queue), false, |queue, totals| {
            let outcome = queue.settle(now, group, (id.partition, id.number), verdict);
            totals.acked += u64::from(outcome == Outcome::Acked);
            outcome
        });
        outcome.unwrap_or(Outcome::Unknown)
    }

    /// Drops what a queue holds, with its leases and cursors; how many messages.
    pub fn reset(&mut self, now: Micros, tenant: Tenant, queue: &str) -> u64 {
        self.with_queue(now, (tenant, queue), false, |queue, _| queue.reset(now)).unwrap_or(0)
    }

    /// The next queues of a tenant, in the order of their names: at most so many behind `last`.
    pub fn queues(
        &mut self,
        now: Micros,
        tenant: Tenant,
        last: Option<&str>,
        most: usize,
    ) -> Vec<QueueFigures> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let queues = self.tenants.get(&tenant);
        let names = queues.map(|queues| queues.range::<str, _>((from, Bound::Unbounded)));
        let names = names.into_iter().flatten().map(|(name, _)| name.clone()).take(most);
        let names: Vec<Arc<str>> = names.collect();
        let shown = names.into_iter().filter_map(|name| {
            self.with_queue(now, (tenant, &name), false, |queue, _| queue.figures(name.clone()))
        });
        shown.collect()
    }

    /// What is left in a queue, for one group or for all; none without such a queue.
    pub fn depth(
        &mut self,
        now: Micros,
        tenant: Tenant,
        queue: &str,
        group: Option<&str>,
    ) -> Option<Depth> {
        self.with_queue(now, (tenant, queue), false, |queue, _| queue.depth(group))
    }

    /// Does what time alone does to one queue; whether there was one that something was due in.
    pub fn tick(&mut self, now: Micros) -> bool {
        let Some((at, tenant, name)) = self.due.first().cloned().filter(|(at, ..)| *at <= now)
        else {
            return false;
        };
        self.due.remove(&(at, tenant, name.clone()));
        let idle_us = self.idle_us();
        let is_idle = self.with_queue(now, (tenant, &name), false, |queue, _| {
            queue.scheduled = None;
            queue.is_idle(now, idle_us)
        });
        if is_idle == Some(true) {
            self.remove(tenant, &name);
        }
        true
    }

    /// When [`Engine::tick`] has something to do, or a little before.
    pub fn next_due(&self) -> Option<Micros> {
        self.due.first().map(|(at, ..)| *at)
    }

    /// The tickets of pops that are to ask again.
    pub fn take_woken(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.woken)
    }

    /// What was done since the last call.
    pub fn take_totals(&mut self) -> Totals {
        std::mem::take(&mut self.totals)
    }

    /// All options of a queue that is declared with these.
    pub fn options(&self, given: &GivenOptions) -> EphemeralOptions {
        self.limits.options(given)
    }

    /// What tells this engine from every other one.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Bytes of all queues, with everything that is kept for them.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Queues of all tenants.
    pub fn queue_count(&self) -> u64 {
        self.queue_count
    }

    /// The number of rings and the number of messages in them, over all queues.
    pub fn rings_and_messages(&self) -> (usize, u64) {
        let queues = || self.tenants.values().flat_map(BTreeMap::values);
        (queues().flat_map(Queue::partitions).count(), queues().map(Queue::length).sum())
    }

    /// Whether any queue holds a message.
    pub fn is_empty(&self) -> bool {
        self.tenants.values().flat_map(BTreeMap::values).all(|queue| queue.length() == 0)
    }

    /// Pops may take a quarter more than pushes: otherwise a full node could not be emptied.
    fn check_pop(&self, pop: &Pop, is_confined: bool) -> Result<(), Refused> {
        let queue = self.tenants.get(&pop.tenant).and_then(|queues| queues.get(&*pop.queue));
        let is_known = queue.is_some_and(|queue| queue.knows(&pop.group));
        let bytes_max = self.limits.bytes_max.saturating_add(self.limits.bytes_max / 4);
        // A confined pop may add its partition to a known group.
        if self.bytes > bytes_max && (is_confined || !(is_known && pop.commits)) {
            return Err(Refused::NodeFull);
        }
        Ok(())
    }

    fn has(&self, tenant: Tenant, queue: &str) -> bool {
        self.tenants.get(&tenant).is_some_and(|queues| queues.contains_key(queue))
    }

    fn idle_us(&self) -> Option<i64> {
        (self.limits.idle_s > 0).then(|| i64::from(self.limits.idle_s) * 1_000_000)
    }

    /// Does something with a queue as it is now, and keeps the sums, the tickets and its next time. It is made if it may be.
    fn with_queue<T>(
        &mut self,
        now: Micros,
        (tenant, name): (Tenant, &str),
        makes: bool,
        act: impl FnOnce(&mut Queue, &mut Totals) -> T,
    ) -> Option<T> {
        if !self.has(tenant, name) {
            if !makes {
                return None;
            }
            let options = self.limits.options(&GivenOptions::default());
            let queue = Queue::new(name, options, false, now);
            self.bytes += queue.cost();
            self.queue_count += 1;
            self.tenants.entry(tenant).or_default().insert(Arc::from(name), queue);
        }
        let idle_us = self.idle_us();
        let queue = self.tenants.get_mut(&tenant)?.get_mut(name)?;
        let (cost, drops) = (queue.cost(), queue.drops());
        queue.advance(now);
        let result = act(queue, &mut self.totals);
        self.bytes = self.bytes + queue.cost() - cost;
        self.totals.drops.add(queue.drops(), drops);
        self.woken.append(&mut queue.waiters.woken);
        // What is due later than it was is found out when its old time comes.
        let due = queue.next_due(idle_us);
        if let Some(due) = due.filter(|due| queue.scheduled.is_none_or(|at| *due < at)) {
            let name: Arc<str> = Arc::from(name);
            if let Some(at) = queue.scheduled.replace(due) {
                self.due.remove(&(at, tenant, name.clone()));
            }
            self.due.insert((due, tenant, name));
        }
        Some(result)
    }
}
