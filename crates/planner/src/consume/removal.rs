//! Cancels messages, and drops the partitions that are erased.
//!
//! A lease outlives the cancellation of its messages, so that the next message waits for its holder. The holder may still
//! acknowledge them: `completed` counts as usual, and any other verdict only gives the rest of the batch back.
//! A cancelled message stands for no other, so a conflating group gets the one before it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use queen_model::{ExtensionEffect, PassReason};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::{Queue, Skip, State};

use super::{Engine, MessageAck, Part, PartitionAcks, Start, View, head, queue_of};
use crate::ack::{Place, Reason, Verdict};
use crate::draft::{Draft, Route};

impl Engine {
    /// Cancels applied messages of a partition. Returns the groups that hold one of them under a live lease.
    pub fn cancel(
        &mut self,
        state: &State,
        (plan, draft): (u64, &mut Draft<'_>),
        id: PartitionId,
        offsets: &[Offset],
    ) -> BTreeSet<Arc<str>> {
        let mut holders = BTreeSet::new();
        let Some(queue) = queue_of(state, id) else { return holders };
        for group in state.groups_with_cursor(queue, id) {
            let key = (id, self.group(queue.tenant, &queue.name, &group.name));
            self.load_parts(state, key, Start::Stored, None);
        }
        let keys = self.groups_of(queue).map(|group| (id, group));
        let keys: Vec<_> = keys.filter(|key| self.parts.of(*key).is_some()).collect();
        for &offset in offsets {
            let is_new = !state.is_cancelled(id, offset) && !self.log.is_cancelling(id, offset);
            let mut settled_by = Vec::new();
            for &key in &keys {
                let key = self.parts.of(key).map_or(head(key), |it| (id, key.1, it.at(offset).end));
                let name = self.groups.get(key.1).name.clone();
                let (Some(view), Some(part)) = (self.view(state, key), self.parts.get_mut(key))
                else {
                    continue;
                };
                let skip = view.log_from(Offset(0), part).skip(offset).map(|(_, skip)| skip);
                if offset < part.wanted() || skip == Some(Skip::Settled) {
                    let keeps_status = matches!(skip, None | Some(Skip::Settled))
                        && !was_skipped(state, (queue, id), &name, offset);
                    settled_by.extend(keeps_status.then_some(name));
                    continue;
                }
                let is_leased = part.live_lease(draft.now()).is_some_and(|lease| {
                    offset == lease.batch_end || offset < lease.batch_end && !lease.conflated
                });
                holders.extend((is_leased && (skip.is_none() || !is_new)).then_some(name));
                if is_new {
                    // A pop that is reading it claims again.
                    part.reserved = None;
                    if part.failures.is_some() || part.retry.final_delivery.is_some() {
                        part.forget_failures_of(offset);
                        self.mark_dirty(key);
                    }
                    self.release_if_free(key);
                }
            }
            if is_new {
                self.log.begin_cancel(plan, id, offset);
                self.begin_removal(plan, id, Offset(offset.0 + 1));
                let bytes = 32 + settled_by.iter().map(|name| 4 + name.len()).sum::<usize>();
                let effect = ExtensionEffect::Cancelled { id, offset, settled_by };
                draft.add(effect.into(), Route::Partition(queue.route, id), bytes);
            }
        }
        for key in keys {
            self.unload_if_idle(head(key));
        }
        holders
    }

    /// The cancelled messages that the holder of a tenant's lease has not acknowledged.
    pub fn cancelled_under(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        now: Micros,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> Vec<(PartitionId, Offset)> {
        let mut found = Vec::new();
        for key in self.leased_where(state, (tenant, lease), is_allowed) {
            let Some(part) = self.parts.get(key) else { continue };
            let Some(lease) = part.live_lease(now) else { continue };
            let open = part.wanted()..Offset(lease.batch_end.0 + 1);
            found.extend(state.cancellations_in(key.0, open).map(|offset| (key.0, offset)));
        }
        found
    }

    /// The partitions on which a lease is live, among those whose queue, partition and group names `is_allowed` accepts.
    pub fn held_under(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        now: Micros,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> Vec<PartitionId> {
        let keys = self.leased_where(state, (tenant, lease), is_allowed).into_iter();
        let live = keys.filter(|key| {
            self.parts.get(*key).and_then(|part| part.lease).is_some_and(|it| it.expires >= now)
        });
        live.map(|(id, ..)| id).collect()
    }

    /// This plan deletes a partition that may be in use. Its cursors must have been flushed.
    pub fn drop_partition(&mut self, state: &State, plan: u64, id: PartitionId) {
        let Some(queue) = queue_of(state, id) else { return };
        for key in self.groups_of(queue).map(|group| (id, group)).collect::<Vec<_>>() {
            self.clear_spans(key, Offset(0), Reason::Seek);
            if self.parts.of(key).is_some() {
                self.end_lease(head(key));
                self.parts.delete(plan, key, false);
                self.release_if_free(head(key));
            }
            self.waits.remove(head(key));
            self.groups.get_mut(key.1).forget_finding(id);
        }
    }
}

/// A group that has passed a message without receiving it must never show it as completed, also after a seek back.
fn was_skipped(state: &State, (queue, id): (&Queue, PartitionId), group: &str, at: Offset) -> bool {
    use PassReason::{BeforeStart, Conflated, Seek};
    let mut ranges = queue.group(group).into_iter().flat_map(|it| state.passed(id, it.number));
    ranges.any(|it| {
        (it.first..=it.last).contains(&at) && matches!(it.reason, BeforeStart | Seek | Conflated)
    })
}

/// Whether the message of a conflated lease was cancelled, and had replaced one that is left.
pub(super) fn is_withdrawn(view: &View<'_>, part: &Part) -> bool {
    part.lease.is_some_and(|lease| {
        lease.conflated
            && view.is_cancelled(lease.batch_end)
            && view.log(part).first(part.wanted()) < lease.batch_end
    })
}

/// The call with `retry` for the failures of cancelled messages, which must cause no delay, hold or
/// dead letter. With `is_withdrawn`, completing one must not move the cursor either.
pub(super) fn without_cancelled_verdicts<'c>(
    view: &View<'_>,
    (call, places): (&'c PartitionAcks, &[Place]),
    is_withdrawn: bool,
) -> Cow<'c, PartitionAcks> {
    let mut changed = Cow::Borrowed(call);
    for (at, (item, place)) in call.items.iter().zip(places).enumerate() {
        if (item.verdict != Verdict::Completed || is_withdrawn)
            && matches!(place, Place::InRange(offset) if view.is_cancelled(*offset))
            && let Some(slot) = changed.to_mut().items.get_mut(at)
        {
            *slot = MessageAck::new(item.hash, Verdict::Retry, None);
        }
    }
    changed
}
