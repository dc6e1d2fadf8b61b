//! The broker's [`State`].

use std::time::Duration;

use queen_api::subjects::State;
use queen_api::{
    CallError, CycleAnswer, CycleCommit, KvNamespace, KvOp, KvOutcome, KvPage, KvQuery,
    QueryStateQuery, QueryStateRow, QuerySummary, QuietClaim, QuietClaimed, Registered,
    Registration, RequestId, StatePartitions, StatePartitionsQuery, Stored, TimerChange, TimerPage,
    TimerQuery, TimerResult, TimerRow, Trace, TraceNames, TracePage, TraceQuery, WindowEnd,
    async_trait,
};
use queen_model::Flag;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_service::Node;
use queen_views as views;

use crate::service::Broker;

#[async_trait]
impl State for Broker {
    async fn kv(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, CallError> {
        if !ops.iter().any(KvOp::is_write) {
            self.shared.node.read_barrier(deadline).await?;
            if self.shared.node.lifecycle.is_standby() {
                return Box::pin(self.read_keys(tenant, ops)).await;
            }
        }
        self.shared.service.kv(tenant, ops, request, deadline).await
    }

    fn kv_expiry(
        &self,
        tenant: Tenant,
        namespace: &str,
        key: &str,
        version: u64,
    ) -> Option<Micros> {
        let state = self.shared.data.state.read();
        state.kv(tenant, namespace, key).filter(|row| row.version() == version)?.expires()
    }

    async fn kv_namespaces(&self, tenant: Tenant) -> Result<Vec<KvNamespace>, CallError> {
        self.shared.check_flag(Flag::Kv)?;
        self.shared.service.read(move |data| Ok(views::kv_namespaces(&data.views, tenant))).await
    }

    async fn kv_page(&self, query: KvQuery) -> Result<KvPage, CallError> {
        if query.tenant != queen_api::INTERNAL_TENANT {
            self.shared.check_flag(Flag::Kv)?;
        }
        let page = move |data: &queen_service::Data| {
            let mut page = views::kv_page(&data.views, &query);
            if query.namespace == queen_api::RESULTS_NAMESPACE {
                let values = page.rows.iter_mut().filter_map(|row| row.value.as_mut());
                queen_views_jobs::open_results(&data.views, values)?;
            }
            Ok(page)
        };
        self.shared.service.read(page).await
    }

    fn stored(&self, tenant: Tenant) -> Stored {
        let state = self.shared.data.state.read();
        let (keys, timers) = (state.kv_totals(tenant), state.timer_totals(tenant));
        Stored {
            keys: keys.rows,
            key_bytes: keys.bytes,
            timers: timers.rows,
            timer_bytes: timers.bytes,
        }
    }

    async fn change_timers(
        &self,
        tenant: Tenant,
        ops: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, CallError> {
        self.shared.service.change_timers(tenant, ops, request, deadline).await
    }

    async fn timer(
        &self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> Result<Option<TimerRow>, CallError> {
        self.shared.service.read(move |data| views::timer(&data.views, tenant, &queue, &key)).await
    }

    async fn list_timers(&self, query: TimerQuery) -> Result<TimerPage, CallError> {
        self.shared.service.read(move |data| Ok(views::list_timers(&data.views, &query))).await
    }

    async fn timer_count(
        &self,
        tenant: Tenant,
        queue: String,
        prefix: String,
    ) -> Result<u64, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::timer_count(&data.views, tenant, &queue, &prefix)))
            .await
    }

    async fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> Result<Registered, CallError> {
        self.shared.service.register_query(tenant, registration, deadline).await
    }

    async fn commit_cycle(
        &self,
        request: CycleCommit<'_>,
        deadline: Duration,
    ) -> Result<CycleAnswer, CallError> {
        let CycleCommit { tenant, pushes, request: id, .. } = request;
        let cycle = (request.cycle, request.flush_group, request.flush_read_at);
        self.shared.service.commit_cycle(tenant, cycle, pushes, id, deadline).await
    }

    async fn claim_quiet(
        &self,
        request: QuietClaim,
        deadline: Duration,
    ) -> Result<Option<QuietClaimed>, CallError> {
        self.claim_guarded(request, deadline).await
    }

    async fn query_state(
        &self,
        query: QueryStateQuery,
    ) -> Result<Option<Vec<QueryStateRow>>, CallError> {
        self.shared.service.read(move |data| views::query_state(&data.views, &query)).await
    }

    async fn state_partitions(
        &self,
        query: StatePartitionsQuery,
    ) -> Result<Option<StatePartitions>, CallError> {
        self.shared.service.read(move |data| Ok(views::state_partitions(&data.views, query))).await
    }

    async fn stream_queries(
        &self,
        tenant: Tenant,
        window_end: WindowEnd,
    ) -> Result<Vec<QuerySummary>, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::query_summaries(&data.views, tenant, window_end)))
            .await
    }

    fn query_source(&self, tenant: Tenant, name: &str) -> Option<String> {
        self.shared.data.state.read().query_named(tenant, name).map(|query| query.source.to_owned())
    }

    fn query_source_by_id(&self, tenant: Tenant, id: Uuid) -> Option<String> {
        let state = self.shared.data.state.read();
        state.query(id).filter(|query| query.tenant == tenant).map(|query| query.source.to_owned())
    }

    fn applied_time(&self) -> Option<Micros> {
        Some(self.shared.data.state.read().last_now())
    }

    async fn trace(
        &self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.keep_trace(trace, request, deadline).await
    }

    async fn traces(&self, query: TraceQuery) -> Result<TracePage, CallError> {
        self.shared.service.read(move |data| views::traces(&data.views, &query)).await
    }

    async fn trace_names(
        &self,
        tenant: Tenant,
        offset: usize,
        limit: usize,
    ) -> Result<TraceNames, CallError> {
        self.shared
            .service
            .read(move |data| views::trace_names(&data.views, tenant, (offset, limit)))
            .await
    }
}
