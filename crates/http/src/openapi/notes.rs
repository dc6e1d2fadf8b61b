//! What a shape cannot say: the meaning of fields and what they do, with an example where one helps.

use crate::routes::Op;

/// A paragraph or more about an operation, in Markdown; empty where the shape says it all.
#[expect(clippy::too_many_lines, reason = "a table of texts")]
pub(crate) const fn notes(op: Op) -> &'static str {
    match op {
        Op::Push => {
            "A queue and a partition are made by the first push that names them; an item without `partition` goes to \
`Default`. An item whose `transactionId` its partition has seen within the queue's `dedupWindowSeconds` is answered \
`duplicate` with the first one's id and offset, and not stored again. A payload is any JSON value of at most 124 levels. \
A `traceId` of an item is not kept: pushes inside a transaction carry one. Items of one partition are stored together, those of \
different partitions each on their own. At most 131,072 items and an answer of 64 MiB: more is refused with 413 before any is \
stored.\n\n\
The binary form begins with `QPB1`, has the content type `application/x-queen-push`, and may be compressed.\n\n\
```json\n\
{\"items\":[{\"queue\":\"orders\",\"partition\":\"customer-42\",\"transactionId\":\"order-9137-paid\",\"payload\":{\"orderId\":9137}}]}\n\
```"
        }
        Op::PopQueue => {
            "The messages are held for `leaseSeconds` (the queue's `leaseTime` without it) and come again when nobody \
acknowledges them. A pop of a queue that is not there makes it, so that a named group can register and wait. The first pop \
of a group stores where it starts (`subscriptionMode`, `subscriptionFrom`: from now on without either) and whether it \
delivers only the newest message of a partition (`conflation`); later pops change neither. An answer has at most 8 MiB, escapes \
and names counted, and one message beyond: the rest is there for the next pop. Parameters beyond their range are moved to the nearer \
end, with a warning; one that is no number, or neither true nor false, is refused."
        }
        Op::Ack => {
            "`status` is `completed`, `failed`, `retry` or `dlq`, in any case. `nack` and `error` mean `failed`; an unknown word gets a \
[warning](input.md#ack-status). `delayMs` sets the [retry delay](retries.md) of a `failed` or `retry` ack. `\"answer\":\"counts\"` returns \
three counts and the first error instead of the list. An acknowledgment is a commit: everything before it in the batch is done. \
`failed` brings the message and all above it back, and after `retryLimit` of them files it as a dead letter; `retry` brings \
it back without charge; `dlq` files it at once. Of an `error` the first 8 KiB are kept with a dead letter. **Without `leaseId` nothing is checked against a lease**: it settles \
whatever lease is there. Look at `success` of every element: a refused one is answered 200 as well, and `error` says why. At most 131,072 \
in a call: more are refused with 413 before any is settled."
        }
        Op::Claim => {
            "Takes 1 to 1,000 partitions for 1 to 600 seconds (30 by default), as the group `streams.<query name>` by default. A cycle \
with `\"ack\":{\"leaseId\":...,\"status\":\"completed\",\"count\":0,\"transactionId\":\"\"}` releases its partition without moving the cursor. If the \
lease is lost, the whole cycle is refused with the reason `bad_lease`."
        }
        Op::Extend => {
            "An empty body means 60 seconds. Nothing extended (expired, settled, unknown) is `success:false`."
        }
        Op::Transaction => {
            "Decided in the order acks, pushes, positions; the first that fails rolls everything back, and nothing of it is \
visible, not for a moment. `reason` is then `rejected_ack`, `duplicate`, `queue_not_found`, `too_large`, `name_too_long` or \
`bad_request`. A transaction whose acks of a partition only name messages that were done before is refused as well \
(`rejected_ack`): so one that committed and is sent again pushes nothing twice, even while its lease lives. **`requiredLeases` demands nothing by itself**: an ack without `leaseId` takes the one lease id that the body \
names, when it names exactly one, and every ack that has a lease is checked against it. A `position` sets the offset that a \
group reads next, or forgets its place with `null`, and ends its lease there; its `metadata` is at most 4,096 bytes. `kv` and `timers` \
are operations as their own routes take them, done with the rest or not at all. At most 131,072 acks and pushes, 16,384 positions and an answer of 64 MiB: more is refused, 413 or 400, \
before any of it is done.\n\n\
The binary form begins with `QTB1`: the JSON body without its pushes, and framed groups.\n\n\
```json\n\
{\"operations\":[\n\
  {\"type\":\"ack\",\"transactionId\":\"order-7-paid\",\"partitionId\":\"42\",\"consumerGroup\":\"billing\",\"leaseId\":\"01a0fcc5-7656-7000-8144-b8981abf548a\"},\n\
  {\"type\":\"push\",\"items\":[{\"queue\":\"receipts\",\"partition\":\"c-1\",\"transactionId\":\"r-7\",\"payload\":{\"total\":120.5}}]}]}\n\
```"
        }
        Op::Configure => {
            "`merge` (the default) keeps every option that is not named, `replace` puts it back to its default; `null` does \
so in both. An option that is unknown or has no effect gets a [warning](input.md#warnings).\n\n\
| option | default | meaning |\n\
| --- | --- | --- |\n\
| `leaseTime` | 300 s (60 for a queue born from its first use) | how long a pop holds messages |\n\
| `retryLimit` | 3 | `failed` acknowledgments that bring a message back before the next one files it |\n\
| `retryDelay`, `retryBackoff`, `retryDelayMax`, `retryJitter`, `maxDeliveries` | | see [Retries](retries.md) |\n\
| `deadLetterQueue`, `dlqAfterMaxRetries` | true | file what is exhausted when either is true; else it is dropped |\n\
| `dedupWindowSeconds` | 3600 | how long a `transactionId` is remembered; 0 is off |\n\
| `delayedProcessing` | 0 s | a message can be popped this long after its push |\n\
| `windowBuffer` | 0 s | a partition accumulates messages this long, counted from its oldest undelivered one |\n\
| `encryptionEnabled` | false | payloads are encrypted on the disk, on a node that has a key |\n\
| `namespace`, `task` | the first two dotted parts of the name, or none | labels for pops by labels |\n\
| `retentionEnabled` | false | switch for the next two |\n\
| `retentionSeconds` | 0 (off) | messages older than this are removed, consumed or not |\n\
| `completedRetentionSeconds` | 0 (off) | messages older than this are removed once every group has passed them; a group that is subscribed and has not read a partition holds it, and without any group none goes |\n\
| `maxWaitTimeSeconds` | 0 (off) | messages older than this are removed, whatever `retentionEnabled` says |\n\
| `retentionSinkHold`, `retentionSinkHoldMaxSeconds` | none, one week | with a name, the two retentions remove nothing that is younger than the maximum |\n\
| `priority`, `ttl`, `maxSize`, `minPopWaitTime` | | stored and shown only |"
        }
        Op::Depth => {
            "With `group`: what that group has left, partitions it has never read included. Without: the most that any named \
group has left in each partition; queue mode counts where no named group takes any."
        }
        Op::Groups => {
            "One row for each group that has subscribed to the queue or has a cursor on it. `partitions` are those that it takes messages of, \
`partitionCursors` those that it has been to; `totalLag` and `partitionsWithLag` count the former. `Lagging` is more than 300 seconds behind, `Stable` has consumed something, \
`Dead` has not yet."
        }
        Op::Seek | Op::SeekPartition => {
            "The target is in the body or in the query string. **Without either, the group goes to the end and everything unread is passed over**; `{}` is refused. A time goes \
before the first message at or after it, never below what is retained. Live leases end, and waiting pops look again.\n\n\
```json\n{\"timestamp\":\"2026-10-02T09:14:03.512887Z\"}\n```"
        }
        Op::DeadLetters => {
            "A page is shorter than `limit` when its letters are large (16 MiB as JSON): go on at `offset` plus the letters that came."
        }
        Op::ReplayLetter | Op::RetryMessage => {
            "The copy goes to the end of its partition, or of the queue and partition that the body names, with the \
`transactionId` `dlq:<dead letter id>`. `duplicate` means that such a copy is there already: nothing was written and the \
letter stays."
        }
        Op::Fetch => {
            "Takes no lease and moves no cursor. `maxWaitMs` (up to 30000) waits until `minBytes` can be read. A partition \
that nobody wrote to has no records; a queue that is not there is `UNKNOWN_TOPIC_OR_PARTITION`, an offset outside the \
bounds `OFFSET_OUT_OF_RANGE`. Records before a damaged one come as they are, and whoever goes on from there gets `CORRUPT_MESSAGE`."
        }
        Op::Changed => {
            "Partitions in the order they were made; `next` goes on where a page ended. `safeTime` is read before anything \
else: every message at or below it is in what this node can show, so the next pass may begin with it as `since`. A page may be \
shorter than `limit` and have a `next` all the same: the rows of an answer have 8 MiB."
        }
        Op::Positions => {
            "An answer has at most 65,536 positions and 16 MiB: what would be more is refused, and fewer `entries` are to be \
asked for at a time."
        }
        Op::Messages => {
            "A page is shorter than `limit` when its messages are large (16 MiB as JSON): go on at `offset` plus the messages that \
came.\n\n`damaged` is there when stored messages cannot be read: offsets `from` to `to` of a partition, how many of them are \
left out of this page, and the place on the disk. Go on at `offset` plus those as well."
        }
        Op::Membership => {
            "Any node answers: one that does not lead asks the leader. When that cannot be done the node answers what it knows \
itself, `source` is `follower`, nobody is `live` and `viewAgeMs` is the time since a leader called: the sign of a lost \
majority. `matched` is the last entry that the leader knows a member to hold, `lag` how many it is behind, `live` whether it \
answered the leader within `liveWithinMs`. `joint` is null, or the sets of voters that must agree while they change."
        }
        Op::AddLearner => {
            "One change at a time, decided by the leader; what is so already is answered 200 and changes nothing. The codes of \
a refusal are in `docs/cluster.md`.\n\n\
```json\n{\"id\":3,\"raft\":\"10.0.0.13:7400\",\"http\":\"10.0.0.13:6632\"}\n```"
        }
        Op::Promote => {
            "A learner that is more than `promoteMaxLag` entries behind, holds nothing or does not answer is refused, \
`learner_behind`; `force` passes over this check and no other.\n\n```json\n{\"ids\":[3]}\n```"
        }
        Op::SetVoters => {
            "Also finishes a change that was left half done (`joint` is set): name the voters that the refusal names."
        }
        Op::CompareMembers => {
            "Every member counts its rows after the same entry, while it goes on. `ok` says whether all have answered and have the \
same; `digest` is null for one that did not answer within `timeoutMs`. A member whose rows are not those of a majority stops \
by itself. Members of different versions are not held against each other."
        }
        Op::Timers => {
            "A timer is a message that is pushed later, by the entry that removes it: once, whatever happens. `payload` is the message's \
JSON in base64 (anything else comes as `{\"_raw_b64\": …}`), `delayMs` counts from the broker's time, and the message is poppable not before. One `timerKey` is one timer of its \
queue: setting it again replaces it. `absent` means that none is pending, perhaps because it was pushed. A timer outlives its \
queue, and makes it again when it is due. Messages come in the order in which they are due; of hundreds that are due at once, in the \
order in which they were set. While the disk is full timers wait. What one call sets has at most \
`QUEEN_RAFT_ENTRY_MAX_BYTES`.\n\n\
```json\n[{\"op\":\"schedule\",\"queue\":\"reminders\",\"timerKey\":\"order-17\",\"delayMs\":60000,\"txn\":\"remind-17\",\"payload\":\"eyJvcmRlciI6MTd9\"}]\n```"
        }
        Op::Kv => {
            "Every `put`, `putIfAbsent` and `incr` says how long its key lives: `ttlSeconds`, or `forever: true`; a write that says \
neither is refused with `kv_expiry_not_specified`, so that no key is forgotten by accident. `expect` is the version that a key \
must have, 0 for none: where it has another, the operation does nothing and says what is there; with `required` nothing of the \
whole call is done. `incr` adds whole numbers and decimals exactly.\n\n\
```json\n[{\"op\":\"put\",\"ns\":\"carts\",\"key\":\"customer-42\",\"value\":{\"items\":2},\"ttlSeconds\":3600},\n \
{\"op\":\"incr\",\"ns\":\"totals\",\"key\":\"orders\",\"delta\":1,\"forever\":true}]\n```"
        }
        Op::KvPut => {
            "`ttlSeconds` or `forever: true` is needed.\n\n\
```json\n{\"value\":{\"items\":2},\"ttlSeconds\":3600}\n```"
        }
        Op::Locks => {
            "A lock is a semaphore with a `limit` of one. Each operation is carried out by itself, and a caller that asks again with the \
same `owner` gets the same permit. `token` rises with each grant and renewal; `guard` is the condition that the permit still \
holds, to be sent in the `kv` of a transaction or of a call about keys. Nobody is queued: ask again.\n\n\
```json\n[{\"op\":\"acquire\",\"name\":\"nightly\",\"ttlSeconds\":30,\"owner\":\"worker-7\"}]\n```"
        }
        Op::Trace => {
            "A trace is what an application says about a message: it can be found by the message and by each of its names, and is kept \
for `QUEEN_RAFT_TRACE_RETENTION_S`. The message need not exist, its partition must."
        }
        Op::TraceNames => {
            "`message_count` is null for a name with more traces than one answer looks through."
        }
        Op::Register => {
            "`config_hash` stands for what the query does: a known `name` with another one is refused, and with `reset` it begins anew \
and all that it keeps is removed. `query_id` stays the same."
        }
        Op::QueryState => {
            "All conditions hold together. `ripe_at_or_before`, in milliseconds, leaves only values whose `windowEnd` is an integer not \
above it. A query that keeps more than 32 MiB for a partition is to be asked for some of the keys."
        }
        Op::Cycle => {
            "`ack` is about the batch that `leaseId` holds, not about single messages: with `release_lease` all of it is done; without, \
the first `count` messages are, and the rest comes back when the lease ends. Any `status` but `completed`, `success`, `acked`, `ok` gives \
the batch back. A lease that is over refuses the whole cycle. Without `ack` no lease is needed, and \
everything that is deleted must be there: so what is flushed from a window is pushed once."
        }
        Op::EphemeralPush => {
            "What an ephemeral queue holds is in the memory of one node: no disk, no copy, no duplicates known, no dead letters. It is \
gone with a stop, a crash and a change of the leader, which serves these queues in a cluster. Only what `configure` declares is \
kept. A queue is made by its first use, and goes when it was empty and unused for `QUEEN_EPHEMERAL_IMPLICIT_IDLE_S`. At most \
10,000 messages in one push.\n\n\
```json\n{\"queue\":\"presence\",\"partition\":\"room-7\",\"messages\":[{\"payload\":{\"user\":\"a\",\"typing\":true}}]}\n```"
        }
        Op::EphemeralPop => {
            "Each group gets every message; the pops of one group share them. A new group begins at the oldest message that is \
still there, and a message goes once every group that has ever taken from the queue is done with it; without any group nothing \
goes but by the queue's bounds and its `ttlSeconds`. What is not acknowledged within `leaseSeconds` comes again with `attempts` one \
higher, until `retryLimit` of them. An answer has at most 8 MiB of payloads, and one message beyond."
        }
        Op::EphemeralAck => {
            "`failed` and `retry` bring a message back, unless it was delivered `retryLimit` times: then it is dropped, and the outcome is \
`acked`. `stale` is an id from before a stop or another leader, `unknown` one that the group does not hold. No outcome is a \
failure of the call."
        }
        Op::EphemeralConfigure => {
            "Sets all options: one that is left out has its default again. A number outside its range is moved to the nearer end; an \
unknown option refuses the call.\n\n\
| option | default | at most | meaning |\n\
| --- | --- | --- | --- |\n\
| `maxBytes` | `QUEEN_EPHEMERAL_QUEUE_MAX_BYTES` | the same | bytes of payloads that the queue holds |\n\
| `maxLength` | `QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH` | the same | messages that it holds |\n\
| `policy` | `reject` | | `reject` refuses a push beyond that; with `dropOldest` the oldest messages of its partition go |\n\
| `ttlSeconds` | none | | older messages go, consumed or not; 0 is none |\n\
| `leaseSeconds` | `QUEEN_EPHEMERAL_LEASE_S` | 86400 | how long a pop holds messages |\n\
| `retryLimit` | `QUEEN_EPHEMERAL_RETRY_LIMIT` | 1000 | deliveries of a message to a group |\n\
| `windowBuffer` | none | 60000 `ms`, 10000 `count` | a waiting pop that finds fewer than `count` messages waits `ms` longer |"
        }
        Op::EphemeralDepth => {
            "No other operation on ephemeral queues answers 404. `skipped` are messages that were dropped before the group reached them."
        }
        Op::SetSwitches => {
            "All are on until somebody says otherwise, and what was said outlives restarts.\n\n\
| switch | while it is off |\n\
| --- | --- |\n\
| `kv` | keys are neither read nor written, and locks neither granted nor renewed: 503 `kv_disabled`, in a transaction 403. Keys can be deleted and locks released; keys expire |\n\
| `timersSchedule` | no timer is set: 503 `timers_disabled`, in a transaction 403. Timers can be looked at and taken back |\n\
| `timersFire` | timers stay when they are due, and are pushed once it is on again |\n\n\
```json\n{\"timersFire\":false}\n```"
        }
        Op::SetEphemeralSwitch => {
            "Off, they take and give nothing and none is declared: 503 `ephemeral_disabled`. What is there can be acknowledged, dropped \
and looked at."
        }
        Op::Health => {
            "`leader` says whether the node knows one, `role` whether it is it. `applied` and `commit` count entries. `lag` is how \
old what the node shows is, in ms, once it is more than 1,000 entries behind; above 2,000 ms it does not serve (both are settings). `quorumAckMs` \
is the time since a majority of the voters was heard of; a node alone has no such field. A leader whose entries have stopped committing responds 503, even while a majority answers its heartbeats. `damage` is what a read of the logs \
met last; it is the `reason` too, unless `QUEEN_DAMAGE_ACCEPTED` names the file."
        }
        Op::RaftStatus => {
            "`state` is `leader`, `follower`, `candidate`, `learner` or `shutdown`. What this version does not measure is `null`."
        }
        Op::RaftMembers => {
            "Answered by the node that is asked, leader or not. A member that does not answer has the `state` `unreachable`, and \
`error` says why. `matchIndex`, `heartbeatAgeMs` and `lagEntries` are the leader's, `null` without one."
        }
        Op::StatusOverview | Op::SystemMetrics | Op::WorkerMetrics => {
            "Each node keeps a row a minute of what it did and was like, in `local.db`, and who is asked asks the others, which have 1.5 \
seconds. Steps are 1, 5, 15, 60 or 360 minutes wide for a time of up to an hour, 6 hours, a day, a week, or more. What this version does \
not measure is `null`."
        }
        _ => "",
    }
}
