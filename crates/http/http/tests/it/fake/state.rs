//! The scripted [`State`].

use std::time::Duration;

use queen_api::subjects::State;
use queen_api::{
    BatchSettled, CycleAnswer, CycleCommit, CycleDone, KvNamespace, KvOp, KvOutcome, KvPage,
    KvQuery, KvResult, PushAnswer, PushStatus, Pushes, QueryStateQuery, QueryStateRow,
    QuerySummary, QuietClaim, QuietClaimed, Registered, Registration, RequestId, StatePartitions,
    StatePartitionsQuery, Stored, TimerChange, TimerPage, TimerQuery, TimerResult, TimerRow, Trace,
    TraceNames, TracePage, TraceQuery, WindowEnd, async_trait,
};
use queen_record::ids::{Micros, Offset, Tenant, Uuid};

use super::{Called, Fake, ID};

#[async_trait]
impl State for Fake {
    async fn kv(
        &self,
        _: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        _: Duration,
    ) -> Called<KvOutcome> {
        let none = vec![KvResult::Got(None); ops.len()];
        self.keys.lock().unwrap().push(ops);
        self.requests.lock().unwrap().push(request);
        if let Some(place) = self.place_after_call.lock().unwrap().take() {
            *self.place.lock().unwrap() = Some(place);
        }
        self.key_ends.lock().unwrap().pop_front().unwrap_or(Ok(KvOutcome::Done(none)))
    }

    fn kv_expiry(&self, _: Tenant, _: &str, _: &str, _: u64) -> Option<Micros> {
        None
    }

    async fn kv_namespaces(&self, _: Tenant) -> Called<Vec<KvNamespace>> {
        Ok(self.reads.namespaces.lock().unwrap().clone())
    }

    async fn kv_page(&self, query: KvQuery) -> Called<KvPage> {
        self.reads.key_queries.lock().unwrap().push(query);
        let none = KvPage { rows: Vec::new(), is_cut: false, bytes: 0 };
        Ok(self.reads.keys.lock().unwrap().clone().unwrap_or(none))
    }

    fn stored(&self, _: Tenant) -> Stored {
        Stored { keys: 3, key_bytes: 40, timers: 2, timer_bytes: 50 }
    }

    async fn change_timers(
        &self,
        _: Tenant,
        ops: Vec<TimerChange>,
        _: RequestId,
        _: Duration,
    ) -> Called<Vec<TimerResult>> {
        let none = vec![TimerResult::Absent; ops.len()];
        self.timers.lock().unwrap().push(ops);
        self.timer_ends.lock().unwrap().pop_front().unwrap_or(Ok(none))
    }

    async fn timer(&self, _: Tenant, queue: String, key: String) -> Called<Option<TimerRow>> {
        self.reads.timer_queries.lock().unwrap().push((queue, key));
        Ok(self.reads.timers.lock().unwrap().rows.first().cloned())
    }

    async fn list_timers(&self, query: TimerQuery) -> Called<TimerPage> {
        self.reads.timer_queries.lock().unwrap().push((query.queue, format!("{:?}", query.after)));
        Ok(self.reads.timers.lock().unwrap().clone())
    }

    async fn timer_count(&self, _: Tenant, queue: String, prefix: String) -> Called<u64> {
        self.reads.timer_queries.lock().unwrap().push((queue, prefix));
        Ok(7)
    }

    async fn register(
        &self,
        _: Tenant,
        registration: Registration,
        _: Duration,
    ) -> Called<Registered> {
        self.registrations.lock().unwrap().push(registration);
        Ok(self.registered.lock().unwrap().pop_front().unwrap_or(Registered::Fresh(ID)))
    }

    async fn commit_cycle(
        &self,
        CycleCommit { cycle, pushes, .. }: CycleCommit<'_>,
        _: Duration,
    ) -> Called<CycleAnswer> {
        let Pushes::Items(items) = pushes else { panic!("a cycle pushes items") };
        let queued = |at| PushAnswer { message_id: ID, status: PushStatus::Queued(Offset(at)) };
        let count = u64::try_from(items.len()).unwrap();
        let settled = cycle.settle.as_ref().map(|_| BatchSettled { count: 3, released: true });
        let done = CycleDone { queue: "in".to_owned(), settled };
        self.cycles.lock().unwrap().push(cycle);
        let committed = CycleAnswer::Committed { done, pushes: (0..count).map(queued).collect() };
        Ok(self.cycle_ends.lock().unwrap().pop_front().unwrap_or(committed))
    }

    async fn claim_quiet(&self, _: QuietClaim, _: Duration) -> Called<Option<QuietClaimed>> {
        Ok(None)
    }

    async fn query_state(&self, query: QueryStateQuery) -> Called<Option<Vec<QueryStateRow>>> {
        self.reads.state_queries.lock().unwrap().push(query);
        Ok(self.reads.state.lock().unwrap().clone())
    }

    async fn state_partitions(&self, _: StatePartitionsQuery) -> Called<Option<StatePartitions>> {
        Ok(None)
    }

    async fn stream_queries(&self, _: Tenant, _: WindowEnd) -> Called<Vec<QuerySummary>> {
        Ok(Vec::new())
    }

    fn query_source(&self, _: Tenant, _: &str) -> Option<String> {
        None
    }

    fn query_source_by_id(&self, _: Tenant, _: Uuid) -> Option<String> {
        None
    }

    fn applied_time(&self) -> Option<Micros> {
        None
    }

    async fn trace(&self, trace: Trace, _: RequestId, _: Duration) -> Called<()> {
        self.traces.lock().unwrap().push(trace);
        Ok(())
    }

    async fn traces(&self, query: TraceQuery) -> Called<TracePage> {
        self.reads.trace_queries.lock().unwrap().push(query);
        Ok(self.reads.traces.lock().unwrap().clone())
    }

    async fn trace_names(&self, _: Tenant, _: usize, _: usize) -> Called<TraceNames> {
        Ok(self.reads.trace_names.lock().unwrap().clone())
    }
}
