//! The body of a transaction, read and checked.

use std::borrow::Cow;
use std::fmt;

use queen_api::{GroupAck, JobNote, NewMessage, PositionSet, Subscribe};
use queen_http_core::ack_status::Report;
use queen_http_core::error::ApiError;
use queen_http_core::link::LinkSource;
use queen_http_core::options::{KvLimits, SubscribeDefault};
use queen_http_core::read::{self, Fields, Leading, List, Object, Raw, Text, unknown};
use queen_http_core::shared::{self, ITEMS_MAX, PARTITION_DEFAULT};
use queen_http_core::{fields, item};
use queen_http_state::kv::read::KvOperation;
use queen_http_state::kv::{self, KvOps};
use queen_http_state::timers;
use queen_http_state::timers::read::{TimerOperation, TimerOps};
use queen_record::ids::Offset;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::Slot;
use super::job::TransactionJob;
use crate::routes::ack;
use crate::routes::enqueue::EnqueuedJob;
use crate::routes::schemas::TransactionOperation;

const POSITIONS_MAX: usize = 16_384;

/// A transaction as its request gives it.
#[derive(Debug, Default)]
pub(crate) struct Bundle<'a> {
    operations: Vec<Operation<'a>>,
    required: Leases<'a>,
    positions: Vec<SetPosition<'a>>,
    kv: KvOps,
    timers: TimerOps,
    key: Option<Text<'a>>,
    job: Option<Box<JobNote>>,
}

/// A checked transaction.
#[derive(Debug)]
pub(crate) struct Shape<'a> {
    pub(crate) acks: Vec<GroupAck>,
    /// The transactionId of each.
    pub(crate) ack_ids: Vec<&'a str>,
    pub(crate) items: Vec<NewMessage<'a>>,
    /// The items that are links, by position.
    pub(crate) links: Vec<(usize, &'a LinkSource<'a>)>,
    /// The jobs, by position. Their items are empty until they are placed.
    pub(crate) jobs: Vec<(usize, &'a EnqueuedJob<'a>)>,
    pub(crate) positions: Vec<PositionSet>,
    /// What each result of `operations` belongs to.
    pub(crate) order: Vec<Slot>,
}

impl<'a> Bundle<'a> {
    /// Reads a body.
    ///
    /// # Errors
    /// 400 for a body that is no JSON object, an operation that there is not, or a field of another shape; 413 for too many
    /// parts.
    pub(crate) fn read(body: &'a [u8], limits: KvLimits) -> Result<Self, ApiError> {
        let top = read::body::<Object<TransactionRequest<'a>>>(body)?.0;
        let operations = array::<Leading<Operation<'a>>>("operations", top.operations)?;
        let is_too_long = |operation: &Operation<'_>| {
            operation.items.as_ref().is_some_and(|items| items.is_too_long)
                || operation.jobs.as_ref().is_some_and(|jobs| jobs.is_too_long)
        };
        let parts = operations.items.iter().map(|one| one.ack_count() + one.item_count());
        if operations.is_too_long
            || operations.items.iter().any(is_too_long)
            || parts.sum::<usize>() > ITEMS_MAX
        {
            return Err(ApiError::too_many("acks and pushes", ITEMS_MAX));
        }
        let operations = operations.items;
        let required = array("requiredLeases", top.required_leases)?;
        let positions = array::<Leading<SetPosition<'a>>>("positions", top.positions)?;
        array::<List<Raw<'_>, 1>>("timers", top.timers)?;
        let timers = top.timers.map_or(Ok(TimerOps::default()), timers::read::riders)?;
        array::<List<Raw<'_>, 1>>("kv", top.kv)?;
        let kv = top.kv.map_or(Ok(KvOps::default()), |raw| kv::riders(raw, limits))?;
        if positions.is_too_long {
            return Err(ApiError::bad_request(format!(
                "too many positions: the limit is {POSITIONS_MAX} per transaction"
            )));
        }
        let key = super::key::read(top.key)?;
        let job = super::job::read(top.job)?.map(Box::new);
        Ok(Self { operations, required, positions: positions.items, kv, timers, key, job })
    }

    /// The `idempotencyKey`.
    pub(crate) fn key(&self) -> Option<&str> {
        self.key.as_ref().map(|key| &*key.0)
    }

    /// The operations on keys and timers that ride in it, taken out.
    pub(crate) fn take_riders(&mut self) -> (KvOps, TimerOps) {
        (std::mem::take(&mut self.kv), std::mem::take(&mut self.timers))
    }

    /// The progress or the checkpoint that it stores.
    pub(crate) fn job(&self) -> Option<Box<JobNote>> {
        self.job.clone()
    }

    /// The checked parts; an error rolls the transaction back. `others` says that it has more parts than these.
    pub(crate) fn shape(&self, others: bool) -> Result<Shape<'_>, String> {
        let others =
            others || self.job.is_some() || !self.kv.ops.is_empty() || !self.timers.ops.is_empty();
        let ack_count = self.operations.iter().map(Operation::ack_count).sum();
        let item_count = self.operations.iter().map(Operation::item_count).sum();
        let mut acks = Vec::with_capacity(ack_count);
        let mut ack_ids = Vec::with_capacity(ack_count);
        let mut items = Vec::with_capacity(item_count);
        let mut order = Vec::with_capacity(ack_count + item_count);
        let (shared_lease, mut links, mut jobs) = (self.shared_lease(), Vec::new(), Vec::new());
        for operation in &self.operations {
            match operation.kind {
                Kind::Ack => {
                    let (id, mut ack) = operation.ack()?;
                    if ack.item.lease.is_none() {
                        ack.item.lease.clone_from(&shared_lease);
                    }
                    order.push(Slot::Ack(acks.len()));
                    acks.push(ack);
                    ack_ids.push(id);
                }
                Kind::Link => {
                    let (item, source) =
                        operation.link().ok_or("queue and from are required in every link")?;
                    order.push(Slot::Push(items.len()));
                    if operation.transaction_id.is_some()
                        || operation.inline.as_ref().is_some_and(|it| it.is_whole())
                    {
                        queen_http_core::warning::warn(
                            "a link has the transactionId and the payload of its source: its own are ignored",
                        );
                    }
                    links.push((items.len(), source));
                    items.push(item);
                }
                Kind::Enqueue => {
                    let given = operation.jobs.as_ref().filter(|_| operation.has_only_jobs());
                    for job in &given.ok_or("an enqueue must have jobs, and no other field")?.items
                    {
                        order.push(Slot::Push(items.len()));
                        jobs.push((items.len(), job));
                        items.push(NewMessage::default());
                    }
                }
                Kind::Push => {
                    if operation.delay.is_some() {
                        queen_http_core::warning::warn(
                            "delayMs has no effect on a push: use a timer",
                        );
                    }
                    let before = items.len();
                    operation.put_items(&mut items)?;
                    order.extend((before..items.len()).map(Slot::Push));
                }
            }
        }
        let positions =
            self.positions.iter().map(SetPosition::set).collect::<Result<Vec<_>, _>>()?;
        if order.is_empty() && positions.is_empty() && !others {
            return Err("the transaction is empty: add at least one operation".to_owned());
        }
        Ok(Shape { acks, ack_ids, items, links, jobs, positions, order })
    }

    /// The one lease id that the whole body names, if it is one.
    fn shared_lease(&self) -> Option<String> {
        if self.required.are_several {
            return None;
        }
        let required = self.required.first.iter().map(|lease| &*lease.0);
        let own = self.operations.iter().filter_map(Operation::lease);
        let mut named = required.chain(own).filter(|lease| !lease.is_empty());
        let first = named.next()?;
        named.all(|lease| lease == first).then(|| first.to_owned())
    }
}

/// Of a list of lease ids, whether it names one or several; no more of it matters.
#[derive(Debug, Default)]
struct Leases<'a> {
    first: Option<Text<'a>>,
    are_several: bool,
}

impl<'de> Deserialize<'de> for Leases<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(LeasesVisitor)
    }
}

struct LeasesVisitor;

impl<'de> Visitor<'de> for LeasesVisitor {
    type Value = Leases<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of lease ids")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut leases = Leases::default();
        while let Some(lease) = array.next_element::<Text<'de>>()? {
            match &leases.first {
                _ if lease.0.is_empty() => {}
                None => leases.first = Some(lease),
                Some(first) => leases.are_several |= first.0 != lease.0,
            }
        }
        Ok(leases)
    }
}

/// A top-level field that is an array; absent, it is an empty one.
fn array<'de, T: Deserialize<'de>>(name: &str, raw: Option<&'de RawValue>) -> Result<T, ApiError> {
    let text = match raw.map(RawValue::get) {
        None | Some("null") => "[]",
        Some(text) => text,
    };
    if !text.starts_with('[') {
        return Err(ApiError::bad_request(format!("{name} must be an array")));
    }
    serde_json::from_str(text).map_err(|error| ApiError::bad_request(format!("{name}: {error}")))
}

// The fields of the body, each still unread.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct TransactionRequest<'a> {
    #[schema(value_type = Option<Vec<TransactionOperation<'static>>>)]
    operations: Option<&'a RawValue>,
    #[serde(rename = "requiredLeases")]
    #[schema(value_type = Option<Vec<String>>)]
    required_leases: Option<&'a RawValue>,
    #[schema(value_type = Option<Vec<SetPosition<'static>>>)]
    positions: Option<&'a RawValue>,
    #[schema(value_type = Option<Vec<KvOperation<'static>>>)]
    kv: Option<&'a RawValue>,
    #[schema(value_type = Option<Vec<TimerOperation<'static>>>)]
    timers: Option<&'a RawValue>,
    #[serde(rename = "idempotencyKey")]
    #[schema(value_type = Option<String>)]
    key: Option<&'a RawValue>,
    #[schema(value_type = Option<TransactionJob<'static>>)]
    job: Option<&'a RawValue>,
}

fields!(TransactionRequest<'de>, "an object with \"operations\"", {
    "operations" => operations as Some,
    "requiredLeases" => required_leases as Some,
    "positions" => positions as Some,
    "kv" => kv as Some,
    "timers" => timers as Some,
    "idempotencyKey" => key as Some,
    "job" => job as Some,
});

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Ack,
    Push,
    Link,
    Enqueue,
}

#[derive(Debug, Default)]
struct Operation<'a> {
    kind: Kind,
    has_kind: bool,
    transaction_id: Option<Text<'a>>,
    group: Option<Text<'a>>,
    lease: Option<Text<'a>>,
    partition_id: Option<Raw<'a>>,
    report: Report,
    error: Option<Raw<'a>>,
    delay: Option<ack::Delay>,
    delays_key: Option<bool>,
    waits_for_room: Option<bool>,
    unknown_kind: Option<Text<'a>>,
    backs_off: Option<bool>,
    waited_us: Option<u32>,
    items: Option<Leading<Item<'a>>>,
    jobs: Option<Box<List<EnqueuedJob<'a>, ITEMS_MAX>>>,
    from: Option<Box<Object<LinkSource<'a>>>>,
    /// On the heap, so that the other operations are small.
    inline: Option<Box<item::PushRequestItem<'a>>>,
}

impl<'de> Fields<'de> for Operation<'de> {
    const NAME: &'static str = "an operation of type \"ack\", \"push\", \"enqueue\" or \"link\"";
    const LIST_MAX: usize = ITEMS_MAX;

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "type" => {
                let text = map.next_value::<Text<'de>>()?;
                self.kind = match &*text.0 {
                    "ack" => Kind::Ack,
                    "push" => Kind::Push,
                    "link" => Kind::Link,
                    "enqueue" => Kind::Enqueue,
                    other => {
                        return Err(Error::custom(format_args!(
                            "unknown operation type {other:?}: use \"ack\", \"push\", \"enqueue\" or \"link\""
                        )));
                    }
                };
                self.has_kind = true;
            }
            "transactionId" => self.transaction_id = map.next_value()?,
            "consumerGroup" => self.group = map.next_value()?,
            "leaseId" => self.lease = map.next_value()?,
            "partitionId" => self.partition_id = map.next_value()?,
            "error" => {
                self.error = map.next_value()?;
                self.report.note_error(self.error);
            }
            "delayMs" => self.delay = map.next_value()?,
            "delayKey" => self.delays_key = map.next_value()?,
            "waitingForRoom" => self.waits_for_room = map.next_value()?,
            "unknownKind" => self.unknown_kind = map.next_value()?,
            "withBackoff" => self.backs_off = map.next_value()?,
            "waitedMicros" => self.waited_us = map.next_value()?,
            "items" => self.items = map.next_value()?,
            "jobs" if !self.has_kind || self.kind == Kind::Enqueue => {
                self.jobs = map.next_value()?;
            }
            "from" if !self.has_kind || self.kind == Kind::Link => self.from = map.next_value()?,
            _ if Report::reads(name) => self.report.field(name, map)?,
            _ => self.inline.get_or_insert_default().field(name, map)?,
        }
        Ok(())
    }

    fn is_whole(&self) -> bool {
        match (self.kind, &self.items) {
            (Kind::Ack, _) => self.transaction_id.is_some(),
            (Kind::Link, _) => self.link().is_some(),
            (Kind::Enqueue, _) => self.jobs.is_some(),
            (Kind::Push, Some(items)) => items.items.last().is_none_or(Item::is_whole),
            (Kind::Push, None) => self.inline.as_ref().is_some_and(|item| item.is_whole()),
        }
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        item::check_id(self.transaction_id.as_ref())?;
        if self.has_kind { Ok(()) } else { Err(E::missing_field("type")) }
    }
}

/// A message inside an operation; what it lacks rolls the transaction back instead of refusing its body.
#[derive(Debug, Default)]
struct Item<'a>(item::PushRequestItem<'a>);

impl<'de> Fields<'de> for Item<'de> {
    const NAME: &'static str = item::PushRequestItem::NAME;
    const LIST_MAX: usize = ITEMS_MAX;

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        self.0.field(name, map)
    }

    fn is_whole(&self) -> bool {
        self.0.is_whole()
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        item::check_id(self.0.transaction_id.as_ref())
    }
}

impl Operation<'_> {
    fn lease(&self) -> Option<&str> {
        self.lease.as_ref().map(|lease| &*lease.0)
    }

    /// A field beside `jobs`, such as a delay, would have no effect on them.
    fn has_only_jobs(&self) -> bool {
        self.inline.is_none()
            && self.items.is_none()
            && self.transaction_id.is_none()
            && self.delay.is_none()
    }

    fn ack_count(&self) -> usize {
        usize::from(self.kind == Kind::Ack)
    }

    fn item_count(&self) -> usize {
        match (self.kind, &self.items) {
            (Kind::Ack, _) => 0,
            (Kind::Enqueue, _) => self.jobs.as_ref().map_or(0, |jobs| jobs.items.len()),
            (Kind::Push, Some(items)) => items.items.len(),
            (Kind::Push, None) | (Kind::Link, _) => 1,
        }
    }

    fn link(&self) -> Option<(NewMessage<'_>, &LinkSource<'_>)> {
        Some((self.inline.as_ref()?.of_link()?, &self.from.as_ref()?.0))
    }

    fn ack(&self) -> Result<(&str, GroupAck), String> {
        let Some(id) = &self.transaction_id else {
            return Err("transactionId is required in every ack".to_owned());
        };
        let item = ack::Acknowledgment {
            transaction_id: Some(lent(id)),
            partition_id: self.partition_id,
            lease: self.lease.as_ref().map(lent),
            report: self.report.clone(),
            error: self.error,
            group: None,
            delay: self.delay,
            delays_key: self.delays_key,
            waits_for_room: self.waits_for_room,
            unknown_kind: self.unknown_kind.as_ref().map(lent),
            backs_off: self.backs_off,
            waited_us: self.waited_us,
        };
        item.check_delay()?;
        let group = shared::group(self.group.as_ref().map(|group| &*group.0));
        Ok((&id.0, GroupAck::new(group, item.into_item())))
    }

    fn put_items<'t>(&'t self, to: &mut Vec<NewMessage<'t>>) -> Result<(), String> {
        let missing = || "queue and payload are required in every push".to_owned();
        if let Some(items) = &self.items {
            for item in &items.items {
                to.push(item.0.of_transaction().ok_or_else(missing)?);
            }
            return Ok(());
        }
        let inline = self.inline.as_ref().and_then(|item| item.of_transaction());
        let mut item = inline.ok_or_else(missing)?;
        let own = self.transaction_id.as_ref().map(|id| &*id.0);
        item.transaction_id = own.filter(|id| !id.is_empty());
        to.push(item);
        Ok(())
    }
}

/// The same text, lent.
fn lent<'t>(text: &'t Text<'_>) -> Text<'t> {
    Text(Cow::Borrowed(&text.0))
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct SetPosition<'a> {
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    partition: Option<Text<'a>>,
    #[serde(rename = "consumerGroup")]
    group: Option<Text<'a>>,
    #[schema(value_type = Option<u64>, required)]
    offset: Option<Raw<'a>>,
    metadata: Option<Text<'a>>,
    #[serde(rename = "subscriptionMode")]
    mode: Option<Text<'a>>,
}

impl<'de> Fields<'de> for SetPosition<'de> {
    const NAME: &'static str = "a position with \"queue\", \"consumerGroup\" and \"offset\"";
    const LIST_MAX: usize = POSITIONS_MAX;

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "queue" => self.queue = map.next_value()?,
            "partition" => self.partition = map.next_value()?,
            "consumerGroup" => self.group = map.next_value()?,
            "offset" => self.offset = Some(map.next_value()?),
            "metadata" => self.metadata = map.next_value()?,
            "subscriptionMode" => self.mode = map.next_value()?,
            _ => unknown(name, &["partition", "subscriptionMode"], map)?,
        }
        Ok(())
    }

    fn is_whole(&self) -> bool {
        item::filled(self.queue.as_ref()).is_some() && self.offset.is_some()
    }
}

impl SetPosition<'_> {
    fn set(&self) -> Result<PositionSet, String> {
        use item::filled;

        let queue = filled(self.queue.as_ref()).ok_or("queue is required in every position")?;
        let raw = self.offset.ok_or(
            "offset is required in every position: use null to clear the group's position",
        )?;
        let offset: Option<u64> = serde_json::from_str(raw.0)
            .map_err(|_| format!("invalid offset {}: use a non-negative integer or null", raw.0))?;
        let mode = filled(self.mode.as_ref()).map(SubscribeDefault::parse);
        Ok(PositionSet {
            queue: queue.to_owned(),
            partition: filled(self.partition.as_ref()).unwrap_or(PARTITION_DEFAULT).to_owned(),
            group: shared::group(filled(self.group.as_ref())),
            offset: offset.map(Offset),
            note: self.metadata.as_ref().map(|text| text.0.to_string()),
            subscribe: mode.map(|mode| match mode {
                SubscribeDefault::New => Subscribe::New,
                SubscribeDefault::All => Subscribe::All,
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_kept_behind_what_rolls_back_anyway() {
        for (list, kept) in [
            (r#"{"type":"ack"}"#, 1),
            (r#"{"type":"push"}"#, 1),
            (r#"{"type":"push","items":[{},{},{}]}"#, 1),
            (r#"{"type":"push","items":[{"queue":"q"},{},{}]}"#, 1),
            (r#"{"type":"ack","transactionId":""}"#, 100),
            (r#"{"type":"push","items":[]}"#, 100),
            (r#"{"type":"push","items":[{"queue":"q","payload":1}]}"#, 100),
            (r#"{"type":"push","queue":"q","data":null}"#, 100),
        ] {
            let body = format!("{{\"operations\":[{}]}}", vec![list; 100].join(","));
            let bundle = Bundle::read(body.as_bytes(), KvLimits::default()).unwrap();
            assert_eq!(bundle.operations.len(), kept, "{list}");
            let items = bundle.operations.iter().filter_map(|operation| operation.items.as_ref());
            assert!(items.map(|items| items.items.len()).max() <= Some(1), "{list}");
            assert_eq!(bundle.shape(false).is_err(), kept == 1 || list.contains("[]"), "{list}");
        }
        let positions =
            Bundle::read(br#"{"positions":[{"queue":"q"},{},{}]}"#, KvLimits::default())
                .unwrap()
                .positions;
        assert_eq!(positions.len(), 1);
        // What follows is JSON all the same.
        assert!(
            Bundle::read(br#"{"operations":[{"type":"ack"},{"type"}]}"#, KvLimits::default())
                .is_err()
        );
    }

    #[test]
    fn no_more_positions_are_kept_than_there_may_be() {
        let position = r#"{"queue":"q","offset":0}"#;
        let body =
            |count: usize| format!("{{\"positions\":[{}]}}", vec![position; count].join(","));
        let read = |count| {
            Bundle::read(body(count).as_bytes(), KvLimits::default())
                .map(|read| read.positions.len())
        };
        assert_eq!(read(POSITIONS_MAX).ok(), Some(POSITIONS_MAX));
        assert!(read(POSITIONS_MAX + 1).is_err());
    }
}
