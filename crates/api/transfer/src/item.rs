//! A message, a dead letter or a timer.

use std::collections::BTreeMap;

use queen_model::MessageMetadata;
use queen_model::{Line, OWN_TIMER_PREFIX, PartitionName, PartitionTraits, Priority};
use queen_record::ids::{Micros, Uuid};
use queen_record::job::JobHeaders;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::{BatchPart, ExportedBatch, Kind, bounds};

/// A message, a dead letter or a timer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "they are the fields of the file")]
pub struct Item {
    /// [`Kind::Message`], [`Kind::DeadLetter`] or [`Kind::Timer`].
    #[serde(rename = "type")]
    pub kind: Kind,
    /// Partition name.
    pub partition: String,
    /// Where it was. An import uses it only to find the message of a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The transactionId.
    pub transaction_id: String,
    /// The message ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// When the message was appended, or the dead letter was filed. An import ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    /// The trace ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The subject of the producer's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer_sub: Option<String>,
    /// The headers.
    #[serde(default, deserialize_with = "bounds::map", skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The groups whose position is behind this message.
    #[serde(default, deserialize_with = "bounds::groups", skip_serializing_if = "Vec::is_empty")]
    pub consumed_by: Vec<String>,
    /// The groups that have settled this unordered job, although an earlier one is open.
    #[serde(default, deserialize_with = "bounds::groups", skip_serializing_if = "Vec::is_empty")]
    pub settled_by: Vec<String>,
    /// The groups without a subscription that have still to receive this message, unless an
    /// earlier line shows their position.
    #[serde(default, deserialize_with = "bounds::groups", skip_serializing_if = "Vec::is_empty")]
    pub pending_for: Vec<String>,
    /// The filtered groups that receive this message although their current filter would skip it.
    #[serde(default, deserialize_with = "bounds::groups", skip_serializing_if = "Vec::is_empty")]
    pub matched_by: Vec<String>,
    /// The only group that receives this replay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only_for: Option<String>,
    /// Whether this is a replay that conflating groups skip.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// Whether the partition of this message or timer is that of a unique or debounced job's name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub conflates: bool,
    /// Whether its partition is a line. The header `kind` has the name of that line's kind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub line: bool,
    /// The priority of that partition, unless it is `normal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<String>,
    /// Set if this message is a part of an unfinished batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_part: Option<BatchPart>,
    /// Set if this timer is the finishing job of an unfinished batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<ExportedBatch>,
    /// Whether this timer is a job that an enqueue has accepted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enqueued: bool,
    /// The group of a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_group: Option<String>,
    /// Its error text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The key of a timer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timer_key: Option<String>,
    /// When it fires, if it does so once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_at: Option<String>,
    /// Its schedule, if it is recurring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of that schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// The payload's JSON, unless it is in `payload_text`.
    #[serde(default, deserialize_with = "even_null", skip_serializing_if = "Option::is_none")]
    pub payload: Option<Box<RawValue>>,
    /// The payload's JSON as a string, if it has line breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_text: Option<String>,
}

fn even_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

fn uuid(name: &str, text: Option<&str>) -> Result<Option<Uuid>, String> {
    text.map(|text| Uuid::parse(text).ok_or_else(|| format!("{name} is not a UUID"))).transpose()
}

impl Item {
    /// The groups whose positions or matches it shows.
    pub fn readers(&self) -> impl Iterator<Item = &String> + Clone {
        [&self.consumed_by, &self.settled_by, &self.pending_for, &self.matched_by]
            .into_iter()
            .flatten()
    }

    /// Sets the payload, whose bytes an import will store unchanged.
    ///
    /// # Errors
    /// It is not JSON.
    pub fn set_payload(&mut self, payload: &[u8]) -> serde_json::Result<()> {
        let raw: &RawValue = serde_json::from_slice(payload)?;
        if raw.get().len() == payload.len() && !raw.get().contains(['\n', '\r']) {
            self.payload = Some(raw.to_owned());
        } else {
            self.payload_text = Some(String::from_utf8_lossy(payload).into_owned());
        }
        Ok(())
    }

    /// The payload. It is JSON once [`Item::check`] has passed.
    pub fn payload(&self) -> &[u8] {
        self.payload
            .as_deref()
            .map(RawValue::get)
            .or(self.payload_text.as_deref())
            .unwrap_or_default()
            .as_bytes()
    }

    /// The traits of its partition.
    pub fn traits(&self) -> PartitionTraits {
        let prefix =
            self.line.then(|| PartitionName::new(&self.partition).prefix_of_line()).flatten();
        PartitionTraits {
            line: prefix.map(|it| if it.is_empty() { Line::Keyless } else { Line::OfCustomer }),
            conflates: self.conflates,
            expires: self.job().has_expiry(),
            priority: self.priority.as_deref().and_then(Priority::named).unwrap_or_default(),
            ..PartitionTraits::default()
        }
    }

    /// An empty item of a partition with these traits.
    pub fn with_traits(traits: PartitionTraits) -> Self {
        let priority =
            (traits.priority != Priority::Normal).then(|| traits.priority.name().to_owned());
        Self { conflates: traits.conflates, line: traits.is_line(), priority, ..Self::default() }
    }

    /// Reads its headers as those of a job.
    pub fn job(&self) -> JobHeaders<&BTreeMap<String, String>> {
        JobHeaders::of(&self.headers)
    }

    /// Whether its fields about priorities and batches agree with each other.
    fn has_valid_job_fields(&self) -> bool {
        let job = self.job();
        let is_own = self.kind == Kind::Timer
            && self.timer_key.as_ref().is_some_and(|it| it.starts_with(OWN_TIMER_PREFIX));
        let is_part =
            self.kind == Kind::Message && job.part_of().is_some() && job.group().is_some();
        let is_batch = |it: &ExportedBatch| {
            it.batch().is_some() && job.finishes().is_some() && self.due().is_some()
        };
        self.priority.as_deref().is_none_or(|it| Priority::named(it).is_some())
            && (self.batch_part.is_none() || is_part)
            && self.batch.is_some() == (is_own && job.awaits_batch())
            && self.batch.as_ref().is_none_or(is_batch)
    }

    /// When a one-time timer fires.
    pub fn due(&self) -> Option<Micros> {
        queen_time::parse(self.deliver_at.as_deref()?)
    }

    /// Sets the trace ID, the producer and the headers.
    pub fn set_metadata(&mut self, metadata: &MessageMetadata) {
        self.trace_id = metadata.trace_id.map(|id| id.to_string());
        self.producer_sub.clone_from(&metadata.producer_sub);
        self.headers = metadata
            .headers
            .block()
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
    }

    /// Checks every field. Returns the message ID and the metadata.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(Option<Uuid>, MessageMetadata), String> {
        let is_letter = self.kind == Kind::DeadLetter;
        let of_letter =
            self.consumer_group.is_some() || self.error.is_some() || self.retries.is_some();
        let groups = self.readers().chain(&self.only_for);
        let of_message = groups.clone().next().is_some() || self.superseded;
        let groups = groups.chain(&self.consumer_group);
        let is_timer = self.kind == Kind::Timer;
        let of_timer = [&self.timer_key, &self.deliver_at, &self.cron, &self.timezone];
        let of_timer = of_timer.iter().any(|field| field.is_some()) || self.enqueued;
        let is_json = |text: &String| serde_json::from_str::<&RawValue>(text).is_ok();
        let problems = [
            (
                !is_letter && !is_timer && self.kind != Kind::Message,
                "the type must be \"message\", \"deadLetter\" or \"timer\"",
            ),
            (
                groups.chain([&self.partition, &self.transaction_id]).any(String::is_empty),
                "a name or the transactionId is empty",
            ),
            (
                self.payload.is_some() == self.payload_text.is_some(),
                "give either payload or payloadText",
            ),
            (!self.payload_text.as_ref().is_none_or(is_json), "payloadText is not JSON"),
            (
                self.producer_sub.as_ref().is_some_and(|it| u16::try_from(it.len()).is_err()),
                "producerSub is longer than 65535 bytes",
            ),
            (is_letter && self.consumer_group.is_none(), "a dead letter needs its consumerGroup"),
            (
                is_timer && self.timer_key.as_ref().is_none_or(String::is_empty),
                "a timer needs its timerKey",
            ),
            (
                is_timer
                    && (self.deliver_at.is_some() == self.cron.is_some()
                        || self.cron.is_some() != self.timezone.is_some()),
                "a timer needs either deliverAt, or cron and timezone",
            ),
            (self.deliver_at.is_some() && self.due().is_none(), "deliverAt is not a time"),
            (
                !self.has_valid_job_fields(),
                "priority, batch or batchPart is invalid, or does not fit the headers",
            ),
            (
                self.line && (self.conflates || !self.traits().is_line()),
                "line is set, but the partition is not a line",
            ),
            (
                of_letter && !is_letter
                    || self.conflates && is_letter
                    || of_timer && !is_timer
                    || of_message && self.kind != Kind::Message,
                "a field belongs to another type",
            ),
        ];
        if let Some((_, problem)) = problems.iter().find(|(is_wrong, _)| *is_wrong) {
            return Err((*problem).to_owned());
        }
        let headers = self.job().encode().map_err(|error| format!("invalid headers: {error}"))?;
        let metadata = MessageMetadata::new(
            uuid("traceId", self.trace_id.as_deref())?,
            self.producer_sub.clone(),
        );
        Ok((uuid("messageId", self.message_id.as_deref())?, metadata.with_headers(headers)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_keeps_its_bytes_on_one_line() {
        for payload in
            ["null", "{\"b\":1.10,\"a\":1e999}", "{\n \"a\": 1\r\n}", " 1", "\"\\ud800\""]
        {
            let mut item =
                Item { partition: "p".into(), transaction_id: "t".into(), ..Item::default() };
            item.set_payload(payload.as_bytes()).unwrap();
            let line = serde_json::to_string(&item).unwrap();
            let read: Item = serde_json::from_str(&line).unwrap();
            assert_eq!((line.lines().count(), read.payload()), (1, payload.as_bytes()));
            read.check().unwrap();
        }
    }
}
