//! The parts of one cursor: its head, and its spans if its partition is unordered.

use std::ops::Range;
use std::sync::Arc;

use queen_model::{Breaker, ExtensionEffect, PassReason, PassedRange, Trial};
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::{Offset, PartitionId, Uuid};
use queen_state::{Bounds, Intake, NO_END, Partition, Spans};
use smallvec::SmallVec;

use super::part::Part;
use super::span_set::{Free, Holder, Setting, SpanSet};
use crate::consume::View;
use crate::consume::settling::Settlement;

/// A cursor with so many spans stays loaded between two jobs, because loading it copies them all.
const RESIDENT_SPANS: usize = 16;

/// Offsets at which parts end, ascending.
pub(crate) type Ends = SmallVec<[Offset; 4]>;

#[derive(Clone)]
pub(crate) struct CursorParts {
    /// From the frontier on. It also counts what the spans have consumed and passed.
    pub(crate) head: Part,
    spans: Option<Box<SpanSet>>,
    setting: Setting,
}

fn setting_of(row: &Partition, log_start: Offset) -> Setting {
    Setting { bounds: Bounds::of(row.traits()), log_start }
}

/// Reads.
impl CursorParts {
    fn set(&self) -> Option<&SpanSet> {
        self.spans.as_deref()
    }

    #[inline]
    pub(crate) fn has_spans(&self) -> bool {
        self.set().is_some_and(|set| set.len() > 0)
    }

    /// Whether it stays loaded while nobody uses it.
    #[inline]
    pub(super) fn is_resident(&self) -> bool {
        self.set().is_some_and(|set| set.len() >= RESIDENT_SPANS)
    }

    /// Whether its partition is a line.
    #[inline]
    pub(crate) fn is_line(&self) -> bool {
        self.setting.bounds.is_line()
    }

    /// Whether claims and acks must look at spans. A lease that cannot become one ends first.
    #[inline]
    pub(crate) fn uses_spans(&self, view: &View<'_>) -> bool {
        self.has_spans() || view.is_unordered() && self.head.lease.is_none()
    }

    pub(crate) fn spans(&self) -> impl Iterator<Item = &Part> {
        self.set().into_iter().flat_map(|set| set.ending_after(Offset(0)))
    }

    /// The spans that have an offset of a range.
    pub(crate) fn spans_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Part> {
        self.set().map(|set| set.overlapping(offsets)).into_iter().flatten()
    }

    /// The number of offsets in all spans.
    pub(crate) fn span_offsets(&self) -> u64 {
        self.set().map_or(0, SpanSet::offset_count)
    }

    /// The spans, and then the head.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Part> {
        self.spans().chain([&self.head])
    }

    /// The spans that are leased or reserved, in no particular order.
    pub(crate) fn taken_spans(&self) -> impl Iterator<Item = &Part> {
        self.set().into_iter().flat_map(SpanSet::taken)
    }

    /// The same with the head.
    pub(crate) fn taken(&self) -> impl Iterator<Item = &Part> {
        Some(&self.head).filter(|head| head.is_taken()).into_iter().chain(self.taken_spans())
    }

    #[inline]
    pub(crate) fn is_taken(&self) -> bool {
        self.head.is_taken() || self.set().is_some_and(|set| set.taken().next().is_some())
    }

    /// The spans under a lease, ascending. Only in a line can there be several.
    pub(crate) fn spans_leased_by(&self, lease: Uuid) -> impl Iterator<Item = &Part> {
        self.set().into_iter().flat_map(move |set| set.taken_by(Holder::Lease(lease), Offset(0)))
    }

    /// The first part under a lease.
    #[inline]
    pub(crate) fn leased_by(&self, lease: Option<Uuid>) -> Option<&Part> {
        let lease = lease?;
        if self.head.lease.is_some_and(|held| held.worker == lease) {
            return Some(&self.head);
        }
        self.set()?.taken_by(Holder::Lease(lease), Offset(0)).next()
    }

    /// The first part above an offset that a pop has reserved.
    #[inline]
    pub(crate) fn reserved_by(&self, token: u64, after: Offset) -> Option<&Part> {
        let span = self.set().and_then(|set| set.taken_by(Holder::Pop(token), after).next());
        span.or(Some(&self.head).filter(|head| head.reserved.is_some_and(|it| it.token == token)))
    }

    /// The end of the first such span above an offset.
    pub(crate) fn next_free(&self, free: Free, after: Offset) -> Option<Offset> {
        self.set()?.next_free(free, after)
    }

    /// Whether a pop may try any of its spans.
    pub(crate) fn has_free_span(&self) -> bool {
        self.set().is_some_and(SpanSet::has_free)
    }

    /// The spans that have become free, or may have lost their jobs, since a pop has looked at them.
    pub(crate) fn unchecked(&self) -> Ends {
        self.set().into_iter().flat_map(SpanSet::unchecked).collect()
    }

    /// The part with the oldest open message.
    pub(crate) fn oldest(&self) -> &Part {
        self.at(Offset(0))
    }

    /// The first part that ends above an offset. If its cursor is above it too, the offset is settled.
    pub(crate) fn at(&self, offset: Offset) -> &Part {
        self.set().and_then(|set| set.ending_after(offset).next()).unwrap_or(&self.head)
    }

    pub(crate) fn is_open(&self, offset: Offset) -> bool {
        self.at(offset).wanted() <= offset
    }

    /// Whether an offset is after the oldest open job of the spans, and before the frontier.
    pub(crate) fn is_among_open_jobs(&self, view: &View<'_>, offset: Offset) -> bool {
        let is_open_before =
            |span: &Part| view.log(span).first(span.wanted()) < offset.min(span.end);
        offset < self.head.wanted() && self.spans_in(Offset(0)..offset).any(is_open_before)
    }

    #[inline]
    pub(crate) fn get(&self, end: Offset) -> Option<&Part> {
        if end == NO_END { Some(&self.head) } else { self.set()?.get(end) }
    }

    /// The leases that have expired must have been ended.
    pub(crate) fn intake(&self, view: &View<'_>) -> Intake {
        let breaker = self.set().map(SpanSet::breaker).unwrap_or_default();
        let spans = self.set().map(|set| (set.len(), set.counts())).unwrap_or_default();
        let group = self.has_spans().then(|| view.queue()?.group(&view.group)).flatten();
        Intake::new(self.setting.bounds, breaker, spans, group)
    }

    /// Why a settled job was not completed, as far as that is known.
    pub(crate) fn pass_reason(&self, view: &View<'_>, job: Offset) -> Option<PassReason> {
        let mut given_up = self.spans.iter().flat_map(|set| &set.given_up);
        if given_up.any(|(offset, _)| *offset == job) || view.is_dead_letter(job) {
            return Some(PassReason::DeadLettered);
        }
        let passed =
            view.state.progress().passed(view.key.0, view.queue()?.group(&view.group)?.number);
        let find = |ranges: &[PassedRange]| {
            let range = ranges.get(ranges.partition_point(|range| range.last < job))?;
            (range.first <= job).then_some(range.reason)
        };
        let reason = find(passed).or_else(|| find(self.head.cursor().settled()));
        reason.filter(|reason| *reason != PassReason::Unknown)
    }
}

#[cfg(feature = "invariants")]
impl CursorParts {
    /// Whether a span is a failed trial that is not retried yet.
    pub(crate) fn is_parked(&self, end: Offset) -> bool {
        self.set().is_some_and(|set| set.is_parked(end))
    }

    /// See [`SpanSet::is_indexed`].
    pub(super) fn is_indexed(&self, has_wait: impl Fn(Offset) -> bool) -> bool {
        self.set().is_none_or(|set| set.is_indexed(has_wait))
    }

    /// Makes a copy what the next claim would find: it has the planned log start, and its spans have
    /// no lease that has expired.
    pub(crate) fn catch_up(&mut self, view: &View<'_>, now: queen_record::ids::Micros) {
        self.follow(view);
        let has_expired = |span: &&Part| span.lease.is_some_and(|lease| lease.expires < now);
        for end in self.taken_spans().filter(has_expired).map(|span| span.end).collect::<Ends>() {
            self.change(end, |span| (span.count_expiry(), span.lease.take()));
        }
    }
}

/// Changes.
impl CursorParts {
    /// A cursor without spans. `row` is `None` for a partition that the current plan creates.
    pub(super) fn new(head: Part, row: Option<&Partition>) -> Self {
        let setting = row.map(|row| setting_of(row, row.log_start())).unwrap_or_default();
        Self { head, spans: None, setting }
    }

    /// Adds the stored spans to a head that was loaded from its cursor's row.
    pub(super) fn load_spans(&mut self, stored: &Spans, has_wait: impl Fn(Offset) -> bool) {
        let mut set = SpanSet::new(self.setting, stored.breaker());
        for (end, cursor) in stored.open() {
            set.load(Part::of_span(self.head.route, end, cursor), has_wait(end));
        }
        self.spans = Some(Box::new(set));
    }

    /// Takes the traits and the planned log start of the partition, on which its breaker depends.
    #[inline]
    pub(super) fn follow(&mut self, view: &View<'_>) {
        let setting = setting_of(view.row, view.start);
        if std::mem::replace(&mut self.setting, setting) != setting
            && let Some(set) = &mut self.spans
        {
            set.follow(setting);
        }
    }

    /// The only way to change a span, so that the indexes follow.
    #[inline]
    pub(super) fn change<T>(
        &mut self,
        end: Offset,
        change: impl FnOnce(&mut Part) -> T,
    ) -> Option<T> {
        if end == NO_END {
            Some(change(&mut self.head))
        } else {
            self.spans.as_mut()?.change(end, change)
        }
    }

    /// Calls `change` if the cursor has, or has had, spans.
    #[inline]
    pub(super) fn change_set(&mut self, change: impl FnOnce(&mut SpanSet)) {
        self.spans.as_deref_mut().map(change);
    }

    #[inline]
    pub(super) fn mark_changed(&mut self, end: Offset) {
        if end != NO_END {
            self.change_set(|set| set.mark_changed(end));
        }
    }

    /// Makes the front of a part a span that ends at `cut`. Returns the end of the rest, or `None`
    /// if `cut` is not inside a part.
    pub(super) fn split(&mut self, view: &View<'_>, cut: Offset) -> Option<Offset> {
        let end = Some(self.at(cut)).filter(|part| part.wanted() < cut)?.end;
        let part = self.change(end, |part| part.split_before(view, cut))?;
        self.mark_changed(end);
        self.insert(part);
        Some(end)
    }

    pub(super) fn insert(&mut self, part: Part) {
        debug_assert!(part.end <= self.at(part.wanted()).wanted(), "spans do not overlap");
        let new = || Box::new(SpanSet::new(self.setting, Breaker::default()));
        self.spans.get_or_insert_with(new).insert(part);
    }

    pub(super) fn remove(&mut self, end: Offset) {
        let Some(mut span) = self.spans.as_mut().and_then(|set| set.remove(end)) else { return };
        debug_assert!(span.lease.is_none(), "a lease ends before its span");
        self.head.take_counts_of(&mut span);
    }

    pub(super) fn mark_trial(&mut self, end: Offset, trial: Trial) {
        self.change_set(|set| set.mark_trial(end, trial));
    }

    /// Call it before the jobs of a settlement are given up. The state shows that after so many more rows.
    pub(super) fn note_give_up(&mut self, view: &View<'_>, settlement: &Settlement, rows: u32) {
        self.follow(view);
        let trips = !settlement.is_expiry && self.intake(view).trips();
        self.change_set(|set| {
            if trips {
                set.trip();
            }
            set.given_up.extend(settlement.given_up().map(|job| (job, rows)));
        });
    }

    /// The oldest of its rows in flight has been applied.
    #[inline]
    pub(super) fn row_applied(&mut self) {
        if let Some(set) = &mut self.spans {
            set.given_up.retain_mut(|(_, rows)| {
                *rows -= 1;
                *rows > 0
            });
        }
    }

    /// See [`SpanSet::takes_room`].
    #[inline]
    pub(super) fn takes_room(&self, end: Offset) -> bool {
        self.set().is_some_and(|set| set.takes_room(end))
    }

    /// See [`SpanSet::note_success`].
    #[inline]
    pub(super) fn note_success(&mut self, next: Offset, took_room: bool) {
        self.change_set(|set| set.note_success(next, took_room));
    }

    /// Adds the changes of the spans to the draft, and then the cursor's row.
    pub(super) fn write(&mut self, draft: &mut Draft<'_>, id: PartitionId, name: &Arc<str>) {
        if self.has_spans() && self.head.cursor().is_rewound() {
            // A seek back has ended all earlier spans, and writes a row at its position. The spans
            // that were claimed since are above that frontier, so they must follow it.
            self.write_rows(draft, id, name, false);
        }
        self.write_rows(draft, id, name, true);
    }

    fn write_rows(
        &mut self,
        draft: &mut Draft<'_>,
        id: PartitionId,
        name: &Arc<str>,
        with_open: bool,
    ) {
        if let Some(set) = &mut self.spans
            && let Some(changes) = set.take_changes(&mut self.head, with_open)
        {
            let bytes = 24 + name.len() + changes.bytes();
            let effect = ExtensionEffect::CursorSpans { id, group: name.clone(), changes };
            draft.add(effect.into(), Route::Partition(self.head.route, id), bytes);
        }
        self.head.write(draft, id, name);
    }
}
