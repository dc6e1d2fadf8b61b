//! The stored form of the extended options of queues and of the retry state of cursors.
//!
//! Both are stored at the end of their row, and only when they differ from the default. Other rows keep the bytes that the first
//! release wrote.

use queen_model::{DeliveryEffect, QueueOptions, RetryState};
use queen_record::ids::{Micros, Offset};

use crate::describe::{Field, describe_options, number, text};
use crate::rows::{PutRow, RowError, TakeRow};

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
