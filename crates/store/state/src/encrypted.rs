//! The names of the queues that were encrypted when they were deleted. A queue that is created
//! with such a name is encrypted again. Each name has an internal KV row.

use queen_model::INTERNAL_TENANT;
use queen_record::ids::Tenant;

use crate::{Queue, State};

/// The namespace of the rows.
pub const DELETED_ENCRYPTED_NAMESPACE: &str = "deleted-encrypted";

/// The key of a queue's row.
pub fn deleted_encrypted_key(tenant: Tenant, queue: &str) -> String {
    format!("{tenant}/{queue}")
}

impl Queue {
    /// Whether it counts as new for data that derives from an encrypted queue: a pop has created
    /// it, and it has no partition. A worker often starts before its queue's first message.
    pub fn inherits_encryption(&self) -> bool {
        self.options.began_implicit() && self.partitions().next().is_none()
    }
}

impl State {
    /// Whether a queue of this name was encrypted when it was deleted.
    pub fn was_encrypted(&self, tenant: Tenant, queue: &str) -> bool {
        let key = deleted_encrypted_key(tenant, queue);
        self.kv(INTERNAL_TENANT, DELETED_ENCRYPTED_NAMESPACE, &key).is_some()
    }

    /// Whether any queue is encrypted, or was when it was deleted.
    pub fn has_encrypted_names(&self) -> bool {
        self.catalog.all_queues().any(|queue| queue.options.encryption_enabled)
            || self.kv_namespaces(INTERNAL_TENANT).any(|it| it.0 == DELETED_ENCRYPTED_NAMESPACE)
    }
}
