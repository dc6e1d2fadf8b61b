//! The status of listed messages, and where in a partition the messages with a status can be.

use queen_api::{DeliveryStatus, QUEUE_MODE};
use queen_model::PassReason;
use queen_record::ids::{Micros, Offset};
use queen_state::Group;

use super::super::backlog::Backlogs;
use super::super::parts;
use super::super::status::Tally;
use super::super::walk::At;

/// The status of one message, and what the groups contribute to it.
pub(super) fn of_message(
    at: At<'_>,
    (offset, created): (Offset, Micros),
    now: Micros,
) -> (DeliveryStatus, Tally) {
    let (At { state, queue, id, row }, position) = (at, offset.0.cast_signed());
    let mut tally = Tally::default();
    for group in queue.groups() {
        // The message's time tells on which side of the group's start it is, without a lookup.
        let done = match state.unresolved_start(group, (id, row)) {
            Some(start) => Some(position - i64::from(created >= start)),
            None => state.done_by(queue, group, (id, row)),
        };
        if let Some(done) = done {
            tally.add(
                &group.name,
                state.delivery_status((queue, id), (group, done), (offset, created), now),
            );
        }
    }
    let has_dead_letter = queue.letters().at(id, position..=position).next().is_some();
    (tally.status(state.is_cancelled(id, offset), has_dead_letter), tally)
}

/// When the last live lease on a message's partition or span ends.
pub(super) fn lease_expires(at: At<'_>, offset: Offset, now: Micros) -> Option<Micros> {
    let groups = at.state.groups_with_cursor(at.queue, at.id);
    let cursors = groups.filter_map(|group| at.state.cursor_at(at.id, group.number, offset));
    cursors.filter_map(|cursor| cursor.live_lease(now)).map(|lease| lease.expires).max()
}

fn leases(at: At<'_>, now: Micros) -> impl Iterator<Item = &queen_model::Lease> {
    let groups = at.state.groups_with_cursor(at.queue, at.id);
    groups.flat_map(move |group| parts::leases(at.state, at.id, group.number, now))
}

/// The first and last offset between which all retained messages with this status lie; `None` if there is no such message.
pub(super) fn candidates(
    backlogs: Backlogs<'_>,
    status: Option<DeliveryStatus>,
    now: Micros,
) -> Option<(i64, i64)> {
    let at @ At { state, queue, id, row } = backlogs.at;
    let (first, last) = (row.log_start().0.cast_signed(), row.last_offset);
    let done_by = |name: &str| backlogs.done(queue.group(name)?);
    // The first message that is unfinished, and the last that is finished. A replay to one group depends on that group alone.
    let boundary = || {
        let is_named = |group: &&Group| &*group.name != QUEUE_MODE;
        let named = queue.groups().filter(is_named).filter_map(|group| backlogs.done(group)).min();
        let floor = named.or_else(|| done_by(QUEUE_MODE)).unwrap_or(-1);
        state.progress().addressed_from(id, Offset(0)).fold(
            (floor + 1, floor),
            |(open, closed), (offset, group)| {
                let position = offset.0.cast_signed();
                if done_by(group).is_some_and(|done| done < position) {
                    (open.min(position), closed)
                } else {
                    (open, closed.max(position))
                }
            },
        )
    };
    let passed = |reason| {
        let ranges = state.groups_with_cursor(queue, id).flat_map(|group| {
            let ahead =
                state.progress().ahead(id, group.number).into_iter().flat_map(|it| &it.settled);
            state.progress().passed(id, group.number).iter().chain(ahead)
        });
        let spans = ranges
            .filter(|range| range.reason == reason)
            .map(|range| (range.first.0.cast_signed(), range.last.0.cast_signed()));
        spans.reduce(|all, next| (all.0.min(next.0), all.1.max(next.1)))
    };
    let (from, to) = match status {
        None => (first, last),
        Some(DeliveryStatus::DeadLetter) => {
            queue.letters().at(id, first..=last).next().map(|_| (first, last))?
        }
        Some(DeliveryStatus::Cancelled) => (
            state.cancelled_in(id, row.log_start()..row.next_offset()).next()?.0.cast_signed(),
            last,
        ),
        Some(DeliveryStatus::Pending) => (boundary().0, last),
        Some(DeliveryStatus::Processing) => {
            let end = leases(at, now).map(|lease| lease.batch_end).max()?;
            (boundary().0, end.0.cast_signed())
        }
        Some(DeliveryStatus::Replayed) => passed(PassReason::Replayed)?,
        Some(DeliveryStatus::Purged) => passed(PassReason::Purged)?,
        Some(DeliveryStatus::Dropped) => passed(PassReason::Dropped)?,
        Some(DeliveryStatus::Unknown) => passed(PassReason::Unknown)?,
        // A message that fails a filter is skipped wherever the group's cursor is, and so is a superseded copy.
        Some(_)
            if queue
                .groups()
                .any(|group| group.filter().is_some() || group.conflates_in(at.row)) =>
        {
            (first, last)
        }
        Some(_) => {
            let claimed = queue.groups().map(|group| parts::last_claimed(at, group, -1));
            (first, claimed.fold(boundary().1, i64::max))
        }
    };
    Some((from.max(first), to.min(last)))
}
