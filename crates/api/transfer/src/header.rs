//! The first line: what was exported, with the queue's options and groups.

use queen_model::{
    OptionChanges, OptionKind, OptionValue, Partitions, Patch, QUEUE_OPTIONS, QueueOption,
    QueueOptions,
};
use queen_record::ids::{Micros, Uuid};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Kind;

const VERSION: u32 = 1;

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Group name.
    pub name: String,
    /// Whether it receives only the newest message of a partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub conflation: bool,
    /// Its filter, as a list of conditions in JSON.
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Whether it has a filter that the exporter may not see. No import creates such a group.
    #[serde(default, rename = "whereHidden", skip_serializing_if = "std::ops::Not::not")]
    pub is_filter_hidden: bool,
    /// If set, the group has no subscription. It has a position in these partitions, which have no
    /// message whose line could show that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<String>>,
}

impl Group {
    fn check(&self, scope: &Partitions) -> Result<(), String> {
        let Self { name, conflation, filter, is_filter_hidden, partitions: Some(partitions) } =
            self
        else {
            return Ok(());
        };
        if *conflation || filter.is_some() || *is_filter_hidden {
            return Err(format!("group {name:?} has partitions, so it cannot conflate or filter"));
        }
        match partitions.iter().find(|it| it.is_empty() || !scope.covers(it)) {
            Some(other) => Err(format!(
                "partition {other:?} of group {name:?} is not in the scope of the export"
            )),
            None => Ok(()),
        }
    }
}

/// The first line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Header {
    #[serde(rename = "type")]
    kind: Kind,
    version: u32,
    id: String,
    /// Queue name.
    pub queue: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    partition: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    partition_prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    all: Option<bool>,
    exported_at: String,
    /// The preset, and the options that differ from its defaults.
    #[serde(deserialize_with = "crate::bounds::map")]
    pub options: Map<String, Value>,
    /// The groups.
    #[serde(deserialize_with = "crate::bounds::groups")]
    pub groups: Vec<Group>,
}

impl Header {
    /// One without groups.
    pub fn new(
        (id, now): (Uuid, Micros),
        (queue, partitions): (&str, &Partitions),
        options: &QueueOptions,
    ) -> Self {
        let (partition, prefix) = partitions.fields();
        // A node's default retention does not apply to imports, and earlier releases refuse it.
        let mut options = options.clone();
        options.cleanup.consumed_retention_seconds = 0;
        Self {
            kind: Kind::Export,
            version: VERSION,
            id: id.to_string(),
            queue: queue.to_owned(),
            partition: partition.map(str::to_owned),
            partition_prefix: prefix.map(str::to_owned),
            all: partition.or(prefix).is_none().then_some(true),
            exported_at: crate::time(now),
            options: options_to_json(&options),
            groups: Vec::new(),
        }
    }

    /// The ID of the export, and its scope.
    ///
    /// # Errors
    /// It is not the header of a version that this build reads, or a field is invalid.
    pub fn scope(&self) -> Result<(Uuid, Partitions), String> {
        if (self.kind, self.version) != (Kind::Export, VERSION) {
            return Err(format!(
                "the first line must have the type \"export\" and the version {VERSION}"
            ));
        }
        let partitions = match (self.partition.clone(), self.partition_prefix.clone(), self.all) {
            (Some(key), Some(prefix), None) if prefix.starts_with(&key) => {
                Partitions::of_key(&key, prefix.strip_prefix(&key))?
            }
            (partition, prefix, all) => Partitions::from_fields(partition, prefix, all)?,
        };
        for group in &self.groups {
            group.check(&partitions)?;
        }
        Ok((Uuid::parse(&self.id).ok_or("the id of the export is not a UUID")?, partitions))
    }

    /// The changes that give a queue these options, if they replace its own.
    ///
    /// # Errors
    /// An option is unknown or invalid.
    pub fn options(&self) -> Result<OptionChanges, String> {
        options_from_json(&self.options)
    }
}

/// The preset, and the options that differ from its defaults, as the API writes them.
pub fn options_to_json(options: &QueueOptions) -> Map<String, Value> {
    let defaults = options.preset.defaults();
    let is_own =
        |it: &&QueueOption| it.name == "preset" || it.value(options) != it.value(&defaults);
    let field = |it: &QueueOption| (it.name.to_owned(), option_to_json(it, options));
    QUEUE_OPTIONS.iter().filter(is_own).map(field).collect()
}

/// Reads options as the API writes them.
///
/// # Errors
/// An option is unknown or invalid.
pub fn options_from_json(options: &Map<String, Value>) -> Result<OptionChanges, String> {
    let mut changes = OptionChanges::default();
    for (name, value) in options {
        let option = QueueOption::named(name).ok_or_else(|| format!("unknown option {name:?}"))?;
        let value = from_json(option, value)
            .ok_or_else(|| format!("the option {name} has the wrong type"))?;
        changes.set(option, Patch::Set(value)).map_err(|refusal| refusal.to_string())?;
    }
    Ok(changes)
}

/// One of the options, as the API writes it.
pub fn option_to_json(option: &QueueOption, options: &QueueOptions) -> Value {
    match option.value(options) {
        OptionValue::Boolean(value) => value.into(),
        OptionValue::Text(text) => text.into(),
        OptionValue::Number(number) => {
            option.number_text(number).parse().map_or(Value::Null, Value::Number)
        }
    }
}

fn from_json(option: &QueueOption, value: &Value) -> Option<OptionValue> {
    Some(match value {
        Value::Bool(value) => OptionValue::Boolean(*value),
        Value::String(text) => OptionValue::Text(text.clone()),
        _ if option.kind == OptionKind::Decimal => {
            OptionValue::Number(format!("{:.0}", value.as_f64()? * 1000.0).parse().ok()?)
        }
        _ => OptionValue::Number(value.as_i64()?),
    })
}

#[cfg(test)]
mod tests {
    use queen_model::Preset;

    use super::*;

    #[test]
    fn each_option_is_read_back() {
        let implicit = QueueOptions::implicit("shop.orders");
        let mut all = vec![implicit, Preset::Recommended.defaults()];
        for option in QUEUE_OPTIONS {
            let values =
                [false.into(), true.into(), 2_i64.into(), 1500_i64.into(), "a".to_owned().into()];
            for value in values {
                let mut changes = OptionChanges::default();
                if changes.set(option, Patch::Set(value)).is_ok() {
                    all.extend(changes.apply(&QueueOptions::default(), false));
                }
            }
        }
        assert!(all.len() > QUEUE_OPTIONS.len());
        let values = |options: &QueueOptions| {
            QUEUE_OPTIONS.iter().map(|it| it.value(options)).collect::<Vec<_>>()
        };
        for mut options in all {
            let line = serde_json::to_string(&Header::new(
                (Uuid([1; 16]), Micros(1)),
                ("q", &Partitions::All),
                &options,
            ))
            .unwrap();
            let header: Header = serde_json::from_str(&line).unwrap();
            let read = header.options().unwrap().apply(&QueueOptions::default(), true).unwrap();
            options.cleanup.consumed_retention_seconds = 0;
            assert_eq!(values(&read), values(&options), "{line}");
        }
    }
}
