//! Prepares the next log files and writes side files. A node that appends nothing makes nothing.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use queen_qlog::Qlog;
use tokio::time::Instant;

use super::{IDLE_LOOK, Idleness, Job};
use crate::damage::DamageReporter;
use crate::lifecycle::Lifecycle;
use crate::shared::Progress;

const EVERY: Duration = Duration::from_millis(20);
/// A pass visits every log, which takes milliseconds with thousands of queues.
const REST_TIMES: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_millis(250);

pub(super) struct LogUpkeep {
    pub(super) qlog: Qlog,
    pub(super) damage: Arc<DamageReporter>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) progress: Arc<Progress>,
    pub(super) idleness: Idleness,
}

impl Job for LogUpkeep {
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        let has_worked = self.qlog.background();
        let pause = (now.elapsed() * REST_TIMES).clamp(EVERY, PAUSE_MAX);
        for damage in self.qlog.damage_met() {
            drop(self.damage.report(damage));
        }
        match has_worked {
            Ok(true) => Some(Duration::ZERO),
            Ok(false) => {
                queen_memory::release_if_requested();
                // Reads can meet damage.
                Some(if self.idleness.is_idle(&self.progress.activity, cx) {
                    IDLE_LOOK
                } else {
                    pause
                })
            }
            Err(fault) => {
                tracing::error!("raft log writer poisoned: {fault}");
                self.lifecycle.fail_of_storage(&queen_raft::Fatal::of(&fault));
                None
            }
        }
    }
}
