//! The core thread: plans, proposes, applies and answers, one round after the other.
//!
//! On a single node it also writes and syncs a round of small requests, or of one request: waking another thread would cost more
//! than it saves. Larger rounds go to the log thread, and the next ones are planned meanwhile.

mod producers;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::Sender;
use queen_clock::{ClockMonitor, ClockReading};
use queen_cycle::{Command, RetentionDone};
use queen_lookup::{FilterRead, Lookup};
use queen_record::ids::Micros;
use tokio::time::Instant;

use crate::clock::ClockCheck;
use crate::cluster::standing;
use crate::inbox::is_push;
use crate::log_spread::LogSpread;
use crate::machine::{Machine, MachineError, Round};
use crate::shared::Shared;
use producers::Producers;

/// What is under way when the node stops has this long to end; then its callers get no answer.
const FINISH_MAX: Duration = Duration::from_secs(20);

/// An idle core wakes this often to notice a step of the clock.
const SLEEP_MAX: Duration = Duration::from_millis(500);
/// The same while its time is in doubt, because reads wait for that to end.
const SLEEP_IN_DOUBT: Duration = Duration::from_millis(25);

/// Entries that a single node has in flight at most.
const PIPELINE_ENTRIES: usize = 8;

/// A core that is never idle updates its gauges this often.
const REPORT_EVERY: Duration = Duration::from_millis(10);

/// An idle core drops expired hashes this often.
const EXPIRE_EVERY_US: i64 = 10_000_000;

/// The sizes of so many logs are part of every report.
const FEW_LOGS: u64 = 16;

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error("the lookup workers have stopped")]
    LookupsGone,
}

/// The core.
pub(crate) struct Core {
    pub(crate) shared: Arc<Shared>,
    pub(crate) machine: Machine,
    /// `None` in a cluster, whose replicator decides about its pipeline.
    pub(crate) overlap: Option<Overlap>,
    /// Whether a round may wait for its entry. A member without threads must not.
    pub(crate) may_block: bool,
    pub(crate) lookups: Sender<Lookup>,
    pub(crate) filter_reads: Sender<FilterRead>,
    pub(crate) entropy: Box<dyn FnMut() -> u64 + Send>,
    pub(crate) checkpoint_due: tokio::sync::mpsc::Sender<()>,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) seen: Seen,
    pub(crate) clock_monitor: ClockMonitor,
    /// `None` on a single node.
    pub(crate) clock_check: Option<ClockCheck>,
    /// Set until key versions have jumped after a restore.
    pub(crate) restored: Option<crate::restored::Mark>,
}

/// The use of a single node's log thread.
#[derive(Default)]
pub(crate) struct Overlap {
    /// Whether the inputs that wait for their round include large work.
    has_large: bool,
    /// Since when entries have been in flight and none was applied, on the monotonic clock.
    syncing_since_us: Option<i64>,
}

/// Counters as they were at the last report.
#[derive(Default)]
pub(crate) struct Seen {
    syncs: u64,
    appended: u64,
    checkpoint_at: u64,
    spread: LogSpread,
    /// The end of the first round since the last report.
    unreported_since: Option<Instant>,
    /// Whether a round has run since the sizes of the logs were reported.
    are_sizes_stale: bool,
    sizes_due: Option<Instant>,
    /// When an idle core next drops expired hashes, on the monotonic clock.
    expiry_due_us: i64,
}

/// The commands of the next round.
#[derive(Default)]
pub(crate) struct Inputs {
    commands: Vec<Command>,
    /// Whether requests were left in the inbox for a quiet neighbor's sake.
    is_limited: bool,
}

/// What the core does next.
pub(crate) enum Work {
    Round,
    /// Nothing, for at most this long.
    Sleep(Duration),
    /// It serves what is under way, because the node is stopping.
    Finish,
    /// Nothing ever again, because the node has failed.
    End,
}

/// What a round did.
pub(crate) struct Turn {
    answered: usize,
    /// The time from the proposal to the commit of the last entry that it has applied.
    commit: Option<Duration>,
    pub(crate) role_changed: bool,
    /// Whether its inputs still wait, because no entry may be planned yet.
    pub(crate) is_held: bool,
}

impl Core {
    /// Runs until the node stops or fails.
    pub(crate) fn run(mut self) {
        self.shared.node.inbox.receive_here();
        let (mut inputs, mut producers) = (Inputs::default(), Producers::default());
        loop {
            match self.next_work(&mut inputs) {
                Work::End => return,
                Work::Finish => return self.finish(&mut inputs.commands),
                Work::Sleep(wait) if self.is_syncing() => {
                    self.shared.node.inbox.sleep_until_urgent(wait);
                }
                Work::Sleep(wait) => {
                    queen_memory::release_if_requested();
                    self.shared.node.inbox.sleep(Some(wait));
                }
                Work::Round => {
                    let started = Instant::now();
                    let pushes = inputs.commands.iter().filter(|input| is_push(input)).count();
                    let Some(turn) = self.round(&mut inputs) else { return };
                    let planned = if turn.is_held { 0 } else { pushes as u64 };
                    let leads_cluster = self.overlap.is_none() && self.machine.is_leading();
                    let commit = turn.commit.filter(|_| leads_cluster && !inputs.is_limited);
                    let inbox = &self.shared.node.inbox;
                    if let Some(wait) =
                        producers.after_round(planned, commit, self.machine.in_flight() > 0)
                    {
                        producers.after_wait(inbox.await_pushes(wait.pushes, wait.limit));
                    } else if turn.answered > 1 && !inputs.is_limited && !self.is_syncing() {
                        inbox.gather(started.elapsed());
                    }
                }
            }
        }
    }

    /// Takes what has arrived, and decides what to do.
    pub(crate) fn next_work(&mut self, inputs: &mut Inputs) -> Work {
        let is_syncing = self.is_syncing();
        let has_news = self.shared.node.inbox.take_notice();
        // While planning is held up, requests stay in the inbox, which has a limit.
        if (inputs.commands.is_empty() || self.machine.plan_delay().is_zero())
            && (!is_syncing || self.shared.node.inbox.is_urgent())
        {
            inputs.is_limited = self.take(&mut inputs.commands);
        }
        let due = self.machine.next_due();
        let reading = self.read_clock();
        let now = reading.now;
        let is_idle = inputs.commands.is_empty()
            && !(is_syncing && has_news)
            && due.is_none_or(|due| due > now)
            && !self.machine.has_work();
        if self.shared.node.lifecycle.has_failed() {
            return Work::End;
        }
        if self.shared.node.inbox.is_refusing() {
            return Work::Finish;
        }
        if !is_idle {
            return Work::Round;
        }
        self.expire_hashes(reading);
        self.report();
        let wait = due.map_or(SLEEP_MAX, |due| {
            Duration::from_micros(u64::try_from(due.0 - now.0).unwrap_or(0).max(1))
        });
        Work::Sleep(wait.min(if self.is_time_in_doubt() { SLEEP_IN_DOUBT } else { SLEEP_MAX }))
    }

    /// Runs one round. `None` if it has failed, which stops the node.
    pub(crate) fn round(&mut self, inputs: &mut Inputs) -> Option<Turn> {
        let error = match self.turn(&mut inputs.commands) {
            Ok(turn) => return Some(turn),
            Err(error) => error,
        };
        let reason = queen_raft::Fatal::of(&error);
        if let RoundError::Machine(MachineError::Refused(refused)) = error {
            tracing::error!("{reason}");
            let _is_first = self.shared.health.refused.set(*refused);
        } else if matches!(error, RoundError::Machine(MachineError::TooNew(..))) {
            tracing::error!("{reason}");
        } else {
            tracing::error!("raft log writer poisoned: {reason}");
        }
        self.shared.node.lifecycle.fail(&reason);
        None
    }

    /// Whether the log thread of a single node has entries.
    fn is_syncing(&self) -> bool {
        self.overlap.is_some() && self.machine.in_flight() > 0
    }

    /// Takes the inputs of a round, and chooses who writes it. Returns whether requests wait for a quiet neighbor's sake.
    fn take(&mut self, inputs: &mut Vec<Command>) -> bool {
        let was_held = !inputs.is_empty();
        let taken = self.shared.node.inbox.take(inputs, self.machine.cycle().is_behind());
        if taken.is_limited {
            self.shared.metrics.limited_rounds.increment(1);
        }
        if let Some(overlap) = self.overlap.as_mut().filter(|_| !inputs.is_empty()) {
            overlap.has_large = taken.is_large || was_held && overlap.has_large;
            let is_busy = inputs.len() > 1 || self.machine.in_flight() > 0;
            self.machine.set_pipeline((overlap.has_large && is_busy).then_some(PIPELINE_ENTRIES));
        }
        taken.is_limited
    }

    /// Runs the machine, and keeps the time by which the health check detects a stalled disk.
    fn timed_round(
        &mut self,
        now: Micros,
        inputs: &mut Vec<Command>,
    ) -> Result<Round, MachineError> {
        let timer = &self.shared.health.round;
        let clock = &self.shared.data.clock;
        let since_us = self.overlap.as_ref().and_then(|overlap| overlap.syncing_since_us);
        let since_us = since_us.unwrap_or_else(|| clock.monotonic_us());
        timer.begin(since_us);
        let round = if self.may_block {
            self.machine.round(now, &mut *self.entropy, inputs)
        } else {
            self.machine.try_round(now, &mut *self.entropy, inputs)
        };
        let has_applied = round.as_ref().is_ok_and(|round| round.applied > 0);
        let since_us = (self.is_syncing() && round.is_ok())
            .then(|| if has_applied { clock.monotonic_us() } else { since_us });
        match since_us {
            Some(since_us) => timer.begin(since_us),
            None => timer.end(),
        }
        if let Some(overlap) = &mut self.overlap {
            overlap.syncing_since_us = since_us;
        }
        round
    }

    /// Serves what is under way, takes nothing new, and returns once all of it is answered.
    fn finish(&mut self, inputs: &mut Vec<Command>) {
        inputs.push(Command::Stop);
        let until = Instant::now() + FINISH_MAX;
        while Instant::now() < until
            && !self.machine.awaits_time()
            && (!inputs.is_empty()
                || self.shared.node.inbox.depth() > 0
                || self.is_syncing()
                || self.machine.cycle().is_busy())
        {
            self.shared.node.inbox.take(inputs, false);
            let is_waiting = self.machine.in_flight() > 0 || !self.machine.cycle().has_answers();
            if inputs.is_empty() && is_waiting {
                self.shared.node.inbox.sleep(Some(Duration::from_millis(10)));
            }
            if let Err(error) = self.turn(inputs) {
                self.shared.node.lifecycle.fail(&queen_raft::Fatal::of(&error));
                return;
            }
        }
        self.shared.node.inbox.close("the node is stopping");
    }

    fn turn(&mut self, inputs: &mut Vec<Command>) -> Result<Turn, RoundError> {
        self.machine.set_queue_defaults(*self.shared.defaults.lock());
        let now = self.read_clock().now;
        #[expect(clippy::cast_precision_loss, reason = "a histogram sample")]
        self.shared.metrics.drain_commands.record(inputs.len() as f64);
        self.machine.set_budgets(&self.shared.node.memory);
        self.machine.set_disk_room(self.shared.node.disk_room());
        let round = self.timed_round(now, inputs)?;
        let metrics = &self.shared.metrics;
        metrics.plan_seconds.record(round.took.plan.as_secs_f64());
        if !round.took.write.is_zero() {
            metrics.write_seconds.record(round.took.write.as_secs_f64());
        }
        if round.applied > 0 {
            self.shared.node.inbox.committed(round.took.sync);
            // A follower's core thread waits for no sync, so its log writer records them.
            if self.machine.is_leading() {
                metrics.fsync_seconds.record(round.took.sync.as_secs_f64());
            }
            metrics.apply_seconds.record(round.took.apply.as_secs_f64());
            let apply_us = u64::try_from(round.took.apply.as_micros()).unwrap_or(u64::MAX);
            self.shared.progress.apply_us.fetch_add(apply_us, Ordering::Relaxed);
            metrics.proposals.increment(round.applied);
            self.shared.progress.applied.fetch_add(round.applied, Ordering::AcqRel);
            self.shared.data.clock.keep_up(self.shared.data.state.read().last_time());
        }
        if let Some(mark) =
            self.restored.take_if(|_| !self.machine.cycle().is_skipping_key_versions())
        {
            self.shared.node.lifecycle.is_restoring.store(false, Ordering::Release);
            mark.remove(self.shared.data.state.read().kv_version_next());
        }
        if round.role_changed {
            self.role_changed();
        }
        if round.applied > 0 || round.role_changed {
            self.shared.progress.activity.note();
        }
        for lookup in round.lookups {
            // The workers live as long as this thread: they end when it drops the sender.
            self.lookups.send(lookup).map_err(|_| RoundError::LookupsGone)?;
        }
        for read in self.machine.take_filter_reads() {
            self.filter_reads.send(read).map_err(|_| RoundError::LookupsGone)?;
        }
        if round.retention.judged > 0 {
            let waiting = &self.shared.progress.proposals_waiting;
            waiting.fetch_sub(
                round.retention.judged.min(waiting.load(Ordering::Acquire)),
                Ordering::AcqRel,
            );
        }
        if round.retention != RetentionDone::default() {
            self.shared.metrics.retained(&round.retention);
        }
        if round.applied > 0 {
            self.ask_for_checkpoint();
        }
        let ended = Instant::now();
        if ended - *self.seen.unreported_since.get_or_insert(ended) >= REPORT_EVERY {
            self.report();
        }
        let Round { answered, role_changed, is_held, .. } = round;
        let commit = (round.applied > 0).then_some(round.took.sync);
        Ok(Turn { answered, commit, role_changed, is_held })
    }

    fn ask_for_checkpoint(&mut self) {
        let appended = self.shared.data.reader.qlog().counters().appended_bytes;
        let has_letters = self.shared.data.state.read().letter_bytes_to_unload()
            >= self.shared.node.memory.checkpoint_letter_bytes()
            && !self.shared.node.disk_gate.is_closed();
        if has_letters || appended - self.seen.checkpoint_at >= self.checkpoint_bytes {
            self.seen.checkpoint_at = appended;
            // A full channel means that one is due already.
            let _told = self.checkpoint_due.try_send(());
        }
    }

    fn report(&mut self) {
        if self.seen.unreported_since.take().is_some() {
            self.report_counters();
            self.seen.are_sizes_stale = true;
        }
        self.report_sizes();
    }

    fn expire_hashes(&mut self, reading: ClockReading) {
        if reading.monotonic_us >= self.seen.expiry_due_us {
            self.seen.expiry_due_us = reading.monotonic_us + EXPIRE_EVERY_US;
            // A member that is cut off or behind may not know that a window was raised.
            let standing =
                standing(&self.shared, self.shared.progress.applied.load(Ordering::Relaxed));
            if standing.has_leader && standing.reason.is_none() {
                self.machine.expire_hashes(reading);
                self.drop_removed_from_cache();
                self.report_counters();
            }
        }
    }

    /// No reader returns for removed messages, and they would take the room of those that do.
    fn drop_removed_from_cache(&self) {
        let (state, reader) = (self.shared.data.state.read(), &self.shared.data.reader);
        reader.unpacked().drop_removed(|id| Some(state.partition(id)?.log_start()));
    }

    fn is_time_in_doubt(&self) -> bool {
        self.clock_check.as_ref().is_some_and(ClockCheck::is_in_doubt)
    }

    fn read_clock(&mut self) -> ClockReading {
        let clock = &self.shared.data.clock;
        let lifecycle = &self.shared.node.lifecycle;
        let reading = match self.clock_check.as_mut().zip(lifecycle.cluster.get()) {
            Some((check, cluster)) => {
                let reading = check.read(clock, cluster, &self.machine);
                let holds_reads =
                    check.holds_reads(self.machine.is_leading(), reading.monotonic_us);
                lifecycle.reads_await_time.store(holds_reads, Ordering::Release);
                reading
            }
            None => clock.follow_wall(),
        };
        let mut calendar = clock.calendar(reading.monotonic_us);
        let compared = self.clock_check.as_ref().and_then(|it| it.doubted(reading.monotonic_us));
        calendar.doubted = compared.unwrap_or_else(|| clock.system(reading.monotonic_us));
        self.machine.observe_calendar((!self.is_time_in_doubt()).then_some(calendar));
        self.machine.observe_clock(reading);
        let ahead_us =
            if self.machine.is_planning() { 0 } else { self.machine.cycle().ahead_of_log_us() };
        self.clock_monitor.observe(clock, reading, ahead_us);
        reading
    }

    fn role_changed(&self) {
        let (leads, plans) = (self.machine.is_leading(), self.machine.is_planning());
        if plans {
            // Before calls come here.
            self.shared.ephemeral.begin(&self.shared.data.state.read());
            self.shared.data.views.restart_polls();
        }
        self.shared.node.lifecycle.leads.store(leads, Ordering::Release);
        if !plans {
            self.shared.ephemeral.end();
        }
        // What waited to be judged went with the plan.
        self.shared.progress.proposals_waiting.store(0, Ordering::Release);
        tracing::info!(
            leads,
            applied = self.shared.progress.applied.load(Ordering::Relaxed),
            "role"
        );
    }

    /// This visits every log, so it gets at most a hundredth of the thread's time.
    #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
    fn report_sizes(&mut self) {
        if !self.seen.are_sizes_stale {
            return;
        }
        let started = Instant::now();
        if self.seen.sizes_due.is_some_and(|due| started < due) {
            return;
        }
        let stats = self.shared.data.reader.qlog().stats();
        let [files, bytes] = &self.shared.metrics.log_storage;
        files.set(stats.files as f64);
        bytes.set(stats.bytes as f64);
        self.seen.are_sizes_stale = false;
        self.seen.sizes_due = (stats.logs > FEW_LOGS).then(|| started + started.elapsed() * 100);
    }

    #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
    fn report_counters(&mut self) {
        let metrics = &self.shared.metrics;
        let stats = self.shared.data.reader.qlog().counters();
        metrics.syncs.increment(stats.syncs - self.seen.syncs);
        metrics.appended_bytes.increment(stats.appended_bytes - self.seen.appended);
        (self.seen.syncs, self.seen.appended) = (stats.syncs, stats.appended_bytes);
        metrics.groups.absolute(stats.groups);
        let cache = self.shared.data.reader.unpacked().usage();
        metrics.record_cache_bytes.set(cache.bytes as f64);
        metrics.record_cache_loaded.absolute(cache.loaded_bytes);
        if self.shared.data.reader.qlog().layout().shards().number() == 0 {
            let is_advised = self.seen.spread.observe(Instant::now(), stats);
            metrics.shared_logs_advised.set(u8::from(is_advised));
            self.shared.health.advises_shared_logs.store(is_advised, Ordering::Relaxed);
        }
        let [log, committed, applied, durable] = &metrics.index;
        let at = self.shared.progress.applied.load(Ordering::Relaxed) as f64;
        log.set(at);
        committed.set(at);
        applied.set(at);
        durable.set(self.shared.progress.durable.load(Ordering::Relaxed) as f64);
        metrics.pipelined.absolute(self.machine.pipelined_entries());
        metrics.in_flight.set(self.machine.in_flight() as f64);
        metrics.queue_depth.set(self.shared.node.inbox.depth() as f64);
        let engine = self.machine.cycle().engine_stats();
        let [groups, parts] = &metrics.engine;
        groups.set(engine.groups as f64);
        parts.set(engine.parts as f64);
        metrics.limit_keys.set(self.machine.cycle().limit_keys() as f64);
        let ([once, recurring], fired) = (&metrics.timers_fired, self.shared.tallies.timers());
        once.absolute(fired.once);
        recurring.absolute(fired.recurring);
        metrics.timers_coalesced.absolute(fired.coalesced);
        let filters = self.machine.cycle().filter_stats();
        metrics.filter_evaluated.absolute(filters.evaluated);
        metrics.filter_matched.absolute(filters.matched);
        metrics.filter_scans.set(filters.scanning as f64);
        self.shared
            .usage
            .filter_bytes
            .store(self.machine.cycle().filter_bytes() as u64, Ordering::Relaxed);
        metrics.filter_bytes.set(self.machine.cycle().filter_bytes() as f64);
        let parked = self.machine.cycle().parked() + self.shared.arrivals.waiting();
        metrics.parked.set(parked as f64);
        metrics.group_logs.set(stats.logs_touched as f64 / stats.groups.max(1) as f64);
    }
}
