//! The stored form of the broker's own tables. Their rows are KV rows, so they are logged,
//! replicated and checkpointed like those of clients.
//!
//! Each table is a type that implements [`InternalTable`]. It alone knows how its keys and values
//! are stored. To change a table, plan the [`RowChange`] that [`InternalTable::put`] or
//! [`InternalTable::delete`] returns. `queen-state` reads the rows, and exports these types again.
//!
//! Unless a table says otherwise, its rows belong to the internal tenant, its numbers in keys are
//! decimal, its IDs and hashes in keys are written like UUIDs, and its numbers in values are
//! little-endian.

mod backups;
mod cluster;
mod ended_timers;
mod idempotency;
mod imports;
mod job_notes;
mod limits;
mod queues;
mod removal;

use std::borrow::Cow;
use std::marker::PhantomData;
use std::num::NonZeroU32;

use queen_model::{Effect, INTERNAL_TENANT, KvPut};
use queen_record::ids::{Micros, Tenant};

pub use backups::{ForeignBackupTable, HistoryIdTable, VerifiedBackupTable};
pub use cluster::{LinkedClusterTable, TruncationTable};
pub use ended_timers::{EndedTimer, EndedTimerKey, EndedTimerTable};
pub use idempotency::{
    CancelledTimer, CancelledTimerKey, CancelledTimerTable, IdempotencyTable, OutcomeKey,
    StoredOutcome,
};
pub use imports::{ImportKey, ImportPositionTable, ImportTerms, ImportTermsTable};
pub use job_notes::{
    JobNoteTable, LetterCheckpointTable, LetterKey, NoteKey, NoteKind, StoredNote,
};
pub use limits::{ChunkKey, KeyDelayKey, KeyDelayTable, LimitChunkTable, LimitKey, LimitTable};
pub use queues::{
    Consumption, ConsumptionTable, DeletedEncryptedTable, DeletedJobQueueTable, PartialReadTable,
    PartialReaders, PartialReads, QueueName, SuspensionTable,
};
pub use removal::{ErasedTable, ErasureTable, Purge, PurgeTable, QuotaTable};

/// Number of a queue inside the state: from 1, never reused, the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueNumber(pub NonZeroU32);

/// Number of a group inside its queue: from 1, never reused; a deleted and re-made group gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupNumber(pub NonZeroU32);

/// The value of a row that only marks its key.
const MARK: &[u8] = b"true";

/// The stored form of one table.
pub trait InternalTable: Sized {
    /// The namespace of its rows. Tables may share one if their keys cannot be confused.
    const NAMESPACE: &'static str;
    /// What identifies a row.
    type Key<'a>: Copy;
    /// What a row holds.
    type Value<'a>;

    /// The stored form of a key.
    fn encode_key(key: Self::Key<'_>) -> Cow<'static, str>;

    /// The stored form of a value.
    fn encode(value: &Self::Value<'_>) -> Vec<u8>;

    /// Reads what [`InternalTable::encode`] has written. `None` for any other bytes.
    fn decode(bytes: &[u8]) -> Option<Self::Value<'_>>;

    /// The tenant that has the row.
    fn tenant(_key: Self::Key<'_>) -> Tenant {
        INTERNAL_TENANT
    }

    /// The change that writes a row, which does not expire.
    fn put(key: Self::Key<'_>, value: &Self::Value<'_>) -> RowChange {
        RowChange { value: Some(Self::encode(value)), ..Self::delete(key) }
    }

    /// The change that removes a row.
    fn delete(key: Self::Key<'_>) -> RowChange {
        RowChange {
            tenant: Self::tenant(key),
            namespace: Self::NAMESPACE,
            key: Self::encode_key(key).into_owned(),
            value: None,
            kept_s: None,
            expected_version: None,
        }
    }

    /// A new row, for code that makes effects without the planner. Its version is 0.
    fn stored(key: Self::Key<'_>, value: &Self::Value<'_>, now: Micros) -> KvPut {
        KvPut {
            tenant: Self::tenant(key),
            namespace: Self::NAMESPACE.to_owned(),
            key: Self::encode_key(key).into_owned(),
            value: Self::encode(value).into(),
            version: 0,
            expires: None,
            created: now,
            updated: now,
        }
    }
}

/// A table whose rows can be listed. It has a namespace of its own, in the internal tenant.
pub trait ListedTable: InternalTable {
    /// Reads what [`InternalTable::encode_key`] has written. `None` for any other text.
    fn decode_key(text: &str) -> Option<Self::Key<'_>>;

    /// The key of the row that an effect writes or removes, if that is a row of this table.
    fn key_changed_by(effect: &Effect) -> Option<Self::Key<'_>> {
        match effect {
            Effect::KvPut(KvPut { tenant: INTERNAL_TENANT, namespace, key, .. })
            | Effect::KvDelete { tenant: INTERNAL_TENANT, namespace, key }
                if namespace == Self::NAMESPACE =>
            {
                Self::decode_key(key)
            }
            _ => None,
        }
    }
}

/// The rows of a table whose keys begin alike. Each table has functions that make its prefixes.
#[derive(Debug)]
pub struct Prefix<T>(String, PhantomData<T>);

impl<T: ListedTable> Prefix<T> {
    /// All rows.
    pub fn all() -> Self {
        Self::new(String::new())
    }

    fn new(text: String) -> Self {
        Self(text, PhantomData)
    }

    /// The stored form.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A write or a removal of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The tenant that has the row.
    pub tenant: Tenant,
    /// The table's namespace.
    pub namespace: &'static str,
    /// The stored form of the key.
    pub key: String,
    /// The stored form of the value, or `None` to remove the row.
    pub value: Option<Vec<u8>>,
    /// The seconds after which the row expires.
    pub kept_s: Option<i64>,
    /// The version that the row must have; 0 stands for a missing row. Otherwise nothing changes.
    pub expected_version: Option<u64>,
}

impl RowChange {
    /// Makes the row expire.
    #[must_use]
    pub fn kept_for(self, seconds: i64) -> Self {
        Self { kept_s: Some(seconds), ..self }
    }

    /// Leaves a row that has another version.
    #[must_use]
    pub fn if_version(self, version: u64) -> Self {
        Self { expected_version: Some(version), ..self }
    }

    /// Leaves a row that exists.
    #[must_use]
    pub fn if_absent(self) -> Self {
        self.if_version(0)
    }
}
