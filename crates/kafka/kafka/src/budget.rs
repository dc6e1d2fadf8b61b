//! A number of bytes that all connections share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The semaphore counts in these, because it takes at most `u32::MAX` permits at once.
const UNIT_BYTES: usize = 64;

/// A task never waits for a budget while it holds a part of the same one.
pub(crate) struct Budget {
    units: Arc<Semaphore>,
    total: usize,
}

/// Bytes of a budget, returned when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        let total = bytes.div_ceil(UNIT_BYTES).clamp(1, u32::MAX as usize);
        Self { units: Arc::new(Semaphore::new(total)), total }
    }

    /// More than the whole budget takes all of it.
    fn units(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT_BYTES).min(self.total)).unwrap_or(u32::MAX)
    }

    /// Waits its turn.
    pub(crate) async fn take(&self, bytes: usize) -> Share {
        // The semaphore is never closed.
        Share(self.units.clone().acquire_many_owned(self.units(bytes)).await.ok())
    }

    pub(crate) fn try_take(&self, bytes: usize) -> Option<Share> {
        let permit = self.units.clone().try_acquire_many_owned(self.units(bytes));
        permit.ok().map(|permit| Share(Some(permit)))
    }
}

impl Share {
    /// Returns what exceeds `bytes`.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        if let Some(permit) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes.div_ceil(UNIT_BYTES))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_share_takes_all_and_shrinks() {
        let budget = Budget::new(6400);
        let mut all = budget.try_take(usize::MAX).unwrap();
        assert!(budget.try_take(1).is_none());
        all.shrink(640);
        assert!(budget.try_take(5761).is_none() && budget.try_take(5760).is_some());
    }
}
