//! The scripted broker's reads.

use std::sync::Mutex;

use queen_api::{
    Bounds, BrowseRequest, BusyPartitions, CallError, Changed, ChangedQuery, ConsumerActivity,
    DeadLetterQuery, DeadLetterRequest, FetchRequest, FetchedMessages, GroupOnQueue, GroupSummary,
    KvNamespace, KvPage, KvQuery, KvRead, Label, LabelSummary, LagReport, LagRequest,
    LaggingCursor, LetterOrigin, LetterRef, Limited, ListedLetters, MessageList, MessageQuery,
    MessageReport, OffsetFound, OffsetQuery, Overview, PartitionLag, PartitionRef, Position,
    QueryStateQuery, QueryStateRow, QuerySummary, QueueDepth, QueueDetail, QueueLiveness,
    QueueSummary, QueueTally, QueueTotals, Reads, SearchHits, SearchRequest, StatePartitions,
    StatePartitionsQuery, Stored, TimerPage, TimerQuery, TimerRow, TraceNames, TracePage,
    TraceQuery, WindowEnd,
};
use queen_api::{KeyPage, KeyQuery, OutcomeQuery, QueueCounters, Selection, Uncompleted};
use queen_model::{Partitions, QueueOptions};
use queen_record::ids::{Micros, PartitionId, Tenant};

use crate::fake::{Called, Fake, unscripted};

/// Queues and partitions.
pub(crate) type Places = Vec<(String, String)>;

/// What each read answers, and what it was asked.
#[derive(Default)]
pub(crate) struct FakeReads {
    pub(crate) queues: Mutex<Vec<QueueSummary>>,
    pub(crate) queue: Mutex<Option<QueueDetail>>,
    pub(crate) letters: Mutex<ListedLetters>,
    pub(crate) letter_queries: Mutex<Vec<DeadLetterQuery>>,
    pub(crate) message: Mutex<Option<MessageReport>>,
    pub(crate) messages: Mutex<Vec<(PartitionRef, String)>>,
    pub(crate) page: Mutex<MessageList>,
    pub(crate) page_queries: Mutex<Vec<MessageQuery>>,
    pub(crate) depth: Mutex<Option<QueueDepth>>,
    pub(crate) depth_queries: Mutex<Vec<(String, Option<String>)>>,
    pub(crate) busy: Mutex<BusyPartitions>,
    pub(crate) busy_queries: Mutex<Vec<(Option<String>, usize)>>,
    pub(crate) labels: Mutex<Vec<LabelSummary>>,
    pub(crate) liveness: Mutex<Vec<QueueLiveness>>,
    pub(crate) overview: Mutex<Overview>,
    pub(crate) groups: Mutex<Vec<GroupSummary>>,
    pub(crate) group: Mutex<Vec<GroupOnQueue>>,
    pub(crate) lagging: Mutex<Vec<LaggingCursor>>,
    pub(crate) lagging_queries: Mutex<Vec<i64>>,
    pub(crate) positions: Mutex<Vec<Position>>,
    pub(crate) position_queries: Mutex<Vec<(String, Option<Places>)>>,
    pub(crate) fetched: Mutex<Vec<FetchedMessages>>,
    pub(crate) fetches: Mutex<Vec<FetchRequest>>,
    pub(crate) offsets: Mutex<Vec<OffsetFound>>,
    pub(crate) offset_queries: Mutex<Vec<OffsetQuery>>,
    pub(crate) namespaces: Mutex<Vec<KvNamespace>>,
    pub(crate) keys: Mutex<Option<KvPage>>,
    pub(crate) key_queries: Mutex<Vec<KvQuery>>,
    pub(crate) timers: Mutex<TimerPage>,
    pub(crate) timer_queries: Mutex<Vec<(String, String)>>,
    pub(crate) state_queries: Mutex<Vec<QueryStateQuery>>,
    pub(crate) state: Mutex<Option<Vec<QueryStateRow>>>,
    pub(crate) traces: Mutex<TracePage>,
    pub(crate) trace_names: Mutex<TraceNames>,
    pub(crate) trace_queries: Mutex<Vec<TraceQuery>>,
    pub(crate) changed: Mutex<Option<Changed>>,
    pub(crate) changed_queries: Mutex<Vec<ChangedQuery>>,
}

/// Records a scope of one partition in its query. The tests of other scopes use a real broker.
fn narrow(partition: &mut Option<String>, scope: Partitions) {
    match scope {
        Partitions::All => {}
        Partitions::One(name) => *partition = Some(name),
        other => panic!("{other:?} is not scripted"),
    }
}

impl Reads for Fake {
    unscripted! {
        [async] keys(KeyQuery) -> Called<KeyPage> = Err(CallError::Internal("the fake has no keys".to_owned()));
        [async] keys_in(Selection) -> Called<Limited<Vec<String>>> = Ok(Limited { value: Vec::new(), truncated: false });
        [async] consumed_in(Selection, String, Option<Micros>) -> Called<Option<u64>> = Ok(None);
        [async] find_job(queen_api::JobQuery) -> Called<queen_api::JobPage> = Ok(queen_api::JobPage::default());
        [async] outcomes(Tenant, Vec<OutcomeQuery>) -> Called<Vec<Option<Uncompleted>>> = Ok(Vec::new());
        [] foreign_backups() -> u64 = 0;
        [] last_backup() -> Option<Micros> = None;
        [] count_fetched(Tenant, &str, u64) -> () = ();
        [] queue_counters() -> Vec<QueueCounters> = Vec::new();
        [] stored(Tenant) -> Stored = Stored { keys: 3, key_bytes: 40, timers: 2, timer_bytes: 50 };
        [] dead_letter_counts() -> Vec<(Tenant, String, u64)> =
            vec![(Tenant::DEFAULT, "a\"b".to_owned(), 3)];
        [async] queue_tallies() -> Called<Vec<QueueTally>> = Ok(Vec::new());
        [] partition_numbers(Tenant, &std::collections::BTreeSet<queen_record::ids::Uuid>)
            -> std::collections::BTreeMap<queen_record::ids::Uuid, PartitionId> =
            std::collections::BTreeMap::new();
    }

    async fn queues(&self, _: Tenant, counts: bool) -> Called<Vec<QueueSummary>> {
        let mut queues = self.reads.queues.lock().unwrap().clone();
        if !counts {
            for queue in &mut queues {
                queue.counts = None;
            }
        }
        Ok(queues)
    }

    fn queue_options(&self, _: Tenant, _: &str) -> Option<QueueOptions> {
        Some(self.options.lock().unwrap().clone())
    }

    async fn liveness(&self, _: Tenant) -> Called<Vec<QueueLiveness>> {
        Ok(self.reads.liveness.lock().unwrap().clone())
    }

    async fn kv_namespaces(&self, _: Tenant) -> Called<Vec<KvNamespace>> {
        Ok(self.reads.namespaces.lock().unwrap().clone())
    }

    async fn kv_page(&self, query: KvQuery) -> Called<KvPage> {
        self.reads.key_queries.lock().unwrap().push(query);
        let none = KvPage { rows: Vec::new(), is_cut: false, bytes: 0 };
        Ok(self.reads.keys.lock().unwrap().clone().unwrap_or(none))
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

    async fn queue(
        &self,
        _: Tenant,
        _: String,
        _: usize,
    ) -> Called<Option<(QueueDetail, QueueTotals)>> {
        let consumed = self.reads.groups.lock().unwrap().iter().map(|group| group.consumed).sum();
        let totals = QueueTotals { consumed, age_seconds: 0 };
        Ok(self.reads.queue.lock().unwrap().clone().map(|detail| (detail, totals)))
    }

    async fn list_dead_letters(&self, request: DeadLetterRequest) -> Called<ListedLetters> {
        let DeadLetterRequest { mut query, scope, .. } = request;
        narrow(&mut query.partition, scope);
        self.reads.letter_queries.lock().unwrap().push(query);
        Ok(self.reads.letters.lock().unwrap().clone())
    }

    async fn message_report(
        &self,
        _: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Called<Option<MessageReport>> {
        self.reads.messages.lock().unwrap().push((partition, transaction_id));
        Ok(self.reads.message.lock().unwrap().clone())
    }

    async fn list_messages(&self, request: BrowseRequest) -> Called<Limited<MessageList>> {
        let mut query = request.query;
        narrow(&mut query.partition, request.scope);
        self.reads.page_queries.lock().unwrap().push(query);
        Ok(Limited::whole(self.reads.page.lock().unwrap().clone()))
    }

    async fn query_state(&self, query: QueryStateQuery) -> Called<Option<Vec<QueryStateRow>>> {
        self.reads.state_queries.lock().unwrap().push(query);
        Ok(self.reads.state.lock().unwrap().clone())
    }

    async fn traced(
        &self,
        _: Tenant,
        partition: PartitionRef,
    ) -> Called<Option<(PartitionId, String, String)>> {
        let PartitionRef::Number(partition) = partition else { return Ok(None) };
        let place = (partition, "in".to_owned(), "p".to_owned());
        Ok((partition != PartitionId(404)).then_some(place))
    }

    async fn traces(&self, query: TraceQuery) -> Called<TracePage> {
        self.reads.trace_queries.lock().unwrap().push(query);
        Ok(self.reads.traces.lock().unwrap().clone())
    }

    async fn trace_names(&self, _: Tenant, _: usize, _: usize) -> Called<TraceNames> {
        Ok(self.reads.trace_names.lock().unwrap().clone())
    }

    async fn depth(
        &self,
        _: Tenant,
        queue: String,
        group: Option<String>,
        _: usize,
    ) -> Called<Option<QueueDepth>> {
        self.reads.depth_queries.lock().unwrap().push((queue, group));
        Ok(self.reads.depth.lock().unwrap().clone())
    }

    async fn busy_partitions(
        &self,
        _: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Called<BusyPartitions> {
        self.reads.busy_queries.lock().unwrap().push((queue, limit));
        Ok(self.reads.busy.lock().unwrap().clone())
    }

    async fn labels(&self, _: Tenant, _: Label) -> Called<Vec<LabelSummary>> {
        Ok(self.reads.labels.lock().unwrap().clone())
    }

    async fn overview(&self, _: Tenant) -> Called<Overview> {
        Ok(self.reads.overview.lock().unwrap().clone())
    }

    async fn groups(&self, _: Tenant) -> Called<Vec<GroupSummary>> {
        Ok(self.reads.groups.lock().unwrap().clone())
    }

    async fn group(&self, _: Tenant, _: String, _: usize) -> Called<Vec<Limited<GroupOnQueue>>> {
        Ok(self.reads.group.lock().unwrap().iter().cloned().map(Limited::whole).collect())
    }

    async fn lagging(
        &self,
        _: Tenant,
        seconds_min: i64,
        _: usize,
    ) -> Called<Limited<Vec<LaggingCursor>>> {
        self.reads.lagging_queries.lock().unwrap().push(seconds_min);
        Ok(Limited::whole(self.reads.lagging.lock().unwrap().clone()))
    }

    async fn positions(
        &self,
        _: Tenant,
        group: String,
        partitions: Option<Places>,
    ) -> Called<Vec<Position>> {
        self.reads.position_queries.lock().unwrap().push((group, partitions));
        Ok(self.reads.positions.lock().unwrap().clone())
    }

    async fn fetch(&self, request: FetchRequest) -> Called<Vec<FetchedMessages>> {
        self.reads.fetches.lock().unwrap().push(request);
        Ok(self.reads.fetched.lock().unwrap().clone())
    }

    async fn offsets(&self, _: Tenant, queries: Vec<OffsetQuery>) -> Called<Vec<OffsetFound>> {
        self.reads.offset_queries.lock().unwrap().extend(queries);
        Ok(self.reads.offsets.lock().unwrap().clone())
    }

    async fn changed(&self, _: Tenant, queries: Vec<ChangedQuery>) -> Called<Changed> {
        self.reads.changed_queries.lock().unwrap().extend(queries);
        let none = Changed { safe_time: Micros(0), pages: Vec::new() };
        Ok(self.reads.changed.lock().unwrap().clone().unwrap_or(none))
    }

    async fn lag_report(&self) -> Called<LagReport> {
        let groups = self.reads.groups.lock().unwrap().clone();
        let groups = groups.into_iter().map(|group| (Tenant::DEFAULT, group)).collect();
        Ok(LagReport { groups, ..LagReport::default() })
    }

    // No test scripts the following reads. They find nothing, except that every group consumes.
    unscripted! {
        [async] state_partitions(StatePartitionsQuery) -> Called<Option<StatePartitions>> =
            Ok(None);
        [] applied_time() -> Option<Micros> = None;
        [async] stream_queries(Tenant, WindowEnd) -> Called<Vec<QuerySummary>> = Ok(Vec::new());
        [async] consumer_activity(Tenant) -> Called<ConsumerActivity> =
            Ok(ConsumerActivity::default());
        [async] workers(queen_api::WorkQuery) -> Called<queen_api::WorkerReport> =
            Ok(queen_api::WorkerReport::default());
        [async] work(queen_api::WorkQuery) -> Called<queen_api::WorkReport> =
            Ok(queen_api::WorkReport::default());
        [] group_results() -> Vec<(Tenant, String, String, queen_api::GroupResults)> = Vec::new();
        [] is_storage_full() -> bool = false;
        [async] explain_lag(LagRequest) -> Called<Limited<Vec<PartitionLag>>> =
            Ok(Limited::whole(Vec::new()));
        [async] search_messages(SearchRequest) -> Called<Option<SearchHits>> = Ok(None);
        [async] locate_letter(Tenant, LetterRef) -> Called<Option<LetterOrigin>> = Ok(None);
        [] partition_names(Tenant, PartitionId) -> Option<(String, String)> = None;
        [] is_consumer(Tenant, &str, &str) -> bool = true;
        [] queue_definition(Tenant, &str) -> Option<queen_api::QueueDefinition> = None;
        [] queue_names(Tenant, &std::collections::BTreeSet<queen_record::ids::Uuid>)
            -> std::collections::BTreeMap<queen_record::ids::Uuid, String> = std::collections::BTreeMap::new();
        [] numbered_readable(Tenant, &str, &[(i32, u64)]) -> Vec<queen_api::Readable> = Vec::new();
        [] is_transaction_open(Tenant, queen_model::OpenTransactionId) -> bool = false;
        [] open_transactions(Tenant, queen_api::OpenTransactionQuery<'_>) -> Vec<queen_api::OpenTransactionView> = Vec::new();
        [] subscribed_at(Tenant, &str, &str) -> Option<Micros> = None;
        [] numbered_bounds_since(Tenant, &str, &[i32], Micros) -> Vec<Option<Bounds>> = Vec::new();
        [] history() -> queen_api::History = queen_api::History::default();
        [] is_standby_cluster() -> bool = false;
        [] kafka_row(Tenant, &str) -> Option<KvRead> = None;
        [] query_source(Tenant, &str) -> Option<String> = None;
        [] query_source_by_id(Tenant, queen_record::ids::Uuid) -> Option<String> = None;
    }

    fn numbered_bounds(&self, _: Tenant, _: &str, numbers: &[i32]) -> Vec<Bounds> {
        vec![Bounds::default(); numbers.len()]
    }
}
