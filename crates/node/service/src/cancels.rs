//! Cancels the messages that have one ID.

use std::time::Duration;

use queen_api::{CallError, CancelRequest, Cancelled, DeliveryStatus};
use queen_cycle::Command;
use queen_lookup::Known;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::State;

use crate::erasure::rows::ROWS_PER_STEP;
use crate::{Data, Node, Service};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Withdraws a message; `None` if there is none.
    pub async fn cancel(
        &self,
        request: CancelRequest,
        deadline: Duration,
    ) -> Result<Option<Cancelled>, CallError> {
        self.node.read_barrier(deadline).await?;
        let tenant = request.tenant;
        let Some((id, offsets)) = self.read(move |data| find(data, &request)).await? else {
            return Ok(None);
        };
        let Some(&newest) = offsets.last() else { return Ok(None) };
        // They go first, or a pop could take one of them in between.
        let mut from = Offset(0);
        loop {
            let replaced =
                replaced_by(&self.data.state.read(), id, from..newest, self.data.clock.now());
            let Some(last) = replaced.last() else { break };
            from = Offset(last.0 + 1);
            self.call(deadline, |reply| Command::Cancel(tenant, (id, replaced), reply)).await?;
        }
        let command = |reply| Command::Cancel(tenant, (id, offsets.clone()), reply);
        let held_by = self.call(deadline, command).await?;
        let completed_by = completed_by(&self.data.state.read(), id, newest);
        Ok(Some(Cancelled { offsets, completed_by, held_by }))
    }
}

/// The messages that a request names, ascending. Those that are cancelled already count.
fn find(
    data: &Data,
    request: &CancelRequest,
) -> Result<Option<(PartitionId, Vec<Offset>)>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let place = || {
        let state = data.state.read();
        let queue = state.queue(request.tenant, &request.queue)?;
        let id = state.partition_named(queue, &request.partition)?;
        let row = state.partition(id)?;
        let log = data.reader.qlog().log_of(queue.route, Some(id));
        Some((log, Known::of(&state, id), row.log_start()..row.next_offset()))
    };
    let Some((log, known @ Known { partition: id, .. }, retained)) = place() else {
        return Ok(None);
    };
    let offsets = data.reader.find(log, id, tx_hash(&request.transaction_id), retained);
    let mut offsets = offsets.map_err(|error| data.damaged(&error))?;
    {
        let state = data.state.read();
        offsets.retain(|it| {
            state.is_cancelled(id, *it)
                || state.hidden_in(id, *it..Offset(it.0 + 1)).next().is_none()
        });
    }
    let CancelRequest { kind, message_ids, .. } = request;
    if kind.is_some() || message_ids.is_some() {
        let mut named = Vec::new();
        let read = data.reader.read_frames(log, id, &offsets, |offset, frame| {
            let has_kind = kind.as_deref().is_none_or(|it| frame.headers.job().kind() == Some(it));
            let has_id = message_ids.as_ref().is_none_or(|ids| ids.contains(&frame.id));
            named.extend((has_kind && has_id).then_some(offset));
            true
        });
        if read.is_err() && known.is_overtaken(&data.state.read()) {
            // Retention has removed the oldest of them meanwhile.
            return find(data, request);
        }
        read.map_err(|error| data.damaged(&error))?;
        offsets = named;
    }
    Ok(Some((id, offsets)))
}

/// Some of the messages in a range that the one at its end has replaced, and that a group would
/// receive once that is cancelled. A job that is running is not among them.
fn replaced_by(
    state: &State,
    id: PartitionId,
    range: std::ops::Range<Offset>,
    now: Micros,
) -> Vec<Offset> {
    let Some(row) = state.partition(id).filter(|row| row.traits().conflates) else {
        return Vec::new();
    };
    let Some(queue) = state.queue_by_number(row.queue) else { return Vec::new() };
    // No group has an empty name.
    let log = state.group_log("", (id, row));
    if log.first(Offset(range.end.0 + 1)) < row.next_offset() {
        return Vec::new();
    }
    let done = queue.groups().filter_map(|group| state.done_by(queue, group, (id, row))).min();
    let first = Offset((done.unwrap_or(-1) + 1).cast_unsigned()).max(range.start);
    let leases = queue.groups().filter_map(|group| state.cursor(id, group.number)?.live_lease(now));
    let running: Vec<Offset> = leases.map(|lease| lease.batch_end).collect();
    let waiting =
        std::iter::successors(Some(log.first(first)), |it| Some(log.first(Offset(it.0 + 1))));
    let waiting = waiting.take_while(|it| *it < range.end).filter(|it| !running.contains(it));
    waiting.take(ROWS_PER_STEP).collect()
}

/// The groups that have completed a message.
fn completed_by(state: &State, id: PartitionId, offset: Offset) -> Vec<String> {
    let Some((row, queue)) =
        state.partition(id).and_then(|row| Some((row, state.queue_by_number(row.queue)?)))
    else {
        return Vec::new();
    };
    let has_completed = |group: &&queen_state::Group| {
        state.done_by(queue, group, (id, row)).is_some_and(|done| {
            let (status, _) = state.delivery_status(
                (queue, id),
                (group, done),
                (offset, row.last_created),
                Micros(0),
            );
            status == DeliveryStatus::Completed
        })
    };
    queue.groups().filter(has_completed).map(|group| group.name.to_string()).collect()
}
