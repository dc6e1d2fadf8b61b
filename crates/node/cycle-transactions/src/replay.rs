//! Dead letters in the cycle: their metadata, their removal, and replays.
//!
//! - R1: a dead letter is removed in the entry that stores its copy. So it is replayed once, and the copy needs no deduplication.
//! - R2: the dead letters of several groups for one message share a copy that went to all groups. A group that will not get that
//!   copy any more gets one of its own.
//! - R3: a compacted queue takes no copy for all groups, because it would supersede the values written since its original.
//! - R4: the group that failed a message gets its copy, even if the group's filter no longer matches it.
//! - R5: for a conflating group, a copy never replaces a message that is newer than its original.
//!   If it is not known whether the failing group has such a message, its dead letter stays.
//! - R6: the copy continues from the checkpoint of its dead letter, unless the replay starts afresh.
//! - R7: a line takes only copies of its own kind. A copy from a line makes its partition a line, if that has such a name.

mod successor;

use std::collections::BTreeMap;

use queen_api::{RefusalKind, Rollback};
use queen_cycle_core::{Round, Table};
use queen_cycle_jobs::notes;
use queen_cycle_pops::filters;
use queen_model::{Effect, Evaluated, ExtensionEffect, PartitionTraits, PassReason, SharedCopy};
use queen_ops::enqueue::line_of_kind;
use queen_planner_ingest::draft::Route;
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{
    Omission, Omissions, PushFacts, PushPart, PushVerdict, refusal_of_line,
};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, Uuid};
use queen_state::internal::{NoteKey, NoteKind};
use queen_state::{DeliveryStatus, Group, LetterEntry, Queue, State, Successor};

use crate::TransactionOutcome;
use crate::open_transactions::OpenTransactions;
use crate::participants::Participants;

/// The part and the item of a message in a transaction.
type Place = (u32, u32);

/// A dead letter that a transaction replays.
#[derive(Clone, Debug)]
pub struct ReplayedLetter {
    /// The queue that holds it.
    pub queue: String,
    /// Its id.
    pub id: Uuid,
    /// The part and the item of its copy in the transaction.
    pub copy: (u32, u32),
    /// The only group that receives the copy.
    pub only_for: Option<String>,
    /// Whether the copy has a new payload, so that no earlier copy can stand for it.
    pub is_repaired: bool,
    /// Whether the copy starts without the checkpoint of its job.
    pub is_fresh: bool,
}

/// Which copies of a replay are appended.
#[derive(Default)]
pub(super) struct CopyPlan {
    tenant: Tenant,
    /// The dead letters, each with the only group that gets its copy, if there is one.
    letters: Vec<ReplayedLetter>,
    /// The earlier copy that takes the place of an item, by part and item.
    omitted: Table<u32, Omissions>,
    /// The new copies for all groups, each with its original.
    shared: Vec<((PartitionId, Offset), Place)>,
    /// The copies that a filtered group must get, each with the group's number (R4).
    matches: Vec<(u32, Place)>,
    /// The copies that conflating groups skip (R5).
    superseded: Vec<Place>,
    /// The letters whose own group skips the copy, or gets none (R5).
    outdated: Table<Uuid, ()>,
    /// The copy of each letter that is replayed into its own partition.
    own_copies: Table<Uuid, Place>,
}

/// The addressed and superseded copies in flight, each with its plan. They are no successors of other messages.
#[derive(Default)]
pub(super) struct MarkedCopies(BTreeMap<(PartitionId, Offset), u64>);

impl MarkedCopies {
    pub(super) fn add(&mut self, plan: u64, copy: (PartitionId, Offset)) {
        self.0.insert(copy, plan);
    }

    pub(super) fn applied(&mut self, plan: u64) {
        self.0.retain(|_, appended| *appended > plan);
    }
}

/// The appends in flight that may be no successors of a dead letter's message (R5).
#[derive(Clone, Copy)]
pub(super) struct CopiesInFlight<'a> {
    pub(super) marked: &'a MarkedCopies,
    pub(super) open_transactions: &'a OpenTransactions,
}

/// The message of a dead letter, for a replay into its own partition.
#[derive(Clone, Copy)]
struct Source {
    /// The key of its shared copy.
    key: (PartitionId, Offset),
    /// `None` if the dead letter was imported without it.
    offset: Option<Offset>,
}

impl Source {
    fn of(state: &State, queue: &Queue, entry: &LetterEntry, part: &PushPart) -> Option<Self> {
        let id = entry.header().partition;
        if *part.queue != *queue.name || state.partition_named(queue, &part.partition) != Some(id) {
            return None;
        }
        let offset = u64::try_from(entry.header().offset).ok().map(Offset);
        Some(Self { key: (id, offset.or_else(|| entry.stand_in_offset())?), offset })
    }

    fn conflates(self, round: &Round<'_>, group: &Group) -> bool {
        round.state.partition(self.key.0).is_some_and(|row| group.conflates_in(row))
    }

    fn is_superseded(self, round: &Round<'_>, in_flight: CopiesInFlight<'_>) -> bool {
        match self.offset {
            Some(offset) => successor::is_superseded(round, in_flight, self.key.0, offset),
            None => successor::has_had_pushes(round, in_flight, self.key.0),
        }
    }

    fn successor(
        self,
        round: &Round<'_>,
        in_flight: CopiesInFlight<'_>,
        group: &Group,
    ) -> Successor {
        match self.offset {
            Some(offset) => successor::of_group(round, in_flight, group, self.key.0, offset),
            None if self.conflates(round, group) && self.is_superseded(round, in_flight) => {
                Successor::Forgotten
            }
            None => Successor::None,
        }
    }
}

impl CopyPlan {
    pub(super) fn omitted(&self, part: u32) -> &Omissions {
        self.omitted.get(&part).unwrap_or(Omissions::NONE)
    }
}

/// What an earlier copy for all groups means for a dead letter.
enum Earlier {
    None,
    /// The letter's group gets it, or has got it.
    Suffices(Original),
    /// The other groups got it, but this one skipped or lost it.
    Missed,
}

pub(super) fn judge_letters(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    tenant: Tenant,
    letters: &[ReplayedLetter],
    parts: &[(PushPart, PushFacts)],
) -> Result<(), TransactionOutcome> {
    let refuse = |error| {
        Err(TransactionOutcome::RolledBack(Rollback { reason: RefusalKind::BadRequest, error }))
    };
    for ReplayedLetter { queue: name, id, only_for, is_fresh, .. } in letters {
        let (queue, entry) =
            live_letter(round, tenant, name, *id).ok_or(TransactionOutcome::LetterGone)?;
        if !is_fresh && notes::is_checkpoint_lost(round, entry) {
            return refuse("there was no room to keep the checkpoint of this job: replay it with fresh=true, which runs it from its start".to_owned());
        }
        let Some(group) = only_for else { continue };
        if queue.group(group).is_none() || round.overlay.is_group_deleted(tenant, name, group) {
            return refuse(format!(
                "consumer group {group:?} was deleted, so the message cannot be delivered: replay it with failedGroupOnly=false"
            ));
        }
    }
    for letter in letters {
        if let Some((part, _)) = parts.get(letter.copy.0 as usize)
            && round.overlay.names_line(round.state, tenant, &part.queue, &part.partition)
            && line_for(part, letter).is_none()
            && live_letter(round, tenant, &letter.queue, letter.id)
                .is_some_and(|(queue, entry)| Source::of(round.state, queue, entry, part).is_none())
        {
            return refuse(refusal_of_line(&part.partition).to_string());
        }
        if let Some((part, _)) = parts.get(letter.copy.0 as usize)
            && let Some(reason) = reason_to_stay(round, in_flight, tenant, letter, part)
        {
            return refuse(format!("the group conflates, and {reason}"));
        }
    }
    let is_compacted = |queue: &&String| {
        round.overlay.options(round.state, tenant, queue).is_some_and(|it| it.cleanup.compaction)
    };
    if letters.iter().any(|letter| letter.only_for.is_none())
        && let Some(queue) = parts.iter().map(|(part, _)| &part.queue).find(is_compacted)
    {
        return refuse(format!(
            "queue {queue:?} is compacted, so a copy for all groups would replace newer values of its key: replay it with failedGroupOnly=true, or to a queue without compaction"
        ));
    }
    Ok(())
}

/// The traits of a line, if the copy of a dead letter goes to one of its own kind (R7).
fn line_for(part: &PushPart, letter: &ReplayedLetter) -> Option<PartitionTraits> {
    let job = part.frame(letter.copy.1 as usize)?.headers.job();
    Some(PartitionTraits {
        expires: job.has_expiry(),
        ..line_of_kind(&part.partition, job.kind()?)?
    })
}

/// Why a conflating group can neither be given the copy of its dead letter, nor do without it (R5).
fn reason_to_stay(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    tenant: Tenant,
    letter: &ReplayedLetter,
    part: &PushPart,
) -> Option<&'static str> {
    let (queue, entry) = live_letter(round, tenant, &letter.queue, letter.id)?;
    let source = Source::of(round.state, queue, entry, part)?;
    let group = queue.group(entry.group()).filter(|group| source.conflates(round, group))?;
    let earlier = earlier_copy(round, in_flight, queue, entry.group(), letter, source);
    match (source.successor(round, in_flight, group), earlier) {
        (_, Earlier::Suffices(_)) => None,
        (Successor::Undecided, _) => Some(
            "a newer message is not committed or not filtered yet: replay the dead letter later",
        ),
        (Successor::Forgotten, _) => Some(
            "the broker cannot tell whether it has a newer message: delete the dead letter if it \
             is outdated, or replay it to another queue",
        ),
        // Only a filter's match lets a group receive a copy that other conflating groups skip.
        (Successor::None, Earlier::None)
            if letter.only_for.is_none() && group.filter().is_none() =>
        {
            source.is_superseded(round, in_flight).then_some(
                "it would skip a copy for all groups: replay it with failedGroupOnly=true",
            )
        }
        _ => None,
    }
}

/// A dead letter, unless an entry in flight removes it.
pub(super) fn live_letter<'s>(
    round: &Round<'s>,
    tenant: Tenant,
    queue: &str,
    id: Uuid,
) -> Option<(&'s Queue, &'s LetterEntry)> {
    round.overlay.queue(round.state, tenant, queue).filter(|view| !view.in_flight)?;
    let queue = round.state.queue(tenant, queue)?;
    Some((queue, queue.letters().entry(id).filter(|_| !round.overlay.is_letter_gone(id))?))
}

/// Decides which of the letters' copies are needed, and who gets them (R2).
pub(super) fn plan_copies(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    tenant: Tenant,
    mut letters: Vec<ReplayedLetter>,
    parts: &mut [(PushPart, PushFacts)],
) -> CopyPlan {
    let (mut plan, mut first_items) = (CopyPlan::default(), Table::default());
    for letter in &mut letters {
        let place @ (part_at, item_at) = letter.copy;
        let Some((queue, entry)) = live_letter(round, tenant, &letter.queue, letter.id) else {
            continue;
        };
        let Some((part, _)) = parts.get_mut(part_at as usize) else { continue };
        let source = Source::of(round.state, queue, entry, part);
        if round.overlay.is_line(round.state, entry.header().partition) {
            part.traits = part.traits.with(line_for(part, letter).unwrap_or_default());
        }
        let Some(item) = part.items.get_mut(item_at as usize) else { continue };
        // An equal transactionId does not make it a duplicate.
        item.leader = None;
        let group = queue.group(entry.group());
        let is_outdated = source
            .zip(group)
            .is_some_and(|(it, group)| it.successor(round, in_flight, group) == Successor::Exists);
        if is_outdated {
            plan.outdated.insert(letter.id, ());
        } else if let Some(group) =
            group.filter(|it| it.filter().is_some() && part.queue == letter.queue)
        {
            plan.matches.push((group.number.0.get(), place));
        }
        let Some(source @ Source { key: original, .. }) = source else { continue };
        plan.own_copies.insert(letter.id, place);
        let earlier = match earlier_copy(round, in_flight, queue, entry.group(), letter, source) {
            earlier @ Earlier::None if letter.only_for.is_none() => earlier,
            // The original stands in for a copy that nobody would receive.
            Earlier::None | Earlier::Missed if is_outdated => {
                let id = entry.header().message_id.unwrap_or(item.id);
                Earlier::Suffices(Original {
                    offset: original.1,
                    created: entry.header().failed,
                    id,
                })
            }
            earlier => earlier,
        };
        match earlier {
            Earlier::Suffices(copy) => {
                let omitted = plan.omitted.entry(part_at).or_default();
                omitted.set(item_at as usize, Omission::Duplicate(copy));
            }
            Earlier::Missed => letter.only_for = Some(entry.group().to_owned()),
            Earlier::None if letter.only_for.is_some() => {}
            Earlier::None => {
                let first = *first_items.entry(original).or_insert(item_at);
                if first == item_at {
                    plan.shared.push((original, place));
                    let is_marked = source.is_superseded(round, in_flight);
                    plan.superseded.extend(is_marked.then_some(place));
                } else {
                    item.leader = Some(first);
                }
            }
        }
    }
    CopyPlan { tenant, letters, ..plan }
}

fn earlier_copy(
    round: &Round<'_>,
    in_flight: CopiesInFlight<'_>,
    queue: &Queue,
    group: &str,
    letter: &ReplayedLetter,
    source: Source,
) -> Earlier {
    use DeliveryStatus::{Completed, DeadLetter, Pending, Processing, Replayed};
    let (id, original) = source.key;
    let state = round.state;

    if letter.is_repaired {
        return Earlier::None;
    }
    if let Some(copy) = round.overlay.shared_copy((id, original)) {
        // A filter that has changed can skip it before this plan is applied.
        let may_skip = queue.group(group).is_some_and(|group| {
            group.filter().is_some_and(|filter| filter.has_changed())
                || source.conflates(round, group)
                    && in_flight.marked.0.contains_key(&(id, copy.offset))
        });
        return if may_skip { Earlier::Missed } else { Earlier::Suffices(copy) };
    }
    let Some((copy, row)) = state.progress().shared_copy(id, original).zip(state.partition(id))
    else {
        return Earlier::None;
    };
    let (offset, created) = (copy.offset, row.last_created);
    let found = Original { offset, created, id: copy.message_id };
    let group = queue
        .group(group)
        .filter(|_| !round.overlay.is_group_deleted(queue.tenant, &queue.name, group));
    let reader = group.and_then(|group| Some((group, state.done_by(queue, group, (id, row))?)));
    let has_arrived = |reader| {
        let (status, _) = state.delivery_status((queue, id), reader, (offset, created), Micros(0));
        matches!(status, Pending | Processing | Completed | DeadLetter | Replayed)
    };
    let is_retained = offset >= row.log_start() && !(row.is_line() && state.is_removed(id, offset));
    match reader {
        _ if is_retained && reader.is_none_or(has_arrived) => Earlier::Suffices(found),
        Some(_) => Earlier::Missed,
        None => Earlier::None,
    }
}

/// Removes the dead letters, and records who gets their copies, which `verdicts` locate.
pub(super) fn move_letters(
    round: &mut Round<'_>,
    participants: &mut Participants<'_>,
    plan: CopyPlan,
    verdicts: &[Vec<PushVerdict>],
    parts: &[(PushPart, PushFacts)],
) {
    let (tenant, Participants { marked_copies: marked, scans, job_notes, .. }) =
        (plan.tenant, participants);
    let appended = |(part, item): Place| match verdicts.get(part as usize)?.get(item as usize)? {
        PushVerdict::Queued { offset, id } => Some((&parts.get(part as usize)?.0, *offset, *id)),
        _ => None,
    };
    for ((id, original), place) in plan.shared {
        let Some((part, offset, message_id)) = appended(place) else { continue };
        let copy = Original { offset, created: round.now, id: message_id };
        round.overlay.put_shared_copy(round.plan, (id, original), copy);
        if let Some(queue) = round.state.queue(tenant, &part.queue) {
            let effect = ExtensionEffect::SharedCopy {
                id,
                original,
                copy: SharedCopy::new(offset, message_id),
            };
            round.draft.add(effect.into(), Route::Partition(queue.route, id), 56);
        }
    }
    for (group, (part, item)) in plan.matches {
        if let Some(offset) = offset_of(verdicts, (part, item))
            && let Some((part, _)) = parts.get(part as usize)
            && let Some((route, partition)) = place_of(round, tenant, part)
        {
            let copy = offset..Offset(offset.0 + 1);
            let result = Evaluated::new(partition, group, copy.clone(), vec![copy]);
            filters::add_evaluated(round, scans, route, result);
        }
    }
    // After the matches, because a copy that is marked first is no match.
    for (part, offset, _) in plan.superseded.into_iter().filter_map(appended) {
        let Some((route, id)) = place_of(round, tenant, part) else { continue };
        round.draft.add(
            ExtensionEffect::Superseded { id, offset }.into(),
            Route::Partition(route, id),
            24,
        );
        marked.add(round.plan, (id, offset));
    }
    for ReplayedLetter { queue, id, copy: place, only_for, is_fresh, .. } in plan.letters {
        if let Some((_, letter)) = live_letter(round, tenant, &queue, id) {
            let copy = || {
                let (part, _) = parts.get(place.0 as usize)?;
                let group = round.state.queue(tenant, &part.queue)?.group(letter.group())?.number;
                let ((_, partition), offset) =
                    place_of(round, tenant, part).zip(offset_of(verdicts, place))?;
                Some(NoteKey { partition, group, offset, kind: NoteKind::Checkpoint })
            };
            let copy = copy().filter(|_| !is_fresh && !plan.outdated.contains_key(&id));
            job_notes.pass_to_copy(round, letter, copy);
        }
        if let Some(group) = only_for
            && let Some((part, offset, _)) = appended(place)
            && let Some((route, partition)) = place_of(round, tenant, part)
        {
            round.engine.address(&mut round.draft, round.plan, route, (partition, offset), &group);
            marked.add(round.plan, (partition, offset));
        }
        let reason = if plan.outdated.contains_key(&id) {
            PassReason::Conflated
        } else {
            PassReason::Replayed
        };
        if let Some((source, letter)) = live_letter(round, tenant, &queue, id)
            && source.options.timeline
        {
            let place = plan.own_copies.get(&id).filter(|_| reason == PassReason::Replayed);
            let copy = place.and_then(|place| offset_of(verdicts, *place));
            round.engine.note_replay(letter, copy, round.now);
        }
        remove_letter(round, tenant, &queue, id, reason);
    }
}

/// The offset of a copy, whether it is new or not.
fn offset_of(verdicts: &[Vec<PushVerdict>], (part, item): Place) -> Option<Offset> {
    match verdicts.get(part as usize)?.get(item as usize)? {
        PushVerdict::Queued { offset, .. } | PushVerdict::Duplicate(Original { offset, .. }) => {
            Some(*offset)
        }
        PushVerdict::Timer(_) | PushVerdict::Elsewhere(..) | PushVerdict::LeftOut => None,
    }
}

/// The route of a part's queue, and its partition.
fn place_of(round: &Round<'_>, tenant: Tenant, part: &PushPart) -> Option<(QueueId, PartitionId)> {
    let view = round.overlay.queue(round.state, tenant, &part.queue)?;
    let partition =
        round.overlay.partition(round.state, tenant, &part.queue, &view, &part.partition);
    Some((view.route, partition?))
}

/// Removes a dead letter, and records the reason with its group's cursor. Returns whether it
/// existed.
pub fn remove_letter(
    round: &mut Round<'_>,
    tenant: Tenant,
    name: &str,
    id: Uuid,
    reason: PassReason,
) -> bool {
    let Some((queue, entry)) = live_letter(round, tenant, name, id) else {
        return false;
    };
    round.overlay.remove_letter(round.plan, id);
    let effect = Effect::DlqDelete { tenant, queue: name.to_owned(), id };
    round.draft.add(effect, Route::Queue(queue.route), 80 + name.len());
    // A group that was deleted and created again has not failed the message.
    let filed_by = queue.letters().get(id).map(|row| row.group);
    if let Some(group) = queue.group(entry.group()).filter(|group| Some(group.number) == filed_by)
        && !round.overlay.is_group_deleted(tenant, name, &group.name)
        && let Ok(offset) = u64::try_from(entry.header().offset)
    {
        let key = (entry.header().partition, round.engine.group(tenant, name, &group.name));
        round.engine.letter_removed(round.state, key, Offset(offset), reason);
    }
    true
}
