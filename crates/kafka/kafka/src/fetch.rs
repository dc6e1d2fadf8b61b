//! `Fetch`: waits without holding memory, then reads the partitions that have records.

use std::time::Duration;

use futures_util::future::select_all;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use queen_access::Need;
use queen_api::offload::offload;
use queen_api::{
    FETCH_ENTRIES_MAX, FETCH_ENTRY_BYTES_MAX, FETCH_WAIT_MAX, FetchEntry, FetchError, FetchRequest,
    FetchedMessages, Readable,
};
use queen_kafka_wire::batch::{HEADER_BYTES, Writer};
use queen_kafka_wire::envelope::Record;
use queen_kafka_wire::request::{Fetch, FetchTopics};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::budget::Share;
use crate::call::{Call, now_ms};
use crate::error::{Code, Failure, number};
use crate::response::{FREE_BYTES, signed, topic_name};

/// The broker reads at most 32 MiB of payloads at once, which is this much in records.
const READ_BYTES_MAX: usize = 24 << 20;
/// A larger `fetch.min.bytes` counts as this.
const MIN_BYTES_MAX: usize = 1 << 20;
/// The memory for each partition that a fetch waits for.
const WAITING_BYTES: usize = 512;
/// The largest record that a fetch is expected to meet.
pub(crate) const RECORD_BYTES_MAX: usize = 64 << 20;
/// How long a fetch pauses if there is no memory for it.
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

/// One partition of the request.
struct Part<'a> {
    topic: &'a str,
    index: i32,
    offset: i64,
    bytes_max: usize,
    readable: Readable,
    status: Result<(), Code>,
    leader_epoch: i32,
    has_append_time: bool,
    batch: Vec<u8>,
    /// The records in `batch`.
    records: u64,
}

impl Part<'_> {
    fn has_records(&self) -> bool {
        self.status.is_ok()
            && !self.readable.is_paused
            && self.readable.next < self.readable.stable_end
    }

    /// A partition can end in aborted, compacted or purged records. A consumer must still reach
    /// its end, as Kafka's markers let it.
    fn pass_last_gap(&mut self) {
        let next = signed(self.readable.next);
        if self.status.is_ok()
            && !self.readable.is_paused
            && !self.has_records()
            && next > self.offset
        {
            self.batch = Writer::marker(next - 1, now_ms(), self.leader_epoch);
        }
    }

    fn entry(&self) -> FetchEntry {
        FetchEntry {
            queue: self.topic.to_owned(),
            partition: self.index.to_string(),
            offset: self.readable.next.max(self.offset.unsigned_abs()),
            bytes_max: as_payloads(self.bytes_max).min(FETCH_ENTRY_BYTES_MAX),
        }
    }
}

/// The size of records as envelopes.
fn as_payloads(bytes: usize) -> u64 {
    (bytes as u64 * 4 / 3).max(1)
}

fn size(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// `turn` rotates the partition that is read first, so that a busy one cannot starve the others. `held` is the request's own memory.
pub(crate) async fn handle(
    call: &Call<'_>,
    mut topics: FetchTopics,
    turn: usize,
    held: &mut [Share; 2],
) -> (FetchResponse, Share) {
    for (topic, name) in topics.fetch.topics.iter_mut().zip(call.topic_names(&topics.ids)) {
        topic.name = name.unwrap_or_default();
    }
    let request = &topics.fetch;
    if topics.is_incremental {
        return (
            FetchResponse::default().with_error_code(Code::FetchSessionIdNotFound.code()),
            Share::default(),
        );
    }
    let mut parts = locate(call, &topics).await;
    let time = Duration::from_millis(size(request.max_wait_ms) as u64).min(FETCH_WAIT_MAX);
    let (until, min_bytes) = (Instant::now() + time, size(request.min_bytes).min(MIN_BYTES_MAX));
    let may_wait = min_bytes > 0 && !time.is_zero() && parts.iter().all(|part| part.status.is_ok());
    let mut share = read(call, request, &mut parts, turn).await;
    if may_wait
        && parts.iter().all(|part| part.status.is_ok())
        && total(&parts) < min_bytes.min(size(request.max_bytes)).max(1)
    {
        drop(share);
        for part in &mut parts {
            part.batch = Vec::new();
        }
        let waited = wait(call, &parts, (min_bytes, until), held).await;
        parts = locate(call, &topics).await;
        if let Err(failure) = waited {
            for part in &mut parts {
                part.status = Err(failure.code);
            }
        }
        share = read(call, request, &mut parts, turn).await;
    }
    // Only now, because what was read before a wait is discarded.
    for parts in parts.chunk_by(|a, b| a.topic == b.topic) {
        let records: u64 = parts.iter().map(|part| part.records).sum();
        if let Some(part) = parts.first().filter(|_| records > 0) {
            call.server.metrics.fetched.increment(records);
            call.api.topics.count_fetched(call.tenant, part.topic, records);
        }
    }
    (response(&topics, parts), share.unwrap_or_default())
}

fn total(parts: &[Part<'_>]) -> usize {
    parts.iter().map(|part| part.batch.len()).sum()
}

/// Checks each partition, from memory only.
async fn locate<'a>(call: &Call<'_>, request: &'a FetchTopics) -> Vec<Part<'a>> {
    let (is_leader, mut parts) = (call.is_leader().await, Vec::new());
    let mut leader_epochs = request.leader_epochs.iter().copied();
    for (at, asked) in request.fetch.topics.iter().enumerate() {
        let topic = if is_leader {
            call.topic(&asked.name).map_err(|it| it.code)
        } else {
            Err(Code::NotLeaderOrFollower)
        };
        let is_gone = request.ids.get(at).is_some_and(|id| match &topic {
            Ok(topic) => topic.id != *id,
            Err(code) => *code == Code::UnknownTopicOrPartition,
        });
        let topic = if is_gone { Err(Code::UnknownTopicId) } else { topic };
        let (leader_epoch, has_append_time) =
            topic.as_ref().map_or((-1, false), |it| (it.leader_epoch, it.has_append_time()));
        let readers: Vec<_> =
            asked.partitions.iter().map(|it| (it.index, it.offset.unsigned_abs())).collect();
        let readable = call.api.topics.numbered_readable(call.tenant, &asked.name, &readers);
        parts.extend(asked.partitions.iter().zip(readable).map(|(partition, readable)| {
            let (index, offset, bounds) = (partition.index, partition.offset, readable.bounds);
            // An unknown ID has no name that a grant could cover.
            let allowed = if asked.name.is_empty() {
                Ok(())
            } else {
                call.require(Need::Fetch(&asked.name, index), Code::TopicAuthorizationFailed)
            };
            let known_epoch = leader_epochs.next().unwrap_or(-1);
            let known = allowed.and_then(|()| {
                let topic = topic.as_ref().map_err(|code| *code)?;
                topic.check_partition(index)?;
                if topic.is_stale(known_epoch) { Err(Code::FencedLeaderEpoch) } else { Ok(()) }
            });
            let lowest = if readable.is_start_purged { 0 } else { bounds.log_start };
            let is_within = (signed(lowest)..=signed(bounds.high_watermark)).contains(&offset);
            // A standby may still get those records. If it does not, its promotion changes the epoch.
            let is_ahead =
                offset > signed(bounds.high_watermark) && call.api.standby.is_standby_cluster();
            let outside = if is_ahead { Code::OffsetNotAvailable } else { Code::OffsetOutOfRange };
            let status = known.and(is_within.then_some(()).ok_or(outside));
            let bytes_max = size(partition.max_bytes);
            Part {
                topic: &asked.name,
                index,
                offset,
                bytes_max,
                readable,
                status,
                leader_epoch,
                has_append_time,
                batch: Vec::new(),
                records: 0,
            }
        }));
    }
    parts
}

/// Waits until about `min_bytes` have arrived. The broker returns what it read meanwhile, which is discarded.
async fn wait(
    call: &Call<'_>,
    parts: &[Part<'_>],
    (min_bytes, until): (usize, Instant),
    held: &mut [Share; 2],
) -> Result<(), Failure> {
    let wait = until.saturating_duration_since(Instant::now());
    let parts: Vec<_> = parts.iter().filter(|part| !part.readable.is_paused).collect();
    if parts.is_empty() {
        sleep(wait).await;
        return Ok(());
    }
    let memory = parts.iter().map(|part| WAITING_BYTES + part.topic.len()).sum();
    let Some(waiting) =
        call.server.budgets.waits.try_take(if memory > FREE_BYTES { memory } else { 0 })
    else {
        // The client polls until there is memory to wait with.
        sleep(wait.min(MEMORY_PAUSE)).await;
        return Ok(());
    };
    // Other requests must not wait for the memory of one that waits.
    *held = [waiting, Share::default()];
    let chunks = parts.chunks(FETCH_ENTRIES_MAX);
    let share = (min_bytes > 1)
        .then(|| call.server.budgets.waits.try_take(2 * min_bytes * chunks.len()))
        .flatten();
    let bytes = if share.is_some() { as_payloads(min_bytes) } else { 1 };
    let waits = chunks.map(|chunk| {
        let entries = chunk.iter().map(|part| part.entry()).collect();
        Box::pin(call.api.browse.fetch(FetchRequest {
            tenant: call.tenant,
            entries,
            bytes_max: bytes,
            wait,
            bytes_min: bytes,
            keeps_offsets: false,
        }))
    });
    Ok(select_all(waits).await.0.map(drop)?)
}

/// Reserves memory for the payloads and the response. When it is short, the response is smaller: a fetch never waits for it.
fn reserve(call: &Call<'_>, mut bytes: usize) -> (usize, Option<Share>) {
    while bytes > FREE_BYTES {
        if let Some(share) = call.server.budgets.fetches.try_take(3 * bytes) {
            return (bytes, Some(share));
        }
        bytes /= 2;
    }
    (bytes, None)
}

/// Fills in the batches. Returns their memory, unless they are small. They stay empty if the first record finds no memory.
async fn read(
    call: &Call<'_>,
    request: &Fetch,
    parts: &mut [Part<'_>],
    turn: usize,
) -> Option<Share> {
    parts.iter_mut().for_each(Part::pass_last_gap);
    let mut ready: Vec<_> = parts.iter_mut().filter(|part| part.has_records()).collect();
    let first = turn.checked_rem(ready.len())?;
    let reading = call.server.budgets.reads.take(RECORD_BYTES_MAX).await;
    ready.rotate_left(first);
    ready.truncate(FETCH_ENTRIES_MAX);
    let limit =
        size(request.max_bytes).min(call.server.options.fetch_bytes_max).min(READ_BYTES_MAX);
    let (limit, share) = reserve(call, limit.min(ready.iter().map(|part| part.bytes_max).sum()));
    let entries = ready.iter().map(|part| part.entry()).collect();
    let (tenant, wait) = (call.tenant, Duration::ZERO);
    let results = call
        .api
        .browse
        .fetch(FetchRequest {
            tenant,
            entries,
            bytes_max: as_payloads(limit),
            wait,
            bytes_min: 0,
            keeps_offsets: false,
        })
        .await;
    let results = match results.map_err(Failure::from) {
        Ok(results) => results,
        Err(failure) => {
            for part in ready {
                part.status = Err(failure.code);
            }
            return None;
        }
    };
    let bytes: usize =
        results.iter().flat_map(|result| &result.messages).map(|message| message.data.len()).sum();
    let mut used = 0;
    offload(bytes, || {
        for (part, fetched) in ready.into_iter().zip(results) {
            part.records = encode(part, &fetched, limit.saturating_sub(used), used == 0);
            used += part.batch.len();
        }
    });
    match share {
        _ if used <= FREE_BYTES => None,
        Some(share) if used <= 3 * limit => Some(share),
        too_small => {
            drop(too_small);
            let share = call.server.budgets.fetches.try_take(used);
            if share.is_none() {
                for part in &mut *parts {
                    part.batch = Vec::new();
                    part.records = 0;
                }
                drop(reading);
                sleep(MEMORY_PAUSE).await;
                return None;
            }
            share
        }
    }
}

/// Returns the number of records. The first one of a response is sent whatever the limits are.
fn encode(part: &mut Part<'_>, fetched: &FetchedMessages, room: usize, is_first: bool) -> u64 {
    // More may have been committed since the partition was located.
    let Readable { bounds, stable_end, .. } = &mut part.readable;
    *stable_end = fetched.bounds.high_watermark.max(*stable_end);
    (bounds.log_start, bounds.high_watermark) =
        (fetched.bounds.log_start, bounds.high_watermark.max(*stable_end));
    part.status = match fetched.error {
        // The log start has just risen. The next fetch finds out whether a purge did that.
        None | Some(FetchError::OffsetOutOfRange) => Ok(()),
        Some(FetchError::UnknownQueue) => Err(Code::UnknownTopicOrPartition),
        Some(FetchError::Damaged) => Err(Code::CorruptMessage),
    };
    let (limit, mut count) = (room.min(part.bytes_max), 0);
    let expected: usize = fetched.messages.iter().map(|message| message.data.len()).sum();
    let (epoch, has_append_time) = (part.leader_epoch, part.has_append_time);
    let start =
        |bytes| Writer::new(bytes).with_leader_epoch(epoch).with_append_time(has_append_time);
    let mut writer = start(expected.min(limit) + HEADER_BYTES);
    let mut base = fetched.messages.first().map_or(0, |message| message.offset.0);
    let (mut batches, mut last_time) = (Vec::new(), None);
    for message in fetched.messages.iter().take_while(|it| it.offset.0 < part.readable.run_end) {
        let mut record = Record::from_message(&message.data, &message.transaction_id);
        crate::headers::add_to(&mut record, message.headers.block());
        record.timestamp = record.timestamp.or(Some(message.created.0 / 1000));
        // Such a batch has one time for all its records.
        if has_append_time && count > 0 && record.timestamp != last_time {
            batches.extend(std::mem::replace(&mut writer, start(0)).finish(signed(base), None));
            base = message.offset.0;
        }
        let Ok(position) = i32::try_from(message.offset.0 - base) else { break };
        let left = limit.saturating_sub(batches.len());
        if !writer.push_at(
            position,
            &record,
            if is_first && count == 0 { usize::MAX } else { left },
        ) {
            break;
        }
        (count, last_time) = (count + 1, record.timestamp);
    }
    let last = writer.finish(signed(base), None);
    part.batch = if batches.is_empty() { last } else { [batches, last].concat() };
    count
}

fn response(request: &FetchTopics, parts: Vec<Part<'_>>) -> FetchResponse {
    let (mut parts, mut ids) = (parts.into_iter(), request.ids.iter().copied());
    let topics = request.fetch.topics.iter().map(|topic| {
        let partitions = parts.by_ref().take(topic.partitions.len()).map(|part| {
            let shown = |offset| {
                if matches!(part.status, Ok(()) | Err(Code::OffsetOutOfRange)) {
                    signed(offset)
                } else {
                    -1
                }
            };
            // Aborted records are never sent, so no aborted transactions are listed.
            PartitionData::default()
                .with_partition_index(part.index)
                .with_error_code(number(&part.status))
                .with_high_watermark(shown(part.readable.bounds.high_watermark))
                .with_last_stable_offset(shown(part.readable.stable_end))
                .with_log_start_offset(shown(part.readable.bounds.log_start))
                .with_records(Some(part.batch.into()))
        });
        FetchableTopicResponse::default()
            .with_topic(topic_name(&*topic.name))
            .with_topic_id(Uuid::from_bytes(ids.next().unwrap_or_default()))
            .with_partitions(partitions.collect())
    });
    FetchResponse::default().with_responses(topics.collect())
}
