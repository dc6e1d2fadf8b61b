//! Settles a leased batch by position, for a stream processor, which names no messages.

use queen_ops::consume::BatchStep;
use queen_record::ids::{Offset, Uuid};

use super::Settlement;
use super::decision::is_withdrawn;
use crate::ack::{AckCursor, Place, Surroundings, Verdict, decide_among};
use crate::consume::{Part, View};

/// A decision about a batch.
#[derive(Debug)]
pub struct BatchDecision(pub(crate) Settlement);

impl BatchDecision {
    /// The first offset that the cursor has not passed afterwards.
    pub fn next_offset(&self) -> Offset {
        self.0.next_offset()
    }

    /// `None` unless the part has this lease, and it is known which messages the step counts.
    pub(crate) fn of(
        view: &View<'_>,
        part: &Part,
        lease: Option<Uuid>,
        step: BatchStep,
    ) -> Option<Self> {
        let live = part.lease.filter(|live| Some(live.worker) == lease)?;
        let cursor = AckCursor {
            committed: part.committed(),
            batch_end: Some(live.batch_end),
            retries: part.retries,
            conflated: live.conflated,
            retry_limit: 0,
            files_exhausted: false,
        };
        let item = match step {
            BatchStep::Messages(0) => None,
            BatchStep::Back => Some((part.wanted(), Verdict::Retry)),
            _ if is_withdrawn(view, part) => Some((live.batch_end, Verdict::Retry)),
            BatchStep::Whole => Some((live.batch_end, Verdict::Completed)),
            BatchStep::Messages(count) => {
                let end = end_of_count(view, part, live.batch_end, count)?;
                Some((Offset(end.0 - 1), Verdict::Completed))
            }
        };
        let item = item.map(|(offset, verdict)| (Place::InRange(offset), verdict));
        let around = Surroundings {
            counts: part.failure_counts(),
            // The next offset is one that the holder has received, and will count.
            skip: &|position| position,
            start: view.start,
            conflates: live.conflated,
            is_holder: true,
            room: 0,
        };
        decide_among(&cursor, item.as_slice(), &around).map(|it| Self(it.into()))
    }
}

/// Where the rest of a batch begins after `count` of its messages. They are counted as they were
/// delivered, whatever has been cancelled or purged since.
fn end_of_count(view: &View<'_>, part: &Part, last: Offset, count: u64) -> Option<Offset> {
    let (next, end) = (part.wanted(), Offset(last.0 + 1));
    let skipped = usize::try_from(count).unwrap_or(usize::MAX);
    let rest = match (&part.offsets, view.log(part).selection()) {
        _ if part.lease.is_some_and(|lease| lease.conflated) => None,
        (Some(offsets), _) => offsets.iter().filter(|it| **it >= next).nth(skipped).copied(),
        (None, Some(selection)) if part.keys.is_none() => {
            // A new leader has only the matches, and a removed message is not among them.
            let rest = selection.matches(next..end).nth(skipped);
            if next < view.start || view.first_cancelled(next..rest.unwrap_or(end)).is_some() {
                return None;
            }
            rest
        }
        (None, _) => next.0.checked_add(count).map(Offset),
    };
    Some(rest.map_or(end, |rest| rest.min(end)))
}
