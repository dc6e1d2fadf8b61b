//! A third party's broker, written against the first release: it implements only the methods that were required then.
#![expect(deprecated, reason = "the subject of these tests")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use queen_api::ephemeral::*;
use queen_api::*;
use queen_http::{App, ServeOptions};
use queen_model::{EphemeralOptions, Flag, Flags, OptionChanges, OptionsPatch, Patch};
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

    unused! {
        [async] place(Duration) -> Place;
        [async] may_read(Duration) -> bool;
        [async] admit(usize) -> Result<Admission, CallError>;
        [async] backup() -> Result<Backup, CallError>;
        [async] push(Tenant, PushBatch<'_>, RequestId, Duration) -> Result<Vec<PushAnswer>, CallError>;
        [async] pop(PopRequest) -> Result<PopAnswer, CallError>;
        [async] kv(Tenant, Vec<KvOp>, RequestId, Duration) -> Result<KvOutcome, CallError>;
        [async] extend(Tenant, String, i64, Duration) -> Result<Extended, CallError>;
        [async] delete_queue(Tenant, String, Duration) -> Result<bool, CallError>;
        [async] delete_group(Tenant, String, Option<String>, bool, Duration) -> Result<GroupDeleted, CallError>;
        [async] replay(Tenant, LetterRef, ReplayTo, Duration) -> Result<Option<Replay>, CallError>;
        [async] delete_letters(Tenant, LetterSelect, Duration) -> Result<u64, CallError>;
        [async] resubscribe(Tenant, String, Micros, Duration) -> Result<u64, CallError>;
        [async] seek(Seek, Duration) -> Result<Option<u64>, CallError>;
        [async] timers(Tenant, Vec<TimerOp>, RequestId, Duration) -> Result<Vec<TimerResult>, CallError>;
        [async] register(Tenant, Registration, Duration) -> Result<Registered, CallError>;
        [async] cycle(Tenant, QueryCycle, PushBatch<'_>, RequestId, Duration) -> Result<CycleAnswer, CallError>;
        [async] trace(Trace, RequestId, Duration) -> Result<(), CallError>;
        [] health() -> Health;
        [] members() -> Option<Members>;
        [async] compare_members(Duration) -> Result<Compared, MembersError>;
        [async] change_members(MembersChange, Duration) -> Result<(), MembersError>;
    }
}

impl Reads for Old {
    unused! {
        [async] queues(Tenant, bool) -> Result<Vec<QueueSummary>, CallError>;
        [] stored(Tenant) -> Stored;
        [] dead_letter_counts() -> Vec<(Tenant, String, u64)>;
        [async] queue_tallies() -> Result<Vec<QueueTally>, CallError>;
        [async] liveness(Tenant) -> Result<Vec<QueueLiveness>, CallError>;
        [async] queue(Tenant, String, usize) -> Result<Option<QueueDetail>, CallError>;
        [async] dead_letters(DeadLetterQuery) -> Result<DeadLetterPage, CallError>;
        [async] message(Tenant, PartitionRef, String) -> Result<Option<MessageDetail>, CallError>;
        [async] messages(MessageQuery) -> Result<MessagePage, CallError>;
        [async] kv_namespaces(Tenant) -> Result<Vec<KvNamespace>, CallError>;
        [async] kv_page(KvQuery) -> Result<KvPage, CallError>;
        [async] timer(Tenant, String, String) -> Result<Option<TimerRow>, CallError>;
        [async] timer_page(TimerQuery) -> Result<TimerPage, CallError>;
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
        [async] group(Tenant, String, usize) -> Result<Vec<GroupOnQueue>, CallError>;
        [async] lagging(Tenant, i64) -> Result<Vec<LaggingCursor>, CallError>;
        [async] positions(Tenant, String, Option<Vec<(String, String)>>) -> Result<Vec<Position>, CallError>;
        [async] fetch(FetchRequest) -> Result<Vec<Fetched>, CallError>;
        [async] offsets(Tenant, Vec<OffsetQuery>) -> Result<Vec<OffsetFound>, CallError>;
        [async] changed(Tenant, Vec<ChangedQuery>) -> Result<Changed, CallError>;
    }
}

impl EphemeralQueues for Old {
    unused! {
        [] ephemeral_push(EphemeralPush<'_>) -> Result<(), EphemeralError>;
        [async] ephemeral_pop(Pop, Option<Duration>) -> Result<Vec<Delivered>, EphemeralError>;
        [] ephemeral_settle(Settle<'_>) -> Result<Vec<Outcome>, EphemeralError>;
        [async] ephemeral_configure(Tenant, String, GivenOptions, Duration) -> Result<EphemeralOptions, EphemeralError>;
        [] ephemeral_reset(Tenant, &str) -> Result<u64, EphemeralError>;
        [async] ephemeral_delete(Tenant, String, Duration) -> Result<Removed, EphemeralError>;
        [async] ephemeral_queues(Tenant) -> Result<EphemeralList, EphemeralError>;
        [async] ephemeral_depth(Tenant, String, Option<String>) -> Result<Option<Depth>, EphemeralError>;
    }
}

impl Switches for Old {
    unused! {
        [async] set_flags(Vec<(Flag, bool)>, Duration) -> Result<Flags, CallError>;
        [] flags() -> Flags;
    }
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
}
