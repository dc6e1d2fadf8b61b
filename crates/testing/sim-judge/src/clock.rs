//! Rules for clock steps. The numbers are those of the broker's `clock.rs`.

use super::Judge;

/// Steps below this size are not followed.
const BEHIND_MAX_US: i64 = 100_000;
/// How much of a lease a leader change may cost: the old leader's time may have run slow since its last entry.
const HANDOVER_LOSS_US: u64 = 250_000;

impl Judge {
    /// T2: a new entry is not older than its leader's wall clock, until a clock is stepped. After
    /// that, the leader may have to distrust its own.
    pub fn entry_stamped(&self, node: u64, behind_us: i64) {
        let was_stepped = || self.counts().keys().any(|name| name.starts_with("fault clock"));
        if behind_us > BEHIND_MAX_US && !was_stepped() {
            self.violated(format!(
                "T2 node {node} stamped an entry {behind_us} us behind its clock"
            ));
        }
    }

    /// T6: whether the next leader must honor a lease with this much time left. Checked while clock steps are the only faults:
    /// a restart loses the reference (T7), and delays reorder the responses of two leaders.
    pub(crate) fn outlives_leader(&self, left_us: u64) -> bool {
        let faults = self.counts().into_keys().filter(|name| name.starts_with("fault "));
        left_us > HANDOVER_LOSS_US && faults.eq(["fault clock"])
    }
}
