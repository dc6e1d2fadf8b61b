//! Which routes a token with grants or a tenant may use. The match has no default, so a new route needs a rule.

use super::Op;

/// What the data of a route covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// No queue's data.
    Nothing,
    /// Data that the handler gets only through `queen_access::Scoped`, which applies the grants.
    Granted,
    /// A whole tenant, or the cluster's health. A token with grants is refused.
    Tenant,
    /// All tenants, or control of the node. A token with grants or a tenant is refused.
    Node,
}

impl Scope {
    #[rustfmt::skip]
    pub(crate) fn of(op: Op) -> Self {
        match op {
            Op::OpenApi | Op::Page | Op::PageFile | Op::Health | Op::Status => Self::Nothing,
            Op::Push | Op::PopQueue | Op::PopPartition | Op::PopLabels | Op::Ack | Op::Transaction
            | Op::AckAndPop | Op::TransactionAndPop
            | Op::Extend | Op::Kv | Op::KvGet | Op::KvPut | Op::Locks | Op::Trace | Op::Traces
            | Op::NamedTraces | Op::TraceNames | Op::Register | Op::QueryState | Op::Cycle
            | Op::Claim | Op::StatePartitions | Op::Queries | Op::Timers | Op::TimerDelete
            | Op::Timer | Op::TimerPage | Op::EphemeralPush | Op::EphemeralPop | Op::EphemeralAck
            | Op::EphemeralConfigure | Op::EphemeralReset | Op::EphemeralDelete
            | Op::EphemeralQueues | Op::EphemeralDepth | Op::KvDelete | Op::KvNamespaces
            | Op::KvList | Op::Configure | Op::Queues | Op::Queue | Op::Depth | Op::DeleteQueue
            | Op::BusyPartitions | Op::StuckPartitions | Op::ConsumerActivity | Op::PartitionLag
            | Op::Search | Op::Namespaces | Op::Tasks | Op::Overview | Op::DeadLetters
            | Op::Messages | Op::Message | Op::ReplayLetter | Op::ReplayLetters | Op::RetryMessage
            | Op::PurgeLetters | Op::DeleteMessageLetters | Op::Resubscribe | Op::Seek
            | Op::SeekPartition | Op::Groups | Op::Lagging | Op::Group | Op::Positions | Op::Fetch
            | Op::Offsets | Op::Changed | Op::DeleteGroup | Op::DeleteGroupOnQueue
            | Op::StatusQueues | Op::StatusQueue | Op::Signatures | Op::Liveness => Self::Granted,
            Op::RaftStatus | Op::RaftMembers | Op::RaftLiveness | Op::QueueHistory
            | Op::StatusAnalytics | Op::QueueOperations | Op::QueueLags | Op::QueueParked
            | Op::BacklogHistory | Op::Workload | Op::Removals => Self::Tenant,
            Op::RefreshStats | Op::Backup | Op::Membership | Op::AddLearner | Op::Promote
            | Op::SetVoters | Op::RemoveMember | Op::CompareMembers | Op::TransferLeader
            | Op::Switches | Op::SetSwitches | Op::EphemeralSwitch | Op::SetEphemeralSwitch
            | Op::NodeHistory | Op::StatusOverview | Op::SystemMetrics | Op::WorkerMetrics
            | Op::FenceCluster | Op::UnfenceCluster | Op::ForgetStandby
            | Op::Link | Op::PromoteCluster | Op::DemoteCluster | Op::Metrics | Op::Prometheus => Self::Node,
        }
    }
}
