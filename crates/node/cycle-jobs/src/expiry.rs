//! Applies the expiries of the jobs in a claim. Only partitions with such jobs pay for it.
//!
//! - X1: an expired job is not delivered.
//! - X2: the response says within what time the jobs of the lease must start. A worker releases
//!   the rest then, and the next pop applies X1.

use queen_cycle_core::Round;
use queen_model::Expiry;
use queen_planner::consume::{Delivered, EngineGroup};
use queen_qlog::StoredRecord;
use queen_record::frame::FrameReader;
use queen_record::ids::{Offset, PartitionId};
use queen_state::internal::{JobNoteTable, NoteKey, NoteKind};

/// A worker always gets this time to start its jobs (X2). The oldest job of a backlog can have
/// almost none left, and would make it release every lease.
const START_MIN_US: i64 = 1_000_000;

/// What the expiries of its jobs mean for a claim.
#[derive(Default)]
pub struct Expiries {
    /// The expired jobs with which it begins. If there are any, nothing is delivered.
    pub expired: Vec<Offset>,
    /// The time within which the delivered jobs must start, if any of them can expire.
    pub start_within_us: Option<i64>,
}

/// Unless a claim begins with expired jobs, ends it before the first expired job.
pub fn apply(
    round: &Round<'_>,
    (partition, group): (PartitionId, EngineGroup),
    delivered: &mut Delivered,
    records: &[StoredRecord],
    is_leased: bool,
) -> Expiries {
    let (state, mut found) = (round.state, Expiries::default());
    let Some(row) = state.partition(partition).filter(|row| row.traits().expires) else {
        return found;
    };
    let (_, _, name) = round.engine.names(group);
    let number =
        state.queue_by_number(row.queue).and_then(|it| it.group(&name)).map(|it| it.number);
    let has_checkpoint = |offset| {
        let key = |group| NoteKey { partition, group, offset, kind: NoteKind::Checkpoint };
        number.is_some_and(|group| round.row::<JobNoteTable>(key(group)).is_some())
    };
    let mut admitted = 0;
    for record in records {
        let age_us = round.now.0 - state.real_time(record.created).0;
        // A record that does not decode fails the response.
        let Some(frames) = queen_lookup::frames_of(record) else { break };
        let all =
            (record.base.0..).map(Offset).zip(FrameReader::new(&frames).map_while(Result::ok));
        let claimed = all
            .filter(|(offset, _)| *offset >= delivered.first)
            .take(delivered.hashes.len() - admitted - found.expired.len());
        for (offset, frame) in claimed {
            let expiry = Expiry::of(frame.headers, &name);
            let is_expired = expiry.is_some_and(|it| it.left_us(age_us) < 0);
            let is_exempt = is_expired && has_checkpoint(offset);
            if admitted > 0 && is_expired && !is_exempt {
                delivered.hashes.truncate(admitted);
                return found;
            }
            if is_expired && !is_exempt {
                found.expired.push(offset);
                continue;
            }
            if !found.expired.is_empty() {
                return found;
            }
            admitted += 1;
            if let Some(expiry) = expiry.filter(|_| is_leased && !is_exempt) {
                let left_us = expiry.left_us(age_us).max(START_MIN_US);
                found.start_within_us = found.start_within_us.into_iter().chain([left_us]).min();
            }
        }
    }
    found
}
