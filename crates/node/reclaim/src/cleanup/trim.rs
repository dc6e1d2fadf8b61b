//! Prepares the removal of a partition's first messages: up to an offset, or down to `retentionBytes`.

use queen_planner::cleanup::{Trim, size_limit};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, Queue};

use super::source::{CleanupError, Source};
use super::walk::{Walk, held_seconds};

/// One step removes up to twice as many appends of a partition, less one.
const APPENDS_STRIDE: usize = 512;
/// Partitions of one step.
const PARTITIONS_MAX: usize = 64;

impl Source<'_> {
    /// The trim that makes a partition start at `end`, which it must have reached; `None` if it starts there or later.
    ///
    /// # Errors
    /// The partition cannot be read, or has changed meanwhile.
    pub fn trim_to(self, id: PartitionId, end: Offset) -> Result<Option<Trim>, CleanupError> {
        let mut trim = Trim::default();
        let next = {
            let state = self.state.read();
            let row = state.partition(id).ok_or(CleanupError::Overtaken)?;
            if row.log_start() >= end {
                return Ok(None);
            }
            (trim.partition, trim.offsets) = (id, row.log_start()..end);
            trim.basis = Trim::basis(&state, id, &trim.offsets);
            row.next_offset()
        };
        trim.freed = self.retained_bytes(id, trim.offsets.clone())?;
        if end < next {
            let place = self.qlog.place_of(self.log_of(id)?, id, end)?;
            let missing = || CleanupError::Message(id, end, "it is missing".to_owned());
            trim.oldest = Some(place.ok_or_else(missing)?.created);
        }
        Ok(Some(trim))
    }
}

/// The trims of the next partitions that are above their size limit.
pub(super) fn oversized(
    source: Source<'_>,
    walk: &mut Walk,
    now: Micros,
) -> Result<Vec<Trim>, CleanupError> {
    let is_due =
        |queue: &Queue, _, row: &Partition| row.retained_bytes > size_limit(&queue.options, row);
    let due = walk.next(
        &source.state.read(),
        (now, PARTITIONS_MAX),
        |options| options.retention_bytes > 0,
        is_due,
    );
    let (mut trims, mut failure) = (Vec::new(), None);
    for id in due {
        match down_to_limit(source, id, now) {
            Ok(Some((trim, has_more))) => {
                if has_more {
                    walk.visit_again(id);
                }
                trims.push(trim);
            }
            Ok(None) | Err(CleanupError::Overtaken) => {}
            Err(error) => failure = Some(error),
        }
    }
    // A damaged partition must not keep the others above their limits. It is reported when they need nothing.
    failure.filter(|_| trims.is_empty()).map_or(Ok(trims), Err)
}

/// Removes whole appends while at least the limit remains. Also returns whether another step could remove more.
fn down_to_limit(
    source: Source<'_>,
    id: PartitionId,
    now: Micros,
) -> Result<Option<(Trim, bool)>, CleanupError> {
    let (options, mut end, stable_end, mut excess, held_s) = {
        let state = source.state.read();
        let row = state.partition(id).ok_or(CleanupError::Overtaken)?;
        let queue = state.queue_by_number(row.queue).ok_or(CleanupError::Overtaken)?;
        let excess = row.retained_bytes - size_limit(&queue.options, row);
        let options = queue.options.clone();
        let excess = u64::try_from(excess).unwrap_or(0);
        (options, row.log_start(), state.stable_end(id, row), excess, held_seconds(queue))
    };
    let until = if held_s > 0 {
        let state = source.state.read();
        state.timestamp_at(state.recorded_time(now).plus_seconds(-held_s))
    } else {
        Micros(i64::MAX)
    };
    let mut appends =
        source.qlog.appends(source.log_of(id)?, id, end, until, 2 * APPENDS_STRIDE)?;
    // The last one is the newest, is held, or is one too many.
    appends.pop();
    appends.retain(|place| place.end <= stable_end);
    let (mut count, mut stride) = (0, APPENDS_STRIDE);
    while stride > 0 {
        if let Some(last) = appends.get(count + stride - 1) {
            let bytes = source.retained_bytes(id, end..last.end)?;
            if bytes <= excess {
                (count, end, excess) = (count + stride, last.end, excess - bytes);
            }
        }
        stride /= 2;
    }
    Ok(source.trim_to(id, end)?.map(|mut trim| {
        trim.options = Some(options);
        (trim, count == 2 * APPENDS_STRIDE - 1)
    }))
}
