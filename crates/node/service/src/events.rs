//! Stores the events of jobs. It uses no timer, so a background job can poll it outside a runtime.

mod limit;

use std::collections::BTreeMap;

use queen_api::{CallError, NewMessage, Pushes};
use queen_cycle::{Command, EventPush};
use queen_planner::consume::DeliveryEvent;
use queen_record::ids::Tenant;
use queen_views::timeline::{EncodedEvent, encode};
use queen_views::trace_queue::{QUEUE, keeper};

use crate::{Growth, Node, Service, prepare};

/// How often a batch is sent while partitions of its events are being deleted.
const TRIES_MAX: usize = 3;

impl<N: Node> Service<N> {
    /// Stores events, with one command for each tenant. Returns how many were stored, and the last
    /// error. Those of deleted partitions are dropped without an error.
    pub async fn store_events(&self, events: &[DeliveryEvent]) -> (usize, Option<CallError>) {
        let encoded = match encode(&self.data.views, events) {
            Ok(encoded) => encoded,
            Err(error) => return (0, Some(error)),
        };
        let mut by_tenant: BTreeMap<Tenant, Vec<EncodedEvent>> = BTreeMap::new();
        for event in encoded {
            by_tenant.entry(event.tenant).or_default().push(event);
        }
        let mut stored = 0;
        let mut failure = None;
        for (tenant, events) in by_tenant {
            failure = self.push_events(tenant, events, &mut stored).await.err().or(failure);
        }
        (stored, failure)
    }

    async fn push_events(
        &self,
        tenant: Tenant,
        mut events: Vec<EncodedEvent>,
        stored: &mut usize,
    ) -> Result<(), CallError> {
        self.node.check_room(Growth::Data(events.iter().map(|event| event.body.len()).sum()))?;
        if let Some(change) = self.trace_queue_change(tenant) {
            self.call_own(|reply| Command::ConfigureQueue(change, reply)).await?;
        }
        for _ in 0..TRIES_MAX {
            let Some(push) = self.prepare_events(tenant, &mut events)? else { break };
            let parts = self.call_own(|reply| Command::StoreEvents(Box::new(push), reply)).await?;
            if !parts.is_empty() {
                *stored += parts.iter().flatten().map(Vec::len).sum::<usize>();
                return Ok(parts.into_iter().try_for_each(|part| part.map(drop))?);
            }
        }
        Ok(())
    }

    /// Drops the events of deleted partitions. Returns `None` if no others remain.
    fn prepare_events(
        &self,
        tenant: Tenant,
        events: &mut Vec<EncodedEvent>,
    ) -> Result<Option<EventPush>, CallError> {
        let state = self.data.state.read();
        events.retain(|event| {
            let row = state.partition(event.subject);
            row.and_then(|row| state.queue_by_number(row.queue)).is_some_and(|queue| {
                state.queue(tenant, &queue.name).is_some_and(|live| live.number == queue.number)
            })
        });
        drop(state);
        if events.is_empty() {
            return Ok(None);
        }
        let items: Vec<_> = events.iter().map(message).collect();
        let sealing = self.sealing();
        let ids = |count| self.node.mint_ids(count);
        let level = self.settings.zstd_level;
        let prepared = prepare(keeper(tenant), Pushes::Items(&items), &ids, level, sealing)?;
        let subjects = events.iter().map(|event| event.subject).collect();
        Ok(Some(EventPush::new(tenant, subjects, prepared.parts)))
    }
}

fn message(event: &EncodedEvent) -> NewMessage<'_> {
    NewMessage {
        queue: QUEUE,
        partition: &event.lane,
        transaction_id: Some(&event.id),
        payload: event.body.as_bytes(),
        ..NewMessage::default()
    }
}
