//! Acks with a live lease, with one that is over, and without one.

use std::collections::BTreeMap;

use queen_broker::api::{Ack, AckStatus, Acks, GroupAck};
use queen_broker::cycle::{Command, PreparedTransaction, TransactionOutcome};
use queen_record::ids::Uuid;

use super::Case;
use super::client::TENANT;
use super::model::{Fate, GROUPS, Key, Lease, Model};
use super::script::{Route, Verdict};
use super::world::{World, chosen};

const DELAY_MS: u32 = 700;

struct Call {
    key: Key,
    lease: Option<Uuid>,
    verdicts: BTreeMap<usize, Verdict>,
}

impl World {
    pub(super) fn ack(
        &mut self,
        route: Route,
        items: &[(u64, Verdict)],
        is_transaction: bool,
    ) -> Result<(), String> {
        let Some(mut call) = self.model.call(route, items) else { return Ok(()) };
        // Racing calls on one lease may be decided in either order, if one has to read the log.
        if !self.acked.insert((call.key, call.lease)) {
            return Ok(());
        }
        let mut succeeds = true;
        if let Route::Stale(_) = route {
            let repeats = call.verdicts.iter().map(|it| self.model.repeats(call.key, *it.0, *it.1));
            let Some(repeats) = repeats.collect::<Option<Vec<_>>>() else { return Ok(()) };
            succeeds = !is_transaction && repeats.iter().all(|it| *it);
            self.note_if(succeeds, Case::RepeatedCompletion);
            let jobs = &self.model.reader(call.key).jobs;
            let mut verdicts = call.verdicts.iter();
            let is_too_late =
                verdicts.any(|it| *it.1 == Verdict::Complete && jobs[*it.0].fate == Fate::Dead);
            self.note_if(is_too_late, Case::LateCompletionRejected);
            let is_live = self.model.leases_of(call.key).any(|it| Some(it.id) == call.lease);
            self.note_if(is_live, Case::StaleAckUnderLiveLease);
        } else if let Route::Mixed(_) = route {
            let Some((job, repeats)) = self.model.ended_sibling(&call) else { return Ok(()) };
            succeeds = !is_transaction && repeats;
            self.note_if(is_transaction, Case::MixedTransactionRefused);
            if !is_transaction {
                self.model.acknowledge(&call);
            }
            call.verdicts.insert(job, Verdict::Complete);
        } else {
            let first = self.model.leases_of(call.key).find(|it| Some(it.id) == call.lease);
            let first = first.filter(|it| it.is_separate).map(|it| it.jobs[0]);
            let overtakes = first.is_some_and(|first| {
                !call.verdicts.contains_key(&first)
                    && call.verdicts.values().any(|it| *it == Verdict::Complete)
            });
            self.note_if(overtakes, Case::CompletedBeforeEarlierJobOfLease);
            self.model.acknowledge(&call);
        }
        let ack_of = |(offset, verdict): (&usize, &Verdict)| {
            let status = match verdict {
                Verdict::Complete => AckStatus::Completed,
                Verdict::Fail => AckStatus::Failed,
                Verdict::Dead => AckStatus::DeadLetter,
                Verdict::Return | Verdict::Delay | Verdict::DelayKey => AckStatus::Retry,
            };
            let lease = call.lease.map(|it| it.to_string());
            let mut ack = Ack::new(offset.to_string(), self.id_of(call.key.1), lease, status);
            ack.delays_key = *verdict == Verdict::DelayKey;
            ack.delay_ms = (*verdict == Verdict::Delay || ack.delays_key).then_some(DELAY_MS);
            ack
        };
        let acks = call.verdicts.iter().map(ack_of);
        let group = GROUPS[call.key.0];
        if is_transaction {
            let mut transaction = PreparedTransaction::new(TENANT, Vec::new());
            transaction.acks = acks.map(|ack| GroupAck::new(group.into(), ack)).collect();
            let pending =
                self.node.start(|reply| Command::Transaction(Box::new(transaction), reply))?;
            self.expect(pending, move |it| {
                matches!(it, TransactionOutcome::Committed { .. }) == succeeds
            });
        } else {
            let acks = Acks::new(TENANT, group.into(), acks.collect());
            let pending = self.node.start(|reply| Command::Ack(acks, reply))?;
            self.expect(pending, move |results| results.iter().all(Result::is_ok) == succeeds);
        }
        Ok(())
    }
}

impl Model {
    /// Whether a verdict is the one that has settled its job. `None` if the node may not know.
    fn repeats(&self, key: Key, offset: usize, verdict: Verdict) -> Option<bool> {
        // A seek back leaves the dead letter of an earlier run.
        let has_letter = self.partitions[key.1].letters.contains(&(offset, GROUPS[key.0]));
        match self.reader(key).jobs[offset].fate {
            Fate::Open => Some(false),
            Fate::Dead | Fate::Dropped => Some(matches!(verdict, Verdict::Fail | Verdict::Dead)),
            Fate::Completed if !has_letter => Some(verdict == Verdict::Complete),
            Fate::Skipped if !has_letter => Some(false),
            _ => None,
        }
    }

    /// A job that the lease of a call no longer holds, and whether it has been completed.
    fn ended_sibling(&self, call: &Call) -> Option<(usize, bool)> {
        let own = self.granted.iter().filter(|it| it.is_separate && it.key == call.key);
        let mut ended = own.filter(|it| Some(it.id) == call.lease && self.is_over(it));
        let job = ended.find(|it| self.receives(call.key, it.jobs[0]))?.jobs[0];
        Some((job, self.repeats(call.key, job, Verdict::Complete)?))
    }

    fn is_over(&self, lease: &Lease) -> bool {
        self.leases.iter().all(|live| live.serial != lease.serial)
    }

    /// The jobs that a call can name, and the lease that it presents.
    fn candidates(&self, route: Route) -> Option<(Key, Option<Uuid>, Vec<usize>)> {
        match route {
            Route::Lease(pick) | Route::Mixed(pick) => {
                let Lease { key, id, .. } = chosen(&self.leases, pick)?;
                let own = self.leases_of(key).filter(|it| it.id == id);
                Some((key, Some(id), own.flat_map(|it| it.jobs.clone()).collect()))
            }
            Route::Stale(pick) => {
                let mut lease = chosen(&self.granted, pick)?;
                let key = lease.key;
                lease.jobs.retain(|it| self.receives(key, *it));
                let is_over = self.is_over(&lease);
                (is_over && self.unordered_end(key) > 0).then_some((
                    key,
                    Some(lease.id),
                    lease.jobs,
                ))
            }
            Route::WithoutLease(key) => {
                let mut jobs = self.open(key);
                if self.unordered_end(key) == 0 {
                    if jobs.iter().any(|it| self.waits(key, *it)) {
                        return None;
                    }
                    jobs.retain(|it| self.leases_of(key).all(|lease| lease.jobs.contains(it)));
                }
                self.reads(key).then_some((key, None, jobs))
            }
        }
    }

    fn call(&self, route: Route, items: &[(u64, Verdict)]) -> Option<Call> {
        let (key, lease, jobs) = self.candidates(route)?;
        let mut verdicts = BTreeMap::new();
        for &(pick, verdict) in items {
            let offset = chosen(&jobs, pick)?;
            // Whether a purged job can still become a dead letter depends on its payload.
            let is_purged = offset < self.partitions[key.1].start;
            let gives_up = matches!(verdict, Verdict::Fail | Verdict::Dead);
            verdicts.insert(offset, if is_purged && gives_up { Verdict::Delay } else { verdict });
        }
        // The ordered model covers what follows a rejection in an ordered partition.
        if self.unordered_end(key) == 0
            && let Some((&last, _)) = verdicts.iter().find(|it| *it.1 != Verdict::Complete)
        {
            verdicts.retain(|offset, _| *offset <= last);
        }
        Some(Call { key, lease, verdicts })
    }

    fn acknowledge(&mut self, call: &Call) {
        let key = call.key;
        let mut rejected_leases = Vec::new();
        let mut from = 0;
        for (&offset, &verdict) in &call.verdicts {
            let lease = self.lease_on(key, offset).cloned();
            let is_open = self.is_open(key, offset);
            let mut completed = match &lease {
                Some(lease) => lease.jobs.clone(),
                None if self.unordered_end(key) == 0 => self.open(key),
                None => vec![offset],
            };
            let end = match verdict {
                Verdict::Complete => offset + 1,
                Verdict::Dead if is_open && call.lease.is_some() => offset,
                _ => from,
            };
            completed.retain(|it| (from..end).contains(it));
            for offset in &completed {
                self.reader_mut(key).jobs[*offset].fate = Fate::Completed;
            }
            for lease in self.leases.iter_mut().filter(|lease| lease.key == key) {
                lease.jobs.retain(|it| !completed.contains(it));
            }
            from = offset + 1;
            if verdict == Verdict::DelayKey {
                self.key_delay_ends[key.0] = self.now + i64::from(DELAY_MS) * 1000;
            }
            if let (Verdict::Delay | Verdict::DelayKey, Some(lease)) = (verdict, &lease) {
                for offset in &lease.jobs {
                    self.reader_mut(key).jobs[*offset].attempt = 0;
                }
                if is_open {
                    let live = self.leases.iter_mut().filter(|it| it.id == lease.id);
                    live.for_each(|it| it.is_final = false);
                }
            }
            if verdict != Verdict::Complete {
                rejected_leases.extend(lease.map(|lease| lease.serial));
                if is_open {
                    self.reject(key, offset, verdict);
                }
            }
        }
        self.end_leases(|it| {
            it.key == key && (it.jobs.is_empty() || rejected_leases.contains(&it.serial))
        });
    }

    fn reject(&mut self, key: Key, offset: usize, verdict: Verdict) {
        let is_leased = self.lease_on(key, offset).is_some();
        let job = &mut self.partitions[key.1].readers[key.0].jobs[offset];
        job.is_started = true;
        match verdict {
            Verdict::Dead => self.give_up(key, offset),
            Verdict::Delay | Verdict::DelayKey => {
                job.not_before = self.now + i64::from(DELAY_MS) * 1000;
            }
            Verdict::Fail => {
                job.failures += 1;
                job.deliveries += u32::from(!is_leased);
                if job.failures > self.options.retry_limit {
                    self.exhaust(key, offset);
                } else if self.options.retry_ms > 0 {
                    job.not_before = self.now + i64::from(self.options.retry_ms) * 1000;
                }
            }
            Verdict::Complete | Verdict::Return => {}
        }
    }
}
