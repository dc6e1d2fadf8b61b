//! Whether a message has ended for a group without being completed.

use queen_api::{CallError, DeliveryStatus, OutcomeQuery, Uncompleted};
use queen_lookup::Known;
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::{LetterEntry, State};
use queen_views::{Views, load_error};

/// One answer for each query, which is `None` if the group has completed the message or still can.
///
/// # Errors
/// A message or a dead letter cannot be read.
pub fn outcomes(
    views: &Views,
    tenant: Tenant,
    queries: &[OutcomeQuery],
) -> Result<Vec<Option<Uncompleted>>, CallError> {
    let answer = |query: &OutcomeQuery| {
        let found = outcome(&views.read_state(), tenant, query, views.now());
        let Some((outcome, letter)) = found else { return Ok(None) };
        if let Some(wanted) = query.message_id {
            let stored = match &letter {
                Some(letter) => letter.header().message_id,
                None => stored_id(views, tenant, query)?,
            };
            if stored.is_some_and(|id| id != wanted) {
                return Ok(None);
            }
        }
        Ok(Some(match letter {
            Some(letter) => Uncompleted::Failed(load_error(views, &letter)?),
            None => outcome,
        }))
    };
    queries.iter().map(answer).collect()
}

/// The ID of the message at the query's offset, while the log has it.
fn stored_id(
    views: &Views,
    tenant: Tenant,
    query: &OutcomeQuery,
) -> Result<Option<Uuid>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let known = {
        let state = views.read_state();
        let queue = state.queue(tenant, &query.queue);
        let partition = queue.and_then(|queue| state.partition_named(queue, &query.partition));
        partition.map(|id| Known::of(&state, id)).filter(|known| query.offset >= known.from)
    };
    let Some(known) = known else { return Ok(None) };
    let log = views.reader().qlog().log_of(queue_id(tenant, &query.queue), Some(known.partition));
    let mut id = None;
    let read = views.reader().read_frames(log, known.partition, &[query.offset], |_, frame| {
        id = Some(frame.id);
        false
    });
    let read = known.unless_overtaken(&views.read_state(), read);
    read.map(|()| id).map_err(|error| views.damaged_read(&error))
}

/// The outcome without its error, and the dead letter that has the error.
fn outcome(
    state: &State,
    tenant: Tenant,
    query: &OutcomeQuery,
    now: Micros,
) -> Option<(Uncompleted, Option<LetterEntry>)> {
    let queue = state.queue(tenant, &query.queue)?;
    let id = state.partition_named(queue, &query.partition)?;
    let (row, offset) = (state.partition(id)?, query.offset);
    let position = (offset < row.next_offset()).then_some(offset.0.cast_signed())?;
    let reading = queue.group(&query.group).and_then(|it| Some((it, state.cursor(id, it.number)?)));
    let Some((group, cursor)) = reading else {
        return state.is_cancelled(id, offset).then_some((Uncompleted::Cancelled, None));
    };
    let mut letters = queue.letters().at(id, position..=position);
    if let Some(found) = letters.find(|letter| letter.group == group.number) {
        return Some((Uncompleted::Failed(None), queue.letters().entry(found.letter.id).cloned()));
    }
    let done = cursor.wanted().0.cast_signed() - 1;
    // Its holder can still complete a cancelled message.
    let lease = state.cursor_at(id, group.number, offset).and_then(|it| it.live_lease(now));
    if position > done && lease.is_some_and(|lease| offset <= lease.batch_end) {
        return None;
    }
    // The time only tells completed messages from skipped ones.
    match state.delivery_status((queue, id), (group, done), (offset, now), now).0 {
        DeliveryStatus::Cancelled => Some((Uncompleted::Cancelled, None)),
        DeliveryStatus::Dropped | DeliveryStatus::Purged | DeliveryStatus::Replayed => {
            Some((Uncompleted::Failed(None), None))
        }
        _ => None,
    }
}
