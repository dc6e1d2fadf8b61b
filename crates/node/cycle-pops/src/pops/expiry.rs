//! Finds the jobs of a claim that are past their expiry. Only partitions with such jobs pay for it.

use queen_cycle_core::Round;
use queen_model::expiry_us;
use queen_planner::consume::{Delivered, EngineGroup};
use queen_qlog::StoredRecord;
use queen_record::frame::FrameReader;
use queen_record::ids::{Offset, PartitionId};
use queen_state::internal::{JobNoteTable, NoteKey, NoteKind};

/// Returns the expired jobs with which a claim begins. If there are none, it ends the claim before
/// the first expired job.
pub(super) fn leading(
    round: &Round<'_>,
    (partition, group): (PartitionId, EngineGroup),
    delivered: &mut Delivered,
    records: &[StoredRecord],
) -> Vec<Offset> {
    let state = round.state;
    let Some(row) = state.partition(partition).filter(|row| row.traits.expires) else {
        return Vec::new();
    };
    let (_, _, name) = round.engine.names(group);
    let number =
        state.queue_by_number(row.queue).and_then(|it| it.group(&name)).map(|it| it.number);
    let has_checkpoint = |offset| {
        let key = |group| NoteKey { partition, group, offset, kind: NoteKind::Checkpoint };
        number.is_some_and(|group| round.row::<JobNoteTable>(key(group)).is_some())
    };
    let mut jobs = Vec::with_capacity(delivered.hashes.len());
    for record in records {
        let age_us = round.now.0 - state.real_time(record.created).0;
        // A record that does not decode fails the response.
        let Some(frames) = queen_lookup::frames_of(record) else { break };
        let all =
            (record.base.0..).map(Offset).zip(FrameReader::new(&frames).map_while(Result::ok));
        let claimed = all
            .filter(|(offset, _)| *offset >= delivered.first)
            .take(delivered.hashes.len() - jobs.len());
        jobs.extend(claimed.map(|(offset, frame)| {
            (
                offset,
                expiry_us(frame.headers, &name).is_some_and(|us| age_us > us)
                    && !has_checkpoint(offset),
            )
        }));
    }
    if let Some(later @ 1..) = jobs.iter().position(|(_, is_expired)| *is_expired) {
        delivered.hashes.truncate(later);
    }
    jobs.iter().take_while(|(_, is_expired)| *is_expired).map(|(offset, _)| *offset).collect()
}
