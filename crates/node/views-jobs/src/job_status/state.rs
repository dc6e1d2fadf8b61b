//! The state of a stored message as a job of one group. It needs no log.

use queen_api::JobState;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{DeliveryStatus, Group, Partition, Queue, SkipReason, State};

/// A message in the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    pub(super) created: Micros,
}

/// The state of one message.
#[derive(Clone, Copy)]
pub(super) struct Standing {
    pub(super) state: JobState,
    /// Whether it has failed, and its dead letter was replayed.
    pub(super) is_replayed: bool,
}

/// `None` if the message has been removed, or is a replay for another group.
pub(super) fn of_message(
    state: &State,
    message: Message,
    group: &str,
    now: Micros,
) -> Option<Standing> {
    let Message { partition: id, offset, created } = message;
    let row = state.partition(id).filter(|row| offset >= row.log_start())?;
    let queue = state.queue_by_number(row.queue)?;
    let addressee = state.progress().addressed_from(id, offset).next().filter(|it| it.0 == offset);
    let is_removed = state.removals().is_gap(id, offset) && !state.is_cancelled(id, offset);
    if is_removed || addressee.is_some_and(|(_, name)| name != group) {
        return None;
    }
    let position = |group| Some((group, state.done_by(queue, group, (id, row))?));
    let Some(reader @ (known, _)) = queue.group(group).and_then(position) else {
        let state = if state.is_cancelled(id, offset) {
            JobState::Cancelled
        } else if is_replaced(state, (queue, row), message, group) {
            JobState::Replaced
        } else if queue.groups().any(|other| position(other).is_some()) {
            JobState::Unread
        } else {
            JobState::Waiting
        };
        return Some(Standing { state, is_replayed: false });
    };
    let (status, skip) = state.delivery_status((queue, id), reader, (offset, created), now);
    let state = match status {
        DeliveryStatus::Pending => pending(state, (queue, row), message, known, now),
        DeliveryStatus::Processing => JobState::Running,
        DeliveryStatus::Completed => JobState::Completed,
        DeliveryStatus::DeadLetter
        | DeliveryStatus::Replayed
        | DeliveryStatus::Purged
        | DeliveryStatus::Dropped => JobState::Failed,
        DeliveryStatus::Cancelled => JobState::Cancelled,
        DeliveryStatus::Skipped if skip == Some(SkipReason::Conflated) => JobState::Replaced,
        DeliveryStatus::Skipped | DeliveryStatus::Unknown => JobState::Gone,
    };
    Some(Standing { state, is_replayed: status == DeliveryStatus::Replayed })
}

fn pending(
    state: &State,
    (queue, row): (&Queue, &Partition),
    message: Message,
    group: &Group,
    now: Micros,
) -> JobState {
    let Message { partition: id, offset, created } = message;
    let cursor = state.cursor_at(id, group.number, offset);
    let progress = state.group_log(&group.name, (id, row)).progress(cursor, -1);
    let failure = progress.failure(offset).filter(|it| it.offset == offset);
    let delay_s = queue.options.delayed_processing.max(queue.options.window_buffer);
    if failure.is_some_and(|it| it.is_held) {
        JobState::Held
    } else if is_replaced(state, (queue, row), message, &group.name) {
        JobState::Replaced
    } else if failure.is_some() || progress.delivered_until() >= Some(offset) {
        JobState::Retrying
    } else if delay_s > 0 && state.real_time(created).plus_seconds(delay_s.into()) > now {
        JobState::Scheduled
    } else {
        JobState::Waiting
    }
}

/// Whether the group's next pop takes a newer message in its place. With a delay, that one may
/// still be too young then.
fn is_replaced(
    state: &State,
    (queue, row): (&Queue, &Partition),
    message: Message,
    group: &str,
) -> bool {
    let later = Offset(message.offset.0 + 1)..row.next_offset();
    row.traits().conflates
        && queue.options.delayed_processing <= 0
        && state.group_log(group, (message.partition, row)).newest(later).is_some()
}
