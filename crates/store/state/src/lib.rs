//! The tables in RAM, their stored row format, the read view, and `apply`, the only mutator.
//!
//! [`State`] holds parts with private fields: the [`Catalog`] with the [`Letters`] of each queue,
//! the partitions, the [`GroupProgress`] and the [`Removals`]. Each changes and encodes its own rows,
//! and checks its own indexes. `State` gives an effect to the parts that it concerns.
//!
//! S1. Applying the same entries gives the same rows on every node, whatever it was restarted from.
//! S2. `apply` changes nothing unless the entry is the next one and its bases are the state's own.
//! S3. A row that changed since the last cut is dirty; a cut yields every row as of the entry it was taken at.
//! S4. Numbers of partitions, queues and groups are never reused, so a row of something deleted cannot be taken
//!     for one of its successor.
#![forbid(unsafe_code)]

mod apply;
mod batches;
mod catalog;
#[cfg(any(test, feature = "invariants"))]
mod check;
mod clock;
mod consumption;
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
#[doc(hidden)]
pub mod fixtures;
mod flags;
mod group_log;
mod intake;
pub mod internal;
mod job_notes;
mod keyspace;
mod kv;
mod letters;
mod lineage;
mod link;
mod load;
mod lookups;
mod partition;
mod partition_set;
mod partitions;
mod progress;
mod removal;
mod removals;
mod retry;
mod rows;
mod rule;
mod status;
mod stored;
mod streams;
mod suspensions;
mod tables;
mod tenants;
mod timers;
mod transactions;
mod truncations;

use partitions::offset_reads;
use progress::{addressed, ahead, copies, matches, passed, span_rows, spans};
use removals::{cancelled, compaction, gaps, purged};

pub use apply::ApplyError;
pub use batches::Batches;
pub use catalog::{Catalog, Group, GroupFilter, KindNumber, Kinds, Pauses, Queue, Tally};
pub use counts::{GroupBacklog, PartitionCounts, QUEUE_MODE};
pub use cursor::{Cursor, GroupNumber};
pub use cut::StoredRow;
pub use describe::{
    Field, FieldValue, describe_ephemeral, describe_kv, describe_letter, describe_options,
    describe_row,
};
pub use digest::{DIGEST_FORMAT, Digest};
pub use group_log::{GroupLog, Skip, Successor};
pub use intake::{Bounds, Intake, Parking, SpanCounts, SpanFacts, Stop};
pub use keyspace::Keyspace;
pub use kv::{KvTotals, KvView};
pub use letters::{DeadLetterRow, LetterEntry, Letters};
pub use lineage::Lineage;
pub use link::{Fence, LINK_NOTE_VERSION, LinkNote, begins_following};
pub use matches::Selection;
pub use partition::{Marks, Partition, QueueNumber};
pub use progress::GroupProgress;
pub use removal::StoredErasure;
pub use removals::Removals;
pub use retry::describe_delivery;
pub use rows::RowError;
pub use rule::{Next, Progress, Terms, Verdict};
pub use spans::{NO_END, Spans};
pub use status::{DeliveryStatus, SkipReason};
pub use stored::{RowPlace, stored_again};
pub use streams::{QUERY_KEY_BYTES_MAX, QueryView};
pub use tables::State;
pub use timers::{StoredTimer, TimerPlace, TimerView};
pub use transactions::OpenTransaction;
