//! `CreateTopics`, `DeleteTopics` and `CreatePartitions`.

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse,
};
use queen_access::Need;
use queen_api::Api;
use queen_api::kafka::topic_key;
use queen_kafka_wire::request::{CreatePartitions, CreateTopics, NewTopic};

use crate::call::Call;
use crate::configs::Retention;
use crate::error::{Code, Failure};
use crate::metadata::Cluster;
use crate::response::{message, text, topic_name};
use crate::rows;
use crate::topics::{self, Topic};

/// The `error_code` field of a request to the controller.
pub(crate) fn code<T>(result: &Result<T, Failure>) -> i16 {
    result.as_ref().err().map_or(0, |failure| failure.of_controller().code())
}

pub(crate) async fn create<A: Api>(
    call: &Call<'_, A>,
    request: CreateTopics,
    version: i16,
) -> CreateTopicsResponse {
    let replicas = i16::try_from(Cluster::of(call).replicas.len()).unwrap_or(i16::MAX);
    let mut results = Vec::with_capacity(request.topics.len());
    for new in request.topics {
        let created = create_one(call, &new, request.validate_only).await;
        if !request.validate_only {
            call.audit("CreateTopics", &new.name, &created);
        }
        let result = CreatableTopicResult::default()
            .with_error_code(code(&created))
            .with_error_message(message(&created));
        let mut result = result.with_name(topic_name(new.name));
        if let (Ok((partitions, retention)), 5..) = (created, version) {
            let configs = retention.configs().map(|config| {
                let described = CreatableTopicConfigs::default().with_name(text(config.name));
                described.with_value(Some(text(config.value))).with_config_source(config.source)
            });
            result = result
                .with_num_partitions(partitions)
                .with_replication_factor(replicas)
                .with_configs(Some(configs.into()));
        }
        results.push(result);
    }
    CreateTopicsResponse::default().with_topics(results)
}

async fn create_one<A: Api>(
    call: &Call<'_, A>,
    new: &NewTopic,
    validate_only: bool,
) -> Result<(i32, Retention), Failure> {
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
    let mut topic = Topic::new(partitions);
    let retention = Retention::of(&topic).changed(&new.name, &new.configs)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    if call.api.queue_options(call.tenant, &new.name).is_some() {
        return Err(Failure::new(
            Code::TopicAlreadyExists,
            format_args!("Topic '{}' already exists.", new.name),
        ));
    }
    if !validate_only {
        let patch = retention.apply(&mut topic, call.dedup_patch());
        call.save_topic(&new.name, &topic, Some(patch)).await?;
    }
    Ok((partitions, retention))
}

pub(crate) async fn delete<A: Api>(call: &Call<'_, A>, names: Vec<String>) -> DeleteTopicsResponse {
    let mut results = Vec::with_capacity(names.len());
    for name in names {
        let deleted = delete_one(call, &name).await;
        call.audit("DeleteTopics", &name, &deleted);
        let result = DeletableTopicResult::default().with_name(Some(topic_name(name)));
        results.push(result.with_error_code(code(&deleted)).with_error_message(message(&deleted)));
    }
    DeleteTopicsResponse::default().with_responses(results)
}

async fn delete_one<A: Api>(call: &Call<'_, A>, name: &str) -> Result<(), Failure> {
    call.require(Need::DeleteQueue(name), Code::TopicAuthorizationFailed)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    let timeout = call.server.options.write_timeout;
    if !topics::is_name(name)
        || !call.api.delete_queue(call.tenant, name.to_owned(), timeout).await?
    {
        return Err(Code::UnknownTopicOrPartition.into());
    }
    call.rows().write(vec![rows::delete(topic_key(name))]).await.map(drop)
}

pub(crate) async fn grow<A: Api>(
    call: &Call<'_, A>,
    request: CreatePartitions,
) -> CreatePartitionsResponse {
    let mut results = Vec::with_capacity(request.topics.len());
    for (name, count) in request.topics {
        let grown = grow_one(call, &name, count, request.validate_only).await;
        if !request.validate_only {
            call.audit("CreatePartitions", &name, &grown);
        }
        let result = CreatePartitionsTopicResult::default().with_name(topic_name(name));
        results.push(result.with_error_code(code(&grown)).with_error_message(message(&grown)));
    }
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow_one<A: Api>(
    call: &Call<'_, A>,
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
