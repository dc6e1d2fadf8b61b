//! The broker in figures, now and over a time.

use super::{Described, NOT_FOUND, Param, described};

/// The time that figures are shown of.
const RANGE: [Param; 2] = [
    ("from", "string", "a time; an hour before `to` without it"),
    ("to", "string", "a time; now without it"),
];

pub(super) const LIMIT: Param = (
    "limit",
    "int",
    "partitions to list, 1 to 10,000; by default as many as fit in 16 MiB. Totals cover all partitions",
);

pub(super) const LAGGING_LIMIT: Param = ("limit", "int", "rows, 1 to 10,000; 1,000 by default");

const FILTERED: &[Param] = &[
    RANGE[0],
    RANGE[1],
    ("queue", "string", "only this queue"),
    ("namespace", "string", "only queues of this namespace"),
    ("task", "string", "only queues of this task"),
];

const OF_NODE: &[Param] = &[
    RANGE[0],
    RANGE[1],
    ("hostname", "string", "only the node of this name"),
    ("workerId", "int", "a node has one worker, 0"),
];

const FORBIDDEN: (u16, &str, &str) = (
    403,
    "NotOk|Error",
    "`forbidden`: the request names a tenant; or the token's role does not reach",
);

pub(super) const OVERVIEW: Described = described(
    "queues",
    "Everything at a glance: throughput over a time, what waits, what failed",
    FILTERED,
    None,
    &[
        (
            200,
            "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, throughput: {*: any}[], queues: {id: uuid, name: string, namespace: string, task: string, partitions: nat, totalConsumed: nat}[], messages: {*: any}, leases: {*: nat}, leasesTruncated?: bool, deadLetterQueue: {*: any}, workers: {*: any}[], errors: {*: nat}, statsAge: nat}",
            "figures, the newest step first",
        ),
        FORBIDDEN,
    ],
);

pub(super) const QUEUES: Described = described(
    "queues",
    "All queues, as `/api/v1/resources/queues` lists them",
    &[],
    None,
    &[(
        200,
        "{queues: QueueRow[], stats?: string, kvRows?: nat, kvBytes?: nat, timerRows?: nat, timerBytes?: nat}",
        "newest first",
    )],
);

pub(super) const QUEUE: Described = described(
    "queues",
    "One queue with its partitions, in the words of older clients",
    &[LIMIT, ("includePartitions", "bool", "false returns only the totals")],
    None,
    &[
        (
            200,
            "{queue: {*: any}, partitions: {*: any}[], partitionsTruncated?: bool, totals: {messages: {*: nat}, partitions: nat, consumed: nat}, statsAge: nat}",
            "the queue",
        ),
        NOT_FOUND,
    ],
);

pub(super) const ANALYTICS: Described = described(
    "queues",
    "How many messages there are, as a series of one point",
    &RANGE,
    None,
    &[(
        200,
        "{dataPoints: {timestamp: time, messages: nat}[], interval: string, from: time, to: time}",
        "now",
    )],
);

pub(super) const SYSTEM: Described = described(
    "node",
    "Processor, memory and log of each node over a time",
    OF_NODE,
    None,
    &[
        (
            200,
            "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, replicaCount: nat, replicas: {hostname: string, port: nat, workerId: nat, timeSeries: {*: any}[]}[]}",
            "a series for each node",
        ),
        FORBIDDEN,
    ],
);

pub(super) const WORKER: Described = described(
    "node",
    "What the nodes did over a time, all together",
    OF_NODE,
    None,
    &[
        (
            200,
            "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, timeSeries: {*: any}[], workers: {*: any}[], queues: {*: any}[], summary: {*: nat}}",
            "the newest step first",
        ),
        FORBIDDEN,
    ],
);

pub(super) const HISTORY: Described = described(
    "node",
    "What the node that is asked remembers of itself",
    &RANGE,
    None,
    &[
        (
            200,
            "{server: string, port: nat, timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, rows: any[], disk: any[]}",
            "rows that only another node of the same build understands",
        ),
        FORBIDDEN,
    ],
);

/// What all answers about a time begin with.
const OF_QUEUE: &[Param] = &[RANGE[0], RANGE[1], ("queue", "string", "only this queue")];

const GROUPED: &[Param] = &[
    RANGE[0],
    RANGE[1],
    ("queue", "string", "only this queue"),
    ("groupBy", "string", "`namespace`, `task` or `queue`"),
    ("namespace", "string", "only queues of this namespace; empty: those without one"),
    ("task", "string", "only queues of this task; empty: those without one"),
];

const BAD: (u16, &str, &str) = (400, "Error", "a parameter is missing or means nothing");

pub(super) const QUEUE_HISTORY: Described = described(
    "node",
    "What this node remembers of the queues, as other nodes ask for it",
    &RANGE,
    None,
    &[(
        200,
        "{server: string, timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, truncated?: bool, steps: {*: any}[]}",
        "per step its first minute and the queues with their numbers; they differ between versions",
    )],
);

pub(super) const QUEUE_OPERATIONS: Described = described(
    "queues",
    "What was done with each queue over a time",
    OF_QUEUE,
    None,
    &[(
        200,
        "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, series: {*: any}[], queues: string[]}",
        "a row for each queue and step, oldest first",
    )],
);

pub(super) const QUEUE_LAGS: Described = described(
    "queues",
    "How long messages lay before they were delivered",
    OF_QUEUE,
    None,
    &[(
        200,
        "{queueName: string, popCount: nat, avgLagMs: nat, maxLagMs: nat, bucketMinutes: nat, bucketTime: time}[]",
        "newest first, without steps in which nothing was delivered; an incomplete list has the header `Queen-Truncated: true`",
    )],
);

pub(super) const QUEUE_PARKED: Described = described(
    "queues",
    "How many pops waited on each node",
    OF_QUEUE,
    None,
    &[(
        200,
        "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, series: {bucket: time, queueName: string, hostname: string, workerId: nat, parkedCount: nat}[], replicas: {hostname: string, workerId: nat}[]}",
        "steps in which any waited",
    )],
);

pub(super) const WORKLOAD: Described = described(
    "queues",
    "Who does the work: traffic, backlog and footprint by namespace, task or queue",
    GROUPED,
    None,
    &[
        (
            200,
            "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, groupBy: string, buckets: time[], rows: {*: any}[], tenant: {*: any}}",
            "`window` sums the time up, `series` has a value for each of `buckets`, `now` is what there is",
        ),
        BAD,
    ],
);

pub(super) const REMOVALS: Described = described(
    "queues",
    "Messages that were removed, and why",
    GROUPED,
    None,
    &[
        (
            200,
            "{timeRange: {from: time, to: time}, bucketMinutes: nat, pointCount: nat, nodesMissing: nat[], truncated?: bool, series: {*: any}[], totals: {*: nat}, rows?: {*: any}[]}",
            "`rows` only with `groupBy`",
        ),
        BAD,
    ],
);

pub(super) const SIGNATURES: Described = described(
    "dead letters",
    "What the newest dead letters of a queue died of",
    &[
        ("queue", "string", "the queue; required"),
        ("limit", "int", "letters that are looked at: 200, at most 1000"),
    ],
    None,
    &[
        (
            200,
            "{queue: string, rowsNow: nat, sample: nat, retryCounts: {retries: nat, n: nat}[], groups: {group: string, n: nat}[], oldest: time|null, newest: time|null, avgBytes: nat|null, signatures: {text: string, n: nat, share: number}[], signaturesTruncated?: bool, byDay: {day: string, n: nat}[]}",
            "errors that differ only in numbers, ids and dates are one signature; the eight most frequent are shown",
        ),
        BAD,
    ],
);

pub(super) const LIVENESS: Described = described(
    "queues",
    "How many partitions of each queue are still written to",
    &[
        ("queue", "string", "only this queue"),
        ("namespace", "string", "only queues of this namespace"),
        ("task", "string", "only queues of this task"),
        ("limit", "int", "queues that are shown: 20, at most 200"),
    ],
    None,
    &[(
        200,
        "{capturedAt: time|null, truncated?: bool, rows: {queue: string, namespace: string, task: string, partitions: nat, live1h: nat, live24h: nat, live7d: nat, created24h: nat, pending: nat, oldestWriteAt: time|null, newestWriteAt: time|null}[]}",
        "those with the most partitions first",
    )],
);

pub(super) const STUCK: Described = described(
    "queues",
    "Lists partitions whose leases keep expiring without an ack",
    &[],
    None,
    &[(
        200,
        "{partitions: {queue: string, partition: string, consumerGroup: string, offset: nat, expiredLeases: nat}[], total: nat, truncated: bool}",
        "up to 1,000 partitions; every queue and group has a row before any has a second",
    )],
);
