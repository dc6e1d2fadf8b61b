//! Prepares the pushes of a transaction or a cycle. A link among them becomes a copy of the stored message that it names.
//!
//! The source is read before the transaction is planned. A message never changes, so it does not matter if it is removed between the two.

mod sources;

use std::collections::BTreeMap;

use queen_api::{
    Admission, CallError, Link, NewMessage, Pushes, RefusalKind, Rollback, StoredMessage,
};
use queen_cipher::Sealing;
use queen_cycle::{Links, PreparedTransaction};
use queen_kafka_wire::record_id;
use queen_record::headers::is_reserved;
use queen_record::headers::{Headers, HeadersBuilder};
use queen_record::ids::Tenant;

use crate::handed::{Handed, hand_over};
use crate::room::RoomCheck;
use crate::{Node, Service};
pub(crate) use sources::LinkRoom;
use sources::{Source, source_of};

/// The `transactionId` for the copies of a message whose own is unique only in its partition.
fn new_id<'a>((source, message): (&Source<'a>, &StoredMessage)) -> Option<(Source<'a>, String)> {
    let (queue, partition, _) = *source;
    let id = str::from_utf8(&message.transaction_id).ok()?;
    Some((*source, record_id::of_copy(id, queue, partition, &message.data)?))
}

/// The headers of a message, overridden by those of the item that links it.
fn merged(
    item: &NewMessage<'_>,
    link: &Link,
    message: &StoredMessage,
) -> Result<Headers, Rollback> {
    if item.headers.is_empty() {
        let has_own = message.headers.block().iter().any(|(name, _)| is_reserved(name));
        return Ok(if has_own {
            message.headers.block().without(is_reserved)
        } else {
            message.headers.clone()
        });
    }
    let mut builder = HeadersBuilder::new(link.header_limits);
    let kept = message.headers.block().shown().filter(|(name, _)| item.headers.get(name).is_none());
    for (name, value) in kept.chain(item.headers.iter()) {
        let invalid = |error| Rollback {
            reason: RefusalKind::BadRequest,
            error: format!("the headers of a link and its source: {error}"),
        };
        builder.add(name, value).map_err(invalid)?;
    }
    Ok(builder.finish())
}

impl<N: Node> Service<N> {
    /// A transaction with these pushes. `Handed::parts` is empty, because the transaction has them.
    /// The admission is that of its links. Keep it until the transaction has ended.
    pub(crate) async fn prepare_transaction(
        &self,
        tenant: Tenant,
        pushes: Pushes<'_>,
        room: RoomCheck,
        sealing: Sealing<'_>,
    ) -> Result<(PreparedTransaction, Handed, Admission), CallError> {
        match pushes {
            Pushes::Items(items) if items.iter().any(|item| item.link.is_some()) => {
                Box::pin(self.prepare_links(tenant, items, room, sealing)).await
            }
            _ => {
                let (transaction, handed) = self.prepare_plain(tenant, pushes, room, sealing)?;
                Ok((transaction, handed, Admission::unlimited()))
            }
        }
    }

    fn prepare_plain(
        &self,
        tenant: Tenant,
        pushes: Pushes<'_>,
        room: RoomCheck,
        sealing: Sealing<'_>,
    ) -> Result<(PreparedTransaction, Handed), CallError> {
        let writes = room.finish(&*self.node, pushes)?;
        let mut handed =
            hand_over(self.frame(tenant, pushes, &|count| self.node.mint_ids(count), sealing)?);
        let mut transaction = PreparedTransaction::new(tenant, std::mem::take(&mut handed.parts));
        transaction.writes = writes;
        Ok((transaction, handed))
    }

    async fn prepare_links<'a>(
        &self,
        tenant: Tenant,
        items: &[NewMessage<'a>],
        room: RoomCheck,
        sealing: Sealing<'_>,
    ) -> Result<(PreparedTransaction, Handed, Admission), CallError> {
        let (sources, admission) = self.link_room.read(self, tenant, items).await?;
        let copy = |item: &NewMessage<'a>| {
            let Some(link) = item.link else { return Ok(None) };
            let sources = sources.as_ref().map_err(Rollback::clone)?;
            match source_of(link).and_then(|source| sources.get(&source)) {
                Some(message) if message.transaction_id == link.transaction_id => {
                    Ok(Some((message, merged(item, link, message)?)))
                }
                other => Err(Rollback::of_link(link, other.is_some())),
            }
        };
        let copies: Result<Vec<_>, Rollback> = items.iter().map(copy).collect();
        let new_ids: BTreeMap<_, _> = sources.iter().flatten().filter_map(new_id).collect();
        let mut resolved = items.to_vec();
        for (item, copy) in resolved.iter_mut().zip(copies.iter().flatten()) {
            if let Some((message, headers)) = copy {
                (item.message_id, item.trace_id) = (Some(message.id), message.trace_id);
                (item.payload, item.headers) = (&message.data, headers.block());
                if let Some(id) = item.link.and_then(source_of).and_then(|it| new_ids.get(&it)) {
                    item.transaction_id = Some(id);
                }
            }
        }
        let mut linked = items.iter().filter_map(|item| source_of(item.link?));
        let sealing = sealing.derived(linked.any(|(queue, ..)| sealing.of(tenant, queue).is_due()));
        let (mut transaction, handed) =
            self.prepare_plain(tenant, Pushes::Items(&resolved), room, sealing)?;
        let links = items.iter().zip(&handed.places).filter(|(item, _)| item.link.is_some());
        let mut places: Vec<_> = links.map(|(_, place)| *place).collect();
        places.sort_unstable();
        // It is still planned, because it may repeat a transaction that committed while its sources existed.
        transaction.links = Links { places, failure: copies.err() };
        Ok((transaction, handed, admission))
    }
}
