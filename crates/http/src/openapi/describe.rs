//! What each operation takes and answers, in the notation of shapes.

use crate::routes::Op;

mod cluster;
mod dead_letters;
mod ephemeral;
mod keys;
mod status;
mod streams;
mod switches;
mod traces;

/// One operation for a reader.
#[derive(Debug)]
pub(crate) struct Described {
    /// The area that it belongs to.
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) query: &'static [Param],
    /// The shape of its JSON body.
    pub(crate) body: Option<Body>,
    /// Status, shape (empty for no body) and when.
    pub(crate) answers: &'static [(u16, &'static str, &'static str)],
}

/// One parameter of the query: name, shape, meaning.
pub(crate) type Param = (&'static str, &'static str, &'static str);

/// A JSON body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Body {
    pub(crate) shape: &'static str,
    /// Whether the request may come without one.
    pub(crate) optional: bool,
    /// A binary form that the route takes too.
    pub(crate) binary: bool,
}

const fn body(shape: &'static str) -> Body {
    Body { shape, optional: false, binary: false }
}

const fn optional(shape: &'static str) -> Body {
    Body { shape, optional: true, binary: false }
}

const fn or_binary(shape: &'static str) -> Body {
    Body { shape, optional: false, binary: true }
}

const POP: &[Param] = &[
    ("consumerGroup", "string", "who consumes; without it queue mode, one shared cursor"),
    ("batch", "int", "messages at most, 1 to 10000, 200 by default"),
    ("partitions", "int", "partitions at most, 1 to 64, 1 by default"),
    ("wait", "bool", "stay open until there is a message"),
    ("timeout", "int", "milliseconds of that wait, 1 to 60000"),
    ("leaseSeconds", "int", "how long the messages are held; the queue's leaseTime by default"),
    ("commitOnDelivery", "bool", "nothing to acknowledge: delivered is done"),
    ("autoAck", "bool", "an older name of commitOnDelivery"),
    ("subscriptionMode", "string", "start position of a new group: new or latest, all or earliest"),
    (
        "subscriptionFrom",
        "string",
        "start position of a new group: a time, earliest, latest or now",
    ),
    ("conflation", "bool", "deliver only the newest message of a partition"),
    ("autopilot", "bool", "let the broker choose batch and partitions where they are left out"),
    ("frames", "bool", "answer with stored records, application/x-queen-pop"),
];

const LABELS: &[Param] = &[
    ("namespace", "string", "only queues of this namespace"),
    ("task", "string", "only queues of this task"),
    ("consumerGroup", "string", "who consumes"),
    ("batch", "int", "messages at most, 1 to 10000"),
    ("partitions", "int", "partitions at most, 1 to 64"),
    ("wait", "bool", "accepted for client libraries; this route does not wait"),
    ("timeout", "int", "timeout of the request in milliseconds, up to 60000"),
    ("leaseSeconds", "int", "how long the messages are held, 60 by default"),
    ("commitOnDelivery", "bool", "nothing to acknowledge"),
    ("autoAck", "bool", "an older name of commitOnDelivery"),
    ("subscriptionMode", "string", "where a new group starts"),
    (
        "subscriptionFrom",
        "string",
        "start position of a new group: a time, earliest, latest or now",
    ),
    ("conflation", "bool", "deliver only the newest message of a partition"),
    ("autopilot", "bool", "let the broker choose batch and partitions where they are left out"),
    ("frames", "bool", "answer with stored records, application/x-queen-pop"),
];

const POPPED: &[(u16, &str, &str)] = &[
    (200, "Popped", "messages, held under one lease; or none where the group's policy is shown"),
    (204, "", "nothing there"),
    (400, "PopRefused", "a parameter that cannot be meant"),
];

const REPLAYED: &[(u16, &str, &str)] = &[
    (200, "Replayed", "moved, or found there already"),
    (400, "Unsuccessful|Error", "an empty name"),
    (404, "{success: bool, result: 'gone', error: string}", "no such dead letter"),
    (409, "{success: bool, error: string, reason: string, dlqRowRemoved: bool}", "refused"),
];

const SOUGHT: &[(u16, &str, &str)] = &[
    (
        200,
        "{success: bool, consumerGroup: string, queueName: string, partitionName: string|null, seekToEnd: bool, targetTimestamp: string|null, partitionsUpdated: nat, updated: bool}",
        "moved",
    ),
    (400, "Unsuccessful|Error", "neither the end nor a time"),
    (404, "Unsuccessful", "no such queue or partition"),
];

const SEEK: &str = "{toEnd?: bool, timestamp?: string|number}";
const SEEK_QUERY: &[Param] = &[
    ("timestamp", "string", "a time, earliest or latest"),
    ("toEnd", "bool", "skip all messages"),
];
const REPLAY: &str = "{queue?: string|null, partition?: string|null, failedGroupOnly?: bool|null}";
const ACK: &str = "{transactionId: string, partitionId: digits|nat, leaseId?: string|null, consumerGroup?: string|null, status?: string|null, error?: any, delayMs?: number|null, answer?: any} | {acknowledgments: Acknowledgment[], consumerGroup?: string|null, answer?: any}";
const NOT_FOUND: (u16, &str, &str) = (404, "Error", "not there");

const fn described(
    tag: &'static str,
    summary: &'static str,
    query: &'static [Param],
    body: Option<Body>,
    answers: &'static [(u16, &'static str, &'static str)],
) -> Described {
    Described { tag, summary, query, body, answers }
}

/// The description of an operation.
#[expect(clippy::too_many_lines, reason = "one row per operation")]
pub(crate) const fn describe(op: Op) -> Described {
    match op {
        Op::Push => described(
            "messages",
            "Stores messages; each item has its own verdict",
            &[],
            Some(or_binary("{items: PushItem[]}")),
            &[(201, "Pushed[]|PushCounts", "one element per item in order, or counts")],
        ),
        Op::PopQueue => described("messages", "Takes messages of a queue", POP, None, POPPED),
        Op::PopPartition => {
            described("messages", "Takes messages of one partition", POP, None, POPPED)
        }
        Op::PopLabels => described(
            "messages",
            "Takes messages of every queue with these labels",
            LABELS,
            None,
            POPPED,
        ),
        Op::Ack => described(
            "messages",
            "Settles messages",
            &[],
            Some(body(ACK)),
            &[(
                200,
                "Acknowledged[]|{count: nat, success: nat, failed: nat, error: string|null}",
                "one element per acknowledgment in order, or counts",
            )],
        ),
        Op::Transaction => described(
            "messages",
            "Acknowledges, pushes, sets positions and writes keys, all or nothing",
            &[],
            Some(or_binary(
                "{operations?: Operation[]|null, requiredLeases?: string[]|null, positions?: SetPosition[]|null, kv?: KvOperation[]|null, timers?: TimerOperation[]|null}",
            )),
            &[
                (200, "Committed|RolledBack", "the end of the transaction; look at success"),
                (400, "KvError|Error", "a part that cannot be meant"),
                (403, "KvError|Error", "`kv_disabled`, `timers_disabled`: switched off"),
            ],
        ),
        Op::Kv => keys::KV,
        Op::Timers => keys::TIMERS,
        Op::TimerDelete => keys::TIMER_DELETE,
        Op::Timer => keys::TIMER,
        Op::TimerPage => keys::TIMER_PAGE,
        Op::Locks => keys::LOCKS,
        Op::Trace => traces::TRACE,
        Op::Traces => traces::OF_MESSAGE,
        Op::NamedTraces => traces::OF_NAME,
        Op::TraceNames => traces::NAMES,
        Op::Register => streams::REGISTER,
        Op::QueryState => streams::STATE,
        Op::Claim => streams::CLAIM,
        Op::StatePartitions => streams::STATE_PARTITIONS,
        Op::Queries => streams::QUERIES,
        Op::ReplayLetters => dead_letters::BULK_REPLAY,
        Op::Cycle => streams::CYCLE,
        Op::EphemeralPush => ephemeral::PUSH,
        Op::EphemeralPop => ephemeral::POP,
        Op::EphemeralAck => ephemeral::ACK,
        Op::EphemeralConfigure => ephemeral::CONFIGURE,
        Op::EphemeralReset => ephemeral::RESET,
        Op::EphemeralDelete => ephemeral::DELETE,
        Op::EphemeralQueues => ephemeral::QUEUES,
        Op::EphemeralDepth => ephemeral::DEPTH,
        Op::KvGet => keys::KV_GET,
        Op::KvPut => keys::KV_PUT,
        Op::KvDelete => keys::KV_DELETE,
        Op::KvNamespaces => keys::KV_NAMESPACES,
        Op::KvList => keys::KV_LIST,
        Op::Extend => described(
            "messages",
            "Extends every partition lease of a pop",
            &[],
            Some(optional("{seconds?: int|null}")),
            &[(
                200,
                "{leaseId: string, success: bool, renewed: nat, newExpiresAt: time|null, expiresAt: time|null, lease_expires_at: time|null}",
                "extended, or success false",
            )],
        ),
        Op::Configure => described(
            "queues",
            "Makes a queue or changes its options",
            &[],
            Some(body(
                "{queue: string, namespace?: string|null, task?: string|null, mode?: 'merge'|'replace'|null, options?: any}",
            )),
            &[(
                200,
                "{configured: bool, queueId: uuid, partitionId: null, queue: string, namespace: string, task: string, storage: string, options: Options, retryPolicy?: RetryPolicy, warnings?: string[]}",
                "as it is now",
            )],
        ),
        Op::Queues => described(
            "queues",
            "All queues, newest first",
            &[("stats", "string", "lanes: names and sizes only")],
            None,
            &[(
                200,
                "{queues: QueueRow[], stats?: string, kvRows?: nat, kvBytes?: nat, timerRows?: nat, timerBytes?: nat}",
                "the whole set",
            )],
        ),
        Op::Queue => described(
            "queues",
            "One queue with its partitions",
            &[status::LIMIT],
            None,
            &[(200, "QueueDetail", "the queue"), NOT_FOUND],
        ),
        Op::Depth => described(
            "queues",
            "What is left to do on a queue",
            &[
                ("group", "string", "for this group; without it for the slowest of each partition"),
                status::LIMIT,
            ],
            None,
            &[
                (
                    200,
                    "{queue: string, group: string|null, pending: nat, processing: nat, ready: nat, partitionsPending: nat, partitionsReady: nat, conflation: bool, effectivePending: nat, effectiveReady: nat, partitions: {partition: string, pending: nat, processing: nat, ready: nat}[], partitionsTruncated?: bool}",
                    "the backlog",
                ),
                NOT_FOUND,
            ],
        ),
        Op::DeleteQueue => described(
            "queues",
            "Removes a queue with everything in it",
            &[],
            None,
            &[(200, "{deleted: bool, existed: bool, queue: string, message?: string}", "gone")],
        ),
        Op::BusyPartitions => described(
            "queues",
            "The partitions with the most pending messages",
            &[("queue", "string", "only of this queue"), ("limit", "int", "rows at most")],
            None,
            &[(
                200,
                "{partitions: {queue: string, partition: string, id: uuid, pending: nat, processing: nat, lagSeconds: nat|null}[], walked: nat, truncated: bool, partitionsTruncated?: bool}",
                "most pending first",
            )],
        ),
        Op::StuckPartitions => status::STUCK,
        Op::Namespaces => described(
            "queues",
            "Sums by namespace",
            &[],
            None,
            &[(
                200,
                "{namespaces: {namespace: string, queues: nat, partitions: nat, messages: {total: nat, pending: nat}}[]}",
                "sums",
            )],
        ),
        Op::Tasks => described(
            "queues",
            "Sums by task",
            &[],
            None,
            &[(
                200,
                "{tasks: {task: string, queues: nat, partitions: nat, messages: {total: nat, pending: nat}}[]}",
                "sums",
            )],
        ),
        Op::Overview => described(
            "queues",
            "Everything in one view",
            &[],
            None,
            &[(
                200,
                "{queues: nat, partitions: nat, namespaces: nat, tasks: nat, messages: {*: nat}, lag: {time: {*: nat}, offset: {*: nat}}, timestamp: time, statsAge: nat}",
                "sums",
            )],
        ),
        Op::RefreshStats => described(
            "queues",
            "Does nothing: figures are always fresh",
            &[],
            Some(optional("any")),
            &[(200, "{success: bool, refreshed: bool, engine: string}", "done")],
        ),
        Op::Backup => described(
            "node",
            "Streams a backup of everything that was answered before, as a tar whose last member holds the sums; `queen backup` takes it",
            &[],
            None,
            &[
                (200, "tar", "all of it; cut short, it is none"),
                (409, "Error", "`backup_running`: one at a time"),
            ],
        ),
        Op::DeadLetters => described(
            "dead letters",
            "A page of dead letters, newest failure first",
            dead_letters::PAGE,
            None,
            &[(200, "{messages: DeadLetter[], total: nat, pagination: Pagination}", "a page")],
        ),
        Op::ReplayLetter => described(
            "dead letters",
            "Pushes a copy of a dead letter and removes the letter, in one step",
            &[],
            Some(optional(REPLAY)),
            REPLAYED,
        ),
        Op::RetryMessage => described(
            "dead letters",
            "The same, named by the message",
            &[],
            Some(optional(REPLAY)),
            REPLAYED,
        ),
        Op::PurgeLetters => described(
            "dead letters",
            "Deletes the dead letters of a queue that the same GET lists; without `limit` and `offset`, those of all pages",
            dead_letters::PAGE,
            None,
            &[
                (
                    200,
                    "{success: bool, queue: string, consumerGroup: string|null, deleted: nat}",
                    "gone",
                ),
                (
                    400,
                    "{success: bool, error: string, message: string}|Error",
                    "no queue is named, or a filter is empty",
                ),
            ],
        ),
        Op::DeleteMessageLetters => described(
            "dead letters",
            "Removes the dead letters of one message; a live message stays",
            &[],
            None,
            &[
                (
                    200,
                    "{success: bool, partitionId: string, transactionId: string, deleted: nat}",
                    "gone",
                ),
                (404, "Unsuccessful", "no dead letter of such a message"),
            ],
        ),
        Op::Messages => described(
            "messages",
            "A page of messages, newest first",
            &[
                ("queue", "string", "only of this queue"),
                ("partition", "string", "only of this partition"),
                ("namespace", "string", "only of queues with this label"),
                ("task", "string", "only of queues with this label"),
                ("status", "'pending'|'processing'|'completed'|'dead_letter'", "only these"),
                ("from", "string", "at or after this time; one hour ago by default"),
                ("to", "string", "before this time; now by default"),
                ("limit", "int", "rows at most, 1 to 1000, 200 by default"),
                ("offset", "int", "rows to skip"),
            ],
            None,
            &[(
                200,
                "{messages: MessageRow[], total: nat, truncated?: bool, pagination: Pagination, damaged?: {queue: string, partition: string, partitionId: uuid, from: nat, to: nat, leftOut: nat, error: string}[], mode: Mode}",
                "a page",
            )],
        ),
        Op::Message => described(
            "messages",
            "One message with everything around it",
            &[],
            None,
            &[(200, "MessageDetail", "the message"), NOT_FOUND],
        ),
        Op::Groups => described(
            "consumer groups",
            "Every group on every queue",
            &[],
            None,
            &[(200, "GroupRow[]", "one row per group and queue")],
        ),
        Op::Group => described(
            "consumer groups",
            "One group's cursors",
            &[],
            None,
            &[
                (
                    200,
                    "{*: {conflation: bool, kind: string, partitions: {partition: string, workerId: uuid|null, lastConsumedAt: null, totalConsumed: nat, offsetLag: nat, timeLagSeconds: nat, leaseActive: bool}[], partitionsTruncated?: bool}}",
                    "by queue",
                ),
                NOT_FOUND,
            ],
        ),
        Op::Lagging => described(
            "consumer groups",
            "Cursors that are far behind",
            &[("minLagSeconds", "int", "how far, 3600 by default"), status::LAGGING_LIMIT],
            None,
            &[(
                200,
                "{consumer_group: string, queue_name: string, partition_name: string, partition_id: uuid, worker_id: uuid|null, kind: string, offset_lag: nat, time_lag_seconds: nat, lag_hours: number, oldest_unconsumed_at: time, last_consumed_at: null, partitionsTruncated?: bool}[]",
                "oldest first; a cut list starts with one row for each lagging group and queue, and has the header `Queen-Truncated: true`",
            )],
        ),
        Op::DeleteGroup => described(
            "consumer groups",
            "Removes a group's cursors on every queue, and its subscription",
            &[("deleteMetadata", "bool", "false keeps the subscription")],
            None,
            &[(200, "GroupDeleted", "gone; a group that is not there is gone too")],
        ),
        Op::DeleteGroupOnQueue => described(
            "consumer groups",
            "The same on one queue",
            &[("deleteMetadata", "bool", "false keeps the subscription")],
            None,
            &[(200, "GroupDeleted", "gone")],
        ),
        Op::Resubscribe => described(
            "consumer groups",
            "Sets where a registered group starts, on every queue",
            &[],
            Some(body("{subscriptionTimestamp: string|number}")),
            &[(
                200,
                "{success: bool, consumerGroup: string, newTimestamp: string, rowsUpdated: nat}",
                "set",
            )],
        ),
        Op::Seek => described(
            "consumer groups",
            "Moves a group's cursors to the end or to a time",
            SEEK_QUERY,
            Some(optional(SEEK)),
            SOUGHT,
        ),
        Op::SeekPartition => described(
            "consumer groups",
            "The same for one partition",
            SEEK_QUERY,
            Some(optional(SEEK)),
            SOUGHT,
        ),
        Op::Positions => described(
            "consumer groups",
            "Where a group reads next",
            &[],
            Some(body(
                "{consumerGroup: string, entries?: {queue: string, partition?: string|nat|null}[]|null}",
            )),
            &[(
                200,
                "{consumerGroup: string, entries: {queue: string, partition: string, offset: nat|null, metadata?: string}[]}",
                "one entry per entry; all positions without entries",
            )],
        ),
        Op::Fetch => described(
            "reads by offset",
            "Reads messages by offset, without lease or cursor",
            &[],
            Some(body(
                "{entries: {queue: string, partition?: string|nat|null, offset?: nat, maxBytes?: int}[], maxBytes?: int, maxWaitMs?: int, minBytes?: int}",
            )),
            &[(
                200,
                "{entries: {queue: string, partition: string, records: {offset: nat, transactionId: string, payload: any, ts: time}[], highWatermark: nat, logStartOffset: nat, error?: string}[]}",
                "one result per entry",
            )],
        ),
        Op::Offsets => described(
            "reads by offset",
            "The first offset at or after a time",
            &[],
            Some(body(
                "{entries: {queue: string, partition?: string|nat|null, timestamp: int|string}[]}",
            )),
            &[(
                200,
                "{entries: {queue: string, partition: string, offset: nat|null, ts: time|null, highWatermark: nat, logStartOffset: nat, error?: string}[]}",
                "one result per entry",
            )],
        ),
        Op::Changed => described(
            "reads by offset",
            "Partitions that were written lately",
            &[],
            Some(body(
                "{entries: {queue: string, since?: string|null, after?: string|null, limit?: int|null}[]}",
            )),
            &[(
                200,
                "{safeTime: time, safeTimeDegraded: bool, entries: {queue: string, partitions?: {name: string, id: uuid, lastOffset: int, logStart: nat, lastWriteAt: time}[], next?: string|null, error?: string}[]}",
                "one page per entry",
            )],
        ),
        Op::Membership => described(
            "cluster",
            "Who belongs to the cluster, as the leader knows it",
            &[],
            None,
            &[
                (
                    200,
                    "{engine: string, membership: Membership}",
                    "the leader's view, or this node's own",
                ),
                (
                    403,
                    "NotOk|Error",
                    "`forbidden`: the request names a tenant; or the token's role does not reach",
                ),
                cluster::NO_CLUSTER,
            ],
        ),
        Op::AddLearner => described(
            "cluster",
            "Adds a node that gets the log and does not vote",
            cluster::REMOVAL,
            Some(body("{id?: nat, nodeId?: nat, raft: string, http: string}")),
            cluster::CHANGED,
        ),
        Op::Promote => described(
            "cluster",
            "Makes learners voters",
            cluster::CHANGE,
            Some(body("{ids?: nat[], id?: nat, nodeId?: nat, force?: bool}")),
            cluster::CHANGED,
        ),
        Op::SetVoters => described(
            "cluster",
            "Sets who votes; whoever did and is not named leaves",
            cluster::CHANGE,
            Some(body("{voters: nat[], force?: bool}")),
            cluster::CHANGED,
        ),
        Op::RemoveMember => described(
            "cluster",
            "Removes a voter or a learner",
            cluster::REMOVAL,
            None,
            cluster::CHANGED,
        ),
        Op::CompareMembers => described(
            "cluster",
            "Compares the states of all members after one entry",
            cluster::REMOVAL,
            None,
            cluster::COMPARED,
        ),
        Op::Switches => switches::KV_TIMERS_SHOWN,
        Op::SetSwitches => switches::KV_TIMERS_SET,
        Op::EphemeralSwitch => switches::EPHEMERAL_SHOWN,
        Op::SetEphemeralSwitch => switches::EPHEMERAL_SET,
        Op::RaftStatus => cluster::STATUS,
        Op::RaftMembers => cluster::MEMBERS,
        Op::RaftLiveness => cluster::LIVENESS,
        Op::NodeHistory => status::HISTORY,
        Op::StatusOverview => status::OVERVIEW,
        Op::StatusQueues => status::QUEUES,
        Op::StatusQueue => status::QUEUE,
        Op::StatusAnalytics => status::ANALYTICS,
        Op::SystemMetrics => status::SYSTEM,
        Op::WorkerMetrics => status::WORKER,
        Op::QueueHistory => status::QUEUE_HISTORY,
        Op::QueueOperations => status::QUEUE_OPERATIONS,
        Op::QueueLags => status::QUEUE_LAGS,
        Op::QueueParked => status::QUEUE_PARKED,
        Op::Workload => status::WORKLOAD,
        Op::Removals => status::REMOVALS,
        Op::Signatures => status::SIGNATURES,
        Op::Liveness => status::LIVENESS,
        Op::OpenApi => described(
            "node",
            "This description",
            &[],
            None,
            &[(200, "{*: any}", "an OpenAPI 3.1 document")],
        ),
        Op::Page => described(
            "node",
            "The dashboard",
            &[],
            None,
            &[(200, "", "the page"), (304, "", "`If-None-Match` names it")],
        ),
        Op::PageFile => described(
            "node",
            "What the dashboard is made of",
            &[],
            None,
            &[
                (200, "", "the file"),
                (304, "", "`If-None-Match` names it"),
                (404, "Error", "not there"),
            ],
        ),
        Op::Health => described(
            "node",
            "Whether the node serves",
            &[],
            None,
            &[(200, "Health", "it does"), (503, "Health", "it does not; reason says why")],
        ),
        Op::Metrics => {
            described("node", "Counts for people", &[], None, &[(200, "{*: any}", "counts")])
        }
        Op::Prometheus => described(
            "node",
            "Metrics in the Prometheus text format",
            &[],
            None,
            &[(200, "text", "metrics")],
        ),
        Op::Status => described(
            "node",
            "Whether the process runs",
            &[],
            None,
            &[(200, "{status: string, engine: string}", "it runs")],
        ),
    }
}
