//! The requests of transactional producers. Records and offsets are staged, and the commit stores them in one entry (K4).

use std::time::Instant;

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
use queen_api::{Api, CommitRequest, PushBatch, TransactionAnswer};
use queen_kafka_coordinator::Order;
use queen_kafka_wire::batch::Sequence;
use queen_kafka_wire::request::{Commit, InitProducerId, Producer, Topic};
use tokio::sync::OwnedMutexGuard;

use crate::call::Call;
use crate::error::{Code, Failure, number};
use crate::group_access::Access;
use crate::lead::{Lead, StreamKey};
use crate::records::Records;
use crate::response::topic_name;
use crate::stage::{Row, Slot, Stage, State, new_producer_id};
use crate::{offsets, rows};

const ID_BYTES_MAX: usize = 255;
const TIMEOUT_MS_MAX: u32 = 3_600_000;
/// The limits of one transaction. The bytes are those of its envelopes and offsets.
const BYTES_MAX: usize = 8 << 20;
const RECORDS_MAX: usize = 50_000;
const PARTITIONS_MAX: usize = 1000;
/// What a staged offset or partition takes in memory beside its names.
const OVERHEAD_BYTES: usize = 256;

/// The code from the coordinator. `knows_fenced` tells whether the request's version has `PRODUCER_FENCED`.
fn code<T>(result: Result<T, Failure>, knows_fenced: bool) -> Result<T, Code> {
    result.map_err(|failure| match failure.of_coordinator() {
        Code::InvalidProducerEpoch if knows_fenced => Code::ProducerFenced,
        code => code,
    })
}

async fn lock<A: Api>(
    call: &Call<'_, A>,
    lead: &Lead<A>,
    id: &str,
) -> Result<OwnedMutexGuard<Slot>, Failure> {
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
    let mut slot = lead.transactions.lock(call.key(id)).await?;
    slot.expire(&call.rows()).await?;
    Ok(slot)
}

/// Locks the ID of the current producer, and returns its row.
async fn current<A: Api>(
    call: &Call<'_, A>,
    lead: &Lead<A>,
    producer: &Producer,
) -> Result<(OwnedMutexGuard<Slot>, (Row, u64)), Failure> {
    let mut slot = lock(call, lead, &producer.transactional_id).await?;
    let found = slot.row(&call.rows())?.filter(|(row, _)| row.producer_id == producer.id);
    let (row, version) = found.ok_or(Code::InvalidProducerIdMapping)?;
    if row.epoch != producer.epoch {
        return Err(Failure::new(
            Code::InvalidProducerEpoch,
            "the producer is fenced by a newer one, or by its timeout",
        ));
    }
    Ok((slot, (row, version)))
}

pub(crate) async fn init<A: Api>(
    call: &Call<'_, A>,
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

async fn next_epoch<A: Api>(
    call: &Call<'_, A>,
    id: &str,
    request: &InitProducerId,
) -> Result<(i64, i16), Failure> {
    let timeout_ms = u32::try_from(request.timeout_ms)
        .ok()
        .filter(|millis| (1..=TIMEOUT_MS_MAX).contains(millis));
    let timeout_ms = timeout_ms.ok_or(Code::InvalidTransactionTimeout)?;
    let mut slot = lock(call, &*call.lead().await?, id).await?;
    let (row, version) = match (slot.row(&call.rows())?, request.current) {
        (None, _) => (
            Row {
                producer_id: new_producer_id(),
                epoch: 0,
                previous: None,
                timeout_ms,
                state: State::Empty,
            },
            0,
        ),
        (Some((row, _)), Some(own)) if row.previous == Some(own) => {
            return Ok((row.producer_id, row.epoch));
        }
        (Some((row, _)), Some(own)) if own != (row.producer_id, row.epoch) => {
            return Err(Code::InvalidProducerEpoch.into());
        }
        (Some((row, version)), own) => (Row { timeout_ms, ..row.next_epoch(own) }, version),
    };
    slot.write(&call.rows(), row, version).await?;
    Ok((row.producer_id, row.epoch))
}

/// Counts an addition against the limits of the transaction and of the node.
fn reserve<A: Api>(
    call: &Call<'_, A>,
    stage: &Stage,
    bytes: usize,
    memory: usize,
) -> Result<crate::budget::Share, Failure> {
    if stage.bytes + bytes > BYTES_MAX {
        return Err(Failure::new(Code::MessageTooLarge, "a transaction holds at most 8 MiB"));
    }
    let full = || Failure::new(Code::RequestTimedOut, "the memory for open transactions is full");
    call.server.budgets.staged.try_take(memory).ok_or_else(full)
}

pub(crate) async fn add_partitions<A: Api>(
    call: &Call<'_, A>,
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
        let (mut slot, row) = current(call, &*lead?, producer).await?;
        let stage = slot.open(&call.rows(), row).await?;
        let named = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.name.clone(), *index)));
        let new: std::collections::BTreeSet<_> = named
            .filter(|partition| !stage.partitions.contains(partition))
            .take(PARTITIONS_MAX + 1)
            .collect();
        if stage.partitions.len() + new.len() > PARTITIONS_MAX || checks.len() > PARTITIONS_MAX {
            tracing::warn!(peer = %call.peer, "a Kafka transaction writes to more than {PARTITIONS_MAX} partitions");
            return Err(Code::PolicyViolation.into());
        }
        if !new.is_empty() {
            stage.shares.push(reserve(
                call,
                stage,
                0,
                new.iter().map(|(name, _)| name.len() + OVERHEAD_BYTES).sum(),
            )?);
            stage.partitions.extend(new);
        }
        Ok(())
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

pub(crate) async fn add_offsets<A: Api>(
    call: &Call<'_, A>,
    producer: &Producer,
    group: &str,
    version: i16,
) -> AddOffsetsToTxnResponse {
    let opened = async {
        let lead = call.coordinator(group, Need::JoinGroup(group)).await?;
        call.check_members((Access::Consume, group), lead.groups.lock().get(&call.key(group)), "")?;
        let (mut slot, row) = current(call, &lead, producer).await?;
        slot.open(&call.rows(), row).await.map(drop)
    };
    AddOffsetsToTxnResponse::default().with_error_code(number(&code(opened.await, version >= 2)))
}

/// Stages one batch. A repeated one is dropped.
pub(crate) async fn produce<A: Api>(
    call: &Call<'_, A>,
    lead: &Lead<A>,
    id: &str,
    (key, sequence): (StreamKey, Sequence),
    records: Records,
) -> Result<(), Failure> {
    let producer =
        Producer { transactional_id: id.to_owned(), id: sequence.producer, epoch: sequence.epoch };
    let (mut slot, _) = current(call, lead, &producer).await?;
    let stage = slot.staging()?;
    if !stage.partitions.contains(&(records.topic.clone(), records.index)) {
        return Err(Failure::new(
            Code::InvalidTxnState,
            "the partition was not added to the transaction",
        ));
    }
    let mut sequences = lead.sequences.lock();
    // A repeat must succeed even if the transaction is full by now.
    if let Order::Repeated(_) = sequences.check(&key, sequence, records.count)? {
        return Ok(());
    }
    if stage.records + records.count as usize > RECORDS_MAX {
        return Err(Failure::new(
            Code::MessageTooLarge,
            "a transaction holds at most 50,000 records",
        ));
    }
    stage.shares.push(reserve(call, stage, records.envelopes.size(), records.memory())?);
    sequences.accept(&key, sequence, records.count)?;
    stage.bytes += records.envelopes.size();
    stage.records += records.count as usize;
    stage.batches.push(records);
    Ok(())
}

pub(crate) async fn commit_offsets<A: Api>(
    call: &Call<'_, A>,
    producer: &Producer,
    Commit { member, topics }: Commit,
) -> TxnOffsetCommitResponse {
    let (group, key) = (&*member.group, call.key(&member.group));
    let names = offsets::names(&topics);
    let lead = call.offset_coordinator((group, &member.identity.member_id), names).await;
    let checked = offsets::check(call, lead.as_deref().map_err(|code| *code), group, topics).await;
    let staged = async {
        let lead = lead?;
        let (mut slot, _) = current(call, &lead, producer).await?;
        let stage = slot.staging()?;
        let partitions = checked.iter().flat_map(|topic| &topic.partitions);
        let accepted: Vec<_> = partitions
            .filter_map(|(index, position)| Some((*index, position.as_ref().ok()?)))
            .collect();
        let sizes = accepted.iter().map(|(_, it)| {
            it.queue.len() + group.len() + it.note.as_ref().map_or(0, String::len) + 64
        });
        let bytes: usize = sizes.sum();
        let share = reserve(
            call,
            stage,
            bytes,
            3 * bytes + accepted.len() * (OVERHEAD_BYTES + producer.transactional_id.len()),
        );
        let share = share.map_err(|it| {
            if it.code == Code::MessageTooLarge { Code::InvalidCommitOffsetSize.into() } else { it }
        })?;
        // Under the lock of the groups: the next generation must find these offsets unstable.
        let mut groups = lead.groups.lock();
        groups.check_commit(&key, &member, true, Instant::now())?;
        stage.bytes += bytes;
        stage.shares.extend((bytes > 0).then_some(share));
        for (index, position) in accepted {
            stage.add_offset(index, position.clone());
        }
        Ok(())
    };
    let staged = code(staged.await, false);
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

pub(crate) async fn end<A: Api>(
    call: &Call<'_, A>,
    producer: &Producer,
    commits: bool,
    version: i16,
) -> EndTxnResponse {
    let ended = async {
        let lead = call.lead().await?;
        let (mut slot, (row, version)) = current(call, &lead, producer).await?;
        let reason = match (row.state, &mut slot.stage) {
            (State::Committed, _) if commits => return Ok(()),
            (State::Empty | State::Aborted, _) if !commits => return Ok(()),
            (State::Open, _) if !commits => None,
            (State::Open, Some(stage)) => {
                match commit(call, &lead, (producer, row, version), stage).await? {
                    None => {
                        slot.stage = None;
                        return Ok(());
                    }
                    reason => reason,
                }
            }
            (State::Open, None) => {
                tracing::warn!(
                    transactional_id = producer.transactional_id,
                    "cannot commit a Kafka transaction: it was lost with its leader"
                );
                return Err(Code::InvalidTxnState.into());
            }
            _ => return Err(Code::InvalidTxnState.into()),
        };
        // If an earlier attempt to commit has succeeded meanwhile, this write fails and the retry finds that out.
        slot.write(&call.rows(), Row { state: State::Aborted, ..row }, version).await?;
        let Some(reason) = reason else { return Ok(()) };
        tracing::warn!(
            transactional_id = producer.transactional_id,
            "cannot commit a Kafka transaction: {reason}"
        );
        Err(Code::InvalidTxnState.into())
    };
    EndTxnResponse::default().with_error_code(number(&code(ended.await, version >= 2)))
}

/// Returns the reason if the transaction was rolled back.
async fn commit<A: Api>(
    call: &Call<'_, A>,
    lead: &Lead<A>,
    (producer, row, version): (&Producer, Row, u64),
    stage: &mut Stage,
) -> Result<Option<String>, Failure> {
    stage.is_ending = true;
    // A push would create the queue again.
    let topics: std::collections::BTreeSet<_> =
        stage.batches.iter().map(|batch| &batch.topic).collect();
    if let Some(name) =
        topics.into_iter().find(|name| call.api.queue_options(call.tenant, name).is_none())
    {
        return Ok(Some(format!("the topic {name} was deleted")));
    }
    let mut items = Vec::with_capacity(stage.records);
    for batch in &stage.batches {
        items.extend(batch.items(call.caller.subject.as_deref()));
    }
    let mut transaction =
        CommitRequest::new(call.tenant, PushBatch::Items(&items), rows::request_id());
    transaction.positions = stage.positions().cloned().collect();
    transaction.kv =
        vec![Row { state: State::Committed, ..row }.put(&producer.transactional_id, version)?];
    let _admitted = call.api.admit(transaction.pushes.bytes()).await?;
    Ok(match call.api.commit(transaction, call.server.options.write_timeout).await? {
        TransactionAnswer::Committed { .. } => {
            call.server.metrics.produced.increment(stage.records as u64);
            let groups: std::collections::BTreeSet<_> =
                stage.positions().map(|position| &position.group).collect();
            for group in groups {
                lead.note_commit(call.key(group));
            }
            None
        }
        TransactionAnswer::KeyRefused(_) => Some("its row was changed".to_owned()),
        TransactionAnswer::RolledBack(rollback) => Some(rollback.error),
    })
}
