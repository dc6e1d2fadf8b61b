//! `Produce`: the requests that wait on a connection become one push.

mod push;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use queen_access::Need;
use queen_api::BatchAction;
use queen_api::offload::offload;
use queen_api::request_memory::{RequestMemory, WriteSize};
use queen_kafka_coordinator::{Order, Sequences};
use queen_kafka_wire::batch::{Batch, BatchError, Limits, Sequence};
use queen_kafka_wire::request::{Header, Produce};
use queen_model::OpenTransactionId;
use queen_record::hash::queue_id;

use crate::budget::Share;
use crate::call::{Call, now_ms};
use crate::error::{Cause, Closed, Code, Failure};
use crate::holds::{BatchId, Holds, Turn};
use crate::lead::{Lead, StreamKey};
use crate::records::Records;
use crate::response::{Response, message, signed, topic_name};
use crate::topic_configs::{AFTER_MAX, BEFORE_MAX, DIFFERENCE_MAX, MESSAGE_BYTES};
use crate::topics;
use crate::transactions::{self};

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

/// The base offset.
type Outcome = Result<i64, Failure>;

/// Returns the responses, and whether the connection must be closed after them (K2).
pub(crate) async fn handle(
    call: &Call<'_>,
    holds: &mut Holds,
    mut pending: &[Pending],
) -> Result<(Response, bool), Closed> {
    let mut responses = Response::default();
    while !pending.is_empty() {
        let (decoded, _share) = decode_some(call, pending).await;
        let mut must_close = false;
        let mut time = AppendTime { millis: now_ms(), topics: BTreeSet::new() };
        for outcomes in store(call, holds, pending.iter().zip(decoded), &mut time).await {
            let Some(request) = pending.split_off_first() else { break };
            let mut failures = request
                .partitions()
                .zip(&outcomes)
                .filter_map(|(part, it)| Some((part, it.as_ref().err()?)));
            let is_answered = request.request.acks != 0;
            // A client that expects no response learns of an error only this way.
            must_close |=
                failures.clone().any(|(_, failure)| could_be_overtaken(failure) || !is_answered);
            if let Some(((topic, partition, _), failure)) =
                failures.find(|(_, it)| !needs_no_log(it))
            {
                log_failure(call, topic, partition, failure);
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

/// Whether the client will retry the batch, and only a close keeps later ones behind it (K2).
fn could_be_overtaken(failure: &Failure) -> bool {
    failure.code.is_retriable() && failure.cause != Cause::Hold
}

fn log_failure(call: &Call<'_>, topic: &str, partition: i32, failure: &Failure) {
    let topic = topic.get(..topic.floor_char_boundary(256));
    let reason = failure.message.clone().unwrap_or_else(|| failure.code.to_string());
    tracing::warn!(peer = %call.peer, topic, partition, "rejected a Kafka produce request: {reason}");
}

/// A redirect is routine, a refusal has been logged with its reason, and a hold when it began.
fn needs_no_log(failure: &Failure) -> bool {
    use Code::{NotLeaderOrFollower, TopicAuthorizationFailed, TransactionalIdAuthorizationFailed};
    failure.cause == Cause::Hold
        || matches!(
            failure.code,
            NotLeaderOrFollower | TopicAuthorizationFailed | TransactionalIdAuthorizationFailed
        ) && failure.message.is_none()
}

/// Decodes the first request, and as many of the following ones as need no more memory than expected.
async fn decode_some(call: &Call<'_>, pending: &[Pending]) -> (Vec<Vec<Part>>, Share) {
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
fn decode(call: &Call<'_>, pending: &Pending, bytes: usize) -> Option<Vec<Part>> {
    let memory = call.server.options.request_memory;
    // The decompressed records and their envelopes must both fit beside the request.
    let room = memory.map_or(usize::MAX, |it| it.body_bytes_max().saturating_sub(pending.size / 2));
    let (mut limits, request) = (Limits::new(bytes.min(room)), &pending.request);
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
            Err(BatchError::TooLarge) if bytes < DECODED_BYTES_MAX.min(room) => return None,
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
    let mut parts: Vec<Part> = pending.partitions().map(part).collect::<Option<_>>()?;
    if let Some(Err(reason)) = memory.map(|memory| check_memory(&memory, pending, &parts)) {
        for part in parts.iter_mut().filter(|part| part.records.is_ok()) {
            part.records = Err(Failure::new(Code::MessageTooLarge, &reason));
        }
    }
    Some(parts)
}

/// Checks that the process would survive storing a request.
fn check_memory(memory: &RequestMemory, pending: &Pending, parts: &[Part]) -> Result<(), String> {
    let mut size = WriteSize::default();
    for records in parts.iter().flat_map(|part| &part.records) {
        size.plain_bytes += records.size();
        size.binary_messages += records.count as usize;
    }
    if !memory.is_large(size.plain_bytes) {
        return Ok(());
    }
    size.other_bytes = pending.size;
    size.partitions = parts.len();
    let batches = pending.partitions().map(|(.., batch)| WriteSize::sample(batch).packed_bytes);
    size.packed_bytes = batches.sum();
    memory.check(size)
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

/// The position of an outcome: its request, and its partition in that request.
type Place = (usize, usize);

/// Records that wait for the push, with the place of their outcome.
struct Accepted {
    place: Place,
    stream: Option<(StreamKey, Sequence)>,
    transaction: Option<OpenTransactionId>,
    records: Records,
}

/// The failure of a batch that is not stored because a cap has refused an earlier one.
fn behind_refused(cause: Cause) -> Failure {
    let reason = "a maxBacklog or a quota has refused an earlier batch for this partition";
    Failure { cause, ..Failure::of_cap(reason) }
}

fn batch_id(call: &Call<'_>, records: &Records) -> BatchId {
    let Records { topic, index, sequence, count, .. } = records;
    BatchId {
        topic: queue_id(call.tenant, topic),
        partition: *index,
        sequence: *sequence,
        count: *count,
    }
}

/// Returns the outcomes of each request, up to the first one that must close the connection before
/// the push.
async fn store(
    call: &Call<'_>,
    holds: &mut Holds,
    requests: impl Iterator<Item = (&Pending, Vec<Part>)>,
    time: &mut AppendTime,
) -> Vec<Vec<Outcome>> {
    let (lead, mut all, mut accepted) = (call.lead().await, Vec::new(), Vec::new());
    // The first batch of each partition that is held without sequence numbers.
    let mut unordered = BTreeMap::new();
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
                // The retry of a held batch must not look older than this one.
                if let (Err(_), Some((key, sequence))) = (&records, &stream)
                    && !holds.contains(*key)
                {
                    lead.sequences.lock().announce(key, *sequence)?;
                }
                let records = records?;
                let transaction = match (&pending.request.transactional_id, stream) {
                    (Some(id), Some((_, sequence))) => {
                        let version = pending.header.version;
                        Some(transactions::destination(call, lead, id, sequence, version).await?)
                    }
                    _ => None,
                };
                let (id, place) = (batch_id(call, &records), (all.len(), outcomes.len()));
                match holds.take_turn(id, transaction) {
                    Turn::Now => {}
                    Turn::Later => return Err(behind_refused(Cause::Hold)),
                    Turn::Abandoned => return Err(behind_refused(Cause::Cap)),
                    Turn::Never => {
                        let code = Code::PolicyViolation;
                        return Err(Failure { code, ..behind_refused(Cause::Hold) });
                    }
                    Turn::Unknown => {
                        unordered.entry((id.topic, id.partition)).or_insert((place, records));
                        return Err(behind_refused(Cause::Hold));
                    }
                }
                let order = stream.map(|(key, sequence)| {
                    lead.sequences.lock().accept(&key, sequence, records.count)
                });
                if let Some(Order::Repeated(Some(offset))) = order.transpose()? {
                    return Ok(offset);
                }
                accepted.push(Accepted { place, stream, transaction, records });
                // Replaced after the push.
                Err(Code::UnknownServerError.into())
            };
            let outcome: Outcome = outcome.await;
            outcomes.push(outcome);
        }
        let is_last = outcomes.iter().any(|it| it.as_ref().is_err_and(could_be_overtaken));
        all.push(outcomes);
        if is_last {
            break;
        }
    }
    if let (Ok(lead), false) = (&lead, accepted.is_empty()) {
        for (batch, mut outcome) in accepted.iter().zip(push::push_all(call, &accepted).await) {
            if let Some((key, sequence)) = &batch.stream {
                record(&mut lead.sequences.lock(), (key, *sequence), &outcome);
            }
            if let Err(failure) = &mut outcome {
                hold(call, holds, batch, failure);
            }
            set_outcome(&mut all, batch.place, outcome);
        }
    }
    if !unordered.is_empty() {
        Box::pin(check_room(call, unordered.into_values().collect(), &mut all)).await;
    }
    all
}

fn set_outcome(all: &mut [Vec<Outcome>], (request, part): Place, outcome: Outcome) {
    if let Some(slot) = all.get_mut(request).and_then(|outcomes| outcomes.get_mut(part)) {
        *slot = outcome;
    }
}

/// If a cap has refused the batch, holds back later ones, so that the connection can stay open.
fn hold(call: &Call<'_>, holds: &mut Holds, batch: &Accepted, failure: &mut Failure) {
    if failure.cause != Cause::Cap {
        return;
    }
    let id = batch_id(call, &batch.records);
    let held = match batch.transaction.filter(|_| !failure.code.is_retriable()) {
        Some(transaction) => holds.fail(id, transaction),
        None => holds.refuse(id),
    };
    let Some(is_new) = held else {
        // The producer retries on a new connection, which has no holds.
        failure.code = Code::KafkaStorageError;
        return;
    };
    failure.cause = Cause::Hold;
    if is_new || !failure.code.is_retriable() {
        log_failure(call, &batch.records.topic, batch.records.index, failure);
    }
}

/// Closes the connection if a held batch without sequence numbers would fit. On the next
/// connection, the producer starts with its oldest batch.
async fn check_room(call: &Call<'_>, batches: Vec<(Place, Records)>, all: &mut [Vec<Outcome>]) {
    let records: Vec<_> = batches.iter().map(|(_, records)| records).collect();
    let checked = push::push_each(call, &records, BatchAction::Check).await;
    for ((place, _), outcome) in batches.iter().zip(checked) {
        let failure = match outcome {
            Err(failure) if failure.cause == Cause::Cap => {
                Failure { cause: Cause::Hold, ..failure }
            }
            Err(failure) => failure,
            Ok(_) => behind_refused(Cause::Cap),
        };
        set_outcome(all, *place, Err(failure));
    }
}

async fn check_topic(
    call: &Call<'_>,
    lead: &Lead,
    records: &Records,
) -> Result<topics::Topic, Failure> {
    let topic = call.topic_to_produce(lead, &records.topic, records.sequence.is_some()).await?;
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
    if topic.options.cleanup.compaction && records.envelopes.has_null_key() {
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
