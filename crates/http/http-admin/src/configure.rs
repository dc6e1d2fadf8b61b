//! `POST /api/v1/configure`.

pub(super) mod advice;

use queen_api::QueueChange;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Fields, Object, Raw, Text, skip};
use queen_http_core::warning::{quoted, warn, with_suggestion};
use queen_http_core::wire::{self, Id, Null};
use queen_http_core::{near_miss, routes, shared};
use queen_model::{
    OptionChanges, OptionKind, OptionRange, OptionValue, Patch, QUEUE_OPTIONS, QueueOption,
};
use serde::Serialize;
use serde::de::MapAccess;
use utoipa::ToSchema;

use crate::retries::{self, QueueConfig};
use crate::schemas::ConfigureRequest;

/// Unknown options that are reported.
const UNKNOWN_MAX: usize = 16;
/// Letters of a mode that there is not that an error shows.
const SHOWN_MAX: usize = 64;
/// The fields of a body that are not options.
const OUTER: [&str; 3] = ["queue", "mode", "options"];

routes! {
    configure(body).await {
        access: ReadWrite, scope: Granted, effect: Configures, retry: Safe, locality: Leader, load: Light,
    }
}

/// Create or configure a queue.
///
/// With `mode` set to `merge` (the default), omitted options keep their values. With `replace`, they are reset to their defaults.
/// In both modes, `null` resets an option. An option that is unknown or has no effect produces a [warning](input.md#warnings).
/// The [preset `jobs`](presets.md#jobs) also gives limits to a queue that has none, and warns if existing ones differ.
/// The options are listed [below](#queueoptionsrequest). Their numbers have 32 bits, and one outside its range is refused or produces a warning.
#[utoipa::path(
    post, path = "/api/v1/configure", tag = "queues", operation_id = "Configure",
    request_body = ConfigureRequest,
    responses((status = 200, body = ConfigureResponse<'static>, description = "The queue's options after the change")),
)]
async fn configure(call: &Call<'_>, body: &[u8]) -> Handled {
    let Request { queue, changes, replace, named } = request(body)?;
    let preset_limits = changes.preset_limits();
    let turns_encryption_off =
        ![Patch::Absent, Patch::Set(true.into())].contains(&changes.get("encryptionEnabled"));
    let mut request = QueueChange::new(call.tenant, queue.clone(), changes);
    request.replace = replace;
    let done = call.api()?.configure_queue(request, call.deadline()).await?;
    if turns_encryption_off && done.options.encryption_enabled {
        warn(format!(
            "queue {} stays encrypted: only DELETE on its route /encryption ends that",
            quoted(&queue)
        ));
    }
    let policy = call.api()?.retry_policy(call.tenant, &queue);
    for (name, problem) in advice::problems(&done.options, policy) {
        let is_same =
            |given: &&&str| QueueOption::named(given).is_some_and(|option| option.name == name);
        if let Some(given) = named.iter().find(is_same) {
            warn(format!("{given} {problem}"));
        }
    }
    if named.iter().any(|name| ["preset", "maxDeliveries"].contains(name))
        && advice::exceeds_deliveries(&done.options)
    {
        warn(format!("retryLimit {}", advice::BEYOND_DELIVERIES));
    }
    if named.contains(&"compaction") && done.options.cleanup.compaction {
        warn(
            "compaction keeps every message without a key: over HTTP, only a payload in the form of a Kafka envelope has one",
        );
    }
    if let Some(preset) = preset_limits {
        let stored = call.api()?.stored_limits(call.tenant, Some(&queue)).value;
        advice::kept_limits(&preset, &stored).for_each(warn);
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
    queue_config: QueueConfig,
}

/// What a body asks for.
#[derive(Debug)]
pub struct Request {
    pub queue: String,
    pub changes: OptionChanges,
    pub replace: bool,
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
    let changes = changes(&body, nested.as_ref())?;
    let named = nested.unwrap_or(body).0.iter().map(|(name, _)| *name).collect();
    Ok(Request { queue, changes, replace, named })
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
    let is_outer = |name: &str| OUTER.contains(&name);
    let is_label = |name: &str| QueueOption::named(name).is_some_and(QueueOption::is_label);
    for (name, _) in body.0.iter().filter(|(name, _)| !is_outer(name) && !is_label(name)) {
        warn(format!("ignored {name}: it belongs inside options"));
    }
    for (name, _) in nested.0.iter().filter(|(name, _)| is_outer(name)) {
        warn(format!("ignored {name}: it belongs outside options"));
    }
    Ok(Some(nested))
}

/// The options that the body names.
fn changes(body: &Named<'_>, nested: Option<&Named<'_>>) -> Result<OptionChanges, ApiError> {
    let mut changes = OptionChanges::default();
    for option in QUEUE_OPTIONS {
        let patch = match nested.map(|nested| nested.patch(option)).transpose()? {
            // Clients send labels at the top level as null or empty, and mean nothing by it.
            None | Some(Patch::Absent) if option.is_label() => match body.patch(option)? {
                Patch::Set(value) if value != OptionValue::Text(String::new()) => Patch::Set(value),
                _ => Patch::Absent,
            },
            Some(patch) => patch,
            None => body.patch(option)?,
        };
        if let (OptionRange::Clamped(0, _), Patch::Set(OptionValue::Number(..0))) =
            (option.range, &patch)
        {
            warn(format!("{} is negative and is treated as 0, which turns it off", option.name));
        }
        changes.set(option, patch)?;
    }
    Ok(changes)
}

/// The fields of a body or of its options that mean something, each still unread: a tree of all of them would be many
/// times as large as the body. The number counts unknown fields.
#[derive(Debug, Default)]
struct Named<'a>(Vec<(&'static str, Raw<'a>)>, usize);

impl<'de> Fields<'de> for Named<'de> {
    const NAME: &'static str = "an object with \"queue\" and \"options\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        if name == "from" {
            return match map.next_value::<Option<Raw<'de>>>()? {
                None => Ok(()),
                Some(_) => Err(serde::de::Error::custom(
                    "from is not supported: a queue cannot read from other queues; use a consumer group with where",
                )),
            };
        }
        let Some(name) = names().find(|known| *known == name) else {
            if self.1 < UNKNOWN_MAX {
                self.1 += 1;
                near_miss::check_all(name, names()).map_err(serde::de::Error::custom)?;
                warn(format!("ignored unknown option {}", with_suggestion(name, names())));
            }
            return skip(map);
        };
        let value = map.next_value()?;
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, slot)) => *slot = value,
            None => self.0.push((name, value)),
        }
        Ok(())
    }
}

/// The fields that mean something, in the body or in its options.
fn names() -> impl Iterator<Item = &'static str> {
    OUTER.into_iter().chain(QUEUE_OPTIONS.iter().flat_map(QueueOption::names))
}

/// A JSON text; none for another value.
fn text(raw: &str) -> Option<String> {
    serde_json::from_str::<Text<'_>>(raw).ok().map(|text| text.0.into_owned())
}

impl<'a> Named<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, raw)| raw.0)
    }

    /// What these fields say about an option. Its name wins over its alias.
    fn patch(&self, option: &QueueOption) -> Result<Patch<OptionValue>, ApiError> {
        match option.names().find_map(|name| Some((name, self.get(name)?))) {
            None => Ok(Patch::Absent),
            Some((_, "null")) => Ok(Patch::Reset),
            Some((name, raw)) => value(option, raw)
                .map(Patch::Set)
                .map_err(|expected| ApiError::bad_request(format!("{name} must be {expected}"))),
        }
    }
}

/// Parses the value of an option. The error says what was expected.
fn value(option: &QueueOption, raw: &str) -> Result<OptionValue, String> {
    let (value, expected) = match option.kind {
        OptionKind::Boolean => (raw.parse::<bool>().ok().map(OptionValue::from), "a boolean"),
        OptionKind::Integer => {
            let wide = read::integer(raw).ok_or("an integer")?;
            let value = i32::try_from(wide).map(OptionValue::from);
            return value.map_err(|_| format!("an integer of at most 32 bits, got {wide}"));
        }
        OptionKind::Unsigned => {
            (raw.parse::<u32>().ok().map(OptionValue::from), "an integer from 0 to 4294967295")
        }
        OptionKind::Size => (read::integer(raw).map(OptionValue::from), "an integer"),
        OptionKind::Decimal => {
            let value = raw.parse::<f64>().ok().and_then(|number| shared::rounded(number * 1000.0));
            return value.map(OptionValue::from).ok_or_else(|| match option.range {
                OptionRange::Between(min, max) => {
                    format!(
                        "a number between {} and {}",
                        option.number_text(min),
                        option.number_text(max)
                    )
                }
                _ => "a number".to_owned(),
            });
        }
        OptionKind::Text => (text(raw).map(OptionValue::from), "a string"),
    };
    value.ok_or_else(|| expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<OptionChanges, u16> {
        let body = read::body::<Object<Named<'_>>>(body.as_bytes()).unwrap().0;
        changes(&body, nested(&body).unwrap().as_ref())
            .map_err(|error| error.into_answer().status().as_u16())
    }

    #[test]
    fn labels_come_from_the_options_or_else_the_top() {
        let read = |body| read(body).map(|changes| (changes.get("namespace"), changes.get("task")));
        let set = |text: &str| Patch::Set(text.to_owned().into());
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
    fn errors_name_the_option_and_its_valid_values() {
        for (name, value, expected) in [
            ("maxQueueSize", "true", "be an integer"),
            ("ttl", "2147483648", "be an integer of at most 32 bits, got 2147483648"),
            ("maxDeliveries", "-1", "be an integer from 0 to 4294967295"),
            ("retryBackoff", "\"2\"", "be a number between 1 and 100"),
            ("retryBackoff", "0.5", "be between 1 and 100"),
            ("retryJitter", "-1", "be a number between 0 and 1"),
            ("retryJitter", "1.5", "be between 0 and 1"),
            ("retentionSinkHold", "\"a b\"", "match [A-Za-z0-9._-]{0,64}"),
            ("retentionSinkHoldMaxSeconds", "0", "be between 60 and 31536000"),
            ("task", "1", "be a string"),
        ] {
            let error =
                request(format!(r#"{{"queue":"q","{name}":{value}}}"#).as_bytes()).unwrap_err();
            let error = format!("{error:?}");
            assert!(error.contains(&format!("\"{name} must {expected}\"")), "{error}");
        }
    }

    #[test]
    fn options_are_read_from_either_level() {
        for body in [
            r#"{"queue":"q","options":{"leaseTime":5,"maxQueueSize":9,"x":1,"ttl":null}}"#,
            r#"{"queue":"q","options":[],"leaseTime":5,"maxSize":9,"maxQueueSize":1,"ttl":null}"#,
        ] {
            let changes = read(body).unwrap();
            assert_eq!(changes.get("leaseTime"), Patch::Set(5.into()), "{body}");
            assert_eq!(changes.get("maxSize"), Patch::Set(9.into()), "{body}");
            assert_eq!(changes.get("ttl"), Patch::Reset, "{body}");
        }
    }
}
