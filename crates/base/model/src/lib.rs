//! What is replicated: commands' effects, refusals, and the versioned entry codec.
//!
//! M1. Encoding an entry and decoding the bytes gives the payload-free form of the same entry.
//! M2. Decoding any bytes ends in an entry or an error and allocates at most a fixed multiple of their length.
#![forbid(unsafe_code)]

mod ahead;
mod batch;
mod cleanup;
mod clock_reading;
mod codec;
mod delivery;
mod delivery_limits;
mod effect;
mod effect_codec;
mod entry;
mod ephemeral;
mod erasure;
mod error_signature;
mod error_summary;
mod extension;
mod failure;
mod features;
mod filter;
mod flag;
mod job;
mod letter;
mod limits_patch;
mod link;
mod open_transaction;
mod options;
mod partition_name;
mod quota;
mod refusal;
mod retry;
mod runs;
mod scope;
pub mod sealed_text;
mod span;
mod timeline;
mod timer;

pub use ahead::Ahead;
pub use batch::{Batch, BatchEffect, BatchNumber, Finished, Sealer};
pub use cleanup::{CleanupOptions, Compaction, CompactionMarks};
pub use clock_reading::ClockReading;
pub use codec::DecodeError;
pub use delivery::DeliveryEffect;
pub use delivery_limits::{DeliveryLimits, KeyLimits, Limit, PartitionKey, Share};
pub use effect::{
    Append, AppendPayload, CursorSet, DlqInsert, Effect, GroupUpsert, KvPut, Lease,
    PartitionCreate, QuerySet, QueryStatePut, Released, SubscriptionMode, TimerSet, Watermark,
};
pub use effect_codec::{
    NIL, dead_letter_from_bytes, dead_letter_to_bytes, encode_options, group_from_bytes,
    group_to_bytes, options_from_bytes,
};
pub use entry::{CommandSpan, Entry, FLOOR_RELEASE, FLOOR_VERSION, KINDS_VERSION, Outcome};
pub use ephemeral::{
    BatchWindow, EphemeralOptions, EphemeralSet, FullPolicy, ephemeral_from_bytes,
    ephemeral_to_bytes,
};
pub use erasure::{Erasure, Removed};
pub use error_signature::error_signature;
pub use error_summary::error_summary;
pub use extension::{
    EffectOwner, ExtensionEffect, INTERNAL_TENANT, failures_from_bytes, failures_to_bytes,
};
pub use failure::{FailedRange, Failure, FailureCounts, Failures};
pub use features::{Feature, Features};
pub use filter::{Evaluated, FilterSet};
pub use flag::{Flag, Flags};
pub use job::{Expiry, Line, PartitionTraits, Priority, celery_task_of};
pub use letter::{MessageMetadata, PassReason, PassedRange, SharedCopy};
pub use limits_patch::{LimitField, LimitsPatch};
pub use link::{LINK_VERSION, Link, LinkEffect, LinkRole, LogPosition};
pub use open_transaction::{
    OpenTransactionId, StagedPosition, TransactionEffect, positions_from_bytes, positions_to_bytes,
};
pub use options::{
    LEASE_TIME_DEFAULT, LEASE_TIME_IMPLICIT, OnRetriesExhausted, OptionChanges, OptionKind,
    OptionRange, OptionUnit, OptionValue, Patch, Preset, QUEUE_OPTIONS, QueueOption, QueueOptions,
    SINK_HOLD_MAX_SECONDS_DEFAULT, STREAM_GROUP_PREFIX,
};
pub use partition_name::{KeyPrefix, PartitionName, Whereabouts};
pub use queen_record::job::{BatchCounts, BatchEnd, BatchResult};
pub use quota::Quota;
pub use refusal::{
    Excess, FilterConflict, NAMES_BYTES_MAX, Refusal, RefusalKind, TRANSACTION_ID_BYTES_MAX,
    UnknownGroup,
};
pub use retry::{DelaySource, RETRY_DELAY_DEFAULT_MS, RetryPolicy, RetryState};
pub use scope::{Partitions, PauseScope};
pub use span::{Breaker, Span, SpanChanges, Trial};
pub use timeline::JobEventKind;
pub use timer::{OWN_TIMER_PREFIX, TimerEffect, TimerOptions, TimerSchedule};

/// The key namespace that holds the permits of locks and semaphores.
pub const LOCK_NAMESPACE: &str = "queen-locks";

#[cfg(test)]
extern crate self as queen_model;
#[cfg(test)]
mod tests;
