//! `DescribeConfigs` and `IncrementalAlterConfigs`: `retention.ms` and `cleanup.policy` are a queue's retention options.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{DescribeConfigsResponse, IncrementalAlterConfigsResponse};
use queen_access::Need;
use queen_api::Api;
use queen_kafka_wire::request::{AlterConfigs, ConfigChange, DescribeConfigs, Resource};
use queen_model::OptionChanges;

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::response::{message, text};
use crate::topic_admin::code;
use crate::topics::{DEFAULT_POLICY, Topic};

const RETENTION: &str = "retention.ms";
const POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";
/// Resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// Config sources.
const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 4;
const FROM_DEFAULT: i8 = 5;
/// Operations.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(crate) struct Config {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) source: i8,
}

/// The two configs that have an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// 0 keeps everything.
    seconds: i32,
    policy: String,
}

fn invalid(reason: &str) -> Failure {
    Failure::new(Code::InvalidConfig, reason)
}

impl Retention {
    /// A compacted topic keeps its retention time in the queue, with retention switched off.
    pub(crate) fn of(topic: &Topic) -> Self {
        let is_kept = topic.options.retention_enabled || topic.cleanup_policy == COMPACT;
        let seconds = if is_kept { topic.options.retention_seconds.max(0) } else { 0 };
        Self { seconds, policy: topic.cleanup_policy.clone() }
    }

    pub(crate) fn configs(&self) -> [Config; 2] {
        let config = |name, value, is_default| Config {
            name,
            value,
            source: if is_default { FROM_DEFAULT } else { FROM_TOPIC },
        };
        let millis = if self.seconds == 0 { -1 } else { i64::from(self.seconds) * 1000 };
        [
            config(POLICY, self.policy.clone(), self.policy == DEFAULT_POLICY),
            config(RETENTION, millis.to_string(), millis < 0),
        ]
    }

    pub(crate) fn changed(
        mut self,
        topic: &str,
        changes: &[ConfigChange],
    ) -> Result<Self, Failure> {
        for ConfigChange { name, operation, value } in changes {
            match (&**name, *operation, value.as_deref()) {
                (RETENTION, DELETE, _) => self.seconds = 0,
                (POLICY, DELETE, _) => DEFAULT_POLICY.clone_into(&mut self.policy),
                (RETENTION, SET, Some(value)) => self.seconds = seconds(value)?,
                (POLICY, SET | APPEND | SUBTRACT, Some(value)) => {
                    self.policy = policy(&self.policy, *operation, value)?;
                }
                (RETENTION | POLICY, ..) => {
                    return Err(invalid("the config has no value, or is not a list"));
                }
                _ => {}
            }
        }
        if let Some(ignored) =
            changes.iter().find(|change| ![RETENTION, POLICY].contains(&&*change.name))
        {
            let config = ignored.name.get(..ignored.name.floor_char_boundary(128));
            tracing::warn!(
                topic,
                config,
                "of a Kafka topic's configs, only {RETENTION} and {POLICY} have an effect"
            );
        }
        Ok(self)
    }

    /// Adds the options for this retention to `patch`. The queue's retention of completed messages stays as it is in effect.
    pub(crate) fn apply(&self, topic: &mut Topic, patch: OptionChanges) -> OptionChanges {
        let options = &topic.options;
        let completed =
            if options.retention_enabled { options.completed_retention_seconds } else { 0 };
        topic.cleanup_policy.clone_from(&self.policy);
        patch
            .retention_seconds(self.seconds)
            .completed_retention_seconds(completed)
            .retention_enabled(self.policy != COMPACT && (self.seconds > 0 || completed > 0))
    }
}

fn seconds(millis: &str) -> Result<i32, Failure> {
    match millis.trim().parse::<i64>() {
        Ok(-1) => Ok(0),
        // Tools use the largest number for "forever". This is 68 years.
        Ok(millis @ 1000..) => Ok(i32::try_from(millis / 1000).unwrap_or(i32::MAX)),
        _ => Err(invalid("retention.ms must be -1, or at least 1000")),
    }
}

fn policy(current: &str, operation: i8, value: &str) -> Result<String, Failure> {
    let words = |list| str::split(list, ',').map(str::trim).collect::<BTreeSet<_>>();
    let words = match operation {
        APPEND => &words(current) | &words(value),
        SUBTRACT => &words(current) - &words(value),
        _ => words(value),
    };
    if words.is_empty() || !words.iter().all(|word| [COMPACT, DEFAULT_POLICY].contains(word)) {
        return Err(invalid("cleanup.policy must be delete, compact or both"));
    }
    Ok(Vec::from_iter(words).join(","))
}

pub(crate) async fn describe<A: Api>(
    call: &Call<'_, A>,
    request: DescribeConfigs,
) -> DescribeConfigsResponse {
    let is_current = call.is_current().await;
    let results = request.into_iter().map(|(resource, wanted)| {
        let configs = if is_current {
            configs_of(call, &resource)
        } else {
            Err(Code::RequestTimedOut.into())
        };
        let result = DescribeConfigsResult::default()
            .with_error_code(code(&configs))
            .with_error_message(message(&configs));
        let is_wanted = |config: &Config| {
            wanted
                .as_ref()
                .is_none_or(|names| names.is_empty() || names.iter().any(|it| it == config.name))
        };
        let configs = configs.into_iter().flatten().filter(is_wanted).map(
            |Config { name, value, source }| {
                let config = DescribeConfigsResourceResult::default()
                    .with_name(text(name))
                    .with_value(Some(text(value)));
                config.with_config_source(source).with_read_only(source == FROM_BROKER)
            },
        );
        result
            .with_resource_type(resource.kind)
            .with_configs(configs.collect())
            .with_resource_name(text(resource.name))
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn configs_of<A: Api>(call: &Call<'_, A>, resource: &Resource) -> Result<[Config; 2], Failure> {
    match resource.kind {
        TOPIC => {
            call.require(Need::DescribeQueue(&resource.name), Code::TopicAuthorizationFailed)?;
            Ok(Retention::of(&call.topic(&resource.name)?).configs())
        }
        BROKER => {
            let (options, config) =
                (&call.server.options, |name, value| Config { name, value, source: FROM_BROKER });
            let auto_create = config("auto.create.topics.enable", options.auto_create.to_string());
            Ok([auto_create, config("num.partitions", options.default_partitions.to_string())])
        }
        _ => Err(Failure::new(Code::InvalidRequest, "only topics and brokers have configs")),
    }
}

pub(crate) async fn alter<A: Api>(
    call: &Call<'_, A>,
    request: AlterConfigs,
) -> IncrementalAlterConfigsResponse {
    let mut results = Vec::with_capacity(request.resources.len());
    for (resource, changes) in request.resources {
        let altered = alter_one(call, &resource, &changes, request.validate_only).await;
        if !request.validate_only {
            call.audit("IncrementalAlterConfigs", &resource.name, &altered);
        }
        let result = AlterConfigsResourceResponse::default()
            .with_error_code(code(&altered))
            .with_error_message(message(&altered));
        results
            .push(result.with_resource_type(resource.kind).with_resource_name(text(resource.name)));
    }
    IncrementalAlterConfigsResponse::default().with_responses(results)
}

async fn alter_one<A: Api>(
    call: &Call<'_, A>,
    resource: &Resource,
    changes: &[ConfigChange],
    validate_only: bool,
) -> Result<(), Failure> {
    if resource.kind != TOPIC {
        return Err(Failure::new(
            Code::InvalidRequest,
            "only the configs of topics can be changed",
        ));
    }
    call.require(Need::ConfigureQueue(&resource.name), Code::TopicAuthorizationFailed)?;
    let lead = call.lead().await?;
    let _changing = lead.topics.lock().await;
    let mut topic = call.topic(&resource.name)?;
    let retention = Retention::of(&topic).changed(&resource.name, changes)?;
    if validate_only || !changes.iter().any(|change| [RETENTION, POLICY].contains(&&*change.name)) {
        return Ok(());
    }
    let patch = retention.apply(&mut topic, OptionChanges::default());
    call.save_topic(&resource.name, &topic, Some(patch)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether retention is on, its time, and that of completed messages.
    fn options(is_enabled: bool, seconds: i32, completed: i32) -> OptionChanges {
        OptionChanges::default()
            .retention_enabled(is_enabled)
            .retention_seconds(seconds)
            .completed_retention_seconds(completed)
    }

    fn patched(topic: &mut Topic, changes: &[(&str, i8, &str)]) -> Result<OptionChanges, Code> {
        let change = |(name, operation, value): &(&str, i8, &str)| ConfigChange {
            name: (*name).into(),
            operation: *operation,
            value: Some((*value).into()),
        };
        let changes: Vec<_> = changes.iter().map(change).collect();
        let retention =
            Retention::of(topic).changed("t", &changes).map_err(|failure| failure.code)?;
        Ok(retention.apply(topic, OptionChanges::default()))
    }

    #[test]
    fn compaction_alone_keeps_everything() {
        let mut topic = Topic::new(1);
        let compacted = patched(&mut topic, &[(RETENTION, SET, "2999"), (POLICY, SET, COMPACT)]);
        assert_eq!(compacted, Ok(options(false, 2, 0)));
        topic.options.retention_seconds = 2;
        let both = patched(&mut topic, &[(POLICY, APPEND, "delete")]);
        assert_eq!((both, &*topic.cleanup_policy), (Ok(options(true, 2, 0)), "compact,delete"));
        for wrong in [(RETENTION, SET, "999"), (RETENTION, APPEND, "1000"), (POLICY, SET, "never")]
        {
            assert_eq!(patched(&mut topic, &[wrong]), Err(Code::InvalidConfig));
        }
    }

    #[test]
    fn switching_retention_on_does_not_revive_the_retention_of_completed_messages() {
        let mut topic = Topic::new(1);
        topic.options.completed_retention_seconds = 5;
        assert_eq!(patched(&mut topic, &[(RETENTION, SET, "9000")]), Ok(options(true, 9, 0)));
        topic.options.retention_enabled = true;
        assert_eq!(patched(&mut topic, &[(RETENTION, SET, "-1")]), Ok(options(true, 0, 5)));
    }
}
