//! One message with its status for each group.
//!
//! A replay gives a transactionId several offsets. The newest is shown, and each group reports on the newest that it receives.

use queen_api::{
    CallError, DeliveryStatus, DescribedMessage, GroupReport, MessageGroup, MessageReport,
    PartitionRef, SkipReason,
};
use queen_record::hash::tx_hash;
use queen_record::ids::{LogId, Micros, Offset, PartitionId, Tenant};
use queen_state::{Group, LetterEntry};

use super::backlog::{self, Backlogs};
use super::control::attempts;
use super::partition_ids::numbered;
use super::status::Tally;
use super::stored::{self, Shown};
use super::stored_letters::load_error;
use super::walk::{At, Target};
use crate::Views;

/// One message by its partition and transactionId, with its status for each group.
pub fn message_report(
    views: &Views,
    tenant: Tenant,
    partition: PartitionRef,
    transaction_id: &str,
) -> Result<Option<MessageReport>, CallError> {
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
    let versions = newest_versions(views, (log, id), &offsets)?;
    let (mut shown, mut found) = (Some(shown), None);
    backlog::some(views, &target, &[id], |backlogs| {
        found = shown.take().and_then(|shown| report(views, backlogs, shown, &versions));
    })?;
    let Some((mut report, letter)) = found else { return Ok(None) };
    if let Some(letter) = letter {
        report.detail.error = load_error(views, &letter)?;
    }
    Ok(Some(report))
}

/// The offsets and times of a transactionId, newest first, down to the first one that every group receives.
fn newest_versions(
    views: &Views,
    (log, id): (LogId, PartitionId),
    offsets: &[Offset],
) -> Result<Vec<(Offset, Micros)>, CallError> {
    let mut versions = Vec::new();
    let is_shown = |it: &&Offset| {
        stored::is_retained(views, id, it.0) || views.state.read().is_cancelled(id, **it)
    };
    for &offset in offsets.iter().rev().filter(is_shown) {
        let place = views.reader.qlog().place_of(log, id, offset);
        let place = place.map_err(|error| views.damaged_read(error))?;
        versions.extend(place.map(|place| (offset, place.created)));
        if views
            .state
            .read()
            .progress()
            .addressed_from(id, offset)
            .next()
            .is_none_or(|(next, _)| next != offset)
        {
            break;
        }
    }
    Ok(versions)
}

/// The report without its error text, and the dead letter that has that text.
fn report(
    views: &Views,
    backlogs: Backlogs<'_>,
    shown: Shown,
    versions: &[(Offset, Micros)],
) -> Option<(MessageReport, Option<LetterEntry>)> {
    let now = views.clock.now();
    let At { state, queue, id, row } = backlogs.at;
    let newest = shown.message.offset;
    if newest >= row.next_offset() || newest < row.log_start() {
        return None;
    }
    let groups: Vec<GroupReport> = queue
        .groups()
        .filter_map(|group| group_report(views, backlogs, group, versions, now))
        .collect();
    let mut tally = Tally::default();
    for report in &groups {
        tally.add(&report.group.name, (report.status, report.skip_reason));
    }
    let failed = groups.iter().filter(|report| report.status == DeliveryStatus::DeadLetter);
    let letter =
        std::iter::once(newest).chain(failed.map(|report| report.offset)).find_map(|offset| {
            let position = offset.0.cast_signed();
            queue.letters().entry(queue.letters().at(id, position..=position).next()?.letter.id)
        });
    let status = tally.status(state.is_cancelled(id, newest), letter.is_some());
    let detail = DescribedMessage {
        message: shown.message,
        encrypted: shown.encrypted,
        partition_uuid: row.uuid,
        partition: state.partition_name(row).to_owned(),
        queue: queue.name.to_string(),
        options: queue.options.clone(),
        error: None,
        retries: letter.map_or(0, |entry| entry.header().retries),
        groups: groups.iter().map(|report| report.group.clone()).collect(),
    };
    let mut report = MessageReport::new(detail, status, groups);
    if letter.is_none() {
        report.detail.retries = report.live_failures();
    }
    Some((report, letter.cloned()))
}

/// `None` if the group does not read the partition.
pub fn group_report(
    views: &Views,
    backlogs: Backlogs<'_>,
    group: &Group,
    versions: &[(Offset, Micros)],
    now: Micros,
) -> Option<GroupReport> {
    let (At { state, queue, id, row }, committed) = (backlogs.at, backlogs.done(group)?);
    let retained = versions.iter().filter(|(offset, _)| *offset >= row.log_start());
    let mut statuses = retained.map(|version| {
        (version.0, state.delivery_status((queue, id), (group, committed), *version, now))
    });
    let received =
        statuses.clone().find(|(_, (_, reason))| *reason != Some(SkipReason::OtherGroup));
    let (offset, (status, skip_reason)) = received.or_else(|| statuses.next())?;
    let lease = state.cursor_at(id, group.number, offset).and_then(|cursor| cursor.live_lease(now));
    let cursor = MessageGroup {
        name: group.name.to_string(),
        committed,
        consumed: status == DeliveryStatus::Completed,
        lease_expires: lease.map(|lease| lease.expires),
    };
    let mut report = GroupReport::new(cursor, offset, status);
    report.skip_reason = skip_reason;
    if matches!(status, DeliveryStatus::Pending | DeliveryStatus::Processing) {
        let mut attempts = attempts(views, backlogs.at, group, offset);
        attempts.worker.take_if(|_| status == DeliveryStatus::Pending);
        attempts.started.take_if(|_| status == DeliveryStatus::Pending);
        report.attempts = Some(attempts);
    }
    Some(report)
}
