//! Dead letters in the cycle: their metadata, their removal, and replays.
//!
//! - R1: a dead letter is removed in the entry that stores its copy. So it is replayed once, and the copy needs no deduplication.
//! - R2: the dead letters of several groups for one message share a copy that went to all groups. A group that will not get that
//!   copy any more gets one of its own.
//! - R3: a compacted queue takes no copy for all groups, because it would supersede the values written since its original.
//! - R4: the group that failed a message gets its copy, even if the group's filter no longer matches it.

use queen_api::{Rollback, RollbackReason};
use queen_lookup::{Answer, Found, Reader};
use queen_model::{
    DELIVERY_VERSION, EXTENSION_VERSION, Effect, Evaluated, ExtensionEffect, PassReason,
    PassedRange, SharedCopy,
};
use queen_planner::consume::add_passed;
use queen_planner::draft::{Draft, Route};
use queen_planner::overlay::Original;
use queen_planner::push::{PushFacts, PushPart, PushVerdict};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, Uuid};
use queen_state::{DeliveryStatus, LetterEntry, Queue, State};

use super::{Cycle, Table, TransactionOutcome};

/// The part and the item of a message in a transaction.
type Place = (u32, u32);

/// A dead letter that a transaction replays.
#[derive(Clone, Debug)]
pub struct ReplayedLetter {
    /// The queue that holds it.
    pub queue: String,
    /// Its id.
    pub id: Uuid,
    /// The only group that receives the copy, with the copy's part and item in the transaction.
    pub only_for: Option<(String, (u32, u32))>,
}

/// Which copies of a replay are appended.
#[derive(Default)]
pub(super) struct CopyPlan {
    /// The earlier copy that takes the place of an item, by part and item.
    stored: Table<u32, Vec<Option<Original>>>,
    /// The new copies for all groups, each with its original.
    shared: Vec<((PartitionId, Offset), Place)>,
    /// The copies that a filtered group must get, each with the group's number (R4).
    matches: Vec<(u32, Place)>,
}

impl CopyPlan {
    pub(super) fn stored(&self, part: u32) -> &[Option<Original>] {
        self.stored.get(&part).map_or(&[], |stored| stored)
    }
}

/// What an earlier copy for all groups means for a dead letter.
enum Earlier {
    None,
    /// The letter's group gets it, or has got it.
    Suffices(Original),
    /// The other groups got it, but this one skipped or lost it.
    Missed,
}

impl Cycle {
    /// Continues the request that a lookup was made for.
    pub(super) fn looked_up(
        &mut self,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        answer: Answer,
    ) {
        let Answer { found, metadata, .. } = answer;
        if let Found::Messages { ack: (ticket, _), of, .. } = &found {
            self.engine.note_metadata(*ticket, of.partition, metadata);
        }
        self.found(state, reader, draft, found);
        self.engine.retain_metadata(|ticket| {
            self.acks.contains_key(&ticket) || self.transactions.contains_key(&ticket)
        });
    }

    pub(super) fn judge_letters(
        &self,
        state: &State,
        tenant: Tenant,
        letters: &[ReplayedLetter],
        parts: &[(PushPart, PushFacts)],
    ) -> Result<(), TransactionOutcome> {
        let refuse = |error| {
            Err(TransactionOutcome::RolledBack(Rollback {
                reason: RollbackReason::BadRequest,
                error,
            }))
        };
        for ReplayedLetter { queue: name, id, only_for } in letters {
            let (queue, _) = self
                .live_letter(state, (tenant, name), *id)
                .ok_or(TransactionOutcome::LetterGone)?;
            let Some((group, _)) = only_for else { continue };
            if self.cluster_version(state) < DELIVERY_VERSION {
                return refuse(format!(
                    "failedGroupOnly needs cluster version {DELIVERY_VERSION}: upgrade every node first"
                ));
            }
            if queue.group(group).is_none() || self.overlay.is_group_deleted(tenant, name, group) {
                return refuse(format!(
                    "consumer group {group:?} was deleted, so the message cannot be delivered: replay it with failedGroupOnly=false"
                ));
            }
        }
        let is_compacted =
            |queue: &&String| self.overlay.retry_options(state, tenant, queue).cleanup.compaction;
        if letters.iter().any(|letter| letter.only_for.is_none())
            && let Some(queue) = parts.iter().map(|(part, _)| &part.queue).find(is_compacted)
        {
            return refuse(format!(
                "queue {queue:?} is compacted, so a copy for all groups would replace newer values of its key: replay it with failedGroupOnly=true, or to a queue without compaction"
            ));
        }
        Ok(())
    }

    /// A dead letter, unless an entry in flight removes it.
    pub(super) fn live_letter<'s>(
        &self,
        state: &'s State,
        (tenant, queue): (Tenant, &str),
        id: Uuid,
    ) -> Option<(&'s Queue, &'s LetterEntry)> {
        self.overlay.queue(state, tenant, queue).filter(|view| !view.in_flight)?;
        let queue = state.queue(tenant, queue)?;
        Some((queue, queue.letter_entry(id).filter(|_| !self.overlay.is_letter_gone(id))?))
    }

    /// Decides which of the copies at `places`, one for each letter, are needed and who gets them (R2).
    pub(super) fn plan_copies(
        &self,
        state: &State,
        (tenant, letters): (Tenant, &mut [ReplayedLetter]),
        places: &[Place],
        parts: &mut [(PushPart, PushFacts)],
    ) -> CopyPlan {
        let (mut plan, mut first_items) = (CopyPlan::default(), Table::default());
        for (letter, &place @ (part_at, item_at)) in letters.iter_mut().zip(places) {
            let Some((queue, entry)) = self.live_letter(state, (tenant, &letter.queue), letter.id)
            else {
                continue;
            };
            let Some((part, _)) = parts.get_mut(part_at as usize) else { continue };
            let (id, count) = (entry.header().partition, part.items.len());
            let Some(item) = part.items.get_mut(item_at as usize) else { continue };
            // An equal transactionId does not make it a duplicate.
            item.leader = None;
            let group = queue.group(entry.group()).filter(|group| group.filter().is_some());
            if let Some(group) = group.filter(|_| part.queue == letter.queue) {
                plan.matches.push((group.number.0.get(), place));
            }
            let is_same_partition = part.queue == letter.queue
                && state.partition_named(queue, &part.partition) == Some(id);
            let original = u64::try_from(entry.header().offset).ok().filter(|_| is_same_partition);
            let Some(original) = original.map(|offset| (id, Offset(offset))) else { continue };
            match self.earlier_copy(state, (queue, entry.group()), original) {
                Earlier::Suffices(copy) => {
                    let stored = plan.stored.entry(part_at).or_insert_with(|| vec![None; count]);
                    if let Some(slot) = stored.get_mut(item_at as usize) {
                        *slot = Some(copy);
                    }
                }
                Earlier::Missed => letter.only_for = Some((entry.group().to_owned(), place)),
                Earlier::None if letter.only_for.is_some() => {}
                Earlier::None => {
                    let first = *first_items.entry(original).or_insert(item_at);
                    if first == item_at {
                        plan.shared.push((original, place));
                    } else {
                        item.leader = Some(first);
                    }
                }
            }
        }
        plan
    }

    fn earlier_copy(
        &self,
        state: &State,
        (queue, group): (&Queue, &str),
        (id, original): (PartitionId, Offset),
    ) -> Earlier {
        use DeliveryStatus::{Completed, DeadLetter, Pending, Processing, Replayed};
        if let Some(copy) = self.overlay.shared_copy((id, original)) {
            // A filter that has changed can skip it before this plan is applied.
            let filter = queue.group(group).and_then(|group| group.filter());
            let may_skip = filter.is_some_and(|filter| filter.has_changed());
            return if may_skip { Earlier::Missed } else { Earlier::Suffices(copy) };
        }
        let Some((copy, row)) = state.shared_copy(id, original).zip(state.partition(id)) else {
            return Earlier::None;
        };
        let (offset, created) = (copy.offset, row.last_created);
        let found = Original { offset, created, id: copy.message_id };
        let group = queue
            .group(group)
            .filter(|_| !self.overlay.is_group_deleted(queue.tenant, &queue.name, group));
        let reader = group.and_then(|group| Some((group, state.done_by(queue, group, (id, row))?)));
        let has_arrived = |reader| {
            let (status, _) =
                state.delivery_status((queue, id), reader, (offset, created), Micros(0));
            matches!(status, Pending | Processing | Completed | DeadLetter | Replayed)
        };
        match reader {
            _ if offset >= row.log_start() && reader.is_none_or(has_arrived) => {
                Earlier::Suffices(found)
            }
            Some(_) => Earlier::Missed,
            None => Earlier::None,
        }
    }

    /// Removes the dead letters, and records who gets their copies, which `verdicts` locate.
    pub(super) fn move_letters(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (tenant, letters): (Tenant, Vec<ReplayedLetter>),
        (plan, verdicts): (CopyPlan, &[Vec<PushVerdict>]),
        parts: &[(PushPart, PushFacts)],
    ) {
        let appended =
            |(part, item): Place| match verdicts.get(part as usize)?.get(item as usize)? {
                PushVerdict::Queued { offset, id } => {
                    Some((&parts.get(part as usize)?.0, *offset, *id))
                }
                PushVerdict::Duplicate(_) => None,
            };
        for ((id, original), place) in plan.shared {
            let Some((part, offset, message_id)) = appended(place) else { continue };
            let copy = Original { offset, created: draft.now(), id: message_id };
            self.overlay.put_shared_copy(self.proposed + 1, (id, original), copy);
            if self.cluster_version(state) >= EXTENSION_VERSION
                && let Some(queue) = state.queue(tenant, &part.queue)
            {
                let effect = ExtensionEffect::SharedCopy {
                    id,
                    original,
                    copy: SharedCopy::new(offset, message_id),
                };
                draft.add(effect.into(), Route::Partition(queue.route, id), 56);
            }
        }
        for (group, (part, item)) in plan.matches {
            let verdict = verdicts.get(part as usize).and_then(|part| part.get(item as usize));
            if let Some(
                PushVerdict::Queued { offset, .. }
                | PushVerdict::Duplicate(Original { offset, .. }),
            ) = verdict
                && let Some((part, _)) = parts.get(part as usize)
                && let Some((route, partition)) = self.place_of(state, tenant, part)
            {
                let copy = *offset..Offset(offset.0 + 1);
                let result = Evaluated::new(partition, group, copy.clone(), vec![copy]);
                self.add_evaluated(draft, route, result);
            }
        }
        for ReplayedLetter { queue, id, only_for } in letters {
            if let Some((group, place)) = only_for
                && let Some((part, offset, _)) = appended(place)
                && let Some((route, partition)) = self.place_of(state, tenant, part)
            {
                self.engine.address(draft, self.proposed + 1, route, (partition, offset), &group);
            }
            self.remove_letter(state, draft, (tenant, &queue), id, PassReason::Replayed);
        }
    }

    /// The route of a part's queue, and its partition.
    fn place_of(
        &self,
        state: &State,
        tenant: Tenant,
        part: &PushPart,
    ) -> Option<(QueueId, PartitionId)> {
        let view = self.overlay.queue(state, tenant, &part.queue)?;
        let partition = self.overlay.partition(state, tenant, &part.queue, &view, &part.partition);
        Some((view.route, partition?))
    }

    /// Removes a dead letter, and records the reason with its group's cursor. Returns whether it existed.
    pub(super) fn remove_letter(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (tenant, name): (Tenant, &str),
        id: Uuid,
        reason: PassReason,
    ) -> bool {
        let Some((queue, entry)) = self.live_letter(state, (tenant, name), id) else {
            return false;
        };
        self.overlay.remove_letter(self.proposed + 1, id);
        let effect = Effect::DlqDelete { tenant, queue: name.to_owned(), id };
        draft.add(effect, Route::Queue(queue.route), 80 + name.len());
        // A group that was deleted and created again has not failed the message.
        let filed_by = queue.dead_letter(id).map(|row| row.group);
        if self.cluster_version(state) >= EXTENSION_VERSION
            && let Some(group) =
                queue.group(entry.group()).filter(|group| Some(group.number) == filed_by)
            && !self.overlay.is_group_deleted(tenant, name, &group.name)
            && let Ok(offset) = u64::try_from(entry.header().offset)
        {
            let range = PassedRange::one(Offset(offset), reason);
            add_passed(draft, (queue.route, entry.header().partition), group.name.clone(), range);
        }
        true
    }
}
