//! Messages that go to a waiting pop with the entry that stores them.
//!
//! A pop that waits, for a group that has read everything, takes what this same plan appends: messages, lease and cursor are one
//! entry, one sync, and one round less until the consumer has them.

use std::collections::BTreeMap;

use bytes::Bytes;
use queen_cipher::Vault;
use queen_lookup::{ClaimRead, ClaimRoom, Weight};
use queen_model::{Append, AppendPayload};
use queen_planner::consume::{ClaimRequest, EngineGroup, Start};
use queen_planner::draft::Draft;
use queen_planner::overlay::QueueView;
use queen_qlog::StoredRecord;
use queen_record::ids::{EntryIndex, Offset, PartitionId};
use queen_state::{QueueNumber, State};
use smallvec::SmallVec;

use super::Pops;
use super::claims::{Attempt, PendingClaim, json_weight, view_of};
use super::waiters::Place;
use crate::Context;

/// What a plan appends to one partition.
struct Appended {
    partition: PartitionId,
    records: Vec<StoredRecord>,
}

impl Appended {
    fn first(&self) -> Offset {
        self.records.first().map_or(Offset(0), |record| record.base)
    }

    fn count(&self) -> u64 {
        self.records.iter().map(|record| u64::from(record.count)).sum()
    }
}

/// What a plan appends to one queue on which somebody waits.
struct Waited {
    groups: SmallVec<[EngineGroup; 4]>,
    appended: Vec<Appended>,
    /// Places in `appended`.
    at: BTreeMap<PartitionId, usize>,
}

impl Pops {
    /// Gives what this plan appends to those who wait for it.
    pub(crate) fn hand_over_appended(
        &mut self,
        cx: &mut Context,
        state: &State,
        vault: &Vault,
        draft: &mut Draft<'_>,
    ) {
        // What may be sealed is opened on another thread, once it is applied.
        if self.waiters.len() == 0 || vault.has_key() {
            return;
        }
        for waited in waited_for(cx, state, draft).into_values() {
            for group in waited.groups {
                let Some(view) = view_of(cx, state, group).filter(|view| !view.encryption_enabled)
                else {
                    continue;
                };
                let mut left = waited.appended.as_slice();
                while !left.is_empty() {
                    let seen = self.hand_over(cx, state, draft, (group, view), left);
                    left = left.get(seen.max(1)..).unwrap_or_default();
                }
            }
        }
    }

    /// Gives the first of `left`, and what follows as far as one pop may take it, to whoever has waited longest; returns how many
    /// partitions the group needs no other pop for.
    fn hand_over(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        of: (EngineGroup, QueueView),
        left: &[Appended],
    ) -> usize {
        if self.waiters.has_pinned()
            && let Some(next) = left.get(..1)
            && let Some(row) = next.first().and_then(|next| state.partition(next.partition))
        {
            let place = Place::Partition(of.0, state.partition_name(row).into());
            if let Some(token) = self.first_waiter(cx, &place)
                && let (1.., seen) = self.give(cx, state, draft, token, of, next)
            {
                return seen;
            }
        }
        match self.first_waiter(cx, &Place::Group(of.0)) {
            Some(token) => self.give(cx, state, draft, token, of, left).1,
            None => left.len().min(if self.waiters.has_pinned() { 1 } else { usize::MAX }),
        }
    }

    /// Who has waited longest at a place and is still there.
    pub(super) fn first_waiter(&mut self, cx: &mut Context, place: &Place) -> Option<u64> {
        while let Some(token) = self.waiters.first(place) {
            if self.pending.get(&token).is_some_and(|pop| !pop.reply.is_closed()) {
                return Some(token);
            }
            self.forget_pop(cx, token)?;
        }
        None
    }

    /// Gives a pop what it may take; returns of how many partitions, and how many were looked at.
    fn give(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        token: u64,
        (group, view): (EngineGroup, QueueView),
        appended: &[Appended],
    ) -> (usize, usize) {
        // Out of the table while it is worked on; nothing below looks for it there.
        let Some(mut pop) = self.pending.remove(&token) else { return (0, 0) };
        let sizes = self.sizes(cx, state, group, &mut pop);
        let (takes_frames, per_partition) = (pop.request.frames, pop.per_partition);
        self.pending.insert(token, pop);
        let partitions_max = sizes.partitions as usize;
        let mut room = ClaimRoom::new(cx.budgets.pop, appended.len().min(partitions_max));
        let (mut held, mut seen, mut messages) = (Vec::new(), 0, sizes.messages);
        for next in appended {
            if messages == 0 || held.len() >= partitions_max {
                break;
            }
            let asked = ClaimRequest {
                token,
                messages_max: messages.min(per_partition),
                partitions_max: 1,
                queue: view,
                now: draft.now(),
                pinned_start: Start::Stored,
                conflates: sizes.conflates,
            };
            let (key, what) = ((next.partition, group), (next.first(), next.count()));
            let Some(claim) = cx.engine.claim_appended(state, &cx.overlay, key, what, &asked)
            else {
                seen += 1;
                continue;
            };
            let weight =
                if takes_frames { Weight::Stored } else { json_weight(cx, state, group, &claim) };
            let Ok(Some(read)) = ClaimRead::of(&claim, next.records.clone(), weight, &mut room)
            else {
                // No room is left in its answer.
                cx.engine.give_back(state, group, token, &claim);
                break;
            };
            seen += 1;
            messages -= u32::try_from(read.delivered.hashes.len()).unwrap_or(0).min(messages);
            held.push(PendingClaim::read_already(group, claim, read));
        }
        let given = held.len();
        if given > 0 {
            self.unpark(token);
            if let Some(pop) = self.pending.get_mut(&token) {
                pop.claims = held;
            }
            if matches!(self.grant(cx, state, draft, token), Attempt::Nothing) {
                self.park_or_answer(cx, state, draft.now(), token);
            }
        }
        (given, seen)
    }
}

fn waited_for(cx: &Context, state: &State, draft: &Draft<'_>) -> BTreeMap<QueueNumber, Waited> {
    let mut queues: BTreeMap<QueueNumber, Waited> = BTreeMap::new();
    for append in draft.appends() {
        // Of a partition that this plan makes nobody has a cursor.
        let Some(row) = state.partition(append.id) else { continue };
        let waited = queues.entry(row.queue).or_insert_with(|| {
            let queue = state.queue_by_number(row.queue);
            let groups = queue.map(|queue| cx.engine.waiting_on(queue.tenant, &queue.name));
            let groups = groups.into_iter().flatten().copied().collect();
            Waited { groups, appended: Vec::new(), at: BTreeMap::new() }
        });
        if waited.groups.is_empty() {
            continue;
        }
        let Some(record) = record_of(append, EntryIndex(cx.plans.current())) else { continue };
        let end = waited.appended.len();
        let at = *waited.at.entry(append.id).or_insert(end);
        if let Some(appended) = waited.appended.get_mut(at) {
            appended.records.push(record);
        } else {
            waited.appended.push(Appended { partition: append.id, records: vec![record] });
        }
    }
    queues
}

/// An append as the log will have it.
pub(crate) fn record_of(append: &Append, index: EntryIndex) -> Option<StoredRecord> {
    let AppendPayload::Stored { bytes, compressed, .. } = &append.payload else { return None };
    let hashes: Vec<u8> = append.hashes.iter().flat_map(|hash| hash.0).collect();
    Some(StoredRecord {
        base: append.base,
        count: append.count(),
        created: append.created,
        index,
        compressed: *compressed,
        hashes: Bytes::from(hashes),
        payload: bytes.clone(),
    })
}
