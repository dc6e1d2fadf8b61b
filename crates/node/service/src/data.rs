//! The data of a node, for reading.

use std::sync::Arc;

use parking_lot::RwLock;
use queen_api::CallError;
use queen_clock::LeaderClock;
use queen_lookup::Reader;
use queen_qlog::Damage;
use queen_reclaim::cleanup::{CleanupError, Source};
use queen_state::State;
use queen_views::Views;

/// Notes damage in the node's health, and returns the error for the caller that met it.
type OnDamage = Box<dyn Fn(Damage) -> CallError + Send + Sync>;

/// The applied state, the logs and the clock of a node.
pub struct Data {
    /// The state, as of the last applied entry.
    pub state: Arc<RwLock<State>>,
    /// The reader of the logs.
    pub reader: Reader,
    /// The clock of the entries.
    pub clock: Arc<LeaderClock>,
    /// The read views over the three.
    pub views: Arc<Views>,
    on_damage: OnDamage,
}

impl Data {
    /// `on_damage` notes damage that a read has met, and returns the error for its caller.
    pub fn new(
        state: Arc<RwLock<State>>,
        reader: Reader,
        clock: Arc<LeaderClock>,
        views: Arc<Views>,
        on_damage: impl Fn(Damage) -> CallError + Send + Sync + 'static,
    ) -> Self {
        Self { state, reader, clock, views, on_damage: Box::new(on_damage) }
    }

    pub(crate) fn damaged(&self, damage: impl Into<Damage>) -> CallError {
        (self.on_damage)(damage.into())
    }

    /// Measures what a purge, a compaction or retention would remove.
    pub fn cleanup_source(&self) -> Source<'_> {
        Source::new(&self.state, self.reader.qlog())
    }

    /// Reports the failure of a background cleanup, which is tried again later.
    pub fn cleanup_failed(&self, error: CleanupError) {
        match error {
            CleanupError::Overtaken => {}
            CleanupError::Read(error) => drop(self.damaged(error)),
            error @ CleanupError::Message(..) => {
                tracing::warn!("cannot clean up a partition, will retry: {error}");
            }
        }
    }
}
