//! What an operator does: pauses, limits, filters, seeks, unblocks and replays.

use queen_broker::api::{
    CursorName, FilterChange, NotUnblocked, PauseChange, PositionSet, Unblock, UnblockAction,
};
use queen_broker::cycle::{
    Command, DeleteGroupCommand, DeleteLettersCommand, PreparedTransaction, Purpose,
    ReplayedLetter, ResubscribeCommand, RetryCommand, SeekCommand, TransactionOutcome,
};
use queen_model::{DeliveryLimits, Partitions, PauseScope, Share};
use queen_planner::consume::Place;
use queen_record::ids::{Micros, Offset, Uuid};
use queen_state::{DeliveryStatus as Status, SkipReason};

use super::cases::Way;
use super::check;
use super::model::{
    GROUPS, Key, Lease, Letter, Message, Model, PARTITIONS, Presence, Progress, Reader, SCOPES,
    Slot,
};
use super::pops::wanted;
use super::quotas::Full;
use super::script::{Limit, index};
use super::world::{QUEUE, World, choose};

impl World {
    pub(super) fn pause(
        &mut self,
        scope: (Option<usize>, usize),
        is_paused: bool,
    ) -> Result<(), String> {
        let (name, prefix, _) = SCOPES[scope.1];
        let partitions = Partitions::of_stored(name.map(Into::into), prefix.map(Into::into));
        let names = PauseScope::of(scope.0.map(|it| GROUPS[it].name.into()), &partitions);
        let result = self.node.try_ask(|reply| {
            Command::Pause(PauseChange::new(self.tenant, QUEUE.into(), names, is_paused), reply)
        })?;
        check!(result.is_ok(), "the pause ended as {result:?}");
        self.model.pauses.remove(&scope);
        self.model.pauses.extend(is_paused.then_some(scope));
        Ok(())
    }

    pub(super) fn set_limits(
        &mut self,
        limits: Option<(Limit, Limit, bool, Share)>,
    ) -> Result<(), String> {
        let limit = |(rate, leases): Limit| {
            queen_model::Limit::new(rate.map(|it| it.0.into()), rate.and_then(|it| it.1), leases)
        };
        let limits = limits.map(|(total, per_key, has_separator, share)| {
            let mut limits = DeliveryLimits::default();
            (limits.total, limits.per_key) = (limit(total), limit(per_key));
            limits.separator = has_separator.then(|| "/".into());
            limits.share = share;
            limits
        });
        self.model.limits.set = limits.unwrap_or_default();
        self.cap(self.model.caps)
    }

    pub(super) fn change_filter(&mut self, group: usize) -> Result<(), String> {
        let Some(&(_, color)) = self.model.groups[group].filters.last() else { return Ok(()) };
        // A pop that has named its filter would be refused.
        self.abandon(|poll| poll.pop.group == group)?;
        let filters = &mut self.model.groups[group].filters;
        filters.push((self.model.now, 1 - color));
        filters.drain(..filters.len().saturating_sub(8));
        let change = FilterChange::new(
            self.tenant,
            QUEUE.into(),
            GROUPS[group].name.into(),
            wanted(1 - color),
        );
        self.node.ask(|reply| Command::SetFilter(change.into(), reply)).map(drop)
    }

    /// The offset that a step means.
    fn offset_in(&self, partition: usize, place: Option<u64>) -> usize {
        let partition = &self.model.partitions[partition];
        place.map_or(usize::MAX, index).clamp(partition.start, partition.messages.len())
    }

    pub(super) fn seek(
        &mut self,
        (group, own): Key,
        is_whole_queue: bool,
        place: Option<u64>,
    ) -> Result<(), String> {
        let partitions = (0..PARTITIONS.len()).filter(|it| is_whole_queue || *it == own);
        let found = partitions
            .filter_map(|it| Some((it, self.usable((group, it))?, self.offset_in(it, place))));
        let found: Vec<_> = found.collect();
        let to = |offset: usize| place.map_or(Place::End, |_| Place::Next(Offset(offset as u64)));
        let places = found.iter().map(|(_, id, offset)| (*id, to(*offset))).collect();
        let (queue, name) = (QUEUE.into(), GROUPS[group].name.into());
        let result = self.node.try_ask(|reply| {
            Command::Seek(SeekCommand { tenant: self.tenant, queue, group: name, places, reply })
        })?;
        let filters = &mut self.model.groups[group].filters;
        let refilters = filters.len() > 1
            && found
                .iter()
                .any(|(it, _, offset)| *offset < self.model.partitions[*it].messages.len());
        check!(result.is_ok(), "the seek ended as {result:?}");
        if refilters {
            let color = filters[filters.len() - 1].1;
            for filter in filters {
                filter.1 = color;
            }
        }
        for (partition, _, offset) in found {
            let key = (group, partition);
            self.model.move_to(key, offset, Some(SkipReason::Seek));
            for slot in
                self.model.reader_mut(key).slots.iter_mut().skip(offset).filter(|_| refilters)
            {
                (slot.matches, slot.is_own_replay) = (None, false);
            }
        }
        Ok(())
    }

    /// Commits a position, as Kafka consumers do. It creates a missing partition.
    pub(super) fn position(&mut self, key: Key, place: Option<u64>) -> Result<(), String> {
        if !self.is_usable(key.0) {
            return Ok(());
        }
        let offset = self.offset_in(key.1, place);
        let mut write = self.write(Way::Position);
        write.partitions = u64::from(!self.model.exists(key.1));
        let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
        transaction.positions = vec![PositionSet {
            queue: QUEUE.into(),
            partition: PARTITIONS[key.1].into(),
            group: GROUPS[key.0].name.into(),
            offset: Some(Offset(offset as u64)),
            note: None,
            subscribe: None,
        }];
        if let Err(full) = self.try_commit(transaction)? {
            check!(full == Full::Quota, "a cap has refused a position");
            return self.check_refused(&write);
        }
        self.check_admitted(&write)?;
        self.model.partitions[key.1].was_created_empty |= write.partitions > 0;
        // Without an earlier position, the consumer may have started anywhere.
        let is_first = !self.model.reader(key).has_cursor;
        self.model.position(
            key,
            offset,
            if is_first { Status::Unknown } else { Status::Completed },
        );
        Ok(())
    }

    pub(super) fn resubscribe(&mut self, group: usize, ago: u64) -> Result<(), String> {
        let (time, name) = (Micros(self.ago(ago)), GROUPS[group].name.into());
        self.node.ask(|reply| {
            Command::Resubscribe(ResubscribeCommand {
                tenant: self.tenant,
                group: name,
                time,
                reply,
            })
        })?;
        if let Some(start) = self.model.groups[group].start.as_mut().filter(|_| group > 0) {
            *start = time.0;
        }
        Ok(())
    }

    pub(super) fn delete_group(&mut self, group: usize, metadata: bool) -> Result<(), String> {
        self.abandon(|poll| poll.pop.group == group)?;
        let (name, queue) = (GROUPS[group].name.into(), Some(QUEUE.into()));
        self.node.ask(|reply| {
            Command::DeleteGroup(DeleteGroupCommand {
                tenant: self.tenant,
                group: name,
                queue,
                metadata,
                reply,
            })
        })?;
        let group = &mut self.model.groups[group];
        group.life += 1;
        for reader in &mut group.readers {
            *reader =
                Reader { slots: vec![Slot::PENDING; reader.slots.len()], ..Reader::default() };
        }
        if metadata {
            (group.start, group.filters) = (None, Vec::new());
        }
        Ok(())
    }

    pub(super) fn unblock(
        &mut self,
        key: Key,
        action: UnblockAction,
        names_offset: bool,
    ) -> Result<(), String> {
        if self.usable(key).is_none() || !self.model.is_consumer(key.0) {
            return Ok(());
        }
        if self.model.groups[key.0].start.is_none() {
            self.model.place(key, i64::MIN);
        }
        let (model, is_retry) = (&mut self.model, action == UnblockAction::Retry);
        let (blocker, progress) = (model.blocking(key), model.reader(key).progress.clone());
        let is_leased =
            progress.lease.as_ref().is_some_and(|it| it.messages.last().copied() >= blocker);
        let is_blocked =
            progress.blocker.is_some()
                || progress.has_expired
                    && blocker
                        <= progress.unfinished.max(is_leased.then_some(usize::MAX).filter(|_| {
                            model.pending(key).first().copied() <= progress.unfinished
                        }))
                || is_leased && names_offset
                || is_retry && (model.is_key_delayed(key) || progress.not_before > model.now);
        let name = CursorName::new(self.tenant, QUEUE, PARTITIONS[key.1], GROUPS[key.0].name);
        let named = blocker.filter(|_| names_offset).map(|offset| Offset(offset as u64));
        let request =
            Unblock { failed_by: Some(self.node.now()), ..Unblock::new(name, action, named) };
        if is_retry && progress.blocker.is_some_and(|(offset, _)| Some(offset) == blocker) {
            let repeated = Unblock { failed_by: Some(Micros(0)), ..request.clone() };
            let result = self.node.ask(|reply| Command::Unblock(repeated, reply))?;
            check!(
                result == Err(NotUnblocked::FailedAgain),
                "{key:?}: a repeated retry gave {result:?}"
            );
        }
        let result = self.node.try_ask(|reply| Command::Unblock(request, reply))?;
        let is_expected = match blocker.filter(|_| is_blocked) {
            None if is_retry && model.is_key_delayed(key) => {
                model.key_delays.remove(&(key.0, model.key_name(key.1)));
                result == Ok(Ok(Offset(model.partitions[key.1].messages.len() as u64)))
            }
            None => result == Ok(Err(NotUnblocked::NotBlocked)),
            Some(_) if is_retry && progress.lease.is_some() => {
                matches!(result, Ok(Err(NotUnblocked::Leased(_))))
            }
            Some(offset) => {
                model.unblock(key, offset, is_retry);
                result == Ok(Ok(Offset(offset as u64)))
            }
        };
        check!(
            is_expected,
            "{key:?}: the unblock ended as {result:?}; {blocker:?} blocks: {is_blocked}"
        );
        Ok(())
    }

    pub(super) fn retry(&mut self, group: usize, scope: usize) -> Result<(), String> {
        if !self.is_usable(group) || self.model.groups[group].start.is_none() {
            return Ok(());
        }
        let covered = || (0..PARTITIONS.len()).filter(|it| SCOPES[scope].2[*it]);
        let command = RetryCommand {
            tenant: self.tenant,
            queue: QUEUE.into(),
            group: GROUPS[group].name.into(),
            partitions: covered().filter_map(|it| self.id_of(it)).collect(),
            delayed: covered().map(|it| PARTITIONS[it].into()).collect(),
            failed_by: Some(self.node.now()),
        };
        let done = self.node.ask(|reply| Command::Retry(command.into(), reply))?;
        let (model, mut expected) = (&mut self.model, (0, 0));
        for key in covered().map(|it| (group, it)) {
            expected.1 += u64::from(model.is_key_delayed(key));
            model.key_delays.remove(&(group, model.key_name(key.1)));
            let progress = &model.reader(key).progress;
            // The wait for a consumer that has lost its lease has no attempt.
            let waits = progress.blocker.is_some_and(|(_, is_held)| is_held)
                || progress.not_before > model.now
                    && (progress.attempt.is_some() || progress.blocker.is_some());
            if let Some(offset) = model.blocking(key).filter(|_| waits && progress.lease.is_none())
            {
                model.unblock(key, offset, true);
                expected.0 += 1;
            }
        }
        check!((done.partitions, done.keys) == expected, "{done:?}, expected {expected:?}");
        Ok(())
    }

    /// A dead letter of the model, and its ID on the node.
    fn letter(&self, pick: u64) -> Option<(Letter, Uuid)> {
        let letter = choose(&self.model.letters, pick)?;
        let (id, offset) = (self.id_of(letter.key.1)?, i64::try_from(letter.offset).unwrap());
        let state = self.node.state();
        let queue = state.queue(self.tenant, QUEUE)?;
        let group = queue.group(GROUPS[letter.key.0].name).map(|group| group.number);
        let is_current = letter.life == self.model.groups[letter.key.0].life;
        let row = queue.letters().at(id, offset..=offset).find(|row| {
            row.letter.group == GROUPS[letter.key.0].name
                && (Some(row.group) == group) == is_current
        });
        Some((letter, row?.letter.id))
    }

    pub(super) fn purge_letter(&mut self, pick: u64) -> Result<(), String> {
        let Some((letter, id)) = self.letter(pick) else { return Ok(()) };
        let (queue, ids) = (QUEUE.into(), vec![id]);
        self.node.ask(|reply| {
            Command::DeleteLetters(DeleteLettersCommand { tenant: self.tenant, queue, ids, reply })
        })?;
        self.model.remove_letter(letter, Status::Purged);
        Ok(())
    }

    pub(super) fn replay(&mut self, pick: u64, is_group_only: bool) -> Result<(), String> {
        let Some((letter @ Letter { key, offset, .. }, id)) = self.letter(pick) else {
            return Ok(());
        };
        let (model, kind) = (&self.model, &GROUPS[key.0]);
        if !model.is_consumer(key.0) || model.options.cleanup.compaction && !is_group_only {
            return Ok(());
        }
        let original = model.partitions[key.1].messages[offset].clone();
        let prepared = self.prepare(key.1, std::slice::from_ref(&original));
        let write = self.write_of(Way::Replay, &prepared.parts);
        let mut transaction = PreparedTransaction::new(self.tenant, prepared.parts);
        let only_for = is_group_only.then(|| kind.name.to_owned());
        let (is_repaired, is_fresh) = (is_group_only && pick % 2 == 1, pick % 5 == 4);
        let (queue, copy) = (QUEUE.into(), prepared.places[0]);
        let replayed = ReplayedLetter { queue, id, copy, only_for, is_repaired, is_fresh };
        transaction.purpose = Purpose::Replay(vec![replayed]);
        let is_superseded = model.is_superseded(key.1, offset, None, 0..usize::MAX);
        let conflates = kind.conflates && model.groups[key.0].start.is_some();
        let has_newer = |among| conflates && model.is_superseded(key.1, offset, Some(key.0), among);
        let start = model.partitions[key.1].start;
        let is_certain = has_newer(start..model.stable_end(key.1));
        // The newer messages are removed or uncommitted, so the dead letter may stay.
        let is_in_doubt = !is_certain
            && (has_newer(0..usize::MAX) || conflates && !kind.is_filtered && is_superseded);
        let got_newer = offset + 1 < start && model.reader(key).newest_delivered > Some(offset);
        let has_copy = model.partitions[key.1]
            .messages
            .iter()
            .any(|it| it.copy_of == Some(offset) && it.only_for.is_none() && !is_repaired);
        let outcome = self.node.ask(|reply| Command::Transaction(Box::new(transaction), reply))?;
        if Full::of(&outcome) == Some(Full::Quota) {
            return self.check_refused(&write);
        }
        if !matches!(outcome, TransactionOutcome::Committed { .. }) {
            check!(is_in_doubt, "the replay of {letter:?} ended as {outcome:?}");
            return Ok(());
        }
        let (partition, end) =
            (self.id_of(key.1).unwrap(), self.model.partitions[key.1].messages.len());
        let state = self.node.state();
        let is_stored = state.partition(partition).unwrap().next_offset().0 > end as u64;
        let only_for =
            state.progress().addressed_from(partition, Offset(end as u64)).next().map(|_| key.0);
        let log = state.group_log(kind.name, (partition, state.partition(partition).unwrap()));
        let is_delivered = is_stored && log.skip(Offset(end as u64)).is_none();
        drop(state);
        let is_outdated = is_certain || is_in_doubt && got_newer && !is_delivered;
        check!(
            !is_in_doubt || is_outdated || is_delivered || has_copy,
            "{letter:?} is gone, and its group gets nothing"
        );
        check!(is_stored || has_copy || is_outdated, "the replay of {letter:?} stored nothing");
        check!(
            !is_stored || only_for.is_some() == is_group_only || has_copy,
            "{letter:?} went to {only_for:?}"
        );
        check!(!is_outdated || only_for.is_none(), "{letter:?} has replaced a newer message");
        self.model
            .remove_letter(letter, if is_outdated { Status::Skipped } else { Status::Replayed });
        if is_stored {
            let (created, presence, copy_of) = (self.model.now, Presence::Stored, Some(offset));
            let is_superseded = is_superseded && only_for.is_none();
            self.check_admitted(&write)?;
            let copy = Message { created, presence, only_for, copy_of, is_superseded, ..original };
            self.model.append_all(key.1, vec![copy], write.bytes);
            let is_filtered = !self.model.groups[key.0].filters.is_empty();
            self.model.reader_mut(key).slots[end].is_own_replay = is_filtered && !is_outdated;
            self.model.reader_mut(key).slots[end].checkpoint =
                letter.checkpoint.filter(|_| !is_fresh);
        }
        Ok(())
    }
}

impl Model {
    /// A commit or an import, which gives the open messages before `offset` this status.
    pub(super) fn position(&mut self, key: Key, offset: usize, status: Status) {
        self.place(key, i64::MIN);
        let passed: Vec<_> = (0..offset).filter(|at| self.is_open(key, *at)).collect();
        self.move_to(key, offset, None);
        let reader = self.reader_mut(key);
        reader.was_positioned = true;
        for at in passed {
            reader.slots[at].status = status;
            reader.slots[at].is_committed = status == Status::Completed;
        }
    }

    /// A seek, or with no reason a committed position.
    pub(super) fn move_to(&mut self, key: Key, offset: usize, skipped: Option<SkipReason>) {
        self.place(key, i64::MIN);
        let open = self.pending(key);
        let checkpoints: Vec<_> = self.reader(key).slots.iter().map(|it| it.checkpoint).collect();
        self.settle_before(key, offset, skipped);
        let reader = self.reader_mut(key);
        for slot in &mut reader.slots[offset..] {
            *slot =
                Slot { matches: slot.matches, is_own_replay: slot.is_own_replay, ..Slot::PENDING };
        }
        (reader.has_cursor, reader.progress) = (true, Progress::default());
        // The jobs that stay open keep their checkpoints, unless an ended job now precedes them.
        if self.pending(key).first() >= open.first() {
            for job in open.into_iter().filter(|job| *job >= offset) {
                self.reader_mut(key).slots[job].checkpoint = checkpoints[job];
            }
        }
    }

    /// The message that an operator sees as the blocking one.
    pub(super) fn blocking(&self, key: Key) -> Option<usize> {
        let progress = &self.reader(key).progress;
        let leased = progress.lease.as_ref().and_then(|lease| lease.messages.last().copied());
        let delivered = leased.max(progress.unfinished).filter(|_| GROUPS[key.0].conflates);
        let pending = self.pending(key);
        let delivered = delivered.filter(|offset| pending.contains(offset));
        progress
            .blocker
            .map(|it| it.0)
            .filter(|_| progress.blocker.is_some_and(|it| it.1))
            .or(progress.blocker.map(|it| it.0).max(delivered).max(pending.first().copied()))
    }

    fn unblock(&mut self, key: Key, offset: usize, is_retry: bool) {
        if is_retry {
            self.key_delays.remove(&(key.0, self.key_name(key.1)));
            let progress = self.progress(key);
            progress.blocker = progress.blocker.map(|(offset, _)| (offset, false));
            (progress.not_before, progress.last_chance) = (0, None);
            return;
        }
        let takes =
            |lease: &Lease| GROUPS[key.0].conflates || lease.messages.last() >= Some(&offset);
        let lease =
            self.reader(key).progress.lease.clone().filter(takes).and_then(|_| self.end_lease(key));
        self.give_up(key, offset, true);
        let progress = self.progress(key);
        if progress.blocker.take().is_some() {
            progress.not_before = 0;
        }
        if let Some(lease) = lease {
            (progress.not_before, progress.attempt) = (lease.expires, None);
        }
    }

    /// Whether a newer message than this one was pushed: any, or one that a group receives.
    fn is_superseded(
        &self,
        partition: usize,
        offset: usize,
        group: Option<usize>,
        among: std::ops::Range<usize>,
    ) -> bool {
        let (messages, start) =
            (&self.partitions[partition].messages, self.partitions[partition].start);
        let is_newer = |later: usize| {
            let message = &messages[later];
            let is_copy = message.only_for.is_some()
                || message.is_superseded
                || message.copy_of == Some(offset);
            // A filter is not evaluated for the messages before its group's start.
            let is_known = |key: Key| {
                self.groups[key.0].filters.is_empty()
                    || self.reader(key).slots[later].matches.is_some()
            };
            let is_received = group
                .map(|it| (it, partition))
                .is_none_or(|key| is_known(key) && self.receives(key, later));
            later < start || message.presence != Presence::Gone && !is_copy && is_received
        };
        let own = &messages[offset];
        let is_old_copy = own.is_superseded
            || own
                .only_for
                .is_some_and(|it| !GROUPS[it].conflates || self.groups[it].start.is_none());
        group.is_none() && offset >= start && is_old_copy
            || (offset + 1..messages.len()).filter(|later| among.contains(later)).any(is_newer)
    }

    fn remove_letter(&mut self, letter: Letter, status: Status) {
        let at = self.letters.iter().position(|other| *other == letter).unwrap();
        self.letters.remove(at);
        let is_current = letter.life == self.groups[letter.key.0].life;
        let slot = &mut self.reader_mut(letter.key).slots[letter.offset];
        if is_current && slot.status != Status::Pending {
            (slot.status, slot.skipped) = (status, None);
        }
    }
}
