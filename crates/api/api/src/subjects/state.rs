//! KV keys, timers, stream queries and traces.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Micros, Tenant, Uuid};

use crate::{
    CallError, CycleAnswer, CycleCommit, KvNamespace, KvOp, KvOutcome, KvPage, KvQuery,
    QueryStateQuery, QueryStateRow, QuerySummary, QuietClaim, QuietClaimed, Registered,
    Registration, RequestId, StatePartitions, StatePartitionsQuery, Stored, TimerChange, TimerPage,
    TimerQuery, TimerResult, TimerRow, Trace, TraceNames, TracePage, TraceQuery, WindowEnd,
};

/// KV keys, timers, stream queries and traces.
#[async_trait]
pub trait State: Send + Sync {
    /// Carries out operations on keys, all in one step; a required condition that is lost refuses all of them.
    async fn kv(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, CallError>;

    /// When a key expires, if it still has this version.
    fn kv_expiry(&self, tenant: Tenant, namespace: &str, key: &str, version: u64)
    -> Option<Micros>;

    /// The namespaces of keys.
    async fn kv_namespaces(&self, tenant: Tenant) -> Result<Vec<KvNamespace>, CallError>;

    /// A page of keys.
    async fn kv_page(&self, query: KvQuery) -> Result<KvPage, CallError>;

    /// How much is stored beside messages, from memory only.
    fn stored(&self, tenant: Tenant) -> Stored;

    /// Sets and cancels timers; one result per operation, in order.
    async fn change_timers(
        &self,
        tenant: Tenant,
        changes: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, CallError>;

    /// A timer with its payload.
    async fn timer(
        &self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> Result<Option<TimerRow>, CallError>;

    /// A page of a queue's timers.
    async fn list_timers(&self, query: TimerQuery) -> Result<TimerPage, CallError>;

    /// How many timers of a queue have keys that begin with `prefix`.
    async fn timer_count(
        &self,
        tenant: Tenant,
        queue: String,
        prefix: String,
    ) -> Result<u64, CallError>;

    /// Registers a query of a stream processor.
    async fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> Result<Registered, CallError>;

    /// Does all of a query's cycle or nothing.
    async fn commit_cycle(
        &self,
        request: CycleCommit<'_>,
        deadline: Duration,
    ) -> Result<CycleAnswer, CallError>;

    /// Leases partitions that a query has read to the end; `None` if the query does not exist.
    async fn claim_quiet(
        &self,
        request: QuietClaim,
        deadline: Duration,
    ) -> Result<Option<QuietClaimed>, CallError>;

    /// What a query keeps for a partition, in the order of the keys' bytes; `None` without such a query or partition.
    async fn query_state(
        &self,
        query: QueryStateQuery,
    ) -> Result<Option<Vec<QueryStateRow>>, CallError>;

    /// The partitions in which a query has state; `None` if the query does not exist.
    async fn state_partitions(
        &self,
        query: StatePartitionsQuery,
    ) -> Result<Option<StatePartitions>, CallError>;

    /// A tenant's stream queries.
    async fn stream_queries(
        &self,
        tenant: Tenant,
        window_end: WindowEnd,
    ) -> Result<Vec<QuerySummary>, CallError>;

    /// The source queue of the stream query with this name, from memory only.
    fn query_source(&self, tenant: Tenant, name: &str) -> Option<String>;

    /// The source queue of the stream query with this ID, from memory only.
    fn query_source_by_id(&self, tenant: Tenant, id: Uuid) -> Option<String>;

    /// The time of the last entry that this node has applied. Every later entry has a later time.
    fn applied_time(&self) -> Option<Micros>;

    /// Stores a trace.
    async fn trace(
        &self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), CallError>;

    /// A page of traces, newest first.
    async fn traces(&self, query: TraceQuery) -> Result<TracePage, CallError>;

    /// A page of the names of traces: so many from so many on.
    async fn trace_names(
        &self,
        tenant: Tenant,
        offset: usize,
        limit: usize,
    ) -> Result<TraceNames, CallError>;
}
