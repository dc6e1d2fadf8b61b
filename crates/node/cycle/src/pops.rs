//! Pops in the cycle: register, claim, read, grant; or wait.

mod appended;
mod claims;
mod declared;
mod filtered;
mod groups;
mod lease_ids;
mod rotation;
mod waiters;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use queen_api::{CallError, Chosen, PopRequest, PopTarget, QuietClaimed, Subscribe};
use queen_lookup::Reader;
use queen_model::Preset;
use queen_planner::consume::{EngineGroup, NextPop};
use queen_planner_ingest::catalog::GroupTerms;
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Draft;
use queen_qlog::StoredRecord;
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::State;
use smallvec::SmallVec;

use super::{Context, Ready, Reply, Table};
pub(super) use appended::record_of;
use claims::{Attempt, PendingClaim};
use filtered::enter_filtered;
use filtered::filtered_since;
use groups::enter;
use lease_ids::LeaseIds;
use rotation::Rotation;
use waiters::{Place, Waiters};

/// Answered pops that can still be taken back.
const HANDED_OUT_MAX: usize = 4096;

/// What a pop was granted; no claim means nothing.
#[derive(Debug, Default)]
pub struct PopGranted {
    /// `None` with commit at delivery.
    pub lease: Option<Uuid>,
    /// One per partition.
    pub claims: Vec<ClaimData>,
    /// Whether records of it may hold encrypted payloads.
    pub sealed: bool,
    /// Whether the group's policy is to deliver only the newest message.
    pub conflates: bool,
    /// What the autopilot chose.
    pub chosen: Option<Chosen>,
    /// See [`queen_api::PopAnswer::allows_spares`].
    pub allows_spares: bool,
}

impl PopGranted {
    /// Whether the records can be handed on whole: they may hold more than was granted, and it must be plain and without headers.
    pub fn can_be_framed(&self) -> bool {
        let mut records = self.claims.iter().flat_map(|claim| &claim.records);
        !self.conflates
            && !self.sealed
            && !records.any(|it| queen_record::compress::has_headers(&it.payload, it.compressed))
    }

    /// Bytes of its records.
    pub fn stored_bytes(&self) -> usize {
        let records = self.claims.iter().flat_map(|claim| &claim.records);
        records.map(|record| record.payload.len()).sum()
    }
}

/// The messages granted from one partition, still as records.
#[derive(Debug)]
pub struct ClaimData {
    /// The engine's number of the group.
    pub group: EngineGroup,
    /// The partition.
    pub partition: PartitionId,
    /// Its name.
    pub name: Arc<str>,
    /// Delivery attempt, from 1.
    pub attempt: u32,
    /// Offset of the first granted message.
    pub first: Offset,
    /// Messages granted.
    pub count: usize,
    /// Records that hold them, and possibly more.
    pub records: Vec<StoredRecord>,
}

/// The pops that are not answered yet, and the leases of those that may not have reached their callers.
#[derive(Default)]
pub(super) struct Pops {
    pending: Table<u64, PendingPop>,
    /// Pops of each group that are waiting or under way.
    popping: Table<EngineGroup, u32>,
    rotation: Rotation,
    waiters: Waiters,
    /// Ends of parked pops.
    deadlines: BTreeSet<(Micros, u64)>,
    /// Pops that have more partitions to visit than one plan allows.
    unfinished: Vec<u64>,
    /// Pops that came with a write and found nothing, each with the last ticket that its write can have.
    behind_writes: Vec<(u64, u64)>,
    /// Such pops that may still take what this plan appends.
    riding: Vec<(EngineGroup, u64)>,
    /// Leases whose responses were not delivered.
    revoke: Vec<Uuid>,
    /// The last pops that were answered: a caller that leaves just then says so a moment later.
    handed_out: VecDeque<(u64, Uuid)>,
    lease_ids: LeaseIds,
    stopping: bool,
}

/// A pop that is not answered yet.
struct PendingPop {
    request: PopRequest,
    /// The most messages that it takes of one partition.
    per_partition: u32,
    /// The same for an unordered partition.
    per_unordered: u32,
    reply: Reply<PopGranted>,
    /// Its group on each queue that it may take from; one but for a pop by labels.
    groups: SmallVec<[EngineGroup; 1]>,
    deadline: Micros,
    /// When it arrived: where it starts when it starts "now".
    since: Micros,
    /// The plan that registered its group: an empty answer must not come before it is applied.
    registered: u64,
    parked: bool,
    claims: Vec<PendingClaim>,
    chosen: Option<Chosen>,
    /// When its group got its first filter. If that changes, the group has been deleted.
    filtered_since: Option<Micros>,
    /// The passes of its group's scan for which it still waits; `None` until it finds nothing.
    passes_left: Option<u8>,
}

impl PendingPop {
    /// Where it waits; a pop by labels does not.
    fn place(&self) -> Option<Place> {
        let group = *self.groups.first()?;
        match &self.request.target {
            PopTarget::Queue(_) => Some(Place::Group(group)),
            PopTarget::Partition { partition, .. } => {
                Some(Place::Partition(group, partition.as_str().into()))
            }
            PopTarget::Labels { .. } => None,
        }
    }

    /// How it registers its group.
    fn terms(&self) -> GroupTerms {
        terms_of(&self.request, self.since)
    }
}

fn terms_of(request: &PopRequest, since: Micros) -> GroupTerms {
    let start = start_of(&request.subscribe);
    GroupTerms { start, since, conflation: request.conflation.unwrap_or(false) }
}

impl Pops {
    pub(super) fn after_role_change(&mut self) -> Self {
        // Nothing was granted to these. Without a response, they could not be sent to the next leader.
        for (_, pop) in self.pending.drain().filter(|(_, pop)| pop.request.commit_on_delivery) {
            drop(pop.reply.send(Err(CallError::NoLeader)));
        }
        Self { stopping: self.stopping, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub(super) fn parked(&self) -> usize {
        self.waiters.len()
    }

    /// Whether a group's number must stay valid.
    pub(super) fn uses(&self, group: EngineGroup) -> bool {
        self.popping.contains_key(&group)
    }

    pub(super) fn has_work(&self, cx: &Context) -> bool {
        !self.revoke.is_empty() || !self.unfinished.is_empty() || self.waiters.any_woken(&cx.engine)
    }

    pub(super) fn next_due(&self) -> Option<Micros> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// A group starts elsewhere now. Its pops that wait for a named partition look again, because no event names that.
    pub(super) fn retry_pinned(&mut self, tenant: queen_record::ids::Tenant, group: &str) {
        let is_affected = |pop: &PendingPop| {
            let PopRequest { target, .. } = &pop.request;
            pop.parked
                && matches!(target, PopTarget::Partition { .. })
                && (pop.request.tenant, &*pop.request.group) == (tenant, group)
        };
        let pops = self.pending.iter().take_while(|_| self.waiters.has_pinned());
        let mut tokens: Vec<u64> =
            pops.filter(|(_, pop)| is_affected(pop)).map(|(token, _)| *token).collect();
        tokens.sort_unstable();
        for token in tokens {
            self.unpark(token);
            self.unfinished.push(token);
        }
    }

    /// The next plan takes back this lease (C3).
    pub(super) fn give_back(&mut self, lease: Uuid) {
        self.revoke.push(lease);
    }

    pub(super) fn hand_out(&mut self, token: u64, granted: PopGranted, reply: Reply<PopGranted>) {
        let lease = granted.lease;
        if reply.send(Ok(granted)).is_err() {
            self.revoke.extend(lease);
        } else if let Some(lease) = lease {
            if self.handed_out.len() >= HANDED_OUT_MAX {
                self.handed_out.pop_front();
            }
            self.handed_out.push_back((token, lease));
        }
    }

    pub(super) fn hand_out_quiet(
        &mut self,
        claimed: QuietClaimed,
        reply: Reply<Option<QuietClaimed>>,
    ) {
        let lease = claimed.lease;
        self.revoke.extend(reply.send(Ok(Some(claimed))).is_err().then_some(lease));
    }

    pub(super) fn pop(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        (token, mut request): (u64, PopRequest),
        reply: Reply<PopGranted>,
    ) {
        let PopRequest { lease, follows_write, .. } = request;
        if reply.is_closed() {
            return;
        }
        if lease.is_some_and(|id| self.lease_ids.is_used(id) || cx.engine.has_lease(id)) {
            return drop(reply.send(Err(CallError::Forgotten)));
        }
        if let PopTarget::Queue(queue) | PopTarget::Partition { queue, .. } = &request.target
            && request.is_default_start
            && is_recommended(cx, state, request.tenant, queue)
        {
            request.subscribe = Subscribe::All;
        }
        if let Subscribe::At(date) = &mut request.subscribe {
            *date = state.timestamp_of_date(*date);
        }
        let before = draft.is_empty();
        let since = draft.now();
        let grants = request.filter.as_deref();
        let checked = request
            .group_filter
            .as_ref()
            .map_or(Ok(()), |wanted| enter_filtered(cx, state, draft, (&request, wanted), grants));
        let entered = checked.and_then(|()| enter(cx, state, draft, &request, grants));
        let groups = match entered {
            Ok(groups) => groups,
            Err(refusal) => {
                return cx.plans.after_planned(draft, Ready::Done(refuse(reply, refusal.into())));
            }
        };
        let registered =
            if before && draft.is_empty() { cx.plans.proposed() } else { cx.plans.current() };
        let timeout_us = i64::try_from(request.timeout.as_micros()).unwrap_or(i64::MAX);
        let margin = cx.limits.pop_margin_us.min(timeout_us / 4);
        let deadline = Micros(draft.now().0.saturating_add(timeout_us - margin));
        for group in &groups {
            // What the limits allow goes first to those who have waited for it.
            self.serve_limited(cx, state, reader, draft, *group);
            *self.popping.entry(*group).or_default() += 1;
        }
        if let Some(id) = lease {
            self.lease_ids.begin(id);
        }
        // An ack completes the earlier jobs of its lease, so a worker must ask for several.
        let is_single = request.per_partition.is_none() && !request.commit_on_delivery;
        let pop = PendingPop {
            per_unordered: if is_single { 1 } else { u32::MAX },
            filtered_since: filtered_since(cx, state, &request),
            per_partition: request.per_partition.map_or(u32::MAX, |max| max.max(1)),
            passes_left: follows_write.then_some(0),
            request,
            reply,
            groups,
            deadline,
            since,
            registered,
            parked: false,
            claims: Vec::new(),
            chosen: None,
        };
        self.pending.insert(token, pop);
        match self.attempt(cx, state, reader, draft, token) {
            Attempt::Taken => {}
            Attempt::Nothing if follows_write => {
                self.behind_writes.push((token, cx.lookups.last_ticket()));
            }
            Attempt::Nothing => self.park_or_answer(cx, state, draft.now(), token),
        }
    }

    /// Gives a pop that came with a write its last attempt, once no earlier write waits for the log. A write that files a dead
    /// letter, for example, frees its partition only in a later plan.
    pub(super) fn follow_writes(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        first_waiting: impl FnOnce() -> Option<u64>,
    ) {
        if self.behind_writes.is_empty() {
            return;
        }
        let first = first_waiting().unwrap_or(u64::MAX);
        let free = self.behind_writes.partition_point(|(_, ticket)| *ticket < first);
        for (token, _) in self.behind_writes.drain(..free).collect::<Vec<_>>() {
            if matches!(self.attempt(cx, state, reader, draft, token), Attempt::Nothing) {
                self.ride_or_answer(cx, state, draft, token);
            }
        }
    }

    /// Parks a pop that found nothing, or answers it empty.
    fn park_or_answer(&mut self, cx: &mut Context, state: &State, now: Micros, token: u64) {
        let stopping = self.stopping;
        let is_behind = !cx.scans.is_idle();
        if is_behind && self.fail_if_stalled(cx, state, token) {
            return;
        }
        let awaits_scan = is_behind && self.awaits_scan(cx, token);
        let Some(pop) = self.pending.get_mut(&token) else { return };
        if (pop.request.wait || awaits_scan)
            && pop.deadline > now
            && !stopping
            && let Some(place) = pop.place()
        {
            let first = !pop.parked;
            pop.parked = true;
            let deadline = pop.deadline;
            if let Some(group) = pop.groups.first() {
                cx.engine.set_waiting(*group, true);
            }
            self.waiters.park(place, token, pop.request.shares_partitions);
            if first {
                self.deadlines.insert((deadline, token));
            }
            return;
        }
        self.answer_empty(cx, state, token);
    }

    fn answer_empty(&mut self, cx: &mut Context, state: &State, token: u64) {
        if let Some(pop) = self.forget_pop(cx, token) {
            let conflates = match (&pop.request.target, pop.groups.first()) {
                (PopTarget::Labels { .. }, _) | (_, None) => pop.request.conflation == Some(true),
                (_, Some(group)) => conflates(cx, state, *group, &pop.request),
            };
            let (registered, reply, chosen) = (pop.registered, pop.reply, pop.chosen);
            let granted = PopGranted { conflates, chosen, ..PopGranted::default() };
            let answer = Box::new(move || drop(reply.send(Ok(granted))));
            // Behind its own registration, and behind everything queued before it.
            cx.plans.after_number(registered.max(cx.plans.applied()), Ready::Done(answer));
        }
    }

    /// Offers what became ready to those who wait, longest first.
    pub(super) fn serve_woken(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
    ) {
        self.waiters.wake(&mut cx.engine);
        while draft.bytes() < cx.limits.plan_bytes_max
            && let Some((group, partition)) = self.waiters.next_woken()
        {
            if !self.serve_limited(cx, state, reader, draft, group) {
                return self.waiters.wake_again(group, partition);
            }
            let name = state.partition(partition).map(|row| state.partition_name(row));
            let pinned = name.map(|name| Place::Partition(group, name.into()));
            let places = pinned.into_iter().chain([Place::Group(group)]);
            let mut has_served = false;
            for place in places {
                let Some(token) = self.first_waiter(cx, &place) else { continue };
                if self.retry_waiter(cx, state, reader, draft, token) {
                    has_served = true;
                } else if let Some(other) =
                    self.waiters.first_sharing(&place).filter(|it| *it != token)
                    && (cx.engine.has_shared_partitions(group)
                        || cx.engine.has_spans(state, (partition, group)))
                {
                    has_served |= self.retry_waiter(cx, state, reader, draft, other);
                }
            }
            // An unordered partition can have a job for each waiting pop.
            if has_served && cx.engine.has_spans(state, (partition, group)) {
                self.waiters.wake_again(group, partition);
            }
        }
    }

    /// Serves the waiting pops of a limited group, in the scheduler's order, while its limits allow. Returns false if the plan
    /// became full first.
    pub(super) fn serve_limited(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        group: EngineGroup,
    ) -> bool {
        let mut may_take_any = true;
        while cx.engine.is_limited(group) {
            if draft.bytes() >= cx.limits.plan_bytes_max {
                return false;
            }
            let any = self.first_waiter(cx, &Place::Group(group)).filter(|_| may_take_any);
            match (cx.engine.next_pop(group, any.is_some()), any) {
                (Some(NextPop::Named(partition)), _) => {
                    let name = state.partition(partition).map(|row| state.partition_name(row));
                    let place = name.map(|name| Place::Partition(group, name.into()));
                    if let Some(token) = place.and_then(|place| self.first_waiter(cx, &place)) {
                        self.retry_waiter(cx, state, reader, draft, token);
                    }
                }
                (Some(_), Some(token)) => {
                    may_take_any = self.retry_waiter(cx, state, reader, draft, token);
                }
                _ => break,
            }
        }
        true
    }

    /// Continues the pops that the last plan had no time for.
    pub(super) fn continue_unfinished(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
    ) {
        for token in std::mem::take(&mut self.unfinished) {
            self.retry_waiter(cx, state, reader, draft, token);
        }
    }

    /// Lets a parked pop claim again; returns whether it got something.
    pub(super) fn retry_waiter(
        &mut self,
        cx: &mut Context,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        token: u64,
    ) -> bool {
        let is_taken = matches!(self.attempt(cx, state, reader, draft, token), Attempt::Taken);
        if !is_taken {
            self.park_or_answer(cx, state, draft.now(), token);
        }
        is_taken
    }

    /// Moves the deadlines of the pops that arrived up to `arrived`.
    pub(super) fn move_pop_deadlines(&mut self, arrived: Micros, by_us: i64) {
        for (token, pop) in self.pending.iter_mut().filter(|(_, pop)| pop.since <= arrived) {
            let is_queued = self.deadlines.remove(&(pop.deadline, *token));
            pop.deadline = Micros(pop.deadline.0.saturating_add(by_us));
            if is_queued {
                self.deadlines.insert((pop.deadline, *token));
            }
        }
    }

    /// Answers the parked pops whose time is up.
    pub(super) fn time_out_pops(&mut self, cx: &mut Context, state: &State, now: Micros) {
        while let Some((at, token)) = self.deadlines.first().copied()
            && at <= now
        {
            self.deadlines.pop_first();
            if self.pending.get(&token).is_some_and(|pop| pop.parked) {
                self.answer_empty(cx, state, token);
            }
        }
    }

    /// A pop's caller is gone.
    pub(super) fn abandon(&mut self, cx: &mut Context, state: &State, token: u64) {
        let Some(pop) = self.forget_pop(cx, token) else {
            // It was answered, and its caller left before it took the answer.
            let handed = self.handed_out.iter().rposition(|(of, _)| *of == token);
            if let Some((_, lease)) = handed.and_then(|at| self.handed_out.remove(at)) {
                self.revoke.push(lease);
            }
            return;
        };
        for held in &pop.claims {
            cx.engine.give_back(state, held.group, token, &held.claim);
        }
    }

    /// Answers all parked pops empty, and from now on every pop that would park.
    pub(super) fn stop_pops(&mut self, cx: &mut Context, state: &State) {
        self.stopping = true;
        let mut parked: Vec<u64> =
            self.pending.iter().filter(|(_, pop)| pop.parked).map(|(token, _)| *token).collect();
        parked.sort_unstable();
        for token in parked {
            self.answer_empty(cx, state, token);
        }
    }

    /// Takes back what was granted to callers that were gone when it was answered.
    pub(super) fn revoke_undelivered(&mut self, cx: &mut Context, state: &State) {
        for lease in std::mem::take(&mut self.revoke) {
            cx.engine.revoke_lease(state, lease);
        }
    }

    fn unpark(&mut self, token: u64) {
        if let Some(pop) = self.pending.get_mut(&token)
            && std::mem::take(&mut pop.parked)
            && let Some(place) = pop.place()
        {
            self.waiters.remove(&place, token);
        }
    }

    fn forget_pop(&mut self, cx: &mut Context, token: u64) -> Option<PendingPop> {
        let pop = self.pending.remove(&token)?;
        self.deadlines.remove(&(pop.deadline, token));
        if let Some(id) = pop.request.lease {
            self.lease_ids.end(id);
        }
        if pop.parked
            && let Some(place) = pop.place()
        {
            self.waiters.remove(&place, token);
        }
        for group in &pop.groups {
            if let Some(count) = self.popping.get_mut(group) {
                *count -= 1;
                if *count == 0 {
                    self.popping.remove(group);
                    cx.engine.set_waiting(*group, false);
                }
            }
        }
        Some(pop)
    }
}

/// Whether a queue has the recommended preset, or would be created with it.
fn is_recommended(
    cx: &Context,
    state: &State,
    tenant: queen_record::ids::Tenant,
    queue: &str,
) -> bool {
    cx.overlay.preset(state, tenant, queue) == Preset::Recommended
}

/// Whether a pop receives only the newest message: by the group's policy, or as it asks if the group has no subscription.
fn conflates(cx: &Context, state: &State, group: EngineGroup, request: &PopRequest) -> bool {
    let (tenant, queue, name) = cx.engine.names(group);
    let known = cx.overlay.registration(state, tenant, &queue, &name);
    known.map_or(request.conflation == Some(true), |registration| registration.conflation)
}

pub(super) fn start_of(subscribe: &Subscribe) -> Start {
    match subscribe {
        Subscribe::All => Start::All,
        Subscribe::New => Start::End,
        Subscribe::At(time) => Start::From(*time),
    }
}

/// An answer that refuses.
pub(super) fn refuse<T: Send + 'static>(
    reply: Reply<T>,
    error: CallError,
) -> Box<dyn FnOnce() + Send> {
    Box::new(move || drop(reply.send(Err(error))))
}
