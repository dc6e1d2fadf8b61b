//! The scrub of the sealed logs, at a bounded rate, again and again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use queen_qlog::Qlog;
use queen_qlog::{ReadError, Scrub, Scrubbed, SealedLogFile};

use crate::damage::DamageReporter;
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
const SHOW: Duration = Duration::from_secs(1);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) qlog: Qlog,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) damage: Arc<DamageReporter>,
}

/// Verifies the sealed files that the start left out. Returns early when the sender of `stopped` is gone.
pub(crate) fn verify_remaining(
    handles: &Handles,
    files: Vec<SealedLogFile>,
    bytes_per_second: u64,
    stopped: &Receiver<()>,
) {
    const STEP_BYTES_MAX: u64 = 4 << 20;
    let count = files.len();
    if count == 0 {
        return;
    }
    let mut scrub = Scrub::of_files(handles.qlog.clone(), files);
    let (mut due, mut damaged) = (Instant::now(), 0);
    while stopped.recv_deadline(due) == Err(RecvTimeoutError::Timeout) {
        due = Instant::now();
        match scrub.step((bytes_per_second / 10).clamp(1, STEP_BYTES_MAX)) {
            Scrubbed::Sound(bytes) => {
                handles.metrics.scrub_bytes.increment(bytes);
                due += Duration::from_micros(
                    bytes.saturating_mul(1_000_000) / bytes_per_second.max(1),
                );
            }
            Scrubbed::Damaged { file, offset, reason } => {
                damaged += 1;
                drop(handles.damage.report(ReadError::Damage { file, offset, reason }));
            }
            Scrubbed::Round => {
                tracing::info!(files = count, damaged, "remaining sealed files verified");
                return;
            }
        }
    }
}

/// Scrubs until the sender of `stopped` is gone.
pub(crate) fn run(handles: &Handles, pace: ScrubPace, stopped: &Receiver<()>) {
    let mut scrub = Scrub::new(handles.qlog.clone());
    let step_bytes = (pace.bytes_per_second / 10).max(1);
    // Until a round has ended, its age is that of the node.
    let mut ended = Instant::now();
    let mut begun = ended;
    let mut due = begun + STEP;
    loop {
        let wait = due.saturating_duration_since(Instant::now()).min(SHOW);
        match stopped.recv_timeout(wait) {
            Err(RecvTimeoutError::Timeout) => {}
            _ => return,
        }
        let now = Instant::now();
        handles.metrics.scrub_age.set(now.duration_since(ended).as_secs_f64());
        if now < due {
            continue;
        }
        due = now + STEP;
        match scrub.step(step_bytes) {
            Scrubbed::Sound(bytes) => handles.metrics.scrub_bytes.increment(bytes),
            Scrubbed::Damaged { file, offset, reason } => {
                drop(handles.damage.report(ReadError::Damage { file, offset, reason }));
            }
            Scrubbed::Round => {
                ended = now;
                due = due.max(begun + pace.every);
                begun = due;
            }
        }
    }
}
