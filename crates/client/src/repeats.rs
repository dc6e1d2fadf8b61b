//! The calls that wait to be repeated, outside the requests that new calls share (rule R14).
//!
//! One task sends them, one request at a time, so an outage causes no storm of requests. Each waits
//! for its own pause, and those that have waited half of it join the request of one that is due.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::clock::{self, Moment};
use crate::lock;

/// Calls that are repeated together, because their order matters.
pub(crate) struct Waiting<T> {
    calls: T,
    deadline: Moment,
    earliest: Moment,
    due: Moment,
}

impl<T> Waiting<T> {
    pub(crate) fn new(calls: T, pause: Duration, deadline: Moment) -> Self {
        let after = |time| Moment::now().plus(time).min(deadline);
        Self { calls, deadline, earliest: after(pause / 2), due: after(clock::jittered(pause)) }
    }
}

pub(crate) struct Repeats<T> {
    state: Mutex<State<T>>,
    arrival: Notify,
}

struct State<T> {
    waiting: Vec<Waiting<T>>,
    has_task: bool,
}

impl<T> Default for Repeats<T> {
    fn default() -> Self {
        let state = Mutex::new(State { waiting: Vec::new(), has_task: false });
        Self { state, arrival: Notify::new() }
    }
}

impl<T> Repeats<T> {
    /// Returns whether the caller must start the task that calls [`Repeats::next`].
    pub(crate) fn add(&self, waiting: impl IntoIterator<Item = Waiting<T>>) -> bool {
        let mut state = lock(&self.state);
        state.waiting.extend(waiting);
        self.arrival.notify_one();
        !state.waiting.is_empty() && !std::mem::replace(&mut state.has_task, true)
    }

    /// Waits for the calls of the next request. `fits` sees each candidate, and must accept the
    /// first. An empty result ends the task.
    pub(crate) async fn next(&self, mut fits: impl FnMut(&T) -> bool) -> Vec<T> {
        loop {
            let due = {
                let mut state = lock(&self.state);
                let Some(due) = state.waiting.iter().map(|it| it.due).min() else {
                    state.has_task = false;
                    return Vec::new();
                };
                let now = Moment::now();
                if due <= now {
                    // The calls that have been due for longest choose the request.
                    state.waiting.sort_by_key(|it| it.due);
                    let is_taken = |it: &mut Waiting<T>| it.earliest <= now && fits(&it.calls);
                    return state.waiting.extract_if(.., is_taken).map(|it| it.calls).collect();
                }
                due
            };
            // Both the time and an arrival call for another look.
            drop(timeout(due.remaining(), self.arrival.notified()).await);
        }
    }

    /// The time at which the task is needed to fail a call.
    pub(crate) fn first_deadline(&self) -> Option<Moment> {
        lock(&self.state).waiting.iter().map(|it| it.deadline).min()
    }

    /// Reports that the task was dropped. Returns the calls that it has left.
    pub(crate) fn abandon(&self) -> Vec<T> {
        let mut state = lock(&self.state);
        state.has_task = false;
        state.waiting.drain(..).map(|it| it.calls).collect()
    }
}
