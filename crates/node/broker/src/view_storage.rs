//! Gives the read views access to the checkpoint and to the damage report.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use queen_api::CallError;
use queen_qlog::Damage;
use queen_state::Keyspace;
use queen_store::Checkpoint;

use crate::damage::DamageReporter;
use crate::lifecycle::Lifecycle;

pub(crate) struct ViewStorage {
    /// The checkpoint thread owns it. Lock it before the state, never after.
    pub(crate) store: Weak<Mutex<Box<dyn Checkpoint>>>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) damage: Arc<DamageReporter>,
}

impl queen_views::Storage for ViewStorage {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        let store = self.store.upgrade().ok_or_else(|| self.lifecycle.gone())?;
        let rows = store.lock().read_rows(Keyspace::DeadLetters, keys);
        rows.map_err(|error| {
            self.damage.report(format!("cannot read a dead letter from the store: {error}"))
        })
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        self.damage.report(damage)
    }
}
