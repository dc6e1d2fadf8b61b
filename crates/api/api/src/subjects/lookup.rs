//! Searches for jobs and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{PartitionId, Tenant, Uuid};

use crate::{
    CallError, JobPage, JobPlace, JobQuery, KeyPage, KeyQuery, Limited, OutcomeQuery, RunningState,
    SearchHits, SearchRequest, Selection, Uncompleted,
};

/// Searches for jobs and partitions.
#[async_trait]
pub trait Lookup: Send + Sync {
    /// One step of a message search; `None` if the query names a queue that does not exist.
    async fn search_messages(
        &self,
        request: SearchRequest,
    ) -> Result<Option<SearchHits>, CallError>;

    /// One step of the lookup of a job. Only the leader knows who is polling.
    async fn find_job(&self, query: JobQuery) -> Result<JobPage, CallError>;

    /// One answer for each query, which is `None` if the group has completed the message or still can.
    async fn outcomes(
        &self,
        tenant: Tenant,
        queries: Vec<OutcomeQuery>,
    ) -> Result<Vec<Option<Uncompleted>>, CallError>;

    /// Whether each job has been cancelled, and on request its checkpoint.
    async fn running_jobs(
        &self,
        tenant: Tenant,
        jobs: Vec<JobPlace>,
        with_checkpoints: bool,
        deadline: Duration,
    ) -> Result<Vec<RunningState>, CallError>;

    /// The queue and name of a partition of this tenant, from memory only.
    fn partition_names(&self, tenant: Tenant, id: PartitionId) -> Option<(String, String)>;

    /// The numbers of a tenant's partitions with these UUIDs, from memory only. Those that do not exist are left out.
    fn partition_numbers(
        &self,
        tenant: Tenant,
        uuids: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, PartitionId>;

    /// A page of keys with their backlogs. Only the leader knows who is polling, and what it refused.
    async fn keys(&self, query: KeyQuery) -> Result<KeyPage, CallError>;

    /// The first 100 keys of the selected partitions, by name. Without a separator, a key is a
    /// partition.
    async fn keys_in(&self, selection: Selection) -> Result<Limited<Vec<String>>, CallError>;
}
