//! The number of partitions of a Kafka topic.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Change, Request, options};

const PARTITIONS_MAX: u32 = 10_000;
/// The topic configs that the queue's options carry.
const IN_OPTIONS: [&str; 4] =
    ["retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Topic {
    partitions: u32,
}

/// A topic as the broker shows it.
#[derive(Deserialize)]
pub(crate) struct Stored {
    partitions: u32,
    configs: Vec<String>,
}

impl Stored {
    pub(crate) fn to_file(&self) -> Topic {
        Topic { partitions: self.partitions }
    }

    /// Describes the settings that a file cannot have.
    pub(crate) fn omission(mut self, queue: &str) -> Option<String> {
        self.configs.retain(|name| !IN_OPTIONS.contains(&&**name));
        let names = self.configs.join(", ");
        (!names.is_empty()).then(|| {
            format!("the file omits {names} of Kafka topic {queue}: set that with a Kafka client")
        })
    }
}

impl Topic {
    /// Updates `stored` to the options that the queue has after the change.
    pub(crate) fn plan(
        &self,
        queue: &str,
        stored: Option<&mut options::Stored>,
    ) -> Result<Option<Change>, String> {
        let subject = format!("Kafka topic {queue}");
        let topic = stored.as_ref().and_then(|it| it.topic.as_ref());
        let before = topic.map(Stored::to_file);
        // A Kafka client can create the topic, with its own number, until the queue exists.
        let is_sent_again = stored.is_none();
        let risk = match (&before, stored) {
            (Some(before), _) if before.partitions == self.partitions => return Ok(None),
            (Some(Self { partitions }), _) if *partitions > self.partitions => {
                return Err(format!(
                    "{subject} has {partitions} partitions, and their number can only grow"
                ));
            }
            (Some(_), _) => Some(
                "keys move to other partitions, so their records can be consumed out of order; this cannot be undone",
            ),
            (None, Some(stored)) => {
                stored.options.cleanup.consumed_retention_seconds = 0;
                Some(
                    "Kafka clients see no other partitions of the queue, and its default retention ends",
                )
            }
            (None, None) => None,
        };
        if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            return Err(format!("{subject}: partitions must be from 1 to {PARTITIONS_MAX}"));
        }
        let request =
            Request::new("PUT", &["resources", "queues", queue, "kafka"], Some(json!(self)));
        let before = before.map(|before| json!(before));
        let change = Change::between(&subject, (before.as_ref(), &json!(self)), request);
        let risks = Vec::from_iter(risk.map(str::to_owned));
        Ok(change.map(|change| Change { risks, is_sent_again, ..change }))
    }
}
