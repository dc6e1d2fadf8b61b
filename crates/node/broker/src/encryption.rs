//! Finds the queues that store plain text although encryption was asked for.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use queen_api::INTERNAL_TENANT;
use queen_api::encryption::{DELETED_NAMESPACE, EncryptionGap, deleted_key};
use queen_cipher::Vault;
use queen_model::{Effect, Entry};
use queen_record::ids::Tenant;
use queen_state::State;

/// Every push and pop asks for a gap, so a node on which nobody has asked for encryption answers without locking the state.
pub(crate) struct EncryptionWatch {
    is_in_use: AtomicBool,
}

impl EncryptionWatch {
    pub(crate) fn new(state: &State) -> Self {
        let is_in_use = state.all_queues().any(|queue| queue.options.encryption_enabled)
            || state.kv_namespaces(INTERNAL_TENANT).any(|(name, _)| name == DELETED_NAMESPACE);
        Self { is_in_use: is_in_use.into() }
    }

    pub(crate) fn applied(&self, entry: &Entry) {
        let encrypts = |effect: &Effect| matches!(effect, Effect::QueueUpsert { options, .. } if options.encryption_enabled);
        if entry.effects.iter().any(encrypts) {
            self.is_in_use.store(true, Ordering::Release);
        }
    }

    pub(crate) fn gap(
        &self,
        state: &RwLock<State>,
        vault: &Vault,
        (tenant, queue): (Tenant, &str),
    ) -> Option<EncryptionGap> {
        if !self.is_in_use.load(Ordering::Acquire) {
            return None;
        }
        let state = state.read();
        if state.queue(tenant, queue).is_some_and(|queue| queue.options.encryption_enabled) {
            return (!vault.has_key()).then_some(EncryptionGap::NoKey);
        }
        let row = state.kv(INTERNAL_TENANT, DELETED_NAMESPACE, &deleted_key(tenant, queue));
        row.map(|_| EncryptionGap::Deleted)
    }
}
