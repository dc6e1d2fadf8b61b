//! The tables in RAM, their stored row format, the read view, and `apply`, the only mutator.
//!
//! S1. Applying the same entries gives the same rows on every node, whatever it was restarted from.
//! S2. `apply` changes nothing unless the entry is the next one and its bases are the state's own.
//! S3. A row that changed since the last cut is dirty; a cut yields every row as of the entry it was taken at.
//! S4. Numbers of partitions, queues and groups are never reused, so a row of something deleted cannot be taken
//!     for one of its successor.
#![forbid(unsafe_code)]

mod addressed;
mod ahead;
mod apply;
mod cancelled;
mod clock;
mod compaction;
mod consumption;
mod copies;
mod counts;
mod cursor;
mod cut;
mod delivery_limits;
mod describe;
mod digest;
mod encrypted;
mod ephemeral;
mod extension;
mod failures;
mod filters;
#[doc(hidden)]
pub mod fixtures;
mod flags;
mod gaps;
mod group_log;
mod intake;
mod keyspace;
mod kv;
mod letters;
mod lineage;
mod link;
mod load;
mod matches;
mod names;
mod offset_reads;
mod partition;
mod partition_set;
mod partition_table;
mod passed;
mod pauses;
mod purged;
mod queue;
mod removal;
mod retry;
mod rows;
mod rule;
mod spans;
mod status;
mod stored;
mod streams;
mod suspensions;
mod tables;
mod tenants;
mod timers;
mod transactions;
mod truncations;

pub use apply::ApplyError;
pub use consumption::{CONSUMED_QUEUES_NAMESPACE, PartialReads};
pub use counts::{GroupBacklog, PartitionCounts, QUEUE_MODE};
pub use cursor::{Cursor, GroupNumber};
pub use cut::StoredRow;
pub use delivery_limits::{
    KEY_DELAYS_NAMESPACE, LIMIT_CHUNKS_NAMESPACE, LIMITS_NAMESPACE, decode_limit_chunk,
    decode_limits, key_delay_row, limit_chunk_in, limit_chunk_of, limit_chunk_row, limits_row,
};
pub use describe::{
    Field, FieldValue, describe_ephemeral, describe_kv, describe_letter, describe_options,
    describe_row,
};
pub use digest::{DIGEST_FORMAT, Digest};
pub use encrypted::{DELETED_ENCRYPTED_NAMESPACE, deleted_encrypted_key};
pub use filters::GroupFilter;
pub use group_log::{GroupLog, Skip, Successor};
pub use intake::{Intake, Parking, Stop};
pub use keyspace::Keyspace;
pub use kv::{KvTotals, KvView};
pub use letters::LetterEntry;
pub use lineage::{BACKUPS_NAMESPACE, HISTORY_KEY, Lineage};
pub use link::{Fence, LINK_NOTE_VERSION, LinkNote, begins_following};
pub use matches::Selection;
pub use partition::{Marks, Partition, QueueNumber};
pub use pauses::Pauses;
pub use queue::{DeadLetterRow, Group, Queue, Tally};
pub use removal::{
    ERASED_NAMESPACE, ERASURES_NAMESPACE, IMPORTS_NAMESPACE, QUOTAS_NAMESPACE, import_row,
};
pub use retry::describe_delivery;
pub use rows::RowError;
pub use rule::{Next, Progress, Terms, Verdict};
pub use spans::{NO_END, Spans};
pub use status::{DeliveryStatus, SkipReason};
pub use stored::{RowPlace, stored_again};
pub use streams::{QUERY_KEY_BYTES_MAX, QueryView};
pub use suspensions::SUSPENDED_EXPIRY_NAMESPACE;
pub use tables::State;
pub use timers::{StoredTimer, TimerPlace, TimerView};
pub use transactions::OpenTransaction;
pub use truncations::{TRUNCATIONS_NAMESPACE, truncation_key};
