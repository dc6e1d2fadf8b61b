//! Imports in the cycle. A batch, the positions of its groups and the importer's own position go into one entry.
//!
//! Deduplication is bypassed: an export can have one transactionId twice, and a purge keeps the hashes of what is to be restored.

mod groups;

mod settled;

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{ImportReport, Imported, QUEUE_MODE, TimerChange, WantedFilter};
use queen_cycle_core::{Reply, Round};
use queen_cycle_jobs::batches::ImportedBatches;
use queen_cycle_jobs::timers;
use queen_cycle_pops::filters;
use queen_model::{
    DlqInsert, Effect, Evaluated, ExtensionEffect, MessageMetadata, PartitionTraits, PassReason,
    Refusal,
};
use queen_ops::enqueue::line_of_kind;
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::draft::Route;
use queen_planner_ingest::limits::check_names;
use queen_planner_ingest::overlay::QueueView;
use queen_planner_ingest::push::{Omissions, PushPart, PushVerdict, refusal_of_line};
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_state::internal::{
    ImportKey, ImportPositionTable, ImportTerms, ImportTermsTable, InternalTable,
};

use super::{flags, replay};
use crate::participants::Participants;

/// How long the rows of an import are kept after its last step.
const ROWS_KEPT_S: i64 = 90 * 86_400;

/// The part and the item of a message.
type Item = (u32, u32);

/// A step of an import.
#[derive(Debug, Default)]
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
    /// Whether the import that this step begins creates no groups, now or in later steps.
    pub keeps_groups: bool,
    /// The groups that the import that this step begins never creates.
    pub hidden_groups: Vec<String>,
    /// The messages.
    pub parts: Vec<PushPart>,
    /// The last message that a group has consumed, once for each part and group.
    pub consumed: Vec<(Item, String)>,
    /// The unordered jobs that a group has settled before earlier ones.
    pub settled: Vec<(Item, String)>,
    /// Partitions, each with a group that starts at its oldest message unless it reads it already.
    pub readers: Vec<(String, String)>,
    /// The messages that a filtered group receives, whatever its filter says.
    pub matched: Vec<(Item, String)>,
    /// The messages that only one group receives.
    pub addressed: Vec<(Item, String)>,
    /// Those that conflating groups skip.
    pub superseded: Vec<Item>,
    /// Each dead letter with the name of its partition and its message. The cycle sets its ID, place and time.
    pub letters: Vec<(DlqInsert, MessageMetadata, (String, Option<Item>))>,
    /// The traits of those partitions of `letters` that are lines.
    pub lines: BTreeMap<String, PartitionTraits>,
    /// The IDs of the dead letters that the queue has already, by their index in `letters`.
    pub known_letters: BTreeMap<usize, Uuid>,
    /// The timers to set.
    pub timers: Vec<TimerChange>,
    /// The batches of jobs, and their parts.
    pub batches: ImportedBatches,
    /// See [`queen_api::ImportBatch::redelivers`].
    pub redelivers: bool,
    /// See [`queen_api::ImportBatch::reports`].
    pub reports: bool,
}

impl ImportStep {
    /// Whether it depends on the applied groups and their cursors.
    pub fn changes_groups(&self) -> bool {
        !(self.groups.is_empty()
            && self.consumed.is_empty()
            && self.settled.is_empty()
            && self.readers.is_empty()
            && self.matched.is_empty())
            || self.has_letter_of_queue_mode()
    }

    fn has_letter_of_queue_mode(&self) -> bool {
        self.letters.iter().any(|(letter, ..)| letter.group == QUEUE_MODE)
    }
}

pub(super) fn import(
    round: &mut Round<'_>,
    participants: &mut Participants<'_>,
    mut step: ImportStep,
    reply: Reply<Imported>,
) {
    let result = flags::check_timers(round, &step.timers)
        .and_then(|()| participants.timers.resolve(round, step.tenant, &mut step.timers))
        .and_then(|()| Ok(plan(round, participants, step)?));
    // The rows of the cursors join this plan when it is finished.
    round.respond_after_entry(reply, result);
}

fn plan(
    round: &mut Round<'_>,
    participants: &mut Participants<'_>,
    mut step: ImportStep,
) -> Result<Imported, Refusal> {
    let state = round.state;
    let mut report =
        ImportReport { position: std::mem::take(&mut step.to), ..ImportReport::default() };
    let key_of = |view: &QueueView| ImportKey { queue: view.id, export: step.export };
    let position = |view: &QueueView| {
        Some(round.row::<ImportPositionTable>(key_of(view))?.value()?.to_owned())
    };
    let (view, terms) = if let Some(from) = &step.from {
        let view = round.overlay.queue(state, step.tenant, &step.queue);
        match view.and_then(|view| Some((view, position(&view)?))) {
            None => return Ok(Imported::NotBegun),
            Some((_, position)) if position != *from => {
                report.position = position;
                return Ok(Imported::of(report, step.reports));
            }
            Some((view, _)) => {
                (view, round.row::<ImportTermsTable>(key_of(&view)).and_then(|row| row.value()))
            }
        }
    } else {
        step.hidden_groups.iter().try_for_each(|name| check_names(&step.queue, name))?;
        let hidden = step.hidden_groups.iter().map(|name| tx_hash(name)).collect();
        let terms = ImportTerms { began: round.now, keeps_groups: step.keeps_groups, hidden };
        (groups::create(round, participants.scans, &step, &mut report)?, Some(terms))
    };
    let key = key_of(&view);
    groups::select_positions(round, &mut step, terms.as_ref(), &mut report);
    let (kept, replaced) = select_letters(round, &mut step);
    report.known_letters = kept + replaced.len() as u64;
    check(round, &step)?;
    check_lines(round, &step)?;
    settled::check(state, &step)?;
    let is_busy = |((part, _), group): &(Item, String)| {
        let part = step.parts.get(*part as usize);
        let id = part.and_then(|it| {
            round.overlay.partition(state, step.tenant, &step.queue, &view, &it.partition)
        });
        id.is_some_and(|id| has_pending(round, id, group))
    };
    let busy: Vec<_> = step.consumed.extract_if(.., |it| is_busy(it)).collect();
    if let Some(((part, _), group)) = busy.into_iter().next().filter(|_| !step.redelivers) {
        let partition =
            step.parts.get(part as usize).map(|it| it.partition.clone()).unwrap_or_default();
        return Ok(Imported::Busy { partition, group });
    }
    let position = ImportPositionTable::put(key, &report.position.as_str());
    let rows = [position].into_iter().chain(terms.map(|terms| ImportTermsTable::put(key, &terms)));
    round.change_rows(rows.map(|row| row.kept_for(ROWS_KEPT_S)));
    for id in replaced {
        replay::remove_letter(round, step.tenant, &step.queue, id, PassReason::Purged);
    }
    let reports = step.reports;
    let removal = groups::removal_of_queue_mode(round, &step, &view);
    let removal_bytes = 120 + step.queue.len();
    participants.timers.carry_out(round, step.tenant, std::mem::take(&mut step.timers));
    carry_out(round, participants, view, step);
    if let Some((effect, route)) = removal {
        round.draft.add(effect, route, removal_bytes);
    }
    Ok(Imported::of(report, reports))
}

/// Removes from the step the dead letters that the queue has, and returns their number.
///
/// One that has lost its message and gets it back stays in the step, so that the message has its
/// status and a replay finds its place. Also returns the IDs of the ones that these replace.
fn select_letters(round: &Round<'_>, step: &mut ImportStep) -> (u64, Vec<Uuid>) {
    let (mut kept, mut replaced) = (0, Vec::new());
    for (at, letter) in std::mem::take(&mut step.letters).into_iter().enumerate() {
        let find = |id: &Uuid| replay::live_letter(round, step.tenant, &step.queue, *id);
        if let Some((_, known)) = step.known_letters.get(&at).and_then(find) {
            let DlqInsert { id, partition, offset, .. } = *known.header();
            let start =
                round.state.partition(partition).map_or(0, |row| row.log_start().0.cast_signed());
            let (_, _, (_, message)) = &letter;
            if message.is_none() || offset >= start {
                kept += 1;
                continue;
            }
            replaced.push(id);
        }
        step.letters.push(letter);
    }
    (kept, replaced)
}

/// Checks the names, the size and the tenant's quota. A backlog may be restored beyond its cap.
fn check(round: &mut Round<'_>, step: &ImportStep) -> Result<(), Refusal> {
    let groups =
        step.consumed.iter().chain(&step.settled).chain(&step.addressed).map(|(_, group)| group);
    let of_letters =
        step.letters.iter().flat_map(|(letter, _, (partition, _))| [&letter.group, partition]);
    let of_readers = step.readers.iter().flat_map(|(partition, group)| [partition, group]);
    groups
        .chain(of_letters)
        .chain(of_readers)
        .try_for_each(|name| check_names(&step.queue, name))?;
    let letter_bytes: usize =
        step.letters.iter().map(|(letter, metadata, _)| bytes_of(letter, metadata)).sum();
    let (bytes, max) = (
        letter_bytes
            + timers::bytes_of(&step.timers)
            + step.parts.iter().map(PushPart::bytes).sum::<usize>(),
        round.limits.planning.command_bytes_max,
    );
    if bytes > max {
        return Err(Refusal::TooLarge { bytes, max });
    }
    let (mut context, mut earlier) = (round.push_context(), Earlier::ignoring_backlogs());
    step.parts
        .iter()
        .try_for_each(|part| context.check_caps(part, Omissions::NONE, &mut earlier))?;
    // A position creates its partition, as a dead letter does.
    let mut empty: BTreeSet<_> = step.readers.iter().map(|(partition, _)| partition).collect();
    for part in &step.parts {
        empty.remove(&part.partition);
    }
    for partition in empty {
        context.check_partition((step.tenant, &step.queue, partition), &mut earlier)?;
    }
    step.letters.iter().try_for_each(|(letter, _, (partition, message))| {
        let place = (step.tenant, step.queue.as_str(), partition.as_str());
        context.check_letter(place, (letter.payload.len() as u64, message.is_none()), &mut earlier)
    })
}

/// Refuses the messages that do not belong in their line. One without a kind must come from a line:
/// a plain timer can have pushed it there, if it was set before the line existed.
fn check_lines(round: &Round<'_>, step: &ImportStep) -> Result<(), Refusal> {
    for part in &step.parts {
        let (name, is_from_line) = (&part.partition, part.traits.is_line());
        let fits =
            |kind: Option<&str>| kind.map_or(is_from_line, |it| line_of_kind(name, it).is_some());
        if (is_from_line || round.overlay.names_line(round.state, step.tenant, &step.queue, name))
            && !part.kinds().all(fits)
        {
            return Err(refusal_of_line(name));
        }
    }
    Ok(())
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
fn has_pending(round: &Round<'_>, id: PartitionId, name: &str) -> bool {
    let state = round.state;
    let tip = round.overlay.tip(state, id).map_or(-1, |tip| tip.last_offset);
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
    round: &mut Round<'_>,
    participants: &mut Participants<'_>,
    view: QueueView,
    step: ImportStep,
) {
    let state = round.state;
    let number =
        |(item, name): &(Item, String)| Some((*item, groups::filtered(round, &step, name)?));
    let matched: Vec<_> = step.matched.iter().filter_map(number).collect();
    let settled = settled::runs(&step);
    let ImportStep {
        tenant,
        queue,
        parts,
        consumed,
        readers,
        addressed,
        superseded,
        letters,
        mut lines,
        batches,
        ..
    } = step;
    let (plan, now, route) = (round.plan, round.now, view.route);
    let mut stored = Vec::with_capacity(parts.len());
    for part in &parts {
        let (mut context, draft) = round.ingest();
        #[expect(clippy::disallowed_methods, reason = "the step has passed the quota")]
        let verdicts = context.carry_out(draft, part, Omissions::NONE);
        stored.push((
            round.overlay.partition(state, tenant, &queue, &view, &part.partition),
            verdicts,
        ));
    }
    participants.batches.import(round, participants.timers, tenant, batches, (&parts, &stored));
    let place = |(part, item): Item| {
        let (id, verdicts) = stored.get(part as usize)?;
        let PushVerdict::Queued { offset, .. } = verdicts.get(item as usize)? else { return None };
        Some(((*id)?, *offset))
    };
    for ((id, offset), group) in
        addressed.into_iter().filter_map(|(item, group)| Some((place(item)?, group)))
    {
        round.engine.address(&mut round.draft, plan, route, (id, offset), &group);
        participants.marked_copies.add(plan, (id, offset));
    }
    // Before the marks, because a copy that is marked first is no match.
    for ((id, offset), group) in
        matched.into_iter().filter_map(|(item, group)| Some((place(item)?, group)))
    {
        let message = offset..Offset(offset.0 + 1);
        let result = Evaluated::new(id, group, message.clone(), vec![message]);
        filters::add_evaluated(round, participants.scans, route, result);
    }
    for (id, offset) in superseded.into_iter().filter_map(place) {
        round.engine.withhold(plan, id);
        round.draft.add(
            ExtensionEffect::Superseded { id, offset }.into(),
            Route::Partition(route, id),
            24,
        );
        participants.marked_copies.add(plan, (id, offset));
    }
    for ((id, last), group) in
        consumed.into_iter().filter_map(|(item, group)| Some((place(item)?, group)))
    {
        let group = round.engine.group(tenant, &queue, &group);
        round.engine.pass_imported(state, (id, group), route, Offset(last.0 + 1));
    }
    for ((part, group), runs) in settled {
        let group = round.engine.group(tenant, &queue, &group);
        let places =
            runs.into_iter().filter_map(|run| place((part, run.0)).zip(place((part, run.1))));
        for ((id, first), (_, last)) in places {
            round.engine.settle_imported(state, (id, group), route, first..Offset(last.0 + 1));
        }
    }
    for (name, group) in readers {
        let id = partition_named(round, (tenant, &queue, &view), &name);
        let group = round.engine.group(tenant, &queue, &group);
        round.engine.ensure_cursor(state, (id, group), route);
    }
    for (mut letter, metadata, (name, message)) in letters {
        let id = partition_named(round, (tenant, &queue, &view), &name);
        if let Some(traits) = lines.remove(&name) {
            let (mut context, draft) = round.ingest();
            let kind = metadata.headers.block().job().kind();
            context.add_traits(draft, (&view, id), &name, traits, kind.into_iter());
        }
        let (letter_id, bytes) = (round.draft.mint(), bytes_of(&letter, &metadata));
        letter.offset = message.and_then(place).map_or(-1, |(_, offset)| offset.0.cast_signed());
        (letter.id, letter.partition, letter.failed) = (letter_id, id, now);
        round.overlay.caps_mut().add_bytes(plan, tenant, letter.payload.len() as u64);
        round.draft.add(Effect::DlqInsert(letter), Route::Queue(route), bytes);
        if metadata != MessageMetadata::new(None, None) {
            round.draft.add(
                ExtensionEffect::LetterMetadata { id, letter: letter_id, metadata }.into(),
                Route::Partition(route, id),
                64,
            );
        }
    }
}

/// The partition of a position or a dead letter, which is created if necessary.
fn partition_named(
    round: &mut Round<'_>,
    (tenant, queue, view): (Tenant, &str, &QueueView),
    name: &str,
) -> PartitionId {
    let id = round.overlay.partition(round.state, tenant, queue, view, name);
    #[expect(clippy::disallowed_methods, reason = "the step has passed the quota")]
    let id = id.unwrap_or_else(|| {
        let (mut context, draft) = round.ingest();
        context.make_partition(draft, tenant, (queue, view), name)
    });
    // The partition must not be removed as unused before this plan is applied.
    round.overlay.note_retention(round.plan, id);
    id
}
