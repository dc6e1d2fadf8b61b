//! Looks for what is too old: walks all partitions, asks the logs about those that may have something, and proposes.
//!
//! ```text
//!  state, a few rows at a time  -->  visits  --look-->  proposals  -->  the cycle judges each again
//! ```
//!
//! [`Scanner`] is the walk: no thread, no lock, no clock. `Retention` is the job around it.
//!
//! N1. Nothing is decided here: a proposal says what stands in the log, and the cycle says whether it goes.
//! N2. A visit that finds nothing due by the state alone reads nothing.
//! N3. The walk is paced, and proposals wait in bounded number: a node that is behind is not pressed.
//! N4. Compaction takes turns with the walk in this job, so it never changes what a proposal has measured.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use queen_cycle::Command;
use queen_planner::cleanup::Compacted;
use queen_record::frame::Frame;
use queen_record::ids::Micros;
use queen_service::Data;
use tokio::time::Instant;

use crate::cleanup::{Cleaner, Task, key_of};
use crate::damage::DamageReporter;
use crate::jobs::{Awaited, IDLE_LOOK, Idleness, Job, UNTIL_WOKEN};
use crate::local::LocalNode;
use crate::metrics::{BrokerMetrics, CompactionMetrics};
use crate::shared::Progress;
pub use queen_reclaim::retention::{Scanner, ScannerOptions, Visit};

/// Proposals that may wait to be judged.
const PROPOSALS_MAX: usize = 8192;
/// Partitions walked before what was found is proposed.
const SLICE: usize = 2048;
/// Partitions walked under one hold of the state's lock: about a tenth of a millisecond.
const ROWS_PER_HOLD: usize = 256;
/// How long the walk rests while as many proposals wait as may.
const FULL_REST: Duration = Duration::from_millis(100);
/// The longest sleep of a busy node: the clock may be moved from outside.
const REST_MAX: Duration = Duration::from_millis(100);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) data: Arc<Data>,
    pub(crate) node: Arc<LocalNode>,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) compaction: CompactionMetrics,
    pub(crate) damage: Arc<DamageReporter>,
    pub(crate) progress: Arc<Progress>,
}

/// Runs the walk and the cleaner on the leader. Followers get their results from the log.
pub(crate) struct Retention {
    handles: Handles,
    scanner: Scanner,
    cleaner: Cleaner,
    /// Whether the next step may work: this node leads, and few proposals wait.
    may_work: bool,
    /// The cleaner's command that is under way. The walk waits for it (N4).
    pending: Option<Cleanup>,
    /// How long the cleaner's last step has read. It then rests as long.
    cleaner_took: Duration,
    cleaner_rests_until: Instant,
    idleness: Idleness,
}

enum Cleanup {
    Compaction(Awaited<Option<Compacted>>),
    Trim(Awaited<()>),
}

impl Retention {
    pub(crate) fn new(handles: Handles, scanner: Scanner, cleaner: Cleaner) -> Self {
        Self {
            handles,
            scanner,
            cleaner,
            may_work: false,
            pending: None,
            cleaner_took: Duration::ZERO,
            cleaner_rests_until: Instant::now(),
            idleness: Idleness::default(),
        }
    }

    fn step_cleaner(&mut self) {
        let Handles { data, node, .. } = &self.handles;
        let started = Instant::now();
        let keys = |frame: &Frame<'_>| key_of(data.reader.vault(), frame);
        let task = self.cleaner.step(data.cleanup_source(), &keys, data.clock.own());
        self.cleaner_took = started.elapsed();
        self.cleaner_rests_until = Instant::now() + self.cleaner_took;
        let task = task.map_err(|error| data.cleanup_failed(error));
        self.pending = task.ok().flatten().map(|task| match task {
            Task::Compact(step) => {
                Cleanup::Compaction(Awaited::ask(node, |reply| Command::Compact(step, reply)))
            }
            Task::Trim(trims) => {
                Cleanup::Trim(Awaited::ask(node, |reply| Command::Trim(trims, reply)))
            }
        });
    }

    /// Ready once no command of the cleaner is under way.
    fn poll_cleanup(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.pending {
            None => return Poll::Ready(()),
            Some(Cleanup::Compaction(reply)) => match ready!(reply.poll(cx)) {
                Some(result) => self.cleaner.compacted(result, self.handles.data.clock.own()),
                None => self.cleaner.reset(),
            },
            // The next round proposes again whatever was not removed.
            Some(Cleanup::Trim(reply)) => ready!(reply.poll(cx)).unwrap_or(()),
        }
        self.pending = None;
        self.cleaner_rests_until = Instant::now() + self.cleaner_took;
        Poll::Ready(())
    }

    /// Decides whether the next step may work, and returns the time until it.
    fn rest(&mut self, cx: &Context<'_>) -> Duration {
        let Handles { data, node, progress, compaction, .. } = &self.handles;
        let is_idle = self.idleness.is_idle(&progress.activity, cx);
        let leads = node.lifecycle.is_planning();
        let is_full = progress.proposals_waiting.load(Ordering::Acquire) + SLICE > PROPOSALS_MAX;
        self.may_work = leads && !is_full;
        if !leads {
            self.cleaner.reset();
        }
        compaction.count(&self.cleaner.take_progress());
        if !self.may_work {
            return if is_idle && !leads { UNTIL_WOKEN } else { FULL_REST };
        }
        let now = data.clock.own();
        let cleaner_rest = self.cleaner_rests_until.saturating_duration_since(Instant::now());
        let cleaner_rest = cleaner_rest.max(until(self.cleaner.next_due(), now));
        let longest = if is_idle { IDLE_LOOK } else { REST_MAX };
        until(self.scanner.next_due(), now).min(cleaner_rest).min(longest)
    }
}

impl Job for Retention {
    fn step(&mut self, _: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        if self.may_work && self.pending.is_none() {
            scan_slice(&self.handles, &mut self.scanner).ok()?;
            if Instant::now() >= self.cleaner_rests_until {
                self.step_cleaner();
            }
        }
        Some(if self.poll_cleanup(cx).is_ready() { self.rest(cx) } else { UNTIL_WOKEN })
    }
}

fn until(due: Micros, now: Micros) -> Duration {
    Duration::from_micros(u64::try_from(due.0.saturating_sub(now.0)).unwrap_or(0))
}

/// The node takes nothing more.
struct Closed;

fn scan_slice(handles: &Handles, scanner: &mut Scanner) -> Result<(), Closed> {
    let now = handles.data.clock.own();
    scanner.follow_clock(now);
    let mut walked = 0;
    while walked < SLICE && scanner.next_due() <= now {
        let visits = scanner.walk(&handles.data.state.read(), now, ROWS_PER_HOLD);
        walked += ROWS_PER_HOLD;
        if let Some(took_us) = scanner.take_round_us() {
            let took = Duration::from_micros(u64::try_from(took_us).unwrap_or(0));
            handles.metrics.retention_round.record(took.as_secs_f64());
        }
        let mut proposals = Vec::new();
        for visit in visits {
            match scanner.look(handles.data.reader.qlog(), &visit, now) {
                Ok(None) => {}
                Ok(Some(mut proposal)) => {
                    match handles.data.cleanup_source().correct(&mut proposal) {
                        Ok(()) => proposals.push(proposal),
                        Err(error) => handles.data.cleanup_failed(error),
                    }
                }
                // Said in the node's health; the partition is looked at again in the next round.
                Err(error) => drop(handles.damage.report(error)),
            }
        }
        if proposals.is_empty() {
            continue;
        }
        let count = proposals.len();
        handles.progress.proposals_waiting.fetch_add(count, Ordering::AcqRel);
        handles.node.inbox.send_now(Command::Retention(proposals)).map_err(|_| Closed)?;
    }
    Ok(())
}
