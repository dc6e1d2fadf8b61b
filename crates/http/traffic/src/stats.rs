//! Counts of what this process served since it started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use queen_record::ids::{Micros, Tenant};

use crate::activity::Activity;

use crate::fetches::Fetches;

/// Requests and messages by verb; relaxed counters, each only rises.
#[derive(Debug)]
pub struct HttpStats {
    /// When this was made.
    started: Instant,
    /// The settings that the node was started with, as far as operators may read them.
    pub settings: BTreeMap<String, String>,
    /// The fingerprint of the node's encryption key, if it has one.
    pub key_fingerprint: Option<String>,
    /// Push requests received.
    pub push_requests: AtomicU64,
    /// Items of pushes that the broker answered.
    pub push_messages: AtomicU64,
    /// Pop requests received.
    pub pop_requests: AtomicU64,
    /// Messages in pop answers.
    pub pop_messages: AtomicU64,
    /// Ack requests received.
    pub ack_requests: AtomicU64,
    /// Acknowledgments that the broker answered.
    pub ack_messages: AtomicU64,
    /// Transactions received; their messages count as pushed and acknowledged ones.
    pub transaction_requests: AtomicU64,
    /// Calls about ephemeral queues that the leader was asked in the place of this node.
    pub ephemeral_forwarded: AtomicU64,
    /// Calls that were handed on to the leader, each time that one was.
    pub handed_on: AtomicU64,
    /// Calls that another member handed on to this node.
    pub taken_over: AtomicU64,
    /// Acknowledgments that the broker refused.
    pub ack_failed: AtomicU64,
    /// Messages that acknowledgments dead-lettered.
    pub dead_lettered: AtomicU64,
    /// Time from push to delivery over all delivered messages, ms.
    pub pop_lag_ms: AtomicU64,
    /// The longest of these since somebody last took it, ms.
    pub pop_lag_most_ms: AtomicU64,
    /// What was served for each queue.
    pub queues: Activity,

    /// The queues that applications read by offset.
    pub fetches: Fetches,
}

impl HttpStats {
    /// All zero, started now.
    #[must_use]
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            key_fingerprint: None,
            settings: BTreeMap::new(),
            push_requests: AtomicU64::new(0),
            push_messages: AtomicU64::new(0),
            pop_requests: AtomicU64::new(0),
            pop_messages: AtomicU64::new(0),
            ack_requests: AtomicU64::new(0),
            ack_messages: AtomicU64::new(0),
            transaction_requests: AtomicU64::new(0),
            ephemeral_forwarded: AtomicU64::new(0),
            handed_on: AtomicU64::new(0),
            taken_over: AtomicU64::new(0),
            ack_failed: AtomicU64::new(0),
            dead_lettered: AtomicU64::new(0),
            pop_lag_ms: AtomicU64::new(0),
            pop_lag_most_ms: AtomicU64::new(0),
            queues: Activity::default(),

            fetches: Fetches::default(),
        }
    }

    /// Time since [`HttpStats::new`].
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Messages are delivered: when they were pushed, and how many together. The queue is not known when it was not named.
    pub fn delivered(
        &self,
        (tenant, queue): (Tenant, &str),
        pushed: impl Iterator<Item = (Micros, u64)>,
    ) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let now = u64::try_from(now).unwrap_or(u64::MAX);
        let (mut count, mut sum, mut most) = (0, 0_u64, 0);
        for (pushed, messages) in pushed {
            let lag = now.saturating_sub(u64::try_from(pushed.0 / 1000).unwrap_or(0));
            sum = sum.saturating_add(lag.saturating_mul(messages));
            (count, most) = (count + messages, most.max(lag));
        }
        self.pop_messages.fetch_add(count, Ordering::Relaxed);
        self.pop_lag_ms.fetch_add(sum, Ordering::Relaxed);
        self.pop_lag_most_ms.fetch_max(most, Ordering::Relaxed);
        if count > 0 && !queue.is_empty() {
            self.queues.delivered((tenant, queue), (count, sum, most));
        }
    }

    /// Push, pop, ack and transaction requests together.
    pub fn requests(&self) -> u64 {
        let transactions = &self.transaction_requests;
        sum(&[&self.push_requests, &self.pop_requests, &self.ack_requests, transactions])
    }

    /// Pushed, popped and acknowledged messages together.
    pub fn messages(&self) -> u64 {
        sum(&[&self.push_messages, &self.pop_messages, &self.ack_messages])
    }
}

impl Default for HttpStats {
    fn default() -> Self {
        Self::new()
    }
}

/// Adds to a counter.
#[inline]
pub fn add(counter: &AtomicU64, count: usize) {
    counter.fetch_add(u64::try_from(count).unwrap_or(u64::MAX), Ordering::Relaxed);
}

fn sum(counters: &[&AtomicU64]) -> u64 {
    counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum()
}
