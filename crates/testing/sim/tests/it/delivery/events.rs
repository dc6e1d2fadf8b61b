//! The events of an ack, compared with what the model says that the ack has changed.

use queen_broker::api::NewMessage;
use queen_broker::cycle::{Command, EventPush};
use queen_model::JobEventKind as Kind;
use queen_planner::consume::DeliveryEvent;
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId};
use queen_state::DeliveryStatus as Status;

use super::check;
use super::model::{GROUPS, Key, Reader};
use super::world::World;

impl World {
    pub(super) fn check_events(
        &mut self,
        key: Key,
        ack: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.node.take_events();
        let Reader { slots: before, progress, .. } = self.model.reader(key).clone();
        ack(self)?;
        let mut events = self.node.take_events();
        let id = self.id_of(key.1);
        events.retain(|it| Some(it.partition) == id);
        if !self.model.options.timeline {
            check!(events.is_empty(), "events without the option: {events:?}");
            return Ok(());
        }
        events.retain(|it| *it.group == *GROUPS[key.0].name);
        let partition = &self.model.partitions[key.1];
        let slots = before.iter().zip(&self.model.reader(key).slots);
        for (at, (old, new)) in slots.enumerate().skip(partition.start) {
            let message = &partition.messages[at];
            let own = || events.iter().filter(|it| it.offset == Some(Offset(at as u64)));
            let count = |kind| own().filter(|it| it.kind == kind).count();
            let became = |status| old.status != status && new.status == status;
            let had_event = old.failures + old.waits > 0 || message.only_for == Some(key.0);
            let is_earlier = |it: &DeliveryEvent| {
                it.kind != Kind::Completed
                    && (Some(it.partition), it.offset) == (id, Some(Offset(at as u64)))
                    && *it.group == *GROUPS[key.0].name
            };
            let may_have_had = || {
                had_event
                    || message.copy_of.is_some()
                    || progress.unfinished >= Some(at)
                    || progress.blocker.is_some_and(|it| it.0 == at)
                    || progress.delays.is_some_and(|it| it.0 == at)
                    || self.node.taken_events.iter().any(is_earlier)
            };
            // A poll that the ack wakes can complete messages before the model knows.
            let may_complete = became(Status::Completed) || !self.polls.is_empty();
            let rules = [
                own().all(|it| it.hash.is_none_or(|hash| hash == tx_hash(&message.id))),
                new.failures <= old.failures || count(Kind::Failed) == 1,
                !became(Status::DeadLetter) || count(Kind::DeadLettered) == 1,
                !became(Status::Dropped) || count(Kind::Dropped) == 1,
                !(became(Status::Completed) && had_event) || count(Kind::Completed) == 1,
                count(Kind::Completed) == 0 || may_complete && may_have_had(),
            ];
            check!(rules == [true; 6], "{key:?} at {at}: {rules:?} {old:?} {new:?} {events:?}");
        }
        Ok(())
    }

    /// Events that were prepared before their partition was erased are not stored.
    pub(super) fn check_late_events(&mut self, erased: Option<PartitionId>) -> Result<(), String> {
        let Some(id) = erased.filter(|id| self.node.state().partition(*id).is_none()) else {
            return Ok(());
        };
        let event = NewMessage {
            queue: "traces",
            partition: "e00",
            payload: b"{}",
            ..NewMessage::default()
        };
        let push = EventPush::new(
            self.tenant,
            [id].into(),
            self.node.prepare(self.tenant, &[event]).parts,
        );
        let stored = self.node.ask(|reply| Command::StoreEvents(Box::new(push), reply))?;
        check!(stored.is_empty(), "an event of an erased partition was stored");
        Ok(())
    }
}
