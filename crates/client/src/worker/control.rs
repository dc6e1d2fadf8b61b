//! Stops a worker from another thread, and counts its results.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use super::lock;

#[derive(Debug, Default)]
pub(super) struct State {
    is_stopping: bool,
    is_aborted: bool,
    pub(super) running: u64,
    pub(super) completed: u64,
    pub(super) failed: u64,
    pub(super) released: u64,
}

/// A handle to a worker. Clones control the same worker.
#[derive(Clone, Debug, Default)]
pub struct Control(Arc<(Mutex<State>, Condvar)>);

impl Control {
    /// Lets running jobs finish, starts no others, and releases the messages that arrive meanwhile.
    pub fn stop(&self) {
        self.update(|state| state.is_stopping = true);
    }

    /// Stops, cancels the running jobs, and repeats no more failed requests.
    pub fn abort(&self) {
        self.update(|state| (state.is_stopping, state.is_aborted) = (true, true));
    }

    /// Whether the worker was stopped or aborted, or has failed.
    pub fn is_stopping(&self) -> bool {
        lock(&self.0.0).is_stopping
    }

    /// Whether [`Control::abort`] was called.
    pub fn is_aborted(&self) -> bool {
        lock(&self.0.0).is_aborted
    }

    /// Waits until the worker is stopping. Returns `false` after the timeout.
    pub fn wait_for_stop(&self, timeout: Duration) -> bool {
        self.wait(timeout, |state| state.is_stopping)
    }

    /// Waits until no handler is running. Returns `false` after the timeout.
    pub fn wait_for_jobs(&self, timeout: Duration) -> bool {
        self.wait(timeout, |state| state.running == 0)
    }

    /// The number of messages that the broker has confirmed as completed.
    pub fn completed(&self) -> u64 {
        lock(&self.0.0).completed
    }

    /// The number of failures that the broker has confirmed.
    pub fn failed(&self) -> u64 {
        lock(&self.0.0).failed
    }

    /// The number of releases that the broker has confirmed.
    pub fn released(&self) -> u64 {
        lock(&self.0.0).released
    }

    pub(super) fn wait_for_abort(&self, timeout: Duration) -> bool {
        self.wait(timeout, |state| state.is_aborted)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.0.0);
        change(&mut state);
        // Every wait is for a stop or for the end of all jobs, so a busy worker wakes nobody.
        if state.is_stopping || state.running == 0 {
            self.0.1.notify_all();
        }
    }

    fn wait(&self, timeout: Duration, is_met: impl Fn(&State) -> bool) -> bool {
        let waited = self.0.1.wait_timeout_while(lock(&self.0.0), timeout, |state| !is_met(state));
        is_met(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }
}
