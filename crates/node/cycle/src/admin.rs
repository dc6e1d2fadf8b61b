//! Leases to extend, queues and groups to change, in the cycle.

use std::collections::BTreeMap;

use crate::{job_notes, job_queues};
use queen_api::{Configured, Extended, GroupDeleted, LeaseExtension, QueueChange, Renewed};
use queen_model::{PassReason, Refusal};
use queen_planner::consume::Place;
use queen_planner::retention::RetentionContext;
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::State;

use super::pops::refuse;
use super::{Context, Ready, Reply, encryption, filters, kv, replay, throttle};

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

pub(super) fn delete_letters(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    command: DeleteLettersCommand,
) {
    let DeleteLettersCommand { tenant, queue, ids, reply } = command;
    let mut removed = 0;
    for id in ids {
        removed += u64::from(replay::remove_letter(
            cx,
            state,
            draft,
            (tenant, &queue),
            id,
            PassReason::Purged,
        ));
    }
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(removed))))));
}

pub(super) fn resubscribe(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    command: ResubscribeCommand,
) {
    let ResubscribeCommand { tenant, group, time, reply } = command;
    let (plan, time) = (cx.plans.current(), state.timestamp_of_date(time));
    let queues: Vec<String> =
        state.catalog().queues(tenant).map(|queue| queue.name.to_string()).collect();
    let mut changed = 0;
    for queue in queues {
        let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
        if catalog.resubscribe(draft, (tenant, &queue), &group, time) {
            cx.engine.start_changed(tenant, &queue, &group);
            if cx.overlay.filter(state, (tenant, &queue), &group).is_some() {
                cx.scans.restart((tenant, &queue), &group, plan);
            }
            changed += 1;
        }
    }
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(changed))))));
}

pub(super) fn seek(cx: &mut Context, state: &State, draft: &mut Draft<'_>, command: SeekCommand) {
    let SeekCommand { tenant, queue, group, places, reply } = command;
    let found = places.into_iter().filter_map(|(partition, place)| {
        let (_, view) =
            cx.queue_of_partition(state, tenant, partition).filter(|it| it.0 == queue)?;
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
        filters::refilter(cx, state, draft, ((tenant, &queue), &group), places);
    }
    let moved = found.len() as u64;
    let firsts: BTreeMap<_, _> = found.iter().map(|(id, _, first, _)| (*id, *first)).collect();
    job_notes::forget(cx, state, draft, (&group, None), |engine, _, note| {
        firsts.get(&note.partition).is_some_and(|first| {
            let key = (note.partition, engine.group(tenant, &queue, &group));
            !engine.stays_open(state, key, *first, note.offset)
        })
    });
    for (partition, route, first, _) in found {
        let key = (partition, cx.engine.group(tenant, &queue, &group));
        cx.engine.seek_cursor(state, key, route, Place::Next(first));
    }
    // Its rows join this plan when it is finished.
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(Ok(moved))))));
}

pub(super) fn extend(
    cx: &mut Context,
    state: &State,
    draft: &Draft<'_>,
    LeaseExtension { tenant, lease, seconds, filter, .. }: &LeaseExtension,
    reply: Reply<Renewed>,
) {
    let is_allowed = |queue: &str, partition: &str, group: &str| {
        filter.as_ref().is_none_or(|filter| filter.may_consume(queue, Some(partition), group))
    };
    let (mut answer, now) = (Renewed::from(Extended { renewed: 0, expires: None }), draft.now());
    if let Some(lease) = Uuid::parse(lease).map(|lease| (*tenant, lease)) {
        let (renewed, expires) = cx.engine.extend_where(state, lease, (now, *seconds), is_allowed);
        let cancelled = cx.engine.cancelled_under(state, lease, now, is_allowed).into_iter();
        let held = cx.engine.held_under(state, lease, now, is_allowed).into_iter();
        let name = |id| Some(state.partition_name(state.partition(id)?).into());
        answer.extended = Extended { renewed, expires };
        answer.cancelled = cancelled.filter_map(|(id, at)| Some((id, name(id)?, at))).collect();
        answer.held = held.filter_map(|id| Some((id, name(id)?))).collect();
    }
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(Ok(answer))))));
}

pub(super) fn configure(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    request: QueueChange,
    reply: Reply<Configured>,
) {
    let answer: Box<dyn FnOnce() + Send> = match plan_configure(cx, state, draft, request) {
        Ok(configured) => Box::new(move || drop(reply.send(Ok(configured)))),
        Err(refusal) => refuse(reply, refusal.into()),
    };
    cx.plans.after_plan(draft, Ready::Done(answer));
}

fn plan_configure(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    request: QueueChange,
) -> Result<Configured, Refusal> {
    let QueueChange { tenant, queue, changes, replace, only_if_unused } = request;
    let name = (tenant, queue.as_str());
    if only_if_unused {
        check_names(&queue, "")?;
        let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan: cx.plans.current() };
        // Created as by a push, so that it still inherits the encryption of a job that writes to it.
        let queue_id = catalog.queue_or_new(draft, name).id;
        let is_unused =
            catalog.has_first_options(tenant, &queue) && job_queues::is_new(state, name);
        if !(is_unused && throttle::lacks_limits(cx, state, draft, name)?) {
            let options = cx.overlay.options(state, tenant, &queue).cloned().unwrap_or_default();
            return Ok(Configured { queue_id, options });
        }
    }
    // Checked before the options are planned, so that the entry has both them and the limits, or
    // neither.
    let new_limits = match changes.preset_limits() {
        Some(limits) if throttle::lacks_limits(cx, state, draft, name)? => Some(limits),
        _ => None,
    };
    let plan = cx.plans.current();
    let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
    let (queue_id, options) = catalog.configure_queue(draft, name, &changes, replace)?;
    if let Some(limits) = new_limits {
        throttle::add_limits(cx, state, draft, name, queue_id, &limits);
    }
    cx.engine.release_held(tenant, &queue);
    if changes.ends_encryption() {
        encryption::forget_encrypted(cx, state, draft, name);
    }
    Ok(Configured { queue_id, options })
}

pub(super) fn delete_queue(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, queue): &(Tenant, String),
    reply: Reply<bool>,
) {
    let plan = cx.plans.current();
    if cx.overlay.stays_encrypted(state, *tenant, queue) {
        encryption::remember_encrypted(cx, state, draft, (*tenant, queue));
    } else if state.was_encrypted(*tenant, queue) {
        encryption::forget_encrypted(cx, state, draft, (*tenant, queue));
    }
    throttle::delete_limits(cx, state, draft, (*tenant, queue));
    if let Some(stored) = state.queue(*tenant, queue) {
        super::consumption::forget(cx, state, draft, stored);
        job_queues::remember_deleted(cx, state, draft, stored);
    }
    let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
    let existed = catalog.delete_queue(draft, *tenant, queue);
    if existed {
        cx.engine.drop_queue(plan, *tenant, queue);
    }
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(existed))))));
}

pub(super) fn mark_read_by_offset(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    ids: &[PartitionId],
    reply: Reply<()>,
) {
    let (terms, plan) = (&cx.limits.retention_terms(), cx.plans.current());
    let (overlay, engine) = (&mut cx.overlay, &cx.engine);
    let mut context = RetentionContext { state, overlay, engine, terms, plan };
    for id in ids {
        context.mark_read_by_offset(draft, *id);
    }
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(()))))));
}

pub(super) fn delete_group(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    command: DeleteGroupCommand,
) {
    let DeleteGroupCommand { tenant, group, queue, metadata, reply } = command;
    let plan = cx.plans.current();
    let queues = match &queue {
        Some(queue) => vec![queue.clone()],
        None => state.catalog().queues(tenant).map(|queue| queue.name.to_string()).collect(),
    };
    let too_long = queues.iter().find_map(|queue| check_names(queue, &group).err());
    if let Some(refusal) = too_long.or_else(|| check_names("", &group).err()) {
        return cx.plans.after_plan(draft, Ready::Done(refuse(reply, refusal.into())));
    }
    let mut deleted = GroupDeleted::default();
    for queue in queues {
        let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
        let found = catalog.delete_group(draft, (tenant, &queue), &group, metadata);
        let Some((cursors, subscription)) = found else { continue };
        if cx.overlay.is_filter_changing((tenant, &queue), &group) {
            cx.scans.restart((tenant, &queue), &group, plan);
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
        kv::delete_kafka_rows(cx, state, draft, (tenant, &group), queue.as_deref().filter(remains));
    }
    job_notes::forget(cx, state, draft, (&group, None), |_, queue, _| {
        queue.tenant == tenant && deleted.queues.iter().any(|name| **name == *queue.name)
    });
    cx.engine.drop_group(plan, tenant, &deleted.queues, &group);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(deleted))))));
}
