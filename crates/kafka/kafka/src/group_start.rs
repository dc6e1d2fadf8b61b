//! When a group began to read a topic, and the offsets that follow from that.
//!
//! Clients commit only in partitions from which they have read. With many partitions, most have no commit, and a consumer with
//! `auto.offset.reset=latest` would skip what reached them while it was down. So a partition that has only records from after the
//! group began answers its start. A group that has never committed in the topic gets no such offsets: it may want only new records.

use queen_api::kafka::start_key;
use queen_api::{Expiry, KvOp};
use queen_record::ids::Micros;

use crate::call::{Call, NAMES_BYTES_MAX};
use crate::error::Failure;
use crate::lead::Lead;
use crate::rows;

/// Once the row has expired, the group's first commit counts as its beginning.
const JOINED_SECONDS: i64 = 30 * 86_400;
const ROWS_PER_WRITE: usize = 1000;

async fn write(call: &Call<'_>, operations: Vec<KvOp>) -> Result<(), Failure> {
    for batch in operations.chunks(ROWS_PER_WRITE) {
        call.rows().write(batch.to_vec()).await?;
    }
    Ok(())
}

/// Makes now the beginning in these topics.
async fn begin(call: &Call<'_>, group: &str, topics: Vec<String>, expires: Expiry) {
    let topics = topics
        .into_iter()
        .filter(|topic| topic.len() + group.len() <= NAMES_BYTES_MAX && call.topic(topic).is_ok());
    let puts: Result<Vec<_>, _> =
        topics.map(|topic| rows::put(start_key(group, &topic), &true, expires, None)).collect();
    if let Err(failure) = async { write(call, puts?).await }.await {
        tracing::debug!(?failure, group, "cannot record the start of a Kafka group");
    }
}

/// Call it before a new generation gets its assignments.
pub(crate) async fn assigning(call: &Call<'_>, lead: &Lead, group: &str) {
    if !lead.stores_groups() {
        return;
    }
    let topics = lead
        .groups
        .lock()
        .get(&call.key(group))
        .and_then(queen_kafka_coordinator::Group::subscriptions);
    let mut topics = Vec::from_iter(topics.unwrap_or_default());
    topics.retain(|topic| call.api.topics.subscribed_at(call.tenant, topic, group).is_none());
    begin(call, group, topics, Expiry::After(JOINED_SECONDS)).await;
}

/// Call it when offsets in these topics are deleted, so that their partitions do not answer their start instead.
pub(crate) async fn restart(call: &Call<'_>, group: &str, mut topics: Vec<String>) {
    topics.retain(|topic| call.api.topics.subscribed_at(call.tenant, topic, group).is_some());
    begin(call, group, topics, Expiry::Never).await;
}

/// The offsets of those partitions without a commit that were empty when the group began.
pub(crate) fn offsets(
    call: &Call<'_>,
    (group, has_members): (&str, bool),
    topic: &str,
    mut indexes: Vec<i32>,
) -> Vec<(i32, u64)> {
    let (Some(first_commit), Ok(found)) =
        (call.api.topics.subscribed_at(call.tenant, topic, group), call.topic(topic))
    else {
        return Vec::new();
    };
    let began: Micros = call
        .api
        .topics
        .kafka_row(call.tenant, &start_key(group, topic))
        .map_or(first_commit, |row| row.updated);
    indexes.retain(|index| found.check_partition(*index).is_ok());
    let bounds = call.api.topics.numbered_bounds_since(call.tenant, topic, &indexes, began);
    let start = |(index, bounds): (i32, Option<queen_api::Bounds>)| {
        // A member needs the offset of an empty partition too: a record may arrive before it asks for the end.
        let bounds = bounds.filter(|it| has_members || it.log_start < it.high_watermark)?;
        Some((index, bounds.log_start))
    };
    indexes.into_iter().zip(bounds).filter_map(start).collect()
}
