//! Looks for what is too old: walks all partitions, asks the logs about those that may have something, and proposes.
//!
//! ```text
//!  state, a few rows at a time  -->  visits  --look-->  proposals  -->  the cycle judges each again
//! ```
//!
//! [`Scanner`] is the walk: no thread, no lock, no clock. `run` is the thread around it, and a simulator is another.
//!
//! N1. Nothing is decided here: a proposal says what stands in the log, and the cycle says whether it goes.
//! N2. A visit that finds nothing due by the state alone reads nothing.
//! N3. The walk is paced, and proposals wait in bounded number: a node that is behind is not pressed.
//! N4. Compaction takes turns with the walk on this thread, so it never changes what a proposal has measured.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::RwLock;
use queen_clock::LeaderClock;
use queen_cycle::Command;
use queen_lookup::Reader;
use queen_record::ids::Micros;
use queen_state::State;

use crate::cleanup::{self, Cleaner, Source};
use crate::damage::DamageReporter;
use crate::inbox::Inbox;
use crate::lifecycle::Lifecycle;
use crate::metrics::{BrokerMetrics, CompactionMetrics};
pub use queen_reclaim::retention::{Scanner, ScannerOptions, Visit};

/// Proposals that may wait to be judged.
const PROPOSALS_MAX: usize = 8192;
/// Partitions walked before what was found is proposed.
const SLICE: usize = 2048;
/// Partitions walked under one hold of the state's lock: about a tenth of a millisecond.
const ROWS_PER_HOLD: usize = 256;
/// How long the walk rests while as many proposals wait as may.
const FULL_REST: Duration = Duration::from_millis(100);
/// The longest sleep: the clock may be moved from outside.
const REST_MAX: Duration = Duration::from_millis(100);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) reader: Reader,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) compaction: CompactionMetrics,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) damage: Arc<DamageReporter>,
    pub(crate) proposals_waiting: Arc<AtomicUsize>,
}

/// Scans until the sender of `stopped` is gone or the node takes nothing more.
pub(crate) fn run(
    handles: &Handles,
    mut scanner: Scanner,
    mut cleaner: Cleaner,
    stopped: &Receiver<()>,
) {
    let mut cleaner_rests_until = Instant::now();
    loop {
        // Followers hear of it from the leader.
        let leads = handles.lifecycle.is_planning();
        let full = handles.proposals_waiting.load(Ordering::Acquire) + SLICE > PROPOSALS_MAX;
        let rests = full || !leads;
        if !leads {
            cleaner.reset();
        }
        handles.compaction.count(&cleaner.take_progress());
        let now = handles.clock.own();
        let cleaner_rest = cleaner_rests_until.saturating_duration_since(Instant::now());
        let cleaner_rest = cleaner_rest.max(until(cleaner.next_due(), now));
        let rest = if rests { FULL_REST } else { until(scanner.next_due(), now).min(cleaner_rest) };
        match stopped.recv_timeout(rest) {
            Err(RecvTimeoutError::Timeout) => {}
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return,
        }
        if !rests && scan_slice(handles, &mut scanner).is_err() {
            return;
        }
        if !rests && Instant::now() >= cleaner_rests_until {
            // It reads for at most half of the time.
            let worked = cleanup::run_step(handles, &mut cleaner);
            cleaner_rests_until = Instant::now() + worked;
        }
    }
}

fn until(due: Micros, now: Micros) -> Duration {
    let left = Duration::from_micros(u64::try_from(due.0.saturating_sub(now.0)).unwrap_or(0));
    left.min(REST_MAX)
}

/// The node takes nothing more.
struct Closed;

fn scan_slice(handles: &Handles, scanner: &mut Scanner) -> Result<(), Closed> {
    let now = handles.clock.own();
    scanner.follow_clock(now);
    let mut walked = 0;
    while walked < SLICE && scanner.next_due() <= now {
        let visits = scanner.walk(&handles.state.read(), now, ROWS_PER_HOLD);
        walked += ROWS_PER_HOLD;
        if let Some(took_us) = scanner.take_round_us() {
            let took = Duration::from_micros(u64::try_from(took_us).unwrap_or(0));
            handles.metrics.retention_round.record(took.as_secs_f64());
        }
        let mut proposals = Vec::new();
        for visit in visits {
            match scanner.look(handles.reader.qlog(), &visit, now) {
                Ok(None) => {}
                Ok(Some(mut proposal)) => {
                    match Source::new(&handles.state, handles.reader.qlog()).correct(&mut proposal)
                    {
                        Ok(()) => proposals.push(proposal),
                        Err(error) => cleanup::report(&handles.damage, error),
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
        handles.proposals_waiting.fetch_add(count, Ordering::AcqRel);
        handles.inbox.send_now(Command::Retention(proposals)).map_err(|_| Closed)?;
    }
    Ok(())
}
