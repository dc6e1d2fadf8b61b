//! Stream processors.

use super::{Described, body, described};

pub(super) const REGISTER: Described = described(
    "streams",
    "Registers a query of a stream processor",
    &[],
    Some(body(
        "{name: string, source_queue: string, config_hash: string, sink_queue?: string|null, reset?: bool|null}",
    )),
    &[
        (
            200,
            "{success: bool, query_id: uuid, name: string, config_hash: string, fresh: bool, reset: bool}",
            "it is known from now on",
        ),
        (
            409,
            "{success: bool, query_id: uuid, name: string, error: string}",
            "it is known, and did something else before",
        ),
    ],
);

pub(super) const STATE: Described = described(
    "streams",
    "Shows what a query keeps for a partition",
    &[],
    Some(body(
        "{query_id: string, partition_id: digits|nat, keys?: string[]|null, key_prefix?: string|null, ripe_at_or_before?: int|null}",
    )),
    &[
        (
            200,
            "{success: bool, rows: {key: string, value: any, updated_at: time}[]}",
            "in the order of the keys' bytes",
        ),
        (404, "Error", "no such query or partition"),
    ],
);

pub(super) const CYCLE: Described = described(
    "streams",
    "Commits what a query keeps, pushes and has consumed, all or nothing",
    &[],
    Some(body(
        "{query_id: string, partition_id: digits|nat, consumer_group?: string|null, state_ops?: ({type: 'upsert', key: string, value: any} | {type: 'delete', key: string})[]|null, push_items?: PushItem[]|null, ack?: {leaseId?: string|null, status?: string|null, count?: int|null, transactionId?: string|null}|null, release_lease?: bool|null}",
    )),
    &[
        (
            200,
            "{success: bool, query_id: uuid, partition_id: digits, queueName: string, state_ops_applied: nat, push_results: {queueName: string, messageId: uuid, transactionId: string, status: 'created'|'duplicate'|'refused'}[], ack_result: {success: bool, count: nat, lease_released: bool, dlq: bool}|null} | {success: bool, error: string, reason: string}",
            "the end of the cycle; look at success",
        ),
        (404, "Unsuccessful", "no such query or partition"),
    ],
);

pub(super) const CLAIM: Described = described(
    "streams",
    "Leases source partitions that the query has read to the end, so that it can close their windows",
    &[],
    Some(body(
        "{query_id: string, partition_ids: (digits|nat)[], consumer_group?: string|null, lease_seconds?: int|null}",
    )),
    &[
        (
            200,
            "{success: bool, lease_id: uuid, lease_seconds: nat, now_ms: nat, partitions: {partition_id: digits, partition: string|null, status: 'claimed'|'busy'|'backlog'|'missing', lease_expires_at?: time}[]}",
            "the status of each partition",
        ),
        (404, "Unsuccessful", "no such query"),
    ],
);

pub(super) const STATE_PARTITIONS: Described = described(
    "streams",
    "Lists the partitions in which a query has state",
    &[],
    Some(body(
        "{query_id: string, untouched_for_ms?: int|null, after?: digits|nat|null, limit?: int|null}",
    )),
    &[
        (
            200,
            "{success: bool, partitions: {partition_id: digits, partition: string, queue: string, updated_at: time}[], next: digits|null}",
            "up to `limit` partitions (1,000; at most 10,000) by id. Pass `next` as `after` until it is null",
        ),
        (404, "Unsuccessful", "no such query"),
    ],
);

pub(super) const QUERIES: Described = described(
    "streams",
    "Lists the queries with their open and overdue windows",
    &[],
    None,
    &[(
        200,
        "{queries: {query_id: uuid, name: string, source_queue: string, sink_queue: string|null, config_hash: string, partitions_with_state: nat, open_windows: nat, overdue_windows: nat, oldest_overdue_at: time|null, exact: bool}[], overdue_after_ms: nat}",
        "the queries. Only a state value with a `windowEnd` can be overdue; `exact` is false beyond 200,000 rows",
    )],
);
