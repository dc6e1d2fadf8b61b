//! A queue's existence and options.

use queen_model::{
    DeliveryLimits, OptionRange, OptionValue, QUEUE_OPTIONS, QueueOption, QueueOptions,
};
use queen_transfer::{option_to_json, options_from_json, options_to_json};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::limits::Limits;
use crate::topics;
use crate::{Change, Get, Request, new_deletions, other_risks};

const ENCRYPTION: &str = "encryptionEnabled";
const RETRY_DELAY: &str = "retryDelay";

pub(crate) fn queue_names(get: Get<'_>) -> Result<Vec<String>, String> {
    #[derive(Deserialize)]
    struct Row {
        name: String,
    }
    #[derive(Deserialize)]
    struct Rows {
        queues: Vec<Row>,
    }
    let rows: Rows =
        Request::get(&["resources", "queues"]).with("stats", Some("lanes")).read(get)?;
    Ok(rows.queues.into_iter().map(|row| row.name).collect())
}

/// A queue as the broker shows it.
pub(crate) struct Stored {
    pub(crate) options: QueueOptions,
    pub(crate) topic: Option<topics::Stored>,
}

/// `None` if the queue does not exist.
pub(crate) fn fetch(get: Get<'_>, queue: &str) -> Result<Option<Stored>, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Detail {
        namespace: Value,
        task: Value,
        options: Map<String, Value>,
        #[serde(default)]
        retry_policy: Map<String, Value>,
        kafka: Option<topics::Stored>,
    }
    let request = Request::get(&["resources", "queues", queue]).with("limit", Some("1"));
    let Some(Detail { namespace, task, mut options, retry_policy, kafka }) =
        request.read_if_found(get)?
    else {
        return Ok(None);
    };
    options.extend([("namespace".to_owned(), namespace), ("task".to_owned(), task)]);
    // The delay that is shown is a placeholder unless it is the queue's own.
    let has_delay = retry_policy.get("source").is_some_and(|source| source == "queue");
    options
        .retain(|name, _| QueueOption::named(name).is_some() && (has_delay || name != RETRY_DELAY));
    // The broker stores a number below an option's floor, and acts on the floor. A file refuses it.
    for (name, value) in &mut options {
        if let Some(OptionRange::Floor(min)) = QueueOption::named(name).map(|it| it.range)
            && value.as_i64().is_some_and(|number| number < min)
        {
            *value = min.into();
        }
    }
    let options = merged(&QueueOptions::default(), &options)?;
    Ok(Some(Stored { options, topic: kafka }))
}

/// The preset, and what differs from it.
pub(crate) fn to_file(stored: &QueueOptions) -> Map<String, Value> {
    let mut options = options_to_json(stored);
    // A queue that keeps everything says so, or another broker would give it its default retention.
    if options_from_json(&options).is_ok_and(|changes| !changes.names_retention()) {
        options.insert("retentionEnabled".to_owned(), false.into());
    }
    if stored.is_delay_explicit {
        options.insert(RETRY_DELAY.to_owned(), stored.retry_delay.into());
    }
    options
}

/// The limits that the file's preset gives a queue that has none. [`plan`] reports invalid options.
pub(crate) fn preset_limits(wanted: &Map<String, Value>) -> Option<DeliveryLimits> {
    options_from_json(wanted).ok()?.preset_limits()
}

/// `new_limits` are the [`preset_limits`], if the queue lacks limits.
pub(crate) fn plan(
    queue: &str,
    wanted: &Map<String, Value>,
    stored: Option<&QueueOptions>,
    new_limits: Option<&DeliveryLimits>,
) -> Result<Option<Change>, String> {
    let subject = format!("queue {queue}");
    let named = wanted.iter().map(|(name, value)| checked(name, value));
    let mut named =
        named.collect::<Result<Vec<_>, _>>().map_err(|error| format!("{subject}: {error}"))?;
    let after = merged(stored.unwrap_or(&QueueOptions::default()), wanted);
    let mut after = all_of(&after.map_err(|error| format!("{subject}: {error}"))?);
    if stored.is_some_and(|it| it.encryption_enabled)
        && after.get(ENCRYPTION) == Some(&false.into())
    {
        return Err(format!(
            "{subject} is encrypted, and a file cannot end that: set {ENCRYPTION} to true, or see \
             \"Ending encryption\" in docs/encryption.md"
        ));
    }
    let before = stored.map(all_of);
    // A preset changes the lease time of some queues, and no response says of which.
    let is_new_preset = before.as_ref().is_some_and(|it| it.get("preset") != after.get("preset"));
    // The preset `jobs` is sent as the options that it stands for, unless it has limits to add.
    // The broker would warn of existing limits, although the file may be about to change them.
    if preset_limits(wanted).is_some() {
        named.push("unorderedSpread");
    }
    let mut sent = after.clone();
    sent.retain(|name, _| named.contains(&&**name) || is_new_preset && name == "leaseTime");
    if new_limits.is_some() {
        sent.extend(wanted.get("preset").map(|name| ("preset".to_owned(), name.clone())));
    }
    let body = json!({"queue": queue, "options": sent});
    for shown in [&mut sent, &mut after] {
        shown.extend(new_limits.map(|limits| ("limits".to_owned(), json!(Limits::of(limits)))));
    }
    let request = Request::new("POST", &["configure"], Some(body));
    let Some(before) = before else {
        return Ok(Change::between(&subject, (None, &sent.into()), request));
    };
    let deletions = new_deletions(&before, &after).into_iter();
    let mut risks: Vec<_> = deletions.map(|messages| format!("{messages} are deleted")).collect();
    risks.extend(other_risks(&before, &after));
    let change = Change::between(&subject, (Some(&before.into()), &after.into()), request);
    Ok(change.map(|change| Change { risks, ..change }))
}

/// The option's name. A number that the broker would replace by the nearest bound is refused.
fn checked(name: &str, value: &Value) -> Result<&'static str, String> {
    let Some(option) = QueueOption::named(name) else {
        let edits = |it: &&str| strsim::osa_distance(&it.to_lowercase(), &name.to_lowercase());
        let near =
            QUEUE_OPTIONS.iter().map(|it| it.name).min_by_key(edits).filter(|it| edits(it) <= 3);
        let advice = near.map(|near| format!(": did you mean {near}?")).unwrap_or_default();
        return Err(format!("unknown option {name}{advice}"));
    };
    let (fits, kind) = match option.value(&QueueOptions::default()) {
        OptionValue::Boolean(_) => (value.is_boolean(), "true or false"),
        OptionValue::Number(_) => (value.is_number(), "a number, without quotes or a unit"),
        OptionValue::Text(_) => (value.is_string(), "a string"),
    };
    if !fits {
        return Err(format!("{name} must be {kind}"));
    }
    match (option.range, value.as_i64()) {
        (OptionRange::Floor(min) | OptionRange::Clamped(min, _), Some(number)) if number < min => {
            Err(format!("{name} must be at least {min}"))
        }
        (OptionRange::Clamped(_, max), Some(number)) if number > max => {
            Err(format!("{name} must be at most {max}"))
        }
        _ => Ok(option.name),
    }
}

fn merged(stored: &QueueOptions, options: &Map<String, Value>) -> Result<QueueOptions, String> {
    let changes = options_from_json(options)?;
    changes.apply(stored, false).map_err(|refusal| refusal.to_string())
}

/// Every option. A retry delay that is not set is null.
fn all_of(stored: &QueueOptions) -> Map<String, Value> {
    let has_delay = to_file(stored).contains_key(RETRY_DELAY);
    let field = |option: &QueueOption| {
        let is_set = has_delay || option.name != RETRY_DELAY;
        (option.name.to_owned(), if is_set { option_to_json(option, stored) } else { Value::Null })
    };
    QUEUE_OPTIONS.iter().map(field).collect()
}
