//! The differences between the acks of an ordered and of an unordered partition.
//!
//! Each method of [`Order`] is one. In addition, only an unordered part is cut into pieces
//! (`cuts.rs`), a span cannot settle a message alone ([`no_room`]), and a transaction overtakes
//! only the jobs of its own lease (`overtaken.rs`). A lease with separate jobs has `separate.rs`.

use queen_model::{PassReason, Refusal};
use queen_record::ids::Offset;
use queen_state::NO_END;

use super::decision::{NOOP, Undecided};
use super::places::{Places, place_among, place_in};
use super::settlement::no_room_ahead;
use super::{AckContext, AckQuestion, ItemResult, MessageAck, signed};
use crate::ack::{Place, Verdict};
use crate::consume::{CursorParts, Part, View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// The head takes the whole call, and an ack completes the messages before it.
    Ordered,
    /// Each part takes the jobs that it has. It is cut so that each rejected job has its own piece
    /// (`cuts.rs`), and only a live lease is cumulative.
    Unordered,
}

impl Order {
    pub(super) fn of(view: &View<'_>, parts: &CursorParts) -> Self {
        let has_started = parts.head.cursor().since().is_none();
        if parts.uses_spans(view) && has_started { Self::Unordered } else { Self::Ordered }
    }

    /// Finds the message of each item. `holder` is the part whose live lease the call presents.
    pub(super) fn place(
        self,
        cx: &AckContext<'_>,
        parts: &CursorParts,
        holder: Option<&Part>,
    ) -> Result<Places, AckQuestion> {
        match (self, holder) {
            (Self::Ordered, _) => place_in(cx.view, &parts.head, cx.call, cx.facts),
            (Self::Unordered, None) => place_among(cx, parts),
            (Self::Unordered, Some(span)) => {
                let mut places = place_in(cx.view, span, cx.call, cx.facts)?;
                for place in &mut places {
                    // A job below this span may be open in another.
                    if matches!(*place, Place::Below(offset) if parts.is_open(offset)) {
                        *place = Place::Unknown;
                    }
                }
                Ok(places)
            }
        }
    }

    /// Answers a call whose lease is over. It changes nothing.
    ///
    /// An ordered cursor remembers its last settled lease, and confirms the acks that it covers. A
    /// span ends with its lease, so an ack succeeds, as a no-op, if its job has ended as it asks.
    pub(super) fn answer_late(self, cx: &AckContext<'_>, parts: &CursorParts) -> Undecided {
        let results = match self {
            Self::Ordered => repeated(cx, &parts.head),
            Self::Unordered => place_among(cx, parts).map(|places| {
                let result = |(place, item): (&Place, &MessageAck)| match place {
                    Place::Below(job) if agrees(item.verdict, parts.pass_reason(cx.view, *job)) => {
                        NOOP
                    }
                    _ => ItemResult::LeaseLost,
                };
                places.iter().zip(&cx.call.items).map(result).collect()
            }),
        };
        results.map_or_else(Undecided::NeedLog, Undecided::Unchanged)
    }

    /// The first offset that counts as passed when a part has moved. Beside a span there may be
    /// open jobs.
    pub(super) fn passed_from(self, part: &Part) -> Offset {
        if self == Self::Ordered { Offset(0) } else { part.wanted() }
    }

    /// Whether `released` in a transaction's results says that the head had a lease when the call was
    /// carried out. A span's result is fixed by the decision.
    pub(super) fn reports_head_lease(self) -> bool {
        self == Self::Ordered
    }

    /// Whether the cursor's row is written even if a piece changes nothing. Otherwise that piece
    /// would unload the cursor before the next one.
    pub(super) fn always_writes(self) -> bool {
        self == Self::Unordered
    }
}

/// Whether a verdict may be the one that has settled a job. A completed job has no reason.
pub(super) fn agrees(verdict: Verdict, reason: Option<PassReason>) -> bool {
    use PassReason::{DeadLettered, Dropped, Purged, Replayed};
    match reason {
        None => verdict == Verdict::Completed,
        Some(DeadLettered | Dropped | Purged | Replayed) => verdict >= Verdict::Failed,
        Some(_) => false,
    }
}

/// The refusal of a call that needs to settle a message without those before it.
pub(super) fn no_room(part: &Part) -> Refusal {
    if part.end == NO_END { no_room_ahead() } else { no_room_for_spans() }
}

pub(super) fn no_room_for_spans() -> Refusal {
    Refusal::BadRequest(
        "the partition has too many open jobs to settle these one by one: acknowledge fewer at a \
         time, the oldest first, or with their leaseId"
            .to_owned(),
    )
}

/// The results of a repeated call, which succeeds if its lease was settled and covered its messages.
fn repeated(cx: &AckContext<'_>, part: &Part) -> Result<Vec<ItemResult>, AckQuestion> {
    let AckContext { view, call, facts, .. } = *cx;
    let Some(released) = part.released.filter(|it| Some(Some(it.worker)) == call.lease) else {
        return Ok(vec![ItemResult::LeaseLost; call.items.len()]);
    };
    let hashes = call.items.iter().map(|item| item.hash);
    let hashes: Vec<_> = hashes.filter(|hash| !facts.offsets.contains_key(hash)).collect();
    let from = released.low.max(view.row.hashes_start());
    if !hashes.is_empty() && from <= released.high {
        return Err(AckQuestion::Offsets {
            route: part.route,
            hashes,
            from,
            to: released.high,
            is_newest_enough: false,
        });
    }
    let is_covered = |offset: &Offset| {
        (released.low..=released.high).contains(offset) && signed(*offset) <= part.committed()
    };
    let result = |item: &MessageAck| {
        let offsets = facts.offsets.get(&item.hash).map_or(&[][..], Vec::as_slice);
        // A negative ack is a repetition only if its message is a dead letter. Otherwise a later ack
        // has completed the message, and the consumer must learn that the failure was not recorded.
        let is_overruled = item.verdict != Verdict::Completed
            && cx.is_applied
            && cx.queue.files_dead_letters
            && !offsets.iter().any(|offset| view.is_dead_letter(*offset));
        if offsets.iter().any(is_covered) && !is_overruled {
            ItemResult::Done { released: true, dead_lettered: false, noop: false }
        } else {
            ItemResult::LeaseLost
        }
    };
    Ok(call.items.iter().map(result).collect())
}
