//! `ListOffsets`: a partition's first and next offset, or the first one appended at or after a time.

use kafka_protocol::messages::ListOffsetsResponse;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use queen_access::Need;
use queen_api::{Api, Bounds, OffsetQuery};
use queen_kafka_wire::request::{ListOffsets, Topic};
use queen_record::ids::Micros;

use crate::call::Call;
use crate::error::{Code, Failure, number};
use crate::response::{signed, topic_name};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

pub(crate) async fn handle<A: Api>(
    call: &Call<'_, A>,
    ListOffsets { reads_committed, topics, .. }: ListOffsets,
) -> ListOffsetsResponse {
    // A deposed leader would report an old end, from which a consumer would then read too much.
    let is_leader = call.is_leader().await && call.is_current().await;
    let mut responses = Vec::with_capacity(topics.len());
    for Topic { name, partitions } in topics {
        let topic = if is_leader {
            call.topic(&name).map_err(|it| it.code)
        } else {
            Err(Code::NotLeaderOrFollower)
        };
        let readers: Vec<_> = partitions.iter().map(|(index, _)| (*index, 0)).collect();
        let mut results = Vec::with_capacity(partitions.len());
        for ((index, time), readable) in
            partitions.into_iter().zip(call.api.numbered_readable(call.tenant, &name, &readers))
        {
            let end =
                if reads_committed { readable.stable_end } else { readable.bounds.high_watermark };
            let bounds = Bounds { high_watermark: end, ..readable.bounds };
            let found = async {
                call.require(Need::Fetch(&name, index), Code::TopicAuthorizationFailed)?;
                topic.as_ref().map_err(|code| *code)?.check_partition(index)?;
                find(call, (&name, index), bounds, time).await
            };
            let found = found.await;
            let (offset, timestamp) = found.unwrap_or((-1, -1));
            let result = ListOffsetsPartitionResponse::default()
                .with_partition_index(index)
                .with_error_code(number(&found));
            results.push(result.with_offset(offset).with_timestamp(timestamp));
        }
        responses.push(
            ListOffsetsTopicResponse::default()
                .with_name(topic_name(name))
                .with_partitions(results),
        );
    }
    ListOffsetsResponse::default().with_topics(responses)
}

/// The offset and its time; -1 for what there is not.
async fn find<A: Api>(
    call: &Call<'_, A>,
    (topic, index): (&str, i32),
    bounds: Bounds,
    time: i64,
) -> Result<(i64, i64), Code> {
    match time {
        LATEST => Ok((signed(bounds.high_watermark), -1)),
        EARLIEST => Ok((signed(bounds.log_start), -1)),
        ..0 => Err(Code::UnsupportedVersion),
        _ if bounds.log_start == bounds.high_watermark => Ok((-1, -1)),
        _ => {
            let at = Micros(time.saturating_mul(1000));
            let query = OffsetQuery { queue: topic.to_owned(), partition: index.to_string(), at };
            let results = call
                .api
                .offsets(call.tenant, vec![query])
                .await
                .map_err(|error| Failure::from(error).code)?;
            let found = results.first().and_then(|result| result.found);
            Ok(found.map_or((-1, -1), |(offset, created)| (signed(offset), created.0 / 1000)))
        }
    }
}
