//! The reclaim thread: steps the passes, reports what they did. What a pass plans waits for the next checkpoint.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use queen_clock::LeaderClock;
use queen_reclaim::{Pass, Reclaimer};

use crate::damage::DamageReporter;
use crate::erasure::files::Sweeper;
use crate::lifecycle::Lifecycle;
use crate::metrics::BrokerMetrics;

/// Time between two passes: what one plans, the checkpoint in between records.
const EVERY: Duration = Duration::from_secs(1);
/// The same during an erasure.
const SWEEP_EVERY: Duration = Duration::from_millis(200);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) damage: Arc<DamageReporter>,
}

/// Runs passes until the sender of `stopped` is gone or the node fails.
pub(crate) fn run(
    handles: &Handles,
    mut reclaimer: Reclaimer,
    mut sweeper: Sweeper,
    stopped: &Receiver<()>,
) {
    while stopped.recv_timeout(if sweeper.is_busy() { SWEEP_EVERY } else { EVERY })
        == Err(RecvTimeoutError::Timeout)
    {
        if handles.lifecycle.failed.lock().is_some() {
            return;
        }
        let started = Instant::now();
        let passed = reclaimer
            .pass(handles.clock.now())
            .map(|pass| report(handles, &pass, started.elapsed()));
        if let Err(fault) =
            passed.and_then(|()| sweeper.step(&mut reclaimer, &handles.lifecycle, &handles.damage))
        {
            tracing::error!("reclaim failed: {fault}");
            handles.lifecycle.fail_of_storage(&format!("reclaim failed: {fault}"));
            return;
        }
    }
}

fn report(handles: &Handles, pass: &Pass, took: Duration) {
    let metrics = &handles.metrics;
    let done = &pass.reclaimed;
    metrics.reclaim_pass_seconds.record(took.as_secs_f64());
    metrics.reclaimed_bytes.increment(done.bytes);
    metrics.rewritten_bytes.increment(pass.rewritten_bytes);
    let counts = [done.files, done.rewrites, done.logs, pass.sealed];
    for (counter, count) in metrics.reclaimed.iter().zip(counts) {
        counter.increment(count);
    }
    if done.bytes > 0 {
        tracing::info!(
            bytes = done.bytes,
            files = done.files,
            rewrites = done.rewrites,
            logs = done.logs,
            "space reclaimed"
        );
    }
    if let Some(fault) = &done.failed {
        tracing::error!("cannot remove a log file, will retry: {fault}");
    }
    if let Some(damage) = &pass.damage {
        // Health says so; the file stays.
        drop(handles.damage.report(damage.clone()));
    }
}
