//! Digests of a member's rows, which its cluster compares with those of the others.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use parking_lot::RwLock;
use queen_cycle::Command;
use queen_raft::Digested;
use queen_service::Node;
use queen_state::{DIGEST_FORMAT, State};
use tokio::time::Instant;

use crate::jobs::{Idleness, Job, UNTIL_WOKEN};
use crate::local::LocalNode;
use crate::shared::Progress;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Rows counted under one hold of the state's lock, and the pause after it.
const ROWS_PER_HOLD: usize = 256;
const PAUSE: Duration = Duration::from_micros(200);

/// Computes a digest whenever an entry has asked for one. On the leader it also asks.
pub(crate) struct Digests {
    state: Arc<RwLock<State>>,
    node: Arc<LocalNode>,
    /// The time between two requests; zero is never.
    every: Duration,
    due: Instant,
    is_asking: bool,
    is_counting: bool,
    progress: Arc<Progress>,
    idleness: Idleness,
}

impl Digests {
    pub(crate) fn new(
        state: Arc<RwLock<State>>,
        node: Arc<LocalNode>,
        progress: Arc<Progress>,
        every: Duration,
    ) -> Self {
        let (due, idleness) = (Instant::now() + every, Idleness::default());
        Self { state, node, every, due, is_asking: false, is_counting: false, progress, idleness }
    }

    fn asks(&self) -> bool {
        self.node.lifecycle.is_planning() && !self.every.is_zero()
    }

    fn ask_if_due(&mut self, now: Instant) {
        let (did_ask, asks) = (self.is_asking, self.asks());
        self.is_asking = asks;
        if !(did_ask && asks) {
            self.due = now + self.every;
        } else if now >= self.due {
            self.due = now + self.every;
            self.node.submit_own(Command::Digest);
        }
    }
}

impl Job for Digests {
    fn first_wait(&self) -> Duration {
        LOOK_EVERY
    }

    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        // A new request would restart the digest that is under way.
        if !self.is_counting {
            self.ask_if_due(now);
        }
        self.is_counting = self.state.read().is_digesting();
        if !self.is_counting {
            return Some(
                match (self.idleness.is_idle(&self.progress.activity, cx), self.is_asking) {
                    (true, true) => self.due.saturating_duration_since(now),
                    (true, false) => UNTIL_WOKEN,
                    (false, _) => LOOK_EVERY,
                },
            );
        }
        let counted = self.state.write().next_of_digest(ROWS_PER_HOLD);
        if let Some(((index, tables), cluster)) = counted.zip(self.node.lifecycle.cluster.get()) {
            cluster.digested(Digested { index, format: DIGEST_FORMAT, tables: tables.to_vec() });
        }
        Some(PAUSE)
    }
}
