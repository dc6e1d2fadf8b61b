//! Everything that the cycle accepts.

use std::sync::Arc;

use queen_api::{
    Acks, Configured, CursorName, LeaseExtension, LeaseRelease, LimitScope, LimitsChanged,
    PauseChange, PauseChanged, PopRequest, QueueChange, QuietClaim, QuietClaimed, Throttle,
    Unblock, Unblocked,
};
use queen_lookup::Answer;
use queen_planner::cleanup::{Compacted, CompactionStep, Trim};
use queen_planner::consume::LimitScan;
use queen_planner::retention::Proposal;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};

use super::{
    AckDoneItem, DeclareCommand, DeleteGroupCommand, DeleteLettersCommand, DeleteQueueCommand,
    FlagsCommand, KvCommand, PopGranted, PreparedTransaction, Pushed, RegisterCommand, Reply,
    ResubscribeCommand, SeekCommand, TimerChanges, TransactionOutcome,
};

/// A request or event for the cycle.
#[derive(Debug)]
pub enum Command {
    /// Stores messages.
    Push(Vec<PushPart>, Reply<Pushed>),
    /// [`queen_api::subjects::Topics::push_batches`]: each part is one Kafka batch.
    PushBatches(Vec<PushPart>, queen_api::BatchAction, Reply<Vec<super::PartAnswer>>),
    /// A pop. Its token ascends with arrival, and names it in [`Command::Abandon`].
    Pop(u64, PopRequest, Reply<PopGranted>),
    /// The caller of a pop is gone.
    Abandon(u64),
    /// Ends a lease whose response was not delivered, without counting an attempt.
    GiveBack(Uuid),
    /// Settles messages.
    Ack(Acks, Reply<Vec<AckDoneItem>>),
    /// Extends a lease. The reply has the lease's cancelled messages.
    RenewLease(LeaseExtension, Reply<queen_api::Renewed>),
    /// Cancels applied messages of a tenant's partition. The reply has the groups that hold one of them.
    Cancel(Tenant, (PartitionId, Vec<Offset>), Reply<Vec<String>>),
    /// Deletes partitions with all that they have, even while they are in use. Some may remain: the state shows which.
    Erase(Vec<PartitionId>, Reply<()>),
    /// Ends a lease at its consumer's request, without counting an attempt.
    ReleaseLease(LeaseRelease, Reply<u32>),
    /// Pauses or resumes deliveries.
    Pause(PauseChange, Reply<Option<PauseChanged>>),
    /// Replaces the delivery limits of a scope, or removes them.
    SetLimits(LimitScope, Option<Box<queen_model::DeliveryLimits>>, Reply<LimitsChanged>),
    /// Asks which limit keeps each of these partitions waiting.
    ExplainLimits(Vec<CursorName>, Reply<Vec<Option<Throttle>>>),
    /// Takes one step of a search for the limits that are reached.
    ScanLimits(LimitScan, Reply<LimitScan>),
    /// Lists the leased partitions of a tenant, or of all.
    ListLeases(Option<Tenant>, Reply<queen_api::LeasedPartitions>),
    /// Changes the filter of a group. The reply says whether that created the group.
    SetFilter(Box<queen_api::FilterChange>, Reply<bool>),
    /// Asks whether messages await evaluation for a filtered group: tenant, queue and group.
    IsScanning((Tenant, Arc<str>, Arc<str>), Reply<bool>),
    /// The result of a read from [`super::Cycle::take_filter_reads`].
    FilterAnswer(queen_lookup::FilterAnswer),
    /// Retries or dead-letters the message that blocks a partition.
    Unblock(Unblock, Reply<Unblocked>),
    /// Ends the holds and the waits for retries of some partitions, and the delays of some keys.
    Retry(Box<crate::RetryCommand>, Reply<queen_api::Retried>),
    /// A step of an import.
    Import(Box<crate::ImportStep>, Reply<queen_api::Imported>),
    /// A transaction.
    Transaction(Box<PreparedTransaction>, Reply<TransactionOutcome>),
    /// Leases partitions that a stream query has read to the end.
    Claim(QuietClaim, Reply<Option<QuietClaimed>>),
    /// Operations on keys.
    Kv(KvCommand),
    /// Operations on timers.
    Timers(TimerChanges, Reply<Vec<queen_api::TimerResult>>),
    /// Cancels or forgets batches of jobs.
    Batches(super::BatchCommand, Reply<()>),
    /// Registers a stream query.
    Register(RegisterCommand),
    /// Declares an ephemeral queue, or removes its declaration.
    Declare(DeclareCommand),
    /// Sets switches.
    Flags(FlagsCommand),
    /// Creates a queue or changes its options.
    ConfigureQueue(QueueChange, Reply<Configured>),
    /// Deletes a queue.
    DeleteQueue(DeleteQueueCommand),
    /// Deletes a group.
    DeleteGroup(DeleteGroupCommand),
    /// Deletes dead letters.
    DeleteLetters(DeleteLettersCommand),
    /// Sets where a group starts.
    Resubscribe(ResubscribeCommand),
    /// Moves a group's cursors.
    Seek(SeekCommand),
    /// Keeps partitions that a client reads by offset from being removed as idle.
    MarkReadByOffset(Vec<PartitionId>, Reply<()>),
    /// What retention may remove.
    Retention(Vec<Proposal>),
    /// A step of compaction. The reply is `None` if it was out of date.
    Compact(Box<CompactionStep>, Reply<Option<Compacted>>),
    /// Raises log starts. Trims that are out of date are dropped: after the reply, the state shows which took effect.
    Trim(Vec<Trim>, Reply<()>),
    /// The result of a lookup in the logs.
    Answer(Answer),
    /// Every node computes a digest of its state after the next entry.
    Digest,
    /// The node stops: parked pops get an empty response, and so do later ones.
    Stop,
    /// The replicator has something for the core.
    Progress,
    /// Changes single fields of the delivery limits of a scope.
    PatchLimits(LimitScope, Box<queen_model::LimitsPatch>, Reply<crate::EncodedPatched>),
    /// Creates a group unless it exists. The reply is `None` if the queue does not exist.
    DeclareGroup(Box<queen_api::GroupDeclaration>, Reply<Option<bool>>),
    /// Stores events of jobs. If a partition that they are about is gone, it stores none, and the
    /// reply is empty.
    StoreEvents(Box<crate::EventPush>, Reply<Vec<super::PartAnswer>>),
    /// Asks for the memory of the schedulers.
    SchedulerBytes(Reply<queen_planner::consume::SchedulerBytes>),
}

impl Command {
    /// The label of the command in metrics and log lines.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Push(..) | Self::PushBatches(..) => "push",
            Self::Pop(..) => "pop",
            Self::Ack(..) | Self::ReleaseLease(..) => "ack",
            Self::RenewLease(..) => "extend",
            Self::Transaction(..) | Self::Import(..) => "transaction",
            Self::Claim(..) => "claim",
            Self::Kv(_) => "kv",
            Self::Timers(..) => "timers",
            Self::Register(_)
            | Self::Declare(_)
            | Self::ConfigureQueue(..)
            | Self::Pause(..)
            | Self::DeclareGroup(..)
            | Self::SetFilter(..)
            | Self::PatchLimits(..)
            | Self::SetLimits(..) => "configure",
            Self::Flags(_) => "flags",
            Self::DeleteQueue(_)
            | Self::DeleteGroup(_)
            | Self::DeleteLetters(_)
            | Self::Cancel(..)
            | Self::Batches(..)
            | Self::Erase(..)
            | Self::Trim(..) => "delete",
            Self::Resubscribe(_) | Self::Seek(_) | Self::Unblock(..) | Self::Retry(..) => "seek",
            Self::Abandon(_)
            | Self::GiveBack(_)
            | Self::ExplainLimits(..)
            | Self::ScanLimits(..)
            | Self::ListLeases(..)
            | Self::SchedulerBytes(..)
            | Self::IsScanning(..)
            | Self::MarkReadByOffset(..)
            | Self::Retention(_)
            | Self::Compact(..)
            | Self::StoreEvents(..)
            | Self::Answer(_)
            | Self::FilterAnswer(_)
            | Self::Digest
            | Self::Stop
            | Self::Progress => "own",
        }
    }

    /// Whether it waits until no entry is in flight (C5).
    pub(super) fn needs_applied_state(&self) -> bool {
        match self {
            Self::DeleteQueue(_) | Self::DeleteGroup(_) | Self::Resubscribe(_) | Self::Seek(_) => {
                true
            }
            Self::Import(step, _) => step.changes_groups(),
            Self::Register(command) => command.registration.reset,
            _ => false,
        }
    }

    /// Whether it is a pop that completes its messages. Such a pop may be sent again only if it is known to have had no effect.
    pub fn is_committing_pop(&self) -> bool {
        matches!(self, Self::Pop(_, request, _) if request.commit_on_delivery)
    }

    /// Drops a command that this node will not plan. A committing pop is told so.
    pub fn discard(self) {
        if self.is_committing_pop()
            && let Self::Pop(.., reply) = self
        {
            drop(reply.send(Err(queen_api::CallError::NoLeader)));
        }
    }
}
