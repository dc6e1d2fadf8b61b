//! `DeleteRecords`: raises the first offset of partitions.
//!
//! Kafka Streams purges its repartition topics this way, and must not need the right to delete topics for that. A caller that
//! may only configure the topic can delete what every group has consumed, as it could with `completedRetentionSeconds`.

use kafka_protocol::messages::DeleteRecordsResponse;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use queen_access::Need;
use queen_kafka_wire::request::Topic;

use crate::call::Call;
use crate::error::{Code, Failure, number};
use crate::response::{signed, topic_name};

/// Stands for the end of a partition.
const HIGH_WATERMARK: i64 = -1;

pub(crate) async fn handle(
    call: &Call<'_>,
    topics: Vec<Topic<(i32, i64)>>,
) -> DeleteRecordsResponse {
    let is_leader = call.is_leader().await && call.is_current().await;
    let mut responses = Vec::with_capacity(topics.len());
    for Topic { name, partitions } in topics {
        let deleted = delete(call, is_leader, &name, &partitions).await;
        call.audit("DeleteRecords", &name, &deleted);
        let starts = deleted.unwrap_or_else(|failure| vec![Err(failure.code); partitions.len()]);
        let results = partitions.iter().zip(starts).map(|((index, _), start)| {
            DeleteRecordsPartitionResult::default()
                .with_partition_index(*index)
                .with_error_code(number(&start))
                .with_low_watermark(start.map_or(-1, signed))
        });
        let response = DeleteRecordsTopicResult::default().with_partitions(results.collect());
        responses.push(response.with_name(topic_name(name)));
    }
    DeleteRecordsResponse::default().with_topics(responses)
}

/// The new first offset of each partition.
async fn delete(
    call: &Call<'_>,
    is_leader: bool,
    name: &str,
    partitions: &[(i32, i64)],
) -> Result<Vec<Result<u64, Code>>, Failure> {
    let may_delete_unread = call.may(Need::DeleteQueue(name));
    if !may_delete_unread {
        call.require(Need::ConfigureQueue(name), Code::TopicAuthorizationFailed)?;
    }
    if !is_leader {
        return Err(Code::NotLeaderOrFollower.into());
    }
    let topic = call.topic(name)?;
    let is_compacted_only = topic.policy() == "compact";
    let check = |&(index, offset): &(i32, i64)| {
        topic.check_partition(index)?;
        let partition = index.to_string();
        let is_consumed = |end| end <= call.api.topics.consumed_end(call.tenant, name, &partition);
        match u64::try_from(offset) {
            _ if is_compacted_only => Err(Code::PolicyViolation),
            Err(_) if offset != HIGH_WATERMARK => Err(Code::OffsetOutOfRange),
            end if may_delete_unread || end.is_ok_and(is_consumed) => Ok((partition, end.ok())),
            _ => Err(call.deny(
                format_args!("deleting records of {name:?} that not every group has consumed"),
                Code::TopicAuthorizationFailed,
            )),
        }
    };
    let checked: Vec<_> = partitions.iter().map(check).collect();
    let (ends, timeout) =
        (checked.iter().flatten().cloned().collect(), call.server.options.write_timeout);
    let starts =
        call.api.topics.delete_records(call.tenant, name.to_owned(), ends, timeout).await?;
    let mut starts = starts.into_iter();
    let start = |checked: Result<_, Code>| {
        checked.and_then(|_| starts.next().flatten().ok_or(Code::OffsetOutOfRange))
    };
    Ok(checked.into_iter().map(start).collect())
}
