//! Pops and leases. The node chooses the partition, and the model checks that it was allowed to.

use std::time::Duration;

use queen_broker::api::{
    CallError, Filter, LeaseExtension, LeaseRelease, PopRequest, PopTarget, QuietClaim,
    QuietStatus, Subscribe, WantedFilter,
};
use queen_broker::cycle::{ClaimData, Command, PopGranted};
use queen_record::ids::{Micros, Offset, Uuid};
use queen_state::SkipReason;

use super::cases::Case;
use super::check;
use super::model::{GROUPS, Key, Lease, Next, PARTITIONS, SECOND, keys};
use super::node::Pending;
use super::script::{Pop, Source, Start, index};
use super::world::{QUEUE, World};

const TIMEOUT_SECONDS: i64 = 20;

/// A pop that has not been answered.
pub(super) struct Poll {
    pub(super) pop: Pop,
    token: u64,
    /// The lease ID that its key gives it.
    lease: Option<Uuid>,
    /// Where its group starts, if it has no subscription.
    start: i64,
    began: i64,
    pending: Pending<PopGranted>,
}

pub(super) fn wanted(color: u64) -> WantedFilter {
    let source = format!("headers.color = '{color}'");
    WantedFilter::new(Filter::parse(&source, queen_filter::Limits::NONE).unwrap())
}

impl Pop {
    fn keys(self) -> impl Iterator<Item = Key> {
        keys().filter(move |(group, partition)| {
            *group == self.group
                && !matches!(self.source, Source::Partition(it) if it != *partition)
        })
    }
}

impl World {
    pub(super) fn pop(&mut self, mut pop: Pop) -> Result<(), String> {
        let (kind, now) = (&GROUPS[pop.group], self.model.now);
        let (subscribe, start) = match pop.start {
            Start::New if pop.group > 0 => (Subscribe::New, now),
            Start::Ago(it) if pop.group > 0 => (Subscribe::At(Micros(self.ago(it))), self.ago(it)),
            _ => (Subscribe::All, i64::MIN),
        };
        let is_refused = self.is_undeclared(pop.group);
        let group = &mut self.model.groups[pop.group];
        let creates_filter = kind.is_filtered && group.start.is_none();
        if creates_filter {
            group.filters = Vec::from_iter((!is_refused).then_some((now, 0)));
            pop.source = Source::Queue;
        }
        if !is_refused
            && (!matches!(pop.source, Source::Partition(_)) || kind.conflates || pop.group == 0)
        {
            group.start.get_or_insert(start);
        }
        if pop.source == Source::Label {
            (pop.lease_seconds, pop.waits) = (Some(2), false);
        }
        let target = match pop.source {
            Source::Queue => PopTarget::Queue(QUEUE.into()),
            Source::Partition(at) => {
                PopTarget::Partition { queue: QUEUE.into(), partition: PARTITIONS[at].into() }
            }
            Source::Label => PopTarget::Labels { namespace: Some("ns".into()), task: None },
        };
        let timeout = Duration::from_secs(TIMEOUT_SECONDS.cast_unsigned());
        let mut request = PopRequest {
            batch: Some(pop.batch),
            partitions: Some(pop.partitions),
            wait: pop.waits,
            lease_seconds: pop.lease_seconds,
            commit_on_delivery: pop.commits,
            subscribe,
            conflation: Some(kind.conflates),
            per_partition: pop.per_partition,
            group_filter: creates_filter.then(|| wanted(0)),
            ..PopRequest::new(self.tenant, target, kind.name.into(), timeout)
        };
        let token = self.new_token();
        // Such a pop does not wait for a filter's scan.
        request.follows_write = !pop.waits && !kind.is_filtered && token.is_multiple_of(2);
        if is_refused {
            self.cases.note(Case::UndeclaredGroup);
            let result = self.node.ask(|reply| Command::Pop(token, request, reply));
            let is_told = result.as_ref().is_err_and(|text| text.contains("group_not_declared"));
            check!(is_told, "{pop:?} of an undeclared group gave {result:?}");
            return Ok(());
        }
        let has_key = token.is_multiple_of(3) && !pop.commits && pop.source != Source::Label;
        let lease = has_key.then(|| Uuid(u128::from(token).to_le_bytes()));
        request.lease = lease;
        let copy = request.clone();
        let pending = self.node.start(|reply| Command::Pop(token, request, reply))?;
        if has_key {
            let result = self.node.try_ask(|reply| Command::Pop(!token, copy, reply))?;
            check!(
                matches!(result, Err(CallError::Forgotten)),
                "a repeated {pop:?} gave {result:?}"
            );
        }
        // A group without a subscription has nothing else to remember its start by.
        if let (Source::Partition(at), None) = (pop.source, self.model.groups[pop.group].start) {
            self.model.place((pop.group, at), start);
            self.model.reader_mut((pop.group, at)).has_cursor |=
                start > i64::MIN && self.id_of(at).is_some();
        }
        self.polls.push(Poll { pop, token, lease, start, began: now, pending });
        Ok(())
    }

    fn is_undeclared(&self, group: usize) -> bool {
        self.model.options.declared_groups_only && !self.model.is_consumer(group)
    }

    pub(super) fn abandon(&mut self, is_selected: impl Fn(&Poll) -> bool) -> Result<(), String> {
        for poll in self.polls.extract_if(.., |poll| is_selected(poll)) {
            self.node.send(Command::Abandon(poll.token));
        }
        self.node.settle()
    }

    /// Checks the pops that have been answered, and that no other should have been.
    pub(super) fn check_polls(&mut self) -> Result<(), String> {
        self.model.tidy();
        // These would be refused whenever the node next looks at them.
        let undeclared: Vec<bool> = (0..GROUPS.len()).map(|it| self.is_undeclared(it)).collect();
        if self.polls.iter().any(|poll| undeclared[poll.pop.group]) {
            self.abandon(|poll| undeclared[poll.pop.group])?;
        }
        let (mut answered, mut empty) = (Vec::new(), Vec::new());
        for mut poll in std::mem::take(&mut self.polls) {
            if self.model.groups[poll.pop.group].start.is_none() {
                poll.pop.keys().for_each(|key| self.model.place(key, poll.start));
            }
            let has_timed_out = self.model.now - poll.began > (TIMEOUT_SECONDS - 1) * SECOND;
            let Ok(granted) = poll.pending.try_recv() else {
                check!(poll.pop.waits, "{:?} has no response", poll.pop);
                self.polls.push(poll);
                continue;
            };
            let granted = granted.map_err(|error| error.to_string())?;
            if !granted.claims.is_empty() {
                check!(poll.lease.is_none() || poll.lease == granted.lease, "another lease ID");
                answered.push((poll.pop, granted));
            } else if !has_timed_out {
                check!(!poll.pop.waits, "{:?} ended early", poll.pop);
                empty.push(poll.pop);
            }
        }
        let is_alone = answered.len() == 1;
        let is_next = |world: &Self, (pop, granted): &(Pop, PopGranted)| {
            granted.claims.iter().all(|claim| world.check_claim(*pop, claim, false).is_ok())
        };
        // A pop that commits takes its turn before the one that leases.
        answered.sort_by_key(|(pop, _)| !pop.commits);
        while !answered.is_empty() {
            let at = answered.iter().position(|it| is_next(self, it)).unwrap_or(0);
            let (pop, granted) = answered.remove(at);
            self.deliver(pop, &granted, is_alone)?;
        }
        for pop in empty.into_iter().chain(self.polls.iter().map(|poll| poll.pop)) {
            for key in pop.keys().filter(|key| self.model.allowance(*key).0 > 0) {
                let next = self.model.next(key);
                check!(!matches!(next, Next::Ready(_)), "{pop:?} did not get {next:?} of {key:?}");
            }
        }
        self.note_cursors()
    }

    /// When a cursor is first written is up to the node.
    fn note_cursors(&mut self) -> Result<(), String> {
        for key in keys() {
            let id = self.id_of(key.1);
            let state = self.node.state();
            let group =
                state.queue(self.tenant, QUEUE).and_then(|queue| queue.group(GROUPS[key.0].name));
            let exists =
                id.zip(group).is_some_and(|(id, it)| state.cursor(id, it.number).is_some());
            let reader = self.model.reader_mut(key);
            check!(exists || !reader.has_cursor, "{key:?} has no cursor");
            reader.has_cursor = exists;
        }
        Ok(())
    }

    /// The partition and the messages of a claim. With `is_alone`, nothing may have kept it from being full.
    fn check_claim(
        &self,
        pop: Pop,
        claim: &ClaimData,
        is_alone: bool,
    ) -> Result<(Key, Vec<usize>), String> {
        let key = (pop.group, PARTITIONS.iter().position(|name| **name == *claim.name).unwrap());
        let got = format!("{pop:?} got {} from {} of {key:?}", claim.count, claim.first);
        let next = self.model.next(key);
        let Next::Ready(mut batch) = next else { return Err(format!("{got}, expected {next:?}")) };
        if !pop.commits {
            batch.truncate(self.without_repeated_ids(key.1, &batch));
        }
        batch.truncate(pop.batch.min(pop.per_partition.unwrap_or(u32::MAX)) as usize);
        let (certain, possible) = self.model.allowance(key);
        let is_full = is_alone && pop.partitions == 1 && !self.model.may_split(key);
        let least = if is_full { batch.len().min(certain) } else { 1 };
        check!(
            index(claim.first.0) == batch[0]
                && (least..=batch.len().min(possible)).contains(&claim.count),
            "{got}, expected {batch:?} with an allowance of {certain} to {possible}"
        );
        batch.truncate(claim.count);
        Ok((key, batch))
    }

    fn without_repeated_ids(&self, partition: usize, batch: &[usize]) -> usize {
        let ids: Vec<_> =
            batch.iter().map(|at| &self.model.partitions[partition].messages[*at].id).collect();
        let repeats = |at: &usize| ids[..*at].contains(&ids[*at]);
        (1..ids.len()).find(repeats).unwrap_or(ids.len())
    }

    fn deliver(&mut self, pop: Pop, granted: &PopGranted, is_alone: bool) -> Result<(), String> {
        let total: usize = granted.claims.iter().map(|claim| claim.count).sum();
        check!(
            total <= pop.batch as usize && granted.claims.len() <= pop.partitions as usize,
            "{pop:?} got too much"
        );
        self.cases.note_if(self.account.is_full(), Case::PopAtQuota);
        for claim in &granted.claims {
            let (key, batch) = self.check_claim(pop, claim, is_alone)?;
            self.check_handover(key, claim, granted.sealed)?;
            let model = &mut self.model;
            check!(granted.claims.len() == 1 || !model.must_be_alone(key), "{key:?} was not alone");
            let (first, end) = (batch[0], model.partitions[key.1].messages.len());
            let opens_window = model.options.window_buffer > 0
                && model.pending(key)[0] >= model.progress(key).window_end;
            if opens_window {
                model.progress(key).window_end = end;
            }
            model.spend(key, batch.len());
            model.reader_mut(key).has_cursor = true;
            let Some(id) = granted.lease else {
                model.settle_before(
                    key,
                    first,
                    GROUPS[key.0].conflates.then_some(SkipReason::Conflated),
                );
                model.settle_before(key, batch[batch.len() - 1] + 1, None);
                continue;
            };
            let progress = model.progress(key);
            if GROUPS[key.0].conflates && progress.unfinished > Some(first) {
                (progress.unfinished, progress.delays, progress.has_expired) = (None, None, false);
            }
            let counted = claim.attempt.saturating_sub(model.delays(key, first).1);
            self.check_attempt(key, first, counted)?;
            let seconds = pop.lease_seconds.unwrap_or(self.model.options.lease_time);
            let is_last = total == 1 && (1..=counted).contains(&self.model.options.max_deliveries);
            let message = (claim.partition, claim.first);
            let is_suspect = queen_views::is_suspect(
                &self.node.views,
                GROUPS[key.0].name,
                message,
                claim.attempt,
            );
            let may_be = self.model.is_redelivery(key) && self.model.progress(key).has_expired;
            let must_be = may_be && is_last && counted > 1;
            check!(if is_suspect { may_be } else { !must_be }, "{key:?}: suspect is {is_suspect}");
            self.model.progress(key).last_chance = is_last.then_some((first, counted));
            self.lease(key, id, batch, seconds.into());
        }
        Ok(())
    }

    fn check_attempt(&mut self, key: Key, first: usize, attempt: u32) -> Result<(), String> {
        let before = self.model.progress(key).attempt.replace((first, attempt));
        let slot = &self.model.reader(key).slots[first];
        let earlier = before.filter(|(offset, _)| *offset == first).map_or(0, |(_, it)| it);
        // A conflating group counts the deliveries of whatever stood for the same messages.
        let range = if GROUPS[key.0].conflates {
            let deliveries = self.model.reader(key).slots.iter().map(|slot| slot.deliveries);
            slot.failures + 1..=deliveries.sum::<u32>() + 1
        } else {
            slot.failures.max(earlier) + 1..=slot.deliveries + 1
        };
        check!(
            range.contains(&attempt),
            "{key:?}: attempt {attempt} of {first}, expected {range:?}"
        );
        Ok(())
    }

    fn lease(&mut self, key: Key, id: Uuid, messages: Vec<usize>, seconds: i64) {
        let expires = self.model.now + seconds * SECOND;
        let reader = self.model.reader_mut(key);
        for offset in &messages {
            reader.slots[*offset].deliveries += 1;
            reader.newest_delivered = reader.newest_delivered.max(Some(*offset));
        }
        (reader.has_cursor, reader.progress.lease) = (
            true,
            Some(Lease { id, messages, expires, cancelled: [].into(), is_inherited: false }),
        );
    }

    /// The lease on a partition, and all partitions that it covers.
    fn lease_of(&self, key: Key) -> Option<(Uuid, Vec<Key>)> {
        let of = |key: Key| self.model.reader(key).progress.lease.as_ref().map(|lease| lease.id);
        of(key).map(|id| (id, keys().filter(|other| of(*other) == Some(id)).collect()))
    }

    pub(super) fn extend(&mut self, key: Key) -> Result<(), String> {
        let Some((id, covered)) = self.lease_of(key) else { return Ok(()) };
        let request = LeaseExtension::new(self.tenant, id.to_string(), 3);
        let response = self.node.ask(|reply| Command::RenewLease(request, reply))?;
        let renewed = response.extended.renewed;
        for key in &covered {
            let lease = self.model.reader(*key).progress.lease.as_ref().unwrap();
            let is_told = |offset: &usize| {
                response
                    .cancelled
                    .iter()
                    .any(|it| *it.1 == *PARTITIONS[key.1] && index(it.2.0) == *offset)
            };
            check!(lease.cancelled.iter().all(is_told), "{response:?} lacks one of {lease:?}");
        }
        check!(renewed as usize == covered.len(), "{renewed} of {covered:?} were renewed");
        for key in covered {
            self.model.progress(key).lease.as_mut().unwrap().expires = self.model.now + 3 * SECOND;
        }
        Ok(())
    }

    /// Releases the lease that holds `key`: all of it, or only that partition.
    pub(super) fn release(&mut self, key: Key, is_partial: bool) -> Result<(), String> {
        let Some((id, mut covered)) = self.lease_of(key) else { return Ok(()) };
        let mut request = LeaseRelease::new(self.tenant, id);
        if is_partial {
            request.partitions = Some(self.id_of(key.1).into_iter().collect());
            covered.retain(|other| other.1 == key.1);
        }
        self.node.ask(|reply| Command::ReleaseLease(request, reply))?;
        for key in covered {
            self.model.give_back(key);
        }
        Ok(())
    }

    /// Releases the lease that holds `key`, and names a message there as started.
    pub(super) fn interrupt(&mut self, key: Key, is_batch: bool) -> Result<(), String> {
        let Some((id, covered)) = self.lease_of(key) else { return Ok(()) };
        let mut started = self.model.reader(key).progress.lease.clone().unwrap().messages;
        started.retain(|offset| self.model.pending(key).contains(offset));
        started.truncate(if is_batch { usize::MAX } else { 1 });
        let Some(&last) = started.last() else { return self.release(key, false) };
        let mut request = LeaseRelease::new(self.tenant, id);
        request.started.insert((self.id_of(key.1).unwrap(), Offset(last as u64)));
        self.node.ask(|reply| Command::ReleaseLease(request, reply))?;
        let counts = self.model.options.max_deliveries == 1
            && self.model.reader(key).slots[last].checkpoint.is_none();
        for other in covered.into_iter().filter(|other| !counts || *other != key) {
            self.model.give_back(other);
        }
        if counts && started.len() > 1 {
            self.model.end_lease(key);
        } else if counts {
            self.model.give_back(key);
            let reader = self.model.reader_mut(key);
            reader.slots[last].deliveries += 1;
            reader.progress.unfinished = reader.progress.unfinished.max(Some(last));
            reader.progress.last_chance = Some((last, 1));
        }
        Ok(())
    }

    pub(super) fn claim_quiet(&mut self, key: Key) -> Result<(), String> {
        let Some(id) = self.id_of(key.1).filter(|_| self.model.groups[key.0].start.is_some())
        else {
            return Ok(());
        };
        // A lease needs an offset.
        if self.model.partitions[key.1].messages.is_empty() {
            return Ok(());
        }
        let (query, group) = (self.query, Some(GROUPS[key.0].name.to_owned()));
        let request = QuietClaim {
            tenant: self.tenant,
            query,
            partitions: vec![id],
            group,
            lease_seconds: 1,
        };
        let claimed = self.node.ask(|reply| Command::Claim(request, reply))?.unwrap();
        let is_quiet = self.model.next(key) == Next::Nothing && !self.model.is_paused(key);
        let (status, (certain, possible)) = (claimed.partitions[0].1, self.model.allowance(key));
        if status == QuietStatus::Claimed {
            check!(is_quiet && possible > 0, "{key:?} was claimed");
            self.lease(key, claimed.lease, Vec::new(), 1);
        } else {
            check!(!is_quiet || certain == 0, "the claim of {key:?} ended as {status:?}");
        }
        Ok(())
    }
}
