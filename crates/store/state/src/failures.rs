//! The failures and the lease holder of a cursor: apply, stored form, and the index of held partitions.
//!
//! Both are stored after the cursor's retry state, and only if the cursor has one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use queen_model::{Failure, Failures, RetryState, Trial, failures_from_bytes, failures_to_bytes};
use queen_record::ids::{Offset, PartitionId};

use crate::cursor::{Busy, Cursor, GroupNumber};
use crate::partition::QueueNumber;
use crate::queue::{Group, Queue};
use crate::rows::{PutRow, RowError, TakeRow};
use crate::tables::State;

/// Derived from the cursors, and not stored.
#[derive(Default)]
pub(crate) struct FailureIndex {
    /// No set is empty.
    held: BTreeMap<(QueueNumber, GroupNumber), BTreeSet<PartitionId>>,
    /// The sum of [`Failures::bytes`].
    pub(crate) bytes: usize,
}

impl FailureIndex {
    pub(crate) fn add(
        &mut self,
        (queue, id): (QueueNumber, PartitionId),
        start: Offset,
        cursor: &Cursor,
    ) {
        self.bytes += cursor.failures().map_or(0, |failures| failures.bytes());
        self.add_if_held((queue, id), start, cursor);
    }

    pub(crate) fn add_if_held(
        &mut self,
        (queue, id): (QueueNumber, PartitionId),
        start: Offset,
        cursor: &Cursor,
    ) {
        if cursor.last_failure(start).is_some_and(|failure| failure.is_held) {
            self.held.entry((queue, cursor.group)).or_default().insert(id);
        }
    }

    pub(crate) fn release(&mut self, pair: (QueueNumber, GroupNumber), id: PartitionId) {
        if self.held.get_mut(&pair).is_some_and(|held| held.remove(&id) && held.is_empty()) {
            self.held.remove(&pair);
        }
    }
}

impl Cursor {
    /// The failures of messages that the group has not completed.
    pub fn failures(&self) -> Option<&Arc<Failures>> {
        self.busy.as_ref()?.failures.as_ref()
    }

    /// The last failure of the blocking message, unless that is below `log_start`, so that retention has removed it.
    pub fn last_failure(&self, log_start: Offset) -> Option<&Failure> {
        self.failures()?.last.as_ref().filter(|failure| failure.offset >= log_start)
    }

    /// The consumer that took [`Cursor::lease`].
    pub fn holder(&self) -> Option<&Arc<str>> {
        self.busy.as_ref()?.holder.as_ref()
    }
}

impl State {
    /// The partitions that are held, for each group that has any.
    pub fn held_partitions(
        &self,
    ) -> impl Iterator<Item = (&Queue, &Group, &BTreeSet<PartitionId>)> {
        self.failing.held.iter().filter_map(|((queue, group), held)| {
            let queue = self.queue_by_number(*queue).filter(|queue| !queue.deleted)?;
            let group = queue.group_by_number(*group).filter(|group| group.sweep_from.is_none())?;
            Some((queue, group, held))
        })
    }

    /// About how much memory the failures of all cursors take.
    pub fn failure_bytes(&self) -> usize {
        self.failing.bytes
    }

    pub(crate) fn set_failures(
        &mut self,
        id: PartitionId,
        group: &str,
        failures: &Arc<Failures>,
    ) -> Option<()> {
        let number = self.cursor_mut(id, group)?.group;
        self.unindex_failures(id, number);
        let cursor = self.cursor_mut(id, group)?;
        cursor.busy.get_or_insert_default().failures = Some(failures.clone());
        let (cursor, row) = (cursor.clone(), self.partitions.get(id)?);
        self.failing.add((row.queue, id), row.log_start(), &cursor);
        Some(())
    }

    /// Call before a cursor is replaced or removed.
    pub(crate) fn unindex_failures(&mut self, id: PartitionId, group: GroupNumber) {
        if self.failing.bytes > 0
            && let Some(bytes) =
                self.cursor(id, group).and_then(Cursor::failures).map(|it| it.bytes())
            && let Some(row) = self.partitions.get(id)
        {
            self.failing.bytes -= bytes;
            self.failing.release((row.queue, group), id);
        }
    }

    /// Retention has moved the start of a partition, which ends a hold on a removed message.
    pub(crate) fn unindex_removed(&mut self, id: PartitionId) {
        let Some(row) = self.partitions.get(id) else { return };
        let pairs = self.failing.held.range((row.queue, GroupNumber(std::num::NonZeroU32::MIN))..);
        let pairs = pairs.map(|(pair, _)| *pair).take_while(|(queue, _)| *queue == row.queue);
        let is_removed = |(_, group): &(QueueNumber, GroupNumber)| {
            let cursors = self.cursors_of(id, *group);
            !cursors.filter_map(|it| it.last_failure(row.log_start())).any(|it| it.is_held)
        };
        for pair in pairs.filter(is_removed).collect::<Vec<_>>() {
            self.failing.release(pair, id);
        }
    }
}

/// The retry state, if it has key delays.
fn delays(busy: &Busy) -> Option<&RetryState> {
    busy.retry.as_deref().filter(|retry| retry.delays > 0)
}

const IS_TRIAL: u8 = 8;
const IS_SPENT: u8 = 16;

fn trial_flags(busy: &Busy) -> u8 {
    match busy.retry.as_ref().and_then(|retry| retry.trial) {
        None => 0,
        Some(Trial::Spent) => IS_TRIAL | IS_SPENT,
        Some(_) => IS_TRIAL,
    }
}

pub(crate) fn is_stored(busy: &Busy) -> bool {
    busy.holder.is_some()
        || busy.failures.is_some()
        || delays(busy).is_some()
        || trial_flags(busy) != 0
}

pub(crate) fn put(busy: &Busy, row: &mut Vec<u8>) {
    let [holder, failures, has_delays] =
        [busy.holder.is_some(), busy.failures.is_some(), delays(busy).is_some()].map(u8::from);
    row.push(holder | failures << 1 | has_delays << 2 | trial_flags(busy));
    if let Some(holder) = &busy.holder {
        row.put_text(holder);
    }
    if let Some(failures) = &busy.failures {
        failures_to_bytes(failures, row);
    }
    if let Some(retry) = delays(busy) {
        row.put_number(retry.delayed.0);
        row.put_number(retry.delays.into());
    }
}

pub(crate) fn take(take: &mut TakeRow<'_>, busy: &mut Busy) -> Result<(), RowError> {
    let parts = if take.is_empty() { 0 } else { take.byte()? };
    if parts & 1 != 0 {
        busy.holder = Some(take.text()?.into());
    }
    if parts & 2 != 0 {
        let (failures, used) = failures_from_bytes(take.0)?;
        busy.failures = Some(Arc::new(failures));
        take.bytes(used)?;
    }
    if parts & 4 != 0 {
        let retry = busy.retry.get_or_insert_default();
        (retry.delayed, retry.delays) = (Offset(take.number()?), take.narrow("key delays")?);
    }
    if parts & IS_TRIAL != 0 {
        let trial = if parts & IS_SPENT == 0 { Trial::Allowed } else { Trial::Spent };
        busy.retry.get_or_insert_default().trial = Some(trial);
    }
    Ok(())
}
