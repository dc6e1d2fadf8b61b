//! Leases to extend, queues and groups to change, in the cycle.

use std::collections::BTreeMap;

use queen_api::{Configured, Extended, GroupDeleted, LeaseExtension, QueueChange, Renewed};
use queen_cycle_core::{Reply, Round};
use queen_cycle_jobs::notes::JobNotes;
use queen_cycle_pops::filters::{self, GroupName};
use queen_cycle_pops::{Scans, consumption};
use queen_cycle_transactions::{delete_kafka_rows, remove_letter};
use queen_model::{OptionChanges, PassReason, Patch, Refusal};
use queen_planner::consume::Place;
use queen_planner::retention::RetentionContext;
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use crate::{encryption, job_queues, throttle};

/// Deletes a queue: its names, and where the answer goes.
#[derive(Debug)]
pub struct DeleteQueueCommand(pub (Tenant, String), pub Reply<bool>);

/// Deletes a group.
#[derive(Debug)]
pub struct DeleteGroupCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Group name.
    pub group: String,
    /// On this queue; on all without.
    pub queue: Option<String>,
    /// Whether the subscription goes too.
    pub metadata: bool,
    /// Where the answer goes.
    pub reply: Reply<GroupDeleted>,
}

/// Removes dead letters of a queue.
#[derive(Debug)]
pub struct DeleteLettersCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Which; those that are gone are passed over.
    pub ids: Vec<Uuid>,
    /// Where the number of removed ones goes.
    pub reply: Reply<u64>,
}

/// Sets where a group starts.
#[derive(Debug)]
pub struct ResubscribeCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Group name.
    pub group: String,
    /// From then on.
    pub time: Micros,
    /// Where the number of queues goes.
    pub reply: Reply<u64>,
}

/// Puts a group's cursors somewhere.
#[derive(Debug)]
pub struct SeekCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// Partitions of the queue, and where; those that are gone are passed over.
    pub places: Vec<(PartitionId, Place)>,
    /// Where the number of moved cursors goes.
    pub reply: Reply<u64>,
}

pub(super) fn delete_letters(round: &mut Round<'_>, command: DeleteLettersCommand) {
    let DeleteLettersCommand { tenant, queue, ids, reply } = command;
    let mut removed = 0;
    for id in ids {
        removed += u64::from(remove_letter(round, tenant, &queue, id, PassReason::Purged));
    }
    round.respond(reply, Ok(removed));
}

pub(super) fn resubscribe(round: &mut Round<'_>, scans: &mut Scans, command: ResubscribeCommand) {
    let state = round.state;
    let ResubscribeCommand { tenant, group, time, reply } = command;
    let (plan, time) = (round.plan, state.timestamp_of_date(time));
    let queues: Vec<String> =
        state.catalog().queues(tenant).map(|queue| queue.name.to_string()).collect();
    let mut changed = 0;
    for queue in queues {
        let mut catalog = Catalog { state, overlay: round.overlay, plan };
        if catalog.resubscribe(&mut round.draft, (tenant, &queue), &group, time) {
            round.engine.start_changed(tenant, &queue, &group);
            if round.overlay.filter(state, (tenant, &queue), &group).is_some() {
                scans.restart(GroupName { tenant, queue: &queue, group: &group }, plan);
            }
            changed += 1;
        }
    }
    round.respond(reply, Ok(changed));
}

pub(super) fn seek(
    round: &mut Round<'_>,
    scans: &mut Scans,
    job_notes: &mut JobNotes,
    command: SeekCommand,
) {
    let state = round.state;
    let SeekCommand { tenant, queue, group, places, reply } = command;
    let found = places.into_iter().filter_map(|(partition, place)| {
        let (_, view) = round.queue_of_partition(tenant, partition).filter(|it| it.0 == queue)?;
        let row = state.partition(partition)?;
        let first = match place {
            Place::Next(offset) => offset.max(row.log_start()),
            Place::End => row.next_offset(),
        };
        Some((partition, view.route, first, first < row.next_offset()))
    });
    let found: Vec<_> = found.collect();
    if found.iter().any(|(.., has_messages)| *has_messages) {
        let places = found.iter().map(|(id, route, first, _)| (*id, *route, *first));
        filters::refilter(round, scans, GroupName { tenant, queue: &queue, group: &group }, places);
    }
    let moved = found.len() as u64;
    let firsts: BTreeMap<_, _> = found.iter().map(|(id, _, first, _)| (*id, *first)).collect();
    job_notes.forget(round, &group, None, |engine, _, note| {
        firsts.get(&note.partition).is_some_and(|first| {
            let key = (note.partition, engine.group(tenant, &queue, &group));
            !engine.stays_open(state, key, *first, note.offset)
        })
    });
    for (partition, route, first, _) in found {
        let key = (partition, round.engine.group(tenant, &queue, &group));
        round.engine.seek_cursor(state, key, route, Place::Next(first));
    }
    // Its rows join this plan when it is finished.
    round.respond_after_entry(reply, Ok(moved));
}

pub(super) fn extend(
    round: &mut Round<'_>,
    LeaseExtension { tenant, lease, seconds, filter, .. }: &LeaseExtension,
    reply: Reply<Renewed>,
) {
    let state = round.state;
    let is_allowed = |queue: &str, partition: &str, group: &str| {
        filter.as_ref().is_none_or(|filter| filter.may_consume(queue, Some(partition), group))
    };
    let (mut answer, now) = (Renewed::from(Extended { renewed: 0, expires: None }), round.now);
    if let Some(lease) = Uuid::parse(lease).map(|lease| (*tenant, lease)) {
        let (renewed, expires) =
            round.engine.extend_where(state, lease, (now, *seconds), is_allowed);
        let cancelled = round.engine.cancelled_under(state, lease, now, is_allowed).into_iter();
        let held = round.engine.held_under(state, lease, now, is_allowed).into_iter();
        let name = |id| Some(state.partition_name(state.partition(id)?).into());
        answer.extended = Extended { renewed, expires };
        answer.cancelled = cancelled.filter_map(|(id, at)| Some((id, name(id)?, at))).collect();
        answer.held = held.filter_map(|(id, job)| Some((id, name(id)?, job))).collect();
    }
    round.respond_after_entry(reply, Ok(answer));
}

pub(super) fn configure(round: &mut Round<'_>, request: QueueChange, reply: Reply<Configured>) {
    let result = plan_configure(round, request).map_err(Into::into);
    round.respond(reply, result);
}

fn plan_configure(round: &mut Round<'_>, request: QueueChange) -> Result<Configured, Refusal> {
    let state = round.state;
    let QueueChange { tenant, queue, mut changes, replace, only_if_unused, needs_separator } =
        request;
    let preset_limits = changes.preset_limits();
    let name = (tenant, queue.as_str());
    if only_if_unused {
        check_names(&queue, "")?;
        let mut catalog = Catalog { state, overlay: round.overlay, plan: round.plan };
        // Created as by a push, so that it still inherits the encryption of a job that writes to it.
        let queue_id = catalog.queue_or_new(&mut round.draft, name).id;
        let options = round.overlay.options(state, tenant, &queue).cloned().unwrap_or_default();
        let limits = throttle::queue_limits(round, tenant, &queue);
        let is_unused = job_queues::awaits_jobs_preset(state, name, &options, limits.as_ref());
        if is_unused || needs_separator && limits.is_none_or(|it| it.separator.is_none()) {
            throttle::add_keys(round, tenant, &queue)?;
        }
        if !is_unused {
            return Ok(Configured { queue_id, options });
        }
        // Somebody has chosen its options. It gets only what unordered jobs need.
        if !options.are_first_of(&queue) {
            changes = OptionChanges::default().unordered_spread(true);
        }
    }
    if changes.get("compaction") == Patch::Set(true.into())
        && state.queue(tenant, &queue).is_some_and(job_queues::has_lines)
    {
        let text =
            "the queue has unordered jobs, so it cannot have compaction, which relies on order";
        return Err(Refusal::BadRequest(text.to_owned()));
    }
    // Checked before the options are planned, so that the entry has both them and the limits, or
    // neither.
    let new_limits = match preset_limits {
        Some(limits) if throttle::lacks_limits(round, tenant, &queue)? => Some(limits),
        _ => None,
    };
    let plan = round.plan;
    let mut catalog = Catalog { state, overlay: round.overlay, plan };
    let (queue_id, options) = catalog.configure_queue(&mut round.draft, name, &changes, replace)?;
    if let Some(limits) = new_limits {
        throttle::add_limits(round, tenant, &queue, queue_id, &limits);
    }
    round.engine.release_held(tenant, &queue);
    if changes.ends_encryption() {
        encryption::forget_encrypted(round, tenant, &queue);
    }
    Ok(Configured { queue_id, options })
}

pub(super) fn delete_queue(round: &mut Round<'_>, command: DeleteQueueCommand) {
    let DeleteQueueCommand((tenant, queue), reply) = command;
    let queue = queue.as_str();
    let state = round.state;
    let plan = round.plan;
    if round.overlay.stays_encrypted(state, tenant, queue) {
        encryption::remember_encrypted(round, tenant, queue);
    } else if state.was_encrypted(tenant, queue) {
        encryption::forget_encrypted(round, tenant, queue);
    }
    throttle::delete_limits(round, tenant, queue);
    if let Some(stored) = state.queue(tenant, queue) {
        consumption::forget(round, stored);
        job_queues::remember_deleted(round, stored);
    }
    let mut catalog = Catalog { state, overlay: round.overlay, plan };
    let existed = catalog.delete_queue(&mut round.draft, tenant, queue);
    if existed {
        round.engine.drop_queue(plan, tenant, queue);
    }
    round.respond(reply, Ok(existed));
}

pub(super) fn mark_read_by_offset(round: &mut Round<'_>, ids: &[PartitionId], reply: Reply<()>) {
    let state = round.state;
    let (terms, plan) = (&round.limits.retention_terms(), round.plan);
    let (overlay, engine) = (&mut *round.overlay, &*round.engine);
    let mut context = RetentionContext { state, overlay, engine, terms, plan };
    for id in ids {
        context.mark_read_by_offset(&mut round.draft, *id);
    }
    round.respond(reply, Ok(()));
}

pub(super) fn delete_group(
    round: &mut Round<'_>,
    scans: &mut Scans,
    job_notes: &mut JobNotes,
    command: DeleteGroupCommand,
) {
    let state = round.state;
    let DeleteGroupCommand { tenant, group, queue, metadata, reply } = command;
    let plan = round.plan;
    let queues = match &queue {
        Some(queue) => vec![queue.clone()],
        None => state.catalog().queues(tenant).map(|queue| queue.name.to_string()).collect(),
    };
    let too_long = queues.iter().find_map(|queue| check_names(queue, &group).err());
    if let Some(refusal) = too_long.or_else(|| check_names("", &group).err()) {
        return round.respond(reply, Err(refusal.into()));
    }
    let mut deleted = GroupDeleted::default();
    for queue in queues {
        let mut catalog = Catalog { state, overlay: round.overlay, plan };
        let found = catalog.delete_group(&mut round.draft, (tenant, &queue), &group, metadata);
        let Some((cursors, subscription)) = found else { continue };
        if round.overlay.is_filter_changing((tenant, &queue), &group) {
            scans.restart(GroupName { tenant, queue: &queue, group: &group }, plan);
        }
        deleted.partitions += cursors;
        deleted.metadata |= subscription;
        deleted.queues.push(queue);
    }
    if metadata {
        // A group that loses its last queue is deleted altogether.
        let remains = |name: &&str| {
            deleted.queues.is_empty()
                || state
                    .catalog()
                    .queues(tenant)
                    .any(|it| &*it.name != *name && it.group(&group).is_some())
        };
        delete_kafka_rows(round, tenant, &group, queue.as_deref().filter(remains));
    }
    job_notes.forget(round, &group, None, |_, queue, _| {
        queue.tenant == tenant && deleted.queues.iter().any(|name| **name == *queue.name)
    });
    round.engine.drop_group(plan, tenant, &deleted.queues, &group);
    round.respond(reply, Ok(deleted));
}
