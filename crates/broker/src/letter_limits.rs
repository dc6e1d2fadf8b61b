//! Deletes the oldest dead letters of queues that exceed the configured count, size or age. Runs on the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use metrics::{Counter, Recorder};
use parking_lot::RwLock;
use queen_clock::LeaderClock;
use queen_cycle::{Command, DeleteLettersCommand};
use queen_record::ids::{Micros, Uuid};
use queen_state::State;
use queen_state::{LetterEntry, Queue};
use tokio::sync::oneshot;

use crate::inbox::Inbox;
use crate::lifecycle::Lifecycle;
use crate::storage::StorageOptions;

/// Dead letters that one pass deletes from a queue.
const PASS_ROWS: usize = 1024;
const PASS_EVERY: Duration = Duration::from_millis(250);
const LOG_EVERY: Duration = Duration::from_mins(1);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

pub(crate) struct LetterLimits {
    rows: u64,
    bytes: u64,
    age_s: u64,
    deleted: Counter,
}

impl LetterLimits {
    /// `None` if no limit is set.
    pub(crate) fn new(options: &StorageOptions, recorder: &dyn Recorder) -> Option<Self> {
        let deleted = metrics::with_local_recorder(recorder, || {
            metrics::describe_counter!(
                "queen_dlq_evicted_total",
                "dead letters deleted by the configured limits"
            );
            metrics::counter!("queen_dlq_evicted_total")
        });
        let limits = [options.dlq_max_rows, options.dlq_max_bytes, options.dlq_max_age_s];
        let [rows, bytes, age_s] = limits.map(|limit| if limit == 0 { u64::MAX } else { limit });
        (limits != [0; 3]).then_some(Self { rows, bytes, age_s, deleted })
    }

    /// Runs until the sender of `stopped` is dropped.
    pub(crate) fn run(&self, handles: &Handles, stopped: &Receiver<()>) {
        let mut logged: Option<Instant> = None;
        while stopped.recv_timeout(PASS_EVERY) == Err(RecvTimeoutError::Timeout) {
            if !handles.lifecycle.is_planning()
                || handles.lifecycle.is_restoring.load(Ordering::Acquire)
            {
                continue;
            }
            let now = handles.clock.own();
            let state = handles.state.read();
            let excess = |queue: &Queue| {
                let ages = queue.dead_letter_count() > 0 && !state.is_expiry_suspended(queue);
                let ids = self.excess(queue, ages.then_some(now));
                (!ids.is_empty()).then(|| (queue.tenant, queue.name.clone(), ids))
            };
            let due: Vec<_> = state.all_queues().filter_map(excess).collect();
            drop(state);
            for (tenant, queue, ids) in due {
                let (reply, response) = oneshot::channel();
                let command = DeleteLettersCommand { tenant, queue: queue.to_string(), ids, reply };
                if handles.inbox.send_now(Command::DeleteLetters(command)).is_err() {
                    return;
                }
                // Without a response this node is no longer the leader. The next leader continues.
                let Ok(Ok(count)) = response.blocking_recv() else { break };
                self.deleted.increment(count);
                if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                    logged = Some(Instant::now());
                    tracing::warn!(
                        queue = &*queue,
                        count,
                        "deleted dead letters beyond a QUEEN_DLQ_MAX_* limit"
                    );
                }
            }
        }
    }

    /// Without `now`, no dead letter is too old.
    fn excess(&self, queue: &Queue, now: Option<Micros>) -> Vec<Uuid> {
        let (mut rows, mut bytes) = (queue.dead_letter_count(), queue.dead_letter_bytes());
        let is_excess = |entry: &&LetterEntry| {
            let age_us = now.map_or(0, |now| now.0 - entry.header().failed.0);
            let age_s = u64::try_from(age_us / 1_000_000).unwrap_or(0);
            let is_excess = rows > self.rows || bytes > self.bytes || age_s >= self.age_s;
            (rows, bytes) = (rows - 1, bytes - entry.payload_bytes() as u64);
            is_excess
        };
        queue
            .letter_entries_before(None)
            .rev()
            .take(PASS_ROWS)
            .take_while(is_excess)
            .map(|entry| entry.header().id)
            .collect()
    }
}
