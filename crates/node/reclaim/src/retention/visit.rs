//! What the state alone says about a partition: whether anything of it may be due.

use queen_model::Feature;
use queen_planner::retention::{Cutoffs, Holds, RetentionTerms, UnreadHold, holds, is_disused};
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};
use queen_state::{Partition, Queue, State};

/// A partition that may have something to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visit {
    /// Its log must be asked.
    Look(Look),
    /// Nobody uses it any more.
    Disused(PartitionId),
}

/// A question to the log of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Look {
    pub(super) id: PartitionId,
    pub(super) route: QueueId,
    pub(super) log_start: Offset,
    pub(super) hashes_start: Offset,
    pub(super) next: Offset,
    pub(super) cutoffs: Cutoffs,
    /// What the groups have yet to do; only where completed messages may go.
    pub(super) holds: Option<Holds>,
    /// Whether messages may be due.
    pub(super) messages: bool,
    /// Whether hashes of messages that are gone may be due.
    pub(super) rows: bool,
    /// Whether payloads of removed messages are still kept, as they are for a lease.
    pub(super) payloads: bool,
}

/// Judges one partition by its row. `row_made` is when the append at its `hashes_start` was made, if that is known.
pub(super) fn visit(
    state: &State,
    (queue, id, row): (&Queue, PartitionId, &Partition),
    (cutoffs, terms, now): (&Cutoffs, &RetentionTerms, Micros),
    row_made: Option<Micros>,
) -> Option<Visit> {
    let (log_start, hashes_start, next) = (row.log_start(), row.hashes_start(), row.next_offset());
    let oldest = oldest_at_least(row);
    let may_go =
        |cutoff: Option<Micros>| log_start < next && cutoff.is_some_and(|cutoff| oldest < cutoff);
    let holds = may_go(cutoffs.completed)
        .then(|| holds(state, &Overlay::default(), None, (queue, id)))
        .filter(|holds| holds.release(Offset(log_start.0 + 1), oldest))
        .filter(|_| UnreadHold::of(state, (queue, id), &queue.options, now).is_none());
    let messages = may_go(cutoffs.any) || holds.is_some();
    let rows = hashes_start < log_start && row_made.is_none_or(|made| made < cutoffs.rows);
    let payloads = row.txns_start() < log_start && state.features().has(Feature::StrippedRecords);
    if messages || rows || payloads {
        let route = queue.route;
        let cutoffs = *cutoffs;
        return Some(Visit::Look(Look {
            id,
            route,
            log_start,
            hashes_start,
            next,
            cutoffs,
            holds,
            messages,
            rows,
            payloads,
        }));
    }
    let cutoff = state.timestamp_at(terms.cleanup_before(row, &queue.options, now)?);
    is_disused(state, (queue, id), row, cutoff).then_some(Visit::Disused(id))
}

/// For how long time alone makes nothing of a partition due. It is 0 if an age limit has passed,
/// whatever holds the partition then. `cleanup` is the cutoff of a disused partition.
pub(super) fn time_left_us(
    row: &Partition,
    cutoffs: &Cutoffs,
    cleanup: Option<Micros>,
    row_made: Option<Micros>,
) -> i64 {
    let left = |time: Micros, cutoff: Option<Micros>| {
        cutoff.map_or(i64::MAX, |cutoff| time.0.saturating_sub(cutoff.0).max(0))
    };
    let has_hashes = row.hashes_start() < row.log_start();
    let hashes = left(row_made.unwrap_or(cutoffs.rows), has_hashes.then_some(cutoffs.rows));
    if row.retained_count() > 0 {
        hashes.min(left(oldest_at_least(row), cutoffs.latest()))
    } else if has_hashes {
        hashes
    } else {
        left(row.last_created, cleanup)
    }
}

/// No retained message of the partition is older.
fn oldest_at_least(row: &Partition) -> Micros {
    row.marks.as_deref().and_then(|marks| marks.oldest).unwrap_or(row.created)
}
