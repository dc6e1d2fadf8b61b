//! Decides what the log records about a doubted clock (T12 of `queen_clock`).
//!
//! The *lead* is how far that clock is ahead of entry time. It falls when the clock is set back,
//! which changes no age, and when entry time jumps towards it, which is a step. The lead is stored,
//! so a new leader or a restarted node finds the step too.

/// A doubt begins above this lead, and ends at half of it.
const LEAD_MIN_US: i64 = 5_000_000;
/// Smaller changes are noise.
const CHANGE_MIN_US: i64 = 1_000_000;

/// A stored lead that is out of date.
#[derive(Clone, Copy)]
pub(super) struct LeadChange {
    /// The lead to store; 0 ends the doubt.
    pub(super) lead_us: i64,
    fall_us: i64,
}

impl LeadChange {
    pub(super) fn between(stored_us: i64, measured_us: i64) -> Option<Self> {
        let min_us = if stored_us > 0 { LEAD_MIN_US / 2 } else { LEAD_MIN_US };
        let lead_us = if measured_us > min_us { measured_us } else { 0 };
        let ends = stored_us > 0 && lead_us == 0;
        let fall_us = stored_us - measured_us.max(0);
        (ends || (lead_us - stored_us).abs() >= CHANGE_MIN_US).then_some(Self { lead_us, fall_us })
    }

    /// The step, if entry time has jumped by at most `jump_us`. The rest of a jump is downtime.
    pub(super) fn step_us(self, jump_us: i64) -> i64 {
        let step_us = self.fall_us.min(jump_us);
        if step_us >= CHANGE_MIN_US { step_us } else { 0 }
    }

    /// The same if the jump cannot be told from downtime. A clock that has been set back by most of
    /// its lead was wrong, and is not adopted.
    pub(super) fn step_after_start_us(self, gap_us: i64) -> i64 {
        if gap_us < self.fall_us / 2 { 0 } else { self.step_us(gap_us) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jump_towards_the_doubted_clock_is_a_step() {
        const SECOND: i64 = 1_000_000;
        for (case, stored, measured, jump, expected) in [
            ("within the tolerance", 0, 4, 0, None),
            ("a step that was never doubted", 0, 0, 60, None),
            ("the beginning", 0, 60, 9, Some((60, 0))),
            ("downtime", 60, 60, 900, None),
            ("a correction", 60, 0, 0, Some((0, 0))),
            ("an adoption", 60, 0, 60, Some((0, 60))),
            ("an adoption after downtime", 60, 0, 900, Some((0, 60))),
            ("a partial adoption", 60, 20, 40, Some((20, 40))),
        ] {
            let change = LeadChange::between(stored * SECOND, measured * SECOND);
            let found = change.map(|it| (it.lead_us / SECOND, it.step_us(jump * SECOND) / SECOND));
            assert_eq!(found, expected, "{case}");
        }
    }
}
