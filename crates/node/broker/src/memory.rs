//! The broker's side of the memory guard: the current pressure, and budgets derived from the memory limit.

use std::sync::atomic::{AtomicU8, Ordering};

use queen_api::{CallError, MemoryPressure};
use queen_cycle::Budgets;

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
            return Err(CallError::from(queen_api::Unserved::MemoryPressure));
        }
        Ok(())
    }

    /// Bytes of new dead letters that make a checkpoint due, which frees their memory. Writing them takes several times as much.
    pub(crate) fn checkpoint_letter_bytes(&self) -> u64 {
        self.share(96).clamp(1 << 20, 8 << 20)
    }

    /// A fraction of the memory limit.
    pub(crate) fn share(&self, divisor: usize) -> u64 {
        (self.limit_bytes / divisor) as u64
    }

    pub(crate) fn budgets(&self) -> Budgets {
        Budgets::new(self.limit_bytes, self.pressure())
    }
}
