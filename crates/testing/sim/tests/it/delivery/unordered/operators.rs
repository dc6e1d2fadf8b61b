//! What an operator does, and retention.

use queen_broker::api::{CursorName, LimitScope, PauseChange, PositionSet, Unblock, UnblockAction};
use queen_broker::cycle::{
    Command, DeleteGroupCommand, PreparedTransaction, SeekCommand, TransactionOutcome,
};
use queen_model::{DeliveryLimits, Limit, Partitions, PauseScope, Share};
use queen_planner::consume::Place;
use queen_record::ids::{Micros, Offset, PartitionId};

use super::client::{QUEUE, TENANT};
use super::model::{Fate, GROUPS, Key, PARTITIONS, Partition};
use super::script::Limits;
use super::world::{World, chosen};
use super::{Case, check};
use crate::delivery::script::index;
use crate::delivery::world::STEP;

impl World {
    /// Returns the job that the node has unblocked. It must find one if one waits.
    fn unblock(
        &mut self,
        key: Key,
        action: UnblockAction,
        named: Option<usize>,
    ) -> Result<Option<usize>, String> {
        if !self.model.reads(key) {
            return Ok(None);
        }
        let name = CursorName::new(TENANT, QUEUE, PARTITIONS[key.1], GROUPS[key.0]);
        let request = Unblock::new(name, action, named.map(|it| Offset(it as u64)));
        let result = self.node.ask(|reply| Command::Unblock(request, reply))?;
        let found = result.as_ref().ok().map(|offset| index(offset.0));
        let mut jobs = self.model.open(key);
        jobs.retain(|offset| named.is_none_or(|it| it == *offset));
        let held = jobs.iter().find(|it| self.model.reader(key).jobs[**it].is_held);
        let is_valid = match found {
            _ if action == UnblockAction::Retry
                && self.model.key_delay_ends[key.0] > self.model.now =>
            {
                true
            }
            Some(offset) => jobs.contains(&offset) && held.is_none_or(|it| *it == offset),
            None => !jobs.iter().any(|it| self.model.waits(key, *it)),
        };
        check!(is_valid, "{key:?}: the unblock among {jobs:?} ended as {result:?}");
        self.note_if(held.is_some(), Case::Unblocked);
        Ok(found)
    }

    pub(super) fn retry(&mut self, key: Key) -> Result<(), String> {
        self.unblock(key, UnblockAction::Retry, None)?;
        let leased: Vec<_> = self.model.leases_of(key).flat_map(|it| it.jobs.clone()).collect();
        for (offset, job) in self.model.reader_mut(key).jobs.iter_mut().enumerate() {
            job.is_released |= !leased.contains(&offset);
            job.is_held = false;
            job.not_before = 0;
        }
        Ok(())
    }

    pub(super) fn give_up(&mut self, key: Key, pick: Option<u64>) -> Result<(), String> {
        let mut started = self.model.open(key);
        started.retain(|it| self.model.reader(key).jobs[*it].is_started);
        let named = pick.and_then(|pick| chosen(&started, pick));
        let Some(offset) = self.unblock(key, UnblockAction::DeadLetter, named)? else {
            return Ok(());
        };
        check!(started.contains(&offset), "{key:?}: {offset} was given up before it started");
        self.model.give_up(key, offset);
        if let Some(lease) = self.model.lease_on(key, offset).cloned() {
            let reader = self.model.reader_mut(key);
            reader.may_wait_until = reader.may_wait_until.max(lease.expires);
            self.model.end_leases(|it| it.serial == lease.serial);
        }
        Ok(())
    }

    /// An applied offset, or with `spare` 1 also the end.
    fn offset_in(&self, partition: usize, pick: u64, spare: usize) -> Option<(PartitionId, usize)> {
        let id = self.id_of(partition)?;
        let end = index(self.node.state().partition(id)?.next_offset().0) + spare;
        let offsets: Vec<_> = (self.model.partitions[partition].start..end).collect();
        Some((id, chosen(&offsets, pick)?))
    }

    pub(super) fn seek(&mut self, key: Key, pick: u64) -> Result<(), String> {
        let found = self.offset_in(key.1, pick, 1).filter(|_| self.model.reads(key));
        let Some((id, offset)) = found else { return Ok(()) };
        self.model.seek(key, offset);
        let places = vec![(id, Place::Next(Offset(offset as u64)))];
        let (queue, group) = (QUEUE.into(), GROUPS[key.0].into());
        let seek =
            |reply| Command::Seek(SeekCommand { tenant: TENANT, queue, group, places, reply });
        self.node.ask(seek).map(drop)
    }

    pub(super) fn position(&mut self, key: Key, pick: u64) -> Result<(), String> {
        let found = self.offset_in(key.1, pick, 1).filter(|_| self.model.reads(key));
        let Some((_, offset)) = found else { return Ok(()) };
        let mut transaction = PreparedTransaction::new(TENANT, Vec::new());
        transaction.positions = vec![PositionSet {
            queue: QUEUE.into(),
            partition: PARTITIONS[key.1].into(),
            group: GROUPS[key.0].into(),
            offset: Some(Offset(offset as u64)),
            note: None,
            subscribe: None,
        }];
        let result =
            self.node.try_ask(|reply| Command::Transaction(Box::new(transaction), reply))?;
        let is_set = matches!(result, Ok(TransactionOutcome::Committed { .. }));
        check!(
            is_set == (self.model.reader(key).frontier == 0),
            "the position ended as {result:?}"
        );
        if is_set {
            self.model.move_to(key, offset, Fate::Passed);
        }
        Ok(())
    }

    pub(super) fn cancel(&mut self, partition: usize, pick: u64) -> Result<(), String> {
        let Some((id, offset)) = self.offset_in(partition, pick, 0) else { return Ok(()) };
        self.model.partitions[partition].cancelled.insert(offset);
        let named = (id, vec![Offset(offset as u64)]);
        self.node.ask(|reply| Command::Cancel(TENANT, named, reply)).map(drop)
    }

    pub(super) fn purge(&mut self, partition: usize, pick: u64) -> Result<(), String> {
        let Some((id, offset)) = self.offset_in(partition, pick, 0) else { return Ok(()) };
        let Partition { pushed, start, .. } = &mut self.model.partitions[partition];
        let cutoff = pushed[offset] + STEP * 3 / 4;
        *start = pushed.partition_point(|time| *time < cutoff);
        let found = self.node.source().purge(id, Micros(cutoff)).map_err(|it| it.to_string())?;
        let trims = Vec::from_iter(found.map(|(trim, _)| trim));
        self.node.ask(|reply| Command::Trim(trims, reply))?;
        self.check_removals()
    }

    pub(super) fn retain(&mut self, reclaims: bool) -> Result<(), String> {
        self.node.retain()?;
        self.check_removals()?;
        if reclaims { self.node.reclaim() } else { Ok(()) }
    }

    fn check_removals(&mut self) -> Result<(), String> {
        for partition in 0..PARTITIONS.len() {
            let Some(id) = self.id_of(partition) else { continue };
            let start = index(self.node.state().partition(id).unwrap().log_start().0);
            let has_moved = start > self.model.partitions[partition].start;
            for key in self.model.keys().into_iter().filter(|key| key.1 == partition) {
                let first = self.model.open(key).first().copied().unwrap_or(start);
                check!(first >= start, "{key:?}: retention removed the open job {first}");
                self.note_if(
                    has_moved && self.model.reader(key).frontier > 0,
                    Case::RetentionBelowSpans,
                );
            }
            self.model.partitions[partition].start = start;
            let Partition { pushed, cancelled, .. } = &self.model.partitions[partition];
            let is_gap = |it: &usize| self.node.state().removals().is_gap(id, Offset(*it as u64));
            let gaps = (start..pushed.len()).filter(|it| !cancelled.contains(it)).filter(is_gap);
            for job in gaps.collect::<Vec<_>>() {
                let mut keys = self.model.keys().into_iter().filter(|key| key.1 == partition);
                let reader = keys.find(|key| self.model.is_open(*key, job));
                check!(reader.is_none(), "{reader:?}: retention removed the open job {job}");
                self.model.partitions[partition].removed.insert(job);
            }
        }
        Ok(())
    }

    pub(super) fn erase(&mut self, partition: usize) -> Result<(), String> {
        let Some(id) = self.id_of(partition) else { return Ok(()) };
        self.model.partitions[partition] = Partition::default();
        self.model.leases.retain(|lease| lease.key.1 != partition);
        self.model.granted.retain(|lease| lease.key.1 != partition);
        self.node.ask(|reply| Command::Erase(vec![id], reply)).map(drop)
    }

    pub(super) fn delete_cursors(&mut self, group: usize) -> Result<(), String> {
        self.abandon_polls()?;
        for partition in 0..PARTITIONS.len() {
            self.model.move_to((group, partition), 0, Fate::Skipped);
        }
        let (group, queue) = (GROUPS[group].into(), Some(QUEUE.into()));
        let command =
            |reply| DeleteGroupCommand { tenant: TENANT, group, queue, metadata: false, reply };
        self.node.ask(|reply| Command::DeleteGroup(command(reply))).map(drop)
    }

    pub(super) fn toggle_pause(&mut self, partition: Option<usize>) -> Result<(), String> {
        let pauses = !self.model.pauses.remove(&partition);
        self.model.pauses.extend(pauses.then_some(partition));
        let partitions = Partitions::of_stored(partition.map(|it| PARTITIONS[it].into()), None);
        let change =
            PauseChange::new(TENANT, QUEUE.into(), PauseScope::of(None, &partitions), pauses);
        self.node.ask(|reply| Command::Pause(change, reply)).map(drop)
    }

    pub(super) fn set_limits(&mut self, limits: Limits) -> Result<(), String> {
        self.model.limits = limits;
        let (rate, burst) = limits.has_rate.then_some((5.0, 2)).unzip();
        let mut set = Box::<DeliveryLimits>::default();
        set.total = Limit::new(None, None, limits.leases);
        set.per_key = Limit::new(rate, burst, limits.key_leases);
        set.share = if limits.shares_time { Share::Time } else { Share::Messages };
        let has_limits = *set != DeliveryLimits::default();
        set.separator = Some("/".into());
        let scope = LimitScope::new(TENANT, QUEUE.into(), None);
        self.node.ask(|reply| Command::SetLimits(scope, has_limits.then_some(set), reply)).map(drop)
    }
}
