//! Brokers of third parties, written against earlier releases.
#![expect(deprecated, reason = "the subject of these tests")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use queen_access::{Error, Grants, Scoped};
use queen_api::ephemeral::*;
use queen_api::*;
use queen_http::{App, ServeOptions};
use queen_model::{EphemeralOptions, Flag, Flags, OptionChanges, OptionsPatch, Partitions, Patch};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

const DEADLINE: Duration = Duration::from_secs(1);

/// Methods with their released signatures that these tests do not call.
macro_rules! unused {
    ($([$($async:ident)?] $name:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        $($async)? fn $name(&self, $(_: $argument),*) -> $result {
            panic!("no test calls {}", stringify!($name))
        }
    )*};
}

/// The methods that every release has required, and none has superseded.
macro_rules! required {
    (Api) => { unused! {
        [async] place(Duration) -> Place;
        [async] may_read(Duration) -> bool;
        [async] backup() -> Result<Backup, CallError>;
        [async] kv(Tenant, Vec<KvOp>, RequestId, Duration) -> Result<KvOutcome, CallError>;
        [async] delete_queue(Tenant, String, Duration) -> Result<bool, CallError>;
        [async] delete_group(Tenant, String, Option<String>, bool, Duration) -> Result<GroupDeleted, CallError>;
        [async] delete_letters(Tenant, LetterSelect, Duration) -> Result<u64, CallError>;
        [async] resubscribe(Tenant, String, Micros, Duration) -> Result<u64, CallError>;
        [async] seek(Seek, Duration) -> Result<Option<u64>, CallError>;
        [async] register(Tenant, Registration, Duration) -> Result<Registered, CallError>;
        [async] trace(Trace, RequestId, Duration) -> Result<(), CallError>;
        [] health() -> Health;
        [] members() -> Option<Members>;
        [async] compare_members(Duration) -> Result<Compared, MembersError>;
        [async] change_members(MembersChange, Duration) -> Result<(), MembersError>;
    }};
    (Reads) => { unused! {
        [async] queues(Tenant, bool) -> Result<Vec<QueueSummary>, CallError>;
        [] stored(Tenant) -> Stored;
        [] dead_letter_counts() -> Vec<(Tenant, String, u64)>;
        [async] queue_tallies() -> Result<Vec<QueueTally>, CallError>;
        [async] liveness(Tenant) -> Result<Vec<QueueLiveness>, CallError>;
        [async] kv_namespaces(Tenant) -> Result<Vec<KvNamespace>, CallError>;
        [async] kv_page(KvQuery) -> Result<KvPage, CallError>;
        [async] timer_count(Tenant, String, String) -> Result<u64, CallError>;
        [async] query_state(QueryStateQuery) -> Result<Option<Vec<QueryStateRow>>, CallError>;
        [async] traced(Tenant, PartitionRef) -> Result<Option<(PartitionId, String, String)>, CallError>;
        [async] traces(TraceQuery) -> Result<TracePage, CallError>;
        [async] trace_names(Tenant, usize, usize) -> Result<TraceNames, CallError>;
        [async] depth(Tenant, String, Option<String>, usize) -> Result<Option<QueueDepth>, CallError>;
        [async] busy_partitions(Tenant, Option<String>, usize) -> Result<BusyPartitions, CallError>;
        [async] labels(Tenant, Label) -> Result<Vec<LabelSummary>, CallError>;
        [async] overview(Tenant) -> Result<Overview, CallError>;
        [async] groups(Tenant) -> Result<Vec<GroupSummary>, CallError>;
        [async] positions(Tenant, String, Option<Vec<(String, String)>>) -> Result<Vec<Position>, CallError>;
        [async] offsets(Tenant, Vec<OffsetQuery>) -> Result<Vec<OffsetFound>, CallError>;
        [async] changed(Tenant, Vec<ChangedQuery>) -> Result<Changed, CallError>;
    }};
    (EphemeralQueues) => { unused! {
        [] ephemeral_push(EphemeralPush<'_>) -> Result<(), EphemeralError>;
        [] ephemeral_settle(Settle<'_>) -> Result<Vec<Outcome>, EphemeralError>;
        [async] ephemeral_configure(Tenant, String, GivenOptions, Duration) -> Result<EphemeralOptions, EphemeralError>;
        [] ephemeral_reset(Tenant, &str) -> Result<u64, EphemeralError>;
        [async] ephemeral_delete(Tenant, String, Duration) -> Result<Removed, EphemeralError>;
        [async] ephemeral_queues(Tenant) -> Result<EphemeralList, EphemeralError>;
        [async] ephemeral_depth(Tenant, String, Option<String>) -> Result<Option<Depth>, EphemeralError>;
    }};
    (Switches) => { unused! {
        [async] set_flags(Vec<(Flag, bool)>, Duration) -> Result<Flags, CallError>;
        [] flags() -> Flags;
    }};
}

/// Methods that fail with their name and arguments.
macro_rules! echo {
    ($error:ty; $($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        async fn $name(&self, $($argument: $type),*) -> Result<$result, $error> {
            Err(CallError::Internal(format!("{:?}", (stringify!($name), $($argument),*))).into())
        }
    )*};
}

/// It implements only the methods that the first release required.
#[derive(Default)]
struct Old {
    acked: Mutex<Vec<AckItem>>,
    patches: Mutex<Vec<OptionsPatch>>,
}

impl Api for Old {
    async fn ack(
        &self,
        _: Tenant,
        _: String,
        items: Vec<AckItem>,
        _: Duration,
    ) -> Result<Vec<AckAnswer>, CallError> {
        self.acked.lock().unwrap().extend(items);
        Ok(Vec::new())
    }

    async fn transaction(
        &self,
        transaction: Transaction<'_>,
        _: Duration,
    ) -> Result<TransactionAnswer, CallError> {
        self.acked.lock().unwrap().extend(transaction.acks.into_iter().map(|ack| ack.item));
        Err(CallError::StorageFull)
    }

    async fn configure(
        &self,
        _: Tenant,
        _: String,
        patch: OptionsPatch,
        replace: bool,
        _: Duration,
    ) -> Result<Configured, CallError> {
        self.patches.lock().unwrap().push(patch.clone());
        Ok(Configured { queue_id: Uuid::default(), options: patch.applied(None, replace) })
    }

    required!(Api);
    unused! {
        [async] admit(usize) -> Result<Admission, CallError>;
        [async] push(Tenant, PushBatch<'_>, RequestId, Duration) -> Result<Vec<PushAnswer>, CallError>;
        [async] pop(PopRequest) -> Result<PopAnswer, CallError>;
        [async] extend(Tenant, String, i64, Duration) -> Result<Extended, CallError>;
        [async] replay(Tenant, LetterRef, ReplayTo, Duration) -> Result<Option<Replay>, CallError>;
        [async] timers(Tenant, Vec<TimerOp>, RequestId, Duration) -> Result<Vec<TimerResult>, CallError>;
        [async] cycle(Tenant, QueryCycle, PushBatch<'_>, RequestId, Duration) -> Result<CycleAnswer, CallError>;
    }
}

impl Reads for Old {
    required!(Reads);
    unused! {
        [async] queue(Tenant, String, usize) -> Result<Option<QueueDetail>, CallError>;
        [async] dead_letters(DeadLetterQuery) -> Result<DeadLetterPage, CallError>;
        [async] message(Tenant, PartitionRef, String) -> Result<Option<MessageDetail>, CallError>;
        [async] messages(MessageQuery) -> Result<MessagePage, CallError>;
        [async] timer(Tenant, String, String) -> Result<Option<TimerRow>, CallError>;
        [async] timer_page(TimerQuery) -> Result<TimerPage, CallError>;
        [async] group(Tenant, String, usize) -> Result<Vec<GroupOnQueue>, CallError>;
        [async] lagging(Tenant, i64) -> Result<Vec<LaggingCursor>, CallError>;
        [async] fetch(FetchRequest) -> Result<Vec<Fetched>, CallError>;
    }
}

impl EphemeralQueues for Old {
    required!(EphemeralQueues);
    unused! {
        [async] ephemeral_pop(Pop, Option<Duration>) -> Result<Vec<Delivered>, EphemeralError>;
    }
}

impl Switches for Old {
    required!(Switches);
}

/// It overrides the methods that were current in 0.4, and forwards those that were superseded.
struct Release04;

impl Api for Release04 {
    forward_superseded!(Api);
    required!(Api);
    echo! { CallError;
        admit_for(a: Tenant, b: usize) -> Admission;
        produce(a: Tenant, b: Pushes<'_>, c: RequestId, d: Duration) -> Vec<PushAnswer>;
        commit(a: CommitRequest<'_>, b: Duration) -> TransactionAnswer;
        consume(a: ConsumeRequest) -> Consumed;
        acknowledge(a: Acks, b: Duration) -> Vec<AckAnswer>;
        configure_queue(a: QueueChange, b: Duration) -> Configured;
        change_timers(a: Tenant, b: Vec<TimerChange>, c: RequestId, d: Duration) -> Vec<TimerResult>;
        replay_letter(a: ReplayRequest, b: Duration) -> Option<Replay>;
        extend_lease(a: LeaseExtension, b: Duration) -> Extended;
        export_page(a: Selection, b: Option<String>) -> Option<ExportPage>;
        replay_matching_in(a: BulkReplay, b: Partitions, c: Duration) -> BulkReplayed;
        delete_listed_letters_in(a: DeadLetterQuery, b: Partitions, c: Duration) -> u64;
        commit_cycle(a: Tenant, b: QueryCycle, c: Pushes<'_>, d: RequestId, e: Duration) -> CycleAnswer;
        commit_flush(a: Tenant, b: (QueryCycle, String), c: Pushes<'_>, d: RequestId, e: Duration) -> CycleAnswer;
        commit_checked_flush(a: Tenant, b: CheckedFlush, c: Pushes<'_>, d: RequestId, e: Duration) -> CycleAnswer;
    }
}

impl Reads for Release04 {
    forward_superseded!(Reads);
    required!(Reads);
    echo! { CallError;
        fetch_messages(a: FetchRequest) -> Vec<FetchedMessages>;
        describe_timer(a: Tenant, b: String, c: String) -> Option<TimerDetail>;
        list_timers(a: TimerQuery) -> TimerListing;
        queue_with_totals(a: Tenant, b: String, c: usize) -> Option<(QueueDetail, QueueTotals)>;
        message_report(a: Tenant, b: PartitionRef, c: String) -> Option<MessageReport>;
        group_limited(a: Tenant, b: String, c: usize) -> Vec<Limited<GroupOnQueue>>;
        lagging_limited(a: Tenant, b: i64, c: usize) -> Limited<Vec<LaggingCursor>>;
        partition_lag_in(a: PartitionLagQuery, b: Partitions) -> Limited<Vec<PartitionLag>>;
        search_messages(a: SearchQuery) -> Option<SearchHits>;
        search_messages_in(a: SearchQuery, b: Partitions) -> Option<SearchHits>;
        list_dead_letters(a: DeadLetterQuery) -> ListedLetters;
        list_dead_letters_in(a: DeadLetterQuery, b: Partitions) -> ListedLetters;
        list_messages(a: MessageQuery, b: Option<DeliveryStatus>) -> Limited<MessageList>;
        list_messages_in(a: MessageQuery, b: Option<DeliveryStatus>, c: Partitions) -> Limited<MessageList>;
    }

    fn query_source_by_id(&self, _: Tenant, _: Uuid) -> Option<String> {
        Some("q".into())
    }
}

impl EphemeralQueues for Release04 {
    required!(EphemeralQueues);
    echo! { EphemeralError;
        ephemeral_pop(a: Pop, b: Option<Duration>) -> Vec<Delivered>;
        ephemeral_pop_confined(a: Pop, b: Option<Duration>) -> Vec<Delivered>;
    }
}

impl Switches for Release04 {
    required!(Switches);
}

#[expect(
    dead_code,
    reason = "it must type-check; calling it would compile the whole server a second time"
)]
async fn serve(listener: tokio::net::TcpListener, app: Arc<App<Old>>) {
    queen_http::serve(listener, app, ServeOptions::default(), std::future::pending()).await;
}

fn assert_unsupported<T: std::fmt::Debug>(result: Result<T, CallError>) {
    let error = result.unwrap_err().to_string();
    assert!(error.starts_with("this broker does not support "), "{error}");
}

#[tokio::test]
async fn current_calls_reach_its_methods() {
    let (old, tenant) = (Old::default(), Tenant::DEFAULT);
    let ack = Ack::new("t".into(), Some(PartitionId(1)), None, AckStatus::Failed);
    old.acknowledge(Acks::new(tenant, "g".into(), vec![ack.clone()]), DEADLINE).await.unwrap();
    let request = RequestId { id: Uuid::default(), asked_before: None };
    let mut transaction = CommitRequest::new(tenant, Pushes::Items(&[]), request);
    transaction.acks.push(GroupAck::new("g".into(), ack));
    assert_eq!(old.commit(transaction, DEADLINE).await, Err(CallError::StorageFull));
    let item = AckItem {
        transaction_id: "t".into(),
        partition_id: Some(PartitionId(1)),
        lease: None,
        status: AckStatus::Failed,
        error: None,
    };
    assert_eq!(*old.acked.lock().unwrap(), [item.clone(), item]);

    let change = QueueChange::new(tenant, "q".into(), OptionChanges::default().lease_time(7));
    assert_eq!(old.configure_queue(change, DEADLINE).await.unwrap().options.lease_time, 7);
    let patch = OptionsPatch { lease_time: Patch::Set(7), ..OptionsPatch::default() };
    assert_eq!(*old.patches.lock().unwrap(), [patch]);
}

#[tokio::test]
async fn what_it_cannot_express_is_refused() {
    let (old, tenant) = (Old::default(), Tenant::DEFAULT);
    let ack = Ack::new("t".into(), None, None, AckStatus::Retry).with_delay_ms(Some(1));
    assert_unsupported(old.acknowledge(Acks::new(tenant, "g".into(), vec![ack]), DEADLINE).await);
    let change = QueueChange::new(tenant, "q".into(), OptionChanges::default().max_deliveries(1));
    assert_unsupported(old.configure_queue(change, DEADLINE).await);
    let mut replay =
        ReplayRequest::new(tenant, LetterRef::Id(Uuid::default()), ReplayTo::default());
    replay.is_group_only = true;
    assert_unsupported(old.replay_letter(replay, DEADLINE).await);
    let scope = Partitions::Prefix("p".into());
    assert_unsupported(old.browse_messages(build!(BrowseRequest { scope })).await);
}

/// `DynApi` and `Scoped` turn each call into the current method, whose default must turn it back.
#[tokio::test]
async fn calls_of_0_4_keep_their_arguments_and_need_their_grants() {
    let api = DynApi::new(Arc::new(Release04));
    let no_grants = Arc::new(Grants::new([], None).unwrap());
    macro_rules! arrives {
        ($($call:tt)*) => { assert_eq!(api.$($call)*.await.err(), Release04.$($call)*.await.err()) };
    }
    macro_rules! check {
        ($($call:tt)*) => {
            arrives!($($call)*);
            let allowed = Scoped::new(&api, None).$($call)*.await;
            assert_eq!(allowed.err(), Release04.$($call)*.await.err().map(Error::Broker));
            let refused = Scoped::new(&api, Some(&no_grants)).$($call)*.await;
            assert!(matches!(refused, Err(Error::Forbidden(_))), "{refused:?}");
        };
    }
    let tenant = Tenant::DEFAULT;
    let scope = || Partitions::Prefix("p".into());
    check!(partition_lag_in(PartitionLagQuery::default(), scope()));
    check!(search_messages_in(SearchQuery::default(), scope()));
    check!(list_dead_letters_in(DeadLetterQuery::default(), scope()));
    check!(list_messages_in(MessageQuery::default(), Some(MessageStatus::Pending.into()), scope()));
    check!(replay_matching_in(BulkReplay::default(), scope(), DEADLINE));
    check!(delete_listed_letters_in(DeadLetterQuery::default(), scope(), DEADLINE));
    check!(export_page(Selection::new(tenant, "q".into(), scope()), Some("c".into())));
    arrives!(extend_lease(LeaseExtension::new(tenant, "l".into(), 7), DEADLINE));

    let request = RequestId { id: Uuid::default(), asked_before: None };
    let pushes = Pushes::Items(&[]);
    let cycle =
        || QueryCycle { query: request.id, partition: PartitionId(1), settle: None, ops: vec![] };
    let flush = CheckedFlush::new(cycle(), Some("g".into()), Micros(7));
    check!(commit_cycle(tenant, cycle(), pushes, request, DEADLINE));
    check!(commit_flush(tenant, (cycle(), "g".into()), pushes, request, DEADLINE));
    check!(commit_checked_flush(tenant, flush.clone(), pushes, request, DEADLINE));

    let [queue, group] = ["q", "g"].map(String::from);
    let pop = Pop { tenant, queue, partition: None, group, batch: 1, commits: false };
    check!(ephemeral_pop(pop.clone(), Some(DEADLINE)));
    arrives!(ephemeral_pop_confined(pop.clone(), Some(DEADLINE)));
}
