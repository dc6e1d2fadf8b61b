//! The figures behind the metrics and the findings.

use async_trait::async_trait;
use queen_record::ids::Tenant;

use crate::{
    CallError, ClusterStats, ConsumerActivity, Demand, GroupDemand, GroupResults, JobReport,
    LagRequest, Limited, MemberReport, PartitionLag, QueueCounters, QueueTally, WorkQuery,
    WorkReport, WorkerReport,
};

/// The figures behind the metrics and the findings.
#[async_trait]
pub trait Monitoring: Send + Sync {
    /// When each consumer group last polled. Only the leader knows.
    async fn consumer_activity(&self, tenant: Tenant) -> Result<ConsumerActivity, CallError>;

    /// The workers of consumer groups, with their running jobs. Only the leader knows.
    async fn workers(&self, query: WorkQuery) -> Result<WorkerReport, CallError>;

    /// Records a worker's report in this node's memory. Call it on the leader.
    fn report_jobs(&self, report: JobReport);

    /// What the findings are made from. Only the leader knows.
    async fn work(&self, query: WorkQuery) -> Result<WorkReport, CallError>;

    /// The results of each group's jobs while this node was the leader, by tenant, queue and group.
    fn group_results(&self) -> Vec<(Tenant, String, String, GroupResults)>;

    /// Partitions with a backlog, each with the reason. Only the leader knows who is polling.
    async fn explain_lag(
        &self,
        request: LagRequest,
    ) -> Result<Limited<Vec<PartitionLag>>, CallError>;

    /// The demand of one group; `None` if the queue does not exist.
    async fn demand(
        &self,
        tenant: Tenant,
        queue: String,
        group: String,
    ) -> Result<Option<Demand>, CallError>;

    /// The demand of every group of all tenants.
    async fn demands(&self) -> Result<Vec<GroupDemand>, CallError>;

    /// What this node's disk and memory hold, for all tenants.
    async fn usage(&self) -> Result<crate::usage::Usage, CallError>;

    /// The counters of the queues of all tenants that have any, from memory only.
    fn queue_counters(&self) -> Vec<QueueCounters>;

    /// What happened to each queue of all tenants on this node.
    async fn queue_tallies(&self) -> Result<Vec<QueueTally>, CallError>;

    /// Whether this node refuses pushes because a disk is full.
    fn is_storage_full(&self) -> bool;

    /// Whether a read has found damaged data since this node started.
    fn has_met_damage(&self) -> bool;

    /// Whether writes would be faster with one shared log.
    fn advises_shared_logs(&self) -> bool;

    /// Replication and network statistics, from memory only; `None` for a single node.
    fn cluster_stats(&self) -> Option<ClusterStats>;

    /// The latest report of each live member, from memory only; empty for a single node.
    fn member_reports(&self) -> Vec<MemberReport>;
}
