//! `ListTransactions`, `DescribeTransactions` and `DescribeProducers`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeProducersResponse, DescribeTransactionsResponse, ListTransactionsResponse, ProducerId,
    TransactionalId, list_transactions_response,
};
use queen_access::Need;
use queen_api::kafka::{NAMESPACE, transaction_key};
use queen_api::{KvQuery, OpenTransactionQuery, OpenTransactionView};
use queen_kafka_wire::request::{ListTransactions, Topic};
use queen_record::hash::queue_id;

use crate::call::{Call, now_ms};
use crate::error::{Code, Failure, number};
use crate::lead::Lead;
use crate::response::{signed, text, topic_name};
use crate::transactional_ids::{Row, State};
use crate::transactions::check_current;

/// Transactional IDs, partitions or producers in one response.
const ITEMS_MAX: usize = 65_536;
const PAGE_ROWS: usize = 1000;
/// Kafka's states. A transaction here ends in one step, so it is only ever in the first four.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "Dead",
];

fn state(call: &Call<'_>, row: &Row) -> &'static str {
    match row.state {
        State::Empty => "Empty",
        State::Open if !row.has_timed_out(&call.rows()) => "Ongoing",
        State::Committed => "CompleteCommit",
        State::Open | State::Aborted => "CompleteAbort",
    }
}

fn open(call: &Call<'_>, row: &Row) -> Option<OpenTransactionView> {
    call.api.topics.open_transactions(call.tenant, OpenTransactionQuery::Id(row.open_id()?)).pop()
}

/// Takes `count` items from what a response may still hold.
fn spend(room: &mut usize, count: usize) -> Result<(), Failure> {
    *room = room.checked_sub(count).ok_or(Code::PolicyViolation)?;
    Ok(())
}

/// Clients ask every broker and join the answers, so a follower lists nothing.
pub(crate) async fn list(call: &Call<'_>, request: &ListTransactions) -> ListTransactionsResponse {
    let listed = async {
        // While there is no leader, an empty answer from every node would hide the transactions.
        check_current(call).await?;
        if call.is_leader().await { select(call, request).await } else { Ok(Vec::new()) }
    };
    let listed = listed.await.map_err(|failure| match failure.of_coordinator() {
        // The only code that clients retry here.
        code if code.is_retriable() => Code::CoordinatorLoadInProgress,
        code => code,
    });
    let unknown = request.states.iter().filter(|state| !STATES.contains(&state.as_str()));
    ListTransactionsResponse::default()
        .with_error_code(number(&listed))
        .with_unknown_state_filters(unknown.map(text).collect())
        .with_transaction_states(listed.unwrap_or_default())
}

async fn select(
    call: &Call<'_>,
    request: &ListTransactions,
) -> Result<Vec<list_transactions_response::TransactionState>, Failure> {
    let states: BTreeSet<_> = request.states.iter().map(String::as_str).collect();
    let producers: BTreeSet<_> = request.producers.iter().collect();
    let now = now_ms();
    let (prefix, mut room, mut listed) = (transaction_key(""), ITEMS_MAX, Vec::new());
    let mut query = KvQuery {
        tenant: call.tenant,
        namespace: NAMESPACE.to_owned(),
        prefix: prefix.clone(),
        after: None,
        limit: PAGE_ROWS,
        keys_only: true,
        include_expired: false,
    };
    loop {
        let mut page = call.api.state.kv_page(query.clone()).await?;
        for key in
            page.rows.iter().map(|row| &row.key).filter(|key| call.may(Need::WriteKafkaRow(key)))
        {
            let Some((row, _)) = call.rows().get::<Row>(key)? else { continue };
            let state = state(call, &row);
            let is_older =
                |millis| open(call, &row).is_some_and(|it| now - it.started.0 / 1000 > millis);
            if (states.is_empty() || states.contains(state))
                && (producers.is_empty() || producers.contains(&row.producer_id))
                && request.duration_ms.is_none_or(is_older)
            {
                spend(&mut room, 1)?;
                listed.push(
                    list_transactions_response::TransactionState::default()
                        .with_transactional_id(TransactionalId(text(
                            key.strip_prefix(&prefix).unwrap_or(key),
                        )))
                        .with_producer_id(ProducerId(row.producer_id))
                        .with_transaction_state(text(state)),
                );
            }
        }
        query.after = page.rows.pop().filter(|_| page.is_cut).map(|row| row.key);
        if query.after.is_none() {
            return Ok(listed);
        }
    }
}

pub(crate) async fn describe(call: &Call<'_>, ids: Vec<String>) -> DescribeTransactionsResponse {
    let (lead, mut room) = (call.lead().await.and(check_current(call).await), ITEMS_MAX);
    let mut describe = |id: &str| -> Result<TransactionState, Failure> {
        let key = transaction_key(id);
        call.require(Need::WriteKafkaRow(&key), Code::TransactionalIdAuthorizationFailed)?;
        lead.clone()?;
        spend(&mut room, 1)?;
        let (row, _) = call.rows().get::<Row>(&key)?.ok_or(Code::TransactionalIdNotFound)?;
        let (started_ms, places) =
            open(call, &row).map_or((-1, Vec::new()), |it| (it.started.0 / 1000, it.places));
        // What does not fit uses the room up, so that no further transaction is read.
        spend(&mut room, places.len()).inspect_err(|_| room = 0)?;
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (topic, partition, _) in
            places.into_iter().filter(|(topic, ..)| call.may(Need::SeeQueue(topic)))
        {
            topics.entry(topic).or_default().extend(partition.parse::<i32>().ok());
        }
        let topic = |(name, partitions)| {
            TopicData::default().with_topic(topic_name(name)).with_partitions(partitions)
        };
        Ok(TransactionState::default()
            .with_transaction_state(text(state(call, &row)))
            .with_transaction_timeout_ms(row.timeout_ms.cast_signed())
            .with_transaction_start_time_ms(started_ms)
            .with_producer_id(ProducerId(row.producer_id))
            .with_producer_epoch(row.epoch)
            .with_topics(topics.into_iter().map(topic).collect()))
    };
    let states = ids.into_iter().map(|id| {
        let state = describe(&id).map_err(|failure| failure.of_coordinator());
        let code = number(&state);
        state
            .unwrap_or_default()
            .with_error_code(code)
            .with_transactional_id(TransactionalId(text(id)))
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

pub(crate) async fn producers(
    call: &Call<'_>,
    topics: Vec<Topic<i32>>,
) -> DescribeProducersResponse {
    let (lead, mut room) = (call.lead().await, ITEMS_MAX);
    let topics = topics.into_iter().map(|Topic { name, partitions }| {
        let topic = lead.clone().and_then(|lead| Ok((lead, call.topic(&name)?)));
        let mut find = |index| -> Result<Vec<ProducerState>, Failure> {
            call.require(Need::Fetch(&name, index), Code::TopicAuthorizationFailed)?;
            let (lead, topic) = topic.as_ref().map_err(Failure::clone)?;
            topic.check_partition(index)?;
            spend(&mut room, 1)?;
            let found = partition_producers(call, lead, (&name, index))?;
            spend(&mut room, found.len()).inspect_err(|_| room = 0)?;
            Ok(found)
        };
        let partitions = partitions.into_iter().map(|index| {
            let found = find(index).map_err(|failure| failure.code);
            PartitionResponse::default()
                .with_partition_index(index)
                .with_error_code(number(&found))
                .with_active_producers(found.unwrap_or_default())
        });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(topic_name(name))
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

/// The producers that have written to this leader, and those with an open transaction.
fn partition_producers(
    call: &Call<'_>,
    lead: &Lead,
    (topic, index): (&str, i32),
) -> Result<Vec<ProducerState>, Failure> {
    let producer = |id, epoch: i16, sequence| {
        ProducerState::default()
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch.into())
            .with_last_sequence(sequence)
            .with_last_timestamp(-1)
            .with_coordinator_epoch(-1)
            .with_current_txn_start_offset(-1)
    };
    let queue = queue_id(call.tenant, topic);
    let mut found: BTreeMap<_, _> = lead
        .sequences
        .lock()
        .streams((queue, index, i64::MIN)..=(queue, index, i64::MAX))
        .map(|(key, epoch, sequence)| (key.2, producer(key.2, epoch, sequence)))
        .collect();
    let partition = index.to_string();
    for open in call
        .api
        .topics
        .open_transactions(call.tenant, OpenTransactionQuery::Partition(topic, &partition))
    {
        let Some((row, _)) = call.rows().get::<Row>(&transaction_key(&open.owner))? else {
            continue;
        };
        let state = found
            .entry(row.producer_id)
            .or_insert_with(|| producer(row.producer_id, row.epoch, -1));
        state.last_timestamp = open.started.0 / 1000;
        state.current_txn_start_offset =
            open.places.first().and_then(|place| place.2).map_or(-1, signed);
    }
    Ok(found.into_values().collect())
}
