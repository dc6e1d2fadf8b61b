//! An operator's requests in the cycle: pause, resume, unblock and cancel. Also a consumer's release of its lease.

use queen_api::LeasedPartitions;
use queen_api::{CallError, LeaseRelease, PauseChange, PauseChanged, Retried, Unblock, Unblocked};
use queen_cycle_core::{Reply, Round, Table};
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::{ExtensionEffect, PauseScope, Refusal};
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_planner::consume::Release;
use queen_planner::consume::{AckQuestion, DeadMessage, EngineGroup};
use queen_planner_ingest::draft::Route;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, Uuid};
use queen_state::internal::{JobNoteTable, NoteKey, NoteKind};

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
        round: &mut Round<'_>,
        mut request: Unblock,
        reply: Reply<Unblocked>,
        read: Option<(Offset, DeadMessage)>,
    ) {
        let state = round.state;
        let now = round.now;
        let found =
            cursor_of(round, &request).ok_or(NotUnblocked::Missing).and_then(|(key, route)| {
                let offset = round.engine.blocking_offset(
                    state,
                    key,
                    (request.action, request.offset, request.failed_by),
                    now,
                )?;
                Ok((key, route, offset))
            });
        let result = match (found, read) {
            (Err(NotUnblocked::NotBlocked), _) => Ok(end_delay_only(round, &request)),
            (Err(refused), _) => Ok(Err(refused)),
            (Ok((key, _, offset)), _) if request.action == UnblockAction::Retry => {
                round.engine.retry_now(state, key, now);
                Ok(Ok(offset))
            }
            (Ok((key, _, offset)), _)
                if let Err(refusal) = round.engine.check_dead_letter(state, key, offset) =>
            {
                Err(refusal.into())
            }
            (Ok(_), Some((_, message))) if !round.engine.disk().fits_letter(&message) => {
                Err(CallError::StorageFull)
            }
            (Ok((key, _, offset)), Some(read)) if read.0 == offset => {
                round.engine.dead_letter_now(state, &mut round.draft, key, read);
                Ok(Ok(offset))
            }
            (Ok(((partition, _), route, offset)), _) => {
                let (ticket, of) = (round.lookups.ticket(), Known::of(state, partition));
                let question = AckQuestion::Messages { route, offsets: vec![offset] };
                round.lookups.push(Lookup::Ack { ack: (ticket, 0), of, question });
                request.offset = Some(offset);
                self.0.insert(ticket, (request, reply));
                return;
            }
        };
        // The cursor's row joins this plan when it is finished.
        round.respond_after_entry(reply, result);
    }

    pub(super) fn blocker_read(
        &mut self,
        round: &mut Round<'_>,
        request: Unblock,
        reply: Reply<Unblocked>,
        messages: Result<Vec<(Offset, DeadMessage)>, LookupError>,
    ) {
        let result = match messages.map(|mut messages| messages.pop()) {
            Ok(Some(read)) => return self.unblock(round, request, reply, Some(read)),
            // Retention has removed it.
            Ok(None) => Ok(Err(NotUnblocked::NotBlocked)),
            Err(error) => Err(round.lookups.failed(&error)),
        };
        round.respond(reply, result);
    }
}

/// A retry of a partition without a blocking message still ends the delay of its key. The result is
/// the partition's next offset.
fn end_delay_only(round: &mut Round<'_>, request: &Unblock) -> Unblocked {
    let ((id, group), _) = cursor_of(round, request).ok_or(NotUnblocked::Missing)?;
    let has_ended = request.action == UnblockAction::Retry
        && request.offset.is_none()
        && round.engine.end_key_delay(round.state, group, &request.cursor.partition);
    let row = round.state.partition(id).filter(|_| has_ended).ok_or(NotUnblocked::NotBlocked)?;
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
    /// If set, a message that has failed after this time keeps waiting.
    pub failed_by: Option<Micros>,
}

pub(super) fn retry(round: &mut Round<'_>, command: &RetryCommand, reply: Reply<Retried>) {
    let state = round.state;
    let RetryCommand { tenant, queue, group, partitions, delayed, failed_by } = command;
    let mut retried = Retried::default();
    if state.queue(*tenant, queue).is_some_and(|queue| queue.group(group).is_some()) {
        let group = round.engine.group(*tenant, queue, group);
        // First, because the retry of a partition would end its key's delay without counting it.
        for name in delayed {
            retried.keys += u64::from(round.engine.end_key_delay(state, group, name));
        }
        for &id in partitions {
            if round.queue_of_partition(*tenant, id).is_some_and(|(name, _)| name == queue) {
                let has_ended =
                    round.engine.retry_if_waiting(state, (id, group), (round.now, *failed_by));
                retried.partitions += u64::from(has_ended);
            }
        }
    }
    round.respond_after_entry(reply, Ok(retried));
}

pub(super) fn pause(
    round: &mut Round<'_>,
    request: PauseChange,
    reply: Reply<Option<PauseChanged>>,
) {
    let result = plan_pause(round, request).map_err(CallError::from);
    round.respond(reply, result);
}

/// The effect is written even if the applied state already says the same, because the opposite may be in flight.
fn plan_pause(
    round: &mut Round<'_>,
    request: PauseChange,
) -> Result<Option<PauseChanged>, Refusal> {
    let state = round.state;
    let PauseChange { tenant, queue, scope, is_paused, .. } = request;
    for name in [&scope.group, &scope.partition, &scope.prefix].into_iter().flatten() {
        check_names(&queue, name)?;
        if name.is_empty() {
            return Err(Refusal::BadRequest(
                "the name of a group or partition is empty".to_owned(),
            ));
        }
    }
    let Some(view) = round.overlay.queue(state, tenant, &queue) else { return Ok(None) };
    let mut found = PauseChanged::default();
    if let Some(row) = state.queue(tenant, &queue).filter(|_| !view.in_flight) {
        found.was_paused = row.pauses.contains(&scope);
        if found.was_paused && !is_paused {
            round.tallies.resumed(row.number, &scope, round.now);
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
    let since = is_paused.then_some(round.now);
    let names =
        [&scope.group, &scope.partition, &scope.prefix].into_iter().flatten().map(String::len);
    let bytes = 64 + queue.len() + names.sum::<usize>();
    round.draft.add(
        ExtensionEffect::Pause { tenant, queue, scope, since }.into(),
        Route::Queue(view.route),
        bytes,
    );
    Ok(Some(found))
}

fn cursor_of(
    round: &mut Round<'_>,
    request: &Unblock,
) -> Option<((PartitionId, EngineGroup), QueueId)> {
    let name = &request.cursor;
    let queue = round
        .state
        .queue(name.tenant, &name.queue)
        .filter(|queue| queue.group(&name.group).is_some())?;
    let partition = round.state.partition_named(queue, &name.partition)?;
    let (_, view) = round.queue_of_partition(name.tenant, partition)?;
    Some(((partition, round.engine.group(name.tenant, &name.queue, &name.group)), view.route))
}

pub(super) fn release_lease(round: &mut Round<'_>, request: &LeaseRelease, reply: Reply<u32>) {
    let is_allowed = |queue: &str, partition: &str, group: &str| {
        request
            .filter
            .as_ref()
            .is_none_or(|filter| filter.may_consume(queue, Some(partition), group))
    };
    let (lease, partitions) = ((request.tenant, request.lease), request.partitions.as_ref());
    let mut started = request.started.clone();
    started.retain(|job| !has_checkpoint(round, lease, *job));
    let release = Release { partitions, jobs: &request.jobs, started: &started };
    let released = round.engine.release_partitions(round.state, lease, release, is_allowed);
    round.respond_after_entry(reply, Ok(released));
}

/// Whether a job of a lease has a checkpoint, from which its next delivery continues.
fn has_checkpoint(
    round: &Round<'_>,
    (tenant, lease): (Tenant, Uuid),
    (partition, offset): (PartitionId, Offset),
) -> bool {
    let key = || {
        let (_, queue, group) = round.engine.names(round.engine.group_holding(lease, partition)?);
        let group = round.state.queue(tenant, &queue)?.group(&group)?.number;
        Some(NoteKey { partition, group, offset, kind: NoteKind::Checkpoint })
    };
    key().is_some_and(|key| round.row::<JobNoteTable>(key).is_some())
}

pub(super) fn cancel(
    round: &mut Round<'_>,
    tenant: Tenant,
    id: PartitionId,
    mut offsets: Vec<Offset>,
    reply: Reply<Vec<String>>,
) {
    let row = round.queue_of_partition(tenant, id).and_then(|_| round.state.partition(id));
    offsets.retain(|offset| {
        row.is_some_and(|row| (row.log_start()..row.next_offset()).contains(offset))
    });
    let holders = if offsets.is_empty() {
        Vec::new()
    } else {
        let holders =
            round.engine.cancel(round.state, (round.plan, &mut round.draft), id, &offsets);
        holders.iter().map(ToString::to_string).collect()
    };
    round.respond_after_entry(reply, Ok(holders));
}

pub(super) fn list_leases(
    round: &Round<'_>,
    tenant: Option<Tenant>,
    reply: Reply<LeasedPartitions>,
) {
    let leased = round.engine.leased(tenant).into_iter();
    drop(reply.send(Ok(leased.map(|(group, ids)| (round.engine.names(group), ids)).collect())));
}
