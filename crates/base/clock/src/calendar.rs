//! Converts a date to entry time, which may be ahead of the real one (T3).

use queen_record::ids::Micros;

use super::slowed;

/// The clocks of a cluster may differ by this much without a fault.
const AHEAD_MIN_US: i64 = 1_000_000;

/// Entry time and trusted time at the same moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Calendar {
    /// Entry time.
    pub now: Micros,
    /// Trusted time.
    pub trusted: Micros,
    /// The time of a clock that is not trusted and may yet be adopted, or else the trusted time.
    pub doubted: Micros,
}

impl Calendar {
    /// The arguments are the fields of the same names.
    pub fn new(now: Micros, trusted: Micros) -> Self {
        Self { now, trusted, doubted: trusted }
    }

    /// When trusted time will have caught up. `None` if entry time is not ahead of it.
    pub fn catches_up_at(self) -> Option<Micros> {
        let ahead_us = self.now.0 - self.trusted.0;
        let at = Micros(self.trusted.0.saturating_add(ahead_us.saturating_mul(8)));
        (ahead_us >= AHEAD_MIN_US).then_some(at)
    }

    /// The entry time at which the trusted time will be `wall`.
    pub fn entry_time_at(self, wall: Micros) -> Micros {
        if wall <= self.trusted || self.catches_up_at().is_none() {
            return wall;
        }
        Micros(self.now.0.saturating_add(slowed(wall.0 - self.trusted.0))).max(wall)
    }
}
