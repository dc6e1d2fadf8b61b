//! Waiting for a condition, with a time limit.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;

/// Long enough for a start, a stop or an election on a busy machine.
pub const LIMIT: Duration = Duration::from_mins(2);

/// Sleeps, to pace a load. Tests wait for a condition instead.
pub fn pause(time: Duration) {
    pause_until(Instant::now() + time);
}

pub(crate) fn pause_until(until: Instant) {
    while let Some(left) = until.checked_duration_since(Instant::now()) {
        thread::park_timeout(left);
    }
}

/// Calls `look` until it returns a value or the time is up. The interval grows from 1 ms to 20 ms.
pub fn poll<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let (found, waited) = (look(), started.elapsed());
        if found.is_some() || waited >= limit {
            return found;
        }
        pause((waited / 8).clamp(Duration::from_millis(1), Duration::from_millis(20)));
    }
}

/// Waits until `holds` returns true. An error ends the wait.
pub fn until(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let found = poll(LIMIT, || holds().map(|holds| holds.then_some(())).transpose());
    found.with_context(|| format!("timed out waiting for {what}"))?
}

/// Repeats `attempt` until it succeeds. After the time limit, returns the error of one more attempt.
pub fn retry<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    poll(LIMIT, || attempt().ok()).map_or_else(attempt, Ok)
}
