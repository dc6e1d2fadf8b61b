//! What each cluster version adds. A cluster uses a feature only once every member can read what it writes.

use crate::Refusal;

/// Something that members of earlier releases cannot read, or would not obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Retry options of queues, retry state of cursors, and messages for one group.
    Retries,
    /// Tokens with grants.
    Grants,
    /// Standby clusters, and skipped key versions.
    Standby,
    /// Locks that outlast a step of the clock.
    LockExtension,
    /// Several entries in flight between members.
    RaftPipeline,
    /// Proofs in place of the Raft token.
    TokenProofs,
    /// Snapshots without the records that a member has.
    DeltaSnapshots,

    /// The failures, lease holder and passed ranges of a cursor, and the metadata and copies of dead letters.
    DeliveryDetails,
    /// Pauses.
    Pauses,
    /// Delivery limits and the delays of keys.
    Limits,
    /// Filtered groups.
    Filters,
    /// Message headers.
    Headers,
    /// Queue presets.
    Presets,
    /// Compaction, size limits and the deletion of records.
    Cleanup,
    /// Transactions that stay open over several entries.
    OpenTransactions,
    /// Timers with a schedule or headers.
    TimerOptions,
    /// The `idempotencyKey` of a transaction.
    IdempotencyKeys,
    /// The results of acks in entries.
    AckOutcomes,
    /// Effects that are stored in runs.
    EffectRuns,
    /// Notes about the standby link in entries.
    LinkNotes,
    /// The rows that remember deleted encrypted queues.
    EncryptionMarks,
    /// The fields of HTTP requests that earlier leaders would ignore.
    RequestFields,
    /// Kafka's stored groups, leader epochs and forwarded requests.
    KafkaState,

    /// What a cursor knows about the messages ahead of it.
    Lookahead,
    /// Replayed copies that conflating groups skip.
    SupersededCopies,
    /// A seek that evaluates messages again, with the group's current filter.
    Refiltering,
    /// Cron expressions with a step after a single number.
    OpenSteps,
    /// Payloads that leave before their hashes, and merged log files.
    StrippedRecords,
    /// Cancelling, purging, erasing and importing messages.
    Removal,
    /// `maxBacklog`, and the quotas of tenants.
    Caps,
    /// The rows that record where confirmed writes may have been lost.
    Truncations,
    /// An epoch for each Kafka transaction, and the forwarded reports of producers on a standby.
    KafkaProducers,
    /// Kafka topics whose open segment is not compacted.
    KafkaSegments,

    /// Kafka producer IDs whose records have the topic and partition in their `transactionId`.
    KafkaRecordIds,
    /// The rows that record that a partition was purged up to its log start.
    PurgedOffsets,
    /// Deliveries that a key delay has ended.
    DelayedAttempts,
    /// The rows of cancelled messages that stay while a purged message can be acknowledged.
    LeasedCancels,
    /// An operator's `x-queen-tenant` on every route, also without a proxy.
    NamedTenants,
    /// Failures that record that a job waits for room.
    RoomWaits,
    /// Erasures that remove no limits.
    KeptLimits,
    /// The rows that list the clusters with a copy of the data.
    LinkedClusters,
    /// Requests that select a key or a prefix, and the pauses and erasures that store one.
    KeyScopes,
    /// The row with the time of the last verified backup.
    BackupTime,

    /// The reports of members about their disks, clocks and snapshots.
    MemberReports,
    /// The queue option `consumedRetentionSeconds`.
    ConsumedRetention,
    /// The rows with the history ID, and with the counts of foreign backups.
    HistoryId,
    /// The rows of copies that dead letters without an offset share.
    CopiesWithoutOffset,
    /// The queue option `timeline`, and the events in the trace queue.
    Timeline,
    /// The queue option `declaredGroupsOnly`.
    DeclaredGroups,

    /// Failures that record that a full disk has kept their message from being given up.
    DiskRetries,
    /// The rows that start a queue's default retention, and those that hold it for a Kafka group.
    RetentionHolds,
    /// The record of a doubted clock and of its steps, and the timers that move with them.
    ClockSteps,
    /// Limits whose keys share the workers' time.
    TimeShare,
    /// The queue option `unorderedSpread`, and the spans of cursors.
    UnorderedSpread,
    /// Limits whose named keys are stored in several rows.
    LimitChunks,
    /// A cursor that moves back forgets that it had settled the cancelled messages above it.
    RewoundCancels,

    /// The jobs that a stopped unordered partition tries.
    Trials,
    /// Jobs that workers lease ahead, and the time for which those wait.
    SpareLeases,
    /// The rows of queues that only filtered or late groups have consumed.
    PartialConsumption,
    /// The rows in which idempotency keys keep the IDs of cancelled timers.
    CancelledTimers,
}

impl Feature {
    /// The first cluster version that has it.
    pub const fn version(self) -> u32 {
        match self {
            Self::Retries
            | Self::Grants
            | Self::Standby
            | Self::LockExtension
            | Self::RaftPipeline
            | Self::TokenProofs
            | Self::DeltaSnapshots => 7,
            Self::DeliveryDetails
            | Self::Pauses
            | Self::Limits
            | Self::Filters
            | Self::Headers
            | Self::Presets
            | Self::Cleanup
            | Self::OpenTransactions
            | Self::TimerOptions
            | Self::IdempotencyKeys
            | Self::AckOutcomes
            | Self::EffectRuns
            | Self::LinkNotes
            | Self::EncryptionMarks
            | Self::RequestFields
            | Self::KafkaState => 8,
            Self::Lookahead
            | Self::SupersededCopies
            | Self::Refiltering
            | Self::OpenSteps
            | Self::StrippedRecords
            | Self::Removal
            | Self::Caps
            | Self::Truncations
            | Self::KafkaProducers
            | Self::KafkaSegments => 9,
            Self::KafkaRecordIds
            | Self::PurgedOffsets
            | Self::DelayedAttempts
            | Self::LeasedCancels
            | Self::NamedTenants
            | Self::RoomWaits
            | Self::KeptLimits
            | Self::LinkedClusters
            | Self::KeyScopes
            | Self::BackupTime => 10,
            Self::MemberReports
            | Self::ConsumedRetention
            | Self::HistoryId
            | Self::CopiesWithoutOffset
            | Self::Timeline
            | Self::DeclaredGroups => 11,
            Self::DiskRetries
            | Self::RetentionHolds
            | Self::ClockSteps
            | Self::TimeShare
            | Self::LimitChunks
            | Self::RewoundCancels
            | Self::UnorderedSpread => 12,
            Self::Trials | Self::SpareLeases | Self::PartialConsumption | Self::CancelledTimers => {
                13
            }
        }
    }
}

/// The features of one cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    /// Those of a cluster version.
    pub const fn of(version: u32) -> Self {
        Self(version)
    }

    /// Whether the cluster may use a feature.
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.version()
    }

    /// `what` names the part of a request that needs the feature.
    ///
    /// # Errors
    /// The cluster may not use it yet. The code is `cluster_version`.
    pub fn require(self, feature: Feature, what: &str) -> Result<(), Refusal> {
        if self.has(feature) {
            Ok(())
        } else {
            Err(Refusal::needs_version(what, feature.version()))
        }
    }
}
