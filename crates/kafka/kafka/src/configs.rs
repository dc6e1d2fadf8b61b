//! `DescribeConfigs`, `AlterConfigs` and `IncrementalAlterConfigs`.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{
    AlterConfigsResponse, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use queen_access::Need;
use queen_kafka_wire::request::{AlterConfigs, DescribeConfigs, Resource};
use queen_model::OptionChanges;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::forward;
use crate::metadata::Cluster;
use crate::response::{message, text};
use crate::topic_admin::code;
use crate::topic_configs::{self, Change, Config, FROM_BROKER, MESSAGE_BYTES_DEFAULT, majority};
use crate::topics::DEFAULT_POLICY;

/// Resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// A change of one topic that its caller may make.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Alteration {
    topic: String,
    changes: Vec<Change>,
    replaces: bool,
    validate_only: bool,
}

pub(crate) async fn describe(call: &Call<'_>, request: DescribeConfigs) -> DescribeConfigsResponse {
    let (is_current, voters) = (call.is_current().await, Cluster::of(call).replicas.len());
    let mut described = BTreeSet::new();
    let results = request.into_iter().map(|(resource, wanted)| {
        let mut configs = if is_current {
            configs_of(call, &resource, voters)
        } else {
            Err(Code::RequestTimedOut.into())
        };
        // A result is a hundred times larger than its request.
        if configs.is_ok() && !described.insert((resource.kind, resource.name.clone())) {
            configs = Err(Failure::new(Code::InvalidRequest, "the resource is given twice"));
        }
        let result = DescribeConfigsResult::default()
            .with_error_code(code(&configs))
            .with_error_message(message(&configs));
        let is_wanted = |config: &Config| {
            wanted
                .as_ref()
                .is_none_or(|names| names.is_empty() || names.iter().any(|it| it == config.name))
        };
        let configs = configs.into_iter().flatten().filter(is_wanted).map(|config| {
            DescribeConfigsResourceResult::default()
                .with_name(StrBytes::from_static_str(config.name))
                .with_value(Some(text(config.value)))
                .with_config_type(config.kind)
                .with_config_source(config.source)
                .with_read_only(config.source == FROM_BROKER)
        });
        result
            .with_resource_type(resource.kind)
            .with_configs(configs.collect())
            .with_resource_name(text(resource.name))
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn configs_of(call: &Call<'_>, resource: &Resource, voters: usize) -> Result<Vec<Config>, Failure> {
    match resource.kind {
        TOPIC => {
            call.require(Need::DescribeQueue(&resource.name), Code::TopicAuthorizationFailed)?;
            Ok(call.topic(&resource.name)?.describe(voters))
        }
        // The empty name stands for the defaults that were changed at run time.
        BROKER if resource.name.is_empty() => Ok(Vec::new()),
        BROKER if Cluster::of(call).replicas.iter().any(|id| id.0.to_string() == resource.name) => {
            let options = &call.server.options;
            let configs = [
                ("auto.create.topics.enable", options.auto_create.to_string(), 1),
                ("default.replication.factor", voters.to_string(), 3),
                ("delete.topic.enable", "true".to_owned(), 1),
                ("log.cleanup.policy", DEFAULT_POLICY.to_owned(), 7),
                ("log.message.timestamp.type", "CreateTime".to_owned(), 2),
                ("log.retention.bytes", "-1".to_owned(), 5),
                ("log.retention.ms", "-1".to_owned(), 5),
                ("message.max.bytes", MESSAGE_BYTES_DEFAULT.to_owned(), 3),
                ("min.insync.replicas", majority(voters).to_string(), 3),
                ("num.partitions", options.default_partitions.to_string(), 3),
            ];
            let config = |(name, value, kind)| Config { name, value, source: FROM_BROKER, kind };
            Ok(configs.map(config).into())
        }
        BROKER => Err(Failure::new(Code::InvalidRequest, "no broker has this ID")),
        _ => Err(Failure::new(Code::InvalidRequest, "only topics and brokers have configs")),
    }
}

pub(crate) async fn alter(
    call: &Call<'_>,
    request: AlterConfigs,
) -> IncrementalAlterConfigsResponse {
    let results = alter_all(call, request, false).await.into_iter().map(|(resource, altered)| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code(&altered))
            .with_error_message(message(&altered))
            .with_resource_type(resource.kind)
            .with_resource_name(text(resource.name))
    });
    IncrementalAlterConfigsResponse::default().with_responses(results.collect())
}

pub(crate) async fn replace(call: &Call<'_>, request: AlterConfigs) -> AlterConfigsResponse {
    let results = alter_all(call, request, true).await.into_iter().map(|(resource, altered)| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code(&altered))
            .with_error_message(message(&altered))
            .with_resource_type(resource.kind)
            .with_resource_name(text(resource.name))
    });
    AlterConfigsResponse::default().with_responses(results.collect())
}

async fn alter_all(
    call: &Call<'_>,
    AlterConfigs { resources, validate_only }: AlterConfigs,
    replaces: bool,
) -> Vec<(Resource, Result<(), Failure>)> {
    let (mut results, voters) = (Vec::new(), Cluster::of(call).replicas.len());
    for ((resource, changes), is_single) in
        crate::topic_admin::once_each(resources, |(it, _)| (it.kind, it.name.clone()))
    {
        let altered = async {
            is_single?;
            if resource.kind != TOPIC {
                let reason = "only the configs of topics can be changed";
                return Err(Failure::new(Code::InvalidRequest, reason));
            }
            call.require(Need::ConfigureQueue(&resource.name), Code::TopicAuthorizationFailed)?;
            let (topic, changes) = (resource.name.clone(), topic_configs::check(&changes, voters)?);
            let alteration = Alteration { topic, changes, replaces, validate_only };
            if call.is_leader().await {
                store(call, &alteration).await
            } else {
                forward::send(call, alteration).await
            }
        };
        let altered = altered.await;
        if !validate_only {
            let request = if replaces { "AlterConfigs" } else { "IncrementalAlterConfigs" };
            call.audit(request, &resource.name, &altered);
        }
        results.push((resource, altered));
    }
    results
}

/// Makes a change on the leader.
pub(crate) async fn store(
    call: &Call<'_>,
    Alteration { topic: name, changes, replaces, validate_only }: &Alteration,
) -> Result<(), Failure> {
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    let mut topic = call.topic(name)?;
    let (patch, _) = topic.configure((changes, *replaces), OptionChanges::default())?;
    if *validate_only { Ok(()) } else { call.save_topic(name, &topic, Some(patch)).await }
}
