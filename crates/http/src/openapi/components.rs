//! The shapes that several operations share, by name, in the notation of shapes.

/// Shapes that several operations share.
pub(crate) const COMPONENTS: &[(&str, &str)] = &[
    ("Error", "{error: string, code?: string, path?: string, leader?: string}"),
    ("NotOk", "{ok: bool, code: string, error: string}"),
    (
        "Health",
        "{status: 'healthy'|'settling', engine: string, version: string, reason?: string, damage?: string, raft: {role: string, leader: bool, term: nat, applied: nat, commit: nat, lag: nat, quorumAckMs?: nat|null, storageReady: bool, clusterVersion: nat, kinds: nat, apply: {failure: {class: string, command: string, digest: string, effect: string, error: string, index: nat, term: nat}|null, skipped: {index: nat, term: nat, digest: string, atMs: nat}[]}}}",
    ),
    (
        "Membership",
        "{nodeId: nat, source: 'leader'|'follower', viewAgeMs: nat|null, leader: nat|null, term: nat, voters: nat[], learners: nat[], joint: nat[][]|null, membershipIndex: nat|null, membershipCommitted: bool, changeInFlight: bool, lastLogIndex: nat, committedIndex: nat, liveWithinMs: nat, promoteMaxLag: nat, members: {nodeId: nat, voter: bool, raft: string, http: string, matched: nat|null, lag: nat|null, lastAckMs: nat|null, live: bool}[]}",
    ),
    (
        "MemberStatus",
        "{nodeId: nat, hostname: string|null, raftAddr: string|null, httpAddr: string|null, role: 'voter'|'learner', state: string, local: bool, reachable: bool, error: string|null, leaderId?: nat|null, term?: nat, lastLogIndex?: nat, committedIndex?: nat, appliedIndex?: nat, durableIndex?: nat, inflight?: nat|null, proposals?: nat|null, log?: {files: nat, bytes: nat}, store?: {*: any}, version?: string, uptimeSeconds?: nat, replication?: {nodeId: nat, matchIndex: nat|null, heartbeatAgeMs: nat|null}[]|null, host?: {*: any}, matchIndex?: nat|null, heartbeatAgeMs?: nat|null, lagEntries?: nat|null}",
    ),
    ("Unsuccessful", "{success: bool, error: string}"),
    ("PopRefused", "{success: bool, error: string, messages: any[]} | Error"),
    (
        "PushItem",
        "{queue: string, payload: any, partition?: string|null, transactionId?: string|null, traceId?: any}",
    ),
    (
        "Pushed",
        "{index: nat, message_id: uuid, transaction_id: string, queueName: string, status: 'queued'|'duplicate'|'error', offset?: nat, error?: string, code?: string}",
    ),
    ("PushCounts", "{count: nat, queued: nat, duplicate: nat, error: nat}"),
    (
        "Message",
        "{id: uuid, transactionId: string, traceId: uuid|null, data: any, producerSub: string|null, createdAt: time, partitionId: digits, partition: string, leaseId: string, consumerGroup: string, deliveryAttempt: nat, offset: nat}",
    ),
    (
        "Popped",
        "{success: bool, queue: string, partition?: string, partitionId?: digits, leaseId: string, consumerGroup: string, messages: Message[], partitionsClaimed: nat, conflation?: bool, conflationConflict?: bool, autopilot?: {partitions: nat, batch: nat}}",
    ),
    (
        "Acknowledgment",
        "{transactionId: string, partitionId: digits|nat, leaseId?: string|null, status?: string|null, error?: any, delayMs?: number|null}",
    ),
    (
        "Acknowledged",
        "{index: nat, transactionId: string, success: bool, error: string|null, leaseReleased: bool, dlq: bool, noop: bool}",
    ),
    (
        "Operation",
        "{type: 'ack', transactionId: string, partitionId: digits|nat, consumerGroup?: string|null, leaseId?: string|null, status?: string|null, error?: any, delayMs?: number|null} | {type: 'push', items: PushItem[]} | {type: 'push', queue: string, payload: any, partition?: string|null, transactionId?: string|null, traceId?: any}",
    ),
    (
        "SetPosition",
        "{queue: string, consumerGroup?: string|null, partition?: string|null, offset: nat|null, metadata?: string|null, subscriptionMode?: string|null}",
    ),
    (
        "Committed",
        "{transactionId: uuid, success: bool, results: {index: nat, type: string, success?: bool, op?: string, applied?: bool, reason?: string, found?: bool, key?: string, value?: any, version?: nat, expiresAt?: time|null, updatedAt?: time, rows?: KvRow[], missing?: string[], truncated?: bool, transactionId?: string|null, messageId?: uuid, queueName?: string, duplicate?: bool, error?: string|null, dlq?: bool, opIndex?: nat, ok?: bool, status?: string, queue?: string, timerKey?: string, txn?: string|null, deliverAt?: time}[], pushed?: nat, duplicate?: nat, acked?: nat}",
    ),
    (
        "RolledBack",
        "{transactionId: uuid, success: bool, reason: string, error: string, results: any[], ok?: bool, failedIndex?: nat, kvReason?: string, version?: nat, value?: any}",
    ),
    (
        "TimerOperation",
        "{op: 'schedule'|'reschedule', queue: string, timerKey: string, delayMs: any, txn: string, payload: string, partition?: string|null, payloadZstd?: bool, encrypted?: bool} | {op: 'cancel', queue: string, timerKey: string, txn?: string|null}",
    ),
    (
        "TimerResult",
        "{ok: bool, status: 'scheduled'|'rescheduled'|'cancelled'|'absent', queue: string, timerKey: string, txn: string|null, messageId?: uuid, deliverAt?: time}",
    ),
    (
        "TimerRow",
        "{queue: string, timerKey: string, partition: string, deliverAt: time, txn: string, messageId: uuid, payloadZstd: bool, encrypted: bool, producerSub: string|null, attempts: nat, lastError: string|null, claimed: bool, createdAt: time, updatedAt: time}",
    ),
    (
        "LockOperation",
        "{op: 'acquire', name: string, ttlSeconds: int, owner?: string|null, limit?: int|null} | {op: 'renew', name: string, token: nat, ttlSeconds: int, slot?: int|null, owner?: string|null} | {op: 'release', name: string, token: nat, slot?: int|null} | {op: 'get', name: string}",
    ),
    (
        "LockResult",
        "{index: nat, op: string, name: string, acquired?: bool, renewed?: bool, released?: bool, held?: bool, already?: bool, reason?: 'held'|'contended'|'lost', slot?: nat, token?: nat, owner?: string|null, guard?: {op: 'check', ns: string, key: string, expect: nat, required: bool}, holders?: {slot: nat, owner: string|null, token?: nat, since?: string, expiresAt?: time|null, renewedAt?: time}[]}",
    ),
    (
        "EphemeralOptions",
        "{maxBytes: nat, maxLength: nat, policy: 'reject'|'dropOldest', ttlSeconds: nat|null, leaseSeconds: nat, retryLimit: nat, windowBuffer: {ms: nat, count: nat}|null}",
    ),
    ("KvError", "{error: string, code?: string, reason?: string, detail: string}"),
    (
        "KvOperation",
        "{op: 'get', ns: string, key: string} | {op: 'getMany', ns: string, keys?: string[]} | {op: 'getPrefix', ns: string, prefix: string, after?: string|null, limit?: int|null, keysOnly?: bool} | {op: 'put'|'putIfAbsent', ns: string, key: string, value: any, ttlSeconds?: int|null, forever?: bool, expect?: nat, required?: bool} | {op: 'delete', ns: string, key: string, expect?: nat, required?: bool} | {op: 'incr', ns: string, key: string, delta: number, min?: number, max?: number, ttlSeconds?: int|null, forever?: bool, required?: bool} | {op: 'check', ns: string, key: string, expect: nat, required?: bool}",
    ),
    (
        "KvResult",
        "{index: nat, op: string, applied?: bool, reason?: 'exists'|'absent'|'version'|'limit'|'type', found?: bool, key?: string, value?: any, version?: nat, expiresAt?: time|null, updatedAt?: time, rows?: KvRow[], missing?: string[], truncated?: bool, nextAfter?: string|null}",
    ),
    ("KvRow", "{key: string, value?: any, version: nat, expiresAt: time|null, updatedAt: time}"),
    (
        "KvPrecondition",
        "{ok: bool, reason: string, failedIndex: nat, kvReason: string, version: nat, value: any}",
    ),
    (
        "Replayed",
        "{success: bool, result: 'moved'|'duplicate', queue: string, partition: string, consumerGroup: string, dlqId: uuid, originalTransactionId: string, replayedAs: Pushed, dlqRowRemoved: bool}",
    ),
    (
        "Trace",
        "{traceId: uuid, trace_id: uuid, partitionId: digits, partition_id: digits, messageId: any, message_id: any, transactionId: string, transaction_id: string, consumerGroup: any, consumer_group: any, eventType: string, event_type: string, createdAt: time, created_at: time, names: string[], trace_names: string[], worker: any, worker_id: any, data: any, queue_name: string, partition_name: string, message_payload: null}",
    ),
    ("TracePage", "{traces: Trace[], events: Trace[], total: nat, pagination: Pagination}"),
    ("Options", "{*: any}"),
    (
        "RetryPolicy",
        "{delayMs: nat, source: 'queue'|'node'|'none', backoff: number, delayMaxMs: nat, jitter: number, retryLimit: nat, maxDeliveries: nat}",
    ),
    ("Pagination", "{limit: nat, offset: nat}"),
    (
        "Counts",
        "{total: nat, pending: nat, processing: nat, completed: nat, deadLetter: nat, failed?: null}",
    ),
    ("Mode", "{hasQueueMode: bool, busGroupsCount: nat, type: 'none'|'queue'|'bus'|'hybrid'}"),
    ("Segments", "{segments: nat, messages: nat}"),
    (
        "QueueRow",
        "{id: uuid, name: string, queue: string, partitions: nat, createdAt: time, namespace?: string, task?: string, storage?: string, segments?: Segments, messages?: Counts, retainedBytes?: int, options?: Options, retryPolicy?: RetryPolicy, warnings?: string[]}",
    ),
    (
        "QueueDetail",
        "{id: uuid, name: string, namespace: string, task: string, createdAt: time, options: Options, retryPolicy?: RetryPolicy, warnings?: string[], partitions: {id: uuid, name: string, createdAt: time, messages: Counts, stats: Counts, cursor: {totalConsumed: nat, batchesConsumed: nat}, lastActivity: time|null, oldestMessage: time|null, newestMessage: time|null, retainedBytes: int}[], segments: Segments, totals: Counts, retainedBytes: int, partitionsTruncated?: bool}",
    ),
    (
        "DeadLetter",
        "{id: uuid, queue: string, partition: string, partitionId: digits, createdAt: time|null, failedAt: time, consumerGroup: string, offset: int, messageId: uuid|null, transactionId: string, data: any, payload: any, errorMessage: string, retryCount: nat}",
    ),
    (
        "MessageRow",
        "{id: uuid, transactionId: string, txnHash: string, data: any, payload: any, traceId: uuid|null, producerSub: string|null, createdAt: time, offset: nat, queue: string, partition: string, partitionId: uuid, status: string, queueStatus: string|null, busStatus: {consumedBy: nat, totalGroups: nat}, queuePath: string, namespace: string, task: string, queuePriority: int, payloadAvailable: bool, leaseExpiresAt: time|null, segment: {seq: nat, frameIdx: nat}, isEncrypted: bool}",
    ),
    (
        "MessageDetail",
        "{id: uuid, transactionId: string, data: any, payload: any, traceId: uuid|null, producerSub: string|null, createdAt: time, partitionId: uuid, partition: string, queue: string, queuePath: string, namespace: string, task: string, status: string, errorMessage: string|null, retryCount: nat, isEncrypted: bool, queueConfig: Options, mode: Mode, consumerGroups: {name: string, committed: int, consumed: bool, leaseExpiresAt: time|null}[]}",
    ),
    (
        "GroupRow",
        "{name: string, topics: string[], queueName: string, members: nat, partitionCursors: nat, partitions: nat, partitionsWithLag: nat, totalLag: nat, maxTimeLag: nat, state: 'Lagging'|'Stable'|'Dead', storage: string, kind: string, subscriptionMode: string|null, subscriptionTimestamp: time|null, subscriptionCreatedAt: time|null, conflation: bool}",
    ),
    (
        "GroupDeleted",
        "{success: bool, consumerGroup: string, queueName: string|null, deletedPartitions: nat, metadataDeleted: bool, queues: string[]}",
    ),
];
