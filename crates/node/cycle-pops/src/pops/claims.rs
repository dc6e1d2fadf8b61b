//! What a pop takes: claim partitions, read them, and turn what was read into leases.

use queen_api::{
    BATCH_DEFAULT, CallError, Chosen, MESSAGE_JSON_MAX, PARTITIONS_DEFAULT, PopRequest, PopTarget,
    escaped_len,
};
use queen_cycle_core::{ClaimData, LastOf, PopGranted, Ready, Round, Table};
use queen_cycle_jobs::expiry::{self, Expiries};
use queen_cycle_jobs::only_delivery;
use queen_lookup::{ClaimAnswer, ClaimLookup, ClaimRead, ClaimRoom, FilterRead, Lookup, Weight};
use queen_planner::consume::{ClaimRequest, Delivered, EngineGroup, LeaseTerms, Taken};
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::consume::{Claim, ClaimFrom, Start};
use queen_planner_ingest::overlay::QueueView;
use queen_qlog::{Damage, StoredRecord};

use super::{PendingPop, Pops, conflates, is_recommended, start_of};

/// Partitions of one pop at most, where each gives one message.
const CONFLATED_MAX: u32 = 1000;
/// Partitions of one pop at most, as the autopilot chooses.
const AUTOPILOT_PARTITIONS_MAX: usize = 64;
/// Messages of one pop, as the autopilot chooses.
const AUTOPILOT_BATCH: std::ops::RangeInclusive<u64> = 100..=1000;
/// The autopilot gives a consumer work for a fifth of a second.
const AUTOPILOT_PER_SECOND: u64 = 5;
/// Rounds of claiming and reading for one pop in one plan. It continues in the next.
const ATTEMPTS_MAX: usize = 1024;
/// Seconds of a lease by labels that names no length, unless the queue has the recommended preset.
const LABELS_LEASE_S: i32 = 60;

/// A partition that a pop has reserved, and what was read of it.
pub(super) struct PendingClaim {
    pub(super) group: EngineGroup,
    pub(super) claim: Claim,
    /// Whether its messages may be encrypted.
    sealed: bool,
    read: Read,
}

impl PendingPop {
    /// Where its group starts, if that has no subscription.
    pub(super) fn pinned_start(&self) -> Start {
        match start_of(&self.request.subscribe) {
            // Messages that are pushed while it waits are after its start, also in a new partition.
            Start::End => Start::From(self.since),
            other => other,
        }
    }
}

impl PendingClaim {
    /// A claim of messages that this plan appends.
    pub(super) fn read_already(
        group: EngineGroup,
        claim: Claim,
        read: ClaimRead,
        sealed: bool,
    ) -> Self {
        Self { group, claim, sealed, read: Read::Done(Some(Ok(read))) }
    }
}

/// How far the reading of a claim is.
enum Read {
    /// The disk is asked.
    Awaited,
    Done(ClaimAnswer),
}

pub(super) enum Attempt {
    /// Answered, or waiting for the disk or the next plan.
    Taken,
    /// Nothing was there.
    Nothing,
}

/// How much a pop takes.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) messages: u32,
    pub(super) partitions: u32,
    pub(super) conflates: bool,
}

impl Pops {
    /// Tries to claim for a pop.
    pub(super) fn attempt(&mut self, round: &mut Round<'_>, token: u64) -> Attempt {
        // A claimed partition may turn out to have nothing deliverable yet, while the next one has.
        let is_cut_short = match (0..ATTEMPTS_MAX).find_map(|_| self.attempt_once(round, token)) {
            Some(Attempt::Taken) => return Attempt::Taken,
            Some(Attempt::Nothing) => false,
            None => true,
        };
        let is_unfinished = self.pending.get(&token).is_some_and(|pop| {
            let takes_any = !matches!(pop.request.target, PopTarget::Partition { .. });
            pop.deadline > round.now
                && (is_cut_short
                    || takes_any
                        && pop.groups.iter().any(|group| round.engine.was_cut_short(*group)))
        });
        if !is_unfinished {
            return Attempt::Nothing;
        }
        self.unpark(token);
        self.unfinished.push(token);
        Attempt::Taken
    }

    /// `None` if partitions were claimed, and none of them had a deliverable message.
    fn attempt_once(&mut self, round: &mut Round<'_>, token: u64) -> Option<Attempt> {
        let state = round.state;
        if self.answer_if_outdated(round, token) || self.refuse_if_undeclared(round, token) {
            return Some(Attempt::Taken);
        }
        // Out of the table while it is worked on; nothing below looks for it there.
        let Some(mut pop) = self.pending.remove(&token) else { return Some(Attempt::Taken) };
        // A caller that has just left still claims. `grant` gives the claims back, which wakes the next waiter.
        if let PopTarget::Queue(queue) = &pop.request.target {
            // The group may have been deleted, with its queue or alone, while the pop was parked.
            let plan = round.plan;
            let terms = pop.terms();
            let mut catalog = Catalog { state, overlay: round.overlay, plan };
            let names = (pop.request.tenant, queue.as_str());
            let entered = catalog.register(&mut round.draft, names, &pop.request.group, terms);
            debug_assert!(entered.is_ok(), "its names were checked when it arrived");
        }
        let claims = self.claim(round, token, &mut pop);
        let (takes_frames, budget) = (pop.request.frames, self.budget_of(&pop.request));
        self.pending.insert(token, pop);
        if claims.is_empty() {
            return Some(Attempt::Nothing);
        }
        self.unpark(token);
        let held = read_or_ask(round, token, takes_frames, budget, claims);
        let is_complete = held.last().is_some_and(|last| matches!(last.read, Read::Done(_)));
        for held in held.iter().take_while(|_| !is_complete) {
            round.engine.offer_beside(state, (held.claim.partition, held.group));
        }
        if let Some(pop) = self.pending.get_mut(&token) {
            pop.claims = held;
        }
        (!is_complete || matches!(self.grant(round, token), Attempt::Taken))
            .then_some(Attempt::Taken)
    }

    /// Reserves what a pop may take.
    fn claim(
        &mut self,
        round: &mut Round<'_>,
        token: u64,
        pop: &mut PendingPop,
    ) -> Vec<(EngineGroup, Claim)> {
        let state = round.state;
        let mut groups = pop.groups.clone();
        if groups.len() > 1 {
            self.rotation.order(round.engine, &mut groups);
        }
        let mut claims: Vec<(EngineGroup, Claim)> = Vec::new();
        let mut left: Option<Sizes> = None;
        for group in groups {
            let sizes = self.sizes(round, group, pop);
            let request = &pop.request;
            let now_left = *left.get_or_insert(sizes);
            if now_left.messages == 0 || now_left.partitions == 0 {
                break;
            }
            let (tenant, name, _) = round.engine.names(group);
            let view = round.overlay.queue(state, tenant, &name).filter(|view| !view.in_flight);
            let is_changing = round.overlay.is_filter_changing((tenant, &name), &request.group);
            let Some(queue) = view.filter(|_| !is_changing) else { continue };
            let asked = ClaimRequest {
                token,
                messages_max: now_left.messages,
                partitions_max: now_left.partitions,
                queue,
                now: round.now,
                pinned_start: pop.pinned_start(),
                conflates: sizes.conflates,
            };
            let found = match &request.target {
                PopTarget::Queue(_) | PopTarget::Labels { .. } => {
                    let asked = pop.claimant(&asked);
                    round.engine.claim_any(state, round.overlay, group, asked, pop.per_partition)
                }
                PopTarget::Partition { queue, partition } => {
                    let queue = state.queue(request.tenant, queue);
                    let id = queue.and_then(|queue| state.partition_named(queue, partition));
                    let messages_max = asked.messages_max.min(pop.per_partition);
                    let asked = ClaimRequest { messages_max, ..asked };
                    let asked = pop.claimant(&asked);
                    let claim = id.and_then(|id| {
                        round.engine.claim_pinned(state, round.overlay, group, id, asked)
                    });
                    claim.into_iter().collect()
                }
            };
            let is_counted = pop.parked && matches!(request.target, PopTarget::Queue(_));
            let slots =
                self.waiters.slots(group).saturating_add(if is_counted { 0 } else { pop.slots() });
            let filled: u32 = found.iter().map(Claim::slots).sum();
            round.engine.note_free_slots(group, slots.saturating_sub(filled));
            if let [claim] = &found[..]
                && round.engine.is_claim_isolated(state, group, token, claim)
            {
                if !claims.is_empty() {
                    round.engine.give_back(state, group, token, claim);
                    break;
                }
                left = Some(Sizes { messages: 0, ..now_left });
            }
            if let Some(left) = &mut left {
                let messages: u32 = found.iter().map(|claim| claim.messages_max).sum();
                left.messages -= messages.min(left.messages);
                left.partitions -= filled.min(left.partitions);
            }
            claims.extend(found.into_iter().map(|claim| (group, claim)));
        }
        if let Some((first, _)) = claims.first().filter(|_| pop.groups.len() > 1) {
            self.rotation.served_first(round.engine, *first);
        }
        claims
    }

    /// How much a pop takes from a group: as asked, as the defaults say, or as the autopilot chooses.
    pub(super) fn sizes(
        &mut self,
        round: &mut Round<'_>,
        group: EngineGroup,
        pop: &mut PendingPop,
    ) -> Sizes {
        let request = &pop.request;
        let conflates = conflates(round, group, request);
        if conflates {
            let messages = request.batch.unwrap_or(BATCH_DEFAULT);
            let partitions = request.partitions.unwrap_or(messages.min(CONFLATED_MAX));
            return Sizes { messages, partitions, conflates };
        }
        if request.autopilot && matches!(request.target, PopTarget::Queue(_)) {
            let chosen = self.choose(round, group, request);
            pop.chosen = Some(chosen);
            let Chosen { batch, partitions } = chosen;
            return Sizes { messages: batch, partitions, conflates };
        }
        Sizes {
            messages: request.batch.unwrap_or(BATCH_DEFAULT),
            partitions: request.partitions.unwrap_or(PARTITIONS_DEFAULT),
            conflates,
        }
    }

    /// An even share of what is ready, and work for a fraction of a second.
    fn choose(
        &mut self,
        round: &mut Round<'_>,
        group: EngineGroup,
        request: &PopRequest,
    ) -> Chosen {
        let load = round.engine.load(round.state, round.overlay, group);
        let asking = self.popping.get(&group).copied().unwrap_or(0) as usize;
        // A consumer at work comes back: what is ready is shared with it too.
        let consumers = (asking + load.holders).max(1);
        let share = load.ready.div_ceil(consumers).clamp(1, AUTOPILOT_PARTITIONS_MAX);
        let work = load.drain_rate / AUTOPILOT_PER_SECOND;
        let work = work.clamp(*AUTOPILOT_BATCH.start(), *AUTOPILOT_BATCH.end());
        Chosen {
            batch: request.batch.unwrap_or(u32::try_from(work).unwrap_or(u32::MAX)),
            partitions: request.partitions.unwrap_or(u32::try_from(share).unwrap_or(1)),
        }
    }

    /// Continues a pop whose claims a lookup thread has read (C2).
    pub fn claims_read(
        &mut self,
        round: &mut Round<'_>,
        token: u64,
        reads: Vec<(usize, ClaimAnswer)>,
    ) {
        let Some(pop) = self.pending.get_mut(&token) else { return };
        if reads.iter().any(|(_, read)| matches!(read, Some(Ok(read)) if read.needs_decryption())) {
            return self.read_again_for_json(round, token);
        }
        for (at, read) in reads {
            if let Some(held) = pop.claims.get_mut(at) {
                held.read = Read::Done(read);
            }
        }
        if matches!(self.grant(round, token), Attempt::Nothing)
            && matches!(self.attempt(round, token), Attempt::Nothing)
        {
            self.park_or_answer(round, token);
        }
    }

    /// A pop that asked for frames met an encrypted message, or headers. Messages are larger as JSON, so all its claims are selected again.
    fn read_again_for_json(&mut self, round: &mut Round<'_>, token: u64) {
        let Some(mut pop) = self.pending.remove(&token) else { return };
        let room = ClaimRoom::new(self.budget_of(&pop.request), pop.claims.len());
        let claims = pop.claims.iter_mut().enumerate().map(|(at, held)| {
            (held.sealed, held.read) = (true, Read::Awaited);
            let weight = json_weight(round, held.group, &held.claim);
            ClaimLookup { at, claim: held.claim, sealed: true, weight }
        });
        let claims = claims.collect();
        round.lookups.push(Lookup::Claims { pop: token, claims, room });
        self.pending.insert(token, pop);
    }

    /// Turns the read claims of a pop into its answer.
    pub(super) fn grant(&mut self, round: &mut Round<'_>, token: u64) -> Attempt {
        let Some(pop) = self.pending.get_mut(&token) else { return Attempt::Taken };
        let mut claims = std::mem::take(&mut pop.claims);
        let gone = pop.reply.is_closed();
        let damaged = claims.iter().find_map(|held| damage_of(round, held));
        // What stands before it is delivered all the same.
        let ahead = claims.iter().find_map(|held| match &held.read {
            Read::Done(Some(Ok(read))) => read.damage.clone(),
            _ => None,
        });
        // A partition that cannot be read fails its own pops, and does not keep others from being served. One that had no
        // room in the answer is for the next pop.
        let is_lost =
            |held: &mut PendingClaim| gone || !matches!(held.read, Read::Done(Some(Ok(_))));
        for held in claims.extract_if(.., is_lost) {
            round.engine.give_back(round.state, held.group, token, &held.claim);
        }
        if gone {
            self.forget_pop(round, token);
            return Attempt::Taken;
        }
        let mut granted = self.grant_claims(round, token, claims);
        round.lookups.note_damage(damaged.clone().or(ahead));
        if granted.claims.is_empty() {
            let Some(damaged) = damaged else { return Attempt::Nothing };
            if let Some(pop) = self.forget_pop(round, token) {
                round.respond_unconfirmed(pop.reply, Err(CallError::Internal(damaged.text)));
            }
            return Attempt::Taken;
        }
        if let Some(pop) = self.forget_pop(round, token) {
            let is_allowed =
                |group: &EngineGroup| round.engine.allows_spare_leases(round.state, *group);
            granted.allows_spares = pop.request.takes_spares
                && granted.lease.is_some()
                && pop.groups.iter().all(is_allowed);
            round.plans.after_this(Ready::Pop(token, Box::new(granted), pop.reply));
        }
        Attempt::Taken
    }

    fn grant_claims(
        &mut self,
        round: &mut Round<'_>,
        token: u64,
        claims: Vec<PendingClaim>,
    ) -> PopGranted {
        let state = round.state;
        let mut granted = PopGranted::default();
        let Some(pop) = self.pending.get(&token) else { return granted };
        granted.chosen = pop.chosen;
        let commits = pop.request.commit_on_delivery;
        let (asked_s, holder) = (pop.request.lease_seconds, pop.request.holder.clone());
        let by_labels = matches!(pop.request.target, PopTarget::Labels { .. });
        let now = round.now;
        granted.lease = (!commits).then(|| pop.request.lease.unwrap_or_else(|| round.draft.mint()));
        granted.claims.reserve_exact(claims.len());
        let (mut last, mut separate_ids) = (LastOf::default(), Table::default());
        let mut has_lone_job = false;
        for PendingClaim { group, claim, sealed, read } in claims {
            let Read::Done(Some(Ok(ClaimRead { mut delivered, records, .. }))) = read else {
                continue;
            };
            let view = last.get(group, || view_of(round, group));
            if claim.is_separate && !delivered.hashes.is_empty() {
                // An ack names its job by ID, so a lease must not have one twice in a line.
                let mut ids = delivered.hashes.iter().map(|hash| (claim.partition, *hash));
                let repeated = ids.position(|id| separate_ids.insert(id, ()).is_some());
                delivered.hashes.truncate(repeated.unwrap_or(usize::MAX));
                if delivered.hashes.is_empty() {
                    round.engine.give_back(state, group, token, &claim);
                    continue;
                }
            } else if !commits {
                delivered.end_before_repeated_id();
            }
            let (delay_us, own_s) = view.map_or((0, 1), |view| (view.delay_us, view.lease_time_s));
            let takes_own = !by_labels || {
                let (tenant, queue, _) = round.engine.names(group);
                is_recommended(round, tenant, &queue)
            };
            let lease_s = asked_s.unwrap_or(if takes_own { own_s } else { LABELS_LEASE_S }).max(1);
            let terms = match granted.lease {
                Some(id) => LeaseTerms::Lease { id, expires: now.plus_seconds(lease_s.into()) },
                None => LeaseTerms::Commit,
            };
            let terms = (now, delay_us, terms);
            let is_alone = !commits
                && view.is_some_and(|view| view.delivers_once)
                && only_delivery::isolate_job(&mut delivered, &records);
            if has_lone_job || is_alone && !granted.claims.is_empty() {
                round.engine.give_back(state, group, token, &claim);
                continue;
            }
            let Expiries { expired, start_within_us } =
                expiry::apply(round, (claim.partition, group), &mut delivered, &records, !commits);
            let taken = round.engine.grant_unless_expired(
                state,
                (group, token),
                &claim,
                &delivered,
                terms,
                expired,
            );
            if let Taken::Granted(grant) = taken {
                delivered.hashes.truncate(grant.messages);
                granted.sealed |= sealed;
                has_lone_job = is_alone;
                granted.start_within_us =
                    granted.start_within_us.into_iter().chain(start_within_us).min();
                if let ClaimFrom::Newest { .. } = claim.from {
                    granted.has_newest = true;
                    granted.conflates |= conflates(round, group, &pop.request);
                }
                if grant.passed_over > 0
                    && let Some(row) = state.partition(claim.partition)
                {
                    round.tallies.conflated(row.queue, grant.passed_over);
                }
                let name = round.engine.partition_name(state, claim.partition).unwrap_or_default();
                let data = claim_data(name, (group, &claim), &delivered, records, grant.attempt);
                self.retries.log_if_stuck(round, &data);
                granted.claims.push(data);
            }
        }
        if let Some((lease, holder)) = granted.lease.zip(holder) {
            round.engine.name_holder(lease, &holder);
        }
        granted
    }
}

/// Reads the claims of a pop from memory, and leaves those from the first that cannot be read so to a lookup thread.
fn read_or_ask(
    round: &mut Round<'_>,
    token: u64,
    takes_frames: bool,
    budget: u64,
    claims: Vec<(EngineGroup, Claim)>,
) -> Vec<PendingClaim> {
    let offsets_of = |(group, claim): &(EngineGroup, Claim)| {
        round.engine.offsets_claimed_by(*group, token, claim)
    };
    // The records of a filtered group hold other messages too, so its matches are always copied out of them.
    let is_filtered =
        round.state.catalog().has_filters() && claims.iter().any(|it| offsets_of(it).is_some());
    let offsets = if is_filtered { claims.iter().map(offsets_of).collect() } else { Vec::new() };
    // As `PopGranted::can_be_framed` will have it.
    let is_newest = |claim: &Claim| matches!(claim.from, ClaimFrom::Newest { .. });
    let is_framed =
        takes_frames && !is_filtered && !claims.iter().any(|(_, claim)| is_newest(claim));
    let (has_key, mut last) = (round.reader.vault().has_key(), LastOf::default());
    let asked = claims.iter().enumerate().map(|(at, &(group, claim))| {
        let (encrypts, fields) =
            last.get(group, || (encrypts(round, group), json_fields(round, group)));
        let weight = if is_framed { Weight::Stored } else { weight_of(round, fields, &claim) };
        ClaimLookup { at, claim, sealed: has_key || encrypts || is_filtered, weight }
    });
    let mut asked: Vec<ClaimLookup> = asked.collect();
    let mut room = ClaimRoom::new(budget, claims.len());
    let read = round.reader.try_claims(&asked, &offsets, &mut room, round.lookups.allowance());
    let (done, mut read) = (read.len(), read.into_iter());
    let held = claims.into_iter().zip(&asked).map(|((group, claim), asked)| {
        let read = read.next().map_or(Read::Awaited, Read::Done);
        PendingClaim { group, claim, sealed: asked.sealed && !is_framed, read }
    });
    let held = held.collect();
    asked.drain(..done);
    if is_filtered && !asked.is_empty() {
        let claims = asked.into_iter().zip(offsets.into_iter().skip(done)).collect();
        round.lookups.push_filtered(FilterRead::Claims { pop: token, claims, room });
    } else if !asked.is_empty() {
        round.lookups.push(Lookup::Claims { pop: token, claims: asked, room });
    }
    held
}

/// What a message of a claim counts in a JSON answer, which names group and partition with each.
pub(super) fn json_weight(round: &Round<'_>, group: EngineGroup, claim: &Claim) -> Weight {
    weight_of(round, json_fields(round, group), claim)
}

/// The part of that which is the same for all partitions.
fn json_fields(round: &Round<'_>, group: EngineGroup) -> u64 {
    let (_, _, name) = round.engine.names(group);
    MESSAGE_JSON_MAX + escaped_len(&*name)
}

/// The applied queue of a group, with the options as planned.
pub(super) fn view_of(round: &Round<'_>, group: EngineGroup) -> Option<QueueView> {
    let (tenant, queue, _) = round.engine.names(group);
    round.overlay.queue(round.state, tenant, &queue).filter(|view| !view.in_flight)
}

/// Whether a group's queue asks for encryption.
fn encrypts(round: &Round<'_>, group: EngineGroup) -> bool {
    view_of(round, group).is_some_and(|view| view.encryption_enabled)
}

/// What is wrong with a claim, for the consumer and for the operator.
fn damage_of(round: &Round<'_>, held: &PendingClaim) -> Option<Damage> {
    let Read::Done(Some(Err(error))) = &held.read else { return None };
    let row = round.state.partition(held.claim.partition);
    if row.is_none_or(|row| row.log_start() > held.claim.start) {
        // Removed while it was read; what could not be read is not there any more.
        return None;
    }
    let (_, queue, _) = round.engine.names(held.group);
    let partition = row.map_or("", |row| round.state.partition_name(row));
    let text = format!("queue {queue}, partition {partition}: {error}");
    Some(Damage { text, ..error.into() })
}

fn weight_of(round: &Round<'_>, fields: u64, claim: &Claim) -> Weight {
    let partition =
        round.engine.partition_name(round.state, claim.partition).map_or(0, escaped_len);
    Weight::Json { fields: fields + partition }
}

fn claim_data(
    name: &str,
    (group, claim): (EngineGroup, &Claim),
    delivered: &Delivered,
    records: Vec<StoredRecord>,
    attempt: u32,
) -> ClaimData {
    ClaimData {
        group,
        partition: claim.partition,
        name: name.into(),
        attempt,
        first: delivered.first,
        count: delivered.hashes.len(),
        records,
    }
}
