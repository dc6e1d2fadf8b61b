//! Leases a job alone if its queue allows only one delivery.
//!
//! When a lease expires, the broker cannot tell which of its messages had started, and so delivers
//! them again one at a time. That must not happen to a job that may run only once.

use queen_cycle_core::Round;
use queen_planner::consume::Delivered;
use queen_qlog::StoredRecord;
use queen_record::frame::FrameReader;
use queen_record::ids::PartitionId;

/// Ends a claim before its first job of a kind, or behind that job if the claim begins with it.
pub fn isolate_job(
    round: &Round<'_>,
    partition: PartitionId,
    delivered: &mut Delivered,
    records: &[StoredRecord],
) {
    let state = round.state;
    let queue = || state.queue_by_number(state.partition(partition)?.queue);
    if delivered.hashes.len() < 2 || queue().is_none_or(|it| it.options.max_deliveries != 1) {
        return;
    }
    let mut before = 0;
    // A record that does not decode fails the response.
    for (record, frames) in records.iter().map_while(|it| Some((it, queen_lookup::frames_of(it)?)))
    {
        let all = (record.base.0..).zip(FrameReader::new(&frames).map_while(Result::ok));
        for (_, frame) in all.filter(|(offset, _)| *offset >= delivered.first.0) {
            if frame.headers.job().kind().is_some() {
                return delivered.hashes.truncate(before.max(1));
            }
            before += 1;
        }
    }
}
