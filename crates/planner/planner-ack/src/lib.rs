//! The decision on the acknowledgments of one call for one cursor: an ack is a commit.
//!
//! Pure: the offsets are resolved before, the cursor is moved after. Source: the API page on acknowledgments.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;

use queen_model::FailureCounts;
use queen_record::ids::Offset;
use smallvec::SmallVec;

/// A consumer's verdict about one message, weakest first: on one offset the strongest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Done.
    Completed,
    /// Redeliver without charge.
    Retry,
    /// Redeliver, charging the retry budget.
    Failed,
    /// File now.
    Dead,
}

/// Where an acknowledged message stands relative to the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Inside the span that this call may settle.
    InRange(Offset),
    /// At or below the cursor.
    Below(Offset),
    /// Nowhere that can be acknowledged.
    Unknown,
}

/// The cursor that the call acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckCursor {
    /// Last offset done, -1 for none.
    pub committed: i64,
    /// Last offset of the lease that the call acts under; `None` without a live lease.
    pub batch_end: Option<Offset>,
    /// `failed` acks of the message that blocks the cursor.
    pub retries: u32,
    /// Whether the lease stands for its whole span.
    pub conflated: bool,
    /// How many `failed` acks redeliver.
    pub retry_limit: u32,
    /// Whether an exhausted message is filed rather than dropped.
    pub files_exhausted: bool,
}

/// One item's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemVerdict {
    /// Taken.
    Done,
    /// Taken, and its message was dead-lettered, also when another item of the call asked for that.
    DeadLettered,
    /// A `completed` at or below the cursor.
    Noop,
    /// Names nothing that can be acknowledged so.
    Unresolved,
}

/// What the call does to the cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckDecision {
    /// Last offset done now.
    pub committed: i64,
    /// Whether the lease ends.
    pub release: bool,
    /// Whether the lease ended because everything in it is done.
    pub settled: bool,
    /// `failed` acks of the message that blocks the cursor now.
    pub retries: u32,
    /// Where the next delivery counts as a repeated one; `None` leaves the marker where it is.
    pub marker: Option<Marker>,
    /// Offsets to be dead-lettered, in order, each with the item that decided it.
    pub dead: Vec<(Offset, usize)>,
    /// One per item.
    pub items: Vec<ItemVerdict>,
}

/// A change of the attempt marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The next delivery is a first one.
    Reset,
    /// The open batch goes on at this offset.
    MoveTo(Offset),
}

impl AckDecision {
    /// Whether the cursor row changes.
    pub fn changes(&self, cursor: &AckCursor) -> bool {
        self.release || self.committed != cursor.committed || self.retries != cursor.retries
    }
}

/// Why a cursor passes messages that its group receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The group has completed them.
    Completed,
    /// They have become dead letters.
    DeadLettered,
    /// Given up in a queue without dead letters.
    Dropped,
    /// A newer message was delivered in their place.
    Conflated,
    /// The group starts after them.
    BeforeStart,
    /// A seek has moved the cursor.
    Seek,
    /// An import or a position has moved the cursor, and does not tell how they ended.
    Unknown,
}

/// One change of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Passes the messages below this offset.
    Pass(Offset, Reason),
    /// Passes the offsets below this one, none of which the group receives.
    Skip(Offset),
    /// Settles this message, and none before it.
    Alone(Offset, Reason),
}

/// What a decision depends on besides its cursor.
pub struct Surroundings<'a> {
    /// The `failed` acks that each message has had.
    pub counts: &'a FailureCounts,
    /// Moves a position over the offsets behind it that the group does not receive.
    pub skip: &'a dyn Fn(i64) -> i64,
    /// The oldest retained offset.
    pub start: Offset,
    /// Whether a message stands for those before it.
    pub conflates: bool,
    /// Whether the call presents the live lease.
    pub is_holder: bool,
    /// How many more messages may be settled alone.
    pub room: usize,
}

/// A decision, with a reason for each message that it settles.
#[derive(Debug)]
pub struct Decided {
    /// The new state of the cursor, and the result of each item.
    pub decision: AckDecision,
    /// In ascending order.
    pub steps: SmallVec<[Step; 2]>,
}

impl Decided {
    /// Whether a message is still to be delivered afterwards.
    pub fn leaves(&self, offset: Offset) -> bool {
        let is_before = |step: &Step| !matches!(step, Step::Alone(alone, _) if *alone >= offset);
        let next = self.steps.get(self.steps.partition_point(is_before));
        signed(offset) > self.decision.committed
            && !matches!(next, Some(Step::Alone(it, _)) if *it == offset)
    }

    /// Passes the messages up to `last`, and the skipped offsets after them.
    fn pass(&mut self, last: i64, reason: Reason, around: &Surroundings<'_>) {
        self.steps.push(Step::Pass(offset_of(last + 1), reason));
        self.decision.committed = (around.skip)(last).max(self.decision.committed);
        if self.decision.committed > last {
            self.steps.push(Step::Skip(offset_of(self.decision.committed + 1)));
        }
    }
}

/// Decides the items of one call for one cursor.
///
/// Shape: `items` are place and verdict in input order. The places were resolved against `cursor.committed`. An [`AckDecision`]
/// cannot say that a message is settled alone, so a call that needs this changes nothing, and its items are unresolved.
pub fn decide(cursor: &AckCursor, items: &[(Place, Verdict)]) -> AckDecision {
    let (counts, skip) = (&FailureCounts::default(), &|position| position);
    let around = Surroundings {
        counts,
        skip,
        start: Offset(0),
        conflates: cursor.conflated,
        is_holder: cursor.batch_end.is_some(),
        room: 0,
    };
    decide_among(cursor, items, &around).map_or_else(
        || AckDecision { items: vec![ItemVerdict::Unresolved; items.len()], ..unchanged(cursor) },
        |decided| decided.decision,
    )
}

fn unchanged(cursor: &AckCursor) -> AckDecision {
    AckDecision {
        committed: cursor.committed,
        release: false,
        settled: false,
        retries: cursor.retries,
        marker: None,
        dead: Vec::new(),
        items: Vec::new(),
    }
}

/// The earlier `failed` acks of a message. Without `counts`, which cluster version 7 does not store, only those of the message
/// that blocks the cursor are known: they are `retries`, and no longer apply once a call completes anything.
pub fn earlier_failures(
    counts: &FailureCounts,
    retries: u32,
    completes: bool,
    offset: Offset,
) -> u32 {
    if counts.is_empty() && !completes { retries } else { counts.of(offset) }
}

/// The strongest verdict on each message, and the item that has it.
type ByOffset = BTreeMap<i64, (Verdict, usize)>;

/// Like [`decide`]. Returns `None` if a `dlq` ack must settle its message alone, and there is no room for that.
pub fn decide_among(
    cursor: &AckCursor,
    items: &[(Place, Verdict)],
    around: &Surroundings<'_>,
) -> Option<Decided> {
    let mut by_offset = ByOffset::new();
    // Without a failure only the highest offset matters, and the map stays empty.
    let is_clean = items.iter().all(|(_, verdict)| *verdict == Verdict::Completed);
    let mut highest = None;
    for (at, (place, verdict)) in items.iter().enumerate() {
        if let Place::InRange(offset) = place {
            if is_clean {
                highest = highest.max(Some(signed(*offset)));
                continue;
            }
            let slot = by_offset.entry(signed(*offset)).or_insert((*verdict, at));
            if *verdict > slot.0 {
                *slot = (*verdict, at);
            }
        }
    }
    let head = by_offset.iter().find(|(_, (verdict, _))| *verdict != Verdict::Completed);
    let head = head.map(|(offset, _)| *offset);
    let done =
        by_offset.range(..head.unwrap_or(i64::MAX)).next_back().map(|(at, _)| *at).or(highest);
    let mut decided = Decided { decision: unchanged(cursor), steps: SmallVec::new() };
    if let Some(mut done) = done {
        if let Some(end) = cursor.batch_end.filter(|_| cursor.conflated) {
            done = if head.is_none() { signed(end) } else { done };
            decided.steps.push(Step::Pass(offset_of(done), Reason::Conflated));
        }
        decided.pass(done, Reason::Completed, around);
    }
    if let Some(head) = head {
        give_up(cursor, (&by_offset, head), around, &mut decided)?;
    }
    let decision = &mut decided.decision;
    let moves = decision.committed > cursor.committed;
    decision.settled = !decided.steps.is_empty()
        && cursor.batch_end.is_some_and(|end| decision.committed >= signed(end));
    decision.release = decision.settled || head.is_some();
    if decision.settled {
        decision.marker = Some(Marker::Reset);
    } else if moves && head.is_none() && cursor.batch_end.is_some() {
        decision.marker = Some(Marker::MoveTo(offset_of(decision.committed + 1)));
    }
    let is_rejected = |(offset, (verdict, _)): &(&i64, &(Verdict, usize))| {
        *verdict != Verdict::Completed && decided.leaves(offset_of(**offset))
    };
    decided.decision.retries = match by_offset.iter().find(is_rejected) {
        Some((offset, (Verdict::Failed, _))) => {
            earlier_failures(around.counts, cursor.retries, moves, offset_of(*offset))
                .saturating_add(1)
        }
        _ if moves || !decided.steps.is_empty() => {
            around.counts.of(offset_of(decided.decision.committed + 1))
        }
        _ => cursor.retries,
    };
    decided.decision.items = verdicts(items, &decided.decision);
    Some(decided)
}

/// Gives up the first message that is not completed, if its verdict says so, and those after it that the call decides.
fn give_up(
    cursor: &AckCursor,
    (by_offset, head): (&ByOffset, i64),
    around: &Surroundings<'_>,
    decided: &mut Decided,
) -> Option<()> {
    let completes = decided.decision.committed > cursor.committed;
    let reason_of = |offset: i64, verdict: Verdict| {
        let earlier = earlier_failures(around.counts, cursor.retries, completes, offset_of(offset));
        let is_exhausted = verdict == Verdict::Failed && earlier >= cursor.retry_limit;
        let is_filed = verdict == Verdict::Dead || is_exhausted && cursor.files_exhausted;
        is_filed.then_some(Reason::DeadLettered).or(is_exhausted.then_some(Reason::Dropped))
    };
    if by_offset.get(&head).is_none_or(|(verdict, _)| reason_of(head, *verdict).is_none()) {
        return Some(());
    }
    let last = |wanted: Verdict| by_offset.iter().rfind(|(_, it)| it.0 == wanted).map(|it| *it.0);
    let last_completed = last(Verdict::Completed);
    // A consumer that says so has handled the messages before it.
    let is_cumulative = around.conflates
        || last_completed > Some(head)
        || around.is_holder && last(Verdict::Dead).is_some();
    let mut room = around.room;
    for (&offset, &(verdict, item)) in by_offset.range(head..) {
        if is_cumulative && (offset == head || Some(offset) <= last_completed) {
            let is_replaced = offset == head && around.conflates;
            decided.pass(
                offset - 1,
                if is_replaced { Reason::Conflated } else { Reason::Completed },
                around,
            );
        }
        let retained = decided.decision.committed.max(signed(around.start) - 1);
        let is_first = (around.skip)(retained) + 1 >= offset;
        let reason = reason_of(offset, verdict)
            .or((verdict == Verdict::Completed).then_some(Reason::Completed));
        match reason {
            Some(reason) if is_first => {
                decided.steps.push(Step::Skip(offset_of(offset)));
                decided.pass(offset, reason, around);
                decided.decision.marker = Some(Marker::Reset);
            }
            _ if is_cumulative => break,
            Some(reason) if room > 0 => {
                room -= 1;
                decided.steps.push(Step::Alone(offset_of(offset), reason));
            }
            _ if verdict == Verdict::Dead => return None,
            // It is given up when it fails as the first message.
            _ => continue,
        }
        if reason == Some(Reason::DeadLettered) {
            decided.decision.dead.push((offset_of(offset), item));
        }
    }
    Some(())
}

fn verdicts(items: &[(Place, Verdict)], decision: &AckDecision) -> Vec<ItemVerdict> {
    let verdict = |(place, verdict): &(Place, Verdict)| match place {
        Place::InRange(offset) => {
            let filed = decision.dead.binary_search_by_key(offset, |(dead, _)| *dead).is_ok();
            if filed { ItemVerdict::DeadLettered } else { ItemVerdict::Done }
        }
        Place::Below(_) if *verdict == Verdict::Completed => ItemVerdict::Noop,
        Place::Below(_) | Place::Unknown => ItemVerdict::Unresolved,
    };
    items.iter().map(verdict).collect()
}

fn signed(offset: Offset) -> i64 {
    i64::try_from(offset.0).unwrap_or(i64::MAX)
}

fn offset_of(position: i64) -> Offset {
    Offset(u64::try_from(position).unwrap_or(0))
}

#[cfg(test)]
mod tests;
