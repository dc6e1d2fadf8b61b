//! Acknowledgments, by every route.

use std::collections::BTreeMap;

use queen_broker::api::{Ack, AckStatus, Acks, BatchSettle, BatchStep, GroupAck, QueryCycle};
use queen_broker::cycle::{Command, PreparedTransaction, Purpose, TransactionOutcome};
use queen_model::RetryPolicy;
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::{PartitionId, Uuid};
use queen_state::SkipReason;

use super::cases::Case;
use super::check;
use super::model::{GROUPS, Key, Lease, Model, Partition};
use super::quotas::Full;
use super::script::{Item, Route};
use super::world::{World, choose};

/// What a call says about each message.
type Verdicts = BTreeMap<usize, Item>;

/// The retry limit of a call for which the disk has no room.
const WITHOUT_ROOM: u32 = u32::MAX;

/// The verdicts on the parts of a transaction that only a cap or a quota may refuse.
pub(super) fn verdicts_of(
    outcome: TransactionOutcome,
) -> Result<Result<Vec<Vec<PushVerdict>>, Full>, String> {
    match outcome {
        TransactionOutcome::Committed { parts, .. } => Ok(Ok(parts)),
        other => Full::of(&other).map(Err).ok_or_else(|| format!("it ended as {other:?}")),
    }
}

impl World {
    pub(super) fn ack(&mut self, key: Key, route: Route, items: &[Item]) -> Result<(), String> {
        let Some(id) = self.usable(key) else { return Ok(()) };
        if self.model.groups[key.0].start.is_none() {
            self.model.place(key, i64::MIN);
        }
        let lease = self.model.progress(key).lease.clone();
        if let (Route::Stream, Some(lease)) = (route, &lease) {
            return self.stream_step(key, (id, lease), items[0]);
        }
        let open = self.model.acknowledgeable(key);
        let verdicts: Verdicts =
            items.iter().filter_map(|it| Some((choose(&open, it.pick)?, *it))).collect();
        if verdicts.is_empty() {
            return Ok(());
        }
        let presented = match route {
            Route::StaleLease => Some(Uuid([7; 16])),
            Route::WithoutLeaseId => None,
            _ => lease.map(|lease| lease.id),
        };
        let acks = verdicts.iter().map(|(at, item)| self.ack_of((key.1, *at), presented, *item));
        let (acks, group): (Vec<_>, _) = (acks.collect(), GROUPS[key.0].name);
        let is_accepted = if route == Route::Transaction {
            let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
            transaction.acks =
                acks.into_iter().map(|ack| GroupAck::new(group.into(), ack)).collect();
            self.commit(transaction)?
        } else {
            let acks = Acks::new(self.tenant, group.into(), acks);
            self.node.ask(|reply| Command::Ack(acks, reply))?.iter().all(Result::is_ok)
        };
        let expected = route != Route::StaleLease
            && self.model.acknowledge(key, &verdicts, presented.is_some());
        check!(is_accepted == expected, "{key:?}: {verdicts:?} was accepted: {is_accepted}");
        let is_at_quota = is_accepted && route == Route::Transaction && self.account.is_full();
        self.cases.note_if(is_at_quota, Case::AckTransactionAtQuota);
        Ok(())
    }

    pub(super) fn ack_of(
        &self,
        (partition, offset): (usize, usize),
        lease: Option<Uuid>,
        item: Item,
    ) -> Ack {
        let name = self.model.partitions[partition].messages[offset].id.clone();
        let mut ack =
            Ack::new(name, self.id_of(partition), lease.map(|it| it.to_string()), item.status);
        (ack.error, ack.delay_ms, ack.delays_key) =
            (item.has_error().then(|| "boom".into()), item.delay_ms, item.delays_key);
        (ack.waits_for_room, ack.backs_off) = (item.waits_for_room, item.backs_off());
        ack.lacks_handler = item.lacks_handler();
        // It changes only the measured time, even if it exceeds the lease's.
        ack.waited_us = [0, 1500, u32::MAX][offset % 3];
        ack
    }

    /// For a transaction that writes nothing, so that no cap or quota may refuse it.
    pub(super) fn commit(&mut self, transaction: PreparedTransaction) -> Result<bool, String> {
        let outcome = self.node.ask(|reply| Command::Transaction(Box::new(transaction), reply))?;
        check!(Full::of(&outcome).is_none(), "a transaction without writes ended as {outcome:?}");
        Ok(matches!(outcome, TransactionOutcome::Committed { .. }))
    }

    /// For a transaction that only a cap or a quota may refuse. Returns the verdicts on its parts.
    pub(super) fn try_commit(
        &mut self,
        transaction: PreparedTransaction,
    ) -> Result<Result<Vec<Vec<PushVerdict>>, Full>, String> {
        verdicts_of(self.node.ask(|reply| Command::Transaction(Box::new(transaction), reply))?)
    }

    /// A stream processor completes some messages as it has received them, or gives the batch back.
    fn stream_step(
        &mut self,
        key: Key,
        (partition, lease): (PartitionId, &Lease),
        item: Item,
    ) -> Result<(), String> {
        let is_left = |at: &usize| self.model.is_open(key, *at) || lease.cancelled.contains(at);
        let left: Vec<_> = lease.messages.iter().copied().filter(is_left).collect();
        let Some(last) = choose(&left, item.pick) else { return Ok(()) };
        let count = left.partition_point(|at| *at <= last) as u64;
        let completes = item.status == AckStatus::Completed;
        let step = if completes { BatchStep::Messages(count) } else { BatchStep::Back };
        let settle =
            Some(BatchSettle { group: GROUPS[key.0].name.into(), lease: Some(lease.id), step });
        let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
        let cycle = QueryCycle { query: self.query, partition, settle, ops: Vec::new() };
        transaction.purpose = Purpose::Stream(Box::new(cycle.into()));
        if !self.commit(transaction)? {
            let Partition { start, cancelled, .. } = &self.model.partitions[key.1];
            let is_ambiguous = GROUPS[key.0].is_filtered
                && lease.is_inherited
                && (left[0] < *start || cancelled.range(left[0]..).next().is_some());
            check!(completes && is_ambiguous, "{key:?}: the cycle was refused");
        } else if !completes {
            self.model.end_lease(key);
        } else if lease.cancelled.contains(&last) {
            self.model.acknowledge_cancelled(key, last, true);
        } else {
            self.model.acknowledge(key, &[(last, item)].into(), true);
        }
        Ok(())
    }
}

impl Model {
    /// The messages that an ack can name without doubt.
    pub(super) fn acknowledgeable(&self, key: Key) -> Vec<usize> {
        let progress = &self.reader(key).progress;
        let mut open =
            progress.lease.as_ref().map_or_else(|| self.pending(key), |it| it.messages.clone());
        let end = progress.blocker.filter(|it| it.1).map_or(self.stable_end(key.1), |it| it.0 + 1);
        open.retain(|offset| {
            self.is_open(key, *offset) && (*offset < end || progress.lease.is_some())
        });
        let messages = &self.partitions[key.1].messages;
        let first = if progress.lease.is_some() { open.first().copied().unwrap_or(0) } else { 0 };
        let is_namesake = |other: usize, offset: usize| {
            messages[other].id == messages[offset].id
                && (other < self.partitions[key.1].start || self.is_open(key, other))
        };
        open.retain(|offset| !(first..*offset).any(|other| is_namesake(other, *offset)));
        open
    }

    /// The `failed` acks after which a message is exhausted.
    fn limit_of(&self, key: Key) -> u32 {
        let last = self.reader(key).progress.last_chance;
        let is_last = last.is_some_and(|it| (1..=it.1).contains(&self.options.max_deliveries));
        if is_last { 0 } else { self.retry_limit() }
    }

    /// Returns whether the call is accepted.
    pub(super) fn acknowledge(&mut self, key: Key, verdicts: &Verdicts, is_holder: bool) -> bool {
        self.settle(key, verdicts, is_holder, self.limit_of(key))
    }

    /// Fails the messages that a call would give up.
    fn settle_without_room(&mut self, key: Key, verdicts: &Verdicts, is_holder: bool) -> bool {
        self.disk_cases.push(Case::FailedOnFullDisk);
        self.progress(key).last_chance = None;
        let mut verdicts = verdicts.clone();
        for item in verdicts.values_mut().filter(|item| item.status == AckStatus::DeadLetter) {
            *item = Item::plain(AckStatus::Failed);
        }
        self.settle(key, &verdicts, is_holder, WITHOUT_ROOM)
    }

    fn settle(&mut self, key: Key, verdicts: &Verdicts, is_holder: bool, limit: u32) -> bool {
        use AckStatus::{Completed, DeadLetter, Failed};
        let (lease, conflates) = (self.progress(key).lease.clone(), GROUPS[key.0].conflates);
        let failures: Vec<_> = self.reader(key).slots.iter().map(|slot| slot.failures).collect();
        let (holds, keeps) = (self.holds(), self.options.files_dead_letters());
        let is_given_up = |offset: &usize| match verdicts.get(offset).map(|item| item.status) {
            Some(Failed) => !holds && failures[*offset] >= limit,
            status => status == Some(DeadLetter),
        };
        let is_filed = |offset: usize| keeps || verdicts[&offset].status == DeadLetter;
        let named =
            |status| verdicts.iter().filter(move |it| it.1.status == status).map(|it| *it.0);
        let head = verdicts.iter().find(|(_, item)| item.status != Completed).map(|it| *it.0);
        let done = named(Completed).rfind(|offset| head.is_none_or(|head| *offset < head));
        let given_up = head.filter(is_given_up);
        let last_completed = named(Completed).next_back();
        let is_cumulative =
            conflates || last_completed > head || is_holder && named(DeadLetter).next().is_some();
        if self.is_disk_full && given_up.is_some() {
            return self.settle_without_room(key, verdicts, is_holder);
        }
        self.reader_mut(key).has_cursor = true;
        if let Some(done) = done {
            self.settle_before(
                key,
                done,
                (conflates && lease.is_some()).then_some(SkipReason::Conflated),
            );
            self.settle_before(key, done + 1, None);
            if let Some(lease) = &mut self.progress(key).lease {
                lease.cancelled.retain(|offset| *offset > done);
            }
            let next = lease.iter().flat_map(|it| &it.messages).find(|offset| **offset > done);
            self.progress(key).attempt = next.filter(|_| given_up.is_none()).map(|next| (*next, 1));
        }
        match given_up {
            Some(head) if is_cumulative => {
                self.settle_before(key, head, conflates.then_some(SkipReason::Conflated));
                for offset in head..=*verdicts.keys().next_back().unwrap() {
                    let status = verdicts.get(&offset).map(|item| item.status);
                    if is_given_up(&offset) {
                        self.give_up(key, offset, is_filed(offset));
                    } else if status == Some(Completed)
                        || status.is_none() && Some(offset) < last_completed
                    {
                        self.settle_before(key, offset + 1, None);
                    } else if self.pending(key).contains(&offset) {
                        break;
                    }
                }
            }
            Some(_) => {
                for offset in verdicts.keys().copied().filter(is_given_up) {
                    self.give_up(key, offset, is_filed(offset));
                }
            }
            None => {}
        }
        let rejected =
            verdicts.iter().filter(|it| it.1.status != Completed && self.is_open(key, *it.0));
        let rejected: Vec<_> = rejected.map(|(offset, item)| (*offset, *item)).collect();
        let delays_only = only_delays(&rejected);
        self.reject(key, &rejected, limit);
        self.delay_key(key, verdicts);
        if delays_only && lease.is_some() {
            self.give_back(key);
            if rejected[0].1.lacks_handler() && rejected.iter().all(|it| !it.1.has_error()) {
                return true;
            }
            let (at, delays) = self.delays(key, rejected[0].0);
            let was_delivered = lease.is_some_and(|it| it.messages.last() >= Some(&at));
            self.progress(key).delays = was_delivered.then_some((at, delays + 1));
        } else if head.is_some()
            || lease.is_some_and(|it| {
                !it.messages.iter().any(|at| self.is_open(key, *at))
                    && !it.cancelled.iter().any(|at| Some(*at) > done)
            })
        {
            self.end_lease(key);
        }
        true
    }

    /// Counts the failures of messages that stay, and starts the wait or the hold.
    fn reject(&mut self, key: Key, rejected: &[(usize, Item)], limit: u32) {
        let (pending, is_leased) = (self.pending(key), self.progress(key).lease.is_some());
        if self.progress(key).blocker.take_if(|(offset, _)| !pending.contains(offset)).is_some() {
            self.progress(key).not_before = 0;
        }
        for (offset, _) in rejected.iter().filter(|(_, item)| item.status == AckStatus::Failed) {
            let slot = &mut self.reader_mut(key).slots[*offset];
            slot.failures += 1;
            slot.deliveries += u32::from(!is_leased);
        }
        if let Some((newest, _)) = rejected.first().filter(|_| is_leased && GROUPS[key.0].conflates)
        {
            self.reader_mut(key).slots[..*newest].iter_mut().for_each(|slot| slot.failures = 0);
        }
        let retained =
            || rejected.iter().filter(|(offset, _)| *offset >= self.partitions[key.1].start);
        let Some(&(offset, item)) = retained().find(|it| it.1.status != AckStatus::DeadLetter)
        else {
            return;
        };
        let (slots, before) = (&self.reader(key).slots, self.reader(key).progress.blocker);
        let is_held =
            self.holds() && item.status == AckStatus::Failed && slots[offset].failures > limit
                || before.is_some_and(|(_, is_held)| is_held);
        let policy = RetryPolicy::new(&self.options, 0);
        let failed = retained().find(|(_, item)| item.status == AckStatus::Failed);
        let asked = retained()
            .filter(|it| it.1.status != AckStatus::DeadLetter)
            .filter_map(|it| it.1.delay_ms);
        let delay = asked.max().map(|millis| i64::from(millis) * 1000);
        let delay = delay.or(failed.map(|(at, _)| policy.delay_us(slots[*at].failures, || 0)));
        let least = failed
            .filter(|_| limit == WITHOUT_ROOM)
            .map(|(at, _)| i64::from(slots[*at].failures.min(30)) * 1_000_000);
        let counted = self.reader(key).progress.attempt.filter(|it| pending.contains(&it.0));
        let failures = slots[offset].failures + u32::from(item.status == AckStatus::Retry);
        let attempt = counted.map_or(0, |it| it.1).max(failures);
        let delay = delay.max(least).max(item.backs_off().then(|| policy.delay_us(attempt, || 0)));
        let waits_for_room = item.waits_for_room && only_delays(rejected);
        let mut left = rejected.iter().filter(|(_, item)| item.status != AckStatus::DeadLetter);
        let is_requested = !left.any(|(_, item)| item.has_error());
        let now = self.now;
        let progress = self.progress(key);
        progress.blocker = Some((offset, is_held));
        progress.is_requested = is_requested;
        progress.waits_for_room = waits_for_room && !is_held;
        if is_held {
            progress.last_chance = None;
        } else if let Some(delay) = delay.filter(|delay| *delay > 0) {
            progress.not_before = now + delay;
        }
    }

    fn delay_key(&mut self, key: Key, verdicts: &Verdicts) {
        if let Some(millis) = verdicts.values().filter_map(delays_key).max() {
            let until = self.key_delays.entry((key.0, self.key_name(key.1))).or_default();
            *until = (self.now + i64::from(millis) * 1000).max(*until);
            self.released_at = self.released_at.max(*until);
        }
    }
}

/// Whether a call only delays the key, waits for room or asks for a wait, so that its delivery does not count.
fn only_delays(rejected: &[(usize, Item)]) -> bool {
    let is_delay = |item: &Item| {
        let waits = item.waits_for_room && item.status == AckStatus::Retry;
        delays_key(item).is_some() || waits && item.delay_ms.is_some()
    };
    rejected.iter().all(|(_, item)| item.status != AckStatus::Failed)
        && rejected.first().is_some_and(|(_, item)| is_delay(item))
        || !rejected.is_empty() && rejected.iter().all(|(_, item)| !item.has_error())
}

fn delays_key(item: &Item) -> Option<u32> {
    item.delay_ms
        .filter(|_| item.delays_key && matches!(item.status, AckStatus::Failed | AckStatus::Retry))
}
