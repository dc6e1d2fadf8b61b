//! The reads of the front door: each runs off the serving threads, over the applied state.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{
    BrowseRequest, BusyPartitions, CallError, Changed, ChangedQuery, DeadLetterRequest,
    FETCH_WAIT_MAX, FetchRequest, FetchedMessages, GroupOnQueue, GroupSummary, KvNamespace, KvPage,
    KvQuery, Label, LabelSummary, LagRequest, LaggingCursor, ListedLetters, OffsetFound,
    OffsetQuery, Overview, PartitionRef, Position, QueryStateQuery, QueryStateRow, QueueDepth,
    QueueDetail, QueueLiveness, QueueSummary, QueueTally, Reads, SearchRequest, Stored, TimerPage,
    TimerQuery, TimerRow, TraceNames, TracePage, TraceQuery,
};
use queen_api::{ConsumerActivity, PartitionLag, SearchHits};
use queen_api::{GroupResults, WorkQuery, WorkReport, WorkerReport};
use queen_api::{History, LagReport, Limited, MessageList, MessageReport, QueueTotals};
use queen_api::{KeyPage, KeyQuery, OutcomeQuery, QueueCounters, Selection, Uncompleted};
use queen_model::Flag;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_views::arrivals::Waiter;
use queen_views::{self as views, Fetch};
use tokio::time::{Instant, timeout_at};

use super::Broker;

impl Broker {
    /// Sets the number of cursors above which [`LagReport::exceeds_cursor_limit`] is set.
    pub fn set_lag_cursors_max(&self, cursors: u64) {
        self.shared.data.views.set_lag_cursors_max(cursors);
    }

    /// Reads on as far as there are messages.
    async fn pass(&self, mut fetch: Fetch) -> Result<Fetch, CallError> {
        self.shared.service.read(move |data| fetch.pass(&data.views).map(|()| fetch)).await
    }
}

impl Reads for Broker {
    async fn queues(&self, tenant: Tenant, counts: bool) -> Result<Vec<QueueSummary>, CallError> {
        self.shared.service.read(move |data| views::queues(&data.views, tenant, counts)).await
    }

    async fn state_partitions(
        &self,
        query: queen_api::StatePartitionsQuery,
    ) -> Result<Option<queen_api::StatePartitions>, CallError> {
        self.shared.service.read(move |data| Ok(views::state_partitions(&data.views, query))).await
    }

    async fn stream_queries(
        &self,
        tenant: Tenant,
        window_end: queen_api::WindowEnd,
    ) -> Result<Vec<queen_api::QuerySummary>, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::query_summaries(&data.views, tenant, window_end)))
            .await
    }

    async fn consumer_activity(&self, tenant: Tenant) -> Result<ConsumerActivity, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::consumer_activity(&data.views, tenant)))
            .await
    }

    async fn workers(&self, query: WorkQuery) -> Result<WorkerReport, CallError> {
        self.list_workers(query).await
    }

    async fn work(&self, query: WorkQuery) -> Result<WorkReport, CallError> {
        self.report_work(query).await
    }

    fn group_results(&self) -> Vec<(Tenant, String, String, GroupResults)> {
        self.all_group_results()
    }

    fn is_storage_full(&self) -> bool {
        self.shared.node.is_full()
    }

    async fn explain_lag(
        &self,
        LagRequest { query, scope, .. }: LagRequest,
    ) -> Result<Limited<Vec<PartitionLag>>, CallError> {
        self.shared.renew_reached_limits(Some(query.tenant), query.queue.clone()).await?;
        let service = &self.shared.service;
        service.read(move |data| views::partition_lag(&data.views, &query, &scope)).await
    }

    async fn keys(&self, query: KeyQuery) -> Result<KeyPage, CallError> {
        let usage = self.shared.scan_limits(Some(query.tenant), query.queue.clone(), true).await?;
        let refused = self.refused_pushes(query.tenant);
        let service = &self.shared.service;
        service.read(move |data| views::key_page(&data.views, &query, &refused, &usage)).await
    }

    async fn keys_in(&self, selection: Selection) -> Result<Limited<Vec<String>>, CallError> {
        self.shared.service.read(move |data| Ok(views::keys_in(&data.views, &selection))).await
    }

    async fn consumed_in(
        &self,
        selection: Selection,
        group: String,
        from: Option<Micros>,
    ) -> Result<Option<u64>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::consumed_in(&data.views, &selection, &group, from)).await
    }

    fn queue_counters(&self) -> Vec<QueueCounters> {
        let _fatal = queen_api::panic::fatal();
        let state = self.shared.data.state.read();
        let of_traces: BTreeSet<_> =
            views::trace_queue::all(&state).map(|it| it.1.tenant).collect();
        let mut counters = self.shared.tallies.counters(&state);
        counters.retain(|queue| !of_traces.contains(&queue.tenant));
        counters
    }

    fn count_fetched(&self, tenant: Tenant, queue: &str, records: u64) {
        let _fatal = queen_api::panic::fatal();
        if let Some(queue) = self.shared.data.state.read().queue(tenant, queue) {
            self.shared.tallies.delivered(queue.number, records);
        }
    }

    fn foreign_backups(&self) -> u64 {
        self.shared.service.foreign_backups()
    }

    fn last_backup(&self) -> Option<Micros> {
        self.shared.service.last_backup()
    }

    async fn search_messages(
        &self,
        SearchRequest { query, scope, .. }: SearchRequest,
    ) -> Result<Option<SearchHits>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::search_messages(&data.views, &query, &scope)).await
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

    fn dead_letter_counts(&self) -> Vec<(Tenant, String, u64)> {
        let state = self.shared.data.state.read();
        let queues = state.all_queues().filter(|queue| queue.dead_letter_count() > 0);
        queues
            .map(|queue| (queue.tenant, queue.name.to_string(), queue.dead_letter_count()))
            .collect()
    }

    async fn queue_tallies(&self) -> Result<Vec<QueueTally>, CallError> {
        let tallies = self.shared.tallies.clone();
        self.shared
            .service
            .read(move |data| {
                let _fatal = queen_api::panic::fatal();
                Ok(tallies.all(&data.state.read()))
            })
            .await
    }

    async fn liveness(&self, tenant: Tenant) -> Result<Vec<QueueLiveness>, CallError> {
        self.shared.service.read(move |data| views::liveness(&data.views, tenant)).await
    }

    async fn queue(
        &self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> Result<Option<(QueueDetail, QueueTotals)>, CallError> {
        self.shared
            .service
            .read(move |data| views::queue(&data.views, tenant, &queue, partitions_max))
            .await
    }

    async fn list_dead_letters(
        &self,
        DeadLetterRequest { query, scope, .. }: DeadLetterRequest,
    ) -> Result<ListedLetters, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::list_dead_letters(&data.views, &query, &scope)).await
    }

    async fn find_job(&self, query: queen_api::JobQuery) -> Result<queen_api::JobPage, CallError> {
        self.shared.renew_reached_limits(Some(query.tenant), query.queue.clone()).await?;
        self.shared.service.read(move |data| views::find_job(&data.views, &query)).await
    }

    async fn message_report(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageReport>, CallError> {
        self.shared
            .service
            .read(move |data| {
                views::message_report(&data.views, tenant, partition, &transaction_id)
            })
            .await
    }

    async fn list_messages(
        &self,
        BrowseRequest { query, scope }: BrowseRequest,
    ) -> Result<Limited<MessageList>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::list_messages(&data.views, &query, &scope)).await
    }

    fn partition_numbers(
        &self,
        tenant: Tenant,
        uuids: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, PartitionId> {
        views::partition_numbers(&self.shared.data.views, tenant, uuids)
    }

    async fn kv_namespaces(&self, tenant: Tenant) -> Result<Vec<KvNamespace>, CallError> {
        self.shared.check_flag(Flag::Kv)?;
        self.shared.service.read(move |data| Ok(views::kv_namespaces(&data.views, tenant))).await
    }

    async fn kv_page(&self, query: KvQuery) -> Result<KvPage, CallError> {
        if query.tenant != queen_api::INTERNAL_TENANT {
            self.shared.check_flag(Flag::Kv)?;
        }
        self.shared.service.read(move |data| Ok(views::kv_page(&data.views, &query))).await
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

    async fn query_state(
        &self,
        query: QueryStateQuery,
    ) -> Result<Option<Vec<QueryStateRow>>, CallError> {
        self.shared.service.read(move |data| views::query_state(&data.views, &query)).await
    }

    fn partition_names(&self, tenant: Tenant, id: PartitionId) -> Option<(String, String)> {
        let found = views::traced(&self.shared.data.views, tenant, PartitionRef::Number(id));
        found.map(|(_, queue, name)| (queue, name))
    }

    fn is_consumer(&self, tenant: Tenant, queue: &str, group: &str) -> bool {
        let state = self.shared.data.state.read();
        state
            .queue(tenant, queue)
            .and_then(|queue| queue.group(group))
            .is_some_and(queen_state::Group::is_consumer)
    }

    fn applied_time(&self) -> Option<Micros> {
        Some(self.shared.data.state.read().last_now())
    }

    fn subscribed_at(&self, tenant: Tenant, queue: &str, group: &str) -> Option<Micros> {
        let state = self.shared.data.state.read();
        Some(state.queue(tenant, queue)?.group(group)?.subscription.as_ref()?.registered)
    }

    fn numbered_bounds_since(
        &self,
        tenant: Tenant,
        queue: &str,
        numbers: &[i32],
        time: Micros,
    ) -> Vec<Option<queen_api::Bounds>> {
        let since = |number: &i32| {
            let state = self.shared.data.state.read();
            let id = state.partition_named(state.queue(tenant, queue)?, &number.to_string());
            let Some(row) = id.and_then(|id| state.partition(id)) else {
                return Some(queen_api::Bounds::default());
            };
            let (log_start, high_watermark) = (row.log_start().0, row.next_offset().0);
            (log_start == high_watermark || row.is_all_since(time))
                .then_some(queen_api::Bounds { log_start, high_watermark })
        };
        numbers.iter().map(since).collect()
    }

    fn history(&self) -> History {
        // It is cleared after the entry is applied, so it is read before the state.
        let lifecycle = &self.shared.node.lifecycle;
        let is_restoring = lifecycle.is_restoring.load(std::sync::atomic::Ordering::Acquire)
            && lifecycle.is_planning();
        let state = self.shared.data.state.read();
        History {
            truncations: state.truncations().collect(),
            is_truncating: is_restoring,
            is_standby: lifecycle.cluster.get().is_some()
                && state.link().is_some_and(queen_model::Link::refuses_writes),
            role_since: state.link().map(|link| link.since),
        }
    }

    fn is_standby_cluster(&self) -> bool {
        self.shared.node.lifecycle.is_standby()
    }

    fn queue_options(&self, tenant: Tenant, queue: &str) -> Option<queen_model::QueueOptions> {
        self.shared.data.state.read().queue(tenant, queue).map(|queue| queue.options.clone())
    }

    fn queue_definition(&self, tenant: Tenant, queue: &str) -> Option<queen_api::QueueDefinition> {
        let state = self.shared.data.state.read();
        let queue = state.queue(tenant, queue)?;
        Some(queen_api::QueueDefinition {
            id: queue.id,
            created: queue.created,
            options: queue.options.clone(),
        })
    }

    fn queue_names(&self, tenant: Tenant, ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String> {
        let state = self.shared.data.state.read();
        let queues = state.queues(tenant).filter(|queue| ids.contains(&queue.id));
        queues.map(|queue| (queue.id, queue.name.to_string())).collect()
    }

    fn numbered_bounds(
        &self,
        tenant: Tenant,
        queue: &str,
        numbers: &[i32],
    ) -> Vec<queen_api::Bounds> {
        views::numbered_bounds(&self.shared.data.views, tenant, queue, numbers)
    }

    fn numbered_readable(
        &self,
        tenant: Tenant,
        queue: &str,
        readers: &[(i32, u64)],
    ) -> Vec<queen_api::Readable> {
        views::numbered_readable(&self.shared.data.views, tenant, queue, readers)
    }

    fn is_transaction_open(&self, tenant: Tenant, id: queen_model::OpenTransactionId) -> bool {
        self.shared.data.state.read().open_transaction(id).is_some_and(|open| open.tenant == tenant)
    }

    fn open_transactions(
        &self,
        tenant: Tenant,
        query: queen_api::OpenTransactionQuery<'_>,
    ) -> Vec<queen_api::OpenTransactionView> {
        views::open_transactions(&self.shared.data.views, tenant, query)
    }

    fn kafka_row(&self, tenant: Tenant, key: &str) -> Option<queen_api::KvRead> {
        let (now, state) = (self.shared.data.clock.now(), self.shared.data.state.read());
        let row = state.kv(tenant, queen_api::kafka::NAMESPACE, key)?;
        row.expires().is_none_or(|at| at > now).then(|| queen_api::KvRead {
            key: key.to_owned(),
            value: Some(row.value().to_vec().into()),
            version: row.version(),
            expires: row.expires(),
            updated: row.updated(),
        })
    }

    fn query_source_by_id(&self, tenant: Tenant, id: Uuid) -> Option<String> {
        let state = self.shared.data.state.read();
        state.query(id).filter(|query| query.tenant == tenant).map(|query| query.source.to_owned())
    }

    fn query_source(&self, tenant: Tenant, name: &str) -> Option<String> {
        self.shared.data.state.read().query_named(tenant, name).map(|query| query.source.to_owned())
    }

    async fn locate_letter(
        &self,
        tenant: Tenant,
        letter: queen_api::LetterRef,
    ) -> Result<Option<queen_api::LetterOrigin>, CallError> {
        self.shared.service.letter_origin(tenant, letter).await
    }

    async fn traced(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
    ) -> Result<Option<(PartitionId, String, String)>, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::traced(&data.views, tenant, partition)))
            .await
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

    async fn depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
        partitions_max: usize,
    ) -> Result<Option<QueueDepth>, CallError> {
        self.shared
            .service
            .read(move |data| {
                views::depth(&data.views, tenant, &queue, group.as_deref(), partitions_max)
            })
            .await
    }

    async fn busy_partitions(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> Result<BusyPartitions, CallError> {
        self.shared
            .service
            .read(move |data| views::busy(&data.views, tenant, queue.as_deref(), limit))
            .await
    }

    async fn labels(&self, tenant: Tenant, label: Label) -> Result<Vec<LabelSummary>, CallError> {
        self.shared.service.read(move |data| views::labels(&data.views, tenant, label)).await
    }

    async fn overview(&self, tenant: Tenant) -> Result<Overview, CallError> {
        self.shared.service.read(move |data| views::overview(&data.views, tenant)).await
    }

    async fn groups(&self, tenant: Tenant) -> Result<Vec<GroupSummary>, CallError> {
        self.shared.service.read(move |data| views::groups(&data.views, tenant)).await
    }

    async fn group(
        &self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> Result<Vec<Limited<GroupOnQueue>>, CallError> {
        self.shared
            .service
            .read(move |data| views::group(&data.views, tenant, &group, cursors_max))
            .await
    }

    async fn lagging(
        &self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> Result<Limited<Vec<LaggingCursor>>, CallError> {
        self.shared
            .service
            .read(move |data| views::lagging(&data.views, tenant, seconds_min, limit))
            .await
    }

    async fn lag_report(&self) -> Result<LagReport, CallError> {
        views::recent_lag_report(&self.shared.data.views, std::time::Duration::from_millis(500))
            .await
    }

    async fn outcomes(
        &self,
        tenant: Tenant,
        queries: Vec<OutcomeQuery>,
    ) -> Result<Vec<Option<Uncompleted>>, CallError> {
        self.shared.service.read(move |data| views::outcomes(&data.views, tenant, &queries)).await
    }

    async fn positions(
        &self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> Result<Vec<Position>, CallError> {
        self.shared
            .service
            .read(move |data| match partitions {
                Some(partitions) => views::positions_in(&data.views, tenant, &group, partitions),
                None => views::positions(&data.views, tenant, &group),
            })
            .await
    }

    async fn fetch(&self, request: FetchRequest) -> Result<Vec<FetchedMessages>, CallError> {
        let until = Instant::now() + request.wait.min(FETCH_WAIT_MAX);
        let waits = !request.wait.is_zero();
        let earliest = self.shared.arrivals.topic_wake().map(|after| Instant::now() + after);
        let mut fetch = self.pass(Fetch::new(request)).await?;
        let mut waiter: Option<Waiter> = None;
        let mut is_queue_written = false;
        while waits && !fetch.is_enough() && !self.shared.arrivals.is_stopped() {
            let watched = fetch.watched(earliest.is_some() && fetch.is_empty());
            match &waiter {
                Some(waiter) if waiter.watched() == watched => {
                    let early = earliest.filter(|_| is_queue_written);
                    let until = early.map_or(until, |early| early.min(until));
                    // On a busy queue a wake is always pending, and the timeout alone would never fire.
                    if Instant::now() >= until || timeout_at(until, waiter.woken()).await.is_err() {
                        break;
                    }
                }
                // What arrived before the registration is read by one more pass.
                _ => match self.shared.arrivals.wait_for(watched) {
                    Some(registered) => waiter = Some(registered),
                    None => break,
                },
            }
            // Read before the pass, which therefore sees the write if it was to a requested partition.
            is_queue_written = waiter.as_ref().is_some_and(Waiter::is_queue_written);
            fetch = self.pass(fetch).await?;
        }
        let unmarked = fetch.unmarked(&self.shared.data.views);
        if !unmarked.is_empty() {
            Box::pin(self.shared.service.mark_read_by_offset(unmarked)).await;
        }
        Ok(fetch.into_messages())
    }

    async fn offsets(
        &self,
        tenant: Tenant,
        queries: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetFound>, CallError> {
        self.shared.service.read(move |data| views::offsets(&data.views, tenant, &queries)).await
    }

    async fn changed(
        &self,
        tenant: Tenant,
        queries: Vec<ChangedQuery>,
    ) -> Result<Changed, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::changed(&data.views, tenant, &queries)))
            .await
    }
}
