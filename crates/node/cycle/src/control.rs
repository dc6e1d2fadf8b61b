//! An operator's requests in the cycle: pause, resume, unblock and cancel. Also a consumer's release of its lease.

use queen_api::{CallError, LeaseRelease, PauseChange, PauseChanged, Retried, Unblock, Unblocked};
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::{ExtensionEffect, PauseScope, Refusal};
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_planner::consume::{AckQuestion, DeadMessage, EngineGroup};
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Offset, PartitionId, QueueId, Tenant};
use queen_state::State;

use super::{Context, Ready, Reply, Table};

/// Pauses of one queue, which are stored in its row. Those of the whole queue and of its existing
/// groups do not count.
const PAUSES_MAX: usize = 10_000;

/// The unblock requests whose message is being read, by ticket.
#[derive(Default)]
pub(super) struct Unblocks(Table<u64, (Unblock, Reply<Unblocked>)>);

impl Unblocks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self, ticket: u64) -> Option<(Unblock, Reply<Unblocked>)> {
        self.0.remove(&ticket)
    }

    /// `read` is the message that the log was asked for. The request is decided anew with it, because the cursor may have moved.
    pub(super) fn unblock(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        (mut request, reply): (Unblock, Reply<Unblocked>),
        read: Option<(Offset, DeadMessage)>,
    ) {
        let now = draft.now();
        let found =
            cursor_of(cx, state, &request).ok_or(NotUnblocked::Missing).and_then(|(key, route)| {
                let offset =
                    cx.engine.blocking_offset(state, key, (request.action, request.offset), now)?;
                Ok((key, route, offset))
            });
        let result = match (found, read) {
            (Err(NotUnblocked::NotBlocked), _) => Ok(end_delay_only(cx, state, &request)),
            (Err(refused), _) => Ok(Err(refused)),
            (Ok((key, _, offset)), _) if request.action == UnblockAction::Retry => {
                cx.engine.retry_now(state, key, now);
                Ok(Ok(offset))
            }
            (Ok((key, _, offset)), _)
                if let Err(refusal) = cx.engine.check_dead_letter(state, key, offset) =>
            {
                Err(refusal.into())
            }
            (Ok(_), Some((_, message))) if !cx.engine.disk().fits_letter(&message) => {
                Err(CallError::StorageFull)
            }
            (Ok((key, _, offset)), Some(read)) if read.0 == offset => {
                cx.engine.dead_letter_now(state, draft, key, read);
                Ok(Ok(offset))
            }
            (Ok(((partition, _), route, offset)), _) => {
                let (ticket, of) = (cx.lookups.ticket(), Known::of(state, partition));
                let question = AckQuestion::Messages { route, offsets: vec![offset] };
                cx.lookups.push(Lookup::Ack { ack: (ticket, 0), of, question });
                request.offset = Some(offset);
                self.0.insert(ticket, (request, reply));
                return;
            }
        };
        // The cursor's row joins this plan when it is finished.
        cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(result)))));
    }

    pub(super) fn blocker_read(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        pending: (Unblock, Reply<Unblocked>),
        messages: Result<Vec<(Offset, DeadMessage)>, LookupError>,
    ) {
        let result = match messages.map(|mut messages| messages.pop()) {
            Ok(Some(read)) => return self.unblock(cx, state, draft, pending, Some(read)),
            // Retention has removed it.
            Ok(None) => Ok(Err(NotUnblocked::NotBlocked)),
            Err(error) => Err(cx.lookups.failed(&error)),
        };
        cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(pending.1.send(result)))));
    }
}

/// A retry of a partition without a blocking message still ends the delay of its key. The result is
/// the partition's next offset.
fn end_delay_only(cx: &mut Context, state: &State, request: &Unblock) -> Unblocked {
    let ((id, group), _) = cursor_of(cx, state, request).ok_or(NotUnblocked::Missing)?;
    let has_ended = request.action == UnblockAction::Retry
        && request.offset.is_none()
        && cx.engine.end_key_delay(state, group, &request.cursor.partition);
    let row = state.partition(id).filter(|_| has_ended).ok_or(NotUnblocked::NotBlocked)?;
    Ok(row.next_offset())
}

/// One step of [`queen_api::subjects::Delivery::retry_in`].
#[derive(Clone, Debug, Default)]
pub struct RetryCommand {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// Partitions of the queue that may be held, or wait for a retry.
    pub partitions: Vec<PartitionId>,
    /// Names of partitions whose keys may be delayed. The partitions need not exist.
    pub delayed: Vec<String>,
}

pub(super) fn retry(
    cx: &mut Context,
    state: &State,
    draft: &Draft<'_>,
    command: &RetryCommand,
    reply: Reply<Retried>,
) {
    let RetryCommand { tenant, queue, group, partitions, delayed } = command;
    let mut retried = Retried::default();
    if state.queue(*tenant, queue).is_some_and(|queue| queue.group(group).is_some()) {
        let group = cx.engine.group(*tenant, queue, group);
        // First, because the retry of a partition would end its key's delay without counting it.
        for name in delayed {
            retried.keys += u64::from(cx.engine.end_key_delay(state, group, name));
        }
        for &id in partitions {
            if cx.queue_of_partition(state, *tenant, id).is_some_and(|(name, _)| name == queue) {
                let has_ended = cx.engine.retry_if_waiting(state, (id, group), draft.now());
                retried.partitions += u64::from(has_ended);
            }
        }
    }
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(Ok(retried))))));
}

pub(super) fn pause(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    request: PauseChange,
    reply: Reply<Option<PauseChanged>>,
) {
    let result = plan_pause(cx, state, draft, request).map_err(CallError::from);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
}

/// The effect is written even if the applied state already says the same, because the opposite may be in flight.
fn plan_pause(
    cx: &Context,
    state: &State,
    draft: &mut Draft<'_>,
    request: PauseChange,
) -> Result<Option<PauseChanged>, Refusal> {
    let PauseChange { tenant, queue, scope, is_paused, .. } = request;
    for name in [&scope.group, &scope.partition, &scope.prefix].into_iter().flatten() {
        check_names(&queue, name)?;
        if name.is_empty() {
            return Err(Refusal::BadRequest(
                "the name of a group or partition is empty".to_owned(),
            ));
        }
    }
    let Some(view) = cx.overlay.queue(state, tenant, &queue) else { return Ok(None) };
    let mut found = PauseChanged::default();
    if let Some(row) = state.queue(tenant, &queue).filter(|_| !view.in_flight) {
        found.was_paused = row.pauses.contains(&scope);
        if found.was_paused && !is_paused {
            cx.tallies.lock_releases().resume(row.number, &scope, draft.now());
        }
        found.is_group_unknown = scope.group.as_ref().is_some_and(|name| row.group(name).is_none());
        found.is_partition_unknown = scope.prefix.is_none()
            && scope
                .partition
                .as_ref()
                .is_some_and(|name| state.partition_named(row, name).is_none());
        let counts = |scope: &PauseScope| {
            let is_group_unknown = scope.group.as_ref().is_some_and(|it| row.group(it).is_none());
            scope.partition.is_some() || scope.prefix.is_some() || is_group_unknown
        };
        let is_full = || {
            row.pauses.len() >= PAUSES_MAX
                && row.pauses.all().filter(|(scope, _)| counts(scope)).count() >= PAUSES_MAX
        };
        if is_paused && !found.was_paused && counts(&scope) && is_full() {
            return Err(Refusal::BadRequest(format!(
                "the queue already has {PAUSES_MAX} pauses: resume some, or pause the whole queue \
                 or an existing group"
            )));
        }
    }
    let since = is_paused.then(|| draft.now());
    let names =
        [&scope.group, &scope.partition, &scope.prefix].into_iter().flatten().map(String::len);
    let bytes = 64 + queue.len() + names.sum::<usize>();
    draft.add(
        ExtensionEffect::Pause { tenant, queue, scope, since }.into(),
        Route::Queue(view.route),
        bytes,
    );
    Ok(Some(found))
}

fn cursor_of(
    cx: &mut Context,
    state: &State,
    request: &Unblock,
) -> Option<((PartitionId, EngineGroup), QueueId)> {
    let name = &request.cursor;
    let queue =
        state.queue(name.tenant, &name.queue).filter(|queue| queue.group(&name.group).is_some())?;
    let partition = state.partition_named(queue, &name.partition)?;
    let (_, view) = cx.queue_of_partition(state, name.tenant, partition)?;
    Some(((partition, cx.engine.group(name.tenant, &name.queue, &name.group)), view.route))
}

pub(super) fn release_lease(
    cx: &mut Context,
    state: &State,
    request: &LeaseRelease,
    reply: Reply<u32>,
) {
    let is_allowed = |queue: &str, partition: &str, group: &str| {
        request
            .filter
            .as_ref()
            .is_none_or(|filter| filter.may_consume(queue, Some(partition), group))
    };
    let (lease, partitions) = ((request.tenant, request.lease), request.partitions.as_ref());
    let released = cx.engine.release_partitions(state, lease, partitions, is_allowed);
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(Ok(released))))));
}

pub(super) fn cancel(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, (id, mut offsets)): (Tenant, (PartitionId, Vec<Offset>)),
    reply: Reply<Vec<String>>,
) {
    let row = cx.queue_of_partition(state, tenant, id).and_then(|_| state.partition(id));
    offsets.retain(|offset| {
        row.is_some_and(|row| (row.log_start()..row.next_offset()).contains(offset))
    });
    let holders = if offsets.is_empty() {
        Vec::new()
    } else {
        let holders = cx.engine.cancel(state, (cx.plans.current(), draft), id, &offsets);
        holders.iter().map(ToString::to_string).collect()
    };
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(Ok(holders))))));
}
