//! Pops and leases. The node chooses the jobs, and the model checks that it was allowed to.

use queen_broker::api::{LeaseExtension, LeaseRelease, PopTarget};
use queen_broker::cycle::{ClaimData, Command, PopGranted};
use queen_record::ids::Offset;

use super::client::{QUEUE, TENANT, pop_request};
use super::model::{FILTERED, Fate, GROUPS, Key, Lease, PARTITIONS, SECOND, is_line};
use super::script::{Options, Pop};
use super::world::{World, chosen};
use super::{Case, check};
use crate::delivery::node::Pending;
use crate::delivery::pops::wanted;
use crate::delivery::script::index;

/// A pop that has not been answered.
pub(super) struct Poll {
    pop: Pop,
    token: u64,
    pending: Pending<PopGranted>,
}

impl Pop {
    /// Whether it is sent without `perPartition`.
    fn is_single(self) -> bool {
        self.batch == 2
    }

    /// Whether each of its jobs from this partition is leased on its own.
    fn separates(self, partition: usize) -> bool {
        self.separates && self.lease_s.is_some() && is_line(partition)
    }

    /// Its claims, with one for each separate job.
    fn split(self, claims: Vec<ClaimData>) -> Vec<ClaimData> {
        let mut all = Vec::new();
        for claim in claims {
            if !self.separates(partition_of(&claim)) {
                all.push(claim);
                continue;
            }
            for first in (claim.first.0..).take(claim.count).map(Offset) {
                let (name, records) = (claim.name.clone(), Vec::new());
                all.push(ClaimData { first, count: 1, name, records, ..claim });
            }
        }
        all
    }
}

fn partition_of(claim: &ClaimData) -> usize {
    PARTITIONS.iter().position(|name| **name == *claim.name).unwrap()
}

impl World {
    pub(super) fn pop(&mut self, mut pop: Pop) -> Result<(), String> {
        let subscribes = self.model.served[pop.group].is_none();
        if subscribes {
            self.model.served[pop.group] = Some(0);
            pop.pinned = None;
        }
        let mut request = pop_request(GROUPS[pop.group], |request| {
            if let Some(partition) = pop.pinned.map(|at| PARTITIONS[at].into()) {
                request.target = PopTarget::Partition { queue: QUEUE.into(), partition };
            }
            request.batch = Some(pop.batch);
            request.partitions = Some(pop.partitions);
            request.wait = pop.waits;
            request.lease_seconds = pop.lease_s;
            request.commit_on_delivery = pop.lease_s.is_none();
        });
        (request.shares_partitions, request.separates_jobs) = (pop.shares, pop.separates);
        request.per_partition.take_if(|_| pop.is_single());
        request.group_filter = (subscribes && pop.group == FILTERED).then(|| wanted(0));
        self.last_token += 1;
        let token = self.last_token;
        let pending = self.node.start(|reply| Command::Pop(token, request, reply))?;
        self.polls.push(Poll { pop, token, pending });
        Ok(())
    }

    pub(super) fn abandon_polls(&mut self) -> Result<(), String> {
        for poll in self.polls.drain(..) {
            self.node.send(Command::Abandon(poll.token));
        }
        self.node.settle()
    }

    /// Checks the pops that have jobs, and that no job could run for the others.
    pub(super) fn check_polls(&mut self) -> Result<(), String> {
        let (mut claims, mut empty, mut unfilled) = (Vec::new(), Vec::new(), Vec::new());
        for mut poll in std::mem::take(&mut self.polls) {
            let pop = poll.pop;
            let Ok(granted) = poll.pending.try_recv() else {
                check!(pop.waits, "{pop:?} has no response");
                empty.push(pop);
                self.polls.push(poll);
                continue;
            };
            let mut granted = granted.map_err(|error| error.to_string())?;
            granted.claims = pop.split(granted.claims);
            let total: usize = granted.claims.iter().map(|claim| claim.count).sum();
            let fits =
                total <= pop.batch as usize && granted.claims.len() <= pop.partitions as usize;
            check!(fits && (total > 0 || !pop.waits), "{pop:?} got {total} jobs");
            empty.extend((total == 0).then_some(pop));
            let has_room =
                total < pop.batch as usize && granted.claims.len() < pop.partitions as usize;
            unfilled.extend((has_room && self.must_fill(pop)).then_some(pop));
            claims.extend(granted.claims.into_iter().map(|it| (pop, it, granted.lease, total)));
        }
        // An ack can make spans for these pops, and a pop can end the last one.
        self.read_frontiers(usize::max);
        // The order of the grants is unknown. Those that can prevent others go last.
        claims.sort_by_key(|(pop, ..)| (pop.lease_s.is_some(), pop.shares));
        while !claims.is_empty() {
            let at = claims.iter().position(|it| self.check_claim(it.0, &it.1).is_ok());
            let (pop, claim, lease, total) = claims.remove(at.unwrap_or(0));
            let (key, jobs) = self.check_claim(pop, &claim)?;
            self.note_cases(key, jobs[0]);
            self.model.served[key.0] = Some(self.model.now);
            if let Some((id, seconds)) = lease.zip(pop.lease_s) {
                let expires = self.model.now + i64::from(seconds) * SECOND;
                let attempt = self.counted_attempt(key, &claim)?;
                let is_final =
                    total == 1 && (1..=attempt).contains(&self.model.options.max_deliveries);
                let acquired = self.model.now;
                let serial = self.model.granted.last().map_or(0, |it| it.serial + 1);
                let is_separate = pop.separates(key.1);
                let runs_once = is_line(key.1) && self.model.options.max_deliveries == 1;
                check!(!runs_once || total == jobs.len(), "{jobs:?} of {key:?} may run twice");
                let has_sibling = self.model.leases_of(key).any(|other| other.id == id);
                self.note_if(has_sibling, Case::SeparateJobs);
                let is_new = self.model.partitions[key.1].pushed[jobs[0]] == acquired;
                self.note_if(has_sibling && is_new, Case::SeparateJobsHandedOver);
                let is_beside =
                    !pop.shares && !has_sibling && self.model.leases_of(key).count() > 0;
                self.note_if(is_beside, Case::PopBesideLeaseWithoutSharing);
                self.note_if(self.model.leases_of(key).count() > 64, Case::ManySpans);
                let lease =
                    Lease { id, serial, is_separate, key, jobs, acquired, expires, is_final };
                self.lease(lease, attempt)?;
            } else {
                for offset in jobs {
                    self.model.reader_mut(key).jobs[offset].fate = Fate::Completed;
                }
            }
        }
        self.read_frontiers(|_, stored| stored);
        for key in self.model.keys() {
            if let Some(pop) = unfilled.iter().find(|it| it.group == key.0 && it.separates(key.1)) {
                let due = self.model.due(key, pop.shares);
                check!(due.is_empty(), "{pop:?} had room for {due:?} of {key:?}");
            }
            let asks = |pop: &&Pop| pop.group == key.0 && pop.pinned.is_none_or(|it| it == key.1);
            let Some(pop) = empty.iter().filter(asks).max_by_key(|it| it.shares) else { continue };
            let due = self.model.due(key, pop.shares);
            check!(due.is_empty(), "{pop:?} did not get any of {due:?} of {key:?}");
            let is_stopped =
                self.model.may_stop(key) && !self.model.allowed(key, pop.shares).is_empty();
            self.note_if(is_stopped, Case::Breaker);
            let mut allowed = self.model.allowed(key, pop.shares).into_iter();
            let is_parked = allowed.any(|it| self.model.may_be_parked(key, it));
            self.note_if(is_parked, Case::ParkedTrial);
        }
        Ok(())
    }

    /// Whether nothing but its own size can keep a pop from taking every due job of a line.
    fn must_fill(&self, pop: Pop) -> bool {
        let Options { max_deliveries, delay_s, window_s, .. } = self.model.options;
        let is_plain = (max_deliveries, delay_s, window_s) == (0, 0, 0) && pop.group != FILTERED;
        is_plain && !pop.waits && pop.pinned.is_none()
    }

    fn check_claim(&self, pop: Pop, claim: &ClaimData) -> Result<(Key, Vec<usize>), String> {
        let model = &self.model;
        let key = (pop.group, partition_of(claim));
        let first = index(claim.first.0);
        let is_sent = |it: &usize| *it == first || key.0 != FILTERED || model.receives(key, *it);
        let jobs: Vec<_> = (first..).filter(is_sent).take(claim.count).collect();
        let allowed = model.allowed(key, pop.shares);
        check!(
            pop.pinned.is_none_or(|it| it == key.1) && jobs.iter().all(|it| allowed.contains(it)),
            "{pop:?} got {jobs:?} of {key:?}, and may get {allowed:?}"
        );
        let may_have_several =
            !pop.is_single() || pop.lease_s.is_none() || first >= model.unordered_end(key);
        check!(may_have_several || jobs.len() == 1, "{pop:?} got {jobs:?} of {key:?}");
        let all = &model.reader(key).jobs;
        if first >= model.unordered_end(key) {
            check!(first == allowed[0], "{pop:?} got {jobs:?} of the ordered {key:?}");
        } else if !pop.waits && all[first..].iter().all(|job| !job.is_started) {
            let due = model.due(key, pop.shares);
            check!(due.iter().all(|it| *it >= first), "{key:?}: {first} started before {due:?}");
        }
        Ok((key, jobs))
    }

    /// The attempt of a claim, without the deliveries that a delay has ended.
    fn counted_attempt(&self, key: Key, claim: &ClaimData) -> Result<u32, String> {
        let state = self.node.state();
        let group = state.queue(TENANT, QUEUE).unwrap().group(GROUPS[key.0]).unwrap();
        let cursor = state.cursor_at(claim.partition, group.number, claim.first).unwrap();
        let most = self.model.reader(key).jobs[index(claim.first.0)].deliveries + 1;
        check!(claim.attempt <= most, "{key:?}: attempt {} of {}", claim.attempt, claim.first);
        Ok(claim.attempt - cursor.retry_state().delays_of(claim.first))
    }

    fn note_cases(&mut self, key: Key, first: usize) {
        let model = &self.model;
        let is_leased = model.leases_of(key).next().is_some();
        let has_wait = model.open(key).iter().any(|it| model.waits(key, *it));
        let is_draining =
            !model.is_unordered && !is_line(key.1) && first < model.unordered_end(key);
        self.note_if(is_leased, Case::PopBesideLease);
        self.note_if(has_wait, Case::PopBesideWait);
        self.note_if(is_draining, Case::PopWhileDraining);
    }

    fn lease(&mut self, lease: Lease, attempt: u32) -> Result<(), String> {
        let is_new = self.model.leases_of(lease.key).all(|other| other.id != lease.id);
        check!(is_new || lease.is_separate, "{lease:?} has two spans of one partition");
        let may_be_trial = self.model.may_stop(lease.key)
            && self.model.reader(lease.key).jobs[lease.jobs[0]].failures == 0;
        if may_be_trial {
            self.model.pause_trials(lease.key, 0);
        }
        let jobs = &mut self.model.reader_mut(lease.key).jobs;
        let first = &mut jobs[lease.jobs[0]];
        first.may_be_trial |= may_be_trial;
        first.is_released = false;
        let expected = first.failures.max(first.attempt) + 1..=first.deliveries + 1;
        check!(
            expected.contains(&attempt),
            "{lease:?} is attempt {attempt}, expected {expected:?}"
        );
        first.attempt = attempt;
        for offset in &lease.jobs {
            jobs[*offset].deliveries += 1;
            jobs[*offset].is_started = true;
        }
        self.model.granted.push(lease.clone());
        self.model.leases.push(lease);
        Ok(())
    }

    pub(super) fn extend(&mut self, pick: u64) -> Result<(), String> {
        let Some(Lease { id, .. }) = chosen(&self.model.leases, pick) else { return Ok(()) };
        let request = LeaseExtension::new(TENANT, id.to_string(), 3);
        let renewed = self.node.ask(|reply| Command::RenewLease(request, reply))?;
        for lease in self.model.leases.iter().filter(|it| it.id == id && it.is_separate) {
            let job = (PARTITIONS[lease.key.1], Some(Offset(lease.jobs[0] as u64)));
            let is_held = renewed.held.iter().any(|(_, name, offset)| (&**name, *offset) == job);
            check!(is_held, "{lease:?} is missing from {renewed:?}");
        }
        let count = self.model.leases.iter().filter(|lease| lease.id == id).count();
        check!(renewed.held.len() == count, "{renewed:?} does not have {count} parts");
        for lease in self.model.leases.iter_mut().filter(|lease| lease.id == id) {
            lease.expires = self.model.now + 3 * SECOND;
        }
        Ok(())
    }

    /// Releases a lease: all of it, or only one of its partitions or separate jobs.
    pub(super) fn release(&mut self, pick: u64, is_partial: bool) -> Result<(), String> {
        let Some(lease) = chosen(&self.model.leases, pick) else { return Ok(()) };
        let (Lease { id, key, serial, .. }, partition) = (&lease, self.id_of(lease.key.1).unwrap());
        let is_alone = is_partial && lease.is_separate && pick % 8 > 1;
        let mut request = LeaseRelease::new(TENANT, *id);
        request.partitions =
            is_partial.then(|| (!is_alone).then_some(partition).into_iter().collect());
        request.jobs.extend(is_alone.then(|| (partition, Offset(lease.jobs[0] as u64))));
        self.node.ask(|reply| Command::ReleaseLease(request, reply))?;
        self.give_back(|it| {
            it.id == *id
                && (!is_partial || it.key.1 == key.1)
                && (!is_alone || it.serial == *serial)
        });
        let has_sibling = self.model.leases_of(*key).any(|it| it.id == *id);
        self.note_if(has_sibling, Case::JobReleasedAlone);
        Ok(())
    }

    /// Releases a lease, and names the first open job of one of its partitions as started.
    pub(super) fn interrupt(&mut self, pick: u64) -> Result<(), String> {
        let Some(Lease { id, key, jobs, .. }) = chosen(&self.model.leases, pick) else {
            return Ok(());
        };
        let Some(first) = jobs.into_iter().find(|it| self.model.is_open(key, *it)) else {
            return self.release(pick, false);
        };
        let mut request = LeaseRelease::new(TENANT, id);
        request.started.insert((self.id_of(key.1).unwrap(), Offset(first as u64)));
        self.node.ask(|reply| Command::ReleaseLease(request, reply))?;
        if self.model.options.max_deliveries == 1 {
            for lease in self.model.leases.iter_mut().filter(|it| it.id == id && it.key == key) {
                lease.jobs.retain(|offset| *offset != first);
            }
            self.model.exhaust(key, first);
        }
        self.give_back(|it| it.id == id);
        Ok(())
    }

    /// Ends leases in the model, without counting their deliveries.
    fn give_back(&mut self, is_released: impl FnMut(&mut Lease) -> bool) {
        for lease in self.model.leases.extract_if(.., is_released).collect::<Vec<_>>() {
            for offset in lease.jobs {
                let job = &mut self.model.reader_mut(lease.key).jobs[offset];
                job.deliveries -= 1;
                job.is_released = true;
                job.attempt = job.attempt.saturating_sub(1);
            }
        }
    }
}
