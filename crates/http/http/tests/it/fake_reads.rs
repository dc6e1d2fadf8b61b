//! What the scripted broker's reads answer.

use std::sync::Mutex;

use queen_api::{
    BusyPartitions, Changed, ChangedQuery, DeadLetterQuery, FetchRequest, FetchedMessages,
    GroupOnQueue, GroupSummary, KvNamespace, KvPage, KvQuery, LabelSummary, LaggingCursor,
    ListedLetters, MessageList, MessageQuery, MessageReport, OffsetFound, OffsetQuery, Overview,
    PartitionRef, Position, QueryStateQuery, QueryStateRow, QueueDepth, QueueDetail, QueueLiveness,
    QueueSummary, TimerPage, TraceNames, TracePage, TraceQuery,
};
use queen_model::Partitions;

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
pub(crate) fn narrow(partition: &mut Option<String>, scope: Partitions) {
    match scope {
        Partitions::All => {}
        Partitions::One(name) => *partition = Some(name),
        other => panic!("{other:?} is not scripted"),
    }
}
