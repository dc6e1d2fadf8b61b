//! Compares the node's message statuses, dead letters, depth, lag and demand with the model's.

use queen_broker::api::{CursorName, LagReason, PartitionLag};
use queen_record::ids::{Micros, Offset};
use queen_state::{DeliveryStatus as Status, SkipReason};

use super::check;
use super::model::{GROUPS, Key, Next, PARTITIONS, Presence, keys};
use super::world::{QUEUE, World};

/// The node's times are a few rounds after the step's.
pub(super) fn is_near(found: Micros, expected: i64) -> bool {
    (0..500).contains(&(found.0 - expected))
}

pub(super) fn explains(reason: LagReason, next: &Next) -> bool {
    match (reason, next) {
        (LagReason::Leased(found), Next::Leased(time))
        | (LagReason::Backoff(found), Next::Backoff(time))
        | (LagReason::WaitingForRoom(found), Next::WaitingForRoom(time))
        | (LagReason::Delayed(found), Next::Delayed(time)) => is_near(found, *time),
        (LagReason::Held, Next::Held)
        | (LagReason::Paused, Next::Paused)
        | (LagReason::OpenTransaction(_), Next::Uncommitted)
        | (LagReason::Ready | LagReason::NoConsumer, Next::Ready(_))
        // `check_reasons` compares the limit.
        | (LagReason::Limited(_), Next::Ready(_) | Next::Backoff(_) | Next::WaitingForRoom(_)) => true,
        _ => false,
    }
}

impl World {
    pub(super) fn compare(&self, lags: &[PartitionLag]) -> Result<(), String> {
        self.compare_letters()?;
        self.compare_usage()?;
        for key in keys() {
            let is_its = |row: &&PartitionLag| {
                *row.group == *GROUPS[key.0].name && row.partition == PARTITIONS[key.1]
            };
            let row = lags.iter().find(is_its);
            if self.model.reads(key) {
                self.compare_statuses(key)?;
                self.compare_lag(key, row)?;
            } else {
                check!(row.is_none(), "{key:?} is not read, and has {row:?}");
            }
        }
        (0..GROUPS.len())
            .filter(|group| self.model.is_consumer(*group))
            .try_for_each(|group| self.compare_sums(group))
    }

    fn compare_letters(&self) -> Result<(), String> {
        let state = self.node.state();
        let queue = state.queue(self.tenant, QUEUE).unwrap();
        for (partition, name) in PARTITIONS.iter().enumerate() {
            let rows = state
                .partition_named(queue, name)
                .into_iter()
                .flat_map(|id| queue.letters().at(id, 0..=i64::MAX));
            let mut found: Vec<_> =
                rows.map(|row| (row.letter.offset, &*row.letter.group)).collect();
            let letters = self.model.letters.iter().filter(|letter| letter.key.1 == partition);
            let mut expected: Vec<_> = letters
                .map(|it| (i64::try_from(it.offset).unwrap(), GROUPS[it.key.0].name))
                .collect();
            found.sort_unstable();
            expected.sort_unstable();
            check!(
                found == expected,
                "{name} has the dead letters {found:?}, expected {expected:?}"
            );
        }
        Ok(())
    }

    fn compare_statuses(&self, key: Key) -> Result<(), String> {
        let Some(id) = self.id_of(key.1) else { return Ok(()) };
        let (state, model) = (self.node.state(), &self.model);
        let (queue, row) = (state.queue(self.tenant, QUEUE).unwrap(), state.partition(id).unwrap());
        let group = queue.group(GROUPS[key.0].name).unwrap();
        let messages =
            model.partitions[key.1].messages.iter().enumerate().skip(model.partitions[key.1].start);
        let cancelled = &model.partitions[key.1].cancelled;
        for (offset, message) in
            messages.filter(|(at, it)| it.presence == Presence::Stored || cancelled.contains(at))
        {
            // Later than a subscription of its step, if any, and earlier than one of the next.
            let (position, created) =
                (i64::try_from(offset).unwrap(), Micros(message.created + 500));
            let done = match state.unresolved_start(group, (id, row)) {
                Some(start) => position - i64::from(created >= start),
                None => state.done_by(queue, group, (id, row)).unwrap(),
            };
            let found = state.delivery_status(
                (queue, id),
                (group, done),
                (Offset(offset as u64), created),
                self.node.now(),
            );
            self.compare_status(key, offset, found)?;
        }
        Ok(())
    }

    pub(super) fn compare_status(
        &self,
        key: Key,
        offset: usize,
        found: (Status, Option<SkipReason>),
    ) -> Result<(), String> {
        let model = &self.model;
        let reader = model.reader(key);
        let cancelled = &model.partitions[key.1].cancelled;
        let (slot, life) = (&reader.slots[offset], model.groups[key.0].life);
        let is_leased =
            reader.progress.lease.as_ref().is_some_and(|it| it.messages.contains(&offset));
        if cancelled.contains(&offset) {
            // What the group had done with it before may still show.
            let is_shown = found.0 == Status::Cancelled || found.1 == Some(SkipReason::OtherGroup);
            let is_open = matches!(found.0, Status::Pending | Status::Processing);
            let is_kept = reader
                .closed_at_cancel
                .get(&offset)
                .is_some_and(|before| found.0 != Status::Completed || *before == Status::Completed);
            check!(is_shown || !is_open && is_kept, "{key:?}: the cancelled {offset} is {found:?}");
            return Ok(());
        }
        let expected = match slot.status {
            _ if !model.receives(key, offset) => (Status::Skipped, None),
            Status::Pending if is_leased => (Status::Processing, None),
            Status::Pending => (Status::Pending, None),
            _ if model
                .letters
                .iter()
                .any(|it| (it.key, it.offset, it.life) == (key, offset, life)) =>
            {
                (Status::DeadLetter, None)
            }
            status => (status, slot.skipped),
        };
        let is_settled = !matches!(expected.0, Status::Pending | Status::Processing);
        // An ack stays completed until later messages can have filled the cursor's ranges.
        let ranges = if GROUPS[key.0].conflates { 8 } else { 64 };
        let is_forgotten = found.0 == Status::Unknown
            && (reader.slots.len() - offset >= ranges
                || slot.is_committed
                || reader.was_positioned && !model.receives(key, offset));
        let is_same = found.0 == expected.0 && expected.1.is_none_or(|it| found.1 == Some(it));
        // A position counts nothing as consumed, so its cursor looks like one from before version 8.
        let created = model.partitions[key.1].messages[offset].created;
        let is_before_start = slot.is_committed
            && found.1 == Some(SkipReason::BeforeStart)
            && model.groups[key.0].start.is_some_and(|start| created < start);
        check!(
            is_same || is_settled && (is_forgotten || is_before_start),
            "{key:?}: {offset} is {found:?}, expected {expected:?}"
        );
        Ok(())
    }

    fn compare_lag(&self, key: Key, row: Option<&PartitionLag>) -> Result<(), String> {
        let (pending, next) = (self.model.pending(key), self.model.next(key));
        check!(
            row.map_or(0, |row| row.lag) == pending.len() as u64,
            "{key:?} has {row:?}, expected {pending:?}"
        );
        let Some(row) = row else { return Ok(()) };
        let agrees = explains(row.reason, &next);
        check!(agrees, "{key:?} waits for {:?}, expected {next:?}", row.reason);
        let name = CursorName::new(self.tenant, QUEUE, PARTITIONS[key.1], GROUPS[key.0].name);
        let shown = queen_views::cursor_status(&self.node.views, &name).and_then(|it| it.offset);
        let blocking = self.model.blocking(key).map(|offset| Offset(offset as u64));
        check!(
            shown.is_none() || shown == blocking,
            "{key:?} is blocked by {shown:?}, expected {blocking:?}"
        );
        Ok(())
    }

    fn compare_sums(&self, group: usize) -> Result<(), String> {
        let (model, name) = (&self.model, GROUPS[group].name);
        let (mut depth, mut demand, mut is_limited) = ((0, 0), (0, 0), false);
        for key in keys().filter(|key| key.0 == group && model.reads(*key)) {
            let (pending, lease) = (model.pending(key), &model.reader(key).progress.lease);
            let last = lease.as_ref().and_then(|lease| lease.messages.last());
            depth.0 += pending.len() as u64;
            depth.1 += pending.iter().filter(|offset| Some(*offset) <= last).count() as u64;
            demand.0 += u64::from(lease.is_some());
            demand.1 += u64::from(matches!(model.next(key), Next::Ready(_)));
            is_limited |= model.allowance(key).0 < usize::MAX;
        }
        let found = queen_views::depth(&self.node.views, self.tenant, QUEUE, Some(name), 0)
            .unwrap()
            .unwrap()
            .total;
        check!(
            (found.pending, found.processing) == depth,
            "{name} has {found:?}, expected {depth:?}"
        );
        let found =
            queen_views::demand(&self.node.views, self.tenant, QUEUE, name).unwrap().unwrap();
        is_limited |= model.limits.set != queen_model::DeliveryLimits::default();
        let agrees = (found.leased, found.ready + found.limited) == demand
            && (is_limited || found.limited == 0);
        check!(agrees, "{name} has {found:?}, expected {demand:?}");
        Ok(())
    }
}
