//! Messages that go to a waiting pop with the entry that stores them.
//!
//! A waiting pop takes the messages that this plan appends, if they are next for its group. The
//! messages, the lease and the cursor are then one entry and one sync, and so is a new partition.
//! Anything that is not handed over here is claimed as usual once the entry is applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use queen_api::PopTarget;
use queen_cycle_core::Round;
use queen_cycle_jobs::expiry;
use queen_lookup::{ClaimRead, ClaimRoom, Reader, Weight};
use queen_model::{Append, AppendPayload, Effect};
use queen_model::{DeliveryEffect, ExtensionEffect};
use queen_planner::consume::{ClaimRequest, EngineGroup};
use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_planner_ingest::overlay::QueueView;
use queen_qlog::StoredRecord;
use queen_record::compress::has_headers;
use queen_record::ids::{EntryIndex, Offset, PartitionId};
use queen_state::{Partition, QueueNumber};
use smallvec::SmallVec;

use super::claims::{Attempt, PendingClaim, json_weight, view_of};
use super::waiters::Place;
use super::{PendingPop, Pops, declared};

/// What a plan appends to one partition.
struct Appended {
    partition: PartitionId,
    records: Vec<StoredRecord>,
}

impl Appended {
    fn first(&self) -> Offset {
        self.records.first().map_or(Offset(0), |record| record.base)
    }

    fn end(&self) -> Offset {
        Offset(self.first().0 + self.count())
    }

    /// Without the records that earlier pops have taken of a line.
    fn records_of(&self, claim: &Claim) -> &[StoredRecord] {
        let ClaimFrom::Offset(from) = claim.from else { return &self.records };
        let taken = self.records.partition_point(|it| it.base.0 + u64::from(it.count) <= from.0);
        let rest = self.records.split_at(taken).1;
        rest.split_at(rest.partition_point(|it| it.base.0 < from.0 + u64::from(claim.messages_max)))
            .0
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
struct Recipient {
    group: EngineGroup,
    queue: QueueView,
}

/// The claims of one pop so far.
struct Response {
    claims: Vec<PendingClaim>,
    room: ClaimRoom,
    is_framed: bool,
}

impl Response {
    /// Adds a claim, and returns the number of its messages. `None` if the response or the plan's
    /// allowance has no room for it, or if it is unreadable or expired, which its next claim finds.
    fn add(
        &mut self,
        round: &Round<'_>,
        to: Recipient,
        claim: Claim,
        records: &[StoredRecord],
    ) -> Option<usize> {
        let allowance = round.lookups.allowance();
        // The queue's option may have changed since the push was prepared, so the frames decide.
        let is_encrypted = (round.reader.vault().has_key() || to.queue.encryption_enabled)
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
            if self.is_framed { Weight::Stored } else { json_weight(round, to.group, &claim) };
        let mut read = ClaimRead::of(&claim, records.to_vec(), weight, &mut self.room).ok()??;
        if is_encrypted {
            read = round.reader.try_decrypt(&claim, read, allowance)?.ok()?;
        }
        // An expired job is given up from the log, which does not have it yet.
        let key = (claim.partition, to.group);
        if !expiry::apply(round, key, &mut read.delivered, &read.records, false).expired.is_empty()
        {
            return None;
        }
        let count = read.delivered.hashes.len();
        self.claims.push(PendingClaim::read_already(to.group, claim, read, is_encrypted));
        Some(count)
    }
}

impl Pops {
    /// Gives the messages that this plan appends to the pops that wait for them.
    pub fn hand_over_appended(&mut self, round: &mut Round<'_>) {
        if self.waiters.len() == 0 && self.riding.is_empty() {
            return;
        }
        for waited in waited_for(round).into_values() {
            for group in waited.groups {
                let Some(queue) = view_of(round, group) else { continue };
                let to = Recipient { group, queue };
                let mut all: Vec<&Appended> = waited.appended.iter().collect();
                // A line can have a job for each waiting pop.
                while self.hand_over_once(round, to, &all) {
                    all.retain(|it| {
                        round.engine.has_appended_rest((it.partition, group), it.end())
                    });
                }
            }
        }
        while let Some((_, token)) = self.riding.pop() {
            self.park_or_answer(round, token);
        }
    }

    /// Offers each of these partitions to one pop. Returns whether any pop has got its response.
    fn hand_over_once(
        &mut self,
        round: &mut Round<'_>,
        to: Recipient,
        mut left: &[&Appended],
    ) -> bool {
        let before = self.pending.len();
        while !left.is_empty() {
            let seen = self.hand_over(round, to, left);
            left = left.get(seen.max(1)..).unwrap_or_default();
        }
        self.pending.len() < before
    }

    /// A rider's pop that found nothing stays for the hand-over. It goes before the long polls,
    /// which then need not be repeated.
    pub(super) fn ride_or_answer(&mut self, round: &mut Round<'_>, token: u64) {
        let pop =
            self.pending.get(&token).filter(|pop| pop.request.may_wait && !round.draft.is_empty());
        if let Some(Place::Group(group)) = pop.and_then(PendingPop::place) {
            round.engine.set_waiting(group, true);
            self.riding.push((group, token));
        } else {
            self.park_or_answer(round, token);
        }
    }

    /// Gives the first of `left`, and what follows as far as one pop may take it, to whoever has waited longest; returns how many
    /// partitions the group needs no other pop for.
    fn hand_over(&mut self, round: &mut Round<'_>, to: Recipient, left: &[&Appended]) -> usize {
        if self.waiters.has_pinned()
            && let Some(next) = left.get(..1)
            && let Some(name) =
                next.first().and_then(|it| round.engine.partition_name(round.state, it.partition))
        {
            let place = Place::Partition(to.group, name.into());
            if let Some(token) = self.first_waiter(round, &place)
                && let (1.., seen) = self.give(round, token, to, next)
            {
                return seen;
            }
        }
        if let Some(at) = self.riding.iter().position(|(group, _)| *group == to.group)
            && let Some(&(_, token)) = self.riding.get(at)
            && let (1.., seen) = self.give(round, token, to, left)
        {
            self.riding.remove(at);
            return seen;
        }
        match self.first_waiter(round, &Place::Group(to.group)) {
            Some(token) => self.give(round, token, to, left).1,
            None => left.len().min(if self.waiters.has_pinned() { 1 } else { usize::MAX }),
        }
    }

    /// Who has waited longest at a place and is still there.
    pub(super) fn first_waiter(&mut self, round: &mut Round<'_>, place: &Place) -> Option<u64> {
        while let Some(token) = self.waiters.first(place) {
            if self.pending.get(&token).is_some_and(|pop| !pop.reply.is_closed()) {
                return Some(token);
            }
            self.forget_pop(round, token)?;
        }
        None
    }

    /// Gives a pop what it may take; returns of how many partitions, and how many were looked at.
    fn give(
        &mut self,
        round: &mut Round<'_>,
        token: u64,
        to: Recipient,
        appended: &[&Appended],
    ) -> (usize, usize) {
        if self.pending.get(&token).is_some_and(|pop| !is_eligible(round, pop)) {
            return (0, appended.len());
        }
        let group = to.group;
        // Out of the table while it is worked on; nothing below looks for it there.
        let Some(mut pop) = self.pending.remove(&token) else { return (0, 0) };
        let sizes = self.sizes(round, group, &mut pop);
        let (is_framed, mut slots) = (pop.request.frames, sizes.partitions);
        let room = ClaimRoom::new(self.response_bytes_max, appended.len().min(slots as usize));
        let mut response = Response { claims: Vec::new(), room, is_framed };
        let (mut seen, mut messages) = (0, sizes.messages);
        for next in appended {
            if messages == 0 || slots == 0 {
                break;
            }
            // A line leaves a slot for each partition after it.
            let later = u32::try_from(appended.len() - seen - 1).unwrap_or(u32::MAX);
            let is_line = round.state.partition(next.partition).is_some_and(Partition::is_line);
            let separates =
                is_line && pop.request.separates_jobs && !pop.request.commit_on_delivery;
            let asked = ClaimRequest {
                token,
                messages_max: if separates { messages } else { messages.min(pop.per_partition) },
                partitions_max: slots.saturating_sub(later).max(1),
                queue: to.queue,
                now: round.now,
                pinned_start: pop.pinned_start(),
                conflates: sizes.conflates,
            };
            let (key, what) = ((next.partition, group), (next.first(), next.count()));
            let asked = pop.claimant(&asked);
            let Some(claim) =
                round.engine.claim_appended(round.state, round.overlay, key, what, asked)
            else {
                seen += 1;
                continue;
            };
            let is_alone =
                is_line && round.engine.is_claim_isolated(round.state, group, token, &claim);
            let fits = !is_alone || response.claims.is_empty();
            let Some(count) =
                fits.then(|| response.add(round, to, claim, next.records_of(&claim))).flatten()
            else {
                round.engine.give_back(round.state, group, token, &claim);
                break;
            };
            seen += 1;
            slots = if is_alone { 0 } else { slots.saturating_sub(claim.slots()) };
            messages -= u32::try_from(count).unwrap_or(0).min(messages);
        }
        self.pending.insert(token, pop);
        let given = response.claims.len();
        if given > 0 {
            self.unpark(token);
            if let Some(pop) = self.pending.get_mut(&token) {
                pop.claims = response.claims;
            }
            if matches!(self.grant(round, token), Attempt::Nothing) {
                self.park_or_answer(round, token);
            }
        }
        (given, seen)
    }
}

/// False for a pop that needs its filter's results, or that an ordinary attempt would first refuse
/// or register again. Its group may have been changed or deleted while it waited.
fn is_eligible(round: &mut Round<'_>, pop: &PendingPop) -> bool {
    let request = &pop.request;
    let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &request.target else {
        return false;
    };
    let names = (request.tenant, queue.as_str());
    if pop.filtered_since.is_some()
        || round.overlay.is_filter_changing(names, &request.group)
        || round.overlay.filter(round.state, names, &request.group).is_some()
    {
        return false;
    }
    round.overlay.subscription(round.state, request.tenant, queue, &request.group).is_some()
        || matches!(request.target, PopTarget::Partition { .. })
            && declared::check(round, request, queue).is_ok()
}

fn waited_for(round: &mut Round<'_>) -> BTreeMap<QueueNumber, Waited> {
    let state = round.state;
    let mut created = BTreeMap::new();
    for effect in round.draft.effects() {
        if let Effect::PartitionCreate(create) = effect
            && let Some(queue) = state.queue(create.tenant, &create.queue)
            && !round.engine.waiting_on(queue.tenant, &queue.name).is_empty()
        {
            let row = Partition::new(queue.number, create);
            round.engine.note_created(round.plan, create.id, row);
            created.insert(create.id, queue.number);
        }
        // The delivery rule sees only the traits that are applied.
        if let Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Traits { id, .. })) =
            effect
        {
            round.engine.withhold(round.plan, *id);
        }
    }
    let mut queues: BTreeMap<QueueNumber, Waited> = BTreeMap::new();
    for append in round.draft.appends() {
        let applied = state.partition(append.id).map(|row| row.queue);
        let Some(number) = applied.or_else(|| created.get(&append.id).copied()) else { continue };
        let waited = queues.entry(number).or_insert_with(|| {
            let queue = state.queue_by_number(number);
            let groups = queue.map(|queue| round.engine.waiting_on(queue.tenant, &queue.name));
            let groups = groups.into_iter().flatten().copied().collect();
            Waited { groups, appended: Vec::new(), at: BTreeMap::new() }
        });
        if waited.groups.is_empty() {
            continue;
        }
        let Some(record) = record_of(append, EntryIndex(round.plan)) else { continue };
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
