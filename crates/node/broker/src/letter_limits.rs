//! Deletes the oldest dead letters of queues that exceed the configured count, size or age. Runs on the leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use metrics::{Counter, Recorder};
use queen_cycle::{Command, DeleteLettersCommand};
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_service::Data;
use queen_state::{LetterEntry, Queue, State};
use tokio::time::Instant;

use crate::jobs::{Awaited, Job, UNTIL_WOKEN};
use crate::local::LocalNode;
use crate::storage::StorageOptions;

/// Dead letters that one pass deletes from a queue.
const PASS_ROWS: usize = 1024;
const PASS_EVERY: Duration = Duration::from_millis(250);
const LOG_EVERY: Duration = Duration::from_mins(1);

pub(crate) struct LetterLimits {
    data: Arc<Data>,
    node: Arc<LocalNode>,
    rows: u64,
    bytes: u64,
    age_s: u64,
    deleted: Counter,
    /// What the current pass has still to delete.
    due: VecDeque<(Tenant, String, Vec<Uuid>)>,
    /// The deletion that is under way, with its queue.
    pending: Option<(String, Awaited<u64>)>,
    logged: Option<Instant>,
}

impl LetterLimits {
    /// `None` if no limit is set.
    pub(crate) fn new(
        data: Arc<Data>,
        node: Arc<LocalNode>,
        options: &StorageOptions,
        recorder: &dyn Recorder,
    ) -> Option<Self> {
        let deleted =
            metrics::with_local_recorder(recorder, || metrics::counter!("queen_dlq_evicted_total"));
        let limits = [options.dlq_max_rows, options.dlq_max_bytes, options.dlq_max_age_s];
        let [rows, bytes, age_s] = limits.map(|limit| if limit == 0 { u64::MAX } else { limit });
        (limits != [0; 3]).then(|| Self {
            data,
            node,
            rows,
            bytes,
            age_s,
            deleted,
            due: VecDeque::new(),
            pending: None,
            logged: None,
        })
    }

    fn begin_pass(&mut self) {
        let lifecycle = &self.node.lifecycle;
        if !lifecycle.is_planning() || lifecycle.is_restoring.load(Ordering::Acquire) {
            return;
        }
        let now = self.data.clock.own();
        let state = self.data.state.read();
        let excess = |queue: &Queue| {
            let ages = queue.letters().count() > 0 && !state.is_expiry_suspended(queue);
            let ids = self.excess(&state, queue, ages.then(|| state.recorded_time(now)));
            (!ids.is_empty()).then(|| (queue.tenant, queue.name.to_string(), ids))
        };
        self.due = state.catalog().all_queues().filter_map(excess).collect();
    }

    fn report(&mut self, queue: &str, count: u64, now: Instant) {
        self.deleted.increment(count);
        if self.logged.is_none_or(|at| now - at >= LOG_EVERY) {
            self.logged = Some(now);
            tracing::warn!(queue, count, "deleted dead letters beyond a QUEEN_DLQ_MAX_* limit");
        }
    }

    /// Without `now`, no dead letter is too old.
    fn excess(&self, state: &State, queue: &Queue, now: Option<Micros>) -> Vec<Uuid> {
        let (mut rows, mut bytes) = (queue.letters().count(), queue.letters().bytes());
        let is_excess = |entry: &&LetterEntry| {
            let age_us = now.map_or(0, |now| now.0 - state.real_time(entry.header().failed).0);
            let age_s = u64::try_from(age_us / 1_000_000).unwrap_or(0);
            let is_excess = rows > self.rows || bytes > self.bytes || age_s >= self.age_s;
            (rows, bytes) = (rows - 1, bytes - entry.payload_bytes() as u64);
            is_excess
        };
        queue
            .letters()
            .entries_before(None)
            .rev()
            .take(PASS_ROWS)
            .take_while(is_excess)
            .map(|entry| entry.header().id)
            .collect()
    }
}

impl Job for LetterLimits {
    fn first_wait(&self) -> Duration {
        PASS_EVERY
    }

    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        match self.pending.take() {
            None => self.begin_pass(),
            Some((queue, mut reply)) => match reply.poll(cx) {
                Poll::Ready(Some(count)) => self.report(&queue, count, now),
                Poll::Ready(None) => self.due.clear(),
                Poll::Pending => {
                    self.pending = Some((queue, reply));
                    return Some(UNTIL_WOKEN);
                }
            },
        }
        let Some((tenant, queue, ids)) = self.due.pop_front() else { return Some(PASS_EVERY) };
        let reply = Awaited::ask(&self.node, |reply| {
            let queue = queue.clone();
            Command::DeleteLetters(DeleteLettersCommand { tenant, queue, ids, reply })
        });
        self.pending = Some((queue, reply));
        Some(Duration::ZERO)
    }
}
