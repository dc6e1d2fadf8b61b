//! Stores a large part of a line as several records.
//!
//! A record can only be verified and decompressed whole. The jobs of a line are read one by one for
//! their retries, so one record for a request of thousands would make each of those reads slow.

use std::ops::Range;

use bytes::Bytes;
use queen_record::ids::PartitionId;

use super::{PerMessage, PushContext, PushPart};
use crate::draft::Draft;
use crate::overlay::{Original, QueueView};

/// A run ends with the frame that reaches this size.
const RUN_BYTES: usize = 32 << 10;

/// The items of a part that go into one record.
pub(super) struct Run<'p> {
    pub(super) items: Range<usize>,
    /// Their frames, among those of the part.
    pub(super) bytes: Range<usize>,
    pub(super) packed: Option<&'p Bytes>,
}

impl PushPart {
    /// Whether it is stored as several records, unless it has been compressed as one.
    #[inline]
    pub fn has_runs(&self) -> bool {
        self.traits.is_line() && self.frames.len() > RUN_BYTES
    }

    /// The items of each of those records, and the range of their frames.
    pub fn runs(&self) -> impl Iterator<Item = (Range<usize>, Range<usize>)> {
        let (mut first, mut start) = (0, 0);
        std::iter::from_fn(move || {
            let rest = self.items.get(first..)?;
            let below = rest.partition_point(|item| (item.end as usize) < start + RUN_BYTES);
            let last = below.min(rest.len().checked_sub(1)?);
            let (next, end) = (first + last + 1, rest.get(last)?.end as usize);
            Some((
                std::mem::replace(&mut first, next)..next,
                std::mem::replace(&mut start, end)..end,
            ))
        })
    }
}

impl PushContext<'_> {
    /// Appends the items of a part that have these ascending indexes.
    #[inline]
    pub(super) fn append_runs(
        &mut self,
        draft: &mut Draft<'_>,
        part: &PushPart,
        (queue, id): (&QueueView, PartitionId),
        mut survivors: &[usize],
    ) -> PerMessage<Original> {
        if !part.has_runs() || part.packed.is_some() {
            let (items, bytes) = (0..part.items.len(), 0..part.frames.len());
            let whole = Run { items, bytes, packed: part.packed.as_ref() };
            return self.append(draft, part, queue, id, (survivors, &whole));
        }
        let mut written = PerMessage::with_capacity(survivors.len());
        for (at, (items, bytes)) in part.runs().enumerate() {
            let own;
            (own, survivors) = survivors.split_at(survivors.partition_point(|it| *it < items.end));
            if !own.is_empty() {
                let packed = part.packed_runs.get(at).and_then(Option::as_ref);
                written.extend(self.append(
                    draft,
                    part,
                    queue,
                    id,
                    (own, &Run { items, bytes, packed }),
                ));
            }
        }
        written
    }
}
