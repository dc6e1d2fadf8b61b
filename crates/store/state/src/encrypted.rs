//! The names of the queues that were encrypted when they were deleted. A queue that is created
//! with such a name is encrypted again.

use queen_record::ids::Tenant;

use crate::internal::{DeletedEncryptedTable, Prefix, QueueName};
use crate::{Queue, State};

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
        self.row::<DeletedEncryptedTable>(QueueName { tenant, queue }).is_some()
    }

    /// Whether any queue is encrypted, or was when it was deleted.
    pub fn has_encrypted_names(&self) -> bool {
        self.catalog.all_queues().any(|queue| queue.options.encryption_enabled)
            || self.has_rows(Prefix::<DeletedEncryptedTable>::all())
    }
}
