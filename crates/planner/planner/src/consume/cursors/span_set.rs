//! The loaded spans of one cursor, with the indexes that spare a pop or an ack a visit to each.
//!
//! Every change of a span goes through [`SpanSet::change`], which derives the span's *marks* again.
//! The tags and the counts are the sums of all marks. Marks do not depend on the time: a lease
//! counts as live until the engine has ended it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::ops::Range;

use queen_model::{Breaker, SpanChanges, Trial};
use queen_record::ids::{Micros, Offset, Uuid};
use queen_state::{Bounds, NO_END, SpanCounts, SpanFacts};

use super::part::Part;

/// A time at which every lease is live.
const ALWAYS_LIVE: Micros = Micros(i64::MIN);

/// Who has taken a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// The pop with this token is reading it.
    Pop(u64),
    Lease(Uuid),
}

/// What a span is that a pop may try. It is not taken, is not parked, and waits for no time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Free {
    /// Its job has been delivered before.
    Retry,
    /// No worker has known the kind of its job so far.
    Unknown,
    /// It was given back.
    Returned,
}

/// A list of spans. The holders come first, and then the free spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tag {
    Taken(Holder),
    Free(Free),
    /// Its jobs may all have been removed. A span that is taken or waits is not listed.
    Unchecked,
    /// See [`SpanFacts::is_at_risk`].
    AtRisk,
    /// It has failed, and is among the first [`Bounds::failing_max`] that have.
    Early,
    /// It has failed behind those.
    Late,
    /// It is a late trial that is not retried yet, and has had so many attempts.
    Parked(u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Marks {
    holder: Option<Holder>,
    free: Option<Free>,
    is_unchecked: bool,
    has_failed: bool,
    parked: Option<u32>,
    facts: SpanFacts,
    offsets: u64,
}

impl Marks {
    fn tags(self, bounds: Bounds) -> [Option<Tag>; 5] {
        let place = self.free.map(Tag::Free).or(self.parked.map(Tag::Parked));
        [
            self.holder.map(Tag::Taken),
            place,
            self.is_unchecked.then_some(Tag::Unchecked),
            self.facts.is_at_risk(bounds).then_some(Tag::AtRisk),
            self.has_failed.then_some(if self.facts.is_late { Tag::Late } else { Tag::Early }),
        ]
    }
}

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct OpenSpan {
    part: Part,
    marks: Marks,
    is_changed: bool,
    /// Whether it is stored or in flight.
    is_written: bool,
    /// Whether the ready list has a wait for it.
    is_waiting: bool,
    /// Whether a pop has found a job in it since its last change.
    is_checked: bool,
}

impl OpenSpan {
    /// `is_late` is asked only if it has failed.
    fn marks(&self, log_start: Offset, is_late: impl FnOnce() -> bool) -> Marks {
        let (part, progress) = (&self.part, self.part.progress());
        let may_have_failed = part.failures.is_some() || part.retry.expired_leases > 0;
        let has_failed = may_have_failed && progress.has_failed(log_start, ALWAYS_LIVE);
        let facts = SpanFacts {
            is_taken: part.is_taken(),
            is_failing: has_failed && progress.is_failing(log_start, ALWAYS_LIVE),
            is_trial: part.is_trial(),
            is_late: has_failed && is_late(),
            awaits_handler: progress.awaits_handler(log_start),
        };
        let is_parked = facts.is_late && progress.is_spent_trial(ALWAYS_LIVE);
        let is_due = !facts.is_taken && !self.is_waiting;
        let free = || match (facts.awaits_handler, progress.is_retry(ALWAYS_LIVE)) {
            (true, _) => Free::Unknown,
            (false, true) => Free::Retry,
            (false, false) => Free::Returned,
        };
        let lease = part.lease.map(|lease| Holder::Lease(lease.worker));
        Marks {
            holder: lease.or(part.reserved.map(|it| Holder::Pop(it.token))),
            free: (is_due && !is_parked).then(free),
            is_unchecked: is_due && !self.is_checked,
            has_failed,
            parked: is_parked.then_some(part.attempts),
            facts,
            offsets: part.end.0.saturating_sub(part.wanted().0),
        }
    }
}

/// The sums of all marks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Index {
    tags: BTreeSet<(Tag, Offset)>,
    /// The spans with [`Tag::Early`].
    early: usize,
    /// Of the spans that end above [`Breaker::counted_from`].
    counts: SpanCounts,
    offsets: u64,
}

impl Index {
    /// The ends of the spans with a tag, from above an offset on.
    fn ends(&self, tag: Tag, after: Offset) -> impl DoubleEndedIterator<Item = Offset> {
        self.tags.range((Excluded((tag, after)), Included((tag, NO_END)))).map(|(_, end)| *end)
    }

    /// Replaces the marks of a span. `None` stands for a span that does not exist.
    fn replace(
        &mut self,
        end: Offset,
        [old, new]: [Option<Marks>; 2],
        (bounds, counted_from): (Bounds, Offset),
    ) {
        let tags = |marks: Option<Marks>| marks.map(|it| it.tags(bounds)).unwrap_or_default();
        for (old, new) in tags(old).into_iter().zip(tags(new)).filter(|(old, new)| old != new) {
            if let Some(tag) = old {
                self.tags.remove(&(tag, end));
                self.early -= usize::from(tag == Tag::Early);
            }
            if let Some(tag) = new {
                self.tags.insert((tag, end));
                self.early += usize::from(tag == Tag::Early);
            }
        }
        let offsets = |marks: Option<Marks>| marks.map_or(0, |it| it.offsets);
        self.offsets = self.offsets + offsets(new) - offsets(old);
        if end > counted_from {
            self.counts += new.map(|it| it.facts.counts(bounds)).unwrap_or_default();
            self.counts -= old.map(|it| it.facts.counts(bounds)).unwrap_or_default();
        }
    }
}

/// What the marks of spans depend on besides the spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) bounds: Bounds,
    /// The oldest retained offset.
    pub(super) log_start: Offset,
}

#[derive(Clone, Default)]
pub(super) struct SpanSet {
    /// By their ends.
    open: BTreeMap<Offset, Box<OpenSpan>>,
    index: Index,
    setting: Setting,
    /// The spans that have changed since the last write. Some may have ended.
    changed: Vec<Offset>,
    /// Written spans that have ended since then.
    ended: Vec<Offset>,
    breaker: Breaker,
    written_breaker: Breaker,
    /// Jobs whose end the state does not show yet, each with the rows to be applied until it does.
    pub(super) given_up: Vec<(Offset, u32)>,
}

/// Reads.
impl SpanSet {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn breaker(&self) -> Breaker {
        self.breaker
    }

    pub(super) fn counts(&self) -> SpanCounts {
        self.index.counts
    }

    /// The number of offsets in all spans.
    pub(super) fn offset_count(&self) -> u64 {
        self.index.offsets
    }

    pub(super) fn get(&self, end: Offset) -> Option<&Part> {
        self.open.get(&end).map(|span| &span.part)
    }

    /// The spans that end above an offset, ascending.
    pub(super) fn ending_after(&self, offset: Offset) -> impl Iterator<Item = &Part> {
        self.open.range((Excluded(offset), Included(NO_END))).map(|(_, span)| &span.part)
    }

    /// The spans that have an offset of a range, ascending.
    pub(super) fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Part> {
        self.ending_after(offsets.start).take_while(move |span| span.wanted() < offsets.end)
    }

    /// The spans that are leased or reserved, by their holders.
    pub(super) fn taken(&self) -> impl Iterator<Item = &Part> {
        let taken = self.index.tags.iter().take_while(|(tag, _)| matches!(tag, Tag::Taken(_)));
        taken.filter_map(|(_, end)| self.get(*end))
    }

    /// The spans of one holder that end above an offset, ascending.
    pub(super) fn taken_by(&self, holder: Holder, after: Offset) -> impl Iterator<Item = &Part> {
        self.index.ends(Tag::Taken(holder), after).filter_map(|end| self.get(end))
    }

    /// The end of the first such span above an offset.
    pub(super) fn next_free(&self, free: Free, after: Offset) -> Option<Offset> {
        self.index.ends(Tag::Free(free), after).next()
    }

    /// Whether a pop may try any span.
    pub(super) fn has_free(&self) -> bool {
        let first = self.index.tags.range((Tag::Free(Free::Retry), Offset(0))..).next();
        matches!(first, Some((Tag::Free(_), _)))
    }

    /// The ends of the spans whose jobs may all have been removed.
    pub(super) fn unchecked(&self) -> impl Iterator<Item = Offset> {
        self.index.ends(Tag::Unchecked, Offset(0))
    }

    /// Whether a span is a failed trial that is not retried yet.
    #[cfg(feature = "invariants")]
    pub(super) fn is_parked(&self, end: Offset) -> bool {
        self.open.get(&end).is_some_and(|span| span.marks.parked.is_some())
    }

    /// Checks the marks and their sums. `has_wait` says whether the ready list has a wait for a span.
    #[cfg(feature = "invariants")]
    pub(super) fn is_indexed(&self, has_wait: impl Fn(Offset) -> bool) -> bool {
        let (Setting { bounds, log_start }, mut index) = (self.setting, Index::default());
        let are_marked = self.open.iter().all(|(end, span)| {
            let marks = span.marks(log_start, || index.early >= bounds.failing_max());
            index.replace(*end, [None, Some(marks)], (bounds, self.breaker.counted_from));
            marks == span.marks && (!span.is_waiting || has_wait(*end))
        });
        are_marked && index == self.index
    }
}

/// Changes.
impl SpanSet {
    /// A set whose stored rows have this breaker.
    pub(super) fn new(setting: Setting, breaker: Breaker) -> Self {
        Self { setting, breaker, written_breaker: breaker, ..Self::default() }
    }

    /// Adds a stored span.
    pub(super) fn load(&mut self, part: Part, is_waiting: bool) {
        self.add(part, true, is_waiting);
    }

    /// Adds a new span.
    pub(super) fn insert(&mut self, part: Part) {
        self.changed.push(part.end);
        self.add(part, false, false);
    }

    fn add(&mut self, part: Part, is_written: bool, is_waiting: bool) {
        let (end, marks, is_changed) = (part.end, Marks::default(), !is_written);
        let mut span =
            OpenSpan { part, marks, is_changed, is_written, is_waiting, is_checked: false };
        span.marks = span.marks(self.setting.log_start, || is_behind_late(&self.index, end));
        self.index.replace(end, [None, Some(span.marks)], self.sum_terms());
        let has_failed = span.marks.has_failed;
        self.open.insert(end, Box::new(span));
        if has_failed {
            self.rank_failures();
        }
    }

    pub(super) fn remove(&mut self, end: Offset) -> Option<Part> {
        let span = self.open.remove(&end)?;
        self.index.replace(end, [Some(span.marks), None], self.sum_terms());
        self.ended.extend(span.is_written.then_some(end));
        if span.marks.has_failed {
            self.rank_failures();
        }
        Some(span.part)
    }

    /// Changes the part of a span. [`SpanSet::mark_changed`] has it written.
    pub(super) fn change<T>(
        &mut self,
        end: Offset,
        change: impl FnOnce(&mut Part) -> T,
    ) -> Option<T> {
        self.change_span(end, |span| {
            span.is_checked = false;
            change(&mut span.part)
        })
    }

    /// The ready list has got or lost a wait for a span.
    pub(super) fn set_waiting(&mut self, end: Offset, is_waiting: bool) {
        self.change_span(end, |span| (span.is_waiting, span.is_checked) = (is_waiting, false));
    }

    /// A pop has found a job in a span.
    pub(super) fn mark_checked(&mut self, end: Offset) {
        self.change_span(end, |span| span.is_checked = true);
    }

    pub(super) fn mark_changed(&mut self, end: Offset) {
        if self.open.get_mut(&end).is_some_and(|it| !std::mem::replace(&mut it.is_changed, true)) {
            self.changed.push(end);
        }
    }

    fn change_span<T>(
        &mut self,
        end: Offset,
        change: impl FnOnce(&mut OpenSpan) -> T,
    ) -> Option<T> {
        let terms = self.sum_terms();
        let span = self.open.get_mut(&end)?;
        let result = change(span);
        if mark(span, &mut self.index, (self.setting.log_start, terms), None) {
            self.rank_failures();
        }
        Some(result)
    }

    fn sum_terms(&self) -> (Bounds, Offset) {
        (self.setting.bounds, self.breaker.counted_from)
    }

    /// Moves the border between the early and the late failures to where it belongs.
    fn rank_failures(&mut self) {
        let (max, terms) = (self.setting.bounds.failing_max(), self.sum_terms());
        while self.index.early != max {
            let is_late = self.index.early > max;
            let end = if is_late {
                self.index.ends(Tag::Early, Offset(0)).next_back()
            } else {
                self.index.ends(Tag::Late, Offset(0)).next()
            };
            let Some(span) = end.and_then(|end| self.open.get_mut(&end)) else { return };
            mark(span, &mut self.index, (self.setting.log_start, terms), Some(is_late));
        }
    }

    /// Takes the partition's current bounds and log start.
    pub(super) fn follow(&mut self, setting: Setting) {
        let before = std::mem::replace(&mut self.setting, setting);
        if before.bounds != setting.bounds {
            self.index = Index::default();
            for (end, span) in &self.open {
                self.index.replace(*end, [None, Some(span.marks)], self.sum_terms());
            }
            self.rank_failures();
        }
        let removed = self.overlapping(Offset(0)..setting.log_start.max(before.log_start));
        for end in removed.map(|span| span.end).collect::<Vec<_>>() {
            self.change(end, |_| ());
        }
    }

    /// Returns the changes since the last write, if the state must learn any. Without `with_open`,
    /// it leaves the open spans for the next call.
    pub(super) fn take_changes(&mut self, head: &mut Part, with_open: bool) -> Option<SpanChanges> {
        let mut changes = SpanChanges::default();
        (changes.breaker, changes.ended) = (self.breaker, std::mem::take(&mut self.ended));
        let mut changed = if with_open { std::mem::take(&mut self.changed) } else { Vec::new() };
        changed.sort_unstable();
        for end in changed {
            if let Some(span) = self.open.get_mut(&end).filter(|span| span.is_changed) {
                (span.is_changed, span.is_written) = (false, true);
                head.take_counts_of(&mut span.part);
                changes.set.push(span.part.to_span());
            }
        }
        let before = std::mem::replace(&mut self.written_breaker, self.breaker);
        let has_row =
            before.is_tripped || self.breaker.is_tripped || with_open && !self.open.is_empty();
        let has_spans = !(changes.set.is_empty() && changes.ended.is_empty());
        (has_spans || has_row && before != self.breaker).then_some(changes)
    }
}

/// The breaker.
impl SpanSet {
    pub(super) fn trip(&mut self) {
        self.breaker.is_tripped = true;
    }

    pub(super) fn reset_breaker(&mut self) {
        self.breaker = Breaker::default();
        self.index.counts = SpanCounts::default();
        for span in self.open.values() {
            self.index.counts += span.marks.facts.counts(self.setting.bounds);
        }
    }

    pub(super) fn mark_trial(&mut self, end: Offset, trial: Trial) {
        self.change(end, |span| span.retry.trial = Some(trial));
        self.mark_changed(end);
    }

    /// Whether the end of a span alone lets another job start in a stopped partition. The end of a
    /// trial only lets another trial start.
    pub(super) fn takes_room(&self, end: Offset) -> bool {
        let (bounds, counted_from) = self.sum_terms();
        let counted = self.open.get(&end).filter(|_| end > counted_from);
        counted.is_some_and(|it| !it.marks.facts.is_trial || it.marks.facts.is_at_risk(bounds))
    }

    /// A job below `next` has been completed. That overtakes every failure so far, except that in a
    /// line it overtakes only a few. A line would otherwise risk all its jobs after each success.
    /// The room that the job itself [has taken](Self::takes_room) counts as one of those.
    pub(super) fn note_success(&mut self, next: Offset, took_room: bool) {
        let (bounds, before) = self.sum_terms();
        let last = |tag| self.index.ends(tag, before).next_back();
        let from = if bounds.is_line() {
            let overtaken = Bounds::ROOM_PER_SUCCESS - usize::from(took_room);
            let mut rest = self.index.ends(Tag::AtRisk, before).skip(overtaken - 1);
            let last_overtaken = rest.next().filter(|_| rest.next().is_some());
            last_overtaken.or_else(|| last(Tag::Late).or_else(|| last(Tag::Early)).max(Some(next)))
        } else {
            last(Tag::AtRisk).max(Some(next))
        };
        let from = from.unwrap_or(next).max(before);
        for (_, span) in self.open.range((Excluded(before), Included(from))) {
            self.index.counts -= span.marks.facts.counts(bounds);
        }
        self.breaker = Breaker { counted_from: from, is_tripped: false };
        // Those with the fewest attempts go first. The others are more likely to be at fault.
        for _ in 0..Bounds::ROOM_PER_SUCCESS {
            let first = self.index.tags.range((Tag::Parked(0), Offset(0))..).next();
            let Some(&(_, end)) = first else { break };
            self.mark_trial(end, Trial::Allowed);
        }
    }
}

/// Whether a span that has just failed lies behind a late one.
fn is_behind_late(index: &Index, end: Offset) -> bool {
    index.ends(Tag::Late, Offset(0)).next().is_some_and(|first| first < end)
}

/// Derives the marks of a span again. Returns whether the number of failed spans has changed.
fn mark(
    span: &mut OpenSpan,
    index: &mut Index,
    (log_start, terms): (Offset, (Bounds, Offset)),
    is_late: Option<bool>,
) -> bool {
    let (end, old) = (span.part.end, span.marks);
    let known = is_late.or(old.has_failed.then_some(old.facts.is_late));
    span.marks = span.marks(log_start, || known.unwrap_or_else(|| is_behind_late(index, end)));
    if span.marks != old {
        index.replace(end, [Some(old), Some(span.marks)], terms);
    }
    span.marks.has_failed != old.has_failed
}
