//! Retry options of queues and retry state of cursors: apply, stored form, and the index of stuck cursors.
//!
//! Both are stored at the end of their row, and only when they differ from the default. Other rows keep the bytes that the first
//! release wrote.

use queen_model::{DeliveryEffect, RetryOptions, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::cursor::Cursor;
use crate::cut::RowKey;
use crate::describe::{Field, number, text};
use crate::queue::{Group, Queue};
use crate::rows::{PutRow, RowError, TakeRow};
use crate::tables::State;

impl State {
    /// The cursors whose leases keep expiring without progress, by partition.
    pub fn stuck_cursors(&self) -> impl Iterator<Item = (&Queue, &Group, PartitionId, &Cursor)> {
        self.stuck.iter().filter_map(|(id, number)| {
            let (row, cursor) = (self.partition(*id)?, self.cursor(*id, *number)?);
            let queue = self.queue_by_number(row.queue)?;
            let group =
                queue.group_by_number(*number).filter(|group| group.sweep_from.is_none())?;
            (cursor.wanted() >= row.log_start()).then_some((queue, group, *id, cursor))
        })
    }

    pub(crate) fn apply_delivery(&mut self, effect: &DeliveryEffect) -> Result<(), String> {
        match effect {
            DeliveryEffect::QueueRetry { tenant, queue, options } => {
                let number = self.queue(*tenant, queue).ok_or("the queue does not exist")?.number;
                self.touch(&RowKey::Queue(number));
                self.queue_mut(number).ok_or("the queue does not exist")?.retry = *options;
                Ok(())
            }
            DeliveryEffect::CursorRetry { id, group, state } => self
                .set_retry_state(*id, group, *state)
                .ok_or_else(|| format!("group {group} has no cursor in partition {id}")),
            DeliveryEffect::Address { id, offset, group } => self.address(*id, *offset, group),
        }
    }

    fn set_retry_state(&mut self, id: PartitionId, group: &str, state: RetryState) -> Option<()> {
        let group = self.queue_by_number(self.partitions.get(id)?.queue)?.group(group)?.number;
        let cursor = if self.cursors.contains_key(&(id, group)) {
            self.touch(&RowKey::Cursor(id, group));
            self.cursors.get_mut(&(id, group))?
        } else {
            self.touch(&RowKey::Partition(id));
            self.partitions.get_mut(id)?.cursor.as_mut().filter(|cursor| cursor.group == group)?
        };
        cursor.busy.get_or_insert_default().retry = Some(Box::new(state));
        if state.is_stuck() {
            self.stuck.insert((id, group));
        }
        Some(())
    }

    /// Indexes a cursor that was loaded from the checkpoint.
    pub(crate) fn index_if_stuck(&mut self, id: PartitionId, cursor: &Cursor) {
        if cursor.retry_state().is_stuck() {
            self.stuck.insert((id, cursor.group));
        }
    }
}

pub(crate) fn put_options(options: RetryOptions, row: &mut Vec<u8>) {
    if options != RetryOptions::default() {
        row.push(options.is_delay_explicit.into());
        for value in [options.backoff, options.delay_max_ms, options.jitter, options.max_deliveries]
        {
            row.put_number(value.into());
        }
    }
}

pub(crate) fn take_options(take: &mut TakeRow<'_>) -> Result<RetryOptions, RowError> {
    let mut options = RetryOptions::default();
    if !take.is_empty() {
        options.is_delay_explicit = take.byte()? != 0;
        options.backoff = take.narrow("retryBackoff")?;
        options.delay_max_ms = take.narrow("retryDelayMax")?;
        options.jitter = take.narrow("retryJitter")?;
        options.max_deliveries = take.narrow("maxDeliveries")?;
    }
    Ok(options)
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
    let mut state = RetryState::default();
    state.not_before = Some(Micros(take.signed()?)).filter(|time| time.0 != 0);
    state.redeliver_until = take.number()?.checked_sub(1).map(Offset);
    state.final_delivery = take.number()?.checked_sub(1).map(Offset);
    state.expired_leases = take.narrow("expired leases")?;
    Ok(Some(Box::new(state)))
}

/// The fields of an effect, for the offline tools.
pub fn describe_delivery(effect: &DeliveryEffect) -> Vec<Field> {
    match effect {
        DeliveryEffect::QueueRetry { tenant, queue, options } => {
            vec![("tenant", text(tenant)), ("queue", text(queue)), field(options)]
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
    }
}

pub(crate) fn field(value: &impl std::fmt::Debug) -> Field {
    ("retry", text(format_args!("{value:?}")))
}
