//! The scrub of the sealed logs, at a bounded rate, again and again.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use queen_qlog::Qlog;
use queen_qlog::{ReadError, Scrub, Scrubbed, SealedLogFile};
use tokio::time::Instant;

use crate::damage::DamageReporter;
use crate::jobs::Job;
use crate::metrics::BrokerMetrics;

/// How fast and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubPace {
    /// Bytes read in a second; 0 reads nothing.
    pub bytes_per_second: u64,
    /// From the start of a round to the start of the next, unless the round takes longer.
    pub every: Duration,
}

impl Default for ScrubPace {
    fn default() -> Self {
        Self { bytes_per_second: 4 << 20, every: Duration::from_hours(24) }
    }
}

/// Time between two steps of a round.
const STEP: Duration = Duration::from_millis(100);
/// How often the age of the last round is shown.
const SHOW: Duration = Duration::from_secs(5);
/// What one step reads of the files that the start left out.
const REMAINING_STEP_BYTES_MAX: u64 = 4 << 20;

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) qlog: Qlog,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) damage: Arc<DamageReporter>,
}

/// Verifies the sealed files that the start left out, and then all of them in rounds.
pub(crate) struct LogScrub {
    handles: Handles,
    pace: ScrubPace,
    remaining: Option<Remaining>,
    /// `None` until the remaining files are verified.
    rounds: Option<Rounds>,
}

struct Remaining {
    scrub: Scrub,
    bytes_per_second: u64,
    files: usize,
    damaged: u64,
}

struct Rounds {
    scrub: Scrub,
    /// When the last round ended; until one has, when the first began.
    ended: Instant,
    begun: Instant,
    due: Instant,
}

impl LogScrub {
    /// The `unverified` files are read at `bytes_per_second`, or at the pace if that is faster.
    pub(crate) fn new(
        handles: Handles,
        pace: ScrubPace,
        unverified: Vec<SealedLogFile>,
        bytes_per_second: u64,
    ) -> Self {
        let remaining = (!unverified.is_empty()).then(|| Remaining {
            files: unverified.len(),
            scrub: Scrub::of_files(handles.qlog.clone(), unverified),
            bytes_per_second: bytes_per_second.max(pace.bytes_per_second).max(1),
            damaged: 0,
        });
        Self { handles, pace, remaining, rounds: None }
    }
}

impl Remaining {
    /// Returns the time until the next step; `None` once all files are verified.
    fn step(&mut self, handles: &Handles, now: Instant) -> Option<Duration> {
        match self.scrub.step((self.bytes_per_second / 10).clamp(1, REMAINING_STEP_BYTES_MAX)) {
            Scrubbed::Sound(bytes) => {
                handles.metrics.scrub_bytes.increment(bytes);
                let share_us = bytes.saturating_mul(1_000_000) / self.bytes_per_second;
                Some(Duration::from_micros(share_us).saturating_sub(now.elapsed()))
            }
            Scrubbed::Damaged { file, offset, reason } => {
                self.damaged += 1;
                drop(handles.damage.report(ReadError::Damage { file, offset, reason }));
                Some(Duration::ZERO)
            }
            Scrubbed::Round => {
                let Self { files, damaged, .. } = self;
                tracing::info!(files, damaged, "remaining sealed files verified");
                None
            }
        }
    }
}

impl Rounds {
    fn step(&mut self, handles: &Handles, pace: ScrubPace, now: Instant) {
        handles.metrics.scrub_age.set(now.duration_since(self.ended).as_secs_f64());
        if now < self.due {
            return;
        }
        self.due = now + STEP;
        match self.scrub.step((pace.bytes_per_second / 10).max(1)) {
            Scrubbed::Sound(bytes) => handles.metrics.scrub_bytes.increment(bytes),
            Scrubbed::Damaged { file, offset, reason } => {
                drop(handles.damage.report(ReadError::Damage { file, offset, reason }));
            }
            Scrubbed::Round => {
                self.ended = now;
                self.due = self.due.max(self.begun + pace.every);
                self.begun = self.due;
            }
        }
    }
}

impl Job for LogScrub {
    fn step(&mut self, now: Instant, _: &mut Context<'_>) -> Option<Duration> {
        if let Some(wait) = self.remaining.as_mut().and_then(|it| it.step(&self.handles, now)) {
            return Some(wait);
        }
        self.remaining = None;
        let rounds = self.rounds.get_or_insert_with(|| Rounds {
            scrub: Scrub::new(self.handles.qlog.clone()),
            ended: now,
            begun: now,
            due: now + STEP,
        });
        rounds.step(&self.handles, self.pace, now);
        Some(rounds.due.saturating_duration_since(Instant::now()).min(SHOW))
    }
}
