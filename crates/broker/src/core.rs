//! The core thread: plans, writes, syncs, applies and answers, one group after the other.
//!
//! The stages run inline on one thread. Handing each to a thread of its own was refused: on a small machine a thread
//! that wakes costs more than the stage, and requests gather just as well while this thread waits for the disk.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use parking_lot::{Mutex, RwLock};
use queen_model::Flag;
use queen_qlog::Damage;
use queen_raft::{Cluster, Refused, Skipped};
use queen_record::ids::Micros;
use queen_state::State;
use tokio::sync::{oneshot, watch};

use crate::api::CallError;
use crate::arrivals::Arrivals;
use crate::backup::Backups;
use crate::clock::{ClockMonitor, LeaderClock};
use crate::cluster::{Moved, Readiness};
use crate::cycle::{Command, Input};
use crate::damage::DamageMet;
use crate::ephemeral::Ephemeral;
use crate::inbox::{Inbox, NotTaken};
use crate::lookup::{Lookup, Reader};
use crate::machine::Machine;
use crate::memory::Memory;
use crate::metrics::BrokerMetrics;
use crate::slow::SlowCommands;
use crate::space::DiskGate;
use crate::tallies::Tallies;
use crate::views::{Recent, Sampled};

/// Why the process must end at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Damage was met in the store or in memory: nothing that the node holds is to be believed.
    Damage(String),
    /// A snapshot of the leader is staged: the next start loads it.
    Restart(String),
}

/// What every part of a node shares.
pub(crate) struct Shared {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) inbox: Inbox,
    pub(crate) reader: Reader,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) metrics: BrokerMetrics,
    pub(crate) applied: AtomicU64,
    pub(crate) durable: AtomicU64,
    /// The cluster that the node is a member of; none for a node alone.
    pub(crate) cluster: OnceLock<Cluster>,
    /// Whether the core plans.
    pub(crate) leads: AtomicBool,
    /// The retry delay of queues that have none of their own.
    pub(crate) default_retry_delay_ms: AtomicU32,
    /// Time that applying entries took, since the start.
    pub(crate) apply_us: AtomicU64,
    /// Proposals of retention that wait to be judged.
    pub(crate) proposals_waiting: AtomicUsize,
    /// Why the node stopped, once it has.
    pub(crate) failed: Mutex<Option<String>>,
    /// The entry that it could not apply, if that is why.
    pub(crate) refused: OnceLock<Refused>,
    /// Entries that were left out of its logs.
    pub(crate) skipped: Vec<Skipped>,
    /// Why the process must end, once it must.
    pub(crate) end: watch::Sender<Option<End>>,
    /// Damage that a read met: the node serves the rest, and says so in its health.
    pub(crate) damage: DamageMet,
    /// When it is healthy as a follower.
    pub(crate) readiness: Readiness,
    pub(crate) moved: Moved,
    /// Reads by offset that wait.
    pub(crate) arrivals: Arc<Arrivals>,
    /// Queues whose messages are in memory only.
    pub(crate) ephemeral: Arc<Ephemeral>,
    /// Whether writes that grow storage are taken.
    pub(crate) disk_gate: DiskGate,
    /// The store, while the checkpoint thread owns it. Lock it before the state, never after.
    pub(crate) store: std::sync::Weak<Mutex<Box<dyn queen_store::Checkpoint>>>,
    pub(crate) memory: Memory,
    /// Who wants a backup.
    pub(crate) backups: Backups,
    /// Figures of queues that are too large to be walked by a read.
    pub(crate) sampled: Sampled,
    /// The partitions that were written last.
    pub(crate) recent: Arc<Recent>,
    /// What the core did for each queue.
    pub(crate) tallies: Arc<Tallies>,
    /// Commands that took long.
    pub(crate) slow: SlowCommands,
}

impl Shared {
    /// Whether this node plans: it is alone, or leads its cluster.
    pub(crate) fn is_leading(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Hands the core a command and waits for its answer.
    pub(crate) async fn call<T, C: Into<Command>>(
        &self,
        deadline: Duration,
        command: impl FnOnce(oneshot::Sender<Result<T, CallError>>) -> C,
    ) -> Result<T, CallError> {
        let (reply, answer) = oneshot::channel();
        let command: Command = command(reply).into();
        let (kind, began) = (command.kind(), Instant::now());
        self.inbox.send(command).map_err(|refused| match refused {
            NotTaken::Closed(reason) => CallError::NotServing(reason),
            NotTaken::Full => CallError::Overloaded { retry_after_s: 1 },
        })?;
        let answered = tokio::time::timeout(deadline, answer).await;
        // A pop waits for a message.
        if kind != "pop" {
            self.slow.answered(kind, began.elapsed());
        }
        match answered {
            // Other members may have sound what is damaged here: the caller asks whoever leads then.
            // Boxed: this future is a part of every call's, which are moved, and this is rare.
            Ok(Ok(Err(CallError::Internal(_)))) if Box::pin(self.passes_on()).await => {
                Err(CallError::LeadLost)
            }
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.gone()),
            Err(_) => Err(CallError::Timeout(deadline)),
        }
    }

    async fn passes_on(&self) -> bool {
        match self.cluster.get() {
            Some(cluster) => cluster.pass_on().await,
            None => false,
        }
    }

    /// Refuses a write that adds data while memory or the disk is full.
    pub(crate) fn check_growth(&self, bytes: usize) -> Result<(), CallError> {
        self.memory.check_growth()?;
        self.check_disk(bytes)
    }

    /// Refuses what makes storage grow by so many bytes while the disk has no room for it.
    pub(crate) fn check_disk(&self, bytes: usize) -> Result<(), CallError> {
        if self.disk_gate.takes(bytes as u64) {
            return Ok(());
        }
        // Of a node that failed, room alone makes no other.
        let has_failed = self.failed.lock().is_some();
        Err(if has_failed { self.gone() } else { CallError::StorageFull })
    }

    /// Refuses what is switched off in this node's state.
    pub(crate) fn check_flag(&self, flag: Flag) -> Result<(), CallError> {
        if self.state.read().flags().is_on(flag) { Ok(()) } else { Err(CallError::Disabled(flag)) }
    }

    /// Why an answer will never come.
    pub(crate) fn gone(&self) -> CallError {
        let reason = self.failed.lock().clone();
        if reason.is_none() && self.cluster.get().is_some() {
            return CallError::LeadLost;
        }
        CallError::NotServing(reason.unwrap_or_else(|| "the node is stopping".to_owned()))
    }

    /// Notes damage that a read met, and turns it into the caller's error: never a silently empty answer.
    pub(crate) fn damaged_read(&self, damage: impl Into<Damage>) -> CallError {
        let damage = damage.into();
        self.metrics.checksum_failures.increment(1);
        let text = damage.text.clone();
        // Whoever asks for it again meets it again; one line is enough for that.
        if self.damage.add(damage) {
            tracing::error!("damaged data met while serving: {text}");
        }
        CallError::Internal(text)
    }

    /// Stops the node for good: nothing more is written or answered. Its cluster goes on without it, under another leader.
    pub(crate) fn fail(&self, reason: &str) {
        self.close(reason);
        if let Some(cluster) = self.cluster.get() {
            cluster.abandon();
        }
    }

    fn close(&self, reason: &str) {
        self.failed.lock().get_or_insert_with(|| reason.to_owned());
        self.inbox.close(reason);
        self.arrivals.stop();
        self.ephemeral.end();
    }

    /// Stops the node for good, and asks for the end of the process: what it holds in memory is not to be believed.
    pub(crate) fn fail_of_damage(&self, reason: &str) {
        self.fail(reason);
        self.end.send_replace(Some(End::Damage(reason.to_owned())));
    }

    /// Stops the node for good, and asks for another start of the process: it loads what was staged.
    pub(crate) fn restart(&self, reason: &str) {
        self.close(reason);
        self.end.send_if_modified(|end| {
            let is_first = end.is_none();
            end.get_or_insert_with(|| End::Restart(reason.to_owned()));
            is_first
        });
    }
}

/// What is under way when the node stops has this long to end; then its callers get no answer.
const FINISH_MAX: Duration = Duration::from_secs(20);

/// Bytes of new dead letters that make a checkpoint due: it frees their memory.
const CHECKPOINT_LETTER_BYTES: u64 = 8 << 20;
/// An idle core wakes this often to notice a step of the clock.
const SLEEP_MAX: Duration = Duration::from_millis(500);

/// The core.
pub(crate) struct Core {
    pub(crate) shared: Arc<Shared>,
    pub(crate) machine: Machine,
    pub(crate) lookups: Sender<Lookup>,
    pub(crate) entropy: Box<dyn FnMut() -> u64 + Send>,
    pub(crate) checkpoint_due: Sender<()>,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) seen: Seen,
    pub(crate) clock_monitor: ClockMonitor,
}

/// Counters as they were at the last report.
#[derive(Default)]
pub(crate) struct Seen {
    syncs: u64,
    appended: u64,
    checkpoint_at: u64,
}

impl Core {
    /// Runs until the node stops or fails.
    pub(crate) fn run(mut self) {
        self.shared.inbox.receive_here();
        let mut inputs = Vec::new();
        loop {
            // While planning is held up, requests stay in the inbox, which has a limit.
            if inputs.is_empty() || self.machine.plan_delay().is_zero() {
                self.shared.inbox.take(&mut inputs);
            }
            let due = self.machine.next_due();
            let now = self.read_clock();
            let idle =
                inputs.is_empty() && due.is_none_or(|due| due > now) && !self.machine.has_work();
            if self.shared.failed.lock().is_some() {
                return;
            }
            if self.shared.inbox.is_refusing() {
                self.finish(&mut inputs);
                return;
            }
            if idle {
                let wait = due.map_or(SLEEP_MAX, |due| {
                    Duration::from_micros(u64::try_from(due.0 - now.0).unwrap_or(0).max(1))
                });
                self.shared.inbox.sleep(Some(wait.min(SLEEP_MAX)));
                continue;
            }
            let started = Instant::now();
            match self.turn(&mut inputs) {
                Ok(answered) => {
                    if answered > 1 {
                        self.shared.inbox.gather(started.elapsed());
                    }
                }
                Err(reason) => {
                    if let Some(refused) = self.machine.take_refused() {
                        tracing::error!("{reason}");
                        let _is_first = self.shared.refused.set(refused);
                    } else {
                        tracing::error!("raft log writer poisoned: {reason}");
                    }
                    self.shared.fail(&reason);
                    return;
                }
            }
        }
    }

    /// Serves what is under way, takes nothing new, and returns once all of it is answered.
    fn finish(&mut self, inputs: &mut Vec<Command>) {
        inputs.push(Input::Stop.into());
        let until = Instant::now() + FINISH_MAX;
        while Instant::now() < until && (!inputs.is_empty() || self.machine.cycle().is_busy()) {
            self.shared.inbox.take(inputs);
            let is_waiting = self.machine.in_flight() > 0 || !self.machine.cycle().has_answers();
            if inputs.is_empty() && is_waiting {
                self.shared.inbox.sleep(Some(Duration::from_millis(10)));
            }
            if let Err(reason) = self.turn(inputs) {
                self.shared.fail(&reason);
                return;
            }
        }
        self.shared.inbox.close("the node is stopping");
    }

    /// One round; returns how many answers left.
    fn turn(&mut self, inputs: &mut Vec<Command>) -> Result<usize, String> {
        self.machine
            .set_default_retry_delay(self.shared.default_retry_delay_ms.load(Ordering::Acquire));
        let now = self.read_clock();
        let metrics = &self.shared.metrics;
        #[expect(clippy::cast_precision_loss, reason = "a histogram sample")]
        metrics.drain_commands.record(inputs.len() as f64);
        self.machine.set_budgets(self.shared.memory.budgets());
        self.machine.hold_growth(self.shared.disk_gate.is_closed());
        let round = self.machine.round_of(now, &mut *self.entropy, inputs)?;
        metrics.plan_seconds.record(round.took.plan.as_secs_f64());
        if !round.took.write.is_zero() {
            metrics.write_seconds.record(round.took.write.as_secs_f64());
        }
        if round.applied > 0 {
            metrics.fsync_seconds.record(round.took.sync.as_secs_f64());
            metrics.apply_seconds.record(round.took.apply.as_secs_f64());
            let apply_us = u64::try_from(round.took.apply.as_micros()).unwrap_or(u64::MAX);
            self.shared.apply_us.fetch_add(apply_us, Ordering::Relaxed);
            metrics.proposals.increment(round.applied);
            self.shared.applied.fetch_add(round.applied, Ordering::AcqRel);
            self.shared.clock.keep_up(self.shared.state.read().last_time());
        }
        if round.role_changed {
            self.role_changed();
        }
        for lookup in round.lookups {
            // The workers live as long as this thread: they end when it drops the sender.
            self.lookups.send(lookup).map_err(|_| "the lookup workers are gone".to_owned())?;
        }
        if round.retention.judged > 0 {
            let waiting = &self.shared.proposals_waiting;
            waiting.fetch_sub(
                round.retention.judged.min(waiting.load(Ordering::Acquire)),
                Ordering::AcqRel,
            );
            self.shared.metrics.retained(&round.retention);
        }
        self.report();
        Ok(round.answered)
    }

    fn read_clock(&mut self) -> Micros {
        let reading = self.shared.clock.follow_wall();
        self.machine.observe_clock(reading);
        let ahead_us =
            if self.machine.is_leading() { 0 } else { self.machine.cycle().ahead_of_log_us() };
        self.clock_monitor.observe(&self.shared.clock, reading, ahead_us);
        reading.now
    }

    fn role_changed(&self) {
        let leads = self.machine.is_leading();
        if leads {
            // Before calls come here.
            self.shared.ephemeral.begin(&self.shared.state.read());
        }
        self.shared.leads.store(leads, Ordering::Release);
        if !leads {
            self.shared.ephemeral.end();
        }
        // What waited to be judged went with the plan.
        self.shared.proposals_waiting.store(0, Ordering::Release);
        tracing::info!(leads, applied = self.shared.applied.load(Ordering::Relaxed), "role");
    }

    #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
    fn report(&mut self) {
        let metrics = &self.shared.metrics;
        let stats = self.shared.reader.qlog().stats();
        metrics.syncs.increment(stats.syncs - self.seen.syncs);
        metrics.appended_bytes.increment(stats.appended_bytes - self.seen.appended);
        (self.seen.syncs, self.seen.appended) = (stats.syncs, stats.appended_bytes);
        metrics.groups.absolute(stats.groups);
        let [log, committed, applied, durable] = &metrics.index;
        let at = self.shared.applied.load(Ordering::Relaxed) as f64;
        log.set(at);
        committed.set(at);
        applied.set(at);
        durable.set(self.shared.durable.load(Ordering::Relaxed) as f64);
        metrics.in_flight.set(self.machine.in_flight() as f64);
        metrics.queue_depth.set(self.shared.inbox.depth() as f64);
        let engine = self.machine.cycle().engine_stats();
        let [groups, parts] = &metrics.engine;
        groups.set(engine.groups as f64);
        parts.set(engine.parts as f64);
        metrics.filter_bytes.set(self.machine.cycle().filter_bytes() as f64);
        let [files, bytes] = &metrics.log_storage;
        files.set(stats.files as f64);
        bytes.set(stats.bytes as f64);
        let parked = self.machine.cycle().parked() + self.shared.arrivals.waiting();
        metrics.parked.set(parked as f64);
        metrics.group_logs.set(stats.logs_touched as f64 / stats.groups.max(1) as f64);
        let has_letters = self.shared.state.read().letter_bytes_to_unload()
            >= CHECKPOINT_LETTER_BYTES
            && !self.shared.disk_gate.is_closed();
        if has_letters || stats.appended_bytes - self.seen.checkpoint_at >= self.checkpoint_bytes {
            self.seen.checkpoint_at = stats.appended_bytes;
            // A full channel means that one is due already.
            let _told = self.checkpoint_due.try_send(());
        }
    }
}
