//! `POST /api/v1/configure`.

pub(super) mod advice;

use queen_api::Api;
use queen_http_core::call::Call;
use queen_http_core::error::{Answer, ApiError};
use queen_http_core::read::{self, Fields, Object, Raw, Text, skip};
use queen_http_core::warning::{warn, with_suggestion};
use queen_http_core::wire::{self, Id, Null};
use queen_http_core::{routes, shared};
use queen_model::{DelaySource, OptionsPatch, Patch, RetryPatch};
use serde::Serialize;
use serde::de::MapAccess;
use utoipa::ToSchema;

use crate::retries::{self, QueueConfig};
use crate::schemas::ConfigureRequest;

/// Bytes of a `retentionSinkHold` name at most.
const SINK_HOLD_BYTES_MAX: usize = 64;
/// Seconds: one minute to one year.
const SINK_HOLD_SECONDS: std::ops::RangeInclusive<i32> = 60..=31_536_000;

/// Unknown options that are reported.
const UNKNOWN_MAX: usize = 16;
/// Letters of a mode that there is not that an error shows.
const SHOWN_MAX: usize = 64;
/// The fields that mean something, in the body or in its options.
const NAMES: &[&str] = &[
    "queue",
    "mode",
    "options",
    "namespace",
    "task",
    "priority",
    "leaseTime",
    "retryLimit",
    "retryDelay",
    "retryBackoff",
    "retryDelayMax",
    "retryJitter",
    "maxDeliveries",
    "ttl",
    "deadLetterQueue",
    "dlqAfterMaxRetries",
    "delayedProcessing",
    "windowBuffer",
    "retentionSeconds",
    "completedRetentionSeconds",
    "retentionEnabled",
    "encryptionEnabled",
    "maxWaitTimeSeconds",
    "maxSize",
    "maxQueueSize",
    "minPopWaitTime",
    "dedupWindowSeconds",
    "retentionSinkHold",
    "retentionSinkHoldMaxSeconds",
];

routes! {
    configure(body).await {
        access: ReadWrite, scope: Granted, effect: Configures, retry: Safe, locality: Leader, load: Light,
    }
}

/// Create or configure a queue.
///
/// With `mode` set to `merge` (the default), omitted options keep their values. With `replace`, they are reset to their defaults.
/// In both modes, `null` resets an option. An option that is unknown or has no effect produces a [warning](input.md#warnings).
///
/// | option | default | description |
/// | --- | --- | --- |
/// | `leaseTime` | 300 (60 for a queue created by its first use) | Lease duration of a pop, in seconds. |
/// | `retryLimit` | 3 | Number of `failed` acks that cause a redelivery. The next one dead-letters the message. |
/// | `retryDelay`, `retryBackoff`, `retryDelayMax`, `retryJitter`, `maxDeliveries` | | See [Retries](retries.md). |
/// | `deadLetterQueue`, `dlqAfterMaxRetries` | true | If either is true, a message that runs out of retries becomes a dead letter. Otherwise it is dropped. |
/// | `dedupWindowSeconds` | 3600 | How long a `transactionId` is remembered for deduplication. 0 disables it. |
/// | `delayedProcessing` | 0 | Seconds after its push before a message can be popped. |
/// | `windowBuffer` | 0 | Seconds for which a partition accumulates messages, counted from its oldest undelivered message. |
/// | `encryptionEnabled` | false | Encrypt payloads at rest, if the node has a key. |
/// | `namespace`, `task` | the first two dot-separated parts of the name, if any | Labels for `GET /api/v1/pop`. |
/// | `retentionEnabled` | false | Enables `retentionSeconds` and `completedRetentionSeconds`. |
/// | `retentionSeconds` | 0 (off) | Remove messages older than this, consumed or not. |
/// | `completedRetentionSeconds` | 0 (off) | Remove messages older than this once every group has consumed them. A subscribed group that has not read a partition blocks removal there. Without any group, nothing is removed. |
/// | `maxWaitTimeSeconds` | 0 (off) | Remove messages older than this, regardless of `retentionEnabled`. |
/// | `retentionSinkHold`, `retentionSinkHoldMaxSeconds` | none, one week | While a hold name is set, the two retention options remove no message younger than the maximum. |
/// | `priority`, `ttl`, `maxSize`, `minPopWaitTime` | | Stored and returned, but have no effect. |
#[utoipa::path(
    post, path = "/api/v1/configure", tag = "queues", operation_id = "Configure",
    request_body = ConfigureRequest,
    responses((status = 200, body = ConfigureResponse<'static>, description = "The queue's options after the change")),
)]
async fn configure<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let Request { queue, patch, retry, replace, named } = request(body)?;
    let sets_delay = matches!(patch.retry_delay, Patch::Set(_));
    let deadline = call.deadline();
    let done = call
        .api()?
        .configure_with_retry(call.tenant, queue.clone(), (patch, retry), replace, deadline)
        .await?;
    let policy = call.api()?.retry_policy(call.tenant, &queue);
    for (name, problem) in advice::problems(&done.options, policy) {
        let is_same =
            |given: &&&str| **given == name || (**given, name) == ("maxQueueSize", "maxSize");
        if let Some(given) = named.iter().find(is_same) {
            warn(format!("{given} {problem}"));
        }
    }
    if sets_delay && policy.is_some_and(|policy| policy.source != DelaySource::Queue) {
        warn("retryDelay 1000 has no effect during a rolling upgrade: set it again afterwards");
    }
    wire::ok(&ConfigureResponse {
        configured: true,
        queue_id: Id(done.queue_id),
        partition_id: Null,
        queue: &queue,
        namespace: &done.options.namespace,
        task: &done.options.task,
        storage: "segments",
        queue_config: retries::option_fields(&done.options, policy),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConfigureResponse<'a> {
    configured: bool,
    queue_id: Id,
    partition_id: Null,
    queue: &'a str,
    namespace: &'a str,
    task: &'a str,
    storage: &'static str,
    #[serde(flatten)]
    queue_config: QueueConfig<'a>,
}

/// What a body asks for.
#[derive(Debug)]
pub struct Request {
    pub queue: String,
    pub patch: OptionsPatch,
    pub replace: bool,
    retry: RetryPatch,
    /// The options that the request names.
    named: Vec<&'static str>,
}

/// Reads a body.
pub fn request(body: &[u8]) -> Result<Request, ApiError> {
    let body = read::body::<Object<Named<'_>>>(body)?.0;
    let queue = body.get("queue").and_then(text).filter(|queue| !queue.is_empty());
    let queue = queue.ok_or_else(|| ApiError::bad_request("queue is required"))?;
    let replace = match body.get("mode") {
        None | Some("null") => false,
        Some(mode) => match text(mode).as_deref() {
            Some("merge") => false,
            Some("replace") => true,
            _ => {
                let shown: String = mode.chars().take(SHOWN_MAX).collect();
                let text = format!("mode must be \"merge\" or \"replace\", got {shown}");
                return Err(ApiError::bare_bad_request(text));
            }
        },
    };
    let nested = nested(&body)?;
    let options = nested.as_ref().unwrap_or(&body);
    let retry = {
        let mut retry = RetryPatch::default();
        retry.backoff = options.thousandths("retryBackoff", "a number between 1 and 100")?;
        retry.jitter = options.thousandths("retryJitter", "a number between 0 and 1")?;
        retry.delay_max_ms = options.natural("retryDelayMax")?;
        retry.max_deliveries = options.natural("maxDeliveries")?;
        retry
    };
    let patch = patch(&body, nested.as_ref())?;
    for (name, value) in [
        ("dedupWindowSeconds", &patch.dedup_window_seconds),
        ("minPopWaitTime", &patch.min_pop_wait_time),
    ] {
        if matches!(value, Patch::Set(..0)) {
            warn(format!("{name} is negative and is treated as 0, which turns it off"));
        }
    }
    let named = options.0.iter().map(|(name, _)| *name).collect();
    Ok(Request { queue, patch, replace, retry, named })
}

/// The object `options`, if the body has one. Warns about fields on the wrong level.
fn nested<'a>(body: &Named<'a>) -> Result<Option<Named<'a>>, ApiError> {
    let nested = match body.get("options") {
        None | Some("null" | "[]") => return Ok(None),
        Some(options) if options.starts_with('{') => {
            read::body::<Object<Named<'_>>>(options.as_bytes())?.0
        }
        Some(_) => {
            warn("ignored options: it must be an object");
            return Ok(None);
        }
    };
    let is_outer = |name| matches!(name, "queue" | "mode" | "options");
    for (name, _) in
        body.0.iter().filter(|(name, _)| !is_outer(name) && !matches!(*name, "namespace" | "task"))
    {
        warn(format!("ignored {name}: it belongs inside options"));
    }
    for (name, _) in nested.0.iter().filter(|(name, _)| is_outer(name)) {
        warn(format!("ignored {name}: it belongs outside options"));
    }
    Ok(Some(nested))
}

/// The options that the body mentions.
fn patch(body: &Named<'_>, nested: Option<&Named<'_>>) -> Result<OptionsPatch, ApiError> {
    // Labels at the top level are sent as null by clients that mean nothing by it.
    let (options, is_nested) = (nested.unwrap_or(body), nested.is_some());
    let label = |name| match options.text(name)? {
        Patch::Set(text) if !is_nested && text.is_empty() => Ok(Patch::Absent),
        Patch::Reset if !is_nested => Ok(Patch::Absent),
        Patch::Absent if is_nested => match body.text(name)? {
            Patch::Set(text) if !text.is_empty() => Ok(Patch::Set(text)),
            _ => Ok(Patch::Absent),
        },
        patch => Ok::<_, ApiError>(patch),
    };
    Ok(OptionsPatch {
        namespace: label("namespace")?,
        task: label("task")?,
        priority: options.integer("priority")?,
        lease_time: options.integer("leaseTime")?,
        retry_limit: options.integer("retryLimit")?,
        retry_delay: options.integer("retryDelay")?,
        ttl: options.integer("ttl")?,
        dead_letter_queue: options.boolean("deadLetterQueue")?,
        dlq_after_max_retries: options.boolean("dlqAfterMaxRetries")?,
        delayed_processing: options.integer("delayedProcessing")?,
        window_buffer: options.integer("windowBuffer")?,
        retention_seconds: options.integer("retentionSeconds")?,
        completed_retention_seconds: options.integer("completedRetentionSeconds")?,
        retention_enabled: options.boolean("retentionEnabled")?,
        encryption_enabled: options.boolean("encryptionEnabled")?,
        max_wait_time_seconds: options.integer("maxWaitTimeSeconds")?,
        max_queue_size: match options.integer("maxSize")? {
            Patch::Absent => options.integer("maxQueueSize")?,
            patch => patch,
        },
        min_pop_wait_time: options.integer("minPopWaitTime")?,
        dedup_window_seconds: options.integer("dedupWindowSeconds")?,
        retention_sink_hold: options.sink_hold()?,
        retention_sink_hold_max_seconds: options.sink_hold_seconds()?,
    })
}

/// The fields of a body or of its options that mean something, each still unread: a tree of all of them would be many
/// times as large as the body. The number counts unknown fields.
#[derive(Debug, Default)]
struct Named<'a>(Vec<(&'static str, Raw<'a>)>, usize);

impl<'de> Fields<'de> for Named<'de> {
    const NAME: &'static str = "an object with \"queue\" and \"options\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        let Some(name) = NAMES.iter().find(|known| **known == name) else {
            if self.1 < UNKNOWN_MAX {
                self.1 += 1;
                warn(format!(
                    "ignored unknown option {}",
                    with_suggestion(name, NAMES.iter().copied())
                ));
            }
            return skip(map);
        };
        let value = map.next_value()?;
        match self.0.iter_mut().find(|(known, _)| known == name) {
            Some((_, slot)) => *slot = value,
            None => self.0.push((name, value)),
        }
        Ok(())
    }
}

/// A JSON text; none for another value.
fn text(raw: &str) -> Option<String> {
    serde_json::from_str::<Text<'_>>(raw).ok().map(|text| text.0.into_owned())
}

impl<'a> Named<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, raw)| raw.0)
    }

    fn integer(&self, name: &str) -> Result<Patch<i32>, ApiError> {
        let wide = self.read(name, "an integer", read::integer)?;
        Ok(match wide {
            Patch::Absent => Patch::Absent,
            Patch::Reset => Patch::Reset,
            // A number that a stored option has no room for is named as such.
            Patch::Set(wide) => Patch::Set(i32::try_from(wide).map_err(|_| {
                ApiError::bad_request(format!(
                    "{name} must be an integer of at most 32 bits, got {wide}"
                ))
            })?),
        })
    }

    fn thousandths(&self, name: &str, kind: &str) -> Result<Patch<u32>, ApiError> {
        self.read(name, kind, |raw| shared::rounded(raw.parse::<f64>().ok()? * 1000.0))
    }

    fn natural(&self, name: &str) -> Result<Patch<u32>, ApiError> {
        self.read(name, "an integer from 0 to 4294967295", |raw| raw.parse().ok())
    }

    fn boolean(&self, name: &str) -> Result<Patch<bool>, ApiError> {
        self.read(name, "a boolean", |raw| match raw {
            "true" => Some(true),
            "false" => Some(false),
            _ => None,
        })
    }

    fn text(&self, name: &str) -> Result<Patch<String>, ApiError> {
        self.read(name, "a string", text)
    }

    fn read<T>(
        &self,
        name: &str,
        kind: &str,
        convert: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Patch<T>, ApiError> {
        match self.get(name) {
            None => Ok(Patch::Absent),
            Some("null") => Ok(Patch::Reset),
            Some(raw) => match convert(raw) {
                Some(value) => Ok(Patch::Set(value)),
                None => Err(ApiError::bad_request(format!("{name} must be {kind}"))),
            },
        }
    }

    fn sink_hold(&self) -> Result<Patch<String>, ApiError> {
        let patch = self.text("retentionSinkHold")?;
        if let Patch::Set(name) = &patch {
            let is_plain =
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
            if !is_plain || name.len() > SINK_HOLD_BYTES_MAX {
                let text = "retentionSinkHold must match [A-Za-z0-9._-]{0,64}";
                return Err(ApiError::bad_request(text));
            }
        }
        Ok(patch)
    }

    fn sink_hold_seconds(&self) -> Result<Patch<i32>, ApiError> {
        let patch = self.integer("retentionSinkHoldMaxSeconds")?;
        match patch {
            Patch::Set(seconds) if !SINK_HOLD_SECONDS.contains(&seconds) => {
                let text = "retentionSinkHoldMaxSeconds must be between 60 and 31536000";
                Err(ApiError::bad_request(text))
            }
            patch => Ok(patch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<OptionsPatch, u16> {
        let body = read::body::<Object<Named<'_>>>(body.as_bytes()).unwrap().0;
        patch(&body, nested(&body).unwrap().as_ref())
            .map_err(|error| error.into_answer().status().as_u16())
    }

    #[test]
    fn labels_come_from_the_options_or_else_the_top() {
        let read = |body| read(body).map(|patch| (patch.namespace, patch.task));
        let set = |text: &str| Patch::Set(text.to_owned());
        let cases = [
            (r#"{"namespace":null,"task":"","options":{}}"#, Patch::Absent, Patch::Absent),
            (r#"{"namespace":"a","options":{"task":null}}"#, set("a"), Patch::Reset),
            (r#"{"namespace":"a","options":{"namespace":"b"}}"#, set("b"), Patch::Absent),
            (r#"{"namespace":"a","task":null}"#, set("a"), Patch::Absent),
            (r#"{"options":{"namespace":""}}"#, set(""), Patch::Absent),
        ];
        for (body, namespace, task) in cases {
            assert_eq!(read(body), Ok((namespace, task)), "{body}");
        }
    }

    #[test]
    fn values_of_the_wrong_kind_or_range_are_refused() {
        for body in [
            r#"{"options":{"leaseTime":"30"}}"#,
            r#"{"options":{"leaseTime":1.5}}"#,
            r#"{"options":{"leaseTime":2147483648}}"#,
            r#"{"options":{"retentionEnabled":1}}"#,
            r#"{"options":{"namespace":1}}"#,
            r#"{"options":{"retentionSinkHold":"a b"}}"#,
            r#"{"options":{"retentionSinkHoldMaxSeconds":59}}"#,
            r#"{"leaseTime":true}"#,
        ] {
            assert_eq!(read(body), Err(400), "{body}");
        }
    }

    #[test]
    fn options_are_read_from_either_level() {
        for body in [
            r#"{"queue":"q","options":{"leaseTime":5,"maxQueueSize":9,"x":1,"ttl":null}}"#,
            r#"{"queue":"q","options":[],"leaseTime":5,"maxSize":9,"maxQueueSize":1,"ttl":null}"#,
        ] {
            let patch = read(body).unwrap();
            assert_eq!(patch.lease_time, Patch::Set(5), "{body}");
            assert_eq!(patch.max_queue_size, Patch::Set(9), "{body}");
            assert_eq!(patch.ttl, Patch::Reset, "{body}");
        }
    }
}
