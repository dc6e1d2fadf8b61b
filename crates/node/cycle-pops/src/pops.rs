//! Pops: register the group, claim partitions, read their messages and grant a lease, or wait.

mod appended;
mod claims;
mod declared;
mod filtered;
mod groups;
mod lease_ids;
mod rotation;
mod waiters;

use std::collections::{BTreeSet, VecDeque};

use queen_api::{CallError, Chosen, PopRequest, PopTarget, QuietClaimed, Subscribe};
use queen_cycle_core::{PopGranted, Ready, Reply, Round, Table};
use queen_model::Preset;
use queen_planner::consume::Engine;
use queen_planner::consume::{ClaimRequest, Claimant, EngineGroup, NextPop};
use queen_planner_ingest::catalog::GroupTerms;
use queen_planner_ingest::consume::Start;
use queen_record::ids::Tenant;
use queen_record::ids::{Micros, Uuid};
use queen_state::State;
use smallvec::SmallVec;

use crate::{Retries, Scans};
pub(crate) use appended::record_of;
use claims::{Attempt, PendingClaim};
use filtered::enter_filtered;
use filtered::filtered_since;
use groups::enter;
use lease_ids::LeaseIds;
use rotation::Rotation;
use waiters::{Place, Waiters};

/// Answered pops that can still be taken back.
const HANDED_OUT_MAX: usize = 4096;

/// The pops that are not answered yet, and the leases of those that may not have reached their callers.
pub struct Pops {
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
    /// The evaluation of filters, for which a pop may have to wait.
    scans: Scans,
    retries: Retries,
    /// The size of one response, except that one message always fits.
    response_bytes_max: u64,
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

    /// The partitions that its caller has asked for, which are the free slots of a worker.
    fn slots(&self) -> u32 {
        let PopRequest { partitions, batch, .. } = self.request;
        partitions.unwrap_or(1).min(batch.unwrap_or(u32::MAX))
    }

    /// Adds the optional parts of its request to what it asks of the engine.
    fn claimant<'r>(&self, asked: &'r ClaimRequest) -> Claimant<'r> {
        let request = &self.request;
        asked
            .sharing_partitions(request.shares_partitions)
            .with_unordered_max(self.per_unordered)
            .for_slots(request.per_partition.map_or(1, |_| self.slots()))
            .separating_jobs(request.separates_jobs && !request.commit_on_delivery)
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
    /// The pops of a node that starts on this state.
    pub fn new(state: &State, response_bytes_max: u64) -> Self {
        Self {
            pending: Table::default(),
            popping: Table::default(),
            rotation: Rotation::default(),
            waiters: Waiters::default(),
            deadlines: BTreeSet::new(),
            unfinished: Vec::new(),
            behind_writes: Vec::new(),
            riding: Vec::new(),
            revoke: Vec::new(),
            handed_out: VecDeque::new(),
            lease_ids: LeaseIds::default(),
            scans: Scans::new(state),
            retries: Retries::default(),
            response_bytes_max,
            stopping: false,
        }
    }

    /// Forgets every pop. Their callers repeat them on the next leader.
    #[must_use]
    pub fn after_role_change(&mut self, state: &State) -> Self {
        // Nothing was granted to these. Without a response, they could not be sent to the next leader.
        for (_, pop) in self.pending.drain().filter(|(_, pop)| pop.request.commit_on_delivery) {
            drop(pop.reply.send(Err(CallError::NoLeader)));
        }
        let mut next = Self::new(state, self.response_bytes_max);
        next.scans.keep_counts_of(&self.scans);
        next.stopping = self.stopping;
        next
    }

    /// Sets the size of one response.
    pub fn set_response_bytes_max(&mut self, bytes: u64) {
        self.response_bytes_max = bytes;
    }

    /// A pop's share of the response that carries it.
    fn budget_of(&self, request: &PopRequest) -> u64 {
        self.response_bytes_max / request.response_shares.max(1)
    }

    /// The evaluation of filters.
    pub fn scans(&self) -> &Scans {
        &self.scans
    }

    /// The evaluation of filters, for a command that changes a filtered group.
    pub fn scans_mut(&mut self) -> &mut Scans {
        &mut self.scans
    }

    /// The messages that have run out of deliveries.
    pub fn retries_mut(&mut self) -> &mut Retries {
        &mut self.retries
    }

    /// Whether a lease has yet to be revoked (C3).
    pub fn has_undelivered(&self) -> bool {
        !self.revoke.is_empty()
    }

    /// Whether a pop that came with a write has yet to make its last attempt.
    pub fn has_pops_behind_writes(&self) -> bool {
        !self.behind_writes.is_empty()
    }

    /// Whether every pop that found nothing is parked or has its response, and none is overdue.
    pub fn are_settled(&self, now: Micros) -> bool {
        self.riding.is_empty() && self.next_due().is_none_or(|deadline| deadline > now)
    }

    /// Whether no pop waits for its response.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether [`Pops::stop_pops`] was called.
    pub fn is_stopping(&self) -> bool {
        self.stopping
    }

    /// The number of pops that wait for a message.
    pub fn parked(&self) -> usize {
        self.waiters.len()
    }

    /// Whether a group's number must stay valid.
    pub fn uses(&self, group: EngineGroup) -> bool {
        self.popping.contains_key(&group)
    }

    /// Whether another plan should follow at once.
    pub fn has_work(&self, engine: &Engine) -> bool {
        !self.revoke.is_empty() || !self.unfinished.is_empty() || self.waiters.any_woken(engine)
    }

    /// The first deadline of a parked pop.
    pub fn next_due(&self) -> Option<Micros> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Makes the pops of a group that wait for a named partition try again. Call it when the
    /// group gets another start, because no event of the engine wakes them.
    pub fn retry_pinned(&mut self, tenant: Tenant, group: &str) {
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
    pub fn give_back(&mut self, lease: Uuid) {
        self.revoke.push(lease);
    }

    /// Sends the response of a pop. The next plan revokes the lease if the caller has left (C3).
    pub fn hand_out(&mut self, token: u64, granted: PopGranted, reply: Reply<PopGranted>) {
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

    /// The same for the claim of a stream query.
    pub fn hand_out_quiet(&mut self, claimed: QuietClaimed, reply: Reply<Option<QuietClaimed>>) {
        let lease = claimed.lease;
        self.revoke.extend(reply.send(Ok(Some(claimed))).is_err().then_some(lease));
    }

    /// Plans a pop. Tokens ascend with arrival.
    pub fn pop(
        &mut self,
        round: &mut Round<'_>,
        token: u64,
        mut request: PopRequest,
        reply: Reply<PopGranted>,
    ) {
        let PopRequest { lease, follows_write, .. } = request;
        if reply.is_closed() {
            return;
        }
        if lease.is_some_and(|id| self.lease_ids.is_used(id) || round.engine.has_lease(id)) {
            return drop(reply.send(Err(CallError::Forgotten)));
        }
        if let PopTarget::Queue(queue) | PopTarget::Partition { queue, .. } = &request.target
            && request.is_default_start
            && is_recommended(round, request.tenant, queue)
        {
            request.subscribe = Subscribe::All;
        }
        if let Subscribe::At(date) = &mut request.subscribe {
            *date = round.state.timestamp_of_date(*date);
        }
        let before = round.draft.is_empty();
        let since = round.now;
        let grants = request.filter.as_deref();
        let checked = request.group_filter.as_ref().map_or(Ok(()), |wanted| {
            enter_filtered(round, &mut self.scans, &request, wanted, grants)
        });
        let entered = checked.and_then(|()| enter(round, &request, grants));
        let groups = match entered {
            Ok(groups) => groups,
            Err(refusal) => {
                return round.respond_unconfirmed(reply, Err(refusal.into()));
            }
        };
        let registered =
            if before && round.draft.is_empty() { round.plans.proposed() } else { round.plan };
        let timeout_us = i64::try_from(request.timeout.as_micros()).unwrap_or(i64::MAX);
        let margin = round.limits.pop_margin_us.min(timeout_us / 4);
        let deadline = Micros(round.now.0.saturating_add(timeout_us - margin));
        for group in &groups {
            // What the limits allow goes first to those who have waited for it.
            self.serve_limited(round, *group);
            *self.popping.entry(*group).or_default() += 1;
        }
        if let Some(id) = lease {
            self.lease_ids.begin(id);
        }
        // An ack completes the earlier jobs of its lease, so a worker must ask for several.
        let is_single = request.per_partition.is_none() && !request.commit_on_delivery;
        let pop = PendingPop {
            per_unordered: if is_single { 1 } else { u32::MAX },
            filtered_since: filtered_since(round, &request),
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
        match self.attempt(round, token) {
            Attempt::Taken => {}
            Attempt::Nothing if follows_write => {
                self.behind_writes.push((token, round.lookups.last_ticket()));
            }
            Attempt::Nothing => self.park_or_answer(round, token),
        }
    }

    /// Gives a pop that came with a write its last attempt, once no earlier write waits for the
    /// log. A write that files a dead letter, for example, frees its partition only in a later
    /// plan. `first_waiting` returns the lowest ticket of a write that waits.
    pub fn follow_writes(
        &mut self,
        round: &mut Round<'_>,
        first_waiting: impl FnOnce() -> Option<u64>,
    ) {
        if self.behind_writes.is_empty() {
            return;
        }
        let first = first_waiting().unwrap_or(u64::MAX);
        let free = self.behind_writes.partition_point(|(_, ticket)| *ticket < first);
        for (token, _) in self.behind_writes.drain(..free).collect::<Vec<_>>() {
            if matches!(self.attempt(round, token), Attempt::Nothing) {
                self.ride_or_answer(round, token);
            }
        }
    }

    /// Parks a pop that found nothing, or answers it empty.
    fn park_or_answer(&mut self, round: &mut Round<'_>, token: u64) {
        let stopping = self.stopping;
        let is_behind = !self.scans.is_idle();
        if is_behind && self.fail_if_stalled(round, token) {
            return;
        }
        let awaits_scan = is_behind && self.awaits_scan(round, token);
        let Some(pop) = self.pending.get_mut(&token) else { return };
        if (pop.request.wait || awaits_scan)
            && pop.deadline > round.now
            && !stopping
            && let Some(place) = pop.place()
        {
            let first = !pop.parked;
            pop.parked = true;
            let deadline = pop.deadline;
            if let Some(group) = pop.groups.first() {
                round.engine.set_waiting(*group, true);
            }
            self.waiters.park(place, token, pop.slots(), pop.request.shares_partitions);
            if first {
                self.deadlines.insert((deadline, token));
            }
            return;
        }
        self.answer_empty(round, token);
    }

    fn answer_empty(&mut self, round: &mut Round<'_>, token: u64) {
        if let Some(pop) = self.forget_pop(round, token) {
            let conflates = match (&pop.request.target, pop.groups.first()) {
                (PopTarget::Labels { .. }, _) | (_, None) => pop.request.conflation == Some(true),
                (_, Some(group)) => conflates(round, *group, &pop.request),
            };
            let (registered, reply, chosen) = (pop.registered, pop.reply, pop.chosen);
            let granted = PopGranted { conflates, chosen, ..PopGranted::default() };

            // Behind its own registration, and behind everything queued before it.
            round.plans.after_number(
                registered.max(round.plans.applied()),
                Ready::done(reply, Ok(granted)),
            );
        }
    }

    /// Offers the partitions that became ready to the parked pops, oldest pop first.
    pub fn serve_woken(&mut self, round: &mut Round<'_>) {
        let state = round.state;
        self.waiters.wake(round.engine);
        while !round.is_full()
            && let Some((group, partition)) = self.waiters.next_woken()
        {
            if !self.serve_limited(round, group) {
                return self.waiters.wake_again(group, partition);
            }
            let name = state.partition(partition).map(|row| state.partition_name(row));
            let pinned = name.map(|name| Place::Partition(group, name.into()));
            let places = pinned.into_iter().chain([Place::Group(group)]);
            let mut has_served = false;
            for place in places {
                let Some(token) = self.first_waiter(round, &place) else { continue };
                if self.retry_waiter(round, token) {
                    has_served = true;
                } else if let Some(other) =
                    self.waiters.first_sharing(&place).filter(|it| *it != token)
                    && (round.engine.has_shared_partitions(group)
                        || round.engine.has_spans(state, (partition, group)))
                {
                    has_served |= self.retry_waiter(round, other);
                }
            }
            // An unordered partition can have a job for each waiting pop.
            if has_served && round.engine.has_spans(state, (partition, group)) {
                self.waiters.wake_again(group, partition);
            }
        }
    }

    /// Serves the waiting pops of a limited group, in the scheduler's order, while its limits allow. Returns false if the plan
    /// became full first.
    fn serve_limited(&mut self, round: &mut Round<'_>, group: EngineGroup) -> bool {
        let mut may_take_any = true;
        while round.engine.is_limited(group) {
            if round.is_full() {
                return false;
            }
            let any = self.first_waiter(round, &Place::Group(group)).filter(|_| may_take_any);
            match (round.engine.next_pop(group, any.is_some()), any) {
                (Some(NextPop::Named(partition)), _) => {
                    let name =
                        round.state.partition(partition).map(|row| round.state.partition_name(row));
                    let place = name.map(|name| Place::Partition(group, name.into()));
                    if let Some(token) = place.and_then(|place| self.first_waiter(round, &place)) {
                        self.retry_waiter(round, token);
                    }
                }
                (Some(_), Some(token)) => {
                    may_take_any = self.retry_waiter(round, token);
                }
                _ => break,
            }
        }
        true
    }

    /// Continues the pops that the last plan had no time for.
    pub fn continue_unfinished(&mut self, round: &mut Round<'_>) {
        for token in std::mem::take(&mut self.unfinished) {
            self.retry_waiter(round, token);
        }
    }

    /// Lets a parked pop claim again; returns whether it got something.
    fn retry_waiter(&mut self, round: &mut Round<'_>, token: u64) -> bool {
        let is_taken = matches!(self.attempt(round, token), Attempt::Taken);
        if !is_taken {
            self.park_or_answer(round, token);
        }
        is_taken
    }

    /// Moves the deadlines of the pops that arrived up to `arrived`.
    pub fn move_pop_deadlines(&mut self, arrived: Micros, by_us: i64) {
        for (token, pop) in self.pending.iter_mut().filter(|(_, pop)| pop.since <= arrived) {
            let is_queued = self.deadlines.remove(&(pop.deadline, *token));
            pop.deadline = Micros(pop.deadline.0.saturating_add(by_us));
            if is_queued {
                self.deadlines.insert((pop.deadline, *token));
            }
        }
    }

    /// Answers the parked pops whose time is up.
    pub fn time_out_pops(&mut self, round: &mut Round<'_>) {
        while let Some((at, token)) = self.deadlines.first().copied()
            && at <= round.now
        {
            self.deadlines.pop_first();
            if self.pending.get(&token).is_some_and(|pop| pop.parked) {
                self.answer_empty(round, token);
            }
        }
    }

    /// Forgets a pop whose caller has left, and revokes its lease if it got one (C3).
    pub fn abandon(&mut self, round: &mut Round<'_>, token: u64) {
        let Some(pop) = self.forget_pop(round, token) else {
            // It was answered, and its caller left before it took the answer.
            let handed = self.handed_out.iter().rposition(|(of, _)| *of == token);
            if let Some((_, lease)) = handed.and_then(|at| self.handed_out.remove(at)) {
                self.revoke.push(lease);
            }
            return;
        };
        for held in &pop.claims {
            round.engine.give_back(round.state, held.group, token, &held.claim);
        }
    }

    /// Answers all parked pops empty, and from now on every pop that would park.
    pub fn stop_pops(&mut self, round: &mut Round<'_>) {
        self.stopping = true;
        let mut parked: Vec<u64> =
            self.pending.iter().filter(|(_, pop)| pop.parked).map(|(token, _)| *token).collect();
        parked.sort_unstable();
        for token in parked {
            self.answer_empty(round, token);
        }
    }

    /// Revokes the leases whose responses were not delivered (C3).
    pub fn revoke_undelivered(&mut self, round: &mut Round<'_>) {
        for lease in std::mem::take(&mut self.revoke) {
            round.engine.revoke_lease(round.state, lease);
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

    fn forget_pop(&mut self, round: &mut Round<'_>, token: u64) -> Option<PendingPop> {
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
                    round.engine.set_waiting(*group, false);
                }
            }
        }
        Some(pop)
    }
}

/// Whether a queue has the recommended preset, or would be created with it.
fn is_recommended(round: &Round<'_>, tenant: Tenant, queue: &str) -> bool {
    round.overlay.preset(round.state, tenant, queue) == Preset::Recommended
}

/// Whether a pop receives only the newest message: by the group's policy, or as it asks if the group has no subscription.
fn conflates(round: &Round<'_>, group: EngineGroup, request: &PopRequest) -> bool {
    let (tenant, queue, name) = round.engine.names(group);
    let known = round.overlay.registration(round.state, tenant, &queue, &name);
    known.map_or(request.conflation == Some(true), |registration| registration.conflation)
}

/// Where a new group's cursors start.
pub fn start_of(subscribe: &Subscribe) -> Start {
    match subscribe {
        Subscribe::All => Start::All,
        Subscribe::New => Start::End,
        Subscribe::At(time) => Start::From(*time),
    }
}
