//! Imports in the cycle. A batch, the positions of its groups and the importer's own position go into one entry.
//!
//! Deduplication is bypassed: an export can have one transactionId twice, and a purge keeps the hashes of what is to be restored.

use queen_api::{Imported, WantedFilter};
use queen_model::{
    DlqInsert, Effect, ExtensionEffect, Feature, INTERNAL_TENANT, MessageMetadata, Refusal,
};
use queen_planner::caps::Earlier;
use queen_planner::catalog::{Catalog, GroupTerms};
use queen_planner::consume::{Place, Start};
use queen_planner::draft::{Draft, Route};
use queen_planner::kv::{self, Expiry, KvAction, KvOp, KvResult};
use queen_planner::limits::check_names;
use queen_planner::overlay::QueueView;
use queen_planner::push::{PushPart, PushVerdict};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_state::{IMPORTS_NAMESPACE, State, import_row};

use super::kv::change_internal_rows;
use super::{Context, Ready, Reply, filters};

/// How long the position of an import is kept after its last step.
const KEPT_S: i64 = 90 * 86_400;

/// The part and the item of a message.
type Item = (u32, u32);

/// A step of an import.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ImportStep {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// The ID of the export.
    pub export: Uuid,
    /// The position that the import must have. `None` begins it, and creates the queue.
    pub from: Option<String>,
    /// Its position afterwards.
    pub to: String,
    /// The groups to create: see [`queen_api::ImportStart::groups`].
    pub groups: Vec<(String, bool, Option<WantedFilter>)>,
    /// The messages.
    pub parts: Vec<PushPart>,
    /// The last message that a group has consumed, once for each part and group.
    pub consumed: Vec<(Item, String)>,
    /// The messages that only one group receives.
    pub addressed: Vec<(Item, String)>,
    /// Those that conflating groups skip.
    pub superseded: Vec<Item>,
    /// Each dead letter with the name of its partition and its message. The cycle sets its ID, place and time.
    pub letters: Vec<(DlqInsert, MessageMetadata, (String, Option<Item>))>,
    /// See [`queen_api::ImportBatch::redelivers`].
    pub redelivers: bool,
}

pub(super) fn import(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    step: ImportStep,
    reply: Reply<Imported>,
) {
    let result = plan(cx, state, draft, step).map_err(Into::into);
    // The rows of the cursors join this plan when it is finished.
    cx.plans.after_this(Ready::Done(Box::new(move || drop(reply.send(result)))));
}

fn plan(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    mut step: ImportStep,
) -> Result<Imported, Refusal> {
    cx.features.require(Feature::Removal, "an import")?;
    let view = if let Some(from) = &step.from {
        let view = cx.overlay.queue(state, step.tenant, &step.queue);
        match view.and_then(|view| {
            Some((view, position(cx, state, draft, import_row(view.id, step.export))?))
        }) {
            None => return Ok(Imported::NotBegun),
            Some((_, at)) if at != *from => return Ok(Imported::At(at)),
            Some((view, _)) => view,
        }
    } else {
        create_groups(cx, state, draft, &step)?
    };
    check(cx, state, &step)?;
    let is_busy = |((part, _), group): &(Item, String)| {
        let part = step.parts.get(*part as usize);
        let id = part.and_then(|it| {
            cx.overlay.partition(state, step.tenant, &step.queue, &view, &it.partition)
        });
        id.is_some_and(|id| has_pending(cx, state, id, group))
    };
    let busy: Vec<_> = step.consumed.extract_if(.., |it| is_busy(it)).collect();
    if let Some(((part, _), group)) = busy.into_iter().next().filter(|_| !step.redelivers) {
        let partition =
            step.parts.get(part as usize).map(|it| it.partition.clone()).unwrap_or_default();
        return Ok(Imported::Busy { partition, group });
    }
    let (key, value) = (import_row(view.id, step.export), step.to.clone().into());
    let put = KvAction::Put { key, value, expires: Expiry::After(KEPT_S), expect: None };
    change_internal_rows(cx, state, draft, IMPORTS_NAMESPACE, vec![put]);
    let to = std::mem::take(&mut step.to);
    carry_out(cx, state, draft, view, step);
    Ok(Imported::At(to))
}

/// The position of an import, as the plans in flight leave it.
fn position(cx: &Context, state: &State, draft: &Draft<'_>, key: String) -> Option<String> {
    let ops = [KvOp {
        namespace: IMPORTS_NAMESPACE.to_owned(),
        action: KvAction::Get { key },
        is_required: false,
    }];
    match kv::judge(state, &cx.kv, draft, INTERNAL_TENANT, &ops).ok()?.into_results().pop()? {
        KvResult::Got(row) => Some(String::from_utf8_lossy(&row?.value?).into_owned()),
        _ => None,
    }
}

/// They start at the oldest message, and are moved past what they had consumed.
fn create_groups(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    step: &ImportStep,
) -> Result<QueueView, Refusal> {
    let (queue, plan) = ((step.tenant, step.queue.as_str()), cx.plans.current());
    check_names(queue.1, "")?;
    let view = Catalog { state, overlay: &mut cx.overlay, plan }.queue_or_new(draft, queue);
    for (group, conflation, filter) in &step.groups {
        let applied = state.queue(queue.0, queue.1).and_then(|row| row.group(group));
        if applied.is_some_and(|it| it.cursor_count > 0)
            || cx.overlay.subscription(state, queue.0, queue.1, group).is_some()
        {
            continue;
        }
        let terms = GroupTerms { start: Start::All, since: draft.now(), conflation: *conflation };
        match filter {
            Some(wanted) => {
                filters::require_filter(cx, state, draft, (queue, group), wanted, Some(terms))?;
            }
            None => drop(
                Catalog { state, overlay: &mut cx.overlay, plan }
                    .register(draft, queue, group, terms)?,
            ),
        }
    }
    Ok(view)
}

/// Checks the names, the size and the tenant's quota. A backlog may be restored beyond its cap.
fn check(cx: &mut Context, state: &State, step: &ImportStep) -> Result<(), Refusal> {
    let groups = step.consumed.iter().chain(&step.addressed).map(|(_, group)| group);
    let of_letters =
        step.letters.iter().flat_map(|(letter, _, (partition, _))| [&letter.group, partition]);
    groups.chain(of_letters).try_for_each(|name| check_names(&step.queue, name))?;
    let letter_bytes: usize =
        step.letters.iter().map(|(letter, metadata, _)| bytes_of(letter, metadata)).sum();
    let (bytes, max) = (
        letter_bytes + step.parts.iter().map(PushPart::bytes).sum::<usize>(),
        cx.limits.planning.command_bytes_max,
    );
    if bytes > max {
        return Err(Refusal::TooLarge { bytes, max });
    }
    let (mut context, mut earlier) = (cx.push_context(state), Earlier::ignoring_backlogs());
    step.parts.iter().try_for_each(|part| context.check_caps(part, &[], &mut earlier))?;
    step.letters.iter().try_for_each(|(letter, _, (partition, message))| {
        let place = (step.tenant, step.queue.as_str(), partition.as_str());
        context.check_letter(place, (letter.payload.len() as u64, message.is_none()), &mut earlier)
    })
}

fn bytes_of(letter: &DlqInsert, metadata: &MessageMetadata) -> usize {
    let texts = [&letter.queue, &letter.group, &letter.transaction_id, &letter.error]
        .into_iter()
        .chain(&metadata.producer_sub);
    256 + letter.payload.len()
        + texts.map(String::len).sum::<usize>()
        + metadata.headers.block().as_bytes().len()
}

/// Whether moving a group to the end of a partition would skip a message. No entry is in flight, but this plan may have pushes.
fn has_pending(cx: &Context, state: &State, id: PartitionId, name: &str) -> bool {
    let tip = cx.overlay.tip(state, id).map_or(-1, |tip| tip.last_offset);
    let Some(row) = state.partition(id).filter(|row| row.last_offset == tip) else {
        return tip >= 0;
    };
    let done = state.queue_by_number(row.queue).and_then(|queue| {
        // Where only the log knows the group's start, every message may be pending.
        let group =
            queue.group(name).filter(|it| state.unresolved_start(it, (id, row)).is_none())?;
        state.done_by(queue, group, (id, row))
    });
    let done = done.unwrap_or(-1);
    state.next_for_group(name, (id, row), Offset((done + 1).cast_unsigned()).max(row.log_start()))
        < row.next_offset()
}

fn carry_out(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    view: QueueView,
    step: ImportStep,
) {
    let ImportStep { tenant, queue, parts, consumed, addressed, superseded, letters, .. } = step;
    let (plan, now, route) = (cx.plans.current(), draft.now(), view.route);
    let mut stored = Vec::with_capacity(parts.len());
    for part in &parts {
        let verdicts = cx.push_context(state).carry_out(draft, part, &[]);
        stored
            .push((cx.overlay.partition(state, tenant, &queue, &view, &part.partition), verdicts));
    }
    let place = |(part, item): Item| {
        let (id, verdicts) = stored.get(part as usize)?;
        let PushVerdict::Queued { offset, .. } = verdicts.get(item as usize)? else { return None };
        Some(((*id)?, *offset))
    };
    for ((id, offset), group) in
        addressed.into_iter().filter_map(|(item, group)| Some((place(item)?, group)))
    {
        cx.engine.address(draft, plan, route, (id, offset), &group);
        cx.marked_copies.add(plan, (id, offset));
    }
    for (id, offset) in superseded.into_iter().filter_map(place) {
        cx.engine.withhold(plan, id);
        draft.add(
            ExtensionEffect::Superseded { id, offset }.into(),
            Route::Partition(route, id),
            24,
        );
        cx.marked_copies.add(plan, (id, offset));
    }
    for ((id, last), group) in
        consumed.into_iter().filter_map(|(item, group)| Some((place(item)?, group)))
    {
        let group = cx.engine.group(tenant, &queue, &group);
        cx.engine.move_cursor(
            state,
            (id, group),
            route,
            (Place::Next(Offset(last.0 + 1)), None),
            now,
        );
    }
    for (mut letter, metadata, (name, message)) in letters {
        let id = cx.overlay.partition(state, tenant, &queue, &view, &name);
        let id = id.unwrap_or_else(|| {
            cx.push_context(state).make_partition(draft, tenant, (&queue, &view), &name)
        });
        // The partition must not be removed as unused before the dead letter is applied.
        cx.overlay.note_retention(plan, id);
        let (letter_id, bytes) = (draft.mint(), bytes_of(&letter, &metadata));
        letter.offset = message.and_then(place).map_or(-1, |(_, offset)| offset.0.cast_signed());
        (letter.id, letter.partition, letter.failed) = (letter_id, id, now);
        draft.add(Effect::DlqInsert(letter), Route::Queue(route), bytes);
        if metadata != MessageMetadata::new(None, None) {
            draft.add(
                ExtensionEffect::LetterMetadata { id, letter: letter_id, metadata }.into(),
                Route::Partition(route, id),
                64,
            );
        }
    }
}
