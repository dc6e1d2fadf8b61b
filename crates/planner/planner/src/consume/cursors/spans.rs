//! The parts of one cursor: its head, and its spans if its partition is unordered.

use std::sync::Arc;

use queen_model::{Breaker, ExtensionEffect, PassReason, SpanChanges, Trial};
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::{Intake, NO_END, Parking, Spans};
use smallvec::SmallVec;

use super::part::Part;
use crate::consume::View;
use crate::consume::settling::Settlement;

/// The parked trials that one success lets run. Their successes release the next.
const RELEASED_PER_SUCCESS: usize = 8;

/// Offsets at which parts end, ascending.
pub(crate) type Ends = SmallVec<[Offset; 4]>;

#[derive(Clone)]
struct OpenSpan {
    part: Box<Part>,
    is_changed: bool,
    /// Whether it is stored or in flight.
    is_written: bool,
}

#[derive(Clone, Default)]
struct SpanSet {
    /// Ascending.
    open: Vec<OpenSpan>,
    /// Written spans that have ended since the last write.
    ended: Vec<Offset>,
    breaker: Breaker,
    written_breaker: Breaker,
    /// Whether any span may be a trial.
    has_trials: bool,
    /// Jobs whose end the state does not show yet, each with the rows to be applied until it does.
    given_up: Vec<(Offset, u32)>,
}

#[derive(Clone)]
pub(crate) struct CursorParts {
    /// From the frontier on. It also counts what the spans have consumed and passed.
    pub(crate) head: Part,
    spans: Option<Box<SpanSet>>,
}

impl CursorParts {
    pub(super) fn new(head: Part) -> Self {
        Self { head, spans: None }
    }

    /// Adds the stored spans to a head that was loaded from its cursor's row.
    pub(super) fn load_spans(&mut self, stored: &Spans) {
        let open = stored.open().iter().map(|(end, cursor)| OpenSpan {
            part: Box::new(Part::of_span(self.head.route, *end, cursor)),
            is_changed: false,
            is_written: true,
        });
        let (open, breaker) = (open.collect(), stored.breaker());
        let has_trials = stored.open().iter().any(|(_, span)| span.retry_state().trial.is_some());
        let set =
            SpanSet { open, breaker, written_breaker: breaker, has_trials, ..SpanSet::default() };
        self.spans = Some(Box::new(set));
    }

    #[inline]
    fn open(&self) -> &[OpenSpan] {
        self.spans.as_ref().map_or(&[], |set| &set.open)
    }

    #[inline]
    pub(crate) fn has_spans(&self) -> bool {
        !self.open().is_empty()
    }

    /// Whether claims and acks must look at spans. A lease that cannot become one ends first.
    #[inline]
    pub(crate) fn uses_spans(&self, view: &View<'_>) -> bool {
        self.has_spans() || view.is_unordered() && self.head.lease.is_none()
    }

    pub(crate) fn spans(&self) -> impl DoubleEndedIterator<Item = &Part> {
        self.open().iter().map(|span| &*span.part)
    }

    /// The spans, and then the head.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Part> {
        self.spans().chain([&self.head])
    }

    #[inline]
    pub(crate) fn find(&self, is_wanted: impl Fn(&Part) -> bool) -> Option<&Part> {
        if is_wanted(&self.head) {
            Some(&self.head)
        } else {
            self.spans().rfind(|it| is_wanted(it))
        }
    }

    #[inline]
    pub(crate) fn is_taken(&self) -> bool {
        self.find(Part::is_taken).is_some()
    }

    pub(crate) fn leased_by(&self, lease: Option<Uuid>) -> Option<&Part> {
        self.find(|part| part.lease.is_some_and(|held| Some(held.worker) == lease))
    }

    #[inline]
    pub(crate) fn reserved_by(&self, token: u64) -> Option<&Part> {
        self.find(|part| part.reserved.is_some_and(|it| it.token == token))
    }

    /// The part with the oldest open message.
    pub(crate) fn oldest(&self) -> &Part {
        self.spans().next().unwrap_or(&self.head)
    }

    /// The first part that ends above an offset. If its cursor is above it too, the offset is settled.
    pub(crate) fn at(&self, offset: Offset) -> &Part {
        let open = self.open();
        open.get(open.partition_point(|it| it.part.end <= offset)).map_or(&self.head, |it| &it.part)
    }

    pub(crate) fn is_open(&self, offset: Offset) -> bool {
        self.at(offset).wanted() <= offset
    }

    /// Whether an offset is after the oldest open job of the spans, and before the frontier.
    pub(crate) fn is_among_open_jobs(&self, view: &View<'_>, offset: Offset) -> bool {
        let is_open_before =
            |span: &Part| view.log(span).first(span.wanted()) < offset.min(span.end);
        offset < self.head.wanted() && self.spans().any(is_open_before)
    }

    fn index_of(&self, end: Offset) -> Option<usize> {
        self.open().binary_search_by_key(&end, |span| span.part.end).ok()
    }

    fn span_mut(&mut self, end: Offset) -> Option<&mut OpenSpan> {
        let at = self.index_of(end)?;
        self.spans.as_mut()?.open.get_mut(at)
    }

    #[inline]
    pub(crate) fn get(&self, end: Offset) -> Option<&Part> {
        if end == NO_END {
            Some(&self.head)
        } else {
            Some(&self.open().get(self.index_of(end)?)?.part)
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, end: Offset) -> Option<&mut Part> {
        if end == NO_END { Some(&mut self.head) } else { Some(&mut self.span_mut(end)?.part) }
    }

    #[inline]
    pub(super) fn mark_changed(&mut self, end: Offset) {
        if end != NO_END
            && let Some(span) = self.span_mut(end)
        {
            span.is_changed = true;
        }
    }

    /// Makes the front of a part a span that ends at `cut`. Returns the end of the rest, or `None`
    /// if `cut` is not inside a part.
    pub(super) fn split(&mut self, view: &View<'_>, cut: Offset) -> Option<Offset> {
        let end = Some(self.at(cut)).filter(|part| part.wanted() < cut)?.end;
        let part = self.get_mut(end)?.split_before(view, cut);
        self.mark_changed(end);
        self.insert(part);
        Some(end)
    }

    pub(super) fn insert(&mut self, part: Part) {
        debug_assert!(part.end <= self.at(part.wanted()).wanted(), "spans do not overlap");
        let open = &mut self.spans.get_or_insert_default().open;
        let at = open.partition_point(|span| span.part.end < part.end);
        open.insert(at, OpenSpan { part: Box::new(part), is_changed: true, is_written: false });
    }

    pub(super) fn remove(&mut self, end: Offset) {
        let Some((at, set)) = self.index_of(end).zip(self.spans.as_mut()) else { return };
        let mut span = set.open.remove(at);
        debug_assert!(span.part.lease.is_none(), "a lease ends before its span");
        self.head.take_counts_of(&mut span.part);
        set.ended.extend(span.is_written.then_some(end));
    }

    pub(crate) fn intake(&self, view: &View<'_>, now: Micros) -> Intake {
        let breaker = self.spans.as_ref().map(|set| set.breaker).unwrap_or_default();
        let group = self.has_spans().then(|| view.queue()?.group(&view.group)).flatten();
        let mut intake = Intake::new(breaker, self.open().len(), group);
        for span in self.spans().rev() {
            if !intake.counts(span.end) {
                break;
            }
            if span.progress().awaits_handler(view.start) && !span.is_taken() {
                continue;
            }
            let (is_failing, is_taken) = (span.is_failing(view, now), span.is_taken());
            intake.add(is_failing, is_taken);
            if is_taken && !is_failing && span.is_trial() {
                intake.add_running_trial();
            }
        }
        intake
    }

    pub(super) fn mark_trial(&mut self, end: Offset, trial: Trial) {
        let Some(span) = self.span_mut(end) else { return };
        (span.part.retry.trial, span.is_changed) = (Some(trial), true);
        self.spans.get_or_insert_default().has_trials = true;
    }

    /// The ends of the failed trials that are not retried yet.
    pub(crate) fn parked(&self, view: &View<'_>, now: Micros) -> Ends {
        if self.spans.as_ref().is_none_or(|set| !set.has_trials) {
            return Ends::new();
        }
        let mut parking = Parking::default();
        let parked = self.spans().filter(|span| parking.parks(&span.progress(), view.start, now));
        parked.map(|span| span.end).collect()
    }

    /// The outage may be over. Those with the fewest attempts go first, because the others are more
    /// likely to be at fault themselves.
    #[cold]
    fn release_trials(&mut self, view: &View<'_>, now: Micros) {
        let mut parked = self.parked(view, now);
        parked.sort_by_cached_key(|end| self.get(*end).map(|span| span.attempts));
        for end in parked.into_iter().take(RELEASED_PER_SUCCESS) {
            self.mark_trial(end, Trial::Allowed);
        }
        let has_trials = self.spans().any(|span| span.retry.trial.is_some());
        self.spans.get_or_insert_default().has_trials = has_trials;
    }

    /// Call it before the jobs of a settlement are given up. The state shows that after so many more rows.
    pub(super) fn note_give_up(
        &mut self,
        view: &View<'_>,
        settlement: &Settlement,
        rows: u32,
        now: Micros,
    ) {
        let trips = !settlement.is_expiry && self.intake(view, now).trips();
        if let Some(set) = &mut self.spans {
            set.breaker.is_tripped |= trips;
            set.given_up.extend(settlement.given_up().map(|job| (job, rows)));
        }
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

    /// Why a settled job was not completed, as far as that is known.
    pub(crate) fn pass_reason(&self, view: &View<'_>, job: Offset) -> Option<PassReason> {
        let mut given_up = self.spans.iter().flat_map(|set| &set.given_up);
        if given_up.any(|(offset, _)| *offset == job) || view.is_dead_letter(job) {
            return Some(PassReason::DeadLettered);
        }
        let passed =
            view.state.progress().passed(view.key.0, view.queue()?.group(&view.group)?.number);
        let mut ranges = passed.iter().chain(self.head.cursor().settled());
        let range = ranges.find(|range| (range.first..=range.last).contains(&job))?;
        Some(range.reason).filter(|reason| *reason != PassReason::Unknown)
    }

    /// A job below `next` has been completed. No failure so far counts any longer.
    #[inline]
    pub(super) fn note_success(&mut self, view: &View<'_>, next: Offset, now: Micros) {
        let Some(set) = &mut self.spans else { return };
        let from = set.breaker.counted_from.max(next);
        let mut later = set.open.iter().rev().take_while(|span| span.part.end > from);
        let failing = later.find(|span| span.part.is_failing(view, now));
        set.breaker.counted_from = failing.map_or(from, |span| span.part.end);
        set.breaker.is_tripped = false;
        if set.has_trials {
            self.release_trials(view, now);
        }
    }

    pub(super) fn reset_breaker(&mut self) {
        if let Some(set) = &mut self.spans {
            set.breaker = Breaker::default();
        }
    }

    /// A seek back has ended all earlier spans, and writes a row at its position. The spans that
    /// were claimed since are above that frontier, so they must follow it.
    #[cold]
    fn write_rewind(&mut self, draft: &mut Draft<'_>, id: PartitionId, name: &Arc<str>) {
        let Some(set) = &mut self.spans else { return };
        let claimed = std::mem::take(&mut set.open);
        self.write(draft, id, name);
        self.spans.get_or_insert_default().open = claimed;
    }

    /// Adds the changes of the spans to the draft, and then the cursor's row.
    pub(super) fn write(&mut self, draft: &mut Draft<'_>, id: PartitionId, name: &Arc<str>) {
        if self.has_spans() && self.head.cursor().is_rewound() {
            self.write_rewind(draft, id, name);
        }
        if let Some(set) = &mut self.spans {
            let mut changes = SpanChanges::default();
            (changes.breaker, changes.ended) = (set.breaker, std::mem::take(&mut set.ended));
            for span in set.open.iter_mut().filter(|span| span.is_changed) {
                (span.is_changed, span.is_written) = (false, true);
                self.head.take_counts_of(&mut span.part);
                changes.set.push(span.part.to_span());
            }
            let before = std::mem::replace(&mut set.written_breaker, set.breaker);
            let has_row = before.is_tripped || set.breaker.is_tripped || !set.open.is_empty();
            if !(changes.set.is_empty() && changes.ended.is_empty())
                || has_row && before != set.breaker
            {
                let bytes = 24 + name.len() + changes.bytes();
                let effect = ExtensionEffect::CursorSpans { id, group: name.clone(), changes };
                draft.add(effect.into(), Route::Partition(self.head.route, id), bytes);
            }
        }
        self.head.write(draft, id, name);
    }
}
