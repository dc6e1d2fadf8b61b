//! The stored rows of queues and groups.

use std::num::NonZeroU32;

use queen_model::{encode_options, group_from_bytes, group_to_bytes, options_from_bytes};
use queen_record::ids::{Micros, Tenant};

use super::{Group, GroupFilter, Queue};
use crate::cursor::GroupNumber;
use crate::partition::QueueNumber;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

pub(crate) fn queue_row(queue: &Queue) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.extend_from_slice(&queue.tenant.0.0);
    row.put_text(&queue.name);
    row.extend_from_slice(&queue.id.0);
    row.put_signed(queue.created.0);
    row.put_number(u64::from(queue.next_group));
    row.push(u8::from(queue.deleted));
    encode_options(&queue.options, &mut row);
    // Each part is written if it or a later one has anything to say.
    let consumed_s = queue.options.cleanup.consumed_retention_seconds;
    let switches = [queue.options.timeline, queue.options.declared_groups_only];
    let has_spread = queue.options.unordered_spread || queue.kinds.last_number > 0;
    let has_switches = has_spread || switches.contains(&true);
    let has_consumed = has_switches || consumed_s != 0;
    let has_prefixes = has_consumed || queue.pauses.has_prefixes();
    let has_cleanup = has_prefixes || queue.options.cleanup != queen_model::CleanupOptions::DEFAULT;
    let has_pauses = has_cleanup || !queue.pauses.is_empty();
    crate::retry::put_options(&queue.options, has_pauses, &mut row);
    if has_pauses {
        queue.pauses.put(false, &mut row);
    }
    if has_cleanup {
        crate::compaction::put_options(queue.options.cleanup, &mut row);
    }
    if has_prefixes {
        queue.pauses.put(true, &mut row);
    }
    if has_consumed {
        row.put_number(consumed_s.cast_unsigned().into());
    }
    if has_switches {
        row.extend(switches.map(u8::from));
    }
    row.extend(has_spread.then_some(u8::from(queue.options.unordered_spread)));
    if queue.kinds.last_number > 0 {
        row.put_number(queue.kinds.last_number.into());
    }
    row
}

pub(crate) fn queue_from_row(number: NonZeroU32, row: &[u8]) -> Result<Queue, RowError> {
    let mut take = TakeRow::versioned(row)?;
    let tenant = Tenant(take.uuid()?);
    let name = take.text()?.to_owned();
    let mut queue = Queue::new(QueueNumber(number), tenant, &name, take.uuid()?);
    queue.created = Micros(take.signed()?);
    queue.next_group = take.nonzero("next group")?.get();
    queue.deleted = take.byte()? != 0;
    let (options, used) = options_from_bytes(take.0)?;
    take.bytes(used)?;
    queue.options = crate::retry::take_options(options, &mut take)?;
    queue.pauses.take(false, &mut take)?;
    queue.options.cleanup = crate::compaction::take_options(&mut take)?;
    queue.pauses.take(true, &mut take)?;
    if !take.is_empty() {
        queue.options.cleanup.consumed_retention_seconds =
            take.narrow("consumedRetentionSeconds")?;
    }
    if !take.is_empty() {
        queue.options.timeline = take.byte()? != 0;
        queue.options.declared_groups_only = take.byte()? != 0;
    }
    queue.options.unordered_spread = !take.is_empty() && take.byte()? != 0;
    if !take.is_empty() {
        queue.kinds.last_number = take.narrow("the last number of a kind")?;
    }
    take.end()?;
    Ok(queue)
}

/// In place of the flag of a subscription: a filter follows, and then the subscription.
const FILTERED: u8 = 2;

pub(crate) fn group_row(group: &Group) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_text(&group.name);
    row.put_number(group.sweep_from.map_or(0, |from| from + 1));
    if let Some(filter) = &group.filter {
        row.push(FILTERED);
        filter.put(&mut row);
    } else {
        row.push(u8::from(group.subscription.is_some()));
    }
    if let Some(subscription) = &group.subscription {
        group_to_bytes(subscription, &mut row);
    }
    row
}

pub(crate) fn group_from_row(number: GroupNumber, row: &[u8]) -> Result<Group, RowError> {
    let mut take = TakeRow::versioned(row)?;
    let name = take.text()?.into();
    let sweep_from = take.number()?.checked_sub(1);
    let kind = take.byte()?;
    let filter = if kind == FILTERED { Some(GroupFilter::take(&mut take)?.into()) } else { None };
    let subscription = match kind {
        0 => {
            take.end()?;
            None
        }
        _ => Some(group_from_bytes(take.rest())?),
    };
    Ok(Group { number, name, subscription, cursor_count: 0, span_count: 0, sweep_from, filter })
}
