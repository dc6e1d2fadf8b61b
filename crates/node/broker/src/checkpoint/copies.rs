//! Replaces the store by a copy of itself: to compact it, or to remove an erasure's bytes.
//!
//! It runs on the checkpoint thread, between two checkpoints. A copy without room, or one that
//! fails, is tried again later.

use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_store::{Checkpoint, CopyError, StoreError};
use tokio::time::Instant;

use super::{Handles, show_map};
use crate::erasure::files::StoreHindrance;

/// The time between two checks whether the store is worth compacting.
const COMPACT_EVERY: Duration = Duration::from_secs(5);
/// The least time between two attempts to copy the store for an erasure.
const REWRITE_EVERY: Duration = Duration::from_millis(500);
/// Compactions and failed copies take at most a tenth of this thread's time.
const REST_TIMES: u32 = 9;

/// Times are since the start of the thread.
pub(super) struct Copies {
    compact_at: Duration,
    rewrite_at: Duration,
    /// Whether the last compaction that was due had no room.
    lacks_room: bool,
}

impl Copies {
    pub(super) fn new() -> Self {
        Self { compact_at: COMPACT_EVERY, rewrite_at: Duration::ZERO, lacks_room: false }
    }

    /// Makes at most one copy.
    ///
    /// # Errors
    /// The store itself has failed; the node must stop.
    pub(super) fn step(
        &mut self,
        now: Duration,
        handles: &Handles,
        store: &mut dyn Checkpoint,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        let next =
            |least: Duration| now + began.elapsed() + least.max(began.elapsed() * REST_TIMES);
        if now >= self.compact_at {
            self.compact(handles, store)?;
            self.compact_at = next(COMPACT_EVERY);
        } else if now >= self.rewrite_at && rewrite_for_erasure(handles, store)?.is_some() {
            self.rewrite_at = next(REWRITE_EVERY);
        }
        Ok(())
    }

    fn compact(&mut self, handles: &Handles, store: &mut dyn Checkpoint) -> Result<(), StoreError> {
        let is_urgent = handles.account.is_full() || handles.account.is_tight();
        let had_room = !std::mem::take(&mut self.lacks_room);
        match store.compact_within(&handles.account, is_urgent) {
            Ok(0) => {}
            Ok(bytes) => {
                tracing::info!(bytes, "store compacted");
                show_map(&handles.metrics, store);
            }
            Err(CopyError::Store(error)) => return Err(error),
            Err(CopyError::NoRoom(no_room)) => {
                self.lacks_room = !no_room.is_busy();
                if self.lacks_room && had_room {
                    tracing::warn!(
                        "compacting the store needs {} more on the volume: enlarge it, or delete more keys, timers or dead letters",
                        no_room.missing()
                    );
                }
            }
            Err(error) => tracing::error!("cannot compact the store, will retry: {error}"),
        }
        Ok(())
    }
}

/// Copies the store if an erasure waits for that. Returns what has prevented it, if anything.
fn rewrite_for_erasure(
    handles: &Handles,
    store: &mut dyn Checkpoint,
) -> Result<Option<StoreHindrance>, StoreError> {
    let asked = *handles.erasures.store.lock();
    let durable = handles.progress.durable.load(Ordering::Acquire);
    if asked.done >= asked.wanted || asked.wanted > durable {
        return Ok(None);
    }
    let hindrance = match store.rewrite_within(&handles.account) {
        Ok(()) => None,
        Err(CopyError::Store(error)) => return Err(error),
        Err(CopyError::NoRoom(no_room)) => Some(StoreHindrance::NoRoom(no_room)),
        Err(error) => {
            tracing::error!("an erasure cannot copy the store, will retry: {error}");
            Some(StoreHindrance::Failed)
        }
    };
    let mut shared = handles.erasures.store.lock();
    shared.hindrance = hindrance;
    if hindrance.is_none() {
        shared.done = durable;
    }
    Ok(hindrance)
}
