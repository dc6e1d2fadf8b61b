//! `Produce`: the requests that wait on a connection become one push.

use std::collections::BTreeSet;

use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use queen_access::Need;
use queen_api::offload::offload;
use queen_api::{Api, CallError, PushStatus, Pushes, TransactionStep};
use queen_kafka_coordinator::{Order, Sequences};
use queen_kafka_wire::batch::{Batch, BatchError, Limits, Sequence};
use queen_kafka_wire::request::{Header, Produce};
use queen_model::OpenTransactionId;
use queen_record::hash::queue_id;

use crate::budget::Share;
use crate::call::{Call, now_ms};
use crate::error::{Closed, Code, Failure};
use crate::lead::{Lead, StreamKey};
use crate::records::Records;
use crate::response::{Response, message, signed, topic_name};
use crate::topic_configs::{AFTER_MAX, BEFORE_MAX, DIFFERENCE_MAX, MESSAGE_BYTES};
use crate::transactions::{self, Destination};
use crate::{rows, stage, topics};

/// What one request may decompress to, and the size of its envelopes.
const DECODED_BYTES_MAX: usize = 64 << 20;

/// A request that has not been handled yet.
pub(crate) struct Pending {
    pub(crate) header: Header,
    pub(crate) request: Produce,
    pub(crate) size: usize,
    pub(crate) _share: [Share; 2],
}

impl Pending {
    /// The memory that is reserved for the first attempt to decode it. Few requests need more.
    fn expected_bytes(&self) -> usize {
        (self.size.saturating_mul(16) + (16 << 10)).min(DECODED_BYTES_MAX)
    }

    fn partitions(&self) -> impl Iterator<Item = (&str, i32, &[u8])> + Clone {
        let topics = self.request.topics.iter();
        topics.flat_map(|topic| {
            topic.partitions.iter().map(|(index, batch)| (&*topic.name, *index, &**batch))
        })
    }
}

/// One partition of a request, decoded.
struct Part {
    /// Known even if the records are invalid.
    stream: Option<(StreamKey, Sequence)>,
    records: Result<Records, Failure>,
}

/// The time of a write, and the topics whose records get it as their timestamp.
struct AppendTime {
    millis: i64,
    topics: BTreeSet<String>,
}

/// The base offset, which is -1 in a transaction that is staged.
type Outcome = Result<i64, Failure>;

/// Returns the responses, and whether the connection must be closed after them (K2).
pub(crate) async fn handle<A: Api>(
    call: &Call<'_, A>,
    mut pending: &[Pending],
) -> Result<(Response, bool), Closed> {
    let mut responses = Response::default();
    while !pending.is_empty() {
        let (decoded, _share) = decode_some(call, pending).await;
        let mut must_close = false;
        let mut time = AppendTime { millis: now_ms(), topics: BTreeSet::new() };
        for outcomes in store(call, pending.iter().zip(decoded), &mut time).await {
            let Some(request) = pending.split_off_first() else { break };
            let mut failures = request
                .partitions()
                .zip(&outcomes)
                .filter_map(|(part, it)| Some((part, it.as_ref().err()?)));
            let is_answered = request.request.acks != 0;
            // A client that expects no response learns of an error only this way.
            must_close |=
                failures.clone().any(|(_, failure)| failure.code.is_retriable() || !is_answered);
            if let Some(((topic, partition, _), failure)) =
                failures.find(|(_, it)| !needs_no_log(it))
            {
                let topic = topic.get(..topic.floor_char_boundary(256));
                let reason = failure.message.clone().unwrap_or_else(|| failure.code.to_string());
                tracing::warn!(peer = %call.peer, topic, partition, "rejected a Kafka produce request: {reason}");
            }
            if is_answered {
                responses.append(Response::new(
                    &request.header,
                    &response(request, outcomes, &time),
                    &call.server.budgets.responses,
                )?);
            }
        }
        if must_close {
            return Ok((responses, true));
        }
    }
    Ok((responses, false))
}

/// A redirect is routine, and a refusal has been logged with its reason.
fn needs_no_log(failure: &Failure) -> bool {
    use Code::{NotLeaderOrFollower, TopicAuthorizationFailed, TransactionalIdAuthorizationFailed};
    matches!(
        failure.code,
        NotLeaderOrFollower | TopicAuthorizationFailed | TransactionalIdAuthorizationFailed
    ) && failure.message.is_none()
}

/// Decodes the first request, and as many of the following ones as need no more memory than expected.
async fn decode_some<A: Api>(call: &Call<'_, A>, pending: &[Pending]) -> (Vec<Vec<Part>>, Share) {
    let budget = &call.server.budgets.records;
    let mut share =
        budget.take(2 * pending.iter().map(Pending::expected_bytes).sum::<usize>()).await;
    let attempts = pending
        .iter()
        .map(|request| offload(request.size, || decode(call, request, request.expected_bytes())));
    let mut decoded: Vec<_> = attempts.map_while(|parts| parts).collect();
    if let (true, Some(first)) = (decoded.is_empty(), pending.first()) {
        drop(share);
        share = budget.take(2 * DECODED_BYTES_MAX).await;
        decoded.extend(offload(DECODED_BYTES_MAX, || decode(call, first, DECODED_BYTES_MAX)));
    }
    share
        .shrink(decoded.iter().flatten().flat_map(|part| &part.records).map(Records::memory).sum());
    (decoded, share)
}

/// `None` if the request needs more than `bytes`, and may have more.
fn decode<A: Api>(call: &Call<'_, A>, pending: &Pending, bytes: usize) -> Option<Vec<Part>> {
    let (mut limits, request) = (Limits::new(bytes), &pending.request);
    let part = |(topic, index, batch)| {
        let parsed = || {
            if !(-1..=1).contains(&request.acks) {
                return Err(Failure::from(Code::InvalidRequiredAcks));
            }
            call.require(Need::Produce(topic, index), Code::TopicAuthorizationFailed)?;
            if !topics::is_name(topic) {
                return Err(Code::UnknownTopicOrPartition.into());
            }
            let batch = Batch::parse(batch).map_err(failure)?;
            if batch.is_transactional() != request.transactional_id.is_some() {
                return Err(Failure::new(
                    Code::InvalidRecord,
                    "only one of the request and its batch is transactional",
                ));
            }
            Ok(batch)
        };
        let batch = match parsed() {
            Ok(batch) => batch,
            Err(failure) => return Some(Part { stream: None, records: Err(failure) }),
        };
        let records = match batch.decode(&mut limits) {
            Err(BatchError::TooLarge) if bytes < DECODED_BYTES_MAX => return None,
            Err(error) => Err(failure(error)),
            Ok(envelopes) => {
                let headers = crate::headers::copies(call, topic, &envelopes);
                Ok(Records::new((topic, index), batch.count, batch.sequence, envelopes, headers))
            }
        };
        let stream =
            batch.sequence.map(|it| ((queue_id(call.tenant, topic), index, it.producer), it));
        Some(Part { stream, records })
    };
    pending.partitions().map(part).collect()
}

fn failure(error: BatchError) -> Failure {
    let code = match error {
        BatchError::Corrupt(_) => Code::CorruptMessage,
        BatchError::Invalid(_) => Code::InvalidRecord,
        BatchError::Format => Code::UnsupportedForMessageFormat,
        BatchError::Codec(_) => Code::UnsupportedCompressionType,
        BatchError::TooLarge => Code::MessageTooLarge,
    };
    Failure::new(code, error)
}

/// Records that wait for the push, with the place of their outcome.
struct Accepted {
    place: (usize, usize),
    stream: Option<(StreamKey, Sequence)>,
    transaction: Option<OpenTransactionId>,
    records: Records,
}

/// Returns the outcomes of each request, up to the first one that has a retriable error before the push.
async fn store<A: Api>(
    call: &Call<'_, A>,
    requests: impl Iterator<Item = (&Pending, Vec<Part>)>,
    time: &mut AppendTime,
) -> Vec<Vec<Outcome>> {
    let (lead, mut all, mut accepted) = (call.lead().await, Vec::new(), Vec::new());
    for (pending, parts) in requests {
        let mut outcomes = Vec::with_capacity(parts.len());
        for (Part { stream, records }, (.., batch)) in parts.into_iter().zip(pending.partitions()) {
            let outcome = async {
                let lead = lead.as_ref().map_err(Failure::clone)?;
                let records = match records {
                    Ok(records) => {
                        let topic = check_topic(call, lead, &records).await?;
                        apply_configs(&topic, records, batch.len(), time)
                    }
                    invalid => invalid,
                };
                if let (Err(_), Some((key, sequence))) = (&records, &stream) {
                    lead.sequences.lock().announce(key, *sequence)?;
                }
                let records = records?;
                let mut transaction = None;
                if let (Some(id), Some(stream)) = (&pending.request.transactional_id, stream) {
                    match transactions::destination(
                        call,
                        lead,
                        (id, stream.1),
                        pending.header.version,
                    )
                    .await?
                    {
                        Destination::Log(id) => transaction = Some(id),
                        Destination::Stage(mut slot) => {
                            return stage::produce(call, lead, &mut slot, stream, records)
                                .map(|()| -1);
                        }
                    }
                }
                let order = stream.map(|(key, sequence)| {
                    lead.sequences.lock().accept(&key, sequence, records.count)
                });
                if let Some(Order::Repeated(Some(offset))) = order.transpose()? {
                    return Ok(offset);
                }
                accepted.push(Accepted {
                    place: (all.len(), outcomes.len()),
                    stream,
                    transaction,
                    records,
                });
                // Replaced after the push.
                Err(Code::UnknownServerError.into())
            };
            let outcome: Outcome = outcome.await;
            outcomes.push(outcome);
        }
        let is_last =
            outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|it| it.code.is_retriable()));
        all.push(outcomes);
        if is_last {
            break;
        }
    }
    if let (Ok(lead), false) = (&lead, accepted.is_empty()) {
        for (batch, outcome) in accepted.iter().zip(push_all(call, &accepted).await) {
            if let Some((key, sequence)) = &batch.stream {
                record(&mut lead.sequences.lock(), (key, *sequence), &outcome);
            }
            if let Some(slot) =
                all.get_mut(batch.place.0).and_then(|outcomes| outcomes.get_mut(batch.place.1))
            {
                *slot = outcome;
            }
        }
    }
    all
}

async fn check_topic<A: Api>(
    call: &Call<'_, A>,
    lead: &Lead<A>,
    records: &Records,
) -> Result<topics::Topic, Failure> {
    let topic = call.topic_to_produce(lead, &records.topic, records.sequence.is_some()).await?;
    // A produce response has no place for a warning.
    if let Some(gap) = call.api.encryption_gap(call.tenant, &records.topic)
        && call.server.may_warn_of_plain_text()
    {
        tracing::warn!(peer = %call.peer, "Kafka topic {:?} {gap}", records.topic);
    }
    topic.check_partition(records.index)?;
    Ok(topic)
}

/// Checks the records of a batch of `size` bytes against their topic's configs, and sets their time if the topic asks for that.
fn apply_configs(
    topic: &topics::Topic,
    mut records: Records,
    size: usize,
    time: &mut AppendTime,
) -> Result<Records, Failure> {
    if let Some(limit) = topic.limit(MESSAGE_BYTES).filter(|limit| signed(size as u64) > *limit) {
        let reason = format_args!("the batch has {size} bytes, and {MESSAGE_BYTES} is {limit}");
        return Err(Failure::new(Code::MessageTooLarge, reason));
    }
    if topic.cleanup.compaction && records.envelopes.has_null_key() {
        return Err(Failure::new(Code::InvalidRecord, "a record of a compacted topic needs a key"));
    }
    if topic.has_append_time() {
        let stamped = offload(records.envelopes.size(), || records.envelopes.stamped(time.millis));
        records.envelopes = stamped.map_err(failure)?;
        time.topics.insert(records.topic.clone());
    } else if let Some((lowest, highest)) = records.envelopes.timestamps() {
        let (before, after) =
            (time.millis.saturating_sub(lowest), highest.saturating_sub(time.millis));
        for (name, distance) in
            [(BEFORE_MAX, before), (AFTER_MAX, after), (DIFFERENCE_MAX, before.max(after))]
        {
            if let Some(limit) = topic.limit(name).filter(|limit| distance > *limit) {
                let reason = format_args!(
                    "a timestamp is {distance} ms from the broker's time, and {name} is {limit}"
                );
                return Err(Failure::new(Code::InvalidTimestamp, reason));
            }
        }
    }
    Ok(records)
}

/// Tells the producer's sequence numbers what became of a batch that they had accepted.
fn record(
    sequences: &mut Sequences<StreamKey>,
    (key, sequence): (&StreamKey, Sequence),
    outcome: &Outcome,
) {
    match outcome.as_ref().map_err(|failure| failure.code) {
        Ok(offset) => sequences.confirm(key, sequence, *offset),
        Err(Code::OutOfOrderSequenceNumber) => {}
        Err(Code::MessageTooLarge) => sequences.rewind(key, sequence),
        Err(_) => sequences.forget(key),
    }
}

/// Pushes the batches of one transaction at a time. None overtakes one that has a retriable error.
async fn push_all<A: Api>(call: &Call<'_, A>, accepted: &[Accepted]) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = Vec::with_capacity(accepted.len());
    for batches in accepted.chunk_by(|one, next| one.transaction == next.transaction) {
        if let Some(failed) =
            outcomes.iter().find(|it| it.as_ref().is_err_and(|it| it.code.is_retriable()))
        {
            outcomes.resize(accepted.len(), failed.clone());
            break;
        }
        outcomes.extend(push_splitting(call, batches).await);
    }
    outcomes
}

/// Batches that are too large for one entry together are pushed again, one at a time.
async fn push_splitting<A: Api>(call: &Call<'_, A>, accepted: &[Accepted]) -> Vec<Outcome> {
    let mut outcomes = push(call, accepted).await;
    let (mut broken, mut interrupted) = (BTreeSet::new(), None);
    for (batch, outcome) in accepted.iter().zip(&mut outcomes) {
        if accepted.len() == 1
            || !outcome.as_ref().is_err_and(|it| it.code == Code::MessageTooLarge)
        {
            continue;
        }
        let stream = batch.stream.map(|(key, _)| key);
        *outcome = if stream.is_some_and(|key| broken.contains(&key)) {
            Err(Code::OutOfOrderSequenceNumber.into())
        } else if let Some(failure) = interrupted.clone() {
            Err(failure)
        } else {
            push(call, std::slice::from_ref(batch)).await.remove(0)
        };
        match outcome {
            Ok(_) => {}
            Err(failure) if failure.code.is_retriable() => interrupted = Some(failure.clone()),
            Err(_) => broken.extend(stream),
        }
    }
    outcomes
}

async fn push<A: Api>(call: &Call<'_, A>, accepted: &[Accepted]) -> Vec<Outcome> {
    let subject = call.caller.subject.as_deref();
    let mut items =
        Vec::with_capacity(accepted.iter().map(|batch| batch.records.count as usize).sum());
    for batch in accepted {
        items.extend(batch.records.items(subject));
    }
    let pushed = async {
        let batch = Pushes::Items(&items);
        let _admitted = call.api.admit_for(call.tenant, batch.bytes()).await?;
        if let Some(id) = accepted.first().and_then(|batch| batch.transaction) {
            return call.rows().step((id, TransactionStep::Add), batch, Vec::new(), None).await;
        }
        Ok(call
            .api
            .produce(call.tenant, batch, rows::request_id(), call.server.options.write_timeout)
            .await?)
    };
    let (results, mut first) = (pushed.await, 0);
    let outcome = |batch: &Accepted| {
        let result =
            results.as_ref().map_err(Failure::clone)?.get(first).ok_or(Code::UnknownServerError)?;
        first += batch.records.count as usize;
        match &result.status {
            PushStatus::Queued(offset) | PushStatus::Duplicate(offset) => {
                call.server.metrics.produced.increment(batch.records.count.into());
                Ok(signed(offset.0))
            }
            PushStatus::Refused(refusal) => Err(CallError::from(refusal.clone()).into()),
        }
    };
    accepted.iter().map(outcome).collect()
}

fn response(pending: &Pending, outcomes: Vec<Outcome>, time: &AppendTime) -> ProduceResponse {
    let mut outcomes = outcomes.into_iter();
    let topics = pending.request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut outcomes).map(|((index, _), outcome)| {
            let is_stamped = outcome.is_ok() && time.topics.contains(&topic.name);
            PartitionProduceResponse::default()
                .with_log_append_time_ms(if is_stamped { time.millis } else { -1 })
                .with_index(*index)
                .with_error_message(message(&outcome))
                .with_error_code(outcome.as_ref().err().map_or(0, |failure| failure.code.code()))
                .with_base_offset(outcome.unwrap_or(-1))
        });
        TopicProduceResponse::default()
            .with_name(topic_name(&*topic.name))
            .with_partition_responses(partitions.collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}
