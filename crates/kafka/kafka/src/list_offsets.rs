//! `ListOffsets` and `OffsetForLeaderEpoch`: where a partition starts and ends, and where its records reach a time.

use std::time::Duration;

use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};
use queen_access::Need;
use queen_api::Readable;
use queen_kafka_wire::request::{EpochQuery, ListOffsets, Topic};
use tokio::time::Instant;

use crate::call::Call;
use crate::error::{Code, number};
use crate::response::{signed, topic_name};
use crate::time_index::Lookup;
use crate::{epochs, topics};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const HIGHEST_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// How long one request reads records. Clients wait 30 s for a response.
const READ_TIME_MAX: Duration = Duration::from_secs(10);

/// Each of these versions has added one of the special times.
fn lowest_time(version: i16) -> i64 {
    match version {
        ..7 => EARLIEST,
        7 => HIGHEST_TIMESTAMP,
        8 => EARLIEST_LOCAL,
        _ => LATEST_TIERED,
    }
}

/// A deposed leader would report an old end, from which a consumer would then read too much.
async fn is_leader(call: &Call<'_>) -> bool {
    call.is_leader().await && call.is_current().await
}

fn topic(call: &Call<'_>, name: &str, is_leader: bool) -> Result<topics::Topic, Code> {
    if is_leader { call.topic(name).map_err(|it| it.code) } else { Err(Code::NotLeaderOrFollower) }
}

/// The topic of a partition that the caller may read, and the partition's offsets.
fn locate<'a>(
    call: &Call<'_>,
    (name, topic): (&str, &'a Result<topics::Topic, Code>),
    index: i32,
) -> Result<(&'a topics::Topic, Readable), Code> {
    call.require(Need::Fetch(name, index), Code::TopicAuthorizationFailed)?;
    let topic = topic.as_ref().map_err(|code| *code)?;
    topic.check_partition(index)?;
    let readable = call.api.topics.numbered_readable(call.tenant, name, &[(index, 0)]).pop();
    Ok((topic, readable.unwrap_or_default()))
}

pub(crate) async fn handle(
    call: &Call<'_>,
    ListOffsets { reads_committed, topics, .. }: ListOffsets,
    version: i16,
) -> ListOffsetsResponse {
    let (is_leader, deadline) = (is_leader(call).await, Instant::now() + READ_TIME_MAX);
    let mut responses = Vec::with_capacity(topics.len());
    for Topic { name, partitions } in topics {
        let topic = topic(call, &name, is_leader);
        let mut results = Vec::with_capacity(partitions.len());
        for (index, time) in partitions {
            let found = async {
                let (topic, Readable { bounds, stable_end: end, .. }) =
                    locate(call, (&name, &topic), index)?;
                let start = bounds.log_start;
                let lookup = Lookup { call, topic: (&name, topic.id), index, start, end, deadline };
                let found = match time {
                    LATEST if reads_committed => Some((end, -1)),
                    LATEST => Some((bounds.high_watermark, -1)),
                    _ if time < lowest_time(version) => return Err(Code::UnsupportedVersion),
                    EARLIEST | EARLIEST_LOCAL => Some((start, -1)),
                    LATEST_TIERED => None,
                    _ if start >= end => None,
                    HIGHEST_TIMESTAMP => Box::pin(lookup.find(None)).await?,
                    _ => Box::pin(lookup.find(Some(time))).await?,
                };
                // Version 0 asks where to start reading, which is the end if no record has reached the time.
                let found = found.or((version == 0).then_some((end, -1)));
                let epoch = if version >= 4 { topic.leader_epoch } else { -1 };
                Ok(found.map(|(offset, time)| (signed(offset), time, epoch)))
            };
            let found = found.await;
            let (offset, timestamp, epoch) = found.ok().flatten().unwrap_or((-1, -1, -1));
            let result = ListOffsetsPartitionResponse::default()
                .with_partition_index(index)
                .with_error_code(number(&found));
            results.push(
                result.with_offset(offset).with_timestamp(timestamp).with_leader_epoch(epoch),
            );
        }
        responses.push(
            ListOffsetsTopicResponse::default()
                .with_name(topic_name(name))
                .with_partitions(results),
        );
    }
    ListOffsetsResponse::default().with_topics(responses)
}

/// The last epoch up to that of the query, and its end.
async fn epoch_end(
    call: &Call<'_>,
    topic: (&str, &Result<topics::Topic, Code>),
    query: EpochQuery,
) -> Result<(i32, u64), Code> {
    let (name, (topic, readable)) = (topic.0, locate(call, topic, query.index)?);
    if topic.is_stale(query.current_epoch) {
        return Err(Code::FencedLeaderEpoch);
    }
    Ok(match epochs::end_of(call, (name, query.index), &topic.epochs, query.epoch).await? {
        Some(end) => end,
        // It is that of a deleted topic of the same name, whose consumers continue where this one starts.
        None if topic.is_stale(query.epoch) => (query.epoch, readable.bounds.log_start),
        None => (topic.leader_epoch.max(query.epoch), readable.bounds.high_watermark),
    })
}

pub(crate) async fn for_leader_epoch(
    call: &Call<'_>,
    topics: Vec<Topic<EpochQuery>>,
) -> OffsetForLeaderEpochResponse {
    let (is_leader, mut responses) = (is_leader(call).await, Vec::with_capacity(topics.len()));
    for Topic { name, partitions } in topics {
        let (topic, mut results) =
            (topic(call, &name, is_leader), Vec::with_capacity(partitions.len()));
        for query in partitions {
            let end = epoch_end(call, (&name, &topic), query).await;
            let (epoch, offset) = end.map_or((-1, -1), |(epoch, offset)| (epoch, signed(offset)));
            let result = EpochEndOffset::default().with_partition(query.index);
            results.push(
                result
                    .with_error_code(number(&end))
                    .with_leader_epoch(epoch)
                    .with_end_offset(offset),
            );
        }
        responses.push(
            OffsetForLeaderTopicResult::default()
                .with_partitions(results)
                .with_topic(topic_name(name)),
        );
    }
    OffsetForLeaderEpochResponse::default().with_topics(responses)
}
