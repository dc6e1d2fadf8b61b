//! The open segment of a Kafka topic's partition, which compaction spares.
//!
//! Partitions have no files of their own. A segment is therefore taken to start at the clean mark, and is closed as Kafka would close
//! it: by a record that arrives `segment.ms` after its first one, or at `segment.bytes`. `max.compaction.lag.ms` closes it even if no
//! record arrives.

use queen_ops::kafka::Segments;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, State};

use super::source::{CleanupError, Source};

/// What decides the segments of one partition, apart from the time of their first record.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    configs: Segments,
    pub(super) start: Offset,
    end: Offset,
    newest: Micros,
    /// The offsets of a full segment, estimated from the average size of the retained records.
    full: u64,
}

impl Tail {
    pub(super) fn new(
        configs: Segments,
        state: &State,
        (id, row): (PartitionId, &Partition),
    ) -> Self {
        let (first, end) = (row.log_start(), row.next_offset());
        let records =
            row.retained_count().saturating_sub(state.removals().gap_count(id, first..end));
        let average = row.retained_bytes.unsigned_abs().checked_div(records).unwrap_or(0).max(1);
        let full = (configs.bytes.unsigned_abs() / average).max(1);
        Self {
            configs,
            start: state.removals().compaction(id).clean.max(first),
            end,
            newest: row.last_created,
            full,
        }
    }

    /// The end of the segments that are closed by their size.
    fn full_until(&self) -> Offset {
        Offset(self.start.0 + self.end.0.saturating_sub(self.start.0 + 1) / self.full * self.full)
    }

    /// The time below which records are in closed segments, if the first one, which began at `began`, is closed by its age.
    fn aged_until(&self, began: Micros, now: Micros) -> Option<Micros> {
        let closed = |millis: i64, last: Micros| {
            let span = millis.saturating_mul(1000);
            (last.0 - began.0 >= span).then(|| Micros((began.0 + span).max(last.0 - span)))
        };
        closed(self.configs.millis, self.newest).max(closed(self.configs.lag_max_millis, now))
    }

    /// Whether a segment is closed, from memory only.
    pub(super) fn has_closed(&self, began: Micros, now: Micros) -> bool {
        self.full_until() > self.start || self.aged_until(began, now).is_some()
    }

    /// When the first segment began, and where the open one starts.
    pub(super) fn find(
        &self,
        source: Source<'_>,
        id: PartitionId,
        now: Micros,
    ) -> Result<(Micros, Offset), CleanupError> {
        let first = source.state.read().next_stored(id, self.start);
        let began = source
            .qlog
            .place_of(source.log_of(id)?, id, first)?
            .map_or(self.newest, |place| place.created);
        let aged = self
            .aged_until(began, now)
            .map(|time| source.end_before(id, time, self.end))
            .transpose()?;
        Ok((began, self.full_until().max(aged.unwrap_or(self.start))))
    }
}
