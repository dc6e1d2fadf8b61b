//! Memory budgets.

use queen_api::MemoryPressure;

/// The smallest budget of any kind.
const BUDGET_BYTES_MIN: usize = 256 << 10;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Budgets {
    /// The response of one pop, except that one message always fits.
    pub pop: u64,
    /// The cache of decompressed records.
    pub unpacked: u64,
    /// Remembered outcomes of requests.
    pub outcomes: usize,
    /// One table of the duplicate filter. A new table becomes resident faster than the guard can react.
    pub filter_table: usize,
}

impl Budgets {
    /// The budgets for a memory limit, under the current pressure.
    pub fn new(limit_bytes: usize, pressure: MemoryPressure) -> Self {
        let share = |divisor: usize, max| (limit_bytes / divisor).clamp(BUDGET_BYTES_MIN, max);
        let is_calm = pressure == MemoryPressure::None;
        Self {
            pop: if is_calm { share(128, 8 << 20) } else { BUDGET_BYTES_MIN } as u64,
            unpacked: share(32, 32 << 20) as u64,
            outcomes: share(16, 64 << 20),
            filter_table: share(32, 64 << 20),
        }
    }
}

impl Default for Budgets {
    fn default() -> Self {
        Self::new(usize::MAX, MemoryPressure::None)
    }
}
