//! Cancels, purges, caps, erasures and imports.

use queen_broker::api::{Ack, AckStatus, Acks, CallError, Imported, LimitScope};
use queen_broker::cycle::{Command, ImportStep};
use queen_model::DeliveryLimits;
use queen_record::ids::{Micros, Offset};

use queen_state::DeliveryStatus as Status;

use super::cases::Way;
use super::check;
use super::model::{GROUPS, Key, Model, PARTITIONS, Partition, Presence, Reader, keys};
use super::quotas::{Full, Write};
use super::script::Item;
use super::world::{QUEUE, World, choose};

impl World {
    pub(super) fn cancel(&mut self, (_, partition): Key, pick: u64) -> Result<(), String> {
        let Partition { messages, start, .. } = &self.model.partitions[partition];
        let stored: Vec<_> = (*start..messages.len())
            .filter(|at| messages[*at].presence == Presence::Stored)
            .collect();
        let Some((id, chosen)) = self.id_of(partition).zip(choose(&stored, pick)) else {
            return Ok(());
        };
        let offsets: Vec<_> =
            stored.into_iter().filter(|at| messages[*at].id == messages[chosen].id).collect();
        let named = offsets.iter().map(|at| Offset(*at as u64)).collect();
        let result = self.node.try_ask(|reply| Command::Cancel(self.tenant, (id, named), reply))?;
        let held_by = result.map_err(|error| format!("the cancel ended as {error:?}"))?;
        let mut holders = Vec::new();
        for key in keys().filter(|key| key.1 == partition) {
            for offset in
                offsets.iter().filter(|at| self.model.is_open(key, **at)).collect::<Vec<_>>()
            {
                let lease = self.model.progress(key).lease.as_mut();
                if lease
                    .is_some_and(|it| it.messages.contains(offset) && it.cancelled.insert(*offset))
                {
                    holders.push(GROUPS[key.0].name);
                }
            }
        }
        holders.sort_unstable();
        holders.dedup();
        check!(held_by == holders, "{offsets:?} are held by {held_by:?}, expected {holders:?}");
        for offset in offsets {
            for key in keys().filter(|key| key.1 == partition) {
                let is_closed = !self.model.is_open(key, offset);
                let reader = self.model.reader_mut(key);
                let status = reader.slots[offset].status;
                reader.closed_at_cancel.extend(is_closed.then_some((offset, status)));
            }
            let partition = &mut self.model.partitions[partition];
            partition.messages[offset].presence = Presence::Gone;
            partition.cancelled.insert(offset);
        }
        Ok(())
    }

    /// Only `completed` counts. Anything else gives the rest of the batch back.
    pub(super) fn ack_cancelled(&mut self, key: Key, status: AckStatus) -> Result<(), String> {
        let (Some(id), Some(lease)) = (self.id_of(key.1), self.model.progress(key).lease.clone())
        else {
            return Ok(());
        };
        let messages = &self.model.partitions[key.1].messages;
        let is_unique = |at: &&usize| {
            messages.iter().filter(|other| other.id == messages[**at].id).count() == 1
        };
        let Some(&offset) = lease.cancelled.iter().find(is_unique) else {
            return Ok(());
        };
        let ack =
            Ack::new(messages[offset].id.clone(), Some(id), Some(lease.id.to_string()), status);
        let acks = Acks::new(self.tenant, GROUPS[key.0].name.into(), vec![ack]);
        let results = self.node.ask(|reply| Command::Ack(acks, reply))?;
        check!(
            results[0].as_ref().is_ok_and(|done| !done.dead_lettered),
            "{key:?}: the ack of {offset} ended as {results:?}"
        );
        self.model.acknowledge_cancelled(key, offset, status == AckStatus::Completed);
        Ok(())
    }

    pub(super) fn purge(&mut self, partition: usize, ago: u64) -> Result<(), String> {
        let (Some(id), cutoff) = (self.id_of(partition), self.ago(ago)) else { return Ok(()) };
        let found =
            self.node.source().purge(id, Micros(cutoff)).map_err(|error| error.to_string())?;
        let Partition { messages, start, .. } = &self.model.partitions[partition];
        let end = messages.partition_point(|it| it.created < cutoff).max(*start);
        let expected =
            messages[*start..end].iter().filter(|it| it.presence != Presence::Gone).count();
        let (trims, counted) =
            found.map_or((Vec::new(), 0), |(trim, counts)| (vec![trim], counts.messages));
        check!(
            counted == expected as u64,
            "the purge counts {counted} messages, expected {expected}"
        );
        self.node.ask(|reply| Command::Trim(trims, reply))?;
        // Gaps whose bytes were reclaimed have no time.
        let found = super::script::index(self.node.state().partition(id).unwrap().log_start().0);
        let is_same =
            found >= end && messages[end..found].iter().all(|it| it.presence == Presence::Gone);
        check!(is_same, "the partition starts at {found}, expected {end}");
        self.model.trim(partition, found);
        Ok(())
    }

    pub(super) fn cap(&mut self, caps: (Option<u64>, Option<u64>)) -> Result<(), String> {
        let mut limits = self.model.limits.set.clone();
        (limits.total.max_backlog, limits.per_key.max_backlog) = caps;
        let scope = LimitScope::new(self.tenant, QUEUE.into(), None);
        // Other caps are set by a patch, which must keep the limits that the model goes on checking.
        let result = if caps == self.model.caps {
            let limits = (limits != DeliveryLimits::default()).then(|| Box::new(limits));
            self.node.try_ask(|reply| Command::SetLimits(scope, limits, reply))?.map(drop)
        } else {
            let mut patch = Box::<queen_model::LimitsPatch>::default();
            patch.total.push(queen_model::LimitField::MaxBacklog(caps.0));
            patch.per_key.push(queen_model::LimitField::MaxBacklog(caps.1));
            let result = self.node.try_ask(|reply| Command::PatchLimits(scope, patch, reply))?;
            let result = result.map(|patched| patched.decode(None));
            check!(result.iter().all(|it| it.limits == limits), "the patch gave {result:?}");
            result.map(drop)
        };
        check!(result.is_ok(), "the limits ended as {result:?}");
        self.model.caps = caps;
        Ok(())
    }

    pub(super) fn erase(&mut self, partition: usize) -> Result<(), String> {
        let Some(id) = self.id_of(partition) else { return Ok(()) };
        let result = self.node.try_ask(|reply| Command::Erase(vec![id], reply))?;
        check!(result.is_ok(), "the erasure ended as {result:?}");
        self.model.partitions[partition] = Partition::default();
        self.model.letters.retain(|letter| letter.key.1 != partition);
        self.model.groups.iter_mut().for_each(|group| group.readers[partition] = Reader::default());
        Ok(())
    }

    pub(super) fn import(&mut self, key: Key, bits: u64) -> Result<(), String> {
        let group = &self.model.groups[key.0];
        if group.start.is_none() {
            return Ok(());
        }
        let messages = self.new_messages(key.1, (2, bits), Presence::Stored);
        let begin =
            || ImportStep { tenant: self.tenant, queue: QUEUE.into(), ..ImportStep::default() };
        let (first, mut second) = (begin(), begin());
        (second.from, second.to) = (Some(String::new()), "2".into());
        (second.parts, second.consumed) =
            (self.prepare(key.1, &messages).parts, vec![((0, 0), GROUPS[key.0].name.into())]);
        self.node.ask(|reply| Command::Import(Box::new(first), reply))?;
        let write = self.write_of(Way::Import, &second.parts);
        let Some(result) = self.try_import(second, &write)? else { return Ok(()) };
        let is_busy = !self.model.pending(key).is_empty()
            || self.model.stable_end(key.1) < self.model.partitions[key.1].messages.len();
        if result != Imported::At("2".into()) {
            check!(
                is_busy
                    || self.model.progress(key).lease.is_some()
                    || !self.model.reader(key).has_cursor,
                "the import ended as {result:?}"
            );
            return Ok(());
        }
        check!(self.model.pending(key).is_empty(), "{key:?} has skipped a message");
        let first = self.model.partitions[key.1].messages.len();
        self.model.append_all(key.1, messages, write.bytes);
        self.model.position(key, first + 1, Status::Unknown);
        Ok(())
    }

    /// `None` if the quota has refused the step.
    pub(super) fn try_import(
        &mut self,
        step: ImportStep,
        write: &Write,
    ) -> Result<Option<Imported>, String> {
        match self.node.try_ask(|reply| Command::Import(Box::new(step), reply))? {
            Ok(result @ Imported::At(_)) => self.check_admitted(write).map(|()| Some(result)),
            Ok(result) => Ok(Some(result)),
            Err(CallError::Refused(refusal)) => {
                check!(Full::of_refusal(&refusal)? == Full::Quota, "a cap has refused an import");
                self.check_refused(write).map(|()| None)
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Model {
    /// A cancelled message stands for no other, so a conflating group keeps those before it.
    pub(super) fn acknowledge_cancelled(&mut self, key: Key, offset: usize, completes: bool) {
        let is_withdrawn = GROUPS[key.0].conflates && !self.is_first(key, offset);
        let status =
            if completes && !is_withdrawn { AckStatus::Completed } else { AckStatus::Retry };
        self.acknowledge(key, &[(offset, Item::plain(status))].into(), true);
    }

    /// The backlog of the slowest group, or else all messages. With `acked`, as it would be once
    /// that group has completed that message.
    fn backlog(&self, partition: usize, acked: Option<(Key, usize)>) -> u64 {
        let of = |key: Key| {
            let is_left = |offset: &usize| acked.is_none_or(|it| it.0 != key || *offset > it.1);
            self.reads(key).then(|| self.pending(key).into_iter().filter(is_left).count())
        };
        let Partition { messages, start, .. } = &self.partitions[partition];
        let all = || messages[*start..].iter().filter(|it| it.presence != Presence::Gone).count();
        keys().filter(|key| key.1 == partition).filter_map(of).max().unwrap_or_else(all) as u64
    }

    /// The messages that the caps allow in a partition.
    pub(super) fn room(&self, partition: usize) -> u64 {
        self.caps_of(partition)
            .map(|(max, counted)| self.left(max, &counted, None))
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Whether the caps allow a transaction that adds so many messages to these partitions.
    pub(super) fn fits_caps(&self, counts: &[(usize, u64)], acked: Option<(Key, usize)>) -> bool {
        counts.iter().flat_map(|(partition, _)| self.caps_of(*partition)).all(|(max, counted)| {
            let added = counts.iter().filter(|it| counted.contains(&it.0)).map(|it| it.1);
            added.sum::<u64>() <= self.left(max, &counted, acked)
        })
    }

    /// The caps that apply to a partition, each with all partitions that it counts.
    fn caps_of(&self, partition: usize) -> impl Iterator<Item = (u64, Vec<usize>)> {
        let all = || 0..PARTITIONS.len();
        let of_key = all().filter(|other| self.key_name(*other) == self.key_name(partition));
        let total = self.caps.0.map(|max| (max, all().collect()));
        total.into_iter().chain(self.caps.1.map(|max| (max, of_key.collect())))
    }

    /// The room below one cap. A transaction with an ack may always replace what it completes.
    fn left(&self, max: u64, counted: &[usize], acked: Option<(Key, usize)>) -> u64 {
        let [before, after]: [u64; 2] =
            [None, acked].map(|acked| counted.iter().map(|it| self.backlog(*it, acked)).sum());
        max.max(before) - after
    }
}
