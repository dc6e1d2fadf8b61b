//! The requests of transactional producers. Each is a step of an open transaction in the replicated state (K4).

use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, InitProducerIdResponse,
    ProducerId, TxnOffsetCommitResponse,
};
use queen_access::Need;
use queen_api::kafka::transaction_key;
use queen_api::{OpenTransactionQuery, Pushes, TransactionStep};
use queen_kafka_wire::batch::Sequence;
use queen_kafka_wire::request::{Commit, InitProducerId, Producer, Topic};
use queen_model::OpenTransactionId;
use tokio::sync::OwnedMutexGuard;

use crate::call::Call;
use crate::error::{Code, Failure, number};
use crate::group_access::Access;
use crate::lead::Lead;
use crate::offsets;
use crate::response::topic_name;
use crate::transactional_ids::{Row, Slot, State, new_producer_id};

const ID_BYTES_MAX: usize = 255;
const TIMEOUT_MS_MAX: u32 = 3_600_000;
/// From these versions on, a write opens its transaction, and the end raises the epoch (KIP-890).
const OPENING_PRODUCE: i16 = 12;
const OPENING_COMMIT: i16 = 5;
const RAISING_END: i16 = 5;

/// The code from the coordinator. `knows_fenced` tells whether the request's version has `PRODUCER_FENCED`.
fn code<T>(result: Result<T, Failure>, knows_fenced: bool) -> Result<T, Code> {
    result.map_err(|failure| match failure.of_coordinator() {
        Code::InvalidProducerEpoch if knows_fenced => Code::ProducerFenced,
        code => code,
    })
}

async fn lock(call: &Call<'_>, lead: &Lead, id: &str) -> Result<OwnedMutexGuard<Slot>, Failure> {
    call.require(
        Need::WriteKafkaRow(&transaction_key(id)),
        Code::TransactionalIdAuthorizationFailed,
    )?;
    if !(1..=ID_BYTES_MAX).contains(&id.len()) || id.contains(char::is_control) {
        return Err(Failure::new(
            Code::InvalidRequest,
            "a transactional ID has 1 to 255 bytes, and no control characters",
        ));
    }
    // The rows of a standby lag, so it could confirm a commit that did not happen, or fence a sound producer.
    if call.api.standby.is_standby_cluster() || call.api.topics.history().is_standby {
        return Err(Code::NotLeaderOrFollower.into());
    }
    lead.transactions.lock(call.key(id)).await
}

fn last_truncation(call: &Call<'_>) -> Option<i64> {
    call.api.topics.history().truncations.last().map(|time| time.0)
}

/// Fails on a leader that was deposed. From its old rows it could confirm a commit that did not happen, or fence a sound producer.
pub(crate) async fn check_current(call: &Call<'_>) -> Result<(), Failure> {
    call.is_current().await.then_some(()).ok_or_else(|| Code::NotLeaderOrFollower.into())
}

/// Like [`producer_row`], on a leader that is known to be current.
async fn current(
    call: &Call<'_>,
    lead: &Lead,
    producer: &Producer,
) -> Result<(OwnedMutexGuard<Slot>, (Row, u64)), Failure> {
    check_current(call).await?;
    producer_row(call, lead, producer).await
}

/// Locks the ID of the current producer, and returns its row.
async fn producer_row(
    call: &Call<'_>,
    lead: &Lead,
    producer: &Producer,
) -> Result<(OwnedMutexGuard<Slot>, (Row, u64)), Failure> {
    let slot = lock(call, lead, &producer.transactional_id).await?;
    let found = slot.current_row(&call.rows()).await?;
    Ok((slot, check_producer(call, producer, found)?))
}

fn check_producer(
    call: &Call<'_>,
    producer: &Producer,
    found: Option<(Row, u64)>,
) -> Result<(Row, u64), Failure> {
    let (row, version) = found.ok_or(Code::InvalidProducerIdMapping)?;
    let reason = if row.truncation != last_truncation(call) {
        "the producer is fenced by a restore or a failover, which may have lost a part of its transaction"
    } else if row.producer_id != producer.id {
        return Err(Code::InvalidProducerIdMapping.into());
    } else if row.epoch != producer.epoch {
        "the producer is fenced by a newer one or by its timeout, or the request is from an earlier transaction"
    } else {
        return Ok((row, version));
    };
    Err(Failure::new(Code::InvalidProducerEpoch, reason))
}

pub(crate) async fn init(
    call: &Call<'_>,
    request: InitProducerId,
    version: i16,
) -> InitProducerIdResponse {
    let issued = match &request.transactional_id {
        None => call
            .require(Need::ProduceToAny, Code::ClusterAuthorizationFailed)
            .map(|()| (new_producer_id(), 0)),
        Some(id) => code(next_epoch(call, id, &request).await, version >= 4),
    };
    let (id, epoch) = issued.unwrap_or((-1, -1));
    InitProducerIdResponse::default()
        .with_error_code(number(&issued))
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}

async fn next_epoch(
    call: &Call<'_>,
    id: &str,
    request: &InitProducerId,
) -> Result<(i64, i16), Failure> {
    let timeout_ms = u32::try_from(request.timeout_ms)
        .ok()
        .filter(|millis| (1..=TIMEOUT_MS_MAX).contains(millis));
    let timeout_ms = timeout_ms.ok_or(Code::InvalidTransactionTimeout)?;
    let slot = lock(call, &*call.lead().await?, id).await?;
    check_current(call).await?;
    let found = slot.current_row(&call.rows()).await?;
    let abort = found.and_then(|(row, _)| Some((row.open_id()?, TransactionStep::Abort)));
    let truncation = last_truncation(call);
    let new = || Row {
        producer_id: new_producer_id(),
        epoch: 0,
        previous: None,
        timeout_ms,
        state: State::Empty,
        transaction: None,
        truncation,
    };
    let (row, version) = match (found, request.current) {
        (None, _) => (new(), 0),
        // The lost history may have issued any later epoch of the old ID.
        (Some((row, version)), None) if row.truncation != truncation => (new(), version),
        (Some((row, _)), _) if row.truncation != truncation => {
            return Err(Code::InvalidProducerEpoch.into());
        }
        (Some((row, _)), Some(own)) if row.previous == Some(own) => {
            return Ok((row.producer_id, row.epoch));
        }
        (Some((row, _)), Some(own)) if own != (row.producer_id, row.epoch) => {
            return Err(Code::InvalidProducerEpoch.into());
        }
        (Some((row, version)), own) => (Row { timeout_ms, ..row.next_epoch(own) }, version),
    };
    slot.step(&call.rows(), abort, (row, version)).await?;
    Ok((row.producer_id, row.epoch))
}

/// Opens a transaction unless one is open. Returns the row.
async fn open(call: &Call<'_>, slot: &Slot, (row, version): (Row, u64)) -> Result<Row, Failure> {
    if row.state == State::Open {
        return Ok(row);
    }
    // JSON readers keep 53 bits of a number.
    let id = rand::random::<u64>() >> 11;
    let begin =
        TransactionStep::Begin(slot.id.1.clone(), Duration::from_millis(row.timeout_ms.into()));
    let row = Row { state: State::Open, previous: None, transaction: Some(id), ..row };
    slot.step(&call.rows(), Some((OpenTransactionId(id), begin)), (row, version)).await?;
    Ok(row)
}

/// The transaction that a producer's records go to.
///
/// The planner refuses records for a transaction that ends meanwhile, so the ID need not stay locked while they are written.
pub(crate) async fn destination(
    call: &Call<'_>,
    lead: &Lead,
    id: &str,
    sequence: Sequence,
    version: i16,
) -> Result<OpenTransactionId, Failure> {
    let producer =
        Producer { transactional_id: id.to_owned(), id: sequence.producer, epoch: sequence.epoch };
    let found = producer_row(call, lead, &producer).await;
    if !found.as_ref().is_ok_and(|(_, (row, _))| row.state == State::Open) {
        check_current(call).await?;
    }
    let (slot, found) = found?;
    let row = if version >= OPENING_PRODUCE { open(call, &slot, found).await? } else { found.0 };
    row.require_open()
}

/// The topics and partitions for which an open transaction holds an offset of the group. Call it before the offsets are read, so
/// that a commit in between is noticed.
pub(crate) async fn unstable_offsets(
    call: &Call<'_>,
    lead: &Lead,
    group: &str,
) -> Result<Vec<(String, i32)>, Code> {
    // An offset leaves the memory only after it has reached the state.
    let mut unstable = lead.transactions.staged_offsets(&call.key(group));
    check_current(call).await.map_err(|failure| failure.of_coordinator())?;
    let open = call.api.topics.open_transactions(call.tenant, OpenTransactionQuery::Group(group));
    let places = open.into_iter().flat_map(|transaction| transaction.places);
    unstable
        .extend(places.filter_map(|(topic, partition, _)| Some((topic, partition.parse().ok()?))));
    Ok(unstable)
}

pub(crate) async fn add_partitions(
    call: &Call<'_>,
    producer: &Producer,
    topics: Vec<Topic<i32>>,
    version: i16,
) -> AddPartitionsToTxnResponse {
    let (lead, mut checks) = (call.lead().await, Vec::new());
    for Topic { name, partitions } in &topics {
        let topic = match &lead {
            Ok(lead)
                if call
                    .require(Need::ProduceToQueue(name), Code::TopicAuthorizationFailed)
                    .is_ok() =>
            {
                call.topic_to_produce(lead, name, true).await
            }
            Ok(_) => Err(Code::TopicAuthorizationFailed.into()),
            Err(failure) => Err(failure.clone()),
        };
        let topic = topic.map_err(|failure| failure.of_coordinator());
        checks.extend(partitions.iter().map(|index| {
            topic.as_ref().map_err(|code| *code)?.check_partition(*index)?;
            call.require(Need::Produce(name, *index), Code::TopicAuthorizationFailed)
        }));
    }
    let added = async {
        if checks.iter().any(Result::is_err) {
            return Err(Code::OperationNotAttempted.into());
        }
        let (slot, row) = current(call, &*lead?, producer).await?;
        open(call, &slot, row).await?.require_open().map(drop)
    };
    let added = code(added.await, version >= 2);
    let mut checks = checks.into_iter();
    let topics = topics.into_iter().map(|Topic { name, partitions }| {
        let results = partitions.into_iter().zip(&mut checks).map(|(index, check)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(number(&check.and(added)))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic_name(name))
            .with_results_by_partition(results.collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

pub(crate) async fn add_offsets(
    call: &Call<'_>,
    producer: &Producer,
    group: &str,
    version: i16,
) -> AddOffsetsToTxnResponse {
    let opened = async {
        let lead = call.coordinator(group, Need::JoinGroup(group)).await?;
        call.check_members((Access::Consume, group), lead.groups.lock().get(&call.key(group)), "")?;
        let (slot, row) = current(call, &lead, producer).await?;
        open(call, &slot, row).await?.require_open().map(drop)
    };
    AddOffsetsToTxnResponse::default().with_error_code(number(&code(opened.await, version >= 2)))
}

pub(crate) async fn commit_offsets(
    call: &Call<'_>,
    producer: &Producer,
    (commit, epochs): (Commit, &[i32]),
    version: i16,
) -> TxnOffsetCommitResponse {
    let (member, lead, checked) = offsets::prepare(call, commit, epochs).await;
    let staged = async {
        let lead = lead?;
        let (slot, found) = current(call, &lead, producer).await?;
        let row = if version >= OPENING_COMMIT { open(call, &slot, found).await? } else { found.0 };
        let partitions = checked.iter().flat_map(|topic| &topic.partitions);
        let accepted: Vec<_> = partitions
            .filter_map(|(index, position)| Some((*index, position.clone().ok()?)))
            .collect();
        let id = row.require_open()?;
        let mut unstable = slot.unstable();
        unstable.add(&lead, &member, &accepted)?;
        if !accepted.is_empty() {
            let positions = accepted.into_iter().map(|(_, position)| position).collect();
            call.rows()
                .step((id, TransactionStep::Add), Pushes::Items(&[]), positions, None)
                .await?;
            lead.note_commit(call.key(&member.group));
        }
        Ok(())
    };
    let staged = code(staged.await, false).map_err(|code| match code {
        Code::MessageTooLarge => Code::InvalidCommitOffsetSize,
        code => code,
    });
    let topics = checked.iter().map(|topic| {
        let partition = |(index, code)| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        };
        let partitions = offsets::codes(topic, staged).map(partition).collect();
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic_name(&*topic.name))
            .with_partitions(partitions)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

pub(crate) async fn end(
    call: &Call<'_>,
    producer: &Producer,
    commits: bool,
    version: i16,
) -> EndTxnResponse {
    let ended = code(finish(call, producer, commits, version >= RAISING_END).await, version >= 2);
    let (id, epoch) = ended
        .ok()
        .filter(|_| version >= RAISING_END)
        .map_or((-1, -1), |row| (row.producer_id, row.epoch));
    EndTxnResponse::default()
        .with_error_code(number(&ended))
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}

/// Ends a transaction, and returns the row. If that `raises` the epoch, no late request can reach the next transaction.
async fn finish(
    call: &Call<'_>,
    producer: &Producer,
    commits: bool,
    raises: bool,
) -> Result<Row, Failure> {
    let (lead, own) = (call.lead().await?, Some((producer.id, producer.epoch)));
    let slot = lock(call, &lead, &producer.transactional_id).await?;
    check_current(call).await?;
    let found = slot.current_row(&call.rows()).await?;
    if let Some((row, _)) = found.filter(|(row, _)| row.previous == own) {
        // It is a repetition, or the abort of a transaction that has timed out.
        let is_fenced = row.truncation != last_truncation(call);
        match (row.state, commits) {
            (State::Committed, true) => return Ok(row),
            _ if is_fenced || !raises => {}
            (State::Aborted | State::Empty, false) => return Ok(row),
            (State::Committed | State::Aborted, _) => return Err(Code::InvalidTxnState.into()),
            _ => {}
        }
    }
    let (row, version) = check_producer(call, producer, found)?;
    let (state, step) = match (row.state, commits) {
        (State::Committed, true) | (State::Empty | State::Aborted, false) if !raises => {
            return Ok(row);
        }
        (State::Open, true) if row.transaction.is_none() => {
            tracing::warn!(
                transactional_id = producer.transactional_id,
                "cannot commit a Kafka transaction: it was lost with its leader"
            );
            return Err(Code::InvalidTxnState.into());
        }
        (State::Open, true) => (State::Committed, TransactionStep::Commit),
        (State::Open, false) => (State::Aborted, TransactionStep::Abort),
        // A write that would have opened the transaction may still be on its way.
        (_, false) if raises => (State::Aborted, TransactionStep::Abort),
        _ => return Err(Code::InvalidTxnState.into()),
    };
    let ended = Row { state, transaction: None, ..if raises { row.next_epoch(own) } else { row } };
    slot.step(&call.rows(), row.open_id().map(|id| (id, step)), (ended, version)).await?;
    Ok(ended)
}
