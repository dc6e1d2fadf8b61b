//! The extended options of queues and the retry state of cursors: apply, stored form, and the index
//! of stuck cursors.
//!
//! Both are stored at the end of their row, and only when they differ from the default. Other rows keep the bytes that the first
//! release wrote.

use queen_model::{DeliveryEffect, QueueOptions, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::cursor::{Cursor, GroupNumber};
use crate::cut::RowKey;
use crate::describe::{Field, describe_options, number, text};
use crate::partition::QueueNumber;
use crate::queue::{Group, Queue};
use crate::rows::{PutRow, RowError, TakeRow};
use crate::tables::State;

impl State {
    /// The cursors whose leases keep expiring without progress, by partition.
    pub fn stuck_cursors(&self) -> impl Iterator<Item = (&Queue, &Group, PartitionId, &Cursor)> {
        self.stuck.iter().filter_map(|(id, number)| {
            let row = self.partition(*id)?;
            let queue = self.queue_by_number(row.queue)?;
            let group =
                queue.group_by_number(*number).filter(|group| group.sweep_from.is_none())?;
            let is_stuck =
                |it: &&Cursor| it.retry_state().is_stuck() && it.wanted() >= row.log_start();
            Some((queue, group, *id, self.cursors_of(*id, *number).find(is_stuck)?))
        })
    }

    pub(crate) fn apply_delivery(&mut self, effect: &DeliveryEffect) -> Result<(), String> {
        match effect {
            DeliveryEffect::QueueRetry { tenant, queue, options } => {
                let number = self.queue(*tenant, queue).ok_or("the queue does not exist")?.number;
                self.touch(&RowKey::Queue(number));
                let queue = self.queue_mut(number).ok_or("the queue does not exist")?;
                queue.options = queue.options.clone().with_extended_of(options);
                Ok(())
            }
            DeliveryEffect::CursorRetry { id, group, state } => self
                .set_retry_state(*id, group, *state)
                .ok_or_else(|| format!("group {group} has no cursor in partition {id}")),
            DeliveryEffect::Address { id, offset, group } => self.address(*id, *offset, group),
            DeliveryEffect::Extension(effect) => self.apply_extension(effect),
        }
    }

    fn set_retry_state(&mut self, id: PartitionId, group: &str, state: RetryState) -> Option<()> {
        let cursor = self.cursor_mut(id, group)?;
        cursor.busy.get_or_insert_default().retry = Some(Box::new(state));
        let group = cursor.group;
        if state.is_stuck() {
            self.stuck.insert((id, group));
        }
        Some(())
    }

    /// A cursor that is about to change.
    pub(crate) fn cursor_mut(&mut self, id: PartitionId, group: &str) -> Option<&mut Cursor> {
        let group = self.queue_by_number(self.partitions.get(id)?.queue)?.group(group)?.number;
        if self.other_cursor(id, group).is_some() {
            self.touch(&RowKey::Cursor(id, group));
            self.partitions.get_mut(id)?.other_cursor_mut(group)
        } else {
            self.touch(&RowKey::Partition(id));
            self.partitions.get_mut(id)?.cursor.as_mut().filter(|cursor| cursor.group == group)
        }
    }

    /// Indexes a cursor that was loaded from the checkpoint, in a partition whose oldest message is at `start`.
    pub(crate) fn index_cursor(
        &mut self,
        (queue, id): (QueueNumber, PartitionId),
        start: Offset,
        cursor: &Cursor,
    ) {
        if cursor.retry_state().is_stuck() {
            self.stuck.insert((id, cursor.group));
        }
        self.failing.add((queue, id), start, cursor);
    }

    /// Call before a cursor is replaced or removed.
    pub(crate) fn unindex_cursor(&mut self, id: PartitionId, group: GroupNumber) {
        self.stuck.remove(&(id, group));
        self.unindex_failures(id, group);
    }
}

/// With `is_followed`, all options are written, because the row continues after them.
pub(crate) fn put_options(options: &QueueOptions, is_followed: bool, row: &mut Vec<u8>) {
    if is_followed || options.extended() != QueueOptions::default() {
        row.push(options.is_delay_explicit.into());
        for value in [
            options.retry_backoff,
            options.retry_delay_max_ms,
            options.retry_jitter,
            options.max_deliveries,
        ] {
            row.put_number(value.into());
        }
    }
    if is_followed || options.choices() != [0; 2] {
        row.extend(options.choices());
    }
}

/// Adds what [`put_options`] wrote to the basic options.
pub(crate) fn take_options(
    mut options: QueueOptions,
    take: &mut TakeRow<'_>,
) -> Result<QueueOptions, RowError> {
    if !take.is_empty() {
        options.is_delay_explicit = take.byte()? != 0;
        options.retry_backoff = take.narrow("retryBackoff")?;
        options.retry_delay_max_ms = take.narrow("retryDelayMax")?;
        options.retry_jitter = take.narrow("retryJitter")?;
        options.max_deliveries = take.narrow("maxDeliveries")?;
    }
    if take.is_empty() {
        return Ok(options);
    }
    let unknown =
        || RowError("a queue option has a value that is newer than this build".to_owned());
    options.with_choices([take.byte()?, take.byte()?]).ok_or_else(unknown)
}

pub(crate) fn put_state(state: Option<&RetryState>, row: &mut Vec<u8>) {
    let Some(state) = state else { return };
    row.put_signed(state.not_before.map_or(0, |time| time.0));
    for offset in [state.redeliver_until, state.final_delivery] {
        row.put_number(offset.map_or(0, |offset| offset.0 + 1));
    }
    row.put_number(state.expired_leases.into());
}

pub(crate) fn take_state(take: &mut TakeRow<'_>) -> Result<Option<Box<RetryState>>, RowError> {
    if take.is_empty() {
        return Ok(None);
    }
    let state = RetryState {
        not_before: Some(Micros(take.signed()?)).filter(|time| time.0 != 0),
        redeliver_until: take.number()?.checked_sub(1).map(Offset),
        final_delivery: take.number()?.checked_sub(1).map(Offset),
        expired_leases: take.narrow("expired leases")?,
        ..RetryState::default()
    };
    Ok((state != RetryState::default()).then(|| Box::new(state)))
}

/// The fields of an effect, for the offline tools.
pub fn describe_delivery(effect: &DeliveryEffect) -> Vec<Field> {
    match effect {
        DeliveryEffect::QueueRetry { tenant, queue, options } => {
            vec![("tenant", text(tenant)), ("queue", text(queue)), describe_options(options, true)]
        }
        DeliveryEffect::CursorRetry { id, group, state } => {
            vec![("partition", number(id.0)), ("group", text(group)), field(state)]
        }
        DeliveryEffect::Address { id, offset, group } => {
            vec![
                ("partition", number(id.0)),
                ("offset", number(offset.0)),
                ("onlyGroup", text(group)),
            ]
        }
        DeliveryEffect::Extension(effect) => crate::extension::describe(effect),
    }
}

pub(crate) fn field(value: &RetryState) -> Field {
    ("retry", text(format_args!("{value:?}")))
}
