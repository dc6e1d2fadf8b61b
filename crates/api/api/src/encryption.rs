//! Queues that store plain text although encryption was asked for.

use queen_record::ids::Tenant;

/// The KV namespace of [`INTERNAL_TENANT`](crate::INTERNAL_TENANT) that has a row for each queue that was encrypted when it was
/// deleted.
pub const DELETED_NAMESPACE: &str = "deleted-encrypted";

/// The key of a queue's row in [`DELETED_NAMESPACE`].
pub fn deleted_key(tenant: Tenant, queue: &str) -> String {
    format!("{tenant}/{queue}")
}

/// Why a queue's new payloads are not encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionGap {
    /// The queue has `encryptionEnabled`, and the node has no key.
    #[error(
        "has encryptionEnabled, but this node has no QUEEN_ENCRYPTION_KEY: payloads are stored in plain text"
    )]
    NoKey,
    /// An encrypted queue of this name was deleted, and no request has set `encryptionEnabled` since.
    #[error(
        "was encrypted until it was deleted: payloads are now stored in plain text; set encryptionEnabled to true, or to false to confirm"
    )]
    Deleted,
}
