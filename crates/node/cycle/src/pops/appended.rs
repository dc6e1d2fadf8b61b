//! Messages that go to a waiting pop with the entry that stores them.
//!
//! A waiting pop takes the messages that this plan appends, if they are next for its group. The
//! messages, the lease and the cursor are then one entry and one sync, and so is a new partition.
//! Anything that is not handed over here is claimed as usual once the entry is applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use queen_api::PopTarget;
use queen_lookup::{ClaimRead, ClaimRoom, Reader, Weight};
use queen_model::{Append, AppendPayload, Effect};
use queen_planner::consume::{ClaimRequest, EngineGroup};
use queen_planner_ingest::consume::Claim;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::QueueView;
use queen_qlog::StoredRecord;
use queen_record::compress::has_headers;
use queen_record::ids::{EntryIndex, Offset, PartitionId};
use queen_state::{Partition, QueueNumber, State};
use smallvec::SmallVec;

use super::claims::{Attempt, PendingClaim, json_weight, view_of};
use super::waiters::Place;
use super::{PendingPop, Pops, declared};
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

/// A group with waiting pops.
#[derive(Clone, Copy)]
struct Recipient<'a> {
    group: EngineGroup,
    queue: QueueView,
    reader: &'a Reader,
}

/// The claims of one pop so far.
struct Response {
    claims: Vec<PendingClaim>,
    room: ClaimRoom,
    is_framed: bool,
}

impl Response {
    /// Adds a claim, and returns the number of its messages. `None` if the response or the plan's
    /// allowance has no room for it, or if it is unreadable, which its next claim reports.
    fn add(
        &mut self,
        cx: &Context,
        state: &State,
        to: Recipient<'_>,
        claim: Claim,
        records: &[StoredRecord],
    ) -> Option<usize> {
        let allowance = cx.lookups.allowance();
        // The queue's option may have changed since the push was prepared, so the frames decide.
        let is_encrypted = (to.reader.vault().has_key() || to.queue.encryption_enabled)
            && !Reader::try_is_plain(records, allowance)?;
        if self.is_framed
            && (is_encrypted || records.iter().any(|it| has_headers(&it.payload, it.compressed)))
        {
            // Only JSON carries these, and earlier claims were measured as frames.
            if !self.claims.is_empty() {
                return None;
            }
            self.is_framed = false;
        }
        let weight =
            if self.is_framed { Weight::Stored } else { json_weight(cx, state, to.group, &claim) };
        let mut read = ClaimRead::of(&claim, records.to_vec(), weight, &mut self.room).ok()??;
        if is_encrypted {
            read = to.reader.try_decrypt(&claim, read, allowance)?.ok()?;
        }
        let count = read.delivered.hashes.len();
        self.claims.push(PendingClaim::read_already(to.group, claim, read, is_encrypted));
        Some(count)
    }
}

impl Pops {
    /// Gives what this plan appends to those who wait for it.
    pub(crate) fn hand_over_appended(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
    ) {
        if self.waiters.len() == 0 && self.riding.is_empty() {
            return;
        }
        for waited in waited_for(cx, state, draft).into_values() {
            for group in waited.groups {
                let Some(queue) = view_of(cx, state, group) else { continue };
                let to = Recipient { group, queue, reader };
                let mut left = waited.appended.as_slice();
                while !left.is_empty() {
                    let seen = self.hand_over(cx, state, draft, to, left);
                    left = left.get(seen.max(1)..).unwrap_or_default();
                }
            }
        }
        while let Some((_, token)) = self.riding.pop() {
            self.park_or_answer(cx, state, draft.now(), token);
        }
    }

    /// A rider's pop that found nothing stays for the hand-over. It goes before the long polls,
    /// which then need not be repeated.
    pub(super) fn ride_or_answer(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &Draft<'_>,
        token: u64,
    ) {
        let pop = self.pending.get(&token).filter(|pop| pop.request.may_wait && !draft.is_empty());
        if let Some(Place::Group(group)) = pop.and_then(PendingPop::place) {
            cx.engine.set_waiting(group, true);
            self.riding.push((group, token));
        } else {
            self.park_or_answer(cx, state, draft.now(), token);
        }
    }

    /// Gives the first of `left`, and what follows as far as one pop may take it, to whoever has waited longest; returns how many
    /// partitions the group needs no other pop for.
    fn hand_over(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        to: Recipient<'_>,
        left: &[Appended],
    ) -> usize {
        if self.waiters.has_pinned()
            && let Some(next) = left.get(..1)
            && let Some(name) =
                next.first().and_then(|it| cx.engine.partition_name(state, it.partition))
        {
            let place = Place::Partition(to.group, name.into());
            if let Some(token) = self.first_waiter(cx, &place)
                && let (1.., seen) = self.give(cx, state, draft, token, to, next)
            {
                return seen;
            }
        }
        if let Some(at) = self.riding.iter().position(|(group, _)| *group == to.group)
            && let Some(&(_, token)) = self.riding.get(at)
            && let (1.., seen) = self.give(cx, state, draft, token, to, left)
        {
            self.riding.remove(at);
            return seen;
        }
        match self.first_waiter(cx, &Place::Group(to.group)) {
            Some(token) => self.give(cx, state, draft, token, to, left).1,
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
        to: Recipient<'_>,
        appended: &[Appended],
    ) -> (usize, usize) {
        if self.pending.get(&token).is_some_and(|pop| !is_eligible(cx, state, pop)) {
            return (0, appended.len());
        }
        let group = to.group;
        // Out of the table while it is worked on; nothing below looks for it there.
        let Some(mut pop) = self.pending.remove(&token) else { return (0, 0) };
        let sizes = self.sizes(cx, state, group, &mut pop);
        let is_framed = pop.request.frames;
        let (per_partition, shares_partitions) = (pop.per_partition, pop.request.shares_partitions);
        let (pinned_start, per_unordered) = (pop.pinned_start(), pop.per_unordered);
        self.pending.insert(token, pop);
        let partitions_max = sizes.partitions as usize;
        let room = ClaimRoom::new(cx.budgets.pop, appended.len().min(partitions_max));
        let mut response = Response { claims: Vec::new(), room, is_framed };
        let (mut seen, mut messages) = (0, sizes.messages);
        for next in appended {
            if messages == 0 || response.claims.len() >= partitions_max {
                break;
            }
            let asked = ClaimRequest {
                token,
                messages_max: messages.min(per_partition),
                partitions_max: 1,
                queue: to.queue,
                now: draft.now(),
                pinned_start,
                conflates: sizes.conflates,
            };
            let asked =
                asked.sharing_partitions(shares_partitions).with_unordered_max(per_unordered);
            let (key, what) = ((next.partition, group), (next.first(), next.count()));
            let Some(claim) = cx.engine.claim_appended(state, &cx.overlay, key, what, asked) else {
                seen += 1;
                continue;
            };
            let Some(count) = response.add(cx, state, to, claim, &next.records) else {
                cx.engine.give_back(state, group, token, &claim);
                break;
            };
            seen += 1;
            messages -= u32::try_from(count).unwrap_or(0).min(messages);
        }
        let given = response.claims.len();
        if given > 0 {
            self.unpark(token);
            if let Some(pop) = self.pending.get_mut(&token) {
                pop.claims = response.claims;
            }
            if matches!(self.grant(cx, state, draft, token), Attempt::Nothing) {
                self.park_or_answer(cx, state, draft.now(), token);
            }
        }
        (given, seen)
    }
}

/// False for a pop that needs its filter's results, or that an ordinary attempt would first refuse
/// or register again. Its group may have been changed or deleted while it waited.
fn is_eligible(cx: &mut Context, state: &State, pop: &PendingPop) -> bool {
    let request = &pop.request;
    let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &request.target else {
        return false;
    };
    let names = (request.tenant, queue.as_str());
    if pop.filtered_since.is_some()
        || cx.overlay.is_filter_changing(names, &request.group)
        || cx.overlay.filter(state, names, &request.group).is_some()
    {
        return false;
    }
    cx.overlay.subscription(state, request.tenant, queue, &request.group).is_some()
        || matches!(request.target, PopTarget::Partition { .. })
            && declared::check(cx, state, request, queue).is_ok()
}

fn waited_for(cx: &mut Context, state: &State, draft: &Draft<'_>) -> BTreeMap<QueueNumber, Waited> {
    let mut created = BTreeMap::new();
    for effect in draft.effects() {
        if let Effect::PartitionCreate(create) = effect
            && let Some(queue) = state.queue(create.tenant, &create.queue)
            && !cx.engine.waiting_on(queue.tenant, &queue.name).is_empty()
        {
            let row = Partition::new(queue.number, create);
            cx.engine.note_created(cx.plans.current(), create.id, row);
            created.insert(create.id, queue.number);
        }
    }
    let mut queues: BTreeMap<QueueNumber, Waited> = BTreeMap::new();
    for append in draft.appends() {
        let applied = state.partition(append.id).map(|row| row.queue);
        let Some(number) = applied.or_else(|| created.get(&append.id).copied()) else { continue };
        let waited = queues.entry(number).or_insert_with(|| {
            let queue = state.queue_by_number(number);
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
