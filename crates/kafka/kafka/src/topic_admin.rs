//! `CreateTopics`, `DeleteTopics` and `CreatePartitions`.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;
use queen_access::Need;
use queen_api::kafka::{segments_key, topic_key};
use queen_kafka_wire::request::{CreatePartitions, CreateTopics, NewTopic, TopicId};
use uuid::Uuid;

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::metadata::Cluster;
use crate::response::{message, text, topic_name};
use crate::rows;
use crate::topic_configs::{self, Config, FROM_DEFAULT};
use crate::topics::{self, Topic};

/// The topics of one `CreateTopics` response whose configs include the defaults.
const DESCRIBED_MAX: usize = 256;

/// The `error_code` field of a request to the controller.
pub(crate) fn code<T>(result: &Result<T, Failure>) -> i16 {
    result.as_ref().err().map_or(0, |failure| failure.of_controller().code())
}

/// The items of a request, each name once. As in Kafka, one that is named twice is refused.
pub(crate) fn once_each<T, K: Ord>(
    items: Vec<T>,
    name: impl Fn(&T) -> K,
) -> impl Iterator<Item = (T, Result<(), Failure>)> {
    let mut counts = BTreeMap::<K, usize>::new();
    for item in &items {
        *counts.entry(name(item)).or_default() += 1;
    }
    items.into_iter().filter_map(move |item| {
        let repeated =
            || Failure::new(Code::InvalidRequest, "the request names this topic more than once");
        let is_single = counts.remove(&name(&item))? == 1;
        Some((item, is_single.then_some(()).ok_or_else(repeated)))
    })
}

pub(crate) async fn create(
    call: &Call<'_>,
    request: CreateTopics,
    version: i16,
) -> CreateTopicsResponse {
    let voters = Cluster::of(call).replicas.len();
    let mut results = Vec::with_capacity(request.topics.len());
    for (new, is_single) in once_each(request.topics, |new| new.name.clone()) {
        let created = async {
            is_single?;
            create_one(call, &new, voters, request.validate_only).await
        };
        let created = created.await;
        if !request.validate_only {
            call.audit("CreateTopics", &new.name, &created);
        }
        let result = CreatableTopicResult::default()
            .with_error_code(code(&created))
            .with_error_message(message(&created));
        let mut result = result.with_name(topic_name(new.name));
        if let (Ok((topic, mut configs)), 5..) = (created, version) {
            configs.retain(|config| results.len() < DESCRIBED_MAX || config.source != FROM_DEFAULT);
            let configs = configs.iter().map(|config| {
                let name = StrBytes::from_static_str(config.name);
                let described = CreatableTopicConfigs::default().with_name(name);
                described.with_value(Some(text(&*config.value))).with_config_source(config.source)
            });
            result = result
                .with_topic_id(Uuid::from_bytes(topic.id))
                .with_num_partitions(topic.partitions)
                .with_replication_factor(i16::try_from(voters).unwrap_or(i16::MAX))
                .with_configs(Some(configs.collect()));
        }
        results.push(result);
    }
    CreateTopicsResponse::default().with_topics(results)
}

async fn create_one(
    call: &Call<'_>,
    new: &NewTopic,
    voters: usize,
    validate_only: bool,
) -> Result<(Topic, Vec<Config>), Failure> {
    call.require(Need::ConfigureQueue(&new.name), Code::TopicAuthorizationFailed)?;
    topics::check_new_name(&new.name)?;
    let mut assigned = new.assigned.clone();
    assigned.sort_unstable();
    let count = i32::try_from(assigned.len()).unwrap_or(i32::MAX);
    let partitions = match new.partitions {
        -1 if count == 0 => call.server.options.default_partitions,
        partitions if count == 0 => topics::check_partitions(partitions)?,
        -1 if assigned.into_iter().eq(0..count) => topics::check_partitions(count)?,
        _ => {
            return Err(Failure::new(
                Code::InvalidReplicaAssignment,
                "assign partitions 0 to n-1, and do not give their number",
            ));
        }
    };
    if new.replication_factor == 0 || new.replication_factor < -1 {
        return Err(Failure::new(
            Code::InvalidReplicationFactor,
            "the replication factor must be positive, or -1",
        ));
    }
    let changes = topic_configs::check(&new.configs, voters)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    if call.api.queues.queue_options(call.tenant, &new.name).is_some() {
        return Err(Failure::new(
            Code::TopicAlreadyExists,
            format_args!("Topic '{}' already exists.", new.name),
        ));
    }
    let mut topic = Topic::new(partitions);
    let (patch, configs) = topic.configure((&changes, true), call.dedup_patch())?;
    if !validate_only {
        call.save_topic(&new.name, &topic, Some(patch)).await?;
        topic = call.topic(&new.name)?;
    }
    Ok((topic, topic_configs::describe(configs, voters)))
}

pub(crate) async fn delete(
    call: &Call<'_>,
    names: Vec<String>,
    ids: &[TopicId],
) -> DeleteTopicsResponse {
    // A follower may not know an ID yet.
    let unknown =
        if call.is_leader().await { Code::UnknownTopicId } else { Code::NotLeaderOrFollower };
    let by_id = call.topic_names(ids).into_iter().zip(ids.iter().copied().map(Some));
    let mut results = Vec::with_capacity(names.len() + ids.len());
    let all = names.into_iter().map(|name| (Some(name), None)).chain(by_id).collect();
    for ((name, id), is_single) in once_each(all, Clone::clone) {
        let mut deleted = is_single.clone().and(Err(unknown.into()));
        if let (Some(name), Ok(())) = (&name, is_single) {
            deleted = delete_one(call, name, id).await;
            call.audit("DeleteTopics", name, &deleted);
        }
        let name = name.filter(|_| id.is_none() || deleted.is_ok());
        let result = DeletableTopicResult::default()
            .with_name(name.map(topic_name))
            .with_topic_id(Uuid::from_bytes(id.unwrap_or_default()));
        results.push(result.with_error_code(code(&deleted)).with_error_message(message(&deleted)));
    }
    DeleteTopicsResponse::default().with_responses(results)
}

async fn delete_one(call: &Call<'_>, name: &str, id: Option<TopicId>) -> Result<(), Failure> {
    call.require(Need::DeleteQueue(name), Code::TopicAuthorizationFailed)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    if id.is_some_and(|id| !call.has_id(name, id)) {
        return Err(Code::UnknownTopicId.into());
    }
    let timeout = call.server.options.write_timeout;
    if !topics::is_name(name)
        || !call.api.queues.delete_queue(call.tenant, name.to_owned(), timeout).await?
    {
        return Err(Code::UnknownTopicOrPartition.into());
    }
    call.rows()
        .write(vec![rows::delete(topic_key(name)), rows::delete(segments_key(name))])
        .await
        .map(drop)
}

pub(crate) async fn grow(call: &Call<'_>, request: CreatePartitions) -> CreatePartitionsResponse {
    let mut results = Vec::with_capacity(request.topics.len());
    for ((name, count), mut grown) in once_each(request.topics, |(name, _)| name.clone()) {
        if grown.is_ok() {
            grown = grow_one(call, &name, count, request.validate_only).await;
        }
        if !request.validate_only {
            call.audit("CreatePartitions", &name, &grown);
        }
        let result = CreatePartitionsTopicResult::default().with_name(topic_name(name));
        results.push(result.with_error_code(code(&grown)).with_error_message(message(&grown)));
    }
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow_one(
    call: &Call<'_>,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), Failure> {
    call.require(Need::ConfigureQueue(name), Code::TopicAuthorizationFailed)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    let mut topic = call.topic(name)?;
    if count <= topic.partitions {
        let reason = format_args!(
            "the topic has {} partitions, and their number can only grow",
            topic.partitions
        );
        return Err(Failure::new(Code::InvalidPartitions, reason));
    }
    topic.partitions = topics::check_partitions(count)?;
    if validate_only { Ok(()) } else { call.save_topic(name, &topic, None).await }
}
