//! The reclaim job: runs the passes, reports what they did. What a pass plans waits for the next checkpoint.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use queen_clock::LeaderClock;
use queen_reclaim::{Pass, Reclaimer};
use tokio::time::Instant;

use crate::damage::DamageReporter;
use crate::erasure::files::Sweeper;
use crate::jobs::Job;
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

/// An erasure's sweep is part of this job, because it rewrites the same files.
pub(crate) struct Reclaim {
    handles: Handles,
    reclaimer: Reclaimer,
    sweeper: Sweeper,
}

impl Reclaim {
    pub(crate) fn new(handles: Handles, reclaimer: Reclaimer, sweeper: Sweeper) -> Self {
        Self { handles, reclaimer, sweeper }
    }
}

impl Job for Reclaim {
    fn first_wait(&self) -> Duration {
        EVERY
    }

    fn step(&mut self, now: Instant, _: &mut Context<'_>) -> Option<Duration> {
        let Self { handles, reclaimer, sweeper } = self;
        if handles.lifecycle.has_failed() {
            return None;
        }
        let passed = reclaimer.pass(handles.clock.now());
        let swept = passed.and_then(|pass| {
            report(handles, &pass, now.elapsed());
            sweeper.step(reclaimer, &handles.lifecycle, &handles.damage)
        });
        if let Err(fault) = swept {
            tracing::error!("reclaim failed: {fault}");
            handles
                .lifecycle
                .fail_of_storage(&queen_raft::Fatal::of(&fault).during("reclaim failed"));
            return None;
        }
        Some(if sweeper.is_busy() { SWEEP_EVERY } else { EVERY })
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
