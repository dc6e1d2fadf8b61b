//! Adds up the writes of a transaction, and checks the room for them.
//!
//! If the disk limit refuses them, a job's commit or checkpoint still goes to the core, which may
//! admit it within the consumers' allowance.

use queen_api::{CallError, KvAction, KvOp, Pushes};
use queen_cycle::Writes;
use queen_model::LOCK_NAMESPACE;

use crate::keys::ROW_COPIES;
use crate::{Growth, Node};

/// What a row takes besides its value, about.
const ROW_BYTES: usize = 64;

/// Whether an operation can only replace the row of a lock that is held.
pub(crate) fn is_renewal(op: &KvOp) -> bool {
    op.namespace == LOCK_NAMESPACE && matches!(op.action, KvAction::Put { expect: Some(1..), .. })
}

pub(crate) struct RoomCheck {
    writes: Writes,
    /// Whether the transaction acknowledges messages, or stores a checkpoint.
    is_job: bool,
}

impl RoomCheck {
    pub(crate) fn new(is_job: bool) -> Self {
        Self { writes: Writes::default(), is_job }
    }

    pub(crate) fn add_row(&mut self, value_bytes: usize) {
        self.writes.payload_bytes += value_bytes;
        self.writes.stored_bytes += ROW_COPIES * (ROW_BYTES + value_bytes);
    }

    /// A note replaces the job's previous one and ends with the job, so it adds no payload.
    pub(crate) fn add_note(&mut self, value_bytes: usize) {
        self.writes.stored_bytes += ROW_COPIES * (ROW_BYTES + value_bytes);
    }

    pub(crate) fn add_key(&mut self, op: &KvOp) {
        match &op.action {
            KvAction::Put { value, .. } if is_renewal(op) => {
                self.writes.stored_bytes += ROW_COPIES * value.len();
            }
            KvAction::Put { value, .. } => self.add_row(value.len()),
            KvAction::Incr { .. } => self.add_row(1),
            _ => {}
        }
    }

    /// Adds the pushes, and takes the room for everything.
    pub(crate) fn finish(self, node: &impl Node, pushes: Pushes<'_>) -> Result<Writes, CallError> {
        let Self { mut writes, is_job } = self;
        writes.stored_bytes += pushes.bytes();
        writes.payload_bytes += match pushes {
            Pushes::Items(items) => items.iter().map(|item| item.payload.len()).sum(),
            framed @ Pushes::Framed(..) => framed.bytes(),
        };
        if writes.stored_bytes > 0 {
            match node.check_room(Growth::Data(writes.stored_bytes)) {
                Err(CallError::StorageFull) if is_job => writes.is_over_limit = true,
                other => other?,
            }
        }
        Ok(writes)
    }
}
