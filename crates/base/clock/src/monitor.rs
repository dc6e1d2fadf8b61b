//! Logs and exports clock steps, and the disagreement between the wall clock and entry time.

use metrics::{Counter, Gauge, Recorder};

use super::{ClockReading, LARGE_US, LeaderClock};

/// How often the disagreement is measured.
const INTERVAL_US: i64 = 250_000;

/// Reports clock steps and offsets.
pub struct ClockMonitor {
    offset: Gauge,
    /// Forward, backward.
    steps: [Counter; 2],
    next_us: i64,
    disagrees: bool,
    is_ignored: bool,
}

impl ClockMonitor {
    /// Registers its metrics.
    pub fn new(recorder: &dyn Recorder) -> Self {
        metrics::with_local_recorder(recorder, || {
            let (offset, steps) = ("queen_clock_offset_seconds", "queen_clock_steps_total");
            Self {
                offset: metrics::gauge!(offset),
                steps: ["forward", "backward"]
                    .map(|to| metrics::counter!(steps, "direction" => to)),
                next_us: i64::MIN,
                disagrees: false,
                is_ignored: false,
            }
        })
    }

    /// `ahead_us` is how far a follower's entry time is ahead of its leader's.
    pub fn observe(&mut self, clock: &LeaderClock, reading: ClockReading, ahead_us: i64) {
        if reading.step_us != 0 {
            let [forward, backward] = &self.steps;
            if reading.step_us > 0 { forward } else { backward }.increment(1);
            tracing::warn!(seconds = seconds(reading.step_us), "the system clock stepped");
        } else if reading.monotonic_us < self.next_us {
            return;
        }
        self.next_us = reading.monotonic_us + INTERVAL_US;
        let refused_us = clock.refused_us();
        if !self.is_ignored && refused_us.abs() >= LARGE_US {
            self.is_ignored = true;
            tracing::warn!(
                offset_seconds = seconds(refused_us),
                "the system clock is ignored until it is confirmed: check time synchronization on this node"
            );
        } else if refused_us.abs() < LARGE_US / 2 {
            self.is_ignored = false;
        }
        let trusted = clock.calendar(reading.monotonic_us).trusted;
        let offset_us = trusted.0 + refused_us - reading.now.0 + ahead_us;
        let offset_seconds = seconds(offset_us);
        self.offset.set(offset_seconds);
        if !self.disagrees && offset_us.abs() >= LARGE_US {
            self.disagrees = true;
            tracing::warn!(
                offset_seconds,
                "the system clock disagrees with stored times: check time synchronization on every node"
            );
        } else if self.disagrees && offset_us.abs() < LARGE_US / 2 {
            self.disagrees = false;
            tracing::info!("the system clock agrees with stored times again");
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds fit into 52 bits")]
fn seconds(micros: i64) -> f64 {
    (micros / 1000) as f64 / 1000.0
}
