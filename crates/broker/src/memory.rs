//! The broker's side of the memory guard: the current pressure, and budgets derived from the memory limit.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::api::CallError;

/// The reason of a refusal. It travels between members as the text of [`CallError::NotServing`], which older builds decode.
const REFUSAL: &str = "memory use is close to the limit: retry later";
/// The smallest budget of any kind.
const BUDGET_BYTES_MIN: usize = 256 << 10;

/// How close the process is to its memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// Nothing is refused.
    #[default]
    None,
    /// Heavy reads are refused, and pops return fewer bytes.
    Soft,
    /// Writes that add data are refused as well.
    Hard,
}

impl CallError {
    /// The refusal of a request under memory pressure.
    pub fn memory_pressure() -> Self {
        Self::NotServing(REFUSAL.to_owned())
    }

    /// Whether this is [`CallError::memory_pressure`].
    pub fn is_memory_pressure(&self) -> bool {
        matches!(self, Self::NotServing(reason) if reason == REFUSAL)
    }
}

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budgets {
    /// The response of one pop, except that one message always fits.
    pub(crate) pop: u64,
    /// The cache of decompressed records.
    pub(crate) unpacked: u64,
    /// Remembered outcomes of requests.
    pub(crate) outcomes: usize,
    /// One table of the duplicate filter. A new table becomes resident faster than the guard can react.
    pub(crate) filter_table: usize,
}

impl Default for Budgets {
    fn default() -> Self {
        Memory::new(None).budgets()
    }
}

pub(crate) struct Memory {
    limit_bytes: usize,
    pressure: AtomicU8,
}

impl Memory {
    pub(crate) fn new(limit_bytes: Option<u64>) -> Self {
        let limit_bytes = limit_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        Self { limit_bytes: limit_bytes.unwrap_or(usize::MAX), pressure: AtomicU8::new(0) }
    }

    pub(crate) fn pressure(&self) -> MemoryPressure {
        match self.pressure.load(Ordering::Relaxed) {
            0 => MemoryPressure::None,
            1 => MemoryPressure::Soft,
            _ => MemoryPressure::Hard,
        }
    }

    pub(crate) fn set_pressure(&self, pressure: MemoryPressure) {
        self.pressure.store(pressure as u8, Ordering::Relaxed);
    }

    pub(crate) fn check_growth(&self) -> Result<(), CallError> {
        if self.pressure() == MemoryPressure::Hard {
            return Err(CallError::memory_pressure());
        }
        Ok(())
    }

    pub(crate) fn budgets(&self) -> Budgets {
        let share = |divisor: usize, max| (self.limit_bytes / divisor).clamp(BUDGET_BYTES_MIN, max);
        let is_calm = self.pressure() == MemoryPressure::None;
        Budgets {
            pop: if is_calm { share(128, 8 << 20) } else { BUDGET_BYTES_MIN } as u64,
            unpacked: share(32, 32 << 20) as u64,
            outcomes: share(16, 64 << 20),
            filter_table: share(32, 64 << 20),
        }
    }
}
