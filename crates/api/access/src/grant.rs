//! One grant as it is written: a JSON object, or text such as `produce,read queue=orders partition={sub}`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::InvalidGrant;

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Push messages and set timers.
    Produce,
    /// Pop, acknowledge, extend leases, and see or move the group's cursors.
    Consume,
    /// Read without changing anything.
    Read,
    /// Configure and delete queues and groups, replay or delete dead letters, and remove messages. It includes `Read`.
    Manage,
    /// Change keys. It includes reading them, because a conditional write returns the current value.
    Write,
    /// Read the metrics of a node, which cover all queues and tenants.
    Metrics,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Produce => "produce",
            Self::Consume => "consume",
            Self::Read => "read",
            Self::Manage => "manage",
            Self::Write => "write",
            Self::Metrics => "metrics",
        })
    }
}

/// A grant whose patterns are not bound to a subject yet. An unknown field is an error, because ignoring a misspelt
/// restriction would widen the grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantSpec {
    pub(crate) allow: Vec<Action>,
    #[serde(default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<String>,
    #[serde(default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub(crate) partition: Option<String>,
    #[serde(default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    #[serde(default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub(crate) kv: Option<String>,
    #[serde(default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
}

/// Rejects `null`: a template that failed to fill in a restriction must not remove it.
fn text<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    String::deserialize(from).map(Some)
}

impl GrantSpec {
    /// Reads an array of grants, one grant, or text with grants separated by `;`.
    ///
    /// # Errors
    /// The first grant that is invalid.
    pub fn list(value: &Value) -> Result<Vec<Self>, InvalidGrant> {
        match value {
            Value::Array(values) => values.iter().map(Self::of_json).collect(),
            Value::String(text) => {
                text.split(';').filter(|text| !text.trim().is_empty()).map(str::parse).collect()
            }
            other => Ok(vec![Self::of_json(other)?]),
        }
    }

    fn of_json(value: &Value) -> Result<Self, InvalidGrant> {
        match value {
            Value::String(text) => text.parse(),
            Value::Object(_) => {
                Self::deserialize(value).map_err(|error| InvalidGrant(error.to_string()))?.checked()
            }
            _ => Err(InvalidGrant("a grant must be an object or a string".to_owned())),
        }
    }

    fn checked(self) -> Result<Self, InvalidGrant> {
        let has = |actions: &[Action]| self.allow.iter().any(|action| actions.contains(action));
        let problem = match (&self.queue, &self.kv) {
            _ if self.allow.is_empty() => "a grant needs at least one action",
            _ if self == Self { allow: vec![Action::Metrics], ..Self::default() } => {
                return Ok(self);
            }
            _ if has(&[Action::Metrics]) => "metrics needs a grant of its own, without patterns",
            (None, None) => "a grant needs a queue or kv pattern: use queue=* for every queue",
            (Some(_), Some(_)) => "queue and kv need separate grants",
            (Some(_), None) if self.key.is_some() => "key applies only to a kv grant",
            (Some(_), None) if has(&[Action::Write]) => "use produce, not write, for a queue",
            (None, Some(_)) if self.partition.is_some() || self.group.is_some() => {
                "partition and group apply only to a queue grant"
            }
            (None, Some(_)) if has(&[Action::Produce, Action::Consume, Action::Manage]) => {
                "a kv grant allows only read and write"
            }
            _ => return Ok(self),
        };
        Err(InvalidGrant(problem.to_owned()))
    }
}

impl FromStr for GrantSpec {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Self, InvalidGrant> {
        let invalid = |problem: String| {
            InvalidGrant(format!("{problem}; a grant looks like \"produce,read queue=orders\""))
        };
        if text.trim_start().starts_with('{') {
            let spec = serde_json::from_str::<Self>(text);
            return spec.map_err(|error| InvalidGrant(error.to_string()))?.checked();
        }
        let (mut spec, mut words) = (Self::default(), text.split_whitespace());
        for action in words.next().unwrap_or_default().split(',') {
            if action.is_empty() {
                return Err(invalid("separate the actions with commas, and no spaces".to_owned()));
            }
            let known = Action::deserialize(Value::from(action)).map_err(|_| {
                invalid(format!(
                    "{action:?} is not produce, consume, read, manage, write or metrics"
                ))
            });
            spec.allow.push(known?);
        }
        for word in words {
            let (field, pattern) = match word.split_once('=') {
                Some(("queue", pattern)) => (&mut spec.queue, pattern),
                Some(("partition", pattern)) => (&mut spec.partition, pattern),
                Some(("group", pattern)) => (&mut spec.group, pattern),
                Some(("kv", pattern)) => (&mut spec.kv, pattern),
                Some(("key", pattern)) => (&mut spec.key, pattern),
                _ => {
                    let fields = "queue=, partition=, group=, kv= or key=";
                    return Err(invalid(format!("{word:?} does not start with {fields}")));
                }
            };
            if pattern.starts_with(['"', '\'']) {
                return Err(invalid(format!("{word:?}: write the pattern without quotes")));
            }
            if pattern.contains([',', ';']) || field.replace(pattern.to_owned()).is_some() {
                return Err(invalid(format!("{word:?}: use one grant for each pattern")));
            }
        }
        spec.checked()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_and_json_are_the_same_grant() {
        let object = json!({"allow": ["produce", "read"], "queue": "a*", "partition": "{sub}"});
        let text = "produce,read  queue=a* partition={sub}";
        let expected = GrantSpec::list(&object).unwrap();
        assert_eq!(json!(expected), json!([object]));
        for value in [json!(text), json!([text]), json!([object.to_string()]), json!([object])] {
            assert_eq!(GrantSpec::list(&value).unwrap(), expected, "{value}");
        }
        assert_eq!(GrantSpec::list(&json!("read queue=a; write kv=b;")).unwrap().len(), 2);
    }

    #[test]
    fn a_mistake_never_widens_a_grant() {
        for value in [
            json!({"allow": ["read"], "queue": "a", "partitions": "p"}),
            json!({"allow": ["read"], "queue": "a", "partition": null}),
            json!({"allow": ["read"], "queue": ["a"]}),
            json!({"allow": ["read"]}),
            json!({"allow": [], "queue": "a"}),
            json!([[["read"], "a"]]),
            json!(true),
            json!("read queue=a queue=b"),
            json!("read queue=a,b"),
            json!("read queue=a partition"),
            json!("read, consume queue=a"),
            json!("queue=a"),
            json!("metrics queue=a"),
            json!("metrics group=g"),
            json!("metrics,read"),
            json!("write queue=a"),
            json!("consume kv=a"),
            json!("produce kv=a"),
            json!("read queue=\"a\""),
            json!("read kv=a partition=p"),
            json!("read queue=a key=k"),
            json!("read queue=a kv=b"),
        ] {
            assert!(GrantSpec::list(&value).is_err(), "{value}");
        }
    }
}
