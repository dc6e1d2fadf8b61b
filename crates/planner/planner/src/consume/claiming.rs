//! Decides what a pop may read, and what becomes of that read. It owns nothing and changes nothing.
//!
//! A pop has two steps, because its payloads must be read before it is committed. A *claim* reserves
//! a part and says what to read. Its *grant* turns the result into a lease. A *probe* is a claim
//! that delivers nothing: it reads the next message for its time or offset, which only the log has.

mod grants;

use std::ops::Range;
use std::sync::Arc;

use queen_planner_ingest::consume::{Claim, ClaimFrom, Start};
use queen_planner_ingest::overlay::{Overlay, QueueView};
use queen_record::ids::{Micros, Offset};
use queen_state::{Intake, NO_END, Next, QUEUE_MODE, State, Terms, Verdict};

use super::readiness::Finding;
use super::{CursorParts, GroupName, Isolation, Part, Reservation, View};
pub use grants::{Delivered, Grant, LeaseTerms, Taken};
pub(super) use grants::{Read, Reading, quiet_start, start_probe};

/// What a pop may take.
#[derive(Clone, Copy, Debug)]
pub struct ClaimRequest {
    /// The pop's token: only it can grant or give back what it reserved.
    pub token: u64,
    /// Messages at most over all partitions.
    pub messages_max: u32,
    /// Partitions at most.
    pub partitions_max: u32,
    /// The queue's options.
    pub queue: QueueView,
    /// Now.
    pub now: Micros,
    /// Where an unregistered group starts in a pinned partition.
    pub pinned_start: Start,
    /// Whether only the newest message is taken, for all before it.
    pub conflates: bool,
}

/// A [`ClaimRequest`] with its optional parts.
#[derive(Clone, Copy, Debug)]
pub struct Claimant<'r> {
    request: &'r ClaimRequest,
    shares_partitions: bool,
    /// The most jobs that it takes from an unordered partition.
    unordered_max: u32,
    separates_jobs: bool,
    /// The free slots of a worker that takes batches.
    slots: u32,
}

impl ClaimRequest {
    /// Says whether the pop may take an unordered partition that other leases hold.
    pub fn sharing_partitions(&self, shares: bool) -> Claimant<'_> {
        let shares_partitions = shares && !self.conflates;
        Claimant {
            request: self,
            shares_partitions,
            unordered_max: u32::MAX,
            separates_jobs: false,
            slots: 1,
        }
    }
}

impl<'r> From<&'r ClaimRequest> for Claimant<'r> {
    fn from(request: &'r ClaimRequest) -> Self {
        request.sharing_partitions(false)
    }
}

impl std::ops::Deref for Claimant<'_> {
    type Target = ClaimRequest;

    fn deref(&self) -> &ClaimRequest {
        self.request
    }
}

impl Claimant<'_> {
    /// Limits the jobs that the pop takes from each unordered partition.
    #[must_use]
    pub fn with_unordered_max(self, unordered_max: u32) -> Self {
        Self { unordered_max, ..self }
    }

    /// Says whether the pop may take several jobs of a line, each as a span of its own.
    #[must_use]
    pub fn separating_jobs(self, separates: bool) -> Self {
        Self { separates_jobs: separates && !self.conflates, ..self }
    }

    /// Says among how many free slots the waiting jobs of a line are divided. A pop takes one batch
    /// of a line, which would otherwise put a small backlog into one slot and leave the others idle.
    #[must_use]
    pub fn for_slots(self, slots: u32) -> Self {
        Self { slots: slots.max(1), ..self }
    }

    /// The most jobs that one batch takes, if so many wait in this partition.
    pub(super) fn share_of(&self, parts: &CursorParts, waiting: u64) -> u32 {
        if self.slots == 1 || !parts.is_line() {
            return u32::MAX;
        }
        u32::try_from(waiting).unwrap_or(u32::MAX).div_ceil(self.slots).max(1)
    }

    pub(super) fn shares_partitions(&self) -> bool {
        self.shares_partitions
    }

    /// Whether it takes the jobs of this partition one at a time, with a turn for each.
    pub(super) fn separates(&self, view: &View<'_>) -> bool {
        self.separates_jobs && view.row.is_line() && view.is_unordered()
    }

    /// A lease has at most one span of a partition, unless its jobs are separate. Every pop shares
    /// a line, which would otherwise run one job at a time.
    pub(super) fn may_take(&self, view: &View<'_>, parts: &CursorParts) -> bool {
        if self.shares_partitions || parts.is_line() && !self.conflates {
            self.separates(view) || parts.reserved_by(self.token, Offset(0)).is_none()
        } else {
            !parts.is_taken()
        }
    }
}

/// Where a group starts in a partition in which it has no cursor.
#[derive(Clone, Copy)]
pub(super) struct GroupStart {
    pub(super) at: Start,
    /// Only this pop says so. That must be stored, because the next pop would say something later.
    pub(super) is_unregistered: bool,
}

impl GroupStart {
    pub(super) fn of(state: &State, overlay: &Overlay, group: &GroupName, pinned: Start) -> Self {
        let stored = match &*group.name {
            QUEUE_MODE => Some(Start::All),
            name => overlay.subscription(state, group.tenant, &group.queue, name).map(Start::from),
        };
        Self { at: stored.unwrap_or(pinned), is_unregistered: stored.is_none() }
    }
}

/// One pop's attempt on one partition.
#[derive(Clone, Copy)]
pub(super) struct Pop<'r> {
    pub(super) request: Claimant<'r>,
    pub(super) start: GroupStart,
    /// The most messages that it takes from the partition.
    pub(super) messages_max: u32,
    /// Whether it takes a new job from a stopped partition.
    pub(super) is_trial: bool,
}

/// What the other components know about a part.
pub(super) struct Circumstances {
    /// Whether a wait keeps it out of the ready list.
    pub(super) is_waiting: bool,
    pub(super) is_limited: bool,
    pub(super) finding: Finding,
    /// The end of the messages that a plan in flight removes.
    pub(super) removing: Offset,
}

/// What the rule allows a pop to read.
#[derive(Clone, Copy)]
pub(super) struct Readable {
    from: ClaimFrom,
    /// Only messages below this offset.
    end: Offset,
    pub(super) probe_us: Option<i64>,
    /// Whether the first message is known to be old enough.
    is_due: bool,
}

/// The size of a claim before the limits apply.
pub(super) struct Batch {
    pub(super) messages: u32,
    /// Their offsets, if the group has a filter.
    offsets: Option<Vec<Offset>>,
    pub(super) reservation: Reservation,
    /// Whether it becomes a span at once. If the read decides its size, the grant splits it.
    pub(super) is_span: bool,
}

impl Batch {
    pub(super) fn offsets(&self, messages: u32) -> Option<Arc<[Offset]>> {
        Some(self.offsets.as_ref()?.iter().copied().take(messages as usize).collect())
    }
}

impl Pop<'_> {
    fn terms(&self, removing: Offset) -> Terms {
        let queue = &self.request.queue;
        let mut terms = Terms::new(self.request.now, queue.delay_us, queue.window_us);
        terms.removing = removing;
        terms
    }

    /// Asks the delivery rule about a part that nobody holds.
    pub(super) fn examine(
        &self,
        view: &View<'_>,
        part: &Part,
        known: &Circumstances,
    ) -> (Verdict, Option<Readable>) {
        let (request, log, mut terms) = (&self.request, view.log(part), self.terms(known.removing));
        terms.appended = known.finding.appended_by.map(|(at, time)| (at, Micros(0)..=time));
        let verdict @ Verdict { first, next, .. } = log.next(&part.progress(), &terms);
        let from = ClaimFrom::Offset(first);
        let readable = match next {
            Next::NeedsStart(time) => {
                // One read finds the start and delivers, unless the batch's end depends on the start.
                let mut progress = part.progress();
                progress.since = None;
                let is_one_read = !(known.is_limited
                    || view.is_conflating_pop
                    || terms.window_us > 0
                    || view.is_interrupted()
                    || view.is_unordered())
                    && log.selection().is_none()
                    && matches!(log.next(&progress, &terms).next, Next::Deliver { .. });
                let (from, end) = (ClaimFrom::Time(time), view.row.next_offset());
                Some(Readable { from, end, probe_us: (!is_one_read).then_some(0), is_due: false })
            }
            _ if known.is_waiting => None,
            Next::Deliver { end, is_due } if view.is_conflating_pop => {
                let found = known.finding.newest_below.filter(|(_, until)| request.now < *until);
                let newest = log.newest(first..found.map_or(end, |(below, _)| end.min(below)));
                let last = newest.unwrap_or(first);
                let from = ClaimFrom::Newest { wanted: first, last, since: None };
                Some(Readable { from, end, probe_us: None, is_due })
            }
            Next::Deliver { end, is_due } => Some(Readable { from, end, probe_us: None, is_due }),
            Next::NeedsTime => {
                Some(Readable { from, end: first, probe_us: Some(terms.window_us), is_due: false })
            }
            _ => None,
        };
        (verdict, readable)
    }

    /// The most jobs that it takes from an unordered partition. While they fail, that is one.
    pub(super) fn jobs_max(&self, view: &View<'_>, intake: &Intake) -> u32 {
        if intake.is_probing() || self.request.separates(view) {
            1
        } else {
            self.messages_max.min(self.request.unordered_max)
        }
    }

    /// Whether a part must be written even without a delivery, so that its group starts no later.
    pub(super) fn fixes_start(&self, part: &Part) -> bool {
        self.start.is_unregistered
            && self.start.at != Start::All
            && part.end == NO_END
            && !part.is_written()
    }

    /// As much of what is readable as the pop asks for.
    pub(super) fn batch(&self, view: &View<'_>, part: &Part, readable: &Readable) -> Batch {
        let (request, first, log) = (&self.request, part.wanted(), view.log(part));
        let (messages, offsets) = if readable.probe_us.is_some() || view.is_conflating_pop {
            (1, None)
        } else if part.isolation(view.state, view.key.0, &view.group) != Isolation::None {
            (1, log.selection().map(|_| vec![first]))
        } else {
            let end = part.before_exhausted(view, &request.queue, readable.end);
            if let Some(matches) = log.selection() {
                let offsets = matches.batch(first..log.batch_end(first..end), self.messages_max);
                (offsets.len() as u64, Some(offsets))
            } else {
                let end = end.min(Offset(first.0 + u64::from(self.messages_max)));
                (log.batch_end(first..end).0 - first.0, None)
            }
        };
        let opens_window = request.queue.window_us > 0 && first >= part.window_end();
        let window_end = opens_window.then_some(view.row.next_offset());
        let has_size = readable.is_due && !opens_window && !view.is_conflating_pop;
        Batch {
            messages: u32::try_from(messages).unwrap_or(u32::MAX),
            offsets,
            reservation: Reservation {
                token: request.token,
                probe_us: readable.probe_us,
                window_end,
                is_trial: self.is_trial,
            },
            is_span: has_size && (part.end != NO_END || view.is_unordered()),
        }
    }

    pub(super) fn claim(&self, view: &View<'_>, readable: &Readable, messages_max: u32) -> Claim {
        let (state, request) = (view.state, &self.request);
        let age_us = readable.probe_us.unwrap_or(request.queue.delay_us);
        Claim {
            partition: view.key.0,
            route: request.queue.route,
            from: readable.from,
            start: state.next_stored(view.key.0, view.start),
            messages_max,
            deliver_until: (age_us > 0).then(|| state.timestamp_at(Micros(request.now.0 - age_us))),
            is_separate: request.separates(view),
        }
    }

    /// How many of the messages that the current plan appends it may take. The group must have
    /// passed the earlier messages, or start after them. In a line, it may also have taken the first
    /// of these.
    pub(super) fn appended(
        &self,
        view: &View<'_>,
        parts: &CursorParts,
        offsets: &Range<Offset>,
        removing: Offset,
    ) -> Option<u32> {
        let (part, now, mut terms) = (&parts.head, self.request.now, self.terms(removing));
        if part.wanted() != offsets.start && !(parts.is_line() && offsets.contains(&part.wanted()))
        {
            return None;
        }
        terms.appending = offsets.end.0 - view.row.next_offset().0;
        let count = offsets.end.0 - part.wanted().0;
        let mut wanted = u32::try_from(count).unwrap_or(u32::MAX).min(self.messages_max);
        if parts.uses_spans(view) {
            let intake = parts.intake(view);
            if !self.request.may_take(view, parts) || intake.stop(view.is_unordered()).is_some() {
                return None;
            }
            wanted =
                self.jobs_max(view, &intake).min(wanted).min(self.request.share_of(parts, count));
        }
        // No message of this plan is older than the plan.
        let has_started = match self.start.at {
            Start::All => true,
            Start::From(time) => time <= now,
            Start::Stored | Start::End => false,
        };
        let next = || view.log(part).next(&part.progress(), &terms).next;
        let is_next = (part.is_written() || has_started)
            && !part.is_taken()
            && matches!(next(), Next::Deliver { is_due: true, .. });
        is_next.then_some(wanted)
    }
}

/// The part that a pop has reserved with a claim. Of separate jobs, it is that of the first.
#[inline]
pub(super) fn reserved_for<'p>(
    parts: &'p CursorParts,
    token: u64,
    claim: &Claim,
) -> Option<&'p Part> {
    match claim.from {
        ClaimFrom::Offset(first) if claim.is_separate => {
            parts.reserved_by(token, first).filter(|part| part.wanted() <= first)
        }
        _ => parts.reserved_by(token, Offset(0)),
    }
}
