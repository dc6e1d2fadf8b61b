//! The bodies of stream processors, read and checked.

use bytes::Bytes;
use queen_api::{
    AckStatus, BatchSettle, BatchStep, CallError, NewMessage, PartitionRef, QueryCycle,
    Registration, StateOp,
};
use queen_http_core::ack_status::Report;
use queen_http_core::error::ApiError;
use queen_http_core::fields;
use queen_http_core::item::{self, PushRequestItem, filled};
use queen_http_core::link::LinkSource;
use queen_http_core::read::{self, Fields, Integer, Lenient, List, Object, Raw, Text, skip};
use queen_http_core::shared::{self, ITEMS_MAX, partition_id};
use queen_http_core::wire::PartitionNumber;
use queen_model::Refusal;
use queen_record::ids::{PartitionId, Uuid};
use serde::Deserialize;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

/// Bytes of a query's name, and of what stands for its operators, at most.
const NAME_BYTES_MAX: usize = 512;

fn text_of(text: Option<&Text<'_>>) -> Option<String> {
    filled(text).map(str::to_owned)
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"name\", \"source_queue\" and \"config_hash\"")]
pub(crate) struct RegisterRequest<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    name: Option<Text<'a>>,
    #[serde(rename = "source_queue", borrow)]
    #[schema(value_type = String)]
    source: Option<Text<'a>>,
    #[serde(rename = "sink_queue", borrow)]
    sink: Option<Text<'a>>,
    #[serde(rename = "config_hash", borrow)]
    #[schema(value_type = String)]
    hash: Option<Text<'a>>,
    reset: Option<bool>,
}

/// The query that a body registers.
pub(super) fn registration(body: &[u8]) -> Result<Registration, ApiError> {
    let given = read::body::<Lenient<RegisterRequest<'_>>>(body)?.0;
    let required = |name: &str, text: Option<&Text<'_>>| match text_of(text) {
        None => Err(ApiError::bad_request(format!("{name} is required"))),
        Some(text) if text.len() > NAME_BYTES_MAX => {
            let refusal = Refusal::NameTooLong { bytes: text.len(), max: NAME_BYTES_MAX };
            Err(CallError::from(refusal).into())
        }
        Some(text) => Ok(text),
    };
    Ok(Registration {
        name: required("name", given.name.as_ref())?,
        source: required("source_queue", given.source.as_ref())?,
        sink: text_of(given.sink.as_ref()),
        config_hash: required("config_hash", given.hash.as_ref())?,
        reset: given.reset.unwrap_or_default(),
    })
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"query_id\" and \"partition_id\"")]
pub(crate) struct StateRequest<'a> {
    #[serde(rename = "query_id", borrow)]
    #[schema(value_type = String)]
    query: Option<Text<'a>>,
    #[serde(rename = "partition_id", borrow)]
    #[schema(value_type = PartitionNumber)]
    partition: Option<Raw<'a>>,
    #[serde(borrow)]
    #[schema(value_type = Option<Vec<String>>)]
    keys: Option<List<Text<'a>, ITEMS_MAX>>,
    #[serde(rename = "key_prefix", borrow)]
    prefix: Option<Text<'a>>,
    #[serde(rename = "ripe_at_or_before")]
    ripe_until: Option<Integer>,
}

/// What is asked of a query's state.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Asked {
    /// Query and partition; `None` when one of the ids is nobody's.
    pub(super) of: Option<(Uuid, PartitionRef)>,
    pub(super) keys: Option<Vec<String>>,
    pub(super) prefix: String,
    /// Only windows that end then or before, in milliseconds.
    pub(super) ripe_until: Option<i64>,
}

/// Reads a question about a query's state.
pub(super) fn question(body: &[u8]) -> Result<Asked, ApiError> {
    let given = read::body::<Lenient<StateRequest<'_>>>(body)?.0;
    let (query, partition) = ids(given.query.as_ref(), given.partition)?;
    let keys = given.keys;
    if keys.as_ref().is_some_and(|keys| keys.is_too_long) {
        return Err(ApiError::too_many("keys", ITEMS_MAX));
    }
    let keys = keys.map(|keys| keys.items.into_iter().map(|key| key.0.into_owned()).collect());
    Ok(Asked {
        of: query.zip(partition),
        keys: keys.filter(|keys: &Vec<String>| !keys.is_empty()),
        prefix: text_of(given.prefix.as_ref()).unwrap_or_default(),
        ripe_until: given.ripe_until.map(|until| until.0),
    })
}

type Ids = (Option<Uuid>, Option<PartitionRef>);

fn ids(query: Option<&Text<'_>>, partition: Option<Raw<'_>>) -> Result<Ids, ApiError> {
    let missing = |name: &str| ApiError::bad_request(format!("{name} is required"));
    let query = filled(query).ok_or_else(|| missing("query_id"))?;
    let partition =
        partition.filter(|raw| raw.0 != "\"\"").ok_or_else(|| missing("partition_id"))?;
    Ok((Uuid::parse(query), partition_id(partition.0)))
}

/// Whether a kept value is a window that ends at `until` or before.
pub(super) fn is_ripe(value: &[u8], until: i64) -> bool {
    window_end(value).is_some_and(|end| end <= until)
}

/// The end of the window that a state value holds, in Unix milliseconds.
pub(super) fn window_end(value: &[u8]) -> Option<i64> {
    serde_json::from_slice::<Object<Window>>(value).ok()?.0.end
}

#[derive(Debug, Default)]
struct Window {
    end: Option<i64>,
}

impl<'de> Fields<'de> for Window {
    const NAME: &'static str = "a window";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        if name == "windowEnd" {
            self.end = read::integer(map.next_value::<Raw<'de>>()?.0);
            return Ok(());
        }
        skip(map)
    }
}

// A cycle as its request gives it.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct CycleRequest<'a> {
    #[serde(rename = "query_id")]
    #[schema(value_type = String)]
    query: Option<Text<'a>>,
    #[serde(rename = "partition_id")]
    #[schema(value_type = PartitionNumber)]
    partition: Option<Raw<'a>>,
    #[serde(rename = "consumer_group")]
    group: Option<Text<'a>>,
    #[serde(rename = "state_ops")]
    #[schema(value_type = Option<Vec<StateOperation<'static>>>)]
    ops: Option<List<Object<StateOperation<'a>>, ITEMS_MAX>>,
    #[serde(rename = "push_items")]
    #[schema(value_type = Option<Vec<PushRequestItem<'static>>>)]
    outputs: Option<List<Object<Output<'a>>, ITEMS_MAX>>,
    #[schema(value_type = Option<CycleAck<'static>>)]
    ack: Option<Object<CycleAck<'a>>>,
    #[serde(rename = "release_lease")]
    release: Option<bool>,
}

fields!(CycleRequest<'de>, "an object with \"query_id\" and \"partition_id\"", {
    "query_id" => query,
    "partition_id" => partition,
    "consumer_group" => group,
    "state_ops" => ops,
    "push_items" => outputs,
    "ack" => ack,
    "release_lease" => release,
});

impl<'a> CycleRequest<'a> {
    pub(super) fn read(body: &'a [u8]) -> Result<Self, ApiError> {
        let given = read::body::<Object<Self>>(body)?.0;
        if given.ops.as_ref().is_some_and(|ops| ops.is_too_long) {
            return Err(ApiError::too_many("state_ops", ITEMS_MAX));
        }
        if given.outputs.as_ref().is_some_and(|outputs| outputs.is_too_long) {
            return Err(ApiError::too_many("push_items", ITEMS_MAX));
        }
        Ok(given)
    }

    /// Query and partition; `None` for an id that is nobody's.
    pub(super) fn place(&self) -> Result<Ids, ApiError> {
        ids(self.query.as_ref(), self.partition)
    }

    /// Whether the cycle releases the empty batch of a claim.
    pub(super) fn ends_claim(&self) -> bool {
        self.ack
            .as_ref()
            .is_some_and(|ack| ack.0.names_no_message && ack.0.count == Some(Integer(0)))
    }

    pub(super) fn unknown_status(&self) -> Option<&str> {
        self.ack.as_ref()?.0.report.unknown_word()
    }

    pub(super) fn op_count(&self) -> usize {
        self.ops.as_ref().map_or(0, |ops| ops.items.len())
    }

    pub(super) fn outputs(&self) -> Result<Vec<NewMessage<'_>>, ApiError> {
        let outputs = self.outputs.as_ref().map(|outputs| &*outputs.items).unwrap_or_default();
        let missing =
            || ApiError::bad_request("queue and payload are required in every item of push_items");
        outputs.iter().map(|output| output.0.message().ok_or_else(missing)).collect()
    }

    /// The outputs that are links, by position.
    pub(super) fn links(&self) -> impl Iterator<Item = (usize, &LinkSource<'a>)> {
        let outputs = self.outputs.iter().flat_map(|outputs| &outputs.items);
        outputs.enumerate().filter_map(|(at, output)| Some((at, &output.0.1.as_ref()?.0)))
    }

    /// The group that the cycle names.
    pub(super) fn group(&self) -> Option<&str> {
        filled(self.group.as_ref())
    }

    pub(super) fn ops(&self) -> Result<Vec<StateOp>, ApiError> {
        let ops = self.ops.as_ref().map(|ops| &*ops.items).unwrap_or_default();
        ops.iter().map(|op| op.0.checked()).collect()
    }

    pub(super) fn cycle(
        &self,
        (query, partition): (Uuid, PartitionId),
        ops: Vec<StateOp>,
    ) -> Result<QueryCycle, ApiError> {
        let group = shared::group(self.group.as_ref().map(|group| &*group.0));
        let settle = match &self.ack {
            None => None,
            Some(ack) => {
                let step = ack.0.step(self.release.unwrap_or(true))?;
                let lease = filled(ack.0.lease.as_ref()).and_then(Uuid::parse);
                Some(BatchSettle { group, lease, step })
            }
        };
        Ok(QueryCycle { query, partition, settle, ops })
    }
}

/// `type` is `upsert`, which requires `value`, or `delete`.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct StateOperation<'a> {
    #[serde(rename = "type")]
    #[schema(value_type = String)]
    kind: Option<Text<'a>>,
    #[schema(value_type = String)]
    key: Option<Text<'a>>,
    /// Any JSON value, including `null`.
    value: Option<Raw<'a>>,
}

fields!(StateOperation<'de>, "a state operation", {
    "type" => kind,
    "key" => key,
    "value" => value as Some,
});

impl StateOperation<'_> {
    fn checked(&self) -> Result<StateOp, ApiError> {
        let key = self.key.as_ref().map(|key| key.0.clone().into_owned());
        let key =
            key.ok_or_else(|| ApiError::bad_request("key is required in every item of state_ops"))?;
        match (self.kind.as_ref().map(|kind| &*kind.0), self.value) {
            (Some("upsert"), Some(value)) => {
                Ok(StateOp::Put { key, value: Bytes::copy_from_slice(value.0.as_bytes()) })
            }
            (Some("upsert"), None) => Err(ApiError::bad_request("value is required for an upsert")),
            (Some("delete"), _) => Ok(StateOp::Delete { key }),
            _ => Err(ApiError::bad_request(
                "the type of a state operation must be \"upsert\" or \"delete\"",
            )),
        }
    }
}

/// A message that a cycle pushes.
#[derive(Debug, Default)]
struct Output<'a>(PushRequestItem<'a>, Option<Box<Object<LinkSource<'a>>>>);

impl Output<'_> {
    fn message(&self) -> Option<NewMessage<'_>> {
        if self.1.is_some() { self.0.of_link() } else { self.0.of_transaction() }
    }
}

impl<'de> Fields<'de> for Output<'de> {
    const NAME: &'static str = PushRequestItem::NAME;

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        if name == "link" {
            self.1 = map.next_value()?;
            return Ok(());
        }
        self.0.field(name, map)
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        item::check_id(self.0.transaction_id.as_ref())
    }
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct CycleAck<'a> {
    #[serde(rename = "leaseId")]
    lease: Option<Text<'a>>,
    #[serde(rename = "status")]
    #[schema(value_type = Option<String>)]
    report: Report,
    count: Option<Integer>,
    #[serde(rename = "transactionId")]
    #[schema(value_type = Option<String>)]
    names_no_message: bool,
}

impl<'de> Fields<'de> for CycleAck<'de> {
    const NAME: &'static str = "a batch acknowledgment or null";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "leaseId" => self.lease = map.next_value()?,
            "error" => self.report.note_error(map.next_value()?),
            "transactionId" => self.names_no_message = map.next_value::<Raw<'_>>()?.0 == r#""""#,
            "count" => self.count = map.next_value()?,
            _ if Report::reads(name) => self.report.field(name, map)?,
            _ => read::unknown(name, &["leaseId"], map)?,
        }
        Ok(())
    }
}

impl CycleAck<'_> {
    fn step(&self, releases: bool) -> Result<BatchStep, ApiError> {
        if self.report.status() != AckStatus::Completed || self.report.unknown_word().is_some() {
            return Ok(BatchStep::Back);
        }
        if releases {
            return Ok(BatchStep::Whole);
        }
        // Without it nobody knows how much of the batch is done.
        let count = self.count.and_then(|count| u64::try_from(count.0).ok());
        let text = "ack.count is required when release_lease is false: set it to the number of completed messages";
        count.map(BatchStep::Messages).ok_or_else(|| ApiError::bad_request(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_ripe_by_their_end() {
        for (value, expected) in [
            (&br#"{"windowEnd":10,"a":{"windowEnd":99}}"#[..], true),
            (br#"{"windowEnd":11}"#, false),
            (br#"{"windowEnd":9.5}"#, false),
            (br#"{"windowEnd":"9"}"#, false),
            (br#"{"a":1}"#, false),
            (b"[1]", false),
            (b"null", false),
        ] {
            assert_eq!(is_ripe(value, 10), expected, "{}", String::from_utf8_lossy(value));
        }
    }

    fn step(body: &str) -> Option<BatchStep> {
        let given = CycleRequest::read(body.as_bytes()).unwrap();
        let cycle = given.cycle((Uuid([1; 16]), PartitionId(1)), Vec::new());
        cycle.unwrap().settle.map(|settle| settle.step)
    }

    #[test]
    fn what_becomes_of_a_batch() {
        assert_eq!(step(r#"{"ack":null}"#), None);
        assert_eq!(step(r#"{"ack":{"count":3}}"#), Some(BatchStep::Whole));
        assert_eq!(step(r#"{"ack":{"status":"OK"},"release_lease":null}"#), Some(BatchStep::Whole));
        let part = r#"{"ack":{"count":3,"status":"completed"},"release_lease":false}"#;
        assert_eq!(step(part), Some(BatchStep::Messages(3)));
        let failed = r#"{"ack":{"count":3,"status":"failed"},"release_lease":false}"#;
        assert_eq!(step(failed), Some(BatchStep::Back));
        let blind = CycleRequest::read(br#"{"ack":{},"release_lease":false}"#).unwrap();
        assert!(blind.cycle((Uuid([1; 16]), PartitionId(1)), Vec::new()).is_err());
    }

    #[test]
    fn operations_say_what_they_do() {
        let ops = |ops: &str| {
            let body = format!("{{\"state_ops\":{ops}}}");
            CycleRequest::read(body.as_bytes()).ok().and_then(|given| given.ops().ok())
        };
        let put = StateOp::Put { key: "k\u{1f}".to_owned(), value: Bytes::from_static(b"null") };
        let found =
            ops(r#"[{"type":"upsert","key":"k\u001f","value":null},{"type":"delete","key":""}]"#);
        assert_eq!(found, Some(vec![put, StateOp::Delete { key: String::new() }]));
        for wrong in [
            r#"[{"type":"set","key":"k","value":1}]"#,
            r#"[{"key":"k","value":1}]"#,
            r#"[{"type":"upsert","key":"k"}]"#,
            r#"[{"type":"delete"}]"#,
        ] {
            assert_eq!(ops(wrong), None, "{wrong}");
        }
    }
}
