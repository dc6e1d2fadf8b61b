//! Stops a worker from another task or thread, and counts its results.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use super::wait_for;
use crate::clock::Moment;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Working,
    Stopping,
    Aborted,
}

#[derive(Debug, Default)]
pub(super) struct State {
    phase: watch::Sender<Phase>,
    stopped_at: OnceLock<Moment>,
    /// When the stop timeout cancels the handlers. It is set at the stop.
    pub(super) timeout_at: OnceLock<Moment>,
    pub(super) running: AtomicU64,
    pub(super) completed: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) postponed: AtomicU64,
    pub(super) released: AtomicU64,
}

/// A handle to a worker. Clones control the same worker.
#[derive(Clone, Debug, Default)]
pub struct Control(pub(super) Arc<State>);

impl Control {
    /// Lets running jobs finish, starts no others, and releases their messages.
    pub fn stop(&self) {
        self.0.stopped_at.get_or_init(Moment::now);
        self.0.phase.send_modify(|phase| *phase = Phase::Stopping.max(*phase));
    }

    /// Stops, cancels the running jobs, and repeats no more failed requests.
    pub fn abort(&self) {
        self.0.stopped_at.get_or_init(Moment::now);
        self.0.phase.send_replace(Phase::Aborted);
    }

    /// Whether the worker was stopped or aborted, or has ended.
    pub fn is_stopping(&self) -> bool {
        *self.0.phase.borrow() >= Phase::Stopping
    }

    /// Whether [`Control::abort`] was called.
    pub fn is_aborted(&self) -> bool {
        *self.0.phase.borrow() == Phase::Aborted
    }

    /// The number of handlers that are running.
    pub fn running(&self) -> u64 {
        self.0.running.load(SeqCst)
    }

    /// The number of messages that the broker has confirmed as completed.
    pub fn completed(&self) -> u64 {
        self.0.completed.load(SeqCst)
    }

    /// The number of failures that the broker has confirmed, including dead letters.
    pub fn failed(&self) -> u64 {
        self.0.failed.load(SeqCst)
    }

    /// The number of retries that handlers have asked for and the broker has confirmed.
    pub fn postponed(&self) -> u64 {
        self.0.postponed.load(SeqCst)
    }

    /// The number of partitions whose release the broker has confirmed.
    pub fn released(&self) -> u64 {
        self.0.released.load(SeqCst)
    }

    /// The time of the stop, or the current time before it.
    pub(super) fn stopped_at(&self) -> Moment {
        self.0.stopped_at.get().copied().unwrap_or_else(Moment::now)
    }

    pub(super) fn timeout_at(&self) -> Option<Moment> {
        self.0.timeout_at.get().copied()
    }

    pub(super) fn is_timed_out(&self) -> bool {
        self.timeout_at().is_some_and(Moment::has_passed)
    }

    /// Whether an abort or the stop timeout has cancelled all jobs.
    pub(super) fn has_cancelled_jobs(&self) -> bool {
        self.is_aborted() || self.is_timed_out()
    }

    pub(super) async fn stopping(&self) {
        wait_for(&self.0.phase, |&phase| phase >= Phase::Stopping).await;
    }

    pub(super) async fn aborted(&self) {
        wait_for(&self.0.phase, |&phase| phase == Phase::Aborted).await;
    }
}
