//! Finds the messages and positions that the transactions of a batch name.
//!
//! It accepts what the parser of a transaction refuses, because no later transaction may complete
//! the message of an invalid one.

use bytes::Bytes;
use queen_api::{PartitionRef, SharedRequest};
use queen_http_core::read::Text;
use queen_http_core::shared::{self, PARTITION_DEFAULT};
use queen_record::ids::{Offset, PartitionId};
use serde::Deserialize;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Member<'a> {
    #[serde(borrow)]
    operations: Option<&'a RawValue>,
    #[serde(borrow)]
    positions: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ack<'a> {
    #[serde(borrow, rename = "type")]
    kind: Option<Text<'a>>,
    #[serde(borrow)]
    transaction_id: Option<Text<'a>>,
    #[serde(borrow)]
    partition_id: Option<&'a RawValue>,
    #[serde(borrow)]
    consumer_group: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Position {
    queue: String,
    partition: Option<String>,
    consumer_group: Option<String>,
    offset: u64,
}

/// Calls a function with the text of each element of an array, and keeps none.
struct Each<F>(F);

impl<'de, F: FnMut(&'de str)> Visitor<'de> for Each<F> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<(), A::Error> {
        // A transaction that has more is refused.
        for _ in 0..shared::ITEMS_MAX {
            let Some(element) = array.next_element::<&RawValue>()? else { break };
            self.0(element.get());
        }
        Ok(())
    }
}

/// The elements that have the shape of `T`. The transaction's own response reports the others.
fn elements<'a, T: Deserialize<'a>>(array: Option<&'a RawValue>, mut take: impl FnMut(T)) {
    let each = Each(|text: &'a str| serde_json::from_str(text).into_iter().for_each(&mut take));
    let _shape = array.map(|array| array.deserialize_seq(each));
}

/// `numbers` resolves the partitions of the acks.
pub(super) fn of(
    bodies: &[Bytes],
    numbers: impl FnOnce(&[PartitionRef]) -> Vec<Option<PartitionId>>,
) -> SharedRequest {
    let mut request = SharedRequest::new(bodies.len());
    let (mut acks, mut partitions) = (Vec::new(), Vec::new());
    for (index, body) in bodies.iter().enumerate() {
        let Ok(member) = serde_json::from_slice::<Member<'_>>(body) else { continue };
        elements(member.operations, |ack: Ack<'_>| {
            if ack.kind.is_none_or(|kind| !matches!(&*kind.0, "push" | "link"))
                && let Some(id) = ack.transaction_id
                && let Some(at) = ack.partition_id.and_then(|raw| shared::partition_id(raw.get()))
            {
                acks.push((index, ack.consumer_group, id));
                partitions.push(at);
            }
        });
        elements(member.positions, |set: Position| {
            let partition = set.partition.filter(|name| !name.is_empty());
            let partition = partition.unwrap_or_else(|| PARTITION_DEFAULT.to_owned());
            let cursor = [set.queue, partition, shared::group(set.consumer_group.as_deref())];
            request.add_position(index, cursor, Offset(set.offset));
        });
    }
    for ((index, group, id), partition) in acks.into_iter().zip(numbers(&partitions)) {
        let group = shared::group(group.as_ref().map(|name| &*name.0));
        if let Some(partition) = partition {
            request.add_ack(index, (partition, group), &id.0);
        }
    }
    request
}
