//! One message with its groups.

use queen_api::{CallError, MessageDetail, MessageGroup, MessageStatus, PartitionRef, QUEUE_MODE};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::Group;

use super::backlog::{self, Backlogs};
use super::stored::{self, Shown};
use super::walk::{At, Target};
use crate::Views;

/// Partitions compared under one hold of the state's lock.
const PARTITIONS_PER_HOLD: usize = 8192;

/// One message by its partition and transactionId.
pub fn message(
    views: &Views,
    tenant: Tenant,
    partition: PartitionRef,
    transaction_id: &str,
) -> Result<Option<MessageDetail>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let PartitionRef::Number(id) = numbered(views, partition) else { return Ok(None) };
    let target = {
        let state = views.state.read();
        let row = state.partition(id);
        let queue = row.and_then(|row| state.queue_by_number(row.queue));
        let queue = queue.filter(|queue| queue.tenant == tenant);
        queue.map(Target::of)
    };
    let Some(target) = target else { return Ok(None) };
    let log = views.reader.qlog().log_of(target.route(), Some(id));
    let everywhere = Offset(0)..Offset(u64::MAX);
    let offsets = views.reader.find(log, id, tx_hash(transaction_id), everywhere);
    let offsets = offsets.map_err(|error| views.damaged_read(&error))?;
    let Some(offset) = offsets.last().copied() else { return Ok(None) };
    let Some(shown) = stored::message_at(views, log, id, offset)? else { return Ok(None) };
    let (mut shown, mut found) = (Some(shown), None);
    backlog::some(views, &target, &[id], |backlogs| {
        found = shown.take().and_then(|shown| detail(backlogs, shown, views.clock.now()));
    })?;
    Ok(found)
}

/// A partition by its number; one by a UUID that no partition has stays what it is.
pub fn numbered(views: &Views, partition: PartitionRef) -> PartitionRef {
    match partition {
        PartitionRef::Uuid(uuid) => {
            partition_of(views, uuid).map_or(partition, PartitionRef::Number)
        }
        PartitionRef::Number(_) => partition,
    }
}

/// The partition of this UUID. People ask so for a message or two, which is not worth an index.
fn partition_of(views: &Views, uuid: Uuid) -> Option<PartitionId> {
    let mut from = PartitionId(0);
    loop {
        let state = views.state.read();
        let mut last = None;
        for (id, row) in state.partitions_from(from).take(PARTITIONS_PER_HOLD) {
            if row.uuid == uuid {
                return Some(id);
            }
            last = Some(id);
        }
        from = PartitionId(last?.0 + 1);
    }
}

fn detail(backlogs: Backlogs<'_>, shown: Shown, now: Micros) -> Option<MessageDetail> {
    let At { state, queue, id, row } = backlogs.at;
    let offset = shown.message.offset;
    if offset >= row.next_offset() || offset < row.log_start() {
        return None;
    }
    let position = i64::try_from(offset.0).unwrap_or(i64::MAX);
    let groups: Vec<MessageGroup> =
        queue.groups().filter_map(|group| group_view(backlogs, group, position, now)).collect();
    let letter = queue.dead_letters_at(id, position..=position).next();
    Some(MessageDetail {
        message: shown.message,
        encrypted: shown.encrypted,
        partition_uuid: row.uuid,
        partition: state.partition_name(row).to_owned(),
        queue: queue.name.to_string(),
        options: queue.options.clone(),
        status: status(&groups, letter.is_some()),
        error: letter.map(|row| row.letter.error.clone()),
        retries: letter.map_or(0, |row| row.letter.retries),
        groups,
    })
}

fn group_view(
    backlogs: Backlogs<'_>,
    group: &Group,
    position: i64,
    now: Micros,
) -> Option<MessageGroup> {
    let (at, committed) = (backlogs.at, backlogs.done(group)?);
    let skipped = at.state.addressed_to_others(at.id, &group.name, position - 1).next();
    let lease = at.state.cursor(at.id, group.number).and_then(|cursor| cursor.live_lease(now));
    Some(MessageGroup {
        name: group.name.to_string(),
        committed,
        consumed: position <= committed || skipped == Some(Offset(position.cast_unsigned())),
        lease_expires: lease.map(|lease| lease.expires),
    })
}

fn status(groups: &[MessageGroup], dead: bool) -> MessageStatus {
    let named: Vec<&MessageGroup> =
        groups.iter().filter(|group| group.name != QUEUE_MODE).collect();
    let completed = if named.is_empty() {
        groups.iter().any(|group| group.consumed)
    } else {
        named.iter().all(|group| group.consumed)
    };
    status_of(dead, completed, groups.iter().any(|group| group.lease_expires.is_some()))
}

/// The first status that applies to a message.
pub(crate) fn status_of(is_dead: bool, is_completed: bool, is_leased: bool) -> MessageStatus {
    if is_dead {
        MessageStatus::DeadLetter
    } else if is_completed {
        MessageStatus::Completed
    } else if is_leased {
        MessageStatus::Processing
    } else {
        MessageStatus::Pending
    }
}
