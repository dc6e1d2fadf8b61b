//! The time that a round is given.

use queen_record::ids::Micros;

/// Entry time and monotonic time at the same moment.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// Entry time.
    pub now: Micros,
    /// Monotonic time.
    pub monotonic_us: i64,
    /// The step of the wall clock since the previous reading, or 0.
    pub step_us: i64,
}
